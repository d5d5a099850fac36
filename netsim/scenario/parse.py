"""Strict parsing and validation of scenario files.

Unknown keys, invalid values and too many faulty hosts are rejected with the line number and the
reason.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, product
from math import prod
from typing import Any, get_args

import msgspec

from netsim.model.distributions import (
    Duration,
    DurationDistribution,
    Window,
    parse_duration,
)
from netsim.model.topology import CITIES
from netsim.scenario.buttons import WHIMS
from netsim.scenario.plugin_file import PluginFile
from netsim.scenario.schema import (
    DRAWN_FAULTS_MAX,
    FAULTS_MAX,
    NETWORK_FAULTS,
    NODES_MAX,
    OWNER_FAULTS,
    PROCESS_DURATION_US_MAX,
    PROCESS_NODES_MAX,
    RULE_SETS_MAX,
    SCENARIO_CHARS_MAX,
    SCRIPTED,
    TABLE_MAX,
    Accomplices,
    AllQuit,
    BlackHole,
    Button,
    Cheat,
    ClocksSection,
    ClockStep,
    Clog,
    ClosedLid,
    Crash,
    DegradedLinks,
    DegradedRelay,
    Distraction,
    Fault,
    FaultyForwarder,
    FaultyFounder,
    FaultyLeader,
    FollowerFlood,
    FormerHouse,
    FrameCheat,
    GameEnd,
    GateCrasher,
    HonestRestore,
    LatencySpike,
    LimitsSection,
    LongSleep,
    LostComputer,
    NewMember,
    NodesSection,
    Partition,
    Pause,
    PhoneFault,
    PhoneFlood,
    RelayFault,
    RelaysSection,
    Removal,
    Reset,
    Scenario,
    ScenarioError,
    SlowHost,
    TableSection,
    Throttle,
    Tier,
    VersionChange,
    Wipe,
    WorkloadSection,
    as_servers,
    listed_nodes,
    role_of,
    with_rules,
    with_table_size,
)
from netsim.scenario.targets import FRAME_KINDS, NODE_TIER_EVENTS, NODE_TIER_ROLES
from netsim.scenario.toml_errors import explain_validation_error, format_error
from node.errors import OperatorError
from node.game.params import GUESTS_MAX, GameParams, JoinRule
from node.game.registry import validate_params
from node.group.autopilot.abandonment import has_end
from node.replica.genesis import MEMBERS_MAX
from node.storage.toml import parse_toml


def _decode_hook(target_type: type, value: Any) -> Any:  # noqa: ANN401  (the library's signature)
    if target_type is PluginFile:
        return PluginFile(str(value))
    if not isinstance(value, str):
        raise ValueError(f"{value!r} is not a string such as '20ms'")  # noqa: TRY004
    if target_type in {Duration, DurationDistribution} and "-" in value:
        raise ValueError(f"{value!r} is negative")
    if issubclass(target_type, Duration):
        return target_type(parse_duration(value))
    return (
        target_type(value) if issubclass(target_type, DurationDistribution) else Window.parse(value)
    )


def parse_scenario(text: str, source: str = "scenario") -> Scenario:
    """Parse and validate a scenario in TOML. `source` names the text in error messages.

    The names of strategies, behaviors, counters and events depend on plug-ins, so `netsim.api`
    checks them.

    Raises:
        ScenarioError: The scenario is invalid. The message gives the line and the reason.
    """
    if len(text) > SCENARIO_CHARS_MAX:
        raise ScenarioError(f"{source}: longer than the limit of {SCENARIO_CHARS_MAX:,} characters")
    try:
        data = parse_toml(text)
    except ValueError as error:
        raise ScenarioError(f"{source}: {error}") from None
    try:
        scenario = msgspec.convert(data, Scenario, dec_hook=_decode_hook)
    except msgspec.ValidationError as error:
        path, reason = explain_validation_error(error, data, Scenario)
        raise ScenarioError(format_error(text, source, path, reason)) from None
    for path, reason in chain(validate_scenario(scenario), _validate_presence(scenario, data)):
        raise ScenarioError(format_error(text, source, path, reason))
    return scenario


# Validation.


def validate_scenario(scenario: Scenario) -> Iterator[tuple[str, str]]:
    """Yield (key path, error message) for each reason why a scenario cannot be run."""
    table_size, count = scenario.table_size, scenario.nodes.count
    if count % table_size:
        yield "$.nodes.count", f"{count} nodes cannot be divided into tables of {table_size}"
    if table_size > TABLE_MAX:
        yield "$.nodes.count", f"table size {table_size} exceeds the limit of {TABLE_MAX}"
    if (faulty := scenario.faulty_max) > table_size:
        yield "$.nodes.faulty", f"{faulty} faulty hosts exceed the table size of {table_size}"
    for index, city in enumerate(scenario.topology.cities):
        if city not in CITIES:
            yield f"$.topology.cities[{index}]", f"{city!r} is not one of {', '.join(CITIES)}"
    if scenario.topology.kind == "cities" and not scenario.topology.cities:
        yield "$.topology.kind", "topology cities needs a list of cities"
    for path, duration in (
        ("$.workload.think", scenario.workload.think),
        ("$.liveness.within", scenario.liveness.within),
    ):
        if not duration.ms:
            yield path, f"{duration} is less than a millisecond"
    for name in ("loss", "duplication", "replay", "reorder", "corruption"):
        minimum, maximum = getattr(scenario.swarm, name)
        if minimum > maximum:
            yield f"$.swarm.{name}", f"the minimum {minimum} is greater than the maximum {maximum}"
    for key, entries in (("omit_fault", scenario.fault), ("omit_byzantine", scenario.byzantine)):
        if entries and getattr(scenario.swarm, key) == 1:
            yield f"$.swarm.{key}", "every seed would omit these entries; use a value below 1"
    optional = {fault.tag for fault in scenario.fault if scenario.swarm.omit_fault}
    for mix in scenario.swarm.fault_mixes:
        if not optional.issuperset(mix):
            yield "$.swarm.fault_mixes", f"{list(mix)} needs omit_fault, and faults of these kinds"
    yield from _validate_time("$.liveness.at", scenario.heals_at, scenario.duration)
    for index, operation in enumerate(scenario.operation):
        yield from _validate_nodes(f"$.operation[{index}].node", [operation.node], table_size)
        yield from _validate_time(f"$.operation[{index}].at", operation.at, scenario.duration)
    yield from _validate_table(scenario)
    yield from _validate_drawn_tables(scenario)
    yield from _validate_players(scenario)
    yield from _validate_relays(scenario)
    yield from _validate_tier(scenario)
    yield from _validate_faults(scenario)
    yield from _validate_faulty_hosts(scenario)
    for size in dict.fromkeys(scenario.swarm.table_sizes):
        for path, reason in _validate_drawn_size(with_table_size(scenario, size)):
            yield path, f"{reason}, if the swarm draws table size {size}"
    for size in filter(None, dict.fromkeys(scenario.swarm.server_counts)):
        servers = as_servers(scenario, size)
        for rules in product(*map(dict.fromkeys, scenario.swarm.rules)):
            for path, reason in _validate_table(with_rules(servers, rules)):
                yield path, f"{reason}, if the swarm draws servers"
        for path, reason in _validate_drawn_size(servers):
            yield path, f"{reason}, if the swarm draws {size} servers"


def _validate_presence(scenario: Scenario, data: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Check the keys for which it matters whether the file has them, even with their default."""
    for index, entry in enumerate(data.get("fault", ())):
        if "at" not in entry and not entry.get("on"):
            yield f"$.fault[{index}]", "a fault needs a time in `at`, or an event in `on`"
    if "signatures" in data and scenario.tier != "core":
        yield "$.signatures", "signatures needs tier core; complete nodes always use Ed25519"


