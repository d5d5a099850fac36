"""UDP links over loopback: handshake, close, address changes and abuse (PROTOCOL 14.1)."""

import errno
import os
import random
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing

import pytest
import trio
import trio.lowlevel

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address
from tests.namespaces import run_script
from tests.node.group.lobbies import run_in_virtual_time
from tests.transport.links import TABLE, A, B, accept_any, credentials
from tests.transport.udp.lossy_proxy import LossyProxy
from transport import features
from transport.base import Address, Counters, LinkClosed, LinkFault, LinkRefused
from transport.endpoint import LinkListener, dial
from transport.link import Link
from transport.udp import connection as udp
from transport.udp.congestion import DATAGRAM_BYTES_MAX
from transport.udp.connection import (
    HELLO,
    HELLO_ATTEMPTS_MAX,
    LINGERING_MAX,
    PATH_CHALLENGE,
    PATH_RESPONSE,
    RESET,
    STRAYS_PER_SECOND,
    TO_CLIENT,
    TO_SERVER,
    WELCOME,
    WELCOME_BYTES,
    DatagramStream,
    UdpListener,
)
from transport.udp.sockets import UdpSocket


@pytest.fixture(params=[True, False] if features.HAS_REUSEPORT else [False])
def either_socket(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test with a socket for each stream, and with the listener's socket as on Windows."""
    monkeypatch.setattr(features, "HAS_REUSEPORT", request.param)


async def echo(link: Link) -> None:
    """Send every received batch of frames back."""
    while True:
        await link.send(await link.receive())


@asynccontextmanager
async def udp_link(
    loss: float = 0.0, max_delay: float = 0.0
) -> AsyncIterator[tuple[Link, LossyProxy, Counters]]:
    """Open a link to an echo listener through a UDP proxy, so that TCP cannot be used.

    Yields the link, the proxy and the listener's counters.
    """
    counters = Counters()
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            listener = LinkListener(credentials(B), TABLE, accept_any, counters, echo)
            (target, *_) = await nursery.start(listener.serve, free_address())
            proxy = LossyProxy(target, loss, max_delay)
            address = await nursery.start(proxy.run)
            link = await dial(address, credentials(A), TABLE, accept_any, Counters())
            yield link, proxy, counters
            await link.aclose()
            nursery.cancel_scope.cancel()


async def read(link: Link, count: int) -> list[bytes]:
    """Read at least `count` frames."""
    frames: list[bytes] = []
    while len(frames) < count:
        frames += await link.receive()
    return frames


@pytest.mark.slow
@pytest.mark.parametrize("loss", [0.0, 0.3])
@pytest.mark.usefixtures("either_socket")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_udp_link_delivers_frames_in_order_with_and_without_packet_loss(loss: float) -> None:
    async with udp_link(loss, max_delay=0.01) as (link, _, _):
        frames = [os.urandom(size) for size in (1, 200, 70_000, 3, 1200, 8)]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.send, frames)
            assert await read(link, len(frames)) == frames
        assert link.path.name == "udp"
        assert 0 < link.path.round_trip < 1


@pytest.mark.slow
@pytest.mark.parametrize(("loss", "delay"), [(0.0, 0.0), (0.3, 0.01)])
@pytest.mark.usefixtures("either_socket")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_udp_link_reports_a_loss_only_on_a_lossy_path(loss: float, delay: float) -> None:
    # The clean path has no delays: a datagram that `REORDER_WINDOW` others overtake counts as lost.
    async with udp_link(loss, max_delay=delay) as (link, _, _):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.send, [os.urandom(70_000)])
            await read(link, 1)
        assert link.path.loss > 0.1 if loss else link.path.loss == 0


