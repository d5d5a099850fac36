"""What a member does with each forwarding frame, and the limits of a carrier (PROTOCOL 14.2)."""

import pytest
import trio
from trio.testing import MockClock

from node.network.forwarding import (
    HANDSHAKE_INTERVAL_SECONDS,
    QUEUE_BYTES_MAX,
    Direction,
    Forwarding,
    forwarding_frame,
)
from tests.transport.links import open_link_pair
from transport.base import LinkClosed, LinkFault
from transport.link import Link

MEMBER, STRANGER = b"m" * 32, b"s" * 32
TO_FORWARD = Direction.FROM_INITIATOR
OF_INITIATOR = Direction.FORWARDED_FROM_INITIATOR
OF_RESPONDER = Direction.FORWARDED_FROM_RESPONDER


class Member:
    """The forwarding state of a node that has links to `MEMBER` and to the peer of `link`."""

    def __init__(self, link: Link, remote_end: Link) -> None:
        self.link, self.remote_end = link, remote_end
        self.sent: list[tuple[bytes, bytes]] = []
        self.forwarding = Forwarding(self._send_now, lambda key: key == MEMBER)

    def _send_now(self, key: bytes, frame: bytes) -> bool:
        if key != STRANGER:
            self.sent.append((key, frame))
        return key != STRANGER

    def receive(self, direction: Direction, other: bytes, record: bytes = b"") -> None:
        assert self.forwarding.handle_frame(
            self.link, "forwarder", forwarding_frame(direction, other, record)
        )


@pytest.fixture
async def member() -> Member:
    return Member(*(await open_link_pair()).links)


async def test_malformed_frame_has_no_cost_and_no_effect(member: Member) -> None:
    frame = forwarding_frame(TO_FORWARD, MEMBER)
    for malformed in (frame[:-1], frame[:-1] + b"\4"):
        assert member.forwarding.handle_frame(member.link, "forwarder", malformed) == 0
    assert not member.sent


async def test_undeliverable_record_is_answered_with_a_close_but_a_close_is_not(
    member: Member,
) -> None:
    member.receive(TO_FORWARD, MEMBER, b"hello")
    member.receive(TO_FORWARD, STRANGER, b"hello")
    member.receive(TO_FORWARD, STRANGER)
    assert member.sent == [
        (MEMBER, forwarding_frame(OF_INITIATOR, member.link.peer, b"hello")),
        (member.link.peer, forwarding_frame(OF_RESPONDER, STRANGER)),
    ]


async def test_only_a_members_first_record_opens_a_connection(member: Member) -> None:
    member.receive(OF_INITIATOR, STRANGER, b"hello")
    member.receive(OF_RESPONDER, MEMBER, b"hello")
    member.receive(OF_INITIATOR, MEMBER)
    assert not member.forwarding.incoming
    for record in (b"first", b"second"):
        member.receive(OF_INITIATOR, MEMBER, record)
    ((initiator, carrier),) = member.forwarding.incoming
    assert (initiator, await carrier.receive_frames()) == (MEMBER, [b"first", b"second"])


async def test_member_that_reconnects_too_fast_is_refused(
    member: Member, autojump_clock: MockClock
) -> None:
    for _ in range(2):
        for _ in range(10):
            member.receive(OF_INITIATOR, MEMBER, b"hello")
            member.receive(OF_INITIATOR, MEMBER)
        await trio.sleep(HANDSHAKE_INTERVAL_SECONDS)
    assert len(member.forwarding.incoming) == 2


@pytest.mark.parametrize(
    ("record", "fault"), [(b"", LinkFault.CLOSED), (b"x", LinkFault.STALLED)], ids=["close", "full"]
)
async def test_close_or_full_queue_ends_a_carrier_after_its_unread_records(
    member: Member, record: bytes, fault: LinkFault, autojump_clock: MockClock
) -> None:
    carrier = member.forwarding.open(member.link, "forwarder", MEMBER)
    member.receive(OF_RESPONDER, MEMBER, bytes(QUEUE_BYTES_MAX))
    member.receive(OF_RESPONDER, MEMBER, record)
    assert list(map(len, await carrier.receive_frames())) == [QUEUE_BYTES_MAX]
    with trio.fail_after(1), pytest.raises(LinkClosed) as closed:
        await carrier.receive_frames()
    assert closed.value.fault == fault
    assert not carrier.send_nowait([b"bet"])
    with pytest.raises(LinkClosed):
        await carrier.send_frames([])
    assert member.link._counters.frames_sent == 0


async def test_records_wait_in_order_while_the_link_to_the_forwarder_is_busy(
    member: Member,
) -> None:
    carrier = member.forwarding.open(member.link, "forwarder", MEMBER)
    async with member.link._send_lock:
        assert not carrier.send_nowait([b"1"])
    assert not carrier.send_nowait([b"2"])
    await carrier.send_frames([b"3"])
    assert await member.remote_end.receive() == [carrier.header + b"%d" % n for n in (1, 2, 3)]