def _validate_table(scenario: Scenario) -> Iterator[tuple[str, str]]:
    if scenario.table != TableSection() and scenario.tier == "process":
        yield "$.table", "[table] needs tier core or node, which check payouts and chips"
    try:
        params = scenario.params
    except OperatorError as error:
        yield "$.table", str(error)
        return
    yield from _validate_servers(scenario, params)
    if reason := validate_params(params, scenario.table_size):
        yield "$.table.rules", reason
    if scenario.workload.sessions > params.max_sessions:
        yield "$.workload.sessions", f"max_sessions allows only {params.max_sessions}"
    guests, newcomers = scenario.table.guests, scenario.nodes.newcomers
    yield from _validate_nodes("$.table.guests", guests, scenario.table_size)
    if guests and (newcomers or scenario.workload.kind != "play" or not params.join_rule):
        yield "$.table.guests", "guests need workload play, late arrivals, and no newcomers"
    if scenario.phone_flood and params.join_rule != JoinRule.CODE:
        yield "$.table.rules", "a phone-flood needs a table that seats anybody with the code"
    if guests and scenario.relays.only:
        yield "$.table.guests", "a relay-only node opens no port for phones"
    if scenario.table.lobby and not scenario.relays.count and {*scenario.link.nat[:1]} - {"none"}:
        yield "$.table.lobby", "without a relay, nobody can reach a lobby behind node 0's NAT"
    if scenario.table.lobby and any(rule.startswith("bank=") for rule in scenario.table.rules):
        yield "$.table.rules", "in a lobby, the bank follows from the buy-in"
    if scenario.table.lobby or scenario.workload.buttons:
        path = "$.table.lobby" if scenario.table.lobby else "$.workload.buttons"
        if scenario.tier != "node":
            yield path, "a lobby and buttons need tier node"
        if scenario.workload.sessions > 1 or not params.join_rule:
            yield path, "a lobby and buttons need one session, and late arrivals"


