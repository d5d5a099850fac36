"""What `bitcraps log` says about full nodes whose game moves, or nearly does."""

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from netsim.model.environment import deterministic_environment
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.node.run import NodeTierRun
from node.cli.main import run_command
from node.group.signatures import Signatures
from node.group.table_place import TablePlace
from tests.node.analysis.recordings import LogCommand

pytestmark = pytest.mark.slow

TABLE = """
name = "move"
tier = "node"
duration = "1h"
workload.think = "3s"
nodes.count = 3
"""
LID = """
workload.buttons = ["continue", "offer"]
[[fault]]
kind = "pause"
at = "5s"
for = "50s"
nodes = [2]
"""


def test_closed_lid_is_the_only_fault_of_a_move(tmp_path: Path, log: LogCommand) -> None:
    run = NodeTierRun(resolve(parse_scenario(TABLE + LID), 1), 1, 0, tmp_path)
    with deterministic_environment(1):
        trio.run(run.run, 75_000, lambda _: None, clock=MockClock(autojump_threshold=0))
    assert run.violation is None
    _, text = log("--replay", tmp_path)
    assert [kind for kind, _ in log.incidents(tmp_path)] == ["pause", *["move"] * 3], text
    assert text.count("left for a table that continues this game") == 3
    assert "gap" not in text
    for computer in run.computers:
        assert run_command(["verify", "--data", str(computer.data_dir.root)]) == 0


def test_node_that_stands_still_for_a_move_is_neither_asleep_nor_cut_off(
    tmp_path: Path, log: LogCommand
) -> None:
    run = NodeTierRun(resolve(parse_scenario(TABLE), 1), 1, 0, tmp_path)

    async def leave_and_go_back() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.run, 25_000, lambda _: None)
            for has_left in (True, False):
                await trio.sleep(8)
                place = run.computers[1].place
                assert isinstance(place, TablePlace)
                identity = place.group.identity
                place._signatures.value = Signatures(identity=identity, is_bound=has_left)
                place.step()

    with deterministic_environment(1):
        trio.run(leave_and_go_back, clock=MockClock(autojump_threshold=0))
    _, text = log(tmp_path)
    assert [kind for kind, _ in log.incidents(tmp_path)] == ["move"], text
    assert "did not vote for 8" in text