@pytest.mark.usefixtures("either_socket")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_udp_link_survives_a_change_of_the_dialers_address() -> None:
    async with udp_link() as (link, proxy, counters):
        await link.send([b"before"])
        assert await link.receive() == [b"before"]
        proxy.change_addresses()
        started = trio.current_time()
        await link.send([b"after"])
        assert await link.receive() == [b"after"]
        assert trio.current_time() - started < 1
        assert (counters.opened, counters.faults) == (1, {})


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("role", ["dial", "accept"])
def test_udp_link_survives_when_a_host_changes_networks(role: str) -> None:
    run_script("tests.transport.udp.roaming", role)


@pytest.mark.slow
@pytest.mark.usefixtures("either_socket")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_frames_sent_before_close_arrive_despite_packet_loss() -> None:
    received: list[bytes] = []
    ended = trio.Event()

    async def collect(link: Link) -> None:
        with pytest.raises(LinkClosed) as error:  # noqa: PT012  (any iteration may raise)
            while True:
                received.extend(await link.receive())
        assert error.value.fault is LinkFault.CLOSED
        ended.set()

    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), collect)
            (target, *_) = await nursery.start(listener.serve, free_address())
            address = await nursery.start(LossyProxy(target, loss=0.2).run)
            link = await dial(address, credentials(A), TABLE, accept_any, Counters())
            frames = [os.urandom(5000) for _ in range(20)]
            await link.send(frames)
            await link.aclose()
            await ended.wait()
            assert received == frames
            nursery.cancel_scope.cancel()


async def test_attacker_with_only_the_connection_id_cannot_redirect_the_link() -> None:
    async with udp_link() as (link, proxy, _):
        await link.send([b"before"])
        await link.receive()
        connection_id = link._carrier._stream._prefix[1:]  # type: ignore[attr-defined]
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as attacker:
            await attacker.connect(proxy.target)
            for datagram in (
                TO_SERVER + connection_id + bytes(60),
                PATH_RESPONSE + connection_id + bytes(8),
            ):
                await attacker.send(datagram)
            challenge = await attacker.recv(2000)
            assert challenge[:17] == PATH_CHALLENGE + connection_id
            assert len(challenge) == 25
            forwarded = proxy.forwarded
            await link.send([b"after"])
            assert await link.receive() == [b"after"]
            assert proxy.forwarded > forwarded
            with trio.move_on_after(0.1):
                raise AssertionError(f"traffic was redirected: {await attacker.recv(2000)!r}")


@pytest.mark.trio(run=run_in_virtual_time)
async def test_dialer_detects_within_a_second_that_a_restarted_peer_has_lost_the_link() -> None:
    async with udp_link() as (link, proxy, _):
        await link.send([b"x"])
        await link.receive()
        async with trio.open_nursery() as nursery:
            listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), echo)
            (restarted, *_) = await nursery.start(listener.serve, free_address())
            proxy.target = restarted  # simulates a restart: the new listener has no links
            proxy.change_addresses()
            started = trio.current_time()
            await link.send([b"y"])
            with pytest.raises(LinkClosed) as error:
                await link.receive()
            assert error.value.fault is LinkFault.BROKEN
            assert trio.current_time() - started < 1
            nursery.cancel_scope.cancel()


async def test_oversized_datagram_is_truncated_and_does_not_end_the_batch() -> None:
    with (
        socket.socket(type=socket.SOCK_DGRAM) as sender,
        closing(UdpSocket(socket.AF_INET, ("127.0.0.1", 0))) as receiver,
    ):
        for size in (2 * DATAGRAM_BYTES_MAX, 1):
            sender.sendto(bytes(size), receiver._socket.getsockname())
        sizes: list[int] = []
        while 1 not in sizes:
            await receiver.wait_readable()
            sizes += [len(datagram) for datagram, _, _ in receiver.receive_calls()]
    assert sizes == [DATAGRAM_BYTES_MAX + 1, 1]


