"""What wakes an owner, and what becomes of a socket that a link has lent it."""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from transport.base import LinkClosed, LinkFault
from transport.stream_carrier import StreamCarrier
from transport.wakeup import CAN_WATCH, Wakeup

watching = pytest.mark.skipif(not CAN_WATCH, reason="here each link reads for itself")


@asynccontextmanager
async def lent(
    bell: Wakeup, take: Callable[[list[bytes]], bool], ends: list[object]
) -> AsyncIterator[tuple[StreamCarrier, StreamCarrier]]:
    """Yield a carrier that is lent to a bell, and its other end; `ends` gets how the lending ended."""

    async def lend() -> None:
        try:
            await here.lend(bell, take)
            ends.append(None)
        except (LinkClosed, ZeroDivisionError) as error:
            ends.append(error.fault if isinstance(error, LinkClosed) else type(error))

    left, right = trio.socket.socketpair()
    here, there = (StreamCarrier(trio.SocketStream(one), "") for one in (left, right))
    with left, right, trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lend)
            await wait_all_tasks_blocked()
            yield here, there
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()


async def test_it_rings_in_time_also_when_the_time_was_moved(autojump_clock: MockClock) -> None:
    bell = Wakeup()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(bell.run_timer)
        for first_ms, then_ms in ((5_000, 1_000), (1_010, 3_000)):
            with trio.move_on_after(0.001):
                await bell.wait(first_ms)
            await bell.wait(then_ms)
            assert trio.current_time() == pytest.approx(then_ms / 1000)
        nursery.cancel_scope.cancel()


@watching
async def test_who_waits_reads_a_lent_socket_until_the_link_wants_it_back() -> None:
    bell, taken, ends = Wakeup(), list[bytes](), list[object]()

    def take(frames: list[bytes]) -> bool:
        taken.extend(frames)
        return len(taken) < 2

    async with lent(bell, take, ends) as (here, there):
        for frame in (b"one", b"two"):
            await there.send_frames([frame])
            await bell.wait(None)
        await there.send_frames([b"three"])
        bell.look()
        assert (taken, await here.receive_frames()) == ([b"one", b"two"], [b"three"])
    assert ends == [None]


@watching
async def test_it_can_be_rung_while_sockets_are_watched() -> None:
    bell, ends = Wakeup(), list[object]()
    async with lent(bell, bool, ends):
        for _ in range(2):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(bell.wait, None)
                await wait_all_tasks_blocked()
                bell.ring()
                bell.ring()
    assert ends == []


@watching
@pytest.mark.parametrize("end", [None, LinkFault.CLOSED, ZeroDivisionError])
async def test_whatever_ends_a_link_is_its_own_affair_and_leaves_no_file_open(end: object) -> None:
    bell, ends, files = Wakeup(), list[object](), set(os.listdir("/dev/fd"))  # noqa: PTH208
    async with (
        lent(bell, lambda _: bool(1 // 0), ends) as (here, there),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(bell.wait, None)
        await wait_all_tasks_blocked()
        if end is ZeroDivisionError:
            await there.send_frames([b"fatal"])
        else:
            await (here if end is None else there).aclose()
    assert ends == [end]
    assert len(os.listdir("/dev/fd")) <= len(files)  # noqa: PTH208
