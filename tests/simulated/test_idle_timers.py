"""The timers of a node at an idle table share one tick, so that its process can sleep."""

from collections import defaultdict
from functools import partial
from typing import override

import pytest
import trio

from netsim.model.process import PROCESS
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

SCENARIO = """
name = "idle-timers"
tier = "node"
duration = "60s"
[nodes]
count = 4
[link]
transport = "{transport}"
latency = "2ms"
[workload]
kind = "idle"
"""
START_SECONDS, SECONDS = 21, 14
"""The observed period. It avoids the rare work: saving the statistics, and searching the LAN."""


class Wakeups(trio.abc.Instrument):
    """Records the times at which each simulated process runs, and the tasks that run then."""

    def __init__(self) -> None:
        self.by_process = defaultdict[object, dict[float, set[str]]](dict)

    @override
    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        process, now = task.context.get(PROCESS), round(trio.current_time(), 4)
        if process is not None and 0 <= now - START_SECONDS < SECONDS:
            self.by_process[process].setdefault(now, set()).add(task.name)


@pytest.mark.parametrize(("transport", "per_second"), [("tcp", 1.5), ("udp", 4)])
def test_idle_node_wakes_only_for_ticks_and_pings(
    transport: str, per_second: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Simulated nodes tick together, so the pings of all peers arrive at the same time.

    UDP adds a tick at each half second, and three wake-ups for the acknowledgments of the pings.
    """
    wakeups = Wakeups()
    monkeypatch.setattr(trio, "run", partial(trio.run, instruments=[wakeups]))
    scenario = parse_scenario(SCENARIO.format(transport=transport))
    outcome, _ = simulate(scenario, 1, until_ms=1000 * (START_SECONDS + SECONDS))
    assert not outcome.violations
    assert len(wakeups.by_process) == 4
    for times in wakeups.by_process.values():
        between_ticks = {time: tasks for time, tasks in times.items() if time % 1}
        assert SECONDS <= len(times) <= per_second * SECONDS, str(between_ticks)
