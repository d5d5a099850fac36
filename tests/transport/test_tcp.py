"""`LinkListener` and `dial` over loopback TCP: admission, limits and attacks (PROTOCOL 14)."""

import itertools
import logging
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from node.system import IS_WINDOWS
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address
from tests.transport.links import STRANGER, TABLE, A, B, accept_any, credentials
from transport import endpoint
from transport.base import Address, Counters, LinkClosed, LinkFault, LinkRefused
from transport.endpoint import HALF_OPEN_PER_NETWORK_MAX, LinkListener, dial, dial_first
from transport.framing import join_frames
from transport.link import Link
from transport.stream_carrier import StreamCarrier, system_socket


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a slow machine from ending a handshake."""
    for name in (
        "endpoint.DIAL_TIMEOUT_SECONDS",
        "endpoint.UNVERIFIED_TIMEOUT_SECONDS",
        "link.HANDSHAKE_TIMEOUT_SECONDS",
    ):
        monkeypatch.setattr(f"transport.{name}", 2 * TIMEOUT_SECONDS)


async def echo(link: Link) -> None:
    """Send every received batch of frames back."""
    while True:
        await link.send(await link.receive())


@asynccontextmanager
async def running_listener(
    handler: Callable[[Link], Awaitable[None]] = echo,
    *,
    roster: Callable[[bytes], bool] = accept_any,
    is_member: Callable[[bytes], bool] = lambda _: False,
) -> AsyncIterator[tuple[Address, Counters]]:
    """Run B's listener on a free port. On exit, check that it still accepts a link from A."""
    counters = Counters()
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            (address, *_) = await nursery.start(
                LinkListener(credentials(B), TABLE, roster, counters, handler, is_member).serve,
                free_address(),
            )
            yield address, counters
            link = await connect(address)
            await link.send([b"still there?"])
            assert await link.receive() == [b"still there?"]
            await link.aclose()
            nursery.cancel_scope.cancel()


async def connect(address: Address) -> Link:
    """Open a link to `address` with A's credentials."""
    return await dial(address, credentials(A), TABLE, accept_any, Counters())


async def wait_closed(stream: trio.SocketStream) -> None:
    """Read until the other end closes."""
    try:
        while await stream.receive_some():
            pass
    except trio.BrokenResourceError:
        pass


async def wait_until(condition: Callable[[], bool]) -> None:
    """Poll until `condition` is true."""
    while not condition():  # noqa: ASYNC110  (counters have no event to wait on)
        await trio.sleep(0.001)


async def dial_fault(address: Address, prologue: bytes = TABLE, keys: object = None) -> LinkFault:
    """Dial `address`, and return the fault with which the link is refused or closed.

    The dialer uses A's identity if `keys` is given, and otherwise an unknown identity.
    """
    identity = credentials(STRANGER if keys is None else A)
    try:
        link = await dial(address, identity, prologue, accept_any, Counters())
        await link.receive()
    except (LinkRefused, LinkClosed) as error:
        return error.fault
    raise AssertionError("the link was not refused")


@pytest.mark.parametrize("host", ["a..b", "a" * 64])
async def test_dialing_a_malformed_host_name_is_a_failed_lookup(host: str) -> None:
    assert await dial_fault(Address(host, 1)) is LinkFault.LOOKUP


