"""Liveness checks for honest nodes.

They check that honest validators stay in the validator set, that their messages are not postponed
for long, and that nodes recover quickly from an outage.

The caller samples the simulated network several times per second, and passes the current links and
replicas to the checks. Times are virtual milliseconds, and a host's number is its member slot.
Every check raises `InvariantViolationError` when it fails.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import TypeAlias

from netsim.checkers.invariants import InvariantViolationError, quorum_of
from node.replica.membership import Membership
from node.replica.replica import Replica
from node.replica.status import ReplicaStatus
from node.views.diagnosis import explain

GRACE_MS = 15_000
GRACE_ROTATIONS = 3
"""Length of a reconnected validator's grace period in blocks, as a multiple of the validator count.

The table may still drop the validator as absent until both these blocks and `GRACE_MS` have passed.
A true report of its absence can still be in flight, and the validator needs an honest leader to get
its answer into a block.
"""
RECOVERY_MS = 15_000
"""The longest that a node linked to a quorum may wait for progress, on a LAN without cheaters."""
POSTPONED_MS_PER_FAULT = 500
"""A node may postpone a frame of an honest validator for up to f times this many milliseconds.

f is the number of Byzantine validators that the table tolerates, and counts as at least 1 here. The
limit grows with f, because each validator's share of a node's CPU time shrinks in proportion to f
(PROTOCOL 8).
"""

Links: TypeAlias = Mapping[int, Collection[int]]
"""For each running host, the running hosts that it is linked to, including itself."""


class VoteChecker:
    """Checks that a well-connected honest validator is never dropped from the validator set.

    Well-connected means linked to more than half of the honest validators, counting itself.
    A validator is dropped only if a quorum reports it as absent. For a well-connected one, the
    cheaters and the honest validators without a link to it are too few to form that quorum. The
    check is suspended while there are more than max(f, 1) cheaters, where f is the number that the
    validator set tolerates.
    """

    def __init__(self, byzantine: Collection[int]) -> None:
        """Create a checker that requires all validators outside `byzantine` to stay validators."""
        self._byzantine = byzantine
        self._validators: Sequence[int] = ()
        self._resigned: dict[int, None] = {}  # validators that gave up their vote in this epoch
        self._epoch = 0
        self._graces: dict[int, tuple[int, int]] = {}  # host -> time and height at which it ends

    def on_links(self, links: Links, now_ms: int, height: int) -> None:
        """Restart the grace period of each honest validator that has too few links now.

        A validator has too few links if `links` lists at most half of the honest validators for it.
        During its grace period, it may be dropped from the validator set. All grace periods also
        restart while more than max(f, 1) validators are Byzantine.
        """
        n = len(self._validators)
        honest = [host for host in self._validators if host not in self._byzantine]
        is_outnumbered = n - len(honest) > max((n - 1) // 3, 1)
        for host in honest:
            linked = sum(peer in links.get(host, ()) for peer in honest)
            if is_outnumbered or 2 * linked <= len(honest):
                self._graces[host] = now_ms + GRACE_MS, height + GRACE_ROTATIONS * n

    def on_state(self, membership: Membership, now_ms: int, height: int) -> None:
        """Check that no well-connected honest validator has been dropped or marked as absent.

        `membership` is the state after a new final block. Call this at least once for each epoch.
        """
        for host in self._validators:
            if not membership.members[host].wants_vote:
                self._resigned[host] = None
            until_ms, until_height = self._graces.get(host, (0, 0))
            is_in_grace = now_ms < until_ms or height < until_height
            if is_in_grace or host in self._byzantine or host in self._resigned:
                continue
            if host not in membership.validator_slots:
                raise InvariantViolationError(
                    f"vote: the connected honest host {host} lost its vote at height {height}, "
                    f"which leaves the validators {sorted(membership.validator_slots)}"
                )
            if membership.is_inactive(host):
                raise InvariantViolationError(
                    f"vote: the connected honest host {host} counts as absent at height {height}"
                )
        if membership.epoch != self._epoch:
            self._resigned.clear()
        self._epoch, self._validators = membership.epoch, membership.validator_slots


def check_may_sign(host: int, replica: Replica) -> None:
    """Check that a node whose disk has lost nothing has not stopped voting."""
    if reason := replica.engine.sign_guard.disabled_reason:
        raise InvariantViolationError(f"vote: the honest host {host} stopped voting: {reason}")


def check_stall_is_reported(host: int, status: ReplicaStatus) -> None:
    """Check that a node reports a stall. Call this when its table can make no more progress.

    Only a node that reports a stall offers its player to continue at a new table.
    """
    if (diagnosis := explain(status)).stall is None:
        raise InvariantViolationError(
            f"L the table cannot go on, but host {host} reports no stall: {diagnosis.developer}"
        )


class MutingChecker:
    """Checks that honest nodes do not postpone the frames of an honest validator for long.

    A node postpones the frames of a peer that has used up its work budget. An attacker must not be
    able to silence a validator by having work charged to that validator's budget.
    """

    def __init__(self) -> None:
        """Start with no postponed frames."""
        # (host, peer) -> the oldest postponed frame, and when it was first seen
        self._oldest: dict[tuple[int, int], tuple[bytes, int]] = {}

    def check(self, replicas: Mapping[int, Replica], now_ms: int) -> None:
        """Check that no replica in `replicas` postpones an honest validator's frame too long."""
        earlier, self._oldest = self._oldest, {}
        for host, replica in replicas.items():
            for peer, queue in replica.budget.postponed.items():
                if peer not in replicas or peer not in replica.final.membership.validator_slots:
                    continue
                data, since_ms = earlier.get((host, peer), (b"", now_ms))
                since_ms = since_ms if data is queue[0] else now_ms
                self._oldest[host, peer] = queue[0], since_ms
                if now_ms - since_ms >= POSTPONED_MS_PER_FAULT * max(replica.validators.f, 1):
                    raise InvariantViolationError(
                        f"budget: host {host} has ignored the honest validator {peer} for "
                        f"{now_ms - since_ms} ms"
                    )


