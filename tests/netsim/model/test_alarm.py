"""An alarm schedules tasks exactly as trio's own sleep does."""

from contextlib import suppress
from random import Random

import pytest
import trio
from trio._timeouts import sleep_until as sleep_in_scope
from trio.testing import MockClock

from netsim.model import alarm
from netsim.model.environment import seeded_system
from netsim.model.process import simulate_processes


def steps_of(sleep_until, seed, *, has_processes):
    """Let tasks sleep and cancel each other at a few common times, and return what happened."""
    steps, scopes = [], {}

    async def sleeper(name):
        rng = Random(f"{seed} {name}")
        for _ in range(30):
            with trio.move_on_after(rng.choice((1, 2, 9))) as scopes[name]:
                await sleep_until(trio.current_time() + rng.choice((-1, 0, 1, 2, float("inf"))))
                steps.append((name, "slept", trio.current_time()))
            steps.append((name, scopes[name].cancelled_caught, trio.current_time()))
            with suppress(KeyError):
                scopes[rng.randrange(12)].cancel()

    async def main():
        if has_processes:
            simulate_processes()
        async with trio.open_nursery() as nursery:
            for name in range(6):
                nursery.start_soon(sleeper, name)

    with seeded_system(seed):
        trio.run(main, clock=MockClock(autojump_threshold=0))
    return steps


@pytest.mark.parametrize("has_processes", [True, False])
@pytest.mark.parametrize("seed", range(5))
def test_tasks_run_in_the_same_order_and_see_the_same_cancellations(seed, has_processes):
    expected = steps_of(sleep_in_scope, seed, has_processes=False)
    assert {step[1] for step in expected} == {"slept", True, False}
    assert steps_of(alarm.sleep_until, seed, has_processes=has_processes) == expected
