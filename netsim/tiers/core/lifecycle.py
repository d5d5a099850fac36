"""Members of a core-tier table that leave, return, remove each other and end the game."""

from collections.abc import Callable
from functools import partial

from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.model.distributions import US_PER_MS
from netsim.scenario import schema as s
from netsim.tiers.core.players import PlayerDriver
from netsim.tiers.faults import Injection
from netsim.tiers.table_run import TableRun
from node.game.operations import Leave
from node.replica.membership import EndGame, Membership, Motion, Remove, SetVote

RETRY_MS = 500
"""Interval at which a member repeats a request until it has taken effect."""
STALL_MS = 10_000
"""A table that finalizes no block for this long after a departure has stalled."""
_HARMLESS_FAULTS = (s.Departure, s.Removal, s.GameEnd, s.NewMember)


class LifecycleDriver:
    """Carries out the `leave`, `remove` and `end-game` faults of one table."""

    def __init__(self, run: TableRun, cluster: ReplicaCluster, players: PlayerDriver) -> None:
        """Create the driver. It pauses the simulated player of a member who is away."""
        self._cluster, self._network, self._players = cluster, cluster.network, players
        self._log, scenario = run.log, run.scenario
        self._is_healthy = not scenario.byzantine and all(
            isinstance(fault, _HARMLESS_FAULTS) for fault in scenario.fault
        )

    def inject(self, injection: Injection) -> None:
        """Start a fault. It is logged as having happened only once it has taken effect."""
        fault, now_ms = injection.fault, self._network.now_ms
        record = partial(self._log.record, injection, start_ms=now_ms)
        if isinstance(fault, s.GameEnd):
            self._repeat(partial(self._approve, EndGame(), record))
        for node in s.listed_nodes(fault):
            if isinstance(fault, s.Removal):
                self._repeat(partial(self._approve, Remove(node), partial(record, node)))
            elif isinstance(fault, s.Departure) and node not in self._players.away:
                self._players.away.add(node)
                away_ms = fault.duration.mean_us // US_PER_MS if fault.returns else None
                self._repeat(partial(self._leave, injection, node, away_ms))

    def _repeat(self, attempt: Callable[[], bool]) -> None:
        """Call `attempt` now and every `RETRY_MS`, until it returns True or play has stopped."""
        if not attempt() and self._players.is_playing:
            self._network.at(self._network.now_ms + RETRY_MS, partial(self._repeat, attempt))

    def _running(self) -> dict[int, Membership]:
        running = self._cluster.running_honest()
        return {host: replica.final.membership for host, replica in running.items()}

    def _approve(self, motion: Motion, on_passed: Callable[[], None]) -> bool:
        """Let one more validator approve a motion to remove a member or to end the game.

        If the motion has already passed, call `on_passed` and return True instead. If the game has
        ended, a motion to remove a member also returns True, but without that call.
        """
        for host, membership in self._running().items():
            if membership.has_ended:
                if isinstance(motion, EndGame):
                    on_passed()
                return True
            if isinstance(motion, Remove) and membership.is_removed(motion.slot):
                self._network.trace.count("removals")
                on_passed()
                return True
            replica = self._cluster.replicas[host]
            approvers = membership.open_motions(replica.final.time_ms).get(motion, ())
            if membership.may_approve(host) and host not in approvers:
                self._cluster.submit(host, motion)
                break
        return False

    def _leave(self, injection: Injection, node: int, away_ms: int | None) -> bool:
        """Take the next step of a simulated departure: the member leaves its seat, then its vote.

        Return True once the departure is complete. If `away_ms` is set, the node is then stopped
        for that many milliseconds.
        """
        network, running = self._network, self._running()
        if node not in running:
            return False
        replica, membership = self._cluster.replicas[node], running[node]
        if not (membership.has_ended or membership.is_removed(node)):
            session = replica.final.game.seated_in(node)
            if replica.pending:
                return False
            if session is not None or membership.members[node].wants_vote:
                self._cluster.submit(node, SetVote(0) if session is None else Leave(session))
                return False
        slots = membership.validator_slots
        if (node in slots and not membership.has_ended) or any(
            running[slot].epoch < membership.epoch for slot in slots if slot in running
        ):
            return False
        network.trace.count("departures")
        if away_ms is None:
            self._log.record(injection, node)
        else:
            self._log.start(injection, node, ends_at=("boot",))
            network.perform(node, replica.flush())
            network.crash(node, "left the table")
            height = self._cluster.invariants.height if away_ms >= STALL_MS else -1
            network.at(network.now_ms + away_ms, partial(self._return, node, height))
        return True

    def _return(self, node: int, height: int) -> None:
        """Restart the node of a member who has left, and let the member ask to vote again.

        Args:
            node: The member's node.
            height: The finalized height when the member left, or -1 to skip the check for progress.

        Raises:
            InvariantViolationError: No block has become final since `height`, although the table is
                healthy and still playing.
        """
        has_ended = any(replica.final.membership.has_ended for replica in self._cluster.replicas)
        is_expected = self._is_healthy and self._players.is_playing and not has_ended
        if is_expected and self._cluster.invariants.height == height:
            raise InvariantViolationError(f"L no block became final after member {node} left")
        if not self._network.is_up(node):
            self._network.boot(node)
        self._repeat(partial(self._request_vote, node))

    def _request_vote(self, node: int) -> bool:
        replica = self._cluster.replicas[node]
        membership = replica.final.membership
        if membership.has_ended or membership.is_removed(node):
            return True
        if not membership.members[node].wants_vote:
            if not replica.pending:
                self._cluster.submit(node, SetVote(1))
            return False
        self._players.away.remove(node)
        self._network.trace.count("returns")
        return True