def _validate_drawn_tables(scenario: Scenario) -> Iterator[tuple[str, str]]:
    """Check `[table]` with the most guests, and with all rules, that `[swarm]` can draw."""
    swarm, table = scenario.swarm, scenario.table
    if prod(map(len, swarm.rules)) > RULE_SETS_MAX:
        yield "$.swarm.rules", f"these choices have more than {RULE_SETS_MAX} combinations"
        return
    drawn = []
    if swarm.guest_counts:
        table = msgspec.structs.replace(table, guests=(0,) * max(swarm.guest_counts))
        drawn.append(("guest_counts", table))
    drawn += (
        ("rules", msgspec.structs.replace(table, rules=(*table.rules, *rules)))
        for rules in product(*map(dict.fromkeys, swarm.rules))
        if rules
    )
    for key, table in drawn:
        for _, reason in _validate_table(msgspec.structs.replace(scenario, table=table)):
            yield f"$.swarm.{key}", reason


def _validate_servers(scenario: Scenario, params: GameParams) -> Iterator[tuple[str, str]]:
    table, path = scenario.table, "$.table.unattended"
    if not table.unattended:
        return
    if table.lobby or not table.guests:
        yield path, "unattended servers need guests, and open their lobby by themselves"
    if scenario.relays.count or scenario.link.nat or scenario.link.transport != "tcp":
        yield path, "unattended servers need TCP links, without relays or NAT"
    if params.join_rule != JoinRule.CODE or not has_end(params):
        yield path, "unattended servers need the rule hands or minutes, and no other join_rule"
    for index, fault in enumerate(scenario.fault):
        if isinstance(fault, OWNER_FAULTS):
            yield f"$.fault[{index}].kind", f"a {fault.tag} needs players at the computers"


def _validate_players(scenario: Scenario) -> Iterator[tuple[str, str]]:
    workload, pace = scenario.workload, scenario.liveness.pace
    if pace is not None and (scenario.tier != "node" or pace.last_us >= scenario.heals_at.us):
        yield "$.liveness.pace", "pace needs tier node, and a period that ends before healing"
    has_behaviors = workload.players != WorkloadSection().players or bool(scenario.swarm.players)
    if has_behaviors and (workload.kind != "play" or workload.roll_every.us):
        yield "$.workload.players", "player behaviors need kind play, without roll_every"
    for whim in workload.whims:
        if whim not in WHIMS:
            yield "$.workload.whims", f"{whim!r} is not one of {', '.join(WHIMS)}"
    if workload.whims and {*workload.buttons} != {*get_args(Button)}:
        yield "$.workload.whims", f"whims need the buttons {', '.join(get_args(Button))}"
    kinds = LostComputer, Accomplices, LongSleep, AllQuit
    loss = next((fault.tag for fault in scenario.fault if isinstance(fault, kinds)), None)
    if loss and not (scenario.table.unattended or {*workload.buttons} == {*get_args(Button)}):
        yield "$.workload", f"the fault {loss} needs the buttons {', '.join(get_args(Button))}"
    count = scenario.player_count
    for name in workload.players[count:]:
        if name not in workload.players[:count]:
            yield "$.workload.players", f"none of the {count} players would be {name!r}"


