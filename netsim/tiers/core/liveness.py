"""Watch the progress of a table in the core tier, which simulates replicas without I/O.

This module runs the liveness checkers. If an injected fault keeps a connected validator from
getting its blocks finalized, the module can also prolong that fault, to see whether the harm lasts.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.effects import ActionLogged
from consensus.protocol.messages import Body, Header
from netsim.checkers.invariants import quorum_of
from netsim.checkers.liveness import (
    InclusionChecker,
    Links,
    MutingChecker,
    RecoveryChecker,
    VoteChecker,
    check_may_sign,
    check_stall_is_reported,
    final_actions,
)
from netsim.model.distributions import US_PER_MS
from netsim.scenario import schema as s
from netsim.tiers.core.faults import FaultInjector
from netsim.tiers.core.restores import RestoreLosses, abstains
from netsim.tiers.table_run import TableRun
from node.game.receipts import BlockResult
from node.replica.mempool import ActionBody
from node.replica.replica import Replica

SAMPLE_MS = 250
"""Interval, in virtual time, at which the links and the replicas are sampled."""
LAN_LATENCY_US_MAX = 20 * US_PER_MS
"""The highest mean link latency at which a scenario still counts as a fast LAN.

The same limit applies to a host's time to process one input, and to make one disk write.
"""
HOLD_VIEWS_MAX = 120
"""The most consecutive views for which the monitor keeps faults active beyond their schedule.

The monitor prolongs faults while they keep a connected validator's blocks from becoming final. This
limit bounds the cost of a run.
"""
NO_QUORUM_MS = 30_000
"""How long a table must stay stalled after all faults have ended to count as without a quorum.

