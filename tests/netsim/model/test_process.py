"""A suspended process runs no task, while the rest of the simulation goes on."""

from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.network_model import NetworkModel
from netsim.model.process import (
    PROCESS,
    Process,
    process_time,
    simulate_processes,
    true_time,
    uncounted_seconds,
)
from netsim.model.virtual_sockets import VirtualNetwork


def run_with_suspensions(
    *durations_us: int, resumes_at: int = 30
) -> tuple[Process, dict[str, float]]:
    """Let a process block itself at time 0. Return it, and the times at which its tasks ran."""
    network = VirtualNetwork(NetworkModel(1, Random(0)))
    process, times = Process(network.at), {}

    async def wake_after(seconds: int, name: str, owner: Process | None) -> None:
        PROCESS.set(owner)
        await trio.sleep(seconds)
        times[name] = true_time()

    async def block() -> None:
        PROCESS.set(process)
        for duration_us in durations_us:
            process.suspend(duration_us)
        times["after the call"] = process_time() + uncounted_seconds()

    async def main() -> None:
        simulate_processes()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(network.run)
            nursery.start_soon(wake_after, 1, "own timer", process)
            nursery.start_soon(wake_after, 10, "long timer", process)
            nursery.start_soon(wake_after, 1, "other timer", None)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(block)
            await trio.sleep(resumes_at)
            process.resume()
            await trio.sleep(60)
            nursery.cancel_scope.cancel()

    trio.run(main, clock=MockClock(autojump_threshold=0))
    return process, times


@pytest.mark.parametrize(
    ("durations_us", "uncounted_ms"), [((5_000_000,), 3_000), ((1_000_000,) * 5, 0)]
)
def test_suspension_delays_only_the_tasks_of_its_process(
    durations_us: tuple[int, ...], uncounted_ms: int
) -> None:
    process, times = run_with_suspensions(*durations_us)
    assert times.pop("long timer") == pytest.approx(10 + uncounted_ms / 1_000)
    assert times == {"after the call": 5, "own timer": 5, "other timer": 1}
    assert process.uncounted_ms == uncounted_ms


def test_clock_of_a_process_that_is_woken_early_leaves_out_only_the_time_that_it_slept() -> None:
    _, times = run_with_suspensions(50_000_000, resumes_at=20)
    assert (times["own timer"], times["long timer"]) == pytest.approx((20, 28))


def test_instrument_sees_the_tasks_of_its_own_process_only() -> None:
    seen = set()

    class Watcher(trio.abc.Instrument):
        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            seen.add(task.name)

    async def run_process(name: str) -> None:
        PROCESS.set(Process(lambda _when_us, _callback: None))
        if name == "watched":
            trio.lowlevel.add_instrument(Watcher())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep, 1, name=f"child of {name}")

    async def main() -> None:
        simulate_processes()
        async with trio.open_nursery() as nursery:
            for name in ("watched", "other"):
                nursery.start_soon(run_process, name, name=name)

    trio.run(main, clock=MockClock(autojump_threshold=0))
    assert seen == {"watched", "child of watched"}
