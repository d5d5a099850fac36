"""A suspended process runs no task, while the rest of the simulation goes on."""

from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.network_model import NetworkModel
from netsim.model.process import PROCESS, Process, Suspender, process_time
from netsim.model.virtual_sockets import VirtualNetwork


def run_with_suspensions(*durations_us: int) -> tuple[Process, dict[str, float]]:
    """Let a process block itself at time 0. Return it, and the times at which its tasks ran."""
    network = VirtualNetwork(NetworkModel(1, Random(0)))
    process, times = Process(network.at), {}

    async def wake_after_one_second(name: str, owner: Process | None) -> None:
        PROCESS.set(owner)
        await trio.sleep(1)
        times[name] = trio.current_time()

    async def block() -> None:
        PROCESS.set(process)
        for duration_us in durations_us:
            process.suspend(duration_us)
        times["after the call"] = process_time()

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(network.run)
            nursery.start_soon(wake_after_one_second, "own timer", process)
            nursery.start_soon(wake_after_one_second, "other timer", None)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(block)
            await trio.sleep(60)
            nursery.cancel_scope.cancel()

    trio.run(main, clock=MockClock(autojump_threshold=0), instruments=[Suspender()])
    return process, times


@pytest.mark.parametrize(
    ("durations_us", "uncounted_ms"), [((5_000_000,), 3_000), ((1_000_000,) * 5, 0)]
)
def test_suspension_delays_only_the_tasks_of_its_process(
    durations_us: tuple[int, ...], uncounted_ms: int
) -> None:
    process, times = run_with_suspensions(*durations_us)
    assert times == {"after the call": 5, "own timer": 5, "other timer": 1}
    assert process.uncounted_ms == uncounted_ms
