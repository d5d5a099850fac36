"""Links through brokers that fail or misbehave, on a virtual clock (PROTOCOL 14.6)."""

import math
import os
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import combinations, pairwise

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock, wait_all_tasks_blocked

from node.storage.keystore import Keys
from tests.transport.links import TABLE, accept_any, credentials
from transport.base import Counters, LinkClosed, LinkFault, LinkRefused
from transport.broker import rendezvous as limits
from transport.broker.envelope import CLOSE, OPEN, GroupCipher, Segment
from transport.broker.publish_limit import SLOW_BROKERS
from transport.broker.rendezvous import Rendezvous, broker_label
from transport.broker.session import PAYLOAD_BYTES_MAX, BrokerError, BrokerUrl
from transport.broker.stream import ANY_BROKER, WINDOW_BYTES
from transport.endpoint import LinkListener
from transport.link import Link, open_link

SECRET = bytes(range(16))
DELAY = 0.05
Tamper = Callable[[bytes, bool], list[tuple[float, bytes]]]
"""Given a payload and whether it is an echo, returns the delay and content of each delivery."""


def forward(payload: bytes, _is_echo: bool) -> list[tuple[float, bytes]]:
    return [(DELAY, payload)]


class Session:
    """A client's connection to a `Broker`."""

    def __init__(self, broker: Broker, client: int) -> None:
        self.broker, self.client = broker, client
        self.inbox: list[tuple[float, bytes]] = []
        self.sleep = trio.CancelScope()

    async def subscribe(self, topic: str) -> None:
        await trio.sleep(DELAY)
        self.broker.sessions.append(self)

    def publish(self, topic: str, payload: bytes) -> None:
        self.broker.published.append((trio.current_time(), self.client, payload))
        for session in self.broker.sessions:
            for delay, delivered in self.broker.tamper(payload, session is self):
                session.deliver(delay, delivered)

    def deliver(self, delay: float, payload: bytes) -> None:
        self.inbox.append((trio.current_time() + delay, payload))
        self.inbox.sort(key=lambda entry: entry[0])
        self.sleep.cancel()

    async def receive(self) -> tuple[str, bytes]:
        await trio.lowlevel.checkpoint()
        while self.client not in self.broker.refused:
            due_at = self.inbox[0][0] if self.inbox else math.inf
            if due_at <= trio.current_time():
                return "", self.inbox.pop(0)[1]
            with trio.move_on_at(due_at) as self.sleep:
                await trio.sleep_forever()
        raise BrokerError("it closed the connection")


class Broker:
    """A broker with one topic, whose `tamper` function decides every delivery."""

    def __init__(self) -> None:
        self.sessions: list[Session] = []
        self.published: list[tuple[float, int, bytes]] = []
        self.refused: set[int] = set()
        self.tamper: Tamper = forward

    def refuse(self, *clients: int) -> None:
        self.refused = set(clients)
        for session in self.sessions:
            session.sleep.cancel()

    def inject(self, payload: bytes) -> None:
        for session in self.sessions:
            session.deliver(0, payload)

    def times(self, client: int, since: float = 0) -> list[float]:
        return [time for time, sender, _ in self.published if sender == client and time >= since]


