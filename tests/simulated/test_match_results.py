"""Whole programs name the winner of a match only if it has one (PROTOCOL 16.3)."""

from contextlib import suppress
from unittest.mock import patch

import pytest
import trio

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node.buttons import accept, agree
from netsim.tiers.node.players import Player
from node.app.home_groups import describe_groups
from node.control.requests import GetView, Submit
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Ready, Roll, Sit
from node.replica.membership import EndGame
from node.results.game_report import GameReport
from node.results.stored_games import list_games
from node.views.table import TableView
from node.web.state.app_state import EarlierGame

pytestmark = [pytest.mark.extended, pytest.mark.slow, pytest.mark.simulation]

SCENARIO = """
name = "match"
tier = "node"
duration = "300s"
nodes.count = 2
table.rules = ["hands=3", "betting_min_ms=1000"]
"""


def play(
    fault: str, *, votes_to_end: bool = False
) -> list[tuple[TableView, GameReport, EarlierGame]]:
    """Return what each of two players sees in the end: at the table, in the result and on Home."""
    seen = {}

    async def run(player: Player) -> None:
        computer = player.computer
        while True:
            await trio.sleep(2)
            with suppress(OperatorError), trio.move_on_after(10):
                view = await computer.call(GetView())
                assert view.match
                assert computer.feed
                if view.ended:
                    node = computer.feed.node
                    (group,) = describe_groups(list_games(node.data_dir, node.results), node, "")
                    (game,) = group.games
                    seen[computer.index] = view, await node.reports.game_report(), game
                elif view.offer:
                    await player._press(accept(view, view.offer))
                elif view.next_game.is_suggested:
                    await player._press(agree(view, (), player._rng))
                elif votes_to_end and view.match.hand > 1:
                    await computer.call(Submit((EndGame(),)))
                else:
                    bet = PlaceBet(0, CrapsBet.PASS, 0, view.match.stake * (1 + computer.index))
                    await computer.call(Submit((Sit(0), bet, Ready(0), Roll(0))))

    # After the fault, a node takes up to 30 s to dial again.
    with patch.object(Player, "run", run):
        outcome, _ = simulate(parse_scenario(SCENARIO + fault), 1, until_ms=180_000)
    assert outcome.violations == ()
    return [seen[0], seen[1]]


@pytest.mark.parametrize("reason", ["unfinished", "disputed"])
def test_match_has_no_winner_after_a_vote_or_if_both_halves_finish(reason: str) -> None:
    split = 'fault = [{ kind = "partition", at = "9s", groups = [[0], [1]], for = "130s" }]'
    is_split = reason == "disputed"
    for view, report, home in play(split if is_split else "", votes_to_end=not is_split):
        assert (report.standings.result.no_winner, view.is_disputed) == (reason, is_split)
        assert [row.wins for row in report.standings.history.players] == [0, 0]
        assert (home.winners, home.has_no_winner) == ((), True)


def test_computer_that_returns_after_the_end_gets_the_same_podium_and_history() -> None:
    stayed, returned = play('fault = [{ kind = "crash", at = "9s", nodes = [1], for = "130s" }]')
    view, report, home = returned
    assert view.recent_rolls == stayed[0].recent_rolls
    assert (report.standings, report.charts) == (stayed[1].standings, stayed[1].charts)
    assert report.standings.other_tables
    assert report.charts
    assert (report.charts.rolls, report.charts.gaps) == (view.rolls, ())
    assert (len(home.winners), home.has_no_winner) == (1, False)
