"""Resolve a scenario with a seed: fix every fault's time, duration and target nodes.

Each table and each fault has its own random generator, so that the draws for one fault do not
depend on the draws for another.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import get_args

import msgspec
from msgspec.structs import asdict, replace

from netsim.model.distributions import DURATION_US_MAX, Duration, DurationDistribution, Window
from netsim.scenario import schema as s
from netsim.scenario.cheats import Tactic
from netsim.scenario.targets import FRAME_KINDS

CRASH_EFFECTS_MAX = 8
"""Bound on the random number of effects that a node performs before a `crash` fault stops it.

An effect is an output of the node, such as a disk write or a sent message. They are counted from
the start of the fault.
"""
TACTIC_SHARE = 0.6
"""The probability that a seed gives the attacker of a `phone-flood` each tactic."""

_SWARM_DRAW_ORDER: tuple[type[s.Fault], ...] = (
    s.BlackHole, s.ClockStep, s.Clog, s.Crash, s.Departure, s.DiskFull, s.LyingDisk,
    s.MisdirectedWrite, s.NewMember, s.Partition, s.Pause, s.Reset, s.Restore, s.BitRot, s.SlowHost,
    s.LatencySpike, s.Throttle, s.VersionChange, s.DegradedLinks, s.Wipe, s.FollowerFlood,
    s.Removal, s.GameEnd, s.DegradedRelay, s.RelayDown, s.RelayDisconnect, s.FaultyLeader,
    s.Distance, s.HonestRestore, s.OmitFrames, s.DelayFrames, s.ReplayFrames, s.Lie, s.RefuseLinks,
    s.Meddle, s.Censor, s.FaultyForwarder, s.PhoneFlood, s.ClosedLid, s.PhoneOffline,
    s.PhoneReload, s.Distraction, s.GateCrasher, s.FaultyFounder, s.FormerHouse, s.LostComputer,
    s.LostGuest, s.Accomplices, s.LongSleep, s.AllQuit, s.PhoneReset,
)  # fmt: skip
"""Order in which swarm testing draws, for each kind of fault, whether a seed omits it.

Another order would change the run of every seed. Append new kinds at the end.
"""
_SWARM_SEED_LABELS: Mapping[type[s.Fault], str] = {
    s.BlackHole: "BlackHole",
    s.MisdirectedWrite: "Misdirected",
    s.VersionChange: "Version",
    s.Accomplices: "Accomplices",
    s.LongSleep: "LongSleep",
    s.AllQuit: "AllQuit",
    s.PhoneReset: "PhoneReset",
}
"""Seed labels of the fault kinds that have their own random generator in swarm testing.

