"""The gateway for remote guests under floods and at a hostile broker, in simulated time."""

import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest
import trio
from trio.testing import MockClock

from netsim.model.broker import BrokerConditions, SimulatedBrokers
from node.storage.internet import PUBLIC_RELAYS
from node.storage.keystore import credentials_of
from node.web.api.routes import LIVE_PATH
from node.web.http.budget import Budget
from node.web.http.channel import Channel, Piece
from node.web.http.server import HttpRequest, Identify, Response, Upgrade
from node.web.site import gateway as limits
from node.web.site.gateway import (
    GUEST_FRAME,
    GUEST_HEADER,
    HANDSHAKE,
    NEWCOMERS,
    FrameKind,
    Gateway,
)
from tests.node.web.link_client import GROUP_SECRET, NODE, SEATED, TOPIC, UNSEATED, LinkClient
from transport.broker.session import BrokerSession, parse_broker_url

pytestmark = pytest.mark.simulation

LINKS = 24
"""The budget has room for this many links."""


class Host:
    """A gateway at one simulated broker. It answers a request with its caller's address."""

    def __init__(self, relay: str) -> None:
        self.brokers = SimulatedBrokers(1, random.Random(1))
        self.brokers.urls = (parse_broker_url(relay),)
        self.requests: list[HttpRequest] = []
        self.work: Callable[[], None] = lambda: None
        self.stack = AsyncExitStack()
        self.budget = Budget(LINKS * limits.LINK_BYTES, trio.current_time)
        self.gateway = Gateway(
            self.brokers.urls, GROUP_SECRET, credentials_of(NODE), self._handle, self.budget,
            is_seated=lambda key: key == SEATED.identity.public_key, connect=self.brokers.connect,
        )  # fmt: skip

    async def _handle(self, request: HttpRequest) -> Response | Upgrade:
        async def echo(channel: Channel, _identify: Identify) -> None:
            while (text := await channel.receive()) != b"end":
                channel.send((Piece(text),))
                while text == b"forever":
                    await trio.sleep(0.01)
                    if not channel.is_behind:
                        channel.send((Piece(text),))

        self.requests.append(request)
        self.work()
        if request.path == "/never":
            await trio.sleep_forever()
        if request.path == "/large":
            return Response(200, random.Random(1).randbytes(1 << 20))
        if request.path == LIVE_PATH:
            return Upgrade(echo)
        return Response(200, request.address.encode())

    async def session(self) -> BrokerSession:
        return await self.stack.enter_async_context(self.brokers.connect(self.brokers.urls[0]))

    async def connect(self, guest: LinkClient) -> LinkClient:
        return await guest.connect(await self.session())

    def publish_times(self) -> list[float]:
        return [sent.at for sent in self.brokers[0].published if sent.topic != TOPIC]


@asynccontextmanager
async def running(relay: str = "wss://relay.invalid") -> AsyncIterator[Host]:
    host = Host(relay)
    async with trio.open_nursery() as nursery, host.stack:
        nursery.start_soon(host.budget.run)
        nursery.start_soon(host.gateway.run)
        await trio.sleep(1)
        with trio.fail_after(120):
            yield host
        nursery.cancel_scope.cancel()


async def test_only_a_signature_by_a_seated_key_gives_a_link_its_own_limits(
    autojump_clock: MockClock,
) -> None:
    seat = SEATED.identity.public_key.hex()
    async with running() as host:
        for guest, address in (
            (LinkClient(SEATED), seat),
            (LinkClient(UNSEATED, claims=SEATED), NEWCOMERS),
            (LinkClient(), NEWCOMERS),
        ):
            (await host.connect(guest)).send(FrameKind.GET)
            assert await guest.receive() == [(200, address.encode())]
        guest._noise.hash = host.gateway._links[guest.id].handshake_hash
        guest.send(FrameKind.SEAT, SEATED.identity.public_key + SEATED.sign_link(guest._noise.hash))
        guest.send(FrameKind.GET)
        assert await guest.receive() == [(200, seat.encode())]


