"""A computer serves phones after a restart if its player has asked for that."""

from unittest.mock import patch

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node.buttons import ALLOW_PHONES, STOP_SERVING
from netsim.tiers.node.party import Press
from netsim.tiers.node.players import Player

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SCENARIO = """
name = "serving"
tier = "node"
duration = "20s"
nodes.count = 2
table.guests = [0]
workload = { think = "3s", reaction = "1s" }
fault = [
  { kind = "crash", at = "11s", nodes = [0], for = "9s" },
  { kind = "crash", at = "11s", nodes = [1], for = "1s" },
]
"""
"""Node 1 first serves phones as the backup of node 0, which is still down when it restarts."""


def assert_obeyed(scenario: str, *presses: Press) -> None:
    """Let the player of node 1 press these buttons, and assert that no checker objects."""
    choose, clicks = Player._choose, list(presses)

    async def change_mind(player: Player) -> Press | None:
        if clicks and player.computer.index == 1 and player.qr_code.value:
            return clicks.pop(0)
        return await choose(player)

    with patch.object(Player, "_choose", change_mind):
        outcome, _ = simulate(parse_scenario(scenario), 1)
    assert (clicks, outcome.violations) == ([], ())


def test_backup_whose_player_allows_phones_serves_them_alone_after_a_restart() -> None:
    assert_obeyed(SCENARIO, STOP_SERVING, ALLOW_PHONES)


def test_backup_whose_player_has_declined_serves_no_phones_after_a_restart() -> None:
    # The player allows phones again only after the faults, because the guest needs a backup.
    with patch.object(Player, "_undoes", lambda player: player._party.is_healed):
        assert_obeyed(SCENARIO.replace('for = "9s"', 'for = "1s"'), STOP_SERVING)
