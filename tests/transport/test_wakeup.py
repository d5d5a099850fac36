"""Tests for `Wakeup`: deadlines, explicit wakeups, and reading a link's socket directly."""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from transport.base import LinkClosed, LinkFault
from transport.features import HAS_EPOLL
from transport.stream_carrier import StreamCarrier
from transport.wakeup import Wakeup

needs_direct_reads = pytest.mark.skipif(
    not HAS_EPOLL, reason="this platform does not support direct socket reads"
)


@asynccontextmanager
async def directly_read_carrier(
    wakeup: Wakeup, on_frames: Callable[[list[bytes]], bool], outcomes: list[object]
) -> AsyncIterator[tuple[StreamCarrier, StreamCarrier]]:
    """Yield a carrier whose socket `wakeup` reads directly, and the carrier at the other end.

    `on_frames` receives the frames and returns True to keep reading directly. When direct reading
    ends, `outcomes` receives None, the link fault or the exception type.
    """

    async def run_direct_read() -> None:
        try:
            await local.read_directly(wakeup, on_frames)
            outcomes.append(None)
        except (LinkClosed, ZeroDivisionError) as error:
            outcomes.append(error.fault if isinstance(error, LinkClosed) else type(error))

    left, right = trio.socket.socketpair()
    local, remote = (StreamCarrier(trio.SocketStream(sock), "") for sock in (left, right))
    with left, right, trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_direct_read)
            await wait_all_tasks_blocked()
            yield local, remote
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()


async def test_wakeup_fires_on_time_after_its_deadline_is_moved_earlier_or_later(
    autojump_clock: MockClock,
) -> None:
    wakeup = Wakeup()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(wakeup.run_timer)
        for first_ms, second_ms in ((5_000, 1_000), (1_010, 3_000)):
            with trio.move_on_after(0.001):
                await wakeup.wait(first_ms)
            await wakeup.wait(second_ms)
            assert trio.current_time() == pytest.approx(second_ms / 1000)
        nursery.cancel_scope.cancel()


@needs_direct_reads
async def test_event_loop_reads_a_socket_directly_until_the_callback_returns_false() -> None:
    wakeup, received, outcomes = Wakeup(), list[bytes](), list[object]()

    def on_frames(frames: list[bytes]) -> bool:
        received.extend(frames)
        return len(received) < 2

    async with directly_read_carrier(wakeup, on_frames, outcomes) as (local, remote):
        for frame in (b"one", b"two"):
            await remote.send_frames([frame])
            await wakeup.wait(None)
        await remote.send_frames([b"three"])
        wakeup.poll()
        assert (received, await local.receive_frames()) == ([b"one", b"two"], [b"three"])
    assert outcomes == [None]


@needs_direct_reads
async def test_wakeup_can_be_triggered_explicitly_while_it_watches_sockets() -> None:
    wakeup, outcomes = Wakeup(), list[object]()
    async with directly_read_carrier(wakeup, bool, outcomes):
        for _ in range(2):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wakeup.wait, None)
                await wait_all_tasks_blocked()
                wakeup.wake()
                wakeup.wake()
    assert outcomes == []


@needs_direct_reads
@pytest.mark.parametrize("outcome", [None, LinkFault.CLOSED, ZeroDivisionError])
async def test_direct_read_failure_goes_to_the_link_task_and_leaks_no_file_descriptor(
    outcome: object,
) -> None:
    wakeup, outcomes, open_files = Wakeup(), list[object](), set(os.listdir("/dev/fd"))  # noqa: PTH208
    async with (
        directly_read_carrier(wakeup, lambda _: bool(1 // 0), outcomes) as (local, remote),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(wakeup.wait, None)
        await wait_all_tasks_blocked()
        if outcome is ZeroDivisionError:
            await remote.send_frames([b"fatal"])
        else:
            await (local if outcome is None else remote).aclose()
    assert outcomes == [outcome]
    assert len(os.listdir("/dev/fd")) <= len(open_files)  # noqa: PTH208
