"""Kill a random node process twelve times, restarting it each time with the same command.

The test uses real processes and disks. The seed fixes the victims and the delays, but the operation
that each kill interrupts depends on the machine's timing.
"""

import random
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
import trio

from node.app.demo_table import NAMES, DemoPlan, NodeProcess, open_table, prepare
from node.results.inspection import find_inconsistency, read_node_summary
from node.views.table import TableView
from tests.node.processes import fetch_view

KILLS = 12
SECONDS_MAX = 90
UP_SECONDS = (0.1, 1.0)
DOWN_SECONDS = (0.0, 0.6)


@pytest.mark.process
@pytest.mark.long
def test_nodes_killed_at_random_times_recover_and_agree_on_one_history(tmp_path: Path) -> None:
    plan = DemoPlan(
        root=tmp_path, names=NAMES[:4], you=None, rolls=None,
        rules=("betting_max_ms=1000", "betting_min_ms=200"),
    )  # fmt: skip
    nodes = prepare(plan)
    seed = time.time_ns()
    rolls = trio.run(kill_and_restart, plan, nodes, random.Random(seed))
    print("seed", seed, "rolls", rolls)
    summaries = {node.name: read_node_summary(node.data_dir.require_current()) for node in nodes}
    assert find_inconsistency(summaries, rolls) is None
    for node in nodes:
        log = node.log.read_text(encoding="utf-8")
        assert "Traceback" not in log
        assert "halted" not in log
        assert "fault" not in log


async def kill_and_restart(plan: DemoPlan, nodes: Sequence[NodeProcess], rng: random.Random) -> int:
    """Kill and restart nodes. Return a number of settled rolls that every node has since passed."""
    with trio.fail_after(SECONDS_MAX):
        async with open_table(plan, nodes):
            for _ in range(KILLS):
                await trio.sleep(rng.uniform(*UP_SECONDS))
                node = rng.choice(nodes)
                assert node.process is not None
                node.process.kill()
                await node.process.wait()
                await trio.sleep(rng.uniform(*DOWN_SECONDS))
                await node.start()
            views = await views_of(nodes)
            max_rolls = max(view.rolls for view in views)
            # Check liveness too: every node must settle three more rolls.
            while min(view.rolls for view in views) < max_rolls + 3:
                await trio.sleep(0.1)
                views = await views_of(nodes)
            return max_rolls


async def views_of(nodes: Sequence[NodeProcess]) -> list[TableView]:
    return [await fetch_view(node.data_dir.root) for node in nodes]
