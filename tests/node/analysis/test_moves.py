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
from node.control.requests import NextGame
from node.group.next_table.signatures import Signatures
from tests.node.analysis.recordings import LogCommand
from tests.node.group.groups import continue_with, party, table_of, together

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
                driver = run.computers[1].driver
                assert driver is not None
                assert driver._signatures is not None
                identity = driver.group.identity
                driver._signatures.value = Signatures(identity=identity, is_bound=has_left)
                driver.step()

    with deterministic_environment(1):
        trio.run(leave_and_go_back, clock=MockClock(autojump_threshold=0))
    _, text = log(tmp_path)
    assert [kind for kind, _ in log.incidents(tmp_path)] == ["move"], text
    assert "did not vote for 8" in text


async def test_timeline_has_the_clicks_drafts_and_offers_on_the_way_to_each_table(
    tmp_path: Path, log: LogCommand
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await group.table("Anna", "Ben", "Carla")
        old = table_of(carla).runtime.table
        await carla.go_home()
        await continue_with(anna, ben)
        carla.node.resume(carla.config, old)
        await carla.view(lambda view: view.offer)
        await carla.control.call(NextGame())
        await together(anna, ben, carla, after=old.chain_id.hex())
    _, timeline = log("show", tmp_path, "--kind", "log", "--table", old.chain_id.hex())
    for transition in (
        "state=agreed was=stopped reason=the player has agreed game=new",
        "state=agreed was=stopped reason=the player has agreed game=continued",
        "state=signed was=syncing reason=the draft is what the player agreed to",
        "state=moved was=signed reason=all founders have signed table=",
        "state=stopped was=stopped reason=another table is offered",
        "state=joining was=stopped reason=the player has accepted an offer table=",
    ):
        assert f"next table {transition}" in timeline