class Node:
    """A rendezvous with a listener. It stores the frames that its links receive."""

    def __init__(self, index: int, brokers: list[Broker], nursery: trio.Nursery) -> None:
        self.index, self.brokers, self.nursery = index, brokers, nursery
        self.credentials = credentials(Keys(index.to_bytes(32, "big")))
        self.key, self.counters = self.credentials.identity, Counters()
        urls = [BrokerUrl(f"broker{port}.example", port) for port in range(len(brokers))]
        self.rendezvous = Rendezvous(urls, SECRET, self.credentials, self.connect)
        self.listener = LinkListener(self.credentials, TABLE, accept_any, self.counters, self.serve)
        self.links: list[Link] = []
        self.deliver, self.frames = trio.open_memory_channel[bytes](math.inf)
        self.scope = trio.CancelScope()
        nursery.start_soon(self.run)

    async def run(self) -> None:
        with self.scope:
            await self.rendezvous.run(self.listener.accept_brokered)

    @asynccontextmanager
    async def connect(self, url: BrokerUrl) -> AsyncIterator[Session]:
        broker = self.brokers[url.port]
        await trio.sleep(DELAY)
        if self.index in broker.refused:
            raise BrokerError("it refused the connection")
        session = Session(broker, self.index)
        try:
            yield session
        finally:
            with suppress(ValueError):
                broker.sessions.remove(session)

    async def serve(self, link: Link) -> None:
        self.links.append(link)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.keep_alive)
            with suppress(LinkClosed):
                while True:
                    for frame in await link.receive():
                        self.deliver.send_nowait(frame)
            nursery.cancel_scope.cancel()

    async def dial(self, other: Node, preferred: bytes = ANY_BROKER) -> Link:
        carrier = await self.rendezvous.dial(other.key, preferred)
        link = await open_link(
            carrier, self.credentials, TABLE, accept_any, self.counters, initiator=True
        )
        self.nursery.start_soon(self.serve, link)
        return link

    async def expect(self, frame: bytes, seconds: float) -> None:
        with trio.fail_after(seconds):
            assert await self.frames.receive() == frame

    @property
    def in_use(self) -> list[int]:
        return [status.url.port for status in self.rendezvous.status if status.is_in_use]


Pair = tuple[Node, Node, Link]


@pytest.fixture
def brokers() -> list[Broker]:
    return [Broker(), Broker()]


@pytest.fixture
async def pair(brokers: list[Broker], nursery: trio.Nursery) -> Pair:
    """Two nodes, and a link from the first to the second on which they have been idle."""
    a, b = Node(0, brokers, nursery), Node(1, brokers, nursery)
    link = await a.dial(b)
    await trio.sleep(5)
    return a, b, link


def request(keys: Keys, target: Node) -> bytes:
    segment = Segment(OPEN, target.key[:8], os.urandom(8), 0, 0)
    return GroupCipher(SECRET, credentials(keys)).encrypt(os.urandom(12), 1, [segment])


def test_publish_whose_segment_is_longer_than_its_plaintext_is_malformed() -> None:
    cipher, nonce = GroupCipher(SECRET, credentials(Keys(b"i" * 32))), bytes(12)
    publish = cipher.decrypt(cipher.encrypt(nonce, 1, [Segment(0, b"", b"", 0, 0, bytes(500))]))
    assert publish is not None
    truncated = nonce + cipher._cipher.encrypt(nonce, publish.plaintext[:400], None)
    assert cipher.decrypt(truncated) is None