Swarm testing decides at random which fault kinds to omit from a run. For each kind listed here, it
uses a separate generator, seeded from the run's seed and the label. Adding one of these kinds to a
scenario therefore does not change what a seed draws for the other kinds.
"""


class FaultRequest(msgspec.Struct, frozen=True):
    """What one `[[fault]]` or `[[byzantine]]` entry asks for at one table.

    Attributes:
        name: The entry's label in messages, such as `fault 2 (restore)`. The number is its position
            in the file, counted from 1.
        table: The index of the table.
        nodes: The nodes that the fault must affect, or the nodes that must attack.
        is_optional: True if a seed may leave the entry out, so a run need not carry it out.
        indexes: The positions of its repetitions in the resolved scenario; None for an attack.
    """

    name: str
    table: int
    nodes: Sequence[int]
    is_optional: bool
    indexes: list[int | None] = msgspec.field(default_factory=list)


def resolve(scenario: s.Scenario, seed: int) -> s.Scenario:
    """Return the scenario with all random choices made for `seed`.

    In the result, each fault occurs exactly once, at a fixed time or event, and on fixed nodes or
    on a role.
    """
    return resolve_requests(scenario, seed)[0]


def resolve_requests(written: s.Scenario, seed: int) -> tuple[s.Scenario, list[FaultRequest]]:
    """Return the result of `resolve`, and a `FaultRequest` for each fault and attack at each table.

    Entries that the `[swarm]` section omits for this seed have no request.

    Raises:
        ScenarioError: The seed has more than `FAULTS_MAX` faults.
    """
    scenario = _apply_swarm(written, seed)
    kept = {type(fault) for fault in scenario.fault}
    numbers = [number for number, fault in enumerate(written.fault, 1) if type(fault) in kept]
    is_optional = bool(written.swarm.omit_fault)
    faults: list[tuple[s.AnyFault, FaultRequest]] = []
    byzantine: list[s.Byzantine] = []
    requests: list[FaultRequest] = []
    for table in range(scenario.table_count):
        rng = random.Random(f"damage {seed} {table}")
        adversaries = _choose_byzantine(scenario, table, rng, requests)
        byzantine += adversaries
        attackers = [entry.nodes[0] for entry in adversaries]
        pool = _choose_faulty_hosts(scenario, attackers, rng)
        honest = [node for node in range(scenario.table_size) if node not in attackers]
        for index, fault in enumerate(scenario.fault):
            if fault.tables and table not in fault.tables:
                continue
            fault_rng = random.Random(f"fault {seed} {table} {index}")
            candidates: Sequence[int] = range(scenario.table_size)
            if fault.counts_as_faulty:
                candidates = pool
            elif fault.spares_byzantine:
                candidates = honest
            name = f"fault {numbers[index]} ({fault.tag})"
            nodes = () if getattr(fault, "swizzle", False) else s.listed_nodes(fault)
            may_lack = is_optional or (isinstance(fault, s.Accomplices) and fault.probability < 1)
            requests.append(request := FaultRequest(name, table, nodes, may_lack))
            at_table = replace(fault, tables=(table,))
            for repetition in _resolve_repetitions(scenario, at_table, fault_rng, candidates):
                # A part of a shifting partition or a swizzled clog may start after the end.
                if repetition.at.first_us <= scenario.duration.us:
                    faults.append((repetition, request))
                if len(faults) > s.FAULTS_MAX:
                    raise s.ScenarioError(
                        f"{scenario.name} seed {seed}: its faults exceed the limit of "
                        f"{s.FAULTS_MAX:,}; use fewer entries or tables, or a longer `every`"
                    )
    faults.sort(key=lambda pair: (pair[0].at.first_us, pair[0].tables))
    for index, (_, request) in enumerate(faults):
        request.indexes.append(index)
    liveness = scenario.liveness
    if liveness.cheaters == "random":
        cheaters = random.Random(f"cheaters {seed}").choice(("continue", "silent"))
        liveness = replace(liveness, cheaters=cheaters)
    resolved = replace(
        scenario,
        liveness=liveness,
        fault=tuple(fault for fault, _ in faults),
        byzantine=tuple(byzantine),
        swarm=s.SwarmSection(),
    )
    return resolved, requests


def _apply_swarm(scenario: s.Scenario, seed: int) -> s.Scenario:
    """Apply the `[swarm]` section: draw the table size, the speeds, the faults and the links."""
    swarm, rng = scenario.swarm, random.Random(f"swarm {seed}")
    if swarm == s.SwarmSection():
        return scenario
    if swarm.table_sizes:
        scenario = s.with_table_size(scenario, rng.choice(swarm.table_sizes))
    scenario = _draw_table(scenario, seed)
    whims_rng = random.Random(f"swarm {seed} whims")
    whims = tuple(each for each in scenario.workload.whims if whims_rng.random() >= swarm.omit_whim)
    scenario = replace(scenario, workload=replace(scenario.workload, whims=whims))
    if swarm.players:
        players = (random.Random(f"swarm {seed} players").choice(swarm.players),)
        scenario = replace(scenario, workload=replace(scenario.workload, players=players))
    if swarm.speeds:
        speeds_rng = random.Random(f"swarm {seed} speeds")
        hosts = range(scenario.table_size + scenario.nodes.newcomers)
        speeds = tuple(speeds_rng.choice(swarm.speeds) for _ in hosts)
        scenario = replace(scenario, nodes=replace(scenario.nodes, speeds=speeds))
    limits_rng, limits = random.Random(f"swarm {seed} limits"), asdict(scenario.limits)
    kept = {key: value for key, value in limits.items() if limits_rng.random() >= swarm.omit_limit}
    scenario = replace(scenario, limits=s.LimitsSection(**kept))
    kinds = sorted({type(fault) for fault in scenario.fault}, key=_SWARM_DRAW_ORDER.index)
    rngs = {
        kind: random.Random(f"swarm {seed} {label}") for kind, label in _SWARM_SEED_LABELS.items()
    }
    omitted = {kind for kind in kinds if rngs.get(kind, rng).random() < swarm.omit_fault}
    faults = tuple(fault for fault in scenario.fault if type(fault) not in omitted)
    if swarm.fault_mixes and (mix := rng.choice(swarm.fault_mixes)):
        faults = tuple(fault for fault in scenario.fault if fault.tag in mix)
    scenario = replace(scenario, fault=faults, link=_draw_link_settings(scenario.link, swarm, rng))
    if rng.random() < swarm.omit_byzantine:
        down = 0 if scenario.phone_flood else rng.choice((0, scenario.f))
        liveness = replace(scenario.liveness, down=down)
        faults = tuple(fault for fault in faults if not isinstance(fault, s.Cheat))
        scenario = replace(scenario, fault=faults, byzantine=(), liveness=liveness)
    if swarm.byzantine_counts and scenario.byzantine:
        drawn = scenario.resolve_count(rng.choice(swarm.byzantine_counts))
        count = min(drawn, scenario.faulty_max // len(scenario.byzantine))
        entries = tuple(replace(entry, count=count) for entry in scenario.byzantine)
        scenario = replace(scenario, byzantine=entries)
    if scenario.nodes.newcomers and rng.random() < swarm.guests:
        scenario = replace(
            scenario,
            table=replace(scenario.table, guests=(0,) * scenario.nodes.newcomers),
            nodes=replace(scenario.nodes, newcomers=0),
            fault=tuple(fault for fault in faults if not isinstance(fault, s.NewMember)),
        )
    return scenario


def _draw_table(scenario: s.Scenario, seed: int) -> s.Scenario:
    """Draw the guests, whether the computers are unattended servers, and the rules."""
    swarm, rng = scenario.swarm, random.Random(f"swarm {seed} table")
    if swarm.guest_counts:
        guests = range(rng.choice(swarm.guest_counts))
        hosts = (rng.choice((0, rng.randrange(scenario.table_size))) for _ in guests)
        scenario = replace(scenario, table=replace(scenario.table, guests=tuple(hosts)))
    if count := random.Random(f"swarm {seed} servers").choice(swarm.server_counts or (0,)):
        scenario = s.as_servers(scenario, count)
    return s.with_rules(scenario, [*map(rng.choice, swarm.rules)])


def _draw_link_settings(
    link: s.LinkSection, swarm: s.SwarmSection, rng: random.Random
) -> s.LinkSection:
    settings: dict[str, object] = {}
    for name in ("loss", "duplication", "replay", "reorder", "corruption"):
        low, high = getattr(swarm, name)
        if high:
            settings[name] = round(low + (high - low) * rng.random(), 4)
    if swarm.latency:
        settings["latency"] = rng.choice(swarm.latency)
    return replace(link, **settings)


def _choose_byzantine(
    scenario: s.Scenario, table: int, rng: random.Random, requests: list[FaultRequest]
) -> list[s.Byzantine]:
    """Choose a table's Byzantine hosts and their strategies, and return one entry per host.

    For each attack that the scenario asks for at this table, append a `FaultRequest` to `requests`.
    """
    n = scenario.table_size
    assigned: dict[int, None] = {}
    entries: list[s.Byzantine] = []
    for number, entry in enumerate(scenario.byzantine, 1):
        if entry.tables and table not in entry.tables:
            continue
        # A flood is about what happens to the honest phones, and a cheater's would not play.
        spared = scenario.table.guests if scenario.phone_flood else ()
        free = [node for node in range(n) if node not in assigned and node not in spared]
        allowed = max(scenario.faulty_max - len(assigned), 0)  # A drawn table may allow none.
        count = min(scenario.resolve_count(entry.count), len(free), allowed)
        nodes: Sequence[int] = entry.nodes or sorted(rng.sample(free, count))
        assigned.update(dict.fromkeys(nodes))
        strategies = entry.strategies
        drawn = [rng.choice(strategies) for _ in nodes]
        entries += [
            s.Byzantine(strategy=strategy, nodes=(node,), tables=(table,))
            for node, strategy in zip(nodes, drawn, strict=True)
        ]
        name = f"attack {number} ({', '.join(dict.fromkeys(drawn or strategies))})"
        is_optional = len(strategies) > 1 or scenario.swarm.omits_entries
        requests.append(FaultRequest(name, table, nodes, is_optional, [None] if nodes else []))
    return entries


def _choose_faulty_hosts(
    scenario: s.Scenario, adversaries: Sequence[int], rng: random.Random
) -> Sequence[int]:
    """Return the hosts that may suffer disk faults without exceeding the faulty-host limit."""
    allowance = scenario.faulty_max - len(adversaries)
    explicit = s.damaged_nodes(scenario.fault)
    pool = [node for node in dict.fromkeys(explicit) if node not in adversaries][:allowance]
    free = [
        node for node in range(scenario.table_size) if node not in adversaries and node not in pool
    ]
    rng.shuffle(free)
    return (*pool, *free[: max(allowance - len(pool), 0)])


def _resolve_repetitions(
    scenario: s.Scenario, fault: s.AnyFault, rng: random.Random, candidates: Sequence[int]
) -> Iterator[s.AnyFault]:
    """Yield each repetition of a fault, with a random node or peers drawn from `candidates`."""
    end_us = scenario.heals_at.us
    until_us = min(fault.until.us if fault.until is not None else end_us, end_us)
    at_us = fault.at.draw(rng)
    while at_us <= until_us:
        yield from _resolve_occurrence(scenario, fault, at_us, rng, candidates)
        if fault.every is None:
            return
        at_us += max(fault.every.draw(rng), 1_000)


def _resolve_occurrence(
    scenario: s.Scenario,
    fault: s.AnyFault,
    at_us: int,
    rng: random.Random,
    candidates: Sequence[int],
) -> Iterator[s.AnyFault]:
    at_us -= at_us % 1_000
    duration = _draw_constant(fault.duration, rng)
    resolved = replace(fault, at=Window(at_us, at_us), duration=duration, every=None, until=None)
    if fault.on:
        resolved = replace(resolved, after=_draw_constant(fault.after, rng))
    n = scenario.table_size
    if isinstance(resolved, s.Partition):
        yield from _resolve_partition(resolved, n, rng)
        return
    nodes: s.Nodes | None = getattr(resolved, "nodes", None)
    if nodes == "all":
        resolved = msgspec.structs.replace(resolved, nodes=tuple(range(n)))
    elif nodes == "random":
        if not candidates:
            return
        resolved = msgspec.structs.replace(resolved, nodes=(rng.choice(candidates),))
    if isinstance(resolved, s.PhoneFault) and resolved.guests == "random":
        if not scenario.table.guests:
            return
        resolved = replace(resolved, guests=(rng.randrange(len(scenario.table.guests)),))
    if isinstance(resolved, s.Crash) and resolved.effects < 0:
        is_exact = fault.every is None and fault.at.first_us == fault.at.last_us
        if fault.on:
            is_exact = resolved.after.mean_us == fault.after.mean_us
        resolved = replace(resolved, effects=0 if is_exact else rng.randrange(CRASH_EFFECTS_MAX))
    if isinstance(resolved, s.Clog) and resolved.swizzle:
        yield from _resolve_swizzle(resolved, n, rng)
        return
    if isinstance(resolved, s.Cheat) and resolved.peers in {"one", "some"}:
        resolved = replace(resolved, peers=_draw_items(resolved.peers, candidates, rng))
    if isinstance(resolved, s.FrameCheat) and resolved.frames in {"one", "some"}:
        resolved = replace(resolved, frames=_draw_items(resolved.frames, FRAME_KINDS, rng))
    if isinstance(resolved, s.Distance | s.DelayFrames):
        resolved = replace(resolved, delay=_draw_constant(resolved.delay, rng))
    if isinstance(resolved, s.HonestRestore):
        resolved = replace(resolved, age=_draw_constant(resolved.age, rng))
    if isinstance(resolved, s.Accomplices):
        if rng.random() >= resolved.probability:
            return
        resolved = replace(resolved, probability=1.0)
    if isinstance(resolved, s.PhoneFlood):
        resolved = _resolve_phone_flood(resolved, rng)
    yield resolved


def _resolve_phone_flood(flood: s.PhoneFlood, rng: random.Random) -> s.PhoneFlood:
    tactics = flood.tactics
    if tactics == "some":
        tactics = tuple(each for each in get_args(Tactic) if rng.random() < TACTIC_SHARE)
    phones, actions = rng.choice(flood.phones), rng.choice(flood.actions)
    return replace(flood, phones=(phones,), actions=(actions,), tactics=tactics)


def _draw_constant(distribution: DurationDistribution, rng: random.Random) -> DurationDistribution:
    """Draw a duration in whole milliseconds, and return the distribution that always yields it."""
    return _constant(min(max(distribution.draw(rng), 0), DURATION_US_MAX))


def _constant(length_us: int) -> DurationDistribution:
    return DurationDistribution(str(Duration(length_us - length_us % 1_000)))


def _part_of[Kind: s.Fault](fault: Kind, offset_us: int, length_us: int) -> Kind:
    """Return a copy of a resolved fault that starts `offset_us` later and lasts `length_us`."""
    fault = replace(fault, duration=_constant(length_us))
    if fault.on:
        return replace(fault, after=_constant(fault.after.mean_us + offset_us))
    start_us = fault.at.first_us + offset_us - offset_us % 1_000
    return replace(fault, at=Window(start_us, start_us))


def _draw_items[Item](
    amount: object, items: Sequence[Item], rng: random.Random
) -> tuple[Item, ...]:
    """Draw one of `items` if `amount` is "one", and otherwise a nonempty subset of random size."""
    count = 1 if amount == "one" else rng.randint(1, max(len(items), 1))
    chosen = rng.sample(items, min(count, len(items)))
    return tuple(item for item in items if item in chosen)


def _resolve_partition(fault: s.Partition, n: int, rng: random.Random) -> Iterator[s.AnyFault]:
    """Yield a partition with concrete groups and times, or several in a row if `shifts` is set."""
    parts, length_us = fault.shifts + 1, fault.duration.mean_us
    for part in range(parts if n > 1 or fault.nodes else 0):
        groups = fault.groups
        if not (groups or fault.nodes) or part:
            groups = _split_hosts(fault.split, n, rng)
        timed = _part_of(fault, length_us * part // parts, length_us // parts)
        yield replace(timed, groups=groups, split="random", shifts=0)


def _split_hosts(mode: str, n: int, rng: random.Random) -> tuple[tuple[int, ...], ...]:
    """Split hosts 0 to n - 1 at random into the groups of a partition."""
    hosts = list(range(n))
    rng.shuffle(hosts)
    match mode:
        case "half":
            cuts = [n // 2]
        case "one":
            cuts = [1]
        case "three":
            cuts = [n // 3, 2 * n // 3]
        case _:
            cuts = [rng.randrange(1, n)] if n > 1 else []
    ends = [0, *cuts, n]
    groups = (tuple(sorted(hosts[a:b])) for a, b in pairwise(ends))
    return tuple(group for group in groups if group)


def _resolve_swizzle(fault: s.Clog, n: int, rng: random.Random) -> Iterator[s.AnyFault]:
    """Split a `Clog` fault, which holds back traffic, into faults that each affect one node.

    The nodes are a random, nonempty subset of all `n`. Their faults start one by one, and end in an
    independent random order.
    """
    length_us = fault.duration.mean_us
    nodes = rng.sample(range(n), rng.randrange(1, n + 1))
    offsets_us = sorted(rng.randrange(length_us // 2 + 1) for _ in nodes)
    for node, offset_us in zip(nodes, offsets_us, strict=True):
        end_us = length_us // 2 + rng.randrange(length_us // 2 + 1)
        timed = _part_of(fault, offset_us, max(end_us - offset_us, 1_000))
        yield replace(timed, nodes=(node,), swizzle=False)