def _validate_relays(scenario: Scenario) -> Iterator[tuple[str, str]]:
    count = scenario.relays.count
    if not count and scenario.relays != RelaysSection():
        yield "$.relays", "these settings need a count of at least 1"
    for index, fault in enumerate(scenario.fault):
        if isinstance(fault, RelayFault) and fault.relay >= count:
            yield f"$.fault[{index}]", f"there is no relay {fault.relay}; relays.count is {count}"


def _validate_drawn_size(scenario: Scenario) -> Iterator[tuple[str, str]]:
    """Yield the path and message of each error in a scenario with a randomly drawn table size.

    `scenario` has one of the sizes that its `[swarm]` section can draw. Only the checks that depend
    on the size are repeated. The number of faulty hosts is not checked, because `resolve` limits
    it.
    """
    if (count := scenario.nodes.count) > NODES_MAX:
        yield "$.nodes.count", f"{count:,} nodes exceed the limit of {NODES_MAX:,}"
    listed = [*scenario.table.guests, *(operation.node for operation in scenario.operation)]
    listed += [node for byzantine in scenario.byzantine for node in byzantine.nodes]
    yield from _validate_nodes("$.swarm.table_sizes", listed, scenario.table_size)
    yield from _validate_players(scenario)
    yield from _validate_tier(scenario)
    yield from _validate_faults(scenario)


_PARTY_FAULTS = (
    ClosedLid, LostComputer, PhoneFault, Distraction, GateCrasher, FaultyFounder, Accomplices,
    LongSleep, AllQuit,
)  # fmt: skip
_TIER_FAULTS: Mapping[Tier, tuple[type[Fault], ...]] = {
    "node": (
        *NETWORK_FAULTS, Crash, Pause, SlowHost, ClockStep, VersionChange, RelayFault,
        FaultyLeader, FaultyForwarder, GameEnd, Removal, *_PARTY_FAULTS,
    ),
    "process": (*NETWORK_FAULTS, Crash, Pause, Wipe),
}  # fmt: skip
"""Fault kinds that the node and process tiers support.

All other kinds need the simulated disks and clocks of the core tier.
"""
_NOT_IN_CORE_TIER = (Reset, FaultyLeader, FaultyForwarder, RelayFault, *_PARTY_FAULTS)
_HIDDEN_BY_TCP = ("duplication", "replay", "reorder")


def _validate_tier(scenario: Scenario) -> Iterator[tuple[str, str]]:
    """Yield an error for each setting or fault that the scenario's tier does not support."""
    tier, count = scenario.tier, scenario.nodes.count
    faults = {f"$.fault[{index}]": fault for index, fault in enumerate(scenario.fault)}
    for path, section in {**faults, "$.link": scenario.link}.items():
        if tier == "core" and isinstance(section, FaultyLeader):
            yield f"{path}.kind", "a faulty-leader needs tier node; use [[byzantine]]"
        for name in _HIDDEN_BY_TCP:
            if tier != "core" and scenario.link.transport == "tcp" and getattr(section, name, None):
                yield f"{path}.{name}", f"TCP hides {name}: use tier core or transport udp"
    for is_used, key, subject, tiers in _tier_needs(scenario):
        if is_used and tier not in tiers:
            yield f"$.{key}", f"{subject} tier {' or '.join(tiers)}"
    if scenario.link.nat and scenario.link.transport != "udp":
        yield "$.link.nat", "NAT hole punching needs transport udp"
    if tier == "node" and scenario.table_size > MEMBERS_MAX and not scenario.table.lobby:
        problem = f"{scenario.table_size} nodes exceed a table's {MEMBERS_MAX} founders"
        yield "$.nodes.count", f"{problem}: set table.lobby, so that the others join later"
    if tier == "process":
        if scenario.table_count > 1:
            yield "$.nodes.table_size", "tier process supports only one table"
        if count > PROCESS_NODES_MAX:
            yield "$.nodes.count", f"{count} node processes exceed the limit of {PROCESS_NODES_MAX}"
        if scenario.duration.us > PROCESS_DURATION_US_MAX:
            limit = Duration(PROCESS_DURATION_US_MAX)
            yield "$.duration", f"{scenario.duration} exceeds the real-time limit of {limit}"
        if scenario.nodes.faulty == "f+1":
            yield "$.nodes.faulty", "more than f faulty nodes need tier core"


