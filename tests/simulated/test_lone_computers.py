"""What a full node does and shows when no other computer plays with it."""

from itertools import product
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from netsim.model.environment import deterministic_environment
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.node.run import NodeTierRun
from node.cli.status import _node_text
from node.control.requests import GetStatus, GetView
from node.terminal.table_text import turn_text
from transport.base import LinkFault

pytestmark = pytest.mark.slow

TABLE = """
name = "alone"
tier = "node"
duration = "1h"
workload.think = "30s"
workload.buttons = ["continue"]
nodes.count = {nodes}
"""
REMOVAL = '[[fault]]\nkind = "remove"\nat = "6s"\nnodes = [1]\n'
ABSENCES = {
    "online": "",
    "off": '[[fault]]\nkind = "crash"\nat = "4s"\nfor = "25s"\nnodes = [1]',
    "asleep": '[[fault]]\nkind = "pause"\nat = "5s"\nfor = "25s"\nnodes = [1]',
}


@pytest.mark.parametrize(("nodes", "absence"), [*product([2, 4], ABSENCES), (3, "off")])
def test_removed_computer_is_told_so_and_is_not_offered_continue(
    tmp_path: Path, nodes: int, absence: str
) -> None:
    scenario = parse_scenario(TABLE.format(nodes=nodes) + REMOVAL + ABSENCES[absence])
    run = NodeTierRun(resolve(scenario, 1), 1, 0, tmp_path)

    async def read_screen() -> str:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.run, 46_000, lambda _: None)
            await trio.sleep(45)
            removed = run.computers[1]
            assert removed.screen is not None
            if nodes == 4:  # Only this table can vote a computer out.
                return str(removed.screen.error)
            view = await removed.call(GetView())
            assert "removed you" in _node_text(await removed.call(GetStatus()))
        assert not view.next_game.is_possible, view.next_game.text
        return turn_text(view)

    with deterministic_environment(1):
        text = trio.run(read_screen, clock=MockClock(autojump_threshold=0))
    assert run.violation is None
    assert ("You have been removed" if nodes == 4 else "removed you") in text


def test_sole_host_does_not_dial_the_table_that_it_advertises(tmp_path: Path) -> None:
    scenario = parse_scenario(TABLE.format(nodes=1) + "table.lobby = true")
    run, dials = NodeTierRun(resolve(scenario, 1), 1, 0, tmp_path), list[int]()

    def look(_now_ms: int) -> None:
        dials.extend(each.mesh.counters.faults[LinkFault.SELF] for each in run.runtimes().values())

    with deterministic_environment(1):
        trio.run(run.run, 50_000, look, clock=MockClock(autojump_threshold=0))
    assert set(dials) == {0}
