"""Build the plans that `bitcraps simulate` runs."""

from collections.abc import Iterable
from typing import Any

from node.bots.simulation import SimulationPlan
from node.game.params import GameParams
from node.game.registry import encode_choice, rules_of_table


def make_plan(game: int, names: Iterable[str], **changes: Any) -> SimulationPlan:
    fields: dict[str, Any] = {
        "params": GameParams(),
        "rules": rules_of_table(GameParams(rules=encode_choice(game))),
        "names": tuple(names),
        "hands": 100,
        "session_hands": 10,
        "buy_in": 500,
        "seed": 1,
        **changes,
    }
    return SimulationPlan(**fields)
