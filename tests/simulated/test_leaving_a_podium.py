"""A player who leaves after the game is not taken along to the next table."""

from unittest.mock import patch

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node.buttons import LEAVE
from netsim.tiers.node.party import Press
from netsim.tiers.node.players import Player

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SCENARIO = """
name = "leaving"
tier = "node"
nodes.count = 2
table.guests = [1]
workload = { think = "3s", reaction = "200ms", buttons = ["play-again"] }
fault = [{ kind = "end-game", at = "3s" }]
"""
"""Node 1 serves a phone, so it stays for two seconds after Leave."""


def test_leave_withdraws_play_again() -> None:
    choose = Player._choose

    async def agree_too_late(player: Player) -> Press | None:
        press, clicks = await choose(player), player._party.tables.trace.counters
        if "leave_clicks" in clicks:
            return None if player.computer.index else press
        if player.computer.index:
            return LEAVE if "play_again_clicks" in clicks else press
        return None if press and press.button == "play-again" else press

    with patch.object(Player, "_choose", agree_too_late):
        outcome, _ = simulate(parse_scenario(SCENARIO), 1, until_ms=20_000)
    assert outcome.violations == ()
    assert (outcome.counters["play_again_clicks"], outcome.counters["tables"]) == (2, 1)
