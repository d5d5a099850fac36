"""PROTOCOL 14.1 over loopback sockets: how two ends meet over UDP, part, and follow each other."""

import os
import random
import resource
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.lowlevel

from tests.namespaces import own_network
from tests.transport.links import TABLE, A, B, anybody, credentials
from tests.transport.udp.lossy_proxy import LossyRoad
from transport.base import Address, Counters, LinkClosed, LinkFault, LinkRefused
from transport.endpoint import LinkListener, dial
from transport.link import Link
from transport.udp import connection as udp
from transport.udp.congestion import DATAGRAM_BYTES_MAX
from transport.udp.connection import (
    GONE,
    HELLO,
    HERE,
    KNOCKS_MAX,
    LINGERING_MAX,
    TO_CALLED,
    TO_CALLER,
    WELCOME,
    WELCOME_BYTES,
    WHO,
    DatagramStream,
    UdpListener,
)

ROOT = Path(__file__).parents[3]
SECONDS_MAX = 20


async def echo(link: Link) -> None:
    """Answer every batch with itself."""
    while True:
        await link.send(await link.receive())


@asynccontextmanager
async def by_udp_alone(
    loss: float = 0.0, late: float = 0.0
) -> AsyncIterator[tuple[Link, LossyRoad, Counters]]:
    """Open a link to a door by a road on which there is no TCP."""
    counters = Counters()
    with trio.fail_after(SECONDS_MAX):
        async with trio.open_nursery() as nursery:
            door = LinkListener(credentials(B), TABLE, anybody, counters, echo)
            (target, *_) = await nursery.start(door.serve, Address("127.0.0.1", 0))
            road = LossyRoad(target, loss, late)
            place = await nursery.start(road.run)
            link = await dial(place, credentials(A), TABLE, anybody, Counters())
            yield link, road, counters
            await link.aclose()
            nursery.cancel_scope.cancel()


async def read(link: Link, count: int) -> list[bytes]:
    """Read so many frames."""
    frames: list[bytes] = []
    while len(frames) < count:
        frames += await link.receive()
    return frames


@pytest.mark.parametrize("loss", [0.0, 0.3])
async def test_a_link_over_udp_keeps_its_frames_and_their_order(loss: float) -> None:
    async with by_udp_alone(loss, late=0.01) as (link, _, _):
        frames = [os.urandom(size) for size in (1, 200, 70_000, 3, 1200, 8)]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.send, frames)
            assert await read(link, len(frames)) == frames
        assert link.road.name == "udp"
        assert 0 < link.road.round_trip < 1
        assert (link.road.loss > 0.1) == (loss > 0.1)


async def test_a_link_goes_on_when_the_callers_address_changes() -> None:
    async with by_udp_alone() as (link, road, counters):
        await link.send([b"before"])
        assert await link.receive() == [b"before"]
        road.change_addresses()
        began = trio.current_time()
        await link.send([b"behind"])
        assert await link.receive() == [b"behind"]
        assert trio.current_time() - began < 1
        assert (counters.opened, counters.faults) == (1, {})


@own_network
@pytest.mark.parametrize("how", ["calls", "called"])
def test_a_laptop_in_another_network_goes_on_with_the_same_link_within_a_second(how: str) -> None:
    words = ["unshare", "-rn", sys.executable, "-m", "tests.transport.udp.roaming", how]
    took = []
    for _ in range(3):  # beside other tests a process may have to wait for its turn
        done = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True)
        took.append(float(done.stdout))
        if took[-1] < 1:
            return
    pytest.fail(f"the first answer in another network took {took} s")


async def test_what_was_written_before_a_close_arrives() -> None:
    got: list[bytes] = []
    ended = trio.Event()

    async def take(link: Link) -> None:
        with pytest.raises(LinkClosed) as error:  # noqa: PT012  (it ends in one of them)
            while True:
                got.extend(await link.receive())
        assert error.value.fault is LinkFault.CLOSED
        ended.set()

    with trio.fail_after(SECONDS_MAX):
        async with trio.open_nursery() as nursery:
            door = LinkListener(credentials(B), TABLE, anybody, Counters(), take)
            (target, *_) = await nursery.start(door.serve, Address("127.0.0.1", 0))
            place = await nursery.start(LossyRoad(target, loss=0.2).run)
            link = await dial(place, credentials(A), TABLE, anybody, Counters())
            frames = [os.urandom(5000) for _ in range(20)]
            await link.send(frames)
            await link.aclose()
            await ended.wait()
            assert got == frames
            nursery.cancel_scope.cancel()


