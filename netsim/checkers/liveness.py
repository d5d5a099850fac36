"""Liveness checks for honest nodes.

They check that honest validators stay in the validator set, that their messages are not postponed
for long, that timely bets count, and that nodes recover quickly from an outage.

The caller samples the simulated network several times per second, and passes the current links and
replicas to the checks. Times are virtual milliseconds, and a host's number is its member slot.
Every check raises `InvariantViolationError` when it fails.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from netsim.checkers.invariants import InvariantViolationError, quorum_of
from node.game.operations import PlaceBet
from node.replica.membership import Membership
from node.replica.mempool import ActionBody, AnyOperation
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
GOOD_TIME_MS = 2_000
"""A bet that is made this long before betting closes must count for that roll, on a LAN."""
GOOD_TIME_ROUND_TRIPS = 20
"""What a distant host adds to `GOOD_TIME_MS`, in round trips to it."""
UNEXPLAINED_MS_MAX = 60_000
"""How long a connected player's bet may wait before her node must report a stall."""

Links: TypeAlias = Mapping[int, Collection[int]]
"""For each running host, the running hosts that it is linked to, including itself."""


class VoteChecker:
    """Checks that a well-connected honest validator is never dropped from the validator set.

    Well-connected means linked to more than half of the honest validators, counting itself.
    A validator is dropped only if a quorum reports it as absent. The check is suspended while the
    cheaters and the honest validators without a link to it are enough to form that quorum.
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

        A validator has too few links if `links` lists at most half of the honest validators for it,
        or if the rest are a quorum. During its grace period, it may be dropped from the set.
        """
        n = len(self._validators)
        honest = [host for host in self._validators if host not in self._byzantine]
        for host in honest:
            linked = sum(peer in links.get(host, ()) for peer in honest)
            if n - linked >= quorum_of(n) or 2 * linked <= len(honest):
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


class _Bet(NamedTuple):
    player: int
    operation: PlaceBet
    host: int
    made_ms: int


class InclusionChecker:
    """Checks that betting never closes without a timely bet of a connected honest player or guest.

    A host is connected once it is linked to all running honest hosts and has caught up with them.
    A bet that was made earlier counts as made at that time. So does one that waits behind a
    node's first action after a start, at the time when that action becomes final (PROTOCOL 12.5).
    """

    def __init__(self, distance_ms: int = 0) -> None:
        """Start with no bet. `distance_ms` is the longest one-way delay beyond that of a LAN."""
        self._good_time_ms = GOOD_TIME_MS + GOOD_TIME_ROUND_TRIPS * 2 * distance_ms
        self._bets: list[_Bet] = []  # those that are in no final block
        self._links: Links = {}
        self._final_seqs: dict[int, int] = {}
        self._first_seqs: dict[int, int] = {}  # host -> number of its first action since its start
        self._connected_ms: dict[int, int] = {}
        self._removed_guests: Collection[int] = ()

    def on_submitted(
        self, player: int, host: int, operations: Sequence[AnyOperation], now_ms: int
    ) -> None:
        """Record the operations that `host` has accepted from its player or from a guest."""
        if player not in self._removed_guests:
            self._bets += [
                _Bet(player, each, host, now_ms) for each in operations if type(each) is PlaceBet
            ]

    def on_removed_guests(self, players: Collection[int]) -> None:
        """Stop expecting the bets of `players`, who are all guests that the table has removed."""
        self._removed_guests = players
        self._bets = [bet for bet in self._bets if bet.player not in players]

    def on_links(self, replicas: Mapping[int, Replica], links: Links, now_ms: int) -> None:
        """Note which hosts are connected. Pass no links while a fault slows down the network."""
        if links != self._links:
            self._links, self._connected_ms = links, {}
        height = max((replica.final.height for replica in replicas.values()), default=0)
        for host, peers in links.items():
            if len(peers) == len(links) and replicas[host].final.height == height:
                self._connected_ms.setdefault(host, now_ms)

    def on_restart(self, host: int, stored_seq: int) -> None:
        """Forget the bets that a host may have lost. `stored_seq` numbers its last saved action."""
        self._first_seqs[host] = max(stored_seq, self._final_seqs.get(host, 0)) + 1
        self._bets = [bet for bet in self._bets if bet.host != host]
        self._connected_ms = {}

    def on_action(self, player: int, action: ActionBody) -> None:
        """Record an action of a final block."""
        self._final_seqs[player] = action.seq
        if action.seq <= self._first_seqs.get(player, 0):
            self._connected_ms.pop(player, None)
        for operation in action.operations:
            if made := next((bet for bet in self._bets if bet[:2] == (player, operation)), None):
                self._bets.remove(made)

    def stalled_hosts(self, now_ms: int) -> list[int]:
        """Return the connected hosts at which a bet has waited for `UNEXPLAINED_MS_MAX`."""
        return [
            host
            for host, since_ms in self._connected_ms.items()
            if any(
                bet.host == host and now_ms - max(bet.made_ms, since_ms) >= UNEXPLAINED_MS_MAX
                for bet in self._bets
            )
        ]

    def on_close(self, session: int, closed_ms: int, validators: Sequence[int]) -> None:
        """Check a final block that closes betting. That was first proposed at `closed_ms`."""
        for player, bet, host, made_ms in self._bets:
            early_ms = closed_ms - max(made_ms, self._connected_ms.get(host, closed_ms))
            if bet.session == session and early_ms >= self._good_time_ms:
                raise InvariantViolationError(
                    f"inclusion: the validators {sorted(validators)} closed betting without a bet "
                    f"that player {player} had made at host {host} {early_ms} ms before"
                )


def check_may_sign(host: int, replica: Replica) -> None:
    """Check that a node whose disk has lost nothing has not stopped voting."""
    if reason := replica.coordinator.sign_guard.disabled_reason:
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
        replica.coordinator.is_active or replica.pending or replica.final.closed
        for replica in replicas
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