def _tier_needs(scenario: Scenario) -> Iterator[tuple[object, str, str, Sequence[Tier]]]:
    """Yield each setting that some tier lacks.

    An item has whether the scenario uses the setting, its key, the start of its error message,
    and the tiers that have it.
    """
    nodes, clocks, workload = scenario.nodes, scenario.clocks, scenario.workload
    tiers: Sequence[Tier] = ("core",)
    yield scenario.byzantine, "byzantine[0]", "Byzantine nodes need", tiers
    yield scenario.operation, "operation[0]", "scripted operations need", tiers
    yield scenario.topology.kind == "room", "topology.kind", "topology room needs", tiers
    yield nodes.newcomers, "nodes.newcomers", "newcomers need", tiers
    yield clocks.drift_ppm, "clocks.drift_ppm", "clock drift needs", tiers
    yield scenario.liveness.hold.us, "liveness.hold", "hold needs", tiers
    yield workload.kind == "bets-only", "workload.kind", "workload bets-only needs", tiers

    tiers = ("node",)
    yield scenario.link.transport == "udp", "link.transport", "transport udp needs", tiers
    yield workload.roll_every.us, "workload.roll_every", "roll_every needs", tiers
    yield scenario.relays.count, "relays.count", "relays need", tiers
    yield scenario.table.unattended, "table.unattended", "unattended servers need", tiers
    yield scenario.liveness.podiums, "liveness.podiums", "podiums need", tiers
    yield scenario.liveness.restart, "liveness.restart", "restart needs", tiers

    tiers = ("core", "node")
    has_behaviors = workload.players != WorkloadSection().players or bool(scenario.swarm.players)
    is_managed = workload.sessions > 1 or workload.leave_per_min or workload.manage_per_min
    yield clocks.offset != ClocksSection().offset, "clocks", "clock offsets need", tiers
    yield nodes.cpu.us or nodes.write.us, "nodes", "slow processors and disks need", tiers
    yield nodes.speeds != NodesSection().speeds, "nodes.speeds", "speeds need", tiers
    yield scenario.limits != LimitsSection(), "limits", "limits need", tiers
    yield scenario.swarm.speeds, "swarm.speeds", "speeds need", tiers
    yield workload.kind == "idle", "workload.kind", "workload idle needs", tiers
    yield has_behaviors, "workload.players", "player behaviors need", tiers
    yield is_managed, "workload", "sessions, leave_per_min and manage_per_min need", tiers
    yield workload.pause_per_min, "workload", "pause_per_min needs", tiers

    yield scenario.liveness.down, "liveness.down", "nodes that stay down need", ("core", "process")
    for index, fault in enumerate(scenario.fault):
        tiers = [tier for tier, kinds in _TIER_FAULTS.items() if isinstance(fault, kinds)]
        if not isinstance(fault, _NOT_IN_CORE_TIER):
            tiers = ["core", *tiers]
        yield True, f"fault[{index}].kind", f"a fault of kind {fault.tag} needs", tiers


