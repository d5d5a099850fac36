"""Which built-in coverage counters a scenario can reach."""

from netsim.scenario import schema as s
from netsim.scenario.buttons import USUAL_BUTTONS, counter_of

_PARTY_COUNTERS: tuple[tuple[tuple[type[s.Fault], ...], str], ...] = (
    ((s.ClosedLid,), "closed_lids"),
    ((s.LongSleep,), "games_slept_through"),
    ((s.LongSleep, s.AllQuit), "offers_checked distant_links_checked"),
    ((s.PhoneReset,), "seats_restored seats_restored_with_bets"),
    ((s.LostComputer,), "lost_computers"),
    ((s.LostGuest,), "lost_guests"),
    ((s.PhoneOffline,), "phone_outages"),
    ((s.PhoneReload,), "phone_reloads"),
    ((s.GateCrasher,), "gate_crashers"),
    ((s.Accomplices,), "accomplices_seated bets_withheld"),
)
"""The counters that each kind of fault of the node tier's people can reach."""


def reachable_counters(scenario: s.Scenario) -> set[str]:
    """Return the built-in counters whose events the scenario's tier and settings can cause.

    A sweep lists those that no seed reached. It never lists a counter that has no row here. Events
    that are only a side effect of a setting, such as the crash before a `wipe`, are left out.
    """

    def has(*kinds: type[s.Fault]) -> bool:
        return any(isinstance(fault, kinds) for fault in scenario.fault)

    workload, is_core = scenario.workload, scenario.tier == "core"
    has_ledger = scenario.tier != "process"
    plays = workload.kind == "play" or bool(scenario.operation)
    corrupts = any(getattr(each, "corruption", 0) for each in (scenario.link, *scenario.fault))
    has_guests = scenario.table.guests or any(scenario.swarm.guest_counts)
    has_servers = scenario.table.unattended or any(scenario.swarm.server_counts)
    rows: tuple[tuple[object, str], ...] = (
        (plays, "bets_settled rolls"),
        (plays and is_core, "dealings refusals reveals_requested"),
        (plays and has_ledger and scenario.table.game == "craps", "points_made seven_outs"),
        (is_core and workload.manage_per_min, "rebuys locks provisional_stacks"),
        (is_core and workload.pause_per_min, "table_pauses"),
        (scenario.tier == "node" and scenario.uses_screens, "screens_checked"),
        (has_guests, "guests guest_bets guest_rolls"),
        (has_guests and has(s.Crash, s.Pause), "guest_outages"),
        (has_guests and has(s.Crash) and not is_core, "failovers"),
        ("play-again" in workload.buttons and has(s.GameEnd), "play_again_clicks"),
        ("continue" in workload.buttons and has(s.Crash, s.Partition), "continue_clicks"),
        ("offer" in workload.buttons and has(s.Crash, s.Partition), "offer_clicks"),
        (is_core and (scenario.fault or scenario.byzantine), "view_changes blocks_fetched"),
        (is_core and (scenario.byzantine or has(s.NewMember, s.Departure, s.Removal)), "epochs"),
        (scenario.byzantine, "evidence equivocations required_convictions convicted_for_votes"),
        (scenario.byzantine, "convicted_for_dealings convicted_for_false_dealings"),
        (scenario.byzantine, "convicted_for_shares"),
        (scenario.nodes.faulty == "f+1", "forks offenders_identified stalls"),
        (scenario.liveness.hold.us, "held_ms"),
        (scenario.link.nat, "hole_punches"),
        (scenario.relays.count, "relay_messages"),
        (scenario.relays.count and scenario.relays.rate, "relay_rate_drops"),
        (has(s.DegradedRelay), "relay_drops relay_corruptions"),
        (has(s.RelayDown, s.RelayDisconnect), "relay_disconnects"),
        (has(s.Crash), "crashes restarts"),
        (scenario.limits.snapshot_blocks, "snapshots"),
        (scenario.limits.snapshot_blocks and has(s.Crash, s.Partition), "state_syncs"),
        (scenario.limits.small_buffers and not is_core, "prunings"),
        (workload.whims, " ".join(map(counter_of, (*USUAL_BUTTONS, *workload.whims)))),
        (scenario.liveness.podiums, "finales podiums"),
        (has(s.LostGuest) and has_servers, "abandonments"),
        *((has(*kinds), names) for kinds, names in _PARTY_COUNTERS),
        (has(s.Pause), "pauses"),
        (has(s.Partition), "partitions"),
        (has(s.Reset), "resets"),
        (scenario.tier == "process" and corrupts, "corruptions"),
        (has(s.BlackHole), "mtu_drops"),
        (has(s.VersionChange), "skewed_messages"),
        (has(s.DiskFull), "disk_errors"),
        (has(s.MisdirectedWrite), "quarantines"),
        (has(s.Wipe), "records_lost" if is_core else "wipes"),
        (has(s.LyingDisk, s.MisdirectedWrite, s.Restore, s.HonestRestore), "records_lost"),
        (has(s.FollowerFlood), "flood_responses"),
        (has(s.PhoneFlood), "flood_actions"),
        (has(s.FormerHouse), "false_states"),
        (has(s.Cheat), "cheats"),
        (has(s.NewMember), "joins"),
        (has(s.Departure), "departures"),
        (any(isinstance(f, s.Departure) and f.returns for f in scenario.fault), "returns"),
        (has(s.Removal), "removals"),
        (has(s.GameEnd), "endings"),
    )
    return {name for is_possible, names in rows if is_possible for name in names.split()}