async def test_udp_listener_does_not_amplify_or_keep_state_for_unvalidated_addresses() -> None:
    rng = random.Random(1)
    accepted: list[object] = []
    udp_listener = UdpListener(
        Address("127.0.0.1", 0), lambda *arguments: accepted.append(arguments)
    )
    source, other_source = ("127.0.0.1", 5), ("127.0.0.1", 6)
    hello = (HELLO + b"12345678").ljust(DATAGRAM_BYTES_MAX, b"\0")
    welcome = udp_listener._process_datagram(hello, source)
    assert welcome.startswith(WELCOME + b"12345678")
    assert udp_listener._process_datagram(hello[: WELCOME_BYTES - 1], source) == b""
    for kind in (
        HELLO,
        WELCOME,
        TO_SERVER,
        TO_CLIENT,
        RESET,
        PATH_CHALLENGE,
        PATH_RESPONSE,
        b"\0",
        b"\xff",
        b"",
    ):
        for size in (0, 1, 7, 8, 15, 16, 17, 30, 60, 61, 300, DATAGRAM_BYTES_MAX - 1):
            datagram = kind + rng.randbytes(size)
            assert len(udp_listener._process_datagram(datagram, source)) <= len(datagram)
    assert udp_listener._process_datagram(TO_SERVER + welcome[1:16], source) == b""
    with_cookie = TO_SERVER + welcome[1:17] + bytes(60)
    # the cookie was issued to a different address
    assert udp_listener._process_datagram(with_cookie, other_source) == RESET + welcome[1:17]
    assert not udp_listener._streams
    assert not accepted
    assert udp_listener._process_datagram(with_cookie, source) == b""
    assert len(accepted) == 1
    for stream in udp_listener._streams.values():
        stream.abort()
    await trio.lowlevel.checkpoint()
    udp_listener._socket.close()


@pytest.mark.slow
async def test_number_of_closed_streams_awaiting_an_acknowledgment_is_limited() -> None:
    accepted: list[DatagramStream] = []
    udp_listener = UdpListener(Address("127.0.0.1", 0), lambda stream, _: accepted.append(stream))
    for number in range(LINGERING_MAX + 20):
        hello = (HELLO + number.to_bytes(8, "big")).ljust(DATAGRAM_BYTES_MAX, b"\0")
        welcome = udp_listener._process_datagram(hello, ("127.0.0.1", 5))
        udp_listener._process_datagram(TO_SERVER + welcome[1:17] + bytes(60), ("127.0.0.1", 5))
        await accepted[-1].aclose()
        assert sum(stream.is_lingering for stream in accepted) <= LINGERING_MAX
    for stream in accepted:
        stream.abort()
    await trio.testing.wait_all_tasks_blocked()
    assert not udp_listener._streams
    udp_listener._socket.close()