def _validate_faults(scenario: Scenario) -> Iterator[tuple[str, str]]:
    table_size = scenario.table_size
    joins = drawn = 0
    for index, fault in enumerate(scenario.fault):
        path = f"$.fault[{index}]"
        yield from _validate_time(f"{path}.at", fault.at, scenario.duration)
        if fault.every is not None and fault.every.mean_us < 1_000:
            yield f"{path}.every", f"{fault.every} is less than a millisecond"
        elif (drawn := drawn + _count_expected_faults(scenario, fault)) > DRAWN_FAULTS_MAX:
            yield path, f"about {drawn:,} faults exceed the limit of {FAULTS_MAX:,}"
        yield from _validate_nodes(f"{path}.nodes", listed_nodes(fault), table_size)
        if isinstance(fault, BlackHole):
            yield from _validate_nodes(f"{path}.peers", fault.peers, table_size)
        if isinstance(fault, PhoneFault) and fault.guests != "random":
            guests = min(scenario.swarm.guest_counts, default=len(scenario.table.guests))
            if (last := max(fault.guests, default=-1)) >= guests:
                yield f"{path}.guests", f"there is no guest {last} among {guests}"
        if _changes_nothing(scenario, fault):
            yield path, f"this {fault.tag} changes nothing; set a key to another value"
        yield from _validate_aim(scenario, fault, path)
        if isinstance(fault, Cheat):
            yield from _validate_cheat(scenario, fault, path)
        if isinstance(fault, PhoneFlood):
            yield from _validate_phone_flood(scenario, fault, path)
        if isinstance(fault, Partition):
            listed = [node for group in fault.groups for node in group]
            yield from _validate_nodes(f"{path}.groups", listed, table_size)
            if len(set(listed)) != len(listed):
                yield f"{path}.groups", "a node is listed more than once in the groups"
            if fault.nodes and (fault.groups or fault.shifts):
                yield f"{path}.nodes", "a partition with nodes cannot have groups or shifts"
            if len(fault.groups) == 1:
                yield f"{path}.groups", "a partition needs at least two groups"
        joins += isinstance(fault, NewMember)
        if isinstance(fault, FollowerFlood | FormerHouse) and (
            not scenario.nodes.newcomers or NewMember in map(type, scenario.fault)
        ):
            yield path, f"a {fault.tag} needs at least one newcomer, and leaves none for a join"
        if isinstance(fault, FormerHouse) and table_size != 1:
            yield path, f"a former-house needs a table of one node, not {table_size}"
    if joins > (newcomers := scenario.nodes.newcomers):
        yield "$.nodes.newcomers", f"{joins} joins need as many newcomers, not {newcomers}"


def _changes_nothing(scenario: Scenario, fault: Fault) -> bool:
    """Return True if a fault only sets values, such as loss rates, that apply even without it."""
    link, swarm = scenario.link, scenario.swarm
    match fault:
        case DegradedLinks(latency=None):
            return all(
                getattr(fault, rate) == getattr(link, rate) and not any(getattr(swarm, rate))
                for rate in ("loss", "duplication", "replay", "reorder", "corruption")
            )
        case DegradedRelay(latency=None, loss=0, corruption=0):
            return True
        case LatencySpike():
            return not fault.delay.us
        case Throttle():
            return (fault.up, fault.down) == (link.up, link.down)
        case SlowHost():
            return (fault.cpu, fault.write) == (scenario.nodes.cpu, scenario.nodes.write)
        case _:
            return False


def _validate_aim(scenario: Scenario, fault: Fault, path: str) -> Iterator[tuple[str, str]]:
    """Yield an error for each invalid use of a fault's trigger or target role.

    A fault may start at a simulation event (its key `on`), and may select its node by role, such as
    the current leader. Not every tier and kind of fault supports these.
    """
    role = role_of(fault)
    if not fault.on and (fault.nth > 1 or fault.after.mean_us):
        yield path, "nth and after need an event in `on`"
    if scenario.tier == "process" and (fault.on or role):
        yield f"{path}.{'on' if fault.on else 'nodes'}", "events and roles need tier core or node"
    if scenario.tier == "core" and (fault.on in NODE_TIER_EVENTS or role in NODE_TIER_ROLES):
        key, value = ("nodes", role) if role in NODE_TIER_ROLES else ("on", fault.on)
        yield f"{path}.{key}", f"{value} needs tier node"
    if role == "sender" and (fault.on != "messages" or fault.after.mean_us):
        yield f"{path}.nodes", "sender needs the event messages, and no delay in `after`"
    if fault.on and isinstance(fault, HonestRestore):
        yield f"{path}.on", "the backup precedes the fault, so an honest-restore needs a time"
    is_fixed = isinstance(fault, HonestRestore | FaultyLeader | FaultyForwarder)
    if role and (fault.counts_as_faulty or is_fixed):
        yield f"{path}.nodes", f"the nodes of a {fault.tag} are fixed before the run, so no role"
    if role and isinstance(fault, Clog) and fault.swizzle:
        yield f"{path}.nodes", "swizzle draws its own nodes, so it cannot have a role"


def _validate_cheat(scenario: Scenario, cheat: Cheat, path: str) -> Iterator[tuple[str, str]]:
    if not any(entry.strategy == SCRIPTED for entry in scenario.byzantine):
        yield f"{path}.kind", f"this fault needs a [[byzantine]] entry with strategy {SCRIPTED}"
    hosts = scenario.table_size + scenario.nodes.newcomers
    if isinstance(cheat.peers, tuple):
        yield from _validate_nodes(f"{path}.peers", cheat.peers, hosts)
    if isinstance(cheat, FrameCheat) and isinstance(cheat.frames, tuple):
        for kind in cheat.frames:
            if kind not in FRAME_KINDS:
                yield f"{path}.frames", f"{kind!r} is not one of {', '.join(FRAME_KINDS)}"


