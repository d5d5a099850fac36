"""The strategies, player behaviors and invariants that one run can use, by name."""

import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from netsim.byzantine.strategies import STRATEGIES
from netsim.checkers.custom import Invariant
from netsim.cluster.players import BEHAVIORS, Behavior
from netsim.scenario.schema import Scenario, WorkloadSection


@dataclass(frozen=True, slots=True)
class Registry:
    """The built-in entries, to which plug-ins add theirs.

    The built-in invariants are part of each tier, so `invariants` starts empty.
    """

    strategies: dict[str, type[Any]] = field(default_factory=lambda: dict(STRATEGIES))
    behaviors: dict[str, type[Behavior]] = field(default_factory=lambda: dict(BEHAVIORS))
    invariants: dict[str, type[Invariant]] = field(default_factory=dict)

    def make_player(self, slot: int, rng: random.Random, workload: WorkloadSection) -> Behavior:
        """Create the player of node `slot`. The workload's behaviors are assigned in turn."""
        return self.behaviors[workload.players[slot % len(workload.players)]](slot, rng, workload)

    def validate(self, scenario: Scenario) -> Iterator[tuple[str, str]]:
        """Yield (key path, error message) for each name in `scenario` that is not registered."""
        for index, entry in enumerate(scenario.byzantine):
            names = (entry.strategy,) if isinstance(entry.strategy, str) else entry.strategy
            yield from _find_unknown(f"$.byzantine[{index}].strategy", names, self.strategies)
        yield from _find_unknown("$.workload.players", scenario.workload.players, self.behaviors)


def _find_unknown(
    path: str, names: tuple[str, ...], known: Mapping[str, object]
) -> Iterator[tuple[str, str]]:
    for name in names:
        if name not in known:
            choices = ", ".join(sorted(known))
            yield path, f"{name!r} is not one of {choices}; load your own with --plugin FILE"
