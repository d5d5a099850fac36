"""What a member does with each forwarding frame, and the limits of a carrier (PROTOCOL 14.2)."""

import pytest
import trio
from trio.testing import MockClock

from node.network.channel import Channel, PeerCounters
from node.network.forwarding import (
    FIRST_RECORD_BYTES,
    HANDSHAKE_INTERVAL_SECONDS,
    QUEUE_BYTES_MAX,
    Direction,
    Forwarding,
    forwarding_frame,
)
from node.network.peer import SLOW_IDLE_TIMEOUT_SECONDS, PeerState
from node.replica.effects import PeerId
from tests.transport.links import B, open_link_pair
from transport.base import LinkClosed, LinkFault, PathInfo
from transport.link import IDLE_TIMEOUT_SECONDS, Link

MEMBER, STRANGER = b"m" * 32, b"s" * 32
TO_FORWARD = Direction.FROM_INITIATOR
OF_INITIATOR = Direction.FORWARDED_FROM_INITIATOR
OF_RESPONDER = Direction.FORWARDED_FROM_RESPONDER
BLUETOOTH = PathInfo("bluetooth", starts_over_bluetooth=True)


class Member:
    """The forwarding state of a node that has links to `MEMBER` and to the peer of `link`."""

    def __init__(self, link: Link, remote_end: Link) -> None:
        self.link, self.remote_end = link, remote_end
        self.sent: list[tuple[bytes, bytes]] = []
        self.peer = PeerState(PeerId(1), MEMBER, "member", discharged=False, guest=False)
        self.forwarding = Forwarding(self._send_now, {MEMBER: self.peer})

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


async def link_on(path: PathInfo) -> Link:
    pair = await open_link_pair()
    pair.carriers[0].path = path
    return pair.links[0]


def through(forwarder: bytes, *, bluetooth: bool = True) -> PathInfo:
    return PathInfo("forwarded", forwarder=forwarder, starts_over_bluetooth=bluetooth)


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
    first = bytes(FIRST_RECORD_BYTES)
    member.receive(OF_INITIATOR, STRANGER, first)
    member.receive(OF_RESPONDER, MEMBER, first)
    member.receive(OF_INITIATOR, MEMBER, b"left over from a closed link")
    member.receive(OF_INITIATOR, MEMBER)
    assert not member.forwarding.incoming
    for record in (first, b"second"):
        member.receive(OF_INITIATOR, MEMBER, record)
    ((initiator, carrier),) = member.forwarding.incoming
    assert (initiator, await carrier.receive_frames()) == (MEMBER, [first, b"second"])


async def test_member_that_reconnects_too_fast_is_refused(
    member: Member, autojump_clock: MockClock
) -> None:
    for _ in range(2):
        for _ in range(10):
            member.receive(OF_INITIATOR, MEMBER, bytes(FIRST_RECORD_BYTES))
            member.receive(OF_INITIATOR, MEMBER)
        await trio.sleep(HANDSHAKE_INTERVAL_SECONDS)
    assert len(member.forwarding.incoming) == 2


async def test_forwarder_cannot_use_up_a_members_connections_through_another(
    member: Member, autojump_clock: MockClock
) -> None:
    request = forwarding_frame(OF_INITIATOR, MEMBER, bytes(FIRST_RECORD_BYTES))
    for via in (member.link, member.remote_end):
        member.forwarding.handle_frame(via, "forwarder", request)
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


async def forwarder_between(incoming: PathInfo, onward: PathInfo) -> Member:
    """Return a member whose `link` is on `incoming`, and which reaches `MEMBER` on `onward`."""
    member = Member(await link_on(incoming), await link_on(onward))
    member.peer.channel = Channel(member.remote_end, PeerCounters(), dialed_by_smaller=True)
    return member


def count_refusals(member: Member) -> int | None:
    """Return how often a new connection is refused before it is forwarded, or None for always."""
    for refusals in range(20):
        member.receive(TO_FORWARD, MEMBER, bytes(FIRST_RECORD_BYTES))
        if (sent := member.sent.pop())[0] == MEMBER:
            member.receive(TO_FORWARD, MEMBER, b"")
            return refusals
        assert sent == (member.link.peer, forwarding_frame(OF_RESPONDER, MEMBER))
    return None