async def test_listener_closes_counts_and_logs_a_link_from_an_unknown_identity(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running_listener(roster=A.identity.public_key.__eq__) as (address, counters):
        assert await dial_fault(address) in {LinkFault.CLOSED, LinkFault.BROKEN}
        assert counters.faults == {LinkFault.NOT_ON_ROSTER: 1}
        assert f"reason={LinkFault.NOT_ON_ROSTER}" in caplog.text
        assert STRANGER.identity.public_key[:8].hex() in caplog.text


async def test_handshake_with_a_different_chain_id_fails_at_both_ends() -> None:
    async with running_listener() as (address, counters):
        assert await dial_fault(address, b"another chain id", A) is LinkFault.HANDSHAKE
        await wait_until(lambda: bool(counters.faults))
        assert set(counters.faults) <= {LinkFault.CLOSED, LinkFault.BROKEN}


@pytest.mark.parametrize(
    ("first", "fault"),
    [
        (b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", LinkFault.OVERSIZED),
        (b"\xff" * 64, LinkFault.OVERSIZED),
        ((1 << 16).to_bytes(4, "big"), LinkFault.OVERSIZED),
        (join_frames([b""]), LinkFault.HANDSHAKE),
        (join_frames([b"", b"", b""]), LinkFault.HANDSHAKE),
        (join_frames([bytes(32)]), LinkFault.HANDSHAKE),
        (join_frames([b"x" * 65_535]), LinkFault.HANDSHAKE),
    ],
)
async def test_listener_immediately_closes_a_connection_that_sends_an_invalid_handshake(
    first: bytes, fault: LinkFault
) -> None:
    async with running_listener() as (address, counters):
        stream = await trio.open_tcp_stream(*address)
        await stream.send_all(first)
        await wait_closed(stream)
        assert counters.faults == {fault: 1}
        await stream.aclose()


async def test_connection_closed_during_the_handshake_is_counted_as_a_fault() -> None:
    async with running_listener() as (address, counters):
        stream = await trio.open_tcp_stream(*address)
        await stream.aclose()
        await wait_until(lambda: counters.faults[LinkFault.CLOSED] == 1)
        stream = await trio.open_tcp_stream(*address)
        await stream.send_all(b"\0\0\0\x20only the beginning")
        await stream.aclose()
        await wait_until(lambda: counters.faults[LinkFault.BROKEN] == 1)
        assert counters.opened == 0


async def test_oldest_idle_connection_is_evicted_at_the_per_subnet_handshake_limit(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running_listener() as (address, counters):
        first = await trio.open_tcp_stream(*address)
        await first.send_all(b"\0")  # a connection that has sent data is evicted after idle ones
        idle_streams = [
            await trio.open_tcp_stream(*address) for _ in range(HALF_OPEN_PER_NETWORK_MAX - 1)
        ]
        await trio.testing.wait_all_tasks_blocked(0.02)
        assert not counters.faults
        for oldest in idle_streams[:3]:
            idle_streams.append(await trio.open_tcp_stream(*address))
            await wait_closed(oldest)
            await wait_until(
                lambda: counters.faults.total() + HALF_OPEN_PER_NETWORK_MAX > len(idle_streams)
            )
        assert counters.faults == {LinkFault.TOO_MANY: 3}
        assert f"reason={LinkFault.TOO_MANY}" in caplog.text
        for stream in (first, *idle_streams):
            await stream.aclose()
        await wait_until(lambda: counters.faults.total() == 1 + len(idle_streams))


async def reconnect_forever(address: Address, first: bytes, host: str) -> None:
    """Connect from `host`, send `first`, and reconnect as soon as the connection closes."""
    while True:
        async with await trio.open_tcp_stream(*address, local_address=host) as stream:
            with suppress(trio.BrokenResourceError):
                await stream.send_all(first)
                await wait_closed(stream)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "host", "is_returning"),
    [
        (b"", "127.0.0.1", False),
        (b"", "127.0.0.1", True),
        (join_frames([bytes(range(32))]), "127.0.0.9", True),
    ],
    ids=["idle", "idle, returning member", "sending, same subnet"],
)
async def test_member_connects_while_sixty_attackers_flood_the_listener(
    first: bytes, host: str, is_returning: bool
) -> None:
    is_member = A.identity.public_key.__eq__
    async with (
        running_listener(is_member=is_member) as (address, counters),
        trio.open_nursery() as nursery,
    ):
        if is_returning:
            await (await connect(address)).aclose()
        for _ in range(60):
            nursery.start_soon(reconnect_forever, address, first, host)
        await wait_until(lambda: counters.faults[LinkFault.TOO_MANY] > 50)
        for _ in range(2):
            link = await connect(address)
            await link.send([b"me"])
            assert await link.receive() == [b"me"]
            await link.aclose()
        nursery.cancel_scope.cancel()


async def test_unfinished_handshakes_are_limited_across_all_subnets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(endpoint, "HALF_OPEN_MAX", 5)
    async with running_listener() as (address, counters):
        streams = [
            await trio.open_tcp_stream(*address, local_address=f"127.0.{i}.1") for i in range(6)
        ]
        await wait_until(lambda: counters.faults == {LinkFault.TOO_MANY: 1})
        for stream in streams:
            await stream.aclose()
        await wait_until(lambda: counters.faults.total() == len(streams))


async def test_subnet_at_its_handshake_limit_evicts_no_connection_of_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(endpoint, "HALF_OPEN_PER_NETWORK_MAX", 1)
    async with running_listener() as (address, counters):
        streams = []
        for subnet in (1, 2, 2):
            streams.append(await trio.open_tcp_stream(*address, local_address=f"127.0.{subnet}.1"))
            await trio.testing.wait_all_tasks_blocked(0.02)
        await wait_closed(streams[1])
        assert counters.faults == {LinkFault.TOO_MANY: 1}
        for stream in streams:
            await stream.aclose()


async def test_dial_without_any_address_is_refused() -> None:
    with pytest.raises(LinkRefused, match="no address was given"):
        await dial_first([], connect)


async def test_non_member_links_are_limited_and_members_can_still_connect(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(endpoint, "NON_MEMBER_LINKS_MAX", 2)
    async with running_listener(is_member=A.identity.public_key.__eq__) as (address, counters):
        guests = [
            await dial(address, credentials(STRANGER), TABLE, accept_any, Counters()) for _ in "ab"
        ]
        for link in guests:  # make sure that the listener has opened each link too
            await link.send([b"x"])
            await link.receive()
        assert await dial_fault(address) in {LinkFault.CLOSED, LinkFault.BROKEN}
        assert counters.faults == {LinkFault.TOO_MANY: 1}
        members = [await connect(address) for _ in range(3)]
        for link in members:
            await link.send([b"x"])
            await link.receive()
        for link in (*guests, *members):
            await link.aclose()


async def test_idle_non_member_link_is_evicted_to_make_room_for_a_new_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(endpoint, "NON_MEMBER_LINKS_MAX", 2)
    async with running_listener() as (address, _):
        links: list[Link] = []
        for _ in range(4):
            links += [
                await dial(address, credentials(STRANGER), TABLE, accept_any, Counters())
                for _ in "ab"
            ]
            await links[-1].send([b"x"])
            assert await links[-1].receive() == [b"x"]
            await links[-1].aclose()
        for idle_link in links:
            await idle_link.aclose()


@pytest.mark.parametrize(
    ("sent", "reset", "fault"),
    [
        (b"", False, LinkFault.CLOSED),
        pytest.param(
            b"", True, LinkFault.BROKEN, marks=pytest.mark.posix("Wine shows a reset as a close")
        ),
        ((1000).to_bytes(4, "big") + b"a part of it", False, LinkFault.BROKEN),
        ((1000).to_bytes(4, "big") + b"a part of it", True, LinkFault.BROKEN),
    ],
)
async def test_close_is_clean_only_at_a_frame_boundary_and_without_a_tcp_reset(
    sent: bytes, reset: bool, fault: LinkFault, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with running_listener() as (address, counters):
        link = await connect(address)
        await link.send([b"x"])
        await link.receive()
        assert isinstance(link._carrier, StreamCarrier)
        stream = link._carrier._stream
        assert isinstance(stream, trio.SocketStream)
        if sent:
            await stream.send_all(sent)
        if reset:
            linger = struct.pack("HH" if IS_WINDOWS else "ii", 1, 0)
            stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        await stream.aclose()
        await wait_until(lambda: bool(counters.faults))
        assert counters.faults == {fault: 1}
        assert counters.frames_received == 1
        assert f"reason={fault}" in caplog.text


Tamper = Callable[[list[bytes]], list[bytes]]
"""Maps the dialer's frames so far to the frames that are forwarded in place of the last one."""


async def forward(
    stream: trio.SocketStream, target: Address, tamper: Tamper, nursery: trio.Nursery
) -> None:
    """Proxy one connection to `target`, passing each of the dialer's frames through `tamper`."""
    upstream = await trio.open_tcp_stream(*target)

    async def forward_replies() -> None:
        try:
            while data := await upstream.receive_some():
                await stream.send_all(data)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        await trio.aclose_forcefully(stream)

    nursery.start_soon(forward_replies)
    seen: list[bytes] = []
    incoming = StreamCarrier(stream, "dialer")
    try:
        while True:
            for frame in await incoming.receive_frames():
                seen.append(frame)
                await upstream.send_all(join_frames(tamper(seen)))
    except LinkClosed, trio.BrokenResourceError:
        await trio.aclose_forcefully(upstream)


def mid_stream(change: Callable[[list[bytes]], list[bytes]]) -> Tamper:
    """Apply `change` only after the dialer's two handshake messages and its first record."""
    return lambda seen: seen[-1:] if len(seen) <= 3 else change(seen)


def flip(frame: bytes, offset: int) -> bytes:
    """Return `frame` with one bit flipped in the byte at `offset`."""
    return frame[:offset] + bytes((frame[offset] ^ 0x80,)) + frame[offset + 1 :]


@pytest.mark.parametrize(
    ("tamper", "fault"),
    [
        (mid_stream(lambda seen: [seen[-1], seen[-1]]), LinkFault.BAD_RECORD),
        (mid_stream(lambda seen: [seen[2]]), LinkFault.BAD_RECORD),
        (mid_stream(lambda seen: [flip(seen[-1], 0)]), LinkFault.BAD_RECORD),
        (mid_stream(lambda seen: [flip(seen[-1], len(seen[-1]) - 1)]), LinkFault.BAD_RECORD),
        (
            mid_stream(lambda seen: [] if len(seen) == 4 else [seen[4], seen[3]]),
            LinkFault.BAD_RECORD,
        ),
        (mid_stream(lambda seen: [] if len(seen) == 4 else [seen[4]]), LinkFault.BAD_RECORD),
        (mid_stream(lambda seen: [seen[-1][:-1]]), LinkFault.BAD_RECORD),
        (mid_stream(lambda seen: [b""]), LinkFault.BAD_RECORD),
        (lambda seen: [flip(seen[-1], 5)] if len(seen) == 2 else seen[-1:], LinkFault.HANDSHAKE),
        (lambda seen: [seen[0]], LinkFault.HANDSHAKE),
        (lambda seen: [seen[-1], seen[-1]], LinkFault.HANDSHAKE),
    ],
    ids=[
        "record duplicated", "old record replayed", "first bit", "last bit", "records swapped",
        "record lost", "record truncated", "record emptied", "third message altered",
        "first message as third", "first message duplicated",
    ],
)  # fmt: skip
async def test_tampering_by_a_man_in_the_middle_closes_the_link_immediately(
    tamper: Tamper, fault: LinkFault
) -> None:
    received: list[bytes] = []

    async def handler(link: Link) -> None:
        while True:
            frames = await link.receive()
            received.extend(frames)
            await link.send(frames)

    async with running_listener(handler) as (address, counters), trio.open_nursery() as nursery:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        proxy_address = Address(*listener.socket.getsockname())
        nursery.start_soon(
            trio.serve_listeners, lambda s: forward(s, address, tamper, nursery), [listener]
        )
        try:
            link = await connect(proxy_address)
            for frame in (b"first", b"second", b"third"):
                await link.send([frame])
                if frame == b"first":
                    assert await link.receive() == [frame]
            await link.receive()
            await link.receive()
            raise AssertionError("the tampered stream was accepted")
        except LinkClosed, LinkRefused:
            pass
        await wait_until(lambda: counters.faults[fault] == 1)
        assert received in ([], [b"first"], [b"first", b"second"])
        nursery.cancel_scope.cancel()


async def test_exception_in_a_link_handler_closes_only_that_link(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def handler(link: Link) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.keep_alive)
            for frame in await link.receive():
                if frame == b"crash":
                    raise RuntimeError("bug in the handler")
                await link.send([frame])
            await link.receive()

    async with running_listener(handler) as (address, counters):
        good = await connect(address)
        bad = await connect(address)
        await bad.send([b"crash"])
        with pytest.raises(LinkClosed):
            await bad.receive()
        assert counters.faults[LinkFault.CRASHED] == 1
        assert "bug in the handler" in caplog.text
        await good.send([b"hello"])
        assert await good.receive() == [b"hello"]
        await good.aclose()  # LinkClosed inside an exception group does not count as a crash
        await wait_until(lambda: counters.faults[LinkFault.CLOSED] == 1)
        assert counters.faults[LinkFault.CRASHED] == 1


async def test_cancelling_a_dial_closes_its_tcp_connection() -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = Address(*listener.socket.getsockname())
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as dialing:
            dialing.start_soon(connect, address)
            stream = await listener.accept()
            assert await stream.receive_some()
            dialing.cancel_scope.cancel()
        await wait_closed(stream)
        await stream.aclose()
    await listener.aclose()


async def test_error_for_a_refused_connection_names_the_dialed_address() -> None:
    address = free_address()
    with pytest.raises(LinkRefused, match=rf"127\.0\.0\.1:{address.port}") as error:
        await connect(address)
    assert error.value.fault is LinkFault.BROKEN


async def test_listener_accepts_ipv6_and_groups_addresses_by_64_bit_prefix() -> None:
    try:
        (listener,) = await trio.open_tcp_listeners(0, host="::1")
    except OSError:
        pytest.skip("no IPv6 here")
    await listener.aclose()
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            link_listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), echo)
            (address, *_) = await nursery.start(link_listener.serve, Address("::1", 0))
            link = await connect(address)
            await link.send([b"x"])
            assert await link.receive() == [b"x"]
            await link.aclose()
            nursery.cancel_scope.cancel()
    assert endpoint.network_prefix("2001:db8::1") == endpoint.network_prefix("2001:db8::ffff:2")
    assert endpoint.network_prefix("2001:db8::1") != endpoint.network_prefix("2001:db8:0:1::1")
    assert endpoint.network_prefix("10.0.0.1") == endpoint.network_prefix("10.0.0.254")
    assert endpoint.network_prefix("fe80::1%eth0") == endpoint.network_prefix("fe80::2")


@pytest.mark.slow
async def test_frames_buffered_by_send_nowait_precede_those_of_the_next_send() -> None:
    async with link_with_paused_reader() as (link, read):
        frames = [b"%d " % i + bytes(10_000) for i in range(2_000)]
        accepted = 0
        while link.send_nowait(frames[accepted : accepted + 3]):
            accepted += 3
        accepted += 3
        assert 0 < accepted < len(frames)
        assert link.is_sending
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.send, frames[accepted:])
            assert await read(len(frames)) == frames
        assert not link.is_sending
        assert link.send_nowait([b"at once"])
        assert await read(1) == [b"at once"]


