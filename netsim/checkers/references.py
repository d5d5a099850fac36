"""Finds a game's reference model. See `netsim.checkers.game_reference`."""

from collections.abc import Callable, Mapping
from typing import Any

from netsim.checkers.craps_reference import CrapsReference
from netsim.checkers.game_reference import GameReference
from netsim.checkers.sicbo_reference import SicboReference
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.sicbo.params import SicboParams

REFERENCES: Mapping[type, Callable[[Any], GameReference]] = {
    CrapsParams: CrapsReference,
    SicboParams: SicboReference,
}
"""The reference model of each game, by the type of its house rules."""


def reference_for(house_rules: object) -> GameReference:
    """Return the reference model for these house rules, or raise `OperatorError`."""
    if type(house_rules) not in REFERENCES:
        raise OperatorError(
            f"this game has no reference model: add one for {type(house_rules).__name__} "
            "to REFERENCES in netsim/checkers/references.py"
        )
    return REFERENCES[type(house_rules)](house_rules)
