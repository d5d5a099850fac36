"""The strategies, player behaviors, invariants and counters that one run can use, by name."""

import random
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

import msgspec

from netsim.byzantine.strategies import STRATEGIES
from netsim.checkers.custom import Invariant
from netsim.cluster.players import BEHAVIORS, Behavior
from netsim.scenario.buttons import CLICKS
from netsim.scenario.counters import COUNTERS, EventCounter
from netsim.scenario.schema import Scenario, WorkloadSection
from netsim.scenario.targets import EVENTS


class Registry(msgspec.Struct):
    """The strategies, behaviors, invariants and counters that a simulation can use, by name.

    Plug-ins add to all four. `invariants` and `counters` start empty, because the built-in ones are
    part of each simulation tier. `uses` counts the uses of each class of a plug-in, under a name
    such as `behavior field-bettor`.

    A hook that the tester interrupts calls `on_interrupt`. The table then describes the place in
    `interruption`, after which no hook runs.
    """

    strategies: dict[str, type[Any]] = msgspec.field(default_factory=lambda: dict(STRATEGIES))
    behaviors: dict[str, type[Behavior]] = msgspec.field(default_factory=lambda: dict(BEHAVIORS))
    invariants: dict[str, type[Invariant]] = msgspec.field(default_factory=dict)
    counters: dict[str, EventCounter] = msgspec.field(default_factory=dict)
    uses: dict[str, int] = msgspec.field(default_factory=dict)
    on_interrupt: Callable[[BaseException], None] = lambda _error: None
    interruption: str = ""

    def counts(self) -> dict[str, int]:
        """Return the value of each plug-in counter and the `uses`, including all zeros."""
        return {name: counter.count or 0 for name, counter in self.counters.items()} | self.uses

    def report_counts_to(self, on_event: Callable[[str, int], None]) -> None:
        """From now on, call `on_event(name, count)` whenever a plug-in adds to an event counter."""
        for name, counter in self.counters.items():
            counter.on_add = partial(on_event, name)

    def make_player(self, slot: int, rng: random.Random, workload: WorkloadSection) -> Behavior:
        """Create the player of node `slot`. The workload's behaviors are assigned in turn."""
        return self.behaviors[workload.players[slot % len(workload.players)]](slot, rng, workload)

    def validate(self, scenario: Scenario) -> Iterator[tuple[str, str]]:
        """Yield (key path, error message) for each name in `scenario` that is not registered."""
        for index, entry in enumerate(scenario.byzantine):
            path = f"$.byzantine[{index}].strategy"
            yield from _find_unknown(path, entry.strategies, self.strategies)
        yield from _find_unknown("$.workload.players", scenario.workload.players, self.behaviors)
        yield from _find_unknown("$.swarm.players", scenario.swarm.players, self.behaviors)
        events = {**EVENTS, **dict.fromkeys(CLICKS), **self.counters}
        for index, fault in enumerate(scenario.fault):
            yield from _find_unknown(
                f"$.fault[{index}].on", (fault.on,) if fault.on else (), events
            )
        counters = {**COUNTERS, **self.counters}
        yield from _find_unknown("$.expect.counters", scenario.expect.counters, counters)


def _find_unknown(
    path: str, names: tuple[str, ...], known: Mapping[str, object]
) -> Iterator[tuple[str, str]]:
    for name in names:
        if name not in known:
            choices = ", ".join(sorted(known))
            yield path, f"{name!r} is not one of {choices}; load your own with --plugin FILE"
