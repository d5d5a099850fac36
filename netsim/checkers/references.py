"""Finds a game's reference model. See `netsim.checkers.game_reference`."""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, cast

from msgspec.structs import astuple, replace

from netsim.checkers.craps_reference import CrapsReference, MatchReference
from netsim.checkers.game_reference import GameReference
from netsim.checkers.sicbo_reference import SicboReference
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.options import StakeLimits
from node.game.params import GameParams
from node.game.registry import valid_rules
from node.game.rules import GameRules
from node.game_packages import REFERENCES_GROUP, PackageError, load_offer, offers_in

REFERENCES: Mapping[str, Callable[[Any], GameReference]] = {
    "craps": CrapsReference,
    "sicbo": SicboReference,
}
"""The reference model of each built-in game, by the game's name."""
STAKE_FACTORS = (2, 4, 8, 12, 20, 30, 40, 50, 60, 80)
"""The stake of each hand of a match, in table minimums (R33)."""


@cache
def reference_class(game: str) -> Callable[[Any], GameReference]:
    """Return the class of a game's reference model, or raise `OperatorError`."""
    if game in REFERENCES:
        return REFERENCES[game]
    if not (offers := offers_in(REFERENCES_GROUP).get(game)):
        raise OperatorError(
            f"the game {game} has no reference model: its package needs an entry point of that "
            f"name in the group {REFERENCES_GROUP}"
        )
    problem = f"the reference model of {game} cannot be used"
    try:
        model = load_offer(offers)
    except PackageError as error:
        raise OperatorError(f"{problem}: {error}") from None
    if not (isinstance(model, type) and issubclass(model, GameReference)):
        raise OperatorError(f"{problem}: its entry point is not a subclass of GameReference")
    if missing := sorted(model.__abstractmethods__):
        raise OperatorError(f"{problem}: it lacks {', '.join(missing)}")
    return cast("Callable[[Any], GameReference]", model)


def reference_for(rules: GameRules) -> GameReference:
    """Return the reference model for a table's rules, or raise `OperatorError`."""
    return reference_class(rules.name)(rules.options)


def reference_in_hand(params: GameParams, hand: int) -> GameReference:
    """Return a table's reference model, which in a match has the limits of `hand` (from 1)."""
    table_rules = valid_rules(params)
    if not (params.hands and isinstance(rules := table_rules.options, CrapsParams)):
        return reference_for(table_rules)
    factor, raised = STAKE_FACTORS[min(hand, params.hands) - 1], {}
    for name in ("line", "number", "field", "center"):
        least, most = astuple(getattr(rules, name))
        raised[name] = StakeLimits(min(factor * least, most), min(3 * factor * least, most))
    least, most = astuple(raised["number"])
    raised["number"] = StakeLimits(max(1, min(least, most - 5)), most)
    return MatchReference(replace(rules, **raised))
