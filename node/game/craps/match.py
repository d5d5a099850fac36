"""The stakes of a match, which rise with each hand (R33, PROTOCOL 12.4).

`GameClock` counts the hands. The limits of a hand apply only when a player changes a bet.
"""

from functools import lru_cache

from msgspec.structs import asdict, replace

from node.game.craps.rules import CrapsRules
from node.game.options import StakeLimits
from node.game.params import HANDS_MAX
from node.game.rules import GameRules

STAKE_FACTORS = (2, 4, 8, 12, 20, 30, 40, 50, 60, 80)
"""The stake of each hand, in table minimums. docs/design-decisions.md explains the numbers."""
STAKES_PER_BET_MAX = 3
"""A higher limit would let a player wait for the last hand and win the match with one bet."""


def _limits_in_hand(limits: StakeLimits, hand: int) -> StakeLimits:
    stake = min(limits.minimum * STAKE_FACTORS[hand - 1], limits.maximum)
    return StakeLimits(stake, min(STAKES_PER_BET_MAX * stake, limits.maximum))


def stake_in_hand(rules: GameRules, hand: int) -> int:
    """Return the smallest line bet in `hand` (from 1) of a match with the table's `rules`."""
    assert isinstance(rules, CrapsRules), "only craps has matches"
    return _limits_in_hand(rules.params.line, hand).minimum


@lru_cache(maxsize=2 * HANDS_MAX)
def rules_in_hand(rules: GameRules, hand: int) -> GameRules:
    """Return the table's `rules` with the limits of `hand` (from 1) of a match."""
    assert isinstance(rules, CrapsRules), "only craps has matches"
    raised = {
        name: _limits_in_hand(value, hand)
        for name, value in asdict(rules.params).items()
        if isinstance(value, StakeLimits)
    }
    return CrapsRules(replace(rules.params, **raised))