async def test_who_only_knows_the_id_of_a_link_draws_nothing_of_it_away() -> None:
    async with by_udp_alone() as (link, road, _):
        await link.send([b"before"])
        await link.receive()
        own_id = link._carrier._stream._prefix[1:]  # type: ignore[attr-defined]
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as spy:
            await spy.connect(road.target)
            for datagram in (TO_CALLED + own_id + bytes(60), HERE + own_id + bytes(8)):
                await spy.send(datagram)
            asked = await spy.recv(2000)
            assert asked[:17] == WHO + own_id
            assert len(asked) == 25
            carried = road.carried
            await link.send([b"behind"])
            assert await link.receive() == [b"behind"]
            assert road.carried > carried
            with trio.move_on_after(0.1):
                raise AssertionError(f"drawn away: {await spy.recv(2000)!r}")


async def test_a_caller_whose_link_is_forgotten_learns_it_at_once() -> None:
    async with by_udp_alone() as (link, road, _):
        await link.send([b"x"])
        await link.receive()
        async with trio.open_nursery() as nursery:
            door = LinkListener(credentials(B), TABLE, anybody, Counters(), echo)
            (another, *_) = await nursery.start(door.serve, Address("127.0.0.1", 0))
            road.target = another  # the node was started again: it knows nothing of links
            road.change_addresses()
            began = trio.current_time()
            await link.send([b"y"])
            with pytest.raises(LinkClosed) as error:
                await link.receive()
            assert error.value.fault is LinkFault.CUT
            assert trio.current_time() - began < 1
            nursery.cancel_scope.cancel()


async def test_strangers_are_told_no_more_than_they_say_and_leave_nothing_behind() -> None:
    rng = random.Random(1)
    let_in: list[object] = []
    porch = UdpListener(Address("127.0.0.1", 0), lambda *found: let_in.append(found))
    here, there = ("127.0.0.1", 5), ("127.0.0.1", 6)
    hello = (HELLO + b"12345678").ljust(DATAGRAM_BYTES_MAX, b"\0")
    welcome = porch._answer(hello, here)
    assert welcome.startswith(WELCOME + b"12345678")
    assert porch._answer(hello[: WELCOME_BYTES - 1], here) == b""
    for kind in (HELLO, WELCOME, TO_CALLED, TO_CALLER, GONE, WHO, HERE, b"\0", b"\xff", b""):
        for size in (0, 1, 7, 8, 15, 16, 17, 30, 60, 61, 300, DATAGRAM_BYTES_MAX - 1):
            datagram = kind + rng.randbytes(size)
            assert len(porch._answer(datagram, here)) <= len(datagram)
    shown = TO_CALLED + welcome[1:17] + bytes(60)
    assert porch._answer(shown, there) == GONE + welcome[1:17]  # shown from where it was not given
    assert not porch._streams
    assert not let_in
    assert porch._answer(shown, here) == b""
    assert len(let_in) == 1
    for stream in porch._streams.values():
        stream.abandon()
    await trio.lowlevel.checkpoint()
    porch._wire.close()


async def test_callers_that_never_hear_a_goodbye_are_not_waited_for_beyond_a_bound() -> None:
    let_in: list[DatagramStream] = []
    porch = UdpListener(Address("127.0.0.1", 0), lambda stream, _: let_in.append(stream))
    for number in range(LINGERING_MAX + 20):
        hello = (HELLO + number.to_bytes(8, "big")).ljust(DATAGRAM_BYTES_MAX, b"\0")
        welcome = porch._answer(hello, ("127.0.0.1", 5))
        porch._answer(TO_CALLED + welcome[1:17] + bytes(60), ("127.0.0.1", 5))
        await let_in[-1].aclose()
        assert sum(one.is_lingering for one in let_in) <= LINGERING_MAX
    for stream in let_in:
        stream.abandon()
    await trio.testing.wait_all_tasks_blocked()
    assert not porch._streams
    porch._wire.close()


async def test_who_answers_a_call_with_what_the_caller_said_itself_ends_nothing() -> None:
    streams: list[DatagramStream | None] = []
    porch = UdpListener(Address("127.0.0.1", 0), lambda stream, _: streams.append(stream))
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as called:
        await called.bind(("127.0.0.1", 0))
        place = called.getsockname()

        async def call() -> None:
            streams.append(await porch.call(place))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(call)
            welcome = porch._answer(await called.recv(DATAGRAM_BYTES_MAX), place)
            porch._answer(welcome, place)
            porch._answer(TO_CALLED + welcome[1:17] + bytes(60), place)
    assert len(streams) == 2
    for stream in filter(None, streams):
        stream.abandon()
    await trio.testing.wait_all_tasks_blocked()
    assert not porch._streams
    porch._wire.close()