async def test_empty_send_flushes_the_frames_buffered_by_send_nowait() -> None:
    async with link_with_paused_reader() as (link, read):
        frames = [bytes([i % 256]) * 10_000 for i in range(2_000)]
        accepted = next(i for i, frame in enumerate(frames, 1) if not link.send_nowait([frame]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.send, [])
            assert await read(accepted) == frames[:accepted]


async def test_send_nowait_on_a_closed_link_returns_false_and_the_next_send_raises() -> None:
    async with link_with_paused_reader() as (link, _):
        await link.aclose()
        assert not link.send_nowait([b"x"])
        with pytest.raises(LinkClosed) as error:
            await link.send([])
        assert error.value.fault == LinkFault.LOCAL


async def test_borrowed_socket_neither_closes_nor_outlives_its_stream():
    near, far = map(trio.SocketStream, trio.socket.socketpair())
    async with near, far:
        system_socket(near).send(b"a")
        borrowed = system_socket(near)
        borrowed.send(b"b")
        assert await far.receive_some(1) + await far.receive_some(1) == b"ab"
    successor, its_peer = socket.socketpair()  # They usually get the same descriptors.
    with successor, its_peer, pytest.raises(OSError, match="closed"):
        borrowed.send(b"c")


async def test_connection_loss_during_send_nowait_is_raised_by_the_next_send() -> None:
    async with link_with_paused_reader() as (link, read):
        await read(-1)
        while link.send_nowait([bytes(60_000)]):
            await trio.lowlevel.checkpoint()
        with pytest.raises(LinkClosed) as error:
            await link.send([])
        assert error.value.fault in {LinkFault.BROKEN, LinkFault.CLOSED}


@asynccontextmanager
async def link_with_paused_reader() -> AsyncIterator[
    tuple[Link, Callable[[int], Awaitable[list[bytes]]]]
]:
    """Yield a link, and a function that reads from its other end on demand.

    `read(n)` returns at least `n` frames. `read(-1)` closes the other end instead.
    """
    opened: list[Link] = []
    arrived = trio.Event()

    async def hold_link(link: Link) -> None:
        opened.append(link)
        arrived.set()
        await trio.sleep_forever()

    async def read(count: int) -> list[bytes]:
        await arrived.wait()
        if count < 0:
            await opened[0].aclose()
            return []
        frames: list[bytes] = []
        while len(frames) < count:
            frames += await opened[0].receive()
        return frames

    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            (address, *_) = await nursery.start(
                LinkListener(credentials(B), TABLE, accept_any, Counters(), hold_link).serve,
                free_address(),
            )
            link = await connect(address)
            yield link, read
            await link.aclose()
            nursery.cancel_scope.cancel()


async def test_dial_retries_tcp_when_the_peer_starts_listening_during_the_dial(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    dials = itertools.count()

    async def refuse_first_dial(host: str, port: int) -> trio.SocketStream:
        if next(dials) == 0:  # the peer is not listening yet
            raise ConnectionRefusedError
        return await open_stream(host, port)

    open_stream = trio.open_tcp_stream
    monkeypatch.setattr(endpoint, "UDP_GRACE_SECONDS", TIMEOUT_SECONDS)
    async with running_listener() as (address, _):
        monkeypatch.setattr(trio, "open_tcp_stream", refuse_first_dial)
        link = await connect(address)
        assert link.path.name == "tcp"
        await link.aclose()
