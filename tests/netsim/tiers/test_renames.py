"""A simulated player comes back under a new name, and the checkers expect one person."""

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node import buttons, players
from node.group.renames import RosterWithPeople
from node.group.roster import Roster
from node.results.people import People

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SCENARIO = """
name = "rename"
tier = "node"
duration = "85s"
nodes = { count = 3 }
workload = { think = "4s", buttons = ["play-again", "continue", "offer"], whims = ["rename"] }
fault = [{ kind = "end-game", on = "rolls", nth = 4 }]
"""


@pytest.fixture
def play(monkeypatch):
    """Return a function that runs a night in which player 2 goes to Home after the first game."""

    def leave(player, view, _link):
        return buttons.LEAVE if view.ended and player.computer.index == 2 else None

    monkeypatch.setattr(players.Player, "_choose_whim", leave)
    monkeypatch.setattr(players, "RENAMES", 1)
    return lambda: simulate(parse_scenario(SCENARIO), 1)[0]


def test_player_who_comes_back_under_a_new_name_needs_no_approval(play):
    outcome = play()
    outcome.assert_ok()
    assert outcome.counters["rename_clicks"] > 0
    assert not outcome.counters.get("approve_clicks")


@pytest.mark.parametrize(
    ("owner", "method", "bug", "message"),
    [
        (RosterWithPeople, "knows", Roster.knows, "asks again"),
        (People, "_may_link", lambda *_: False, "the people with a row"),
        (People, "newest_name", lambda _, name: name.partition(" v")[0], "the name"),
    ],
)
def test_checkers_notice_if_a_rename_is_lost(play, monkeypatch, owner, method, bug, message):
    monkeypatch.setattr(owner, method, bug)
    with pytest.raises(AssertionError, match=message):
        play().assert_ok()