@pytest.mark.skipif(not features.HAS_REUSEPORT, reason="streams have no sockets of their own")
@pytest.mark.parametrize("is_listening", [True, False])
@pytest.mark.trio(run=run_in_virtual_time)
async def test_sockets_of_open_streams_do_not_bypass_the_listener(*, is_listening: bool) -> None:
    """Each of them receives its peer's calls, which would otherwise open a socket each.

    No caller uses up the limit of another, and none gets a new limit with a new stream.
    """
    accepted: list[DatagramStream] = []
    with closing(UdpSocket(socket.AF_INET, ("127.0.0.1", 0))) as unused:
        address = Address(*unused._socket.getsockname())
    udp_listener = UdpListener(address, lambda stream, _: accepted.append(stream))

    def call(caller: UdpSocket) -> None:
        hello = (HELLO + os.urandom(8)).ljust(WELCOME_BYTES, b"\0")
        welcome = udp_listener._process_datagram(hello, caller._socket.getsockname())
        caller.send(TO_SERVER + welcome[1:17], address)

    callers = [UdpSocket(socket.AF_INET, remote=address) for _ in range(8)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(udp_listener.serve)
        for caller in callers:
            call(caller)
        await trio.sleep(0.01)
        assert len(accepted) == len(callers)
        if not is_listening:
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                await trio.testing.wait_all_tasks_blocked()
        for _ in range(2):
            for caller in callers * 32:
                call(caller)
            with trio.CancelScope(shield=True):
                await trio.sleep(0.015)  # The streams read their sockets every 10 ms.
        nursery.cancel_scope.cancel()
    for stream in accepted:
        stream.abort()
    for caller in callers:
        caller.close()
    await trio.testing.wait_all_tasks_blocked()
    expected = STRAYS_PER_SECOND * len(callers) if is_listening else 0
    assert len(accepted) - len(callers) == expected


async def test_peer_that_reflects_the_dialers_handshake_does_not_crash_the_listener() -> None:
    streams: list[DatagramStream | None] = []
    udp_listener = UdpListener(Address("127.0.0.1", 0), lambda stream, _: streams.append(stream))
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as peer_socket:
        await peer_socket.bind(("127.0.0.1", 0))
        address = peer_socket.getsockname()

        async def dial_peer() -> None:
            streams.append(await udp_listener.dial(address))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(dial_peer)
            welcome = udp_listener._process_datagram(
                await peer_socket.recv(DATAGRAM_BYTES_MAX), address
            )
            udp_listener._process_datagram(welcome, address)
            udp_listener._process_datagram(TO_SERVER + welcome[1:17] + bytes(60), address)
    assert len(streams) == 2
    for stream in filter(None, streams):
        stream.abort()
    await trio.testing.wait_all_tasks_blocked()
    assert not udp_listener._streams
    udp_listener._socket.close()


@pytest.mark.slow
@pytest.mark.trio(run=run_in_virtual_time)
async def test_dialing_an_unresponsive_address_sends_a_limited_number_of_datagrams() -> None:
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as victim:
        await victim.bind(("127.0.0.1", 0))
        with (
            trio.fail_after(TIMEOUT_SECONDS),
            pytest.raises(OSError, match="no response to UDP handshake"),
        ):
            await udp.connect(Address(*victim.getsockname()))
        for _ in range(HELLO_ATTEMPTS_MAX + 1):
            assert len(await victim.recv(DATAGRAM_BYTES_MAX)) == WELCOME_BYTES
        with trio.move_on_after(0) as timeout:
            await victim.recv(1)
        assert timeout.cancelled_caught


@pytest.mark.posix("limits the number of open files")
async def test_udp_listener_survives_running_out_of_file_descriptors() -> None:
    resource = pytest.importorskip("resource")
    accepted: list[DatagramStream] = []
    udp_listener = UdpListener(Address("127.0.0.1", 0), lambda stream, _: accepted.append(stream))
    welcome = udp_listener._process_datagram(
        (HELLO + bytes(8)).ljust(DATAGRAM_BYTES_MAX, b"\0"), ("127.0.0.1", 5)
    )
    first = TO_SERVER + welcome[1:17] + bytes(60)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1, limits[1]))
    try:
        assert udp_listener._process_datagram(first, ("127.0.0.1", 5)) == b""
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert not accepted
    udp_listener._process_datagram(first, ("127.0.0.1", 5))  # the dialer retransmits
    accepted[0].abort()
    await trio.testing.wait_all_tasks_blocked()
    udp_listener._socket.close()


@pytest.mark.slow
@pytest.mark.usefixtures("either_socket")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_listener_discovers_its_observed_address_and_dials_from_its_listening_port() -> None:
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            listeners, addresses = [], []
            for keys in (A, B):
                listeners.append(
                    LinkListener(credentials(keys), TABLE, accept_any, Counters(), echo)
                )
                (address, *_) = await nursery.start(listeners[-1].serve, free_address())
                addresses.append(address)
            proxy = await nursery.start(LossyProxy(addresses[1], loss=0.3).run)
            unreachable = Address("127.0.0.1", 9)
            assert await listeners[0].discover_address([addresses[1]]) == (addresses[0],)
            (observed,) = await listeners[0].discover_address([proxy])
            assert observed.port not in {
                addresses[0].port,
                proxy.port,
            }  # it is the proxy's outside port
            link = await listeners[0].dial_through_nat([unreachable, addresses[1]], accept_any)
            await link.send([b"from port to port"])
            assert await link.receive() == [b"from port to port"]
            assert link.remote == str(addresses[1])
            # A link already connects these two ports. Dialing again must still succeed.
            for _ in range(2):
                new_link = await listeners[0].dial_through_nat([addresses[1]], accept_any)
                await new_link.send([b"once more"])
                assert await new_link.receive() == [b"once more"]
                await link.aclose()
                link = new_link
            with pytest.raises(LinkRefused):
                await listeners[0].dial_through_nat([unreachable], accept_any)
            await link.aclose()
            nursery.cancel_scope.cancel()


