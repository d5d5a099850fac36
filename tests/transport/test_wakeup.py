"""Tests for `Wakeup`: deadlines and explicit wakeups."""

import pytest
import trio
from trio.testing import MockClock

from transport.wakeup import Wakeup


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


async def test_wake_ends_the_current_wait_but_no_later_one(autojump_clock: MockClock) -> None:
    wakeup = Wakeup()
    wakeup.wake()
    with trio.fail_after(2):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wakeup.wait, None)
            await trio.sleep(1)
            assert nursery.child_tasks
            wakeup.wake()
