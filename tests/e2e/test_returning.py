"""A computer that was killed returns after the others have continued without it."""

import json

import pytest

from node.storage.config import DataDir
from tests.node.node_processes import NodeProcesses, nodes, read_until, roll_if_dealt, type_line
from tests.node.processes import TIMEOUT_SECONDS, run_checked, start, wait_until

__all__ = ["nodes"]

pytestmark = pytest.mark.process
NAMES = ["anna", "ben", "carla"]


def test_killed_computer_rejoins_with_its_stack_votes_and_has_the_same_standings(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(NAMES, "--rule", "betting_min_ms=0", bot=())
    # Whatever the dice show, the field bet moves her stack by more than the pass bet can.
    commands = "sit\nfield 300\npass 10\n"
    run_checked("play", "--data", nodes.data_dir("carla"), stdin_text=commands)
    wait_until(lambda: roll_if_dealt(DataDir(nodes.data_dir("carla"))))
    for name in NAMES:
        old = nodes.wait_for(name, lambda view: view.rolls == 1)
    nodes.processes["carla"].kill()
    nodes.processes["carla"].communicate()
    for name in ("anna", "ben"):
        nodes.wait_for(name, lambda view: view.quorum_shortfall)
    with nodes.type_in_background("anna", "continue") as proposal:
        nodes.wait_for("ben", lambda view: view.next_game.offer)
        nodes.type("ben", "continue")
        proposal.communicate(timeout=TIMEOUT_SECONDS)
    new = nodes.wait_for("anna", lambda view: view.chain != old.chain and not view.quorum_shortfall)
    assert len(new.voters) == 2

    carla = nodes.processes["carla"] = start("play", "--data", nodes.data_dir("carla"))
    # The terminal wraps the sentence if the offer arrives before it first draws the table.
    read_until(carla.stdout, "anna and ben continued without you")
    stack = nodes.wait_for("carla", lambda view: view.offer).own.stack
    type_line(carla, "continue")
    for name in NAMES:
        nodes.wait_for(name, lambda view: len(view.voters) == 3 and view.chain == new.chain)
    view = nodes.wait_for("carla", lambda view: view.own.votes)
    assert view.own.stack == stack != view.own.bought_in == 1_000

    anna, *others = (
        json.loads(nodes.cli(name, "standings", "--json"))["history"] for name in NAMES
    )
    assert others == [anna, anna]
    nets = {player["name"]: player["net"] for player in anna["players"]}
    assert nets["anna"] == nets["ben"] == 0 != nets["carla"]