@pytest.mark.parametrize(
    ("incoming", "onward", "refusals"),
    [
        (BLUETOOTH, BLUETOOTH, 0),
        (through(b"left"), BLUETOOTH, 2),
        (BLUETOOTH, through(b"right"), 2),
        (through(b"left"), through(b"right"), 4),
        (through(b"left"), through(b"left"), None),
        (through(MEMBER), BLUETOOTH, None),
        (BLUETOOTH, through(B.identity.public_key), None),
        (through(b"left", bluetooth=False), through(b"left", bluetooth=False), 0),
    ],
)
async def test_longer_route_over_bluetooth_is_refused_more_often_and_a_loop_always(
    incoming: PathInfo, onward: PathInfo, refusals: int | None
) -> None:
    member = await forwarder_between(incoming, onward)
    assert [count_refusals(member), count_refusals(member)] == [refusals] * 2
    member.receive(TO_FORWARD, MEMBER, b"a record of an open connection")
    assert member.sent.pop()[0] == MEMBER


async def test_responders_record_of_the_first_size_is_not_refused_as_a_new_connection() -> None:
    member = await forwarder_between(through(b"left"), BLUETOOTH)
    member.receive(Direction.FROM_RESPONDER, MEMBER, bytes(FIRST_RECORD_BYTES))
    assert member.sent.pop()[0] == MEMBER


async def test_open_connection_gets_a_later_record_of_the_first_size(member: Member) -> None:
    for _ in range(2):
        member.receive(OF_INITIATOR, MEMBER, bytes(FIRST_RECORD_BYTES))
    ((_, carrier),) = member.forwarding.incoming
    assert len(await carrier.receive_frames()) == 2


async def test_request_over_bluetooth_for_a_key_without_a_link_is_only_tried() -> None:
    member = Member(await link_on(BLUETOOTH), await link_on(BLUETOOTH))
    for other in (STRANGER, MEMBER):
        member.receive(TO_FORWARD, other, bytes(FIRST_RECORD_BYTES))
    assert [recipient for recipient, _ in member.sent] == [member.link.peer, MEMBER]


async def test_record_of_an_open_connection_is_forwarded_even_if_it_has_the_first_size() -> None:
    member = await forwarder_between(through(b"left"), BLUETOOTH)
    for record in (b"a record of an open connection", bytes(FIRST_RECORD_BYTES)):
        member.receive(TO_FORWARD, MEMBER, record)
        assert member.sent.pop()[0] == MEMBER


@pytest.mark.parametrize(("pause_seconds", "refusals"), [(5, 4), (30, 0), (600, 4)])
async def test_initiator_that_has_backed_off_during_an_outage_is_accepted_at_once(
    pause_seconds: int, refusals: int, autojump_clock: MockClock
) -> None:
    member = await forwarder_between(through(b"left"), through(b"right"))
    assert count_refusals(member) == 4
    await trio.sleep(pause_seconds)
    assert count_refusals(member) == refusals


async def test_member_that_already_forwards_over_bluetooth_refuses_one_round() -> None:
    member = await forwarder_between(BLUETOOTH, BLUETOOTH)
    others = [bytes((number,)) * 32 for number in range(6)]
    for record, refusals in ((b"record", 1), (b"", 0)):
        for other in others:
            member.receive(TO_FORWARD, other, record)
        assert count_refusals(member) == refusals


async def test_forwarded_path_names_its_first_hop_and_whether_that_is_bluetooth() -> None:
    for via, expected in (
        (BLUETOOTH, through(B.identity.public_key)),
        (through(b"left"), through(b"left")),
        (PathInfo("tcp", 0.5), PathInfo("forwarded", 0.5, forwarder=B.identity.public_key)),
    ):
        member = await forwarder_between(via, via)
        path = member.forwarding.open(member.link, "forwarder", MEMBER).path
        assert path == expected._replace(via=member.link.peer)


@pytest.mark.parametrize(
    ("path", "keeps_stalling", "seconds"),
    [
        (through(b"left"), False, SLOW_IDLE_TIMEOUT_SECONDS),
        (through(b"left", bluetooth=False), True, SLOW_IDLE_TIMEOUT_SECONDS),
        (through(b"left", bluetooth=False), False, IDLE_TIMEOUT_SECONDS),
        (BLUETOOTH, True, IDLE_TIMEOUT_SECONDS),
        (PathInfo("tcp", 0.9), True, IDLE_TIMEOUT_SECONDS),
        (PathInfo("tcp", 1.0), False, SLOW_IDLE_TIMEOUT_SECONDS),
    ],
)
async def test_only_a_link_that_may_have_a_long_queue_has_the_long_idle_timeout(
    path: PathInfo, seconds: int, autojump_clock: MockClock, *, keeps_stalling: bool
) -> None:
    channel = Channel(await link_on(path), PeerCounters(), dialed_by_smaller=True)
    peer = PeerState(PeerId(1), MEMBER, "member", discharged=False, guest=False, channel=channel)
    if keeps_stalling:
        peer.stalled_at = (0, 0)
    peer.check_speed(channel)
    await channel.link.keep_alive()
    assert trio.current_time() == pytest.approx(seconds)