async def test_address_cookie_expires_after_at_most_two_minutes(
    autojump_clock: trio.testing.MockClock,
) -> None:
    udp_listener = UdpListener(Address("127.0.0.1", 0), lambda *_: None)
    address = ("127.0.0.1", 5)
    welcome = udp_listener._process_datagram(
        (HELLO + b"12345678").ljust(DATAGRAM_BYTES_MAX, b"\0"), address
    )
    await trio.sleep(2 * udp.COOKIE_PERIOD_SECONDS)
    with_cookie = TO_SERVER + welcome[1:17] + bytes(60)
    assert udp_listener._process_datagram(with_cookie, address) == RESET + welcome[1:17]
    udp_listener._socket.close()


@pytest.mark.posix("needs a socket for each stream")
async def test_junk_datagrams_sent_to_the_listening_port_cause_no_loss_on_an_open_link() -> None:
    """Each link has its own socket, and the listener reads junk only a quarter of the time."""
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), echo)
            (target, *_) = await nursery.start(listener.serve, free_address())
            address = await nursery.start(LossyProxy(target).run)
            link = await dial(address, credentials(A), TABLE, accept_any, Counters())
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as attacker:
                for _ in range(200):
                    for _ in range(50):
                        attacker.sendto(os.urandom(100), target)
                    await link.send([b"through"])
                    assert await link.receive() == [b"through"]
            assert link.path.loss < 0.01
            await link.aclose()
            nursery.cancel_scope.cancel()


async def test_stream_takes_no_data_while_it_is_full_or_after_it_has_ended() -> None:
    streams: list[DatagramStream] = []
    listener = UdpListener(Address("127.0.0.1", 0), lambda stream, _: streams.append(stream))
    for nonce in (b"12345678", b"87654321"):
        hello, source = (HELLO + nonce).ljust(WELCOME_BYTES), ("127.0.0.1", 5)
        welcome = listener._process_datagram(hello, source)
        listener._process_datagram(TO_SERVER + welcome[1:17] + bytes(60), source)
    full, ended = streams
    assert not all(full.send_nowait(bytes(1 << 16)) for _ in range(200))
    assert not ended.is_lingering
    full.abort()
    ended.abort()
    assert not ended.send_nowait(b"x")
    with pytest.raises(trio.BrokenResourceError):
        await ended.send_all(b"x")
    await ended.aclose()
    with pytest.raises(trio.ClosedResourceError):
        await ended.send_all(b"x")
    listener._socket.close()


@pytest.mark.posix("reports a closed UDP port at once")
async def test_closed_port_is_reported_as_refused() -> None:
    with pytest.raises(ConnectionRefusedError):
        await udp.connect(free_address())


async def test_udp_works_although_the_system_refuses_the_receive_buffer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_option = socket.socket.setsockopt

    def refuse_buffer(self: socket.socket, level: int, option: int, value: int) -> None:
        if (level, option) == (socket.SOL_SOCKET, socket.SO_RCVBUF):
            raise OSError(errno.ENOBUFS, "No buffer space available")
        set_option(self, level, option, value)

    monkeypatch.setattr(socket.socket, "setsockopt", refuse_buffer)
    async with udp_link() as (link, _, _):
        await link.send([b"hello"])
        assert await read(link, 1) == [b"hello"]
