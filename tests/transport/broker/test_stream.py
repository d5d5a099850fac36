"""One end of a brokered stream, given segments that an honest peer may or may not send."""

import math

import pytest
import trio
from trio.testing import MockClock

from transport.broker.envelope import CLOSE, OPEN, RESEND, Segment
from transport.broker.stream import (
    ACKNOWLEDGMENT_SECONDS,
    OPEN_TIMEOUT_SECONDS,
    REORDER_SECONDS,
    RESEND_SECONDS,
    WINDOW_BYTES,
    BrokeredStream,
)

PEER_ID = b"peer id!"


def segment(flags: int = 0, offset: int = 0, acknowledged: int = 0, data: bytes = b"") -> Segment:
    return Segment(flags, bytes(8), PEER_ID, offset, acknowledged, data)


def requested() -> BrokeredStream:
    return BrokeredStream(b"a" * 32, b"b" * 32, lambda: None, PEER_ID)


def established() -> BrokeredStream:
    """Return a stream that has received publish 1."""
    stream = requested()
    stream.handle_segment(segment(), 1, 0)
    return stream


def sent(data: bytes) -> BrokeredStream:
    stream = established()
    assert stream.send_nowait(data)
    assert stream.next_segment(len(data)).data == data
    return stream


async def test_closed_stream_neither_sends_nor_receives(autojump_clock: MockClock) -> None:
    stream = established()
    stream.handle_segment(segment(data=b"unread"), 2, 0)
    stream.close()
    with trio.fail_after(1):
        with pytest.raises(trio.ClosedResourceError):
            await stream.receive_some()
        with pytest.raises(trio.ClosedResourceError):
            await stream.send_all(b"bet")


async def test_stream_that_the_peer_closed_can_be_read_to_its_end_but_not_written(
    autojump_clock: MockClock,
) -> None:
    stream = established()
    stream.handle_segment(segment(CLOSE, data=b"last"), 2, 0)
    stream.handle_segment(segment(offset=4, data=b"too late"), 3, 0)
    with trio.fail_after(1):
        assert [await stream.receive_some(), await stream.receive_some()] == [b"last", b""]
        with pytest.raises(trio.BrokenResourceError):
            await stream.send_all(b"bet")


async def test_answer_after_the_timeout_does_not_establish_a_stream(
    autojump_clock: MockClock,
) -> None:
    stream = requested()
    autojump_clock.jump(OPEN_TIMEOUT_SECONDS)
    stream.handle_segment(segment(), 1, 0)
    assert not stream.is_established


async def test_replayed_publish_does_not_count_as_a_heartbeat(autojump_clock: MockClock) -> None:
    stream = established()
    await trio.sleep(2)
    stream.handle_segment(segment(), 1, 0)
    assert stream.idle_seconds == 2


@pytest.mark.parametrize("offset", [0, 99], ids=["known data", "after a gap"])
async def test_replayed_publish_neither_causes_nor_postpones_a_request_to_resend(
    autojump_clock: MockClock, offset: int
) -> None:
    stream = established()
    stream.handle_segment(segment(data=b"bet"), 2, 0)
    stream.next_segment(0)
    due_at = stream.due_at(can_send_data=True)
    await trio.sleep(2)
    stream.handle_segment(segment(offset=offset, data=b"bet"), 2, 0)
    assert stream.due_at(can_send_data=True) == due_at


async def test_repeated_request_does_not_rewind_an_established_stream() -> None:
    stream = sent(b"bet")
    stream.handle_segment(segment(OPEN), 2, 0)
    assert stream.sendable_bytes == 0


async def test_segment_cannot_redirect_a_stream_or_postpone_the_end_of_a_closed_one() -> None:
    stream = established()
    stream.close()
    stream.handle_segment(Segment(0, bytes(8), b"other id", 0, 0), 2, 0)
    assert stream.remote_id == PEER_ID
    assert stream.expires_at < math.inf


@pytest.mark.parametrize("position", [1, 100])
async def test_outdated_or_excessive_acknowledgment_discards_no_data(position: int) -> None:
    stream = sent(b"a bet")
    stream.handle_segment(segment(acknowledged=2), 2, 0)
    stream.handle_segment(segment(RESEND, acknowledged=position), 3, 0)
    repeated = stream.next_segment(WINDOW_BYTES)
    assert (repeated.offset, repeated.data) == (2, b"bet")


async def test_partly_acknowledged_data_is_sent_again_when_the_rest_is_late(
    autojump_clock: MockClock,
) -> None:
    stream = sent(b"a bet")
    await trio.sleep(ACKNOWLEDGMENT_SECONDS + 0.1)
    assert stream.handle_segment(segment(acknowledged=2), 2, 0)
    assert stream.next_segment(WINDOW_BYTES).data == b"bet"


async def test_peer_cannot_cause_a_retransmission_or_a_request_with_every_publish(
    autojump_clock: MockClock,
) -> None:
    stream = sent(b"bet")
    requests = repetitions = 0
    for number in range(2, 12):
        stream.handle_segment(segment(RESEND, offset=99), number, 0)
        reply = stream.next_segment(WINDOW_BYTES)
        requests += bool(reply.flags & RESEND)
        repetitions += bool(reply.data)
        await trio.sleep(RESEND_SECONDS / 20)
    assert (requests, repetitions) == (1, 1)


async def test_slower_broker_fills_the_gap_that_a_quicker_one_left_without_being_blamed(
    autojump_clock: MockClock,
) -> None:
    quick, slow = 1, 0
    stream = established()
    first, second = segment(data=b"be"), segment(offset=2, data=b"t")
    stream.handle_segment(second, 3, quick)
    await trio.sleep(REORDER_SECONDS / 2)
    assert not stream.next_segment(0).flags & RESEND
    for number, late in (2, first), (3, second), (2, first):
        stream.handle_segment(late, number, slow)
    with trio.fail_after(1):
        assert await stream.receive_some() == b"bet"
    await trio.sleep(REORDER_SECONDS)
    assert not stream.next_segment(0).flags & RESEND


@pytest.mark.parametrize(("broker", "wait"), [(0, 0), (1, REORDER_SECONDS)])
async def test_gap_waits_for_a_copy_only_if_the_peer_uses_several_brokers(
    autojump_clock: MockClock, broker: int, wait: float
) -> None:
    stream = established()
    stream.next_segment(0)
    stream.handle_segment(segment(offset=2, data=b"t"), 3, broker)
    assert stream.due_at(can_send_data=True) == trio.current_time() + wait


async def test_repeated_request_for_a_stream_cannot_fill_its_buffer() -> None:
    stream = requested()
    for _ in range(2):
        stream.handle_segment(segment(OPEN, data=b"bet"), 1, 0)
    stream.end()
    assert await stream.receive_some() == b""
