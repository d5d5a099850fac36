"""PROTOCOL 14.4: a stream in chunks is whole or ends, and no end holds more than the window."""

from collections import deque

import pytest
from hypothesis import given, strategies as st

from transport.ble.chunking import (
    BACKLOG_BYTES,
    CHUNK_BYTES_MAX,
    HEAD_BYTES,
    WINDOW_CHUNKS,
    ChunkProtocol,
)


class TwoChunkEnds:
    """Two ends of a connection that keeps chunks in order."""

    def __init__(self, chunk_bytes: int) -> None:
        self.ends = (ChunkProtocol(chunk_bytes), ChunkProtocol(chunk_bytes))
        self.on_the_way: tuple[deque[bytes], deque[bytes]] = (deque(), deque())

    def send(self, end: int) -> None:
        self.on_the_way[1 - end].extend(self.ends[end].outgoing())

    def carry(self, end: int, count: int = 1 << 30) -> None:
        """Let up to `count` chunks arrive at an end."""
        for _ in range(min(count, len(self.on_the_way[end]))):
            self.ends[end].receive(self.on_the_way[end].popleft())


step = st.one_of(
    st.tuples(st.just("write"), st.integers(0, 1), st.integers(0, 6000)),
    st.tuples(st.just("carry"), st.integers(0, 1), st.integers(0, 10)),
    st.tuples(st.just("read"), st.integers(0, 1), st.just(0)),
)


@given(st.integers(20, 600), st.lists(step, max_size=60))
def test_whatever_is_written_arrives_in_order_and_no_more_is_under_way_than_the_window(
    chunk_bytes: int, steps: list[tuple[str, int, int]]
) -> None:
    road = TwoChunkEnds(chunk_bytes)
    written, got = [bytearray(), bytearray()], [bytearray(), bytearray()]

    def do(what: str, end: int, amount: int) -> None:
        if what == "write":
            data = bytes(i % 251 for i in range(len(written[end]), len(written[end]) + amount))
            written[end] += data
            road.ends[end].write(data)
        elif what == "carry":
            road.carry(end, amount)
        else:
            got[end] += road.ends[end].read()
        for other in (0, 1):
            road.send(other)
            chunks = road.on_the_way[other]
            assert all(len(chunk) <= min(chunk_bytes, CHUNK_BYTES_MAX) for chunk in chunks)
            unread = [chunk for chunk in chunks if len(chunk) > HEAD_BYTES]
            assert len(unread) + len(road.ends[other]._ready) <= WINDOW_CHUNKS

    for one in steps:
        do(*one)
    while any(road.on_the_way) or any(end._ready for end in road.ends):
        for end in (0, 1):
            do("carry", end, 1 << 30)
            do("read", end, 0)
    assert (got[0], got[1]) == (written[1], written[0])


def test_the_end_comes_behind_all_that_was_written() -> None:
    road = TwoChunkEnds(20)
    road.ends[0].write(bytes(1000))
    road.ends[0].finish()
    got = 0
    while not road.ends[1].has_ended:
        road.send(0)
        road.carry(1)
        got += len(road.ends[1].read())
        road.send(1)
        road.carry(0)
    assert got == 1000
    assert road.ends[0].outgoing() == []


def test_a_writer_waits_while_the_radio_has_enough() -> None:
    end = ChunkProtocol(512)
    end.write(bytes(BACKLOG_BYTES))
    assert not end.is_full
    end.write(b"x")
    assert end.is_full


@pytest.mark.parametrize(
    ("chunk", "reason"),
    [
        (b"", "is none"),
        (b"\x01\x00lost", "got lost"),
        (b"\x01", "got lost"),
        (b"\xff\x00", "got lost"),
        (b"\x00\x01", "more than was sent"),
        (b"\x00\xffx", "more than was sent"),
    ],
)
def test_a_chunk_that_cannot_follow_ends_the_stream(chunk: bytes, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        ChunkProtocol(100).receive(chunk)


def test_who_sends_without_waiting_is_cut_off() -> None:
    end = ChunkProtocol(100)
    for number in range(WINDOW_CHUNKS):
        end.receive(bytes((number, 0)) + b"x")
    with pytest.raises(ValueError, match="more than 8 chunks"):
        end.receive(bytes((WINDOW_CHUNKS, 0)) + b"x")


@given(st.lists(st.binary(max_size=600), max_size=40))
def test_no_chunks_make_an_end_hold_more_than_its_window(chunks: list[bytes]) -> None:
    end = ChunkProtocol(512)
    for number, chunk in enumerate(chunks):
        try:
            end.receive(bytes((number % 256, 0)) + chunk)
        except ValueError:
            break
    assert len(end._ready) <= WINDOW_CHUNKS
