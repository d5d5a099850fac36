"""Invented states of a match, and a game's ending, for the fixture `show`."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace
from playwright.sync_api import Page, ViewportSize

from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.options import StakeLimits
from node.results.game_report import Excerpts, build_game_report
from node.results.report import NewDevice, build_report
from node.results.summary import Match, Result, Status
from node.views.history import GameHistory, Hand
from node.views.table import MatchView, PayoutView, TableView
from node.web.state.feed import game_page_state
from tests.node import view_fixtures
from tests.node.results.summaries import key_of, result_of
from tests.node.web.staged_tables import (
    FULL_TABLE,
    player,
    rolls,
    send_event,
)

LIMITS = StakeLimits(5, 500)
RULES = CrapsRules(CrapsParams(line=LIMITS, number=LIMITS, field=LIMITS))


def match(stakes: dict[str, int], point: int, dice: str, won: dict[str, int]) -> TableView:
    """Return the third hand after `dice` such as "24 61". Anna has `won` on the last roll."""
    payouts = tuple(PayoutView(player=0, name=name, chips=n, stake=40) for name, n in won.items())
    thrown = rolls(*(tuple(map(int, pair)) for pair in dice.split()), payouts=payouts)
    recent = tuple(replace(roll, shooter=1) for roll in thrown)
    others = (player(each.name, each.net, {"pass": 40}) for each in FULL_TABLE.players[1:])
    return replace(
        FULL_TABLE, players=(player("Anna", -250, stakes), *others), rolls=len(recent),
        recent_rolls=recent, board=(point, *FULL_TABLE.board[1:]),
        match=MatchView(hand=3, hands=5, stake=40, next_stake=60),
    )  # fmt: skip


TARGET = match({"pass": 40, "buy 6": 80}, 6, "24 53", {"field": -40})
OPENING = match({}, 0, "24 61", {"pass": -40, "buy 6": -40, "field": -40})
LAST_HAND = MatchView(hand=5, hands=5, stake=100, next_stake=0, is_quick=True, ending_totals=(6, 7))
RIVALS = player("Anna", 10, {"pass": 40}), player("Ben", 0, {"dont": 40})
FINALE = replace(TARGET, match=LAST_HAND, shooter=1, players=RIVALS)
BEHIND = replace(FINALE, players=(player("Anna", 0, {}), player("Ben", 239, {})))
"""A finale in which Anna wins on 6 if she bets 200."""
SHORTEST = ViewportSize(width=320, height=460)
"""The least that a match needs: a small phone with the toolbars of its browser."""


def show_ending(
    page: Page, nets: Mapping[str, int], *new_devices: NewDevice, match: Match = Match.NONE
) -> Page:
    """End the game on a page of the fixture `show`."""
    summary = replace(result_of("Friday", nets).summary, status=Status.ENDED)
    history = GameHistory(
        height=1, rolls=9, dice=2, totals={7: 9}, samples=[(-120,)], best_rolls={0: 300},
        longest=Hand(shooter=len(nets) - 1, start=0, rolls=9, points=2),
    )  # fmt: skip
    standings = replace(build_report([], Result(summary, b"", match)), new_devices=new_devices)
    report = Excerpts(build_game_report(standings, lambda _: history)).for_device("")
    script = "(json) => { window.fetch = async () => new Response(json); }"
    page.evaluate(script, msgspec.json.encode(report).decode())
    view = replace(ENDING, ended=True)
    send_event(page, "table", game_page_state(view_fixtures.RULES, view))
    page.locator(".summary").wait_for(state="attached")
    return page


ENDING = replace(
    FULL_TABLE, chain=key_of("Friday").hex(), height=1, member_keys=(key_of("Anna").hex(),)
)