async def test_stranger_can_neither_open_nor_disturb_nor_replay_a_link(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        guest, stranger = await host.connect(LinkClient()), await host.session()
        request = guest.send(FrameKind.GET)
        assert await guest.receive()
        forged = [GUEST_HEADER.pack(guest.id, number) + bytes(40) for number in (1, 2, HANDSHAKE)]
        for datagram in (b"", guest.hello, request, LinkClient(secret=bytes(16)).hello, *forged):
            stranger.publish(TOPIC, datagram)
        await trio.sleep(1)
        guest.send(FrameKind.GET)
        assert await guest.receive()
        assert (len(host.requests), len(host.gateway._links)) == (2, 1)
        await trio.sleep(2 * limits.IDLE_TIMEOUT_SECONDS)
        stranger.publish(TOPIC, guest.hello)
        await trio.sleep(1)
        assert (len(host.gateway._links), len(host.publish_times())) == (0, 3)


async def test_live_socket_carries_messages_in_order_until_it_ends(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        guest, frames = await host.connect(LinkClient()), list[tuple[int, bytes]]()
        guest.send(FrameKind.LIVE, b"a", 7)
        for text, request_id in (b"b", 7), (b"not open", 8), (b"end", 7), (b"late", 7):
            guest.send(FrameKind.MESSAGE, text, request_id)
        while len(frames) < 3:
            frames += await guest.receive() or ()
        assert frames == [(limits.MESSAGE, b"a"), (limits.MESSAGE, b"b"), (limits.END, b"")]
        assert not host.gateway._links[guest.id].inboxes


async def test_plain_request_keeps_no_messages_and_can_be_cancelled(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        guest = await host.connect(LinkClient())
        guest.send(FrameKind.GET, b"/never", 7)
        guest.send(FrameKind.MESSAGE, b"a", 7)
        await trio.sleep(1)
        link = host.gateway._links[guest.id]
        assert ([*link.requests], link.inboxes) == ([7], {})
        guest.send(FrameKind.CANCEL, b"", 7)
        await trio.sleep(1)
        assert not link.requests


async def test_unread_messages_count_toward_the_memory_and_too_many_close_the_link(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        guest = await host.connect(LinkClient())
        guest.send(FrameKind.LIVE, b"forever", 7)
        await guest.receive()
        for _ in range(limits.UNREAD_MAX):
            guest.send(FrameKind.MESSAGE, bytes(20_000), 7)
        await trio.sleep(2)
        assert sum(pool.bytes for pool in host.budget.pools.values()) > limits.UNREAD_MAX * 20_000
        guest.send(FrameKind.MESSAGE, b"", 7)
        await trio.sleep(1)
        assert not host.gateway._links


async def test_large_response_counts_toward_the_memory_until_it_is_published(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        guest = await host.connect(LinkClient())
        guest.send(FrameKind.GET, b"/large", 7)
        await trio.sleep(1)
        assert sum(pool.bytes for pool in host.budget.pools.values()) > 1 << 20
        await trio.sleep(20)
        guest.send(FrameKind.PING, b"", 0)
        await trio.sleep(1)
        assert sum(pool.bytes for pool in host.budget.pools.values()) == limits.LINK_BYTES


async def test_lost_record_closes_the_link_and_the_guest_is_told(autojump_clock: MockClock) -> None:
    async with running() as host:
        guest = await host.connect(LinkClient())
        guest.sent += 1
        guest.send(FrameKind.GET)
        assert await guest.receive() is None
        assert (host.requests, len(host.gateway._links)) == ([], 0)


async def test_frame_without_a_header_closes_the_link_and_later_frames_are_ignored(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        guest = await host.connect(LinkClient())
        link = host.gateway._links[guest.id]
        assert link.decrypt(0, guest._sending.encrypt(0, b"\1")) is None
        assert link.decrypt(0, guest._sending.encrypt(0, GUEST_FRAME.pack(1, 0))) is None
        assert await guest.receive() is None


async def test_replayed_handshake_is_answered_only_a_few_times(autojump_clock: MockClock) -> None:
    async with running() as host:
        stranger, hello = await host.session(), LinkClient().hello
        stranger.publish(TOPIC, hello[:8] + bytes(4) + hello[12:])  # Not marked as a handshake.
        await trio.sleep(1)
        assert len(host.gateway._links) == 0
        for _ in range(2 * limits.HELLO_REPLIES_MAX):
            stranger.publish(TOPIC, hello)
            await trio.sleep(1)
        assert len(host.publish_times()) == limits.HELLO_REPLIES_MAX


async def test_links_are_limited_and_so_are_the_remembered_link_ids(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LINK_IDS_KEPT", 5)
    async with running() as host:
        flooder = await host.session()
        guests = [LinkClient() for _ in range(LINKS + 1)]
        for guest in guests:
            flooder.publish(TOPIC, guest.hello)
        await trio.sleep(1)
        assert list(host.gateway._used_ids) == [guest.id for guest in guests[-5:]]
        assert list(host.gateway._links) == [guest.id for guest in guests[1:]]


@pytest.mark.parametrize(
    "request_ids", [[0, 0], range(limits.REQUESTS_MAX + 1)], ids=["reused id", "too many"]
)
async def test_invalid_open_requests_close_the_link(
    autojump_clock: MockClock, request_ids: Sequence[int]
) -> None:
    async with running() as host:
        guest = await host.connect(LinkClient())
        for request_id in request_ids:
            guest.send(FrameKind.GET, b"/never?", request_id)
        assert await guest.receive() is None


async def test_requests_of_newcomers_wait_for_the_budget_and_a_seated_guest_passes_them(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        *newcomers, seated = [
            await host.connect(LinkClient(keys)) for keys in [UNSEATED] * 10 + [SEATED]
        ]
        host.work = partial(autojump_clock.jump, 0.02)
        for guest in newcomers:
            for _ in range(limits.REQUESTS_MAX):
                guest.send(FrameKind.GET)
        seated.send(FrameKind.GET)
        await trio.sleep(10)
        addresses = [request.address for request in host.requests]
        assert len(addresses) == len(newcomers) * limits.REQUESTS_MAX + 1
        assert SEATED.identity.public_key.hex() in addresses[:-20]


async def test_open_requests_count_toward_the_memory_and_an_evicted_one_closes_its_link(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        guests = [await host.connect(LinkClient()) for _ in range(4)]
        for guest in guests:
            for _ in range(limits.REQUESTS_MAX):
                guest.send(FrameKind.GET, b"/never?" + bytes(30_000))
        assert await guests[0].receive() is None
        assert guests[-1].id in host.gateway._links


@pytest.mark.slow
async def test_thousand_links_neither_bloat_the_node_nor_delay_a_seated_guest(
    autojump_clock: MockClock,
) -> None:
    async with running() as host:
        flooder = await host.session()
        busy = [await host.connect(LinkClient()) for _ in range(LINKS // 2)]
        for guest in busy:
            guest.send(FrameKind.LIVE, b"forever")
        for _ in range(10):
            for _ in range(100):
                flooder.publish(TOPIC, LinkClient().hello)
            with trio.fail_after(0.6):  # Five round trips of 40 ms to connect, and two turns.
                seated = await host.connect(LinkClient(SEATED))
                seated.send(FrameKind.GET)
                assert await seated.receive()
            assert len(host.gateway._links) <= LINKS
        times = host.publish_times()
        assert all(later - earlier > 1 for earlier, later in zip(times, times[24:], strict=False))


async def test_six_busy_guests_lose_nothing_at_the_last_built_in_relay(
    autojump_clock: MockClock,
) -> None:
    async with running([*PUBLIC_RELAYS][-1]) as host:
        host.brokers[0].conditions = BrokerConditions(rate=8)
        guests = [await host.connect(LinkClient()) for _ in range(6)]
        for guest in guests:
            guest.send(FrameKind.LIVE, b"forever")
        for _ in range(20):
            with trio.fail_after(1):
                for guest in guests:
                    assert await guest.receive()
        times = host.publish_times()
        assert min(late - early for early, late in zip(times, times[7:], strict=False)) > 0.999
        assert host.brokers[0].rate_drops == 0