async def test_where_nobody_answers_little_is_sent_whoever_named_the_place() -> None:
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as victim:
        await victim.bind(("127.0.0.1", 0))
        with trio.fail_after(SECONDS_MAX), pytest.raises(OSError, match="nobody answers"):
            await udp.connect(Address(*victim.getsockname()))
        for _ in range(KNOCKS_MAX + 1):
            assert len(await victim.recv(2 * DATAGRAM_BYTES_MAX)) == DATAGRAM_BYTES_MAX
        with trio.move_on_after(0) as rest:
            await victim.recv(1)
        assert rest.cancelled_caught


async def test_a_caller_for_whom_the_system_has_no_socket_left_ends_nothing() -> None:
    let_in: list[DatagramStream] = []
    porch = UdpListener(Address("127.0.0.1", 0), lambda stream, _: let_in.append(stream))
    welcome = porch._answer((HELLO + bytes(8)).ljust(DATAGRAM_BYTES_MAX, b"\0"), ("127.0.0.1", 5))
    first = TO_CALLED + welcome[1:17] + bytes(60)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1, limits[1]))
    try:
        assert porch._answer(first, ("127.0.0.1", 5)) == b""
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert not let_in
    porch._answer(first, ("127.0.0.1", 5))  # it asks again, as all do
    let_in[0].abandon()
    await trio.testing.wait_all_tasks_blocked()
    porch._wire.close()


async def test_a_door_learns_as_what_it_is_seen_and_calls_from_its_own_port() -> None:
    with trio.fail_after(SECONDS_MAX):
        async with trio.open_nursery() as nursery:
            doors, places = [], []
            for keys in (A, B):
                doors.append(LinkListener(credentials(keys), TABLE, anybody, Counters(), echo))
                (place, *_) = await nursery.start(doors[-1].serve, Address("127.0.0.1", 0))
                places.append(place)
            road = await nursery.start(LossyRoad(places[1], loss=0.3).run)
            nowhere = Address("127.0.0.1", 9)
            assert await doors[0].knock([places[1]]) == (places[0],)
            (seen,) = await doors[0].knock([road])
            assert seen.port not in {places[0].port, road.port}  # it is the proxy's outside
            link = await doors[0].call([nowhere, places[1]], anybody)
            await link.send([b"from port to port"])
            assert await link.receive() == [b"from port to port"]
            assert link.remote == str(places[1])
            # The port is taken for that place by a link; who knocks and calls again is met all the same.
            for _ in range(2):
                again = await doors[0].call([places[1]], anybody)
                await again.send([b"once more"])
                assert await again.receive() == [b"once more"]
                await link.aclose()
                link = again
            with pytest.raises(LinkRefused):
                await doors[0].call([nowhere], anybody)
            await link.aclose()
            nursery.cancel_scope.cancel()


async def test_a_mark_serves_for_two_minutes_at_most(
    autojump_clock: trio.testing.MockClock,
) -> None:
    porch = UdpListener(Address("127.0.0.1", 0), lambda *_: None)
    place = ("127.0.0.1", 5)
    welcome = porch._answer((HELLO + b"12345678").ljust(DATAGRAM_BYTES_MAX, b"\0"), place)
    await trio.sleep(2 * udp.MARK_SECONDS)
    shown = TO_CALLED + welcome[1:17] + bytes(60)
    assert porch._answer(shown, place) == GONE + welcome[1:17]
    porch._wire.close()


async def test_a_link_is_not_slowed_down_by_junk_on_the_port() -> None:
    """Its datagrams have a socket of their own; the door reads junk for a quarter of the time."""
    with trio.fail_after(SECONDS_MAX):
        async with trio.open_nursery() as nursery:
            door = LinkListener(credentials(B), TABLE, anybody, Counters(), echo)
            (target, *_) = await nursery.start(door.serve, Address("127.0.0.1", 0))
            place = await nursery.start(LossyRoad(target).run)
            link = await dial(place, credentials(A), TABLE, anybody, Counters())
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
                for _ in range(200):
                    for _ in range(50):
                        stranger.sendto(os.urandom(100), target)
                    await link.send([b"through"])
                    assert await link.receive() == [b"through"]
            assert link.road.loss < 0.01
            await link.aclose()
            nursery.cancel_scope.cancel()
