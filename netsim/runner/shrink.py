"""Shrink a failing run to fewer faults, nodes and seconds that violate the same rule.

Shrinking starts from a scenario in which every fault is listed explicitly, so any subset of them is
another scenario. Because removing a fault changes the timing of all later events, each candidate is
tried with several seeds.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from netsim.model.distributions import Duration, DurationDistribution
from netsim.model.interrupts import ResultInterrupt, ignore_repeats, restoring_handler
from netsim.runner.artifacts import save_shrunk
from netsim.runner.simulate import make_token, simulate
from netsim.scenario.counters import unused_classes
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import (
    AnyFault,
    Cheat,
    ClocksSection,
    ExpectSection,
    LinkSection,
    Scenario,
    ScenarioError,
    to_dict,
    with_table_size,
)
from netsim.scenario.toml_format import format_scenario
from netsim.tiers.outcome import Outcome
from node.views.wording import plural

SEEDS_PER_CANDIDATE = 5
RUNS_MAX = 400
"""Default limit on trial runs. At the limit, the smallest failing run so far is returned."""


class Shrunk(Struct, frozen=True):
    """The smallest failing run that `shrink` has found.

    Attributes:
        scenario: Its scenario, which lists every fault.
        seed: Its seed, which may differ from the original one.
        outcome: Its outcome, which violates the same rule as the original run.
        runs: The number of trial runs.
        file: The scenario file that was written, or None.
    """

    scenario: Scenario
    seed: int
    outcome: Outcome
    runs: int
    file: Path | None


@dataclass(slots=True)
class Shrinker:
    """A search for runs that violate `rule`.

    `scenario`, `seed` and `outcome` are those of the smallest such run so far. `runs` counts the
    trial runs, of which there are at most `runs_max`.
    """

    rule: str
    scenario: Scenario
    seed: int
    outcome: Outcome
    runs_max: int
    on_progress: Callable[[str], None]
    runs: int = 0

    def try_candidate(self, scenario: Scenario) -> bool:
        """Return True if the scenario violates the same rule with one of several seeds.

        In that case it also becomes the best result so far.
        """
        try:
            parse_scenario(format_scenario(scenario))
        except ScenarioError:
            return False
        attempts = min(SEEDS_PER_CANDIDATE, self.runs_max - self.runs)
        for seed in range(self.seed, self.seed + attempts):
            self.runs += 1
            outcome, _ = simulate(scenario, seed)
            if any(violation.rule == self.rule for violation in outcome.violations):
                self.scenario, self.seed, self.outcome = scenario, seed, outcome
                self.on_progress(
                    f"{plural(len(scenario.fault), 'fault')}, "
                    f"{plural(len(scenario.byzantine), 'Byzantine node')}, "
                    f"{plural(scenario.nodes.count, 'node')}, {scenario.duration}"
                )
                return True
        return False


@restoring_handler()
def shrink(
    scenario: Scenario,
    seed: int,
    *,
    runs_max: int = RUNS_MAX,
    on_progress: Callable[[str], None] = lambda _text: None,
    out: Path | None = None,
) -> Shrunk | None:
    """Search for a smaller run that violates the same rule. Return None if the run passes.

    `netsim.shrink` describes the arguments.

    Raises:
        ResultInterrupt: The tester has stopped the search. It has the smallest run so far.
    """
    resolved = resolve(scenario, seed)
    outcome, _ = simulate(resolved, seed)
    if not outcome.violations:
        return None
    search = Shrinker(outcome.violations[0].rule, resolved, seed, outcome, runs_max, on_progress)
    interruption = ""
    try:
        _minimize(search)
    except KeyboardInterrupt as error:
        interruption = str(error) or "interrupted"
    ignore_repeats()
    seed, outcome = search.seed, search.outcome
    expect = _met_expectations(search.scenario.expect, outcome)
    smallest = replace(search.scenario, seed=seed, expect=expect)
    outcome = replace(outcome, token=make_token(smallest, seed, outcome.digest))
    file = save_shrunk(out, smallest, outcome) if out else None
    shrunk = Shrunk(smallest, seed, outcome, search.runs, file)
    if interruption:
        raise ResultInterrupt(interruption, shrunk)
    return shrunk


def _minimize(search: Shrinker) -> None:
    # Nothing after the violation can have caused it.
    search.try_candidate(_truncate(search.scenario, search.outcome.violations[0].at_ms))
    _reduce(search, "fault")
    _reduce(search, "operation")
    for simplify in _SIMPLIFICATIONS:
        while search.runs < search.runs_max and any(
            map(search.try_candidate, simplify(search.scenario))
        ):
            continue
    _reduce(search, "fault")
    _reduce(search, "operation")


def _met_expectations(expect: ExpectSection, outcome: Outcome) -> ExpectSection:
    """Lower the coverage that a scenario demands (`expect`) to what the shrunk run reached.

    Otherwise the smaller scenario would fail for too few bets or rolls even after the bug is fixed.
    """
    counters = outcome.counters
    return ExpectSection(
        bets=min(expect.bets, counters.get("bets_settled", 0)),
        rolls=min(expect.rolls, counters.get("rolls", 0)),
        counters=tuple(name for name in expect.counters if counters.get(name)),
        plugins_used=expect.plugins_used and not unused_classes(counters),
    )


def _reduce(search: Shrinker, section: str) -> None:
    """Remove as many entries of a scenario section as possible by delta debugging (ddmin)."""
    parts = 2
    while search.runs < search.runs_max and (entries := getattr(search.scenario, section)):
        size = max(len(entries) // parts, 1)
        for start in range(0, len(entries), size):
            fewer = (*entries[:start], *entries[start + size :])
            if search.try_candidate(replace(search.scenario, **{section: fewer})):
                parts = max(parts - 1, 2)
                break
        else:
            if size == 1:
                return
            parts = min(parts * 2, len(entries))


def _with_fault(scenario: Scenario, index: int, fault: AnyFault) -> Scenario:
    return replace(scenario, fault=(*scenario.fault[:index], fault, *scenario.fault[index + 1 :]))


def _truncate(scenario: Scenario, end_ms: int) -> Scenario:
    """Return the scenario without any faults and operations after `end_ms`."""
    end = Duration(end_ms * 1_000)
    faults = tuple(fault for fault in scenario.fault if fault.at.first_us <= end.us)
    operations = tuple(operation for operation in scenario.operation if operation.at.ms <= end_ms)
    scenario = replace(scenario, fault=faults, operation=operations)
    if end_ms >= scenario.heals_at.ms:
        return scenario
    return replace(scenario, duration=end, liveness=replace(scenario.liveness, at=None))


def _fewer_byzantine_nodes(scenario: Scenario) -> Iterator[Scenario]:
    for index in range(len(scenario.byzantine)):
        rest = (*scenario.byzantine[:index], *scenario.byzantine[index + 1 :])
        yield replace(scenario, byzantine=rest)


def _fewer_guests(scenario: Scenario) -> Iterator[Scenario]:
    guests = scenario.table.guests
    for index in range(len(guests)):
        rest = (*guests[:index], *guests[index + 1 :])
        yield _drop_spare_behaviors(replace(scenario, table=replace(scenario.table, guests=rest)))


def _fewer_whims(scenario: Scenario) -> Iterator[Scenario]:
    """Yield variants without either half of the whims, and then without each one."""
    whims = scenario.workload.whims
    halves = (whims[: len(whims) // 2], whims[len(whims) // 2 :]) if len(whims) > 2 else ()
    for rest in (*halves, *(whims[:index] + whims[index + 1 :] for index in range(len(whims)))):
        yield replace(scenario, workload=replace(scenario.workload, whims=rest))


def _fewer_tables(scenario: Scenario) -> Iterator[Scenario]:
    if scenario.table_count > 1:
        nodes = replace(scenario.nodes, count=scenario.table_size, table_size=scenario.table_size)
        for table in range(scenario.table_count):
            yield replace(
                scenario,
                nodes=nodes,
                fault=tuple(
                    replace(entry, tables=()) for entry in scenario.fault if table in entry.tables
                ),
                byzantine=tuple(
                    replace(entry, tables=())
                    for entry in scenario.byzantine
                    if table in entry.tables
                ),
            )


def _fewer_nodes(scenario: Scenario) -> Iterator[Scenario]:
    if scenario.table_count == 1 and scenario.table_size > 1:
        size = scenario.table_size - 1
        table = replace(scenario.table, guests=tuple(host % size for host in scenario.table.guests))
        yield _drop_spare_behaviors(with_table_size(replace(scenario, table=table), size))


def _drop_spare_behaviors(scenario: Scenario) -> Scenario:
    """Shorten the list of player behaviors (`workload.players`) to the number of players.

    A scenario with more behaviors than players would be invalid.
    """
    players = scenario.workload.players[: scenario.player_count]
    return replace(scenario, workload=replace(scenario.workload, players=players))


def _narrower_cheats(scenario: Scenario) -> Iterator[Scenario]:
    """Yield variants of `scenario` in which one Byzantine fault (`Cheat`) is narrowed.

    In each variant, that fault applies to only half of its peers, or half of its kinds of frame.
    """
    for index, fault in enumerate(scenario.fault):
        for key in ("frames", "peers") if isinstance(fault, Cheat) else ():
            items = getattr(fault, key, ())
            if isinstance(items, tuple) and (middle := len(items) // 2):
                for half in (items[:middle], items[middle:]):
                    yield _with_fault(scenario, index, replace(fault, **{key: half}))


def _simpler_network(scenario: Scenario) -> Iterator[Scenario]:
    """Yield variants with one link or clock setting replaced by a benign value."""
    link = scenario.link
    for name in to_dict(link):
        default = getattr(LinkSection(), name)
        if name != "latency" and getattr(link, name) != default:
            yield replace(scenario, link=replace(link, **{name: default}))
    if link.latency != DurationDistribution("10ms"):
        yield replace(scenario, link=replace(link, latency=DurationDistribution("10ms")))
    if scenario.clocks != ClocksSection():
        yield replace(scenario, clocks=ClocksSection())


def _shorter_durations(scenario: Scenario) -> Iterator[Scenario]:
    """Yield variants in which one fault, or the whole run, lasts half as long."""
    for index, fault in enumerate(scenario.fault):
        half_us = fault.duration.mean_us // 2 // 1_000 * 1_000
        if half_us >= 20_000:
            shorter = replace(fault, duration=DurationDistribution(str(Duration(half_us))))
            yield _with_fault(scenario, index, shorter)
    if (half_ms := scenario.duration.ms // 2) >= 1_000 and scenario.liveness.at is None:
        yield _truncate(scenario, half_ms)


_SIMPLIFICATIONS = (
    _fewer_tables,
    _fewer_byzantine_nodes,
    _fewer_guests,
    _fewer_nodes,
    _fewer_whims,
    _narrower_cheats,
    _simpler_network,
    _shorter_durations,
)