This applies only if the table lacks the votes or dice shares to go on, for a reason that the
protocol allows. The players must then continue at a new table.
"""


class LivenessMonitor:
    """Checks periodically that a simulated table makes progress when it should.

    If injected faults keep a connected validator from getting its blocks finalized, the monitor
    prolongs those faults, to test whether the validator recovers while they last.
    """

    def __init__(
        self,
        run: TableRun,
        injector: FaultInjector,
        inclusion: InclusionChecker,
        heal: Callable[[Sequence[int]], None],
    ) -> None:
        """Create the monitor. It samples nothing before `start`.

        Args:
            run: Has the scenario and the faulty hosts.
            injector: The table's faults, with its cluster and its `scripted` cheaters.
            heal: Ends the faults once the monitor has prolonged them for as long as it may. It is
                called with the leaders of the next views, whose absence delays the table most.
            inclusion: Knows the bets of the honest players.
        """
        cluster, self._faulty = injector.cluster, run.faulty
        self._scenario, self._cluster, self._network = run.scenario, cluster, cluster.network
        self._injector, self._cheats, self._heal = injector, injector.cheats, heal
        self._votes = VoteChecker(cluster.invariants.byzantine)
        self._muting, self._recovery = MutingChecker(), RecoveryChecker()
        self._inclusion = inclusion
        self._has_recovery_bound = not run.faulty and _is_lan(run.scenario)
        self._bound: Sequence[int] = range(len(self._network.hosts))
        self._height = 0
        self._hold: tuple[int, int] | None = None  # the time and view at which the hold began
        self._actions_at_heal: dict[int, int] | None = None
        self._progress_ms = 0  # when the table last could go on, or was healed
        self._is_roll_lost = False

    def start(self) -> None:
        """Start sampling. The genesis members must have booted."""
        self._votes.on_state(self._cluster.replicas[0].final.membership, 0, 0)
        self._network.at(SAMPLE_MS, self._sample)

    def on_block(self, host: int, height: int) -> None:
        """Pass the membership after block `height` to `VoteChecker`, once per height.

        This happens when `host` is the first non-faulty host to finalize the block.
        """
        final = self._cluster.replicas[host].final
        if final.height == height > self._height and host not in self._faulty:
            self._height = height
            if not self._is_roll_lost:
                self._progress_ms = self._network.now_ms
            self._votes.on_state(final.membership, self._network.now_ms, height)

    def on_posted(self, result: BlockResult, header: Header, body: Body, called_ms: int) -> None:
        """Check the next final block. If it closes betting, that was proposed at `called_ms`."""
        for envelope, (player, _, _) in zip(body.actions, result.actions, strict=True):
            action = decode_as(parse_envelope(envelope).payload, ActionBody)
            self._inclusion.on_action(player, action)
        for session in () if self._cheats.has_quorum else result.closed:
            validators = [host for host, _ in self._cluster.invariants.keys_at(header.epoch)]
            self._inclusion.on_close(session, called_ms, validators)

    def on_healed(self) -> None:
        """Note how many actions each player had finalized when the table was healed."""
        self._progress_ms = self._network.now_ms
        self._actions_at_heal = dict(enumerate(map(final_actions, self._cluster.replicas)))

    def waiting_players(self) -> list[int]:
        """Return the honest players that have made no progress since the faults ended.

        Each has a pending action, and none of its actions has become final in that time.
        """
        return [
            host
            for host, replica in self._cluster.running_honest().items()
            if replica.pending
            and final_actions(replica) <= (self._actions_at_heal or {}).get(host, 0)
        ]

    @property
    def has_lost_quorum(self) -> bool:
        """True if the table is stalled after all faults have ended, and the protocol allows it.

        A stall is allowed in two cases. Either nodes were restored from old backups and so lost
        votes or dice shares that the table cannot do without, or the validator set has become too
        small to tolerate the number of faulty hosts.
        """
        return self._network.now_ms - self._progress_ms >= NO_QUORUM_MS

    def check_stall_is_reported(self) -> None:
        """Check that every honest member's node reports a stall. Call this if `has_lost_quorum`."""
        for host, replica in self._cluster.running_honest().items():
            is_outside = replica.player is None or replica.final.membership.is_discharged(host)
            if not is_outside and host not in self._faulty:
                check_stall_is_reported(host, replica.status(partial(_is_linked, replica)))

    def _sample(self) -> None:
        now_ms = self._network.now_ms
        replicas, links = self._cluster.running_honest(), self._links()
        self._network.at(now_ms + SAMPLE_MS, self._sample)
        restored = self._injector.restored
        for host, replica in replicas.items():
            if host not in self._faulty and host not in restored:
                check_may_sign(host, replica)
        self._votes.on_links(links, now_ms, self._height)
        # During a long step, all frames wait, whatever the budgets of their senders.
        free = (host for host in links if self._network.hosts[host].free_ms < now_ms + SAMPLE_MS)
        self._muting.check({host: replicas[host] for host in free}, now_ms)
        if (self._cheats.hosts or self._scenario.phone_flood) and _is_lan(self._scenario):
            self._watch_bets(replicas, {} if self._injector.is_degraded else links)
        if self._has_recovery_bound:
            lan_links = {} if self._injector.is_degraded or self._injector.distant else links
            losses = {host: self._losses(group) for host, group in lan_links.items() if restored}
            voters = [
                host
                for host in lan_links
                if not restored or not (losses[host].bars(host) or losses[host].is_roll_lost)
            ]
            bound = self._recovery.check(replicas, lan_links, voters, now_ms)
            if recovered := sum(host not in self._bound for host in bound):
                self._network.trace.count("recoveries", recovered)
            self._bound = bound
        if not replicas:
            return
        newest = max(replicas.values(), key=lambda each: (each.final.height, each.coordinator.view))
        if self._actions_at_heal is not None:
            self._check_quorum(newest.final.membership.validator_slots)
        elif self._scenario.liveness.hold.ms:
            voters = [h for h in replicas if h not in restored or not abstains(replicas[h])]
            self._hold_harmful_faults(newest, links, voters)

    def _watch_bets(self, replicas: Mapping[int, Replica], links: Links) -> None:
        """Track who is connected, and check that a node whose bet is stuck reports a stall."""
        now_ms = self._network.now_ms
        for host in replicas:
            if self._network.hosts[host].booted_ms >= now_ms - SAMPLE_MS:
                records = self._network.hosts[host].disk.records
                seqs = [record.seq for record in records if type(record) is ActionLogged]
                self._inclusion.on_restart(host, max(seqs, default=0))
        self._inclusion.on_links(replicas, links, now_ms)
        for host in self._inclusion.stalled_hosts(now_ms):
            if not (replica := replicas[host]).final.membership.has_ended:
                check_stall_is_reported(host, replica.status(partial(_is_linked, replica)))

    def _losses(self, helpers: Collection[int]) -> RestoreLosses:
        return RestoreLosses(self._cluster, self._injector.restored, helpers)

    def _links(self) -> Links:
        """Return the working links among the honest hosts that are running and not paused."""
        network = self._network
        hosts = [
            host
            for host in self._cluster.running_honest()
            if network.hosts[host].frozen_until_ms < network.now_ms + SAMPLE_MS
        ]
        return {host: [peer for peer in hosts if network.is_linked(host, peer)] for host in hosts}

    def _check_quorum(self, validators: Sequence[int]) -> None:
        """Suspend all cheating while the honest nodes alone lack the votes or dice shares to play.

        This method also decides whether the table may legitimately stall. It may if votes or shares
        would be missing even with the cheaters' help, and the protocol allows the cause, such as a
        restore from a backup. Otherwise the method resets the stall timer, so that
        `has_lost_quorum` stays False.
        """
        quorum, stay_down = quorum_of(len(validators)), self._injector.stay_down
        honest = [host for host in self._cluster.honest if host not in stay_down]
        alone, helped = self._losses(honest), self._losses([*honest, *self._cheats.hosts])
        self._cheats.is_suspended = len(alone.voters) < quorum or alone.is_roll_lost
        self._is_roll_lost = helped.is_roll_lost
        has_excuse = (
            any(map(helped.bars, validators)) or len(validators) < self._scenario.table_size
        )
        if not (self._is_roll_lost or (has_excuse and len(helped.voters) < quorum)):
            self._progress_ms = self._network.now_ms

    def _hold_harmful_faults(self, newest: Replica, links: Links, voters: Sequence[int]) -> None:
        """Prolong the current faults while a connected validator gets none of its blocks finalized.

        The scenario's schedule of faults is paused, to test whether the validator recovers while
        the faults last. The pause is limited to the scenario's `liveness.hold` time and to
        `HOLD_VIEWS_MAX` views. At either limit, all faults end and the rest of the schedule is
        dropped.
        """
        invariants, now_ms = self._cluster.invariants, self._network.now_ms
        membership, view = newest.final.membership, newest.coordinator.view
        n = len(membership.validator_slots)
        is_harmful = any(
            view - invariants.last_led_view(membership.epoch, host) > n + 2
            for host in membership.validator_slots
            if host in voters and host not in self._injector.distant
            if 2 * len(links.get(host, ())) > len(links)
        )
        if not is_harmful:
            self._hold = None
            return
        since_ms, since_view = self._hold = self._hold or (now_ms, view)
        if (
            now_ms - since_ms < self._scenario.liveness.hold.ms
            and view - since_view < HOLD_VIEWS_MAX
        ):
            self._injector.hold(SAMPLE_MS)
            return
        self._injector.cancel()
        self._heal([invariants.leader_at(membership.epoch, view + turn) for turn in range(n)])


def _is_linked(replica: Replica, slot: int) -> bool:
    return slot == replica.player or slot in replica.linked


def _is_lan(scenario: s.Scenario) -> bool:
    """Return True if a scenario's links and hosts are fast and reliable, apart from its faults."""
    link, nodes = scenario.link, scenario.nodes
    return (
        scenario.topology.kind == "lan"
        and max(link.latency.mean_us, nodes.cpu.us, nodes.write.us) <= LAN_LATENCY_US_MAX
        and not (link.loss or link.reorder or link.corruption or link.up or link.down)
    )