async def test_broker_sees_no_key_frame_or_exact_size(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    a, b, link = pair
    start = len(brokers[0].published)
    for frame in (b"Alice bets 5", b"Alice bets 5000"):
        await link.send([frame])
        await b.expect(frame, 0.1)
    seen = b"".join(payload for broker in brokers for *_, payload in broker.published)
    assert not any(secret in seen for secret in (a.key[:8], b.key[:8], SECRET, b"Alice"))
    assert all(len(payload) % 128 == 28 for *_, payload in brokers[0].published[start:])


@pytest.mark.slow
async def test_table_of_8_shares_heartbeats_and_broadcasts(
    brokers: list[Broker], nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    nodes = [Node(index, brokers, nursery) for index in range(8)]
    async with trio.open_nursery() as dials:
        for caller, callee in combinations(nodes, 2):
            dials.start_soon(caller.dial, callee)
    await trio.sleep(3)
    first, start = nodes[0], trio.current_time()
    await trio.sleep(12)
    assert len(brokers[0].times(0, start)) < 12 * 0.6
    assert not brokers[1].times(0, start)
    before = first.rendezvous.publishes
    for link in first.links:
        await link.send([b"vote"])
    for node in nodes[1:]:
        await node.expect(b"vote", 0.1)
    assert first.rendezvous.publishes == before + 1
    assert not any(node.counters.faults for node in nodes)


async def test_node_without_streams_publishes_nothing(
    pair: Pair, autojump_clock: MockClock
) -> None:
    a, b, link = pair
    await link.send([b"last words"])
    await link.aclose()
    await b.expect(b"last words", 0.1)
    await trio.sleep(5)
    before = a.rendezvous.publishes, b.rendezvous.publishes
    await trio.sleep(60)
    assert (a.rendezvous.publishes, b.rendezvous.publishes) == before
    assert b.counters.faults == {LinkFault.CLOSED: 1}


async def test_busy_link_stays_below_25_publishes_in_every_second(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    _, b, link = pair
    frames = [os.urandom(1_000) for _ in range(300)]
    for frame in frames:
        await link.send([frame])
        await trio.sleep(0.01)
    for frame in frames:
        await b.expect(frame, 1)
    times = brokers[0].times(0)
    assert min(late - early for early, late in zip(times, times[24:], strict=False)) > 1


@pytest.mark.parametrize("slow", [0, 1])
async def test_slow_broker_gets_7_messages_a_second_and_slows_no_other(
    brokers: list[Broker],
    nursery: trio.Nursery,
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
    slow: int,
) -> None:
    monkeypatch.setitem(SLOW_BROKERS, f"broker{slow}.example", SLOW_BROKERS["broker.emqx.io"])
    a, b = Node(0, brokers, nursery), Node(1, brokers, nursery)
    link = await a.dial(b, broker_label(BrokerUrl("broker0.example", 0)))
    frames = [os.urandom(1_000) for _ in range(300)]
    for frame in frames:
        await link.send([frame])
        await trio.sleep(0.01)
    for frame in frames:
        await b.expect(frame, 1)
    times = brokers[slow].times(0)
    assert min(late - early for early, late in pairwise(times)) >= 1 / 7 - 1e-6
    assert (len(brokers[0].times(0)) > 40) == (slow == 1)


async def test_sender_waits_for_a_peer_that_does_not_read(
    brokers: list[Broker], nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    a, b = Node(0, brokers, nursery), Node(1, brokers, nursery)
    await trio.sleep(1)
    carrier = await a.rendezvous.dial(b.key)  # Nothing reads from this carrier.
    (stream,) = b.rendezvous._streams.values()
    sent = 0
    with trio.move_on_after(4):
        while True:
            await stream.send_all(bytes(1 << 14))
            sent += 1 << 14
    assert sent == WINDOW_BYTES
    await carrier.aclose()


@pytest.mark.parametrize("phase", [0, 0.6, 1.2, 1.7])
@pytest.mark.parametrize("is_silent", [False, True])
async def test_idle_nodes_replace_a_dead_broker_within_3_seconds(
    pair: Pair, brokers: list[Broker], is_silent: bool, phase: float, autojump_clock: MockClock
) -> None:
    a, b, link = pair
    await trio.sleep(phase)
    assert a.in_use == b.in_use == [0]
    assert link.remote == b.links[0].remote == "through relay broker0.example"
    if is_silent:
        brokers[0].tamper = lambda *_: []
    else:
        brokers[0].refuse(0, 1)
    await trio.sleep(3)
    assert a.in_use == b.in_use == [1]
    assert link.remote == b.links[0].remote == "through relay broker1.example"
    await link.send([b"bet"])
    await b.expect(b"bet", 0.1)


async def test_frame_sent_to_a_silent_broker_arrives_through_the_next(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    _, b, link = pair
    brokers[0].tamper = lambda *_: []
    await link.send([b"bet"])
    await b.expect(b"bet", 1.2)


async def test_link_survives_a_restart_of_the_only_broker(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    _, b, link = pair
    for broker in brokers:
        broker.refuse(0, 1)
    await link.send([b"bet"])
    await trio.sleep(2)
    brokers[0].refuse()
    await b.expect(b"bet", 3)


@pytest.mark.parametrize("delay", [math.inf, 4])
async def test_broker_that_echoes_but_holds_back_messages_is_left(
    pair: Pair, brokers: list[Broker], delay: float, autojump_clock: MockClock
) -> None:
    a, b, link = pair
    brokers[0].tamper = lambda payload, is_echo: [(DELAY if is_echo else delay, payload)]
    await trio.sleep(10)
    assert a.in_use == b.in_use == [1]
    await link.send([b"bet"])
    await b.expect(b"bet", 0.1)


async def test_nodes_that_reach_different_brokers_are_all_connected(
    brokers: list[Broker], nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    brokers[0].refuse(1)
    brokers[1].refuse(2)
    a, b, c = (Node(index, brokers, nursery) for index in range(3))
    links = [await b.dial(a), await a.dial(c)]
    await trio.sleep(20)
    for link, receiver in zip(links, (a, c), strict=True):
        await link.send([b"bet"])
        await receiver.expect(b"bet", 0.1)
    assert (a.in_use, b.in_use, c.in_use) == ([0, 1], [1], [0])


@pytest.mark.parametrize("seed", range(3))
async def test_stream_is_exact_despite_loss_corruption_replay_and_reordering(
    pair: Pair, brokers: list[Broker], seed: int, autojump_clock: MockClock
) -> None:
    a, b, link = pair
    rng = random.Random(seed)

    def tamper(payload: bytes, _is_echo: bool) -> list[tuple[float, bytes]]:
        corrupted = bytearray(payload)
        corrupted[rng.randrange(len(payload))] ^= 1
        extras = [bytes(corrupted), payload[: rng.randrange(40)], rng.choice(old.published)[2]]
        return [(rng.uniform(0, 0.2), data) for data in extras + [payload] * (rng.random() > 0.1)]

    old = brokers[0]
    brokers[0].tamper = brokers[1].tamper = tamper
    frames = [rng.randbytes(rng.choice([1, 100, 10_000])) for _ in range(30)]
    for frame in frames:
        await link.send([frame])
        await trio.sleep(rng.uniform(0, 0.2))
    for frame in frames:
        await b.expect(frame, 8)
    assert not a.counters.faults + b.counters.faults


async def test_replayed_conversation_reaches_no_listener(
    pair: Pair, brokers: list[Broker], nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    a, b, _ = pair
    a.scope.cancel()
    b.scope.cancel()
    recording = [payload for *_, payload in brokers[0].published]
    restarted = Node(1, brokers, nursery)
    for _ in range(3):
        await trio.sleep(10)
        for payload in recording:
            brokers[0].inject(payload)
    await trio.sleep(10)
    assert restarted.counters == Counters()
    assert restarted.rendezvous.publishes == len(brokers)  # One answer to the first replay.


async def test_insider_cannot_close_or_write_to_a_stream_of_others(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    a, b, link = pair
    insider = credentials(Keys(b"i" * 32))
    seen = GroupCipher(SECRET, insider).decrypt(
        next(payload for _, client, payload in reversed(brokers[0].published) if client == 0)
    )
    assert seen is not None
    forged = [replace(segment, flags=CLOSE, data=bytes(99)) for segment in seen.segments]
    for sender in (insider, replace(insider, identity=a.key)):
        brokers[0].inject(GroupCipher(SECRET, sender).encrypt(os.urandom(12), 2**60, forged))
    await trio.sleep(1)
    await link.send([b"bet"])
    await b.expect(b"bet", 0.1)


@pytest.mark.parametrize("is_established", [False, True])
async def test_insider_who_copies_a_stream_id_does_not_disturb_its_owner(
    brokers: list[Broker], nursery: trio.Nursery, is_established: bool, autojump_clock: MockClock
) -> None:
    """The callee's segments for the insider then have a valid signature and the caller's id."""
    a, b = Node(0, brokers, nursery), Node(1, brokers, nursery)
    insider = GroupCipher(SECRET, credentials(Keys(b"i" * 32)))

    def copy_request(payload: bytes, _is_echo: bool) -> list[tuple[float, bytes]]:
        seen = insider.decrypt(payload)
        assert seen is not None
        if seen.sender != a.key:
            return [(DELAY, payload)]
        copy = Segment(OPEN, b.key[:8], seen.segments[0].source, 0, 0)
        return [(DELAY, payload), (DELAY, insider.encrypt(os.urandom(12), seen.number, [copy]))]

    await trio.sleep(1)
    brokers[0].tamper = forward if is_established else copy_request
    with trio.fail_after(1):
        await a.dial(b)
    brokers[0].tamper = copy_request
    await trio.sleep(1)
    for _ in range(3):
        await a.links[0].send([b"bet"])
        await b.expect(b"bet", 0.1)
    assert len(b.rendezvous._streams) == 2
    for payload in (payload for _, client, payload in brokers[0].published if client == b.index):
        seen = insider.decrypt(payload)
        assert seen is not None
        assert len({segment.destination for segment in seen.segments}) == len(seen.segments)


async def test_peer_that_exceeds_the_window_loses_its_stream(
    brokers: list[Broker], nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    a, b = Node(0, brokers, nursery), Node(1, brokers, nursery)
    await a.rendezvous.dial(b.key)
    (stream,) = a.rendezvous._streams.values()
    for number in range(5):
        segment = Segment(0, stream.address, bytes(8), number * 30_000, 0, bytes(30_000))
        cipher = GroupCipher(SECRET, b.credentials)
        brokers[0].inject(cipher.encrypt(os.urandom(12), 100 + number, [segment]))
    await trio.sleep(0.1)
    assert len(a.rendezvous._streams) == 0


@pytest.mark.slow
async def test_requests_from_many_identities_do_not_keep_a_member_out(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    a, b, _ = pair
    b.rendezvous.is_member = lambda key: key == a.key
    flood = [request(Keys(os.urandom(32)), b) for _ in range(2 * limits.REQUESTS_MAX)]
    brokers[1].refuse(0, 1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.dial, b)
        await trio.sleep(DELAY * 1.5)  # The member's request has arrived, but is not confirmed.
        for payload in flood:
            brokers[0].inject(payload)
    await trio.sleep(3)
    assert len(b.links) == 2
    assert len(b.rendezvous._streams) == 2 + limits.REQUESTS_MAX


async def test_requests_displace_only_unconfirmed_ones_and_are_remembered_up_to_a_limit(
    pair: Pair, brokers: list[Broker], monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    monkeypatch.setattr(limits, "SEEN_REQUESTS_MAX", 5)
    _, b, link = pair
    b.nursery.start_soon(b.rendezvous.dial, Keys(b"f" * 32).identity.public_key)
    await trio.sleep(0.1)
    for keys in [Keys(b"o" * 32), *[Keys(b"f" * 32), Keys(bytes(32))] * 10]:
        brokers[0].inject(request(keys, b))
    await link.send([b"bet"])
    await b.expect(b"bet", 1)
    assert len(b.rendezvous._streams) == 3 + 2 * limits.STREAMS_PER_PEER_MAX
    assert len(b.rendezvous._seen_requests) == 5


async def test_outgoing_and_unconfirmed_streams_do_not_count_against_a_peers_limit(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    a, b, link = pair
    await b.dial(a)
    for _ in range(limits.STREAMS_PER_PEER_MAX - 1):
        brokers[0].inject(request(Keys(bytes(32)), b))
        await a.dial(b)
    await link.send([b"bet"])
    await b.expect(b"bet", 1)


async def test_publish_for_other_nodes_costs_no_signature_check(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    a, b, _ = pair
    (session,) = (session for session in brokers[0].sessions if session.client == b.index)
    session.inbox += [(0, request(Keys(b"o" * 32), a))] * (limits.RECEIVED_BURST // 2)
    session.sleep.cancel()
    await wait_all_tasks_blocked()
    assert (session.inbox, len(b.rendezvous._streams)) == ([], 1)


async def test_publish_fits_a_payload_however_many_streams_there_are(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    a, b, link = pair
    frame = bytes(limits.PUBLISH_DATA_BYTES_MAX)
    async with trio.open_nursery() as dials:
        for _ in range(1_000):
            dials.start_soon(a.rendezvous.dial, bytes(32))
        await link.send([frame])
        await b.expect(frame, 1)
        dials.cancel_scope.cancel()
    assert max(len(payload) for *_, payload in brokers[0].published) <= PAYLOAD_BYTES_MAX


async def test_one_identity_keeps_only_its_newest_streams(
    pair: Pair, autojump_clock: MockClock
) -> None:
    a, b, _ = pair
    links = [await a.dial(b) for _ in range(10)]
    await links[-1].send([b"bet"])
    await b.expect(b"bet", 1)
    assert len(b.rendezvous._streams) == limits.STREAMS_PER_PEER_MAX


@pytest.mark.slow
async def test_streams_of_non_members_are_limited(
    brokers: list[Broker],
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: MockClock,
) -> None:
    monkeypatch.setattr(limits, "NON_MEMBER_STREAMS_MAX", 2)
    host, member, *others = (Node(index, brokers, nursery) for index in range(5))
    host.rendezvous.is_member = lambda key: key == member.key
    links = [await other.dial(host) for other in others[:2]]
    with pytest.raises(LinkRefused):
        await others[2].dial(host)
    monkeypatch.setattr(limits, "NON_MEMBER_STREAMS_MAX", 1)  # As if a member had been removed.
    await member.dial(host)
    monkeypatch.setattr(limits, "NON_MEMBER_STREAMS_MAX", 2)
    await links[0].aclose()
    await others[2].dial(host)


@pytest.mark.slow
async def test_flood_is_read_at_a_limited_rate_while_the_link_moves_on(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    _, b, link = pair
    (session,) = (session for session in brokers[0].sessions if session.client == b.index)
    session.inbox += [(0, bytes(40))] * 5_000
    await link.send([b"bet"])
    await trio.sleep(1)
    assert len(session.inbox) >= 5_000 - limits.RECEIVED_PER_SECOND - limits.RECEIVED_BURST - 1
    await b.expect(b"bet", 2)


async def test_stopping_closes_the_links_at_the_peer(pair: Pair, autojump_clock: MockClock) -> None:
    a, b, _ = pair
    a.scope.cancel()
    await trio.sleep(0.2)
    assert b.counters.faults == {LinkFault.CLOSED: 1}


async def test_failed_dial_reports_whether_the_peer_or_the_brokers_are_missing(
    brokers: list[Broker], nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    dial = partial(Node(0, brokers, nursery).rendezvous.dial, bytes(32))
    with pytest.raises(LinkRefused, match="no answer through the relay"):
        await dial()
    assert len(brokers[0].published) == 3
    for broker in brokers:
        broker.refuse(0)
    with pytest.raises(LinkRefused, match=r"broker0\.example: it refused the connection"):
        await dial()


async def test_publishes_become_small_on_a_broker_that_is_slow_with_large_ones(
    pair: Pair, brokers: list[Broker], autojump_clock: MockClock
) -> None:
    _, b, link = pair
    brokers[0].tamper = lambda payload, _: [(DELAY + len(payload) // 4_096 * 0.1, payload)]
    frame = bytes(30_000)
    for _ in range(2):
        await link.send([frame])
        await b.expect(frame, 1)
        await trio.sleep(1)
    assert sum(len(payload) > 4_000 for *_, payload in brokers[0].published) == 1


async def test_dialer_can_prefer_only_a_broker_that_the_other_node_has(
    brokers: list[Broker], nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    a, b = Node(0, brokers, nursery), Node(1, brokers, nursery)
    known = broker_label(b.rendezvous.status[1].url)
    for label in (known, b"invented"):
        await a.dial(b, label)
        await trio.sleep(5)
    assert [link.path.via for link in b.links] == [known, ANY_BROKER]