class RecoveryChecker:
    """Checks that a node linked to a quorum never waits longer than `RECOVERY_MS` for progress.

    Three waits are timed: for its player's next action to become final, for a roll to settle after
    betting has closed, and for a block that one of its peers has. A node's timers restart whenever
    one of its links changes.
    """

    def __init__(self) -> None:
        """Create a checker in which no node is waiting for progress yet."""
        self._since_ms: dict[tuple[int, tuple[int, ...], str], int] = {}

    def check(
        self, replicas: Mapping[int, Replica], links: Links, voters: Collection[int], now_ms: int
    ) -> list[int]:
        """Check that no host linked to a quorum waits too long for a block, a roll or an action.

        The limit is `RECOVERY_MS`. Return the hosts that are linked to a quorum, and so subject to
        it.

        Args:
            replicas: The replica of each host in `links`.
            links: The working links. Pass none while a fault slows down the network or a host.
            voters: The hosts that can vote and settle rolls. A host that was restored from a
                backup may be unable to do one or the other.
            now_ms: The virtual time.
        """
        earlier, self._since_ms = self._since_ms, {}
        bound = []
        for host, group in links.items():
            newest = max((replicas[peer].final for peer in group), key=lambda final: final.height)
            validators = newest.membership.validator_slots
            linked = sum(slot in group and slot in voters for slot in validators)
            if linked < quorum_of(len(validators)) or any(links[peer] != group for peer in group):
                continue
            bound.append(host)
            for wait in _waits(replicas[host], newest.height):
                key = host, tuple(group), wait
                since_ms = self._since_ms[key] = earlier.get(key, now_ms)
                if now_ms - since_ms > RECOVERY_MS:
                    raise InvariantViolationError(
                        f"recovery: host {host} has waited {now_ms - since_ms} ms for {wait}, "
                        f"although the hosts {list(group)} are linked and include a quorum"
                    )
        return bound


def have_converged(replicas: Sequence[Replica]) -> bool:
    """Return True if the replicas have the same final state, and no work is left for any."""
    return all(replica.final.root == replicas[0].final.root for replica in replicas) and not any(
        replica.engine.is_active or replica.pending or replica.final.closed for replica in replicas
    )


def final_actions(replica: Replica) -> int:
    """Return how many actions of a node's own player are in its final chain."""
    return 0 if replica.player is None else replica.final.game.accounts[replica.player].seq


def _waits(replica: Replica, newest_height: int) -> list[str]:
    final = replica.final
    waits = [f"roll {roll} of epoch {final.membership.epoch}" for roll in final.closed]
    if final.height < newest_height:
        waits.append(f"block {final.height + 1}")
    if replica.pending and not final.membership.has_ended:
        waits.append(f"its action {final_actions(replica) + 1}")
    return waits
