"""Finds a game's reference model. See `netsim.checkers.game_reference`."""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import astuple, replace

from netsim.checkers.craps_reference import CrapsReference, MatchReference
from netsim.checkers.game_reference import GameReference
from netsim.checkers.sicbo_reference import SicboReference
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.options import StakeLimits
from node.game.params import GameParams
from node.game.registry import valid_rules
from node.game.sicbo.params import SicboParams

REFERENCES: Mapping[type, Callable[[Any], GameReference]] = {
    CrapsParams: CrapsReference,
    SicboParams: SicboReference,
}
"""The reference model of each game, by the type of its house rules."""
STAKE_FACTORS = (2, 4, 8, 12, 20, 30, 40, 50, 60, 80)
"""The stake of each hand of a match, in table minimums (R33)."""


def reference_for(house_rules: object) -> GameReference:
    """Return the reference model for these house rules, or raise `OperatorError`."""
    if type(house_rules) not in REFERENCES:
        raise OperatorError(
            f"this game has no reference model: add one for {type(house_rules).__name__} "
            "to REFERENCES in netsim/checkers/references.py"
        )
    return REFERENCES[type(house_rules)](house_rules)


def reference_in_hand(params: GameParams, hand: int) -> GameReference:
    """Return a table's reference model, which in a match has the limits of `hand` (from 1)."""
    rules = valid_rules(params).options
    if not (params.hands and isinstance(rules, CrapsParams)):
        return reference_for(rules)
    factor, raised = STAKE_FACTORS[min(hand, params.hands) - 1], {}
    for name in ("line", "number", "field", "center"):
        least, most = astuple(getattr(rules, name))
        raised[name] = StakeLimits(min(factor * least, most), min(3 * factor * least, most))
    least, most = astuple(raised["number"])
    raised["number"] = StakeLimits(max(1, min(least, most - 5)), most)
    return MatchReference(replace(rules, **raised))
