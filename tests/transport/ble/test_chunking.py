"""BLE chunking: reordering, invalid chunks and the flow-control window (PROTOCOL 14.4)."""

from collections import deque
from contextlib import suppress

import pytest
from hypothesis import given, strategies as st

from transport.ble.chunking import (
    BACKLOG_BYTES,
    CHUNK_BYTES_MAX,
    HEADER_BYTES,
    WINDOW_CHUNKS,
    ChunkProtocol,
)


class ChunkConnection:
    """Two `ChunkProtocol` ends joined by a connection on which chunks can overtake."""

    def __init__(self, chunk_bytes: int) -> None:
        self.ends = (ChunkProtocol(chunk_bytes), ChunkProtocol(chunk_bytes))
        self.in_flight: tuple[deque[bytes], deque[bytes]] = (deque(), deque())

    def send(self, end: int) -> None:
        self.in_flight[1 - end].extend(self.ends[end].chunks_to_send())

    def deliver(self, end: int, count: int = 1 << 30) -> None:
        """Deliver up to `count` in-flight chunks to one end."""
        for _ in range(min(count, len(self.in_flight[end]))):
            self.ends[end].receive(self.in_flight[end].popleft())


STEPS = st.one_of(
    st.tuples(st.just("write"), st.integers(0, 1), st.integers(0, 6000)),
    st.tuples(st.just("deliver"), st.integers(0, 1), st.integers(0, 10)),
    st.tuples(st.just("overtake"), st.integers(0, 1), st.integers(1, 10)),
    st.tuples(st.just("read"), st.integers(0, 1), st.just(0)),
)


@pytest.mark.slow
@given(st.integers(20, 600), st.lists(STEPS, max_size=60))
def test_chunked_data_arrives_in_order_and_never_exceeds_the_window(
    chunk_bytes: int, steps: list[tuple[str, int, int]]
) -> None:
    connection = ChunkConnection(chunk_bytes)
    written, received = [bytearray(), bytearray()], [bytearray(), bytearray()]

    def apply(action: str, end: int, amount: int) -> None:
        if action == "write":
            data = bytes(i % 251 for i in range(len(written[end]), len(written[end]) + amount))
            written[end] += data
            connection.ends[end].write(data)
        elif action == "deliver":
            connection.deliver(end, amount)
        elif action == "overtake":
            connection.in_flight[end].rotate(amount)
        else:
            received[end] += connection.ends[end].read()
        for other in (0, 1):
            connection.send(other)
            chunks = connection.in_flight[other]
            assert all(len(chunk) <= min(chunk_bytes, CHUNK_BYTES_MAX) for chunk in chunks)
            unread = [chunk for chunk in chunks if len(chunk) > HEADER_BYTES]
            buffered = *connection.ends[other]._ready, *connection.ends[other]._early
            assert len(unread) + len(buffered) <= WINDOW_CHUNKS

    for step in steps:
        apply(*step)
    while any(connection.in_flight) or any(end._ready for end in connection.ends):
        for end in (0, 1):
            apply("deliver", end, 1 << 30)
            apply("read", end, 0)
    assert (received[0], received[1]) == (written[1], written[0])


def test_end_of_stream_is_delivered_after_all_written_data() -> None:
    connection = ChunkConnection(20)
    connection.ends[0].write(bytes(1000))
    connection.ends[0].finish()
    received = 0
    while not connection.ends[1].has_ended:
        connection.send(0)
        connection.in_flight[1].reverse()
        connection.deliver(1)
        received += len(connection.ends[1].read())
        connection.send(1)
        connection.deliver(0)
    assert received == 1000
    assert connection.ends[0].chunks_to_send() == []


def test_chunk_protocol_is_full_once_its_backlog_exceeds_the_limit() -> None:
    end = ChunkProtocol(512)
    end.write(bytes(BACKLOG_BYTES))
    assert not end.is_full
    end.write(b"x")
    assert end.is_full


@pytest.mark.parametrize(
    ("chunk", "reason"),
    [
        (b"", "has 0 bytes, not 1 to 495"),
        (bytes(496), "has 496 bytes, not 1 to 495"),
        (b"\x08\x00far ahead", "outside the window"),
        (b"\x09", "outside the window"),
        (b"\xff\x00behind", "outside the window"),
        (b"\x03\x00again", "arrived twice"),
        (b"\x00\x01", "more chunks than were sent"),
        (b"\x00\x7fx", "more chunks than were sent"),
    ],
)
def test_invalid_repeated_or_over_acknowledging_chunk_is_rejected(
    chunk: bytes, reason: str
) -> None:
    end = ChunkProtocol(100)
    end.receive(b"\x03\x00early")
    with pytest.raises(ValueError, match=reason):
        end.receive(chunk)


def test_chunk_beyond_the_flow_control_window_is_rejected() -> None:
    end = ChunkProtocol(100)
    for number in range(WINDOW_CHUNKS):
        end.receive(bytes((number, 0)) + b"x")
    with pytest.raises(ValueError, match="outside the window of 8 chunks"):
        end.receive(bytes((WINDOW_CHUNKS, 0)) + b"x")


def test_end_marker_may_follow_a_full_window_and_overtake_it() -> None:
    end = ChunkProtocol(100)
    end.receive(bytes((WINDOW_CHUNKS,)))
    for number in reversed(range(WINDOW_CHUNKS)):
        assert not end.has_ended
        end.receive(bytes((number, 0, number)))
    assert (end.read(), end.has_ended) == (bytes(range(WINDOW_CHUNKS)), True)


@given(st.permutations(range(2 * WINDOW_CHUNKS)))
def test_receiver_never_buffers_more_chunks_than_its_window(numbers: list[int]) -> None:
    end = ChunkProtocol(512)
    for number in numbers:
        with suppress(ValueError):
            end.receive(bytes((number, 0)) + b"x")
    assert len(end._ready) + len(end._early) == WINDOW_CHUNKS