def _validate_phone_flood(
    scenario: Scenario, flood: PhoneFlood, path: str
) -> Iterator[tuple[str, str]]:
    if len(scenario.fault) > 1 or flood.every or scenario.table_count > 1:
        yield path, "a phone-flood must be the only fault of one table, and cannot repeat"
    if scenario.nodes.newcomers or not scenario.nodes.speeds:
        yield path, "a phone-flood needs nodes that have speeds, and no newcomers"
    if (guests := max(flood.phones) + len(scenario.table.guests)) > GUESTS_MAX:
        yield f"{path}.phones", f"{guests:,} guests exceed the limit of {GUESTS_MAX:,}"


def _count_expected_faults(scenario: Scenario, fault: Fault) -> int:
    """Return about how many faults one entry resolves to, at all tables together."""
    count = len(fault.tables) or scenario.table_count
    if fault.every is not None:
        until_us = min((fault.until or scenario.heals_at).us, scenario.heals_at.us)
        count *= max(until_us - fault.at.first_us, 0) // fault.every.mean_us + 1
    if isinstance(fault, Clog) and fault.swizzle:
        return count * scenario.table_size
    return count * (fault.shifts + 1) if isinstance(fault, Partition) else count


def _validate_faulty_hosts(scenario: Scenario) -> Iterator[tuple[str, str]]:
    """Yield an error for each table that does not exist or has too many faulty hosts.

    With too many faulty hosts, a failed run would not indicate a bug in the protocol.
    """
    entries = [
        (f"$.{key}[{index}].tables", entry.tables)
        for key in ("fault", "byzantine")
        for index, entry in enumerate(getattr(scenario, key))
    ]
    for path, tables in entries:
        if tables and max(tables) >= scenario.table_count:
            yield path, f"there is no table {max(tables)}; the last is {scenario.table_count - 1}"
    for table in dict.fromkeys(table for _, tables in entries for table in tables) or (0,):
        yield from _validate_faulty_hosts_at(scenario, table)


def _validate_faulty_hosts_at(scenario: Scenario, table: int) -> Iterator[tuple[str, str]]:
    table_size, limit = scenario.table_size, scenario.faulty_max
    listed: dict[int, None] = {}
    drawn = 0
    for index, byzantine in enumerate(scenario.byzantine):
        path = f"$.byzantine[{index}]"
        if byzantine.tables and table not in byzantine.tables:
            continue
        yield from _validate_nodes(f"{path}.nodes", byzantine.nodes, table_size)
        listed.update(dict.fromkeys(byzantine.nodes))
        drawn += 0 if byzantine.nodes else scenario.resolve_count(byzantine.count)
        if (count := len(listed) + drawn) > limit:
            yield path, f"{count} Byzantine nodes at a table that allows {limit} faulty"
    for index, fault in enumerate(scenario.fault):
        if not fault.counts_as_faulty or (fault.tables and table not in fault.tables):
            continue
        nodes = listed_nodes(fault)
        if getattr(fault, "nodes", ()) == "all":
            nodes = tuple(range(table_size))
        listed.update(dict.fromkeys(nodes))
        if (count := len(listed) + drawn + (0 if nodes else 1)) > limit:
            path = f"$.fault[{index}]"
            yield path, f"this fault makes {count} faulty nodes at a table that allows {limit}"
    down = scenario.resolve_count(scenario.liveness.down)
    if down and down + len(listed) + drawn > scenario.f:
        yield (
            "$.liveness.down",
            f"{down} nodes down and {len(listed) + drawn} faulty leave a table of {table_size} "
            f"without a quorum of {table_size - scenario.f}",
        )


def _validate_nodes(path: str, nodes: Iterable[int], count: int) -> Iterator[tuple[str, str]]:
    for node in nodes:
        if node >= count:
            yield path, f"there is no node {node} at a table of {count}"


def _validate_time(path: str, time: Duration | Window, end: Duration) -> Iterator[tuple[str, str]]:
    if (time.last_us if isinstance(time, Window) else time.us) > end.us:
        yield path, f"{time} is after the end at {end}"
