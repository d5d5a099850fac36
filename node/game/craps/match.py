"""The rules of a match: five kinds of bets, at stakes that rise with each hand (R33).

`GameClock` counts the hands. The limits of a hand apply only when a player changes a bet.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import override

from msgspec.structs import astuple, replace

from node.game.craps.bet_names import VIG_NOTE
from node.game.craps.bets import CrapsBet
from node.game.craps.board import POINT
from node.game.craps.params import CrapsParams
from node.game.craps.refusals import CrapsRefusal
from node.game.craps.resolution import BetEffect, BetVerdict
from node.game.craps.rules import GAME_NAME, CrapsRules
from node.game.options import StakeLimits
from node.game.params import HANDS_MAX, GameParams
from node.game.rules import Bet, BetKey, Bets, Board, GameRules, Refusal, Settlement
from node.texts import Text

STAKE_FACTORS = (2, 4, 8, 12, 20, 30, 40, 50, 60, 80)
"""The stake of each hand, in table minimums. docs/design-decisions.md explains the numbers."""
STAKES_PER_BET_MAX = 3
"""A higher limit would let a player wait for the last hand and win the match with one bet."""
UNIT_MAX = 6
"""The most chips of which a buy or lay bet must be a multiple to pay in full."""
MATCH_OPTIONS = ("crapless", "bar", "field_2", "field_12", "line", "number", "field")
"""The house options that have an effect on a match."""
_ON_THE_POINT = (CrapsBet.BUY, CrapsBet.LAY)
_OFFERED = (CrapsBet.PASS, CrapsBet.DONT_PASS, CrapsBet.FIELD, *_ON_THE_POINT)


class MatchRules(CrapsRules):
    """The rules of one hand. No bet outlasts the roll that decides the point."""

    @property
    @override
    def bet_help(self) -> Sequence[tuple[str, str]]:
        rows = (row for row in super().bet_help if row[0] != "max odds")
        return [(syntax, text.removesuffix(VIG_NOTE)) for syntax, text in rows]

    @override
    def check_bet(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        if key.kind in _ON_THE_POINT and key.number != board[POINT]:
            return Refusal(CrapsRefusal.NOT_THE_POINT, tuple(key))
        return super().check_bet(board, bets, key, amount)

    @override
    def check_working(self, board: Board, bets: Bets, key: BetKey, working: int) -> Refusal | None:
        if key in bets:
            return Refusal(CrapsRefusal.NOT_CALLABLE, tuple(key))
        return super().check_working(board, bets, key, working)

    @override
    def vig(self, key: BetKey, stake: int) -> int:
        return 0

    @override
    def _settle_win(self, key: BetKey, bet: Bet, verdict: BetVerdict) -> Settlement:
        return super()._settle_win(key, bet, verdict._replace(effect=BetEffect.WIN))


def _limits_in_hand(limits: StakeLimits, hand: int) -> StakeLimits:
    stake = min(limits.minimum * STAKE_FACTORS[hand - 1], limits.maximum)
    return StakeLimits(stake, min(STAKES_PER_BET_MAX * stake, limits.maximum))


def stake_in_hand(rules: GameRules, hand: int) -> int:
    """Return the smallest line bet in `hand` (from 1) of a match with the table's `rules`."""
    assert type(rules) is CrapsRules, "a match needs the table's own craps rules, not a hand's"
    return _limits_in_hand(rules.params.line, hand).minimum


@lru_cache(maxsize=2 * HANDS_MAX)
def rules_in_hand(rules: GameRules, hand: int) -> GameRules:
    """Return the rules of `hand` (from 1) of a match with the table's `rules`."""
    assert type(rules) is CrapsRules, "a match needs the table's own craps rules, not a hand's"
    kept = {name: getattr(rules.params, name) for name in MATCH_OPTIONS}
    raised = {
        name: _limits_in_hand(value, hand)
        for name, value in kept.items()
        if isinstance(value, StakeLimits)
    }
    # Near the table maximum, the limits might otherwise leave no amount that pays in full.
    least, most = astuple(raised["number"])
    raised["number"] = StakeLimits(max(1, min(least, most - UNIT_MAX + 1)), most)
    closed = tuple(kind.value for kind in CrapsBet if kind not in _OFFERED)
    points = rules.params.points
    offered = CrapsParams(closed=closed, buy_numbers=points, lay_numbers=points, vig_minimum=0)
    return MatchRules(replace(offered, **kept | raised), rules.params.rules_version)


def session_rules(params: GameParams, rules: GameRules) -> GameRules:
    """Return the rules that settle bets at a table with `rules`. A match's hands all pay alike."""
    return rules_in_hand(rules, 1) if params.hands and rules.name == GAME_NAME else rules


def deciding_totals(board: Board) -> tuple[int, ...]:
    """Return the totals that decide the point of a craps board, lowest first; () without one."""
    return tuple(sorted((board[POINT], 7))) if board[POINT] else ()


def is_in_effect(params: GameParams, option: str) -> bool:
    """Return False if `option` is a house option that the table ignores, as a match does."""
    is_ignored = option in CrapsParams.__struct_fields__ and option not in MATCH_OPTIONS
    return not (params.hands and is_ignored) or option == "allow_unsound"


def validate_last_stake(params: GameParams, rules: GameRules) -> Text | None:
    """Return an error message if the table is a match whose last stake is above the buy-in."""
    is_match = params.hands and rules.name == GAME_NAME
    if is_match and (stake := stake_in_hand(rules, params.hands)) > params.buy_in:
        return Text("invalid_stake", {"stake": stake, "limit": params.buy_in})
    return None
