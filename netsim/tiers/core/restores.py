"""Find the votes and dice shares that nodes lost by restoring a backup (PROTOCOL 9.2).

The liveness checks excuse a stall that these losses cause, but no other effect of a restore. A
host's number is its member slot.
"""

from collections.abc import Collection

from consensus.beacon.block_items import SecretPosition
from consensus.protocol.effects import SharesLogged
from consensus.protocol.messages import VoteKind
from netsim.checkers.invariants import quorum_of
from netsim.cluster.replica_cluster import ReplicaCluster
from node.replica.replica import Replica


class RestoreLosses:
    """Works out which votes and dice shares are lost when hosts are restored from backups.

    It considers one group of hosts that are linked to each other, and assumes that they cannot
    recover anything from hosts outside the group.
    """

    def __init__(
        self, cluster: ReplicaCluster, restored: Collection[int], group: Collection[int]
    ) -> None:
        """Prepare to find the votes and dice shares that the hosts in `group` have lost.

        The newest final state among those hosts is used. They must be linked to each other and
        follow the protocol. `restored` lists the hosts that have been restored from a backup.
        """
        self._cluster, self._restored = cluster, restored
        replicas = [cluster.replicas[host] for host in group if host < len(cluster.replicas)]
        self._final = max((replica.final for replica in replicas), key=lambda final: final.height)
        self._validators = self._final.membership.validator_slots
        self._present = [host for host in self._validators if host in group]

    @property
    def voters(self) -> list[int]:
        """The validators among the assessed hosts that a restore has not stopped from voting.

        This includes a validator that may only vote to skip (nullify) its current view. Together
        with the other validators, it can end that view once the view has timed out.
        """
        return [host for host in self._present if not self.bars(host) or self._may_skip_view(host)]

    def _may_skip_view(self, host: int) -> bool:
        coordinator = self._cluster.replicas[host].coordinator
        return coordinator.sign_guard.may_vote(coordinator.view, VoteKind.NULLIFY)

    def bars(self, host: int) -> bool:
        """Return True if `host` is a validator that was restored from a backup and cannot vote.

        There are three possible reasons:

        - `host` has lost its key.
        - `host` may have forgotten votes, and too few reachable validators can confirm that a vote
          in its current view would not conflict with them.
        - There are fewer than four validators, and a false report by a Byzantine validator may have
          made `host` disable its signing.
        """
        if host not in self._restored or host not in self._present or self._is_behind(host):
            return False
        replica, n = self._cluster.replicas[host], len(self._validators)
        if not replica.is_validator:
            return True
        f = (n - 1) // 3
        if replica.coordinator.sign_guard.disabled_reason:
            # With f = 0 the recovery check trusts every report, so a false one can cause this.
            return not f and any(h in self._cluster.invariants.byzantine for h in self._validators)
        if not abstains(replica):
            return False
        others = [peer for peer in self._present if peer != host]
        witnesses = sum(self._is_witness(peer, replica.coordinator.view, f) for peer in others)
        return witnesses < (2 * f + 1 if f else max(n - 1, 1))

    def _is_witness(self, host: int, view: int, f: int) -> bool:
        """Return True if a report from `host` helps a restored validator vote to skip `view`.

        A validator must not vote both to finalize a view and to skip (nullify) it. One that was
        restored from a backup may have forgotten its votes. Before it votes to skip `view`, it must
        rule out that it voted to finalize `view`. For that it needs enough peers to report how far
        they have voted. `f` is the number of Byzantine validators that the table tolerates.
        """
        coordinator = self._cluster.replicas[host].coordinator
        if self._is_behind(host):
            return True
        if not f:
            return coordinator.sign_guard.last_unrecorded_view <= view
        has_notarized = (
            coordinator.view == view and coordinator.me in coordinator.progress().current.notarize
        )
        return coordinator.sign_guard.last_unrecorded_view < view and not has_notarized

    @property
    def is_roll_lost(self) -> bool:
        """True if an unsettled roll needs a secret share that a restore has permanently lost."""
        pending = self._final.beacon.pending if self._restored else ()
        return any(self._is_lost(position) for roll in pending for position in roll.positions)

    def _is_lost(self, position: SecretPosition) -> bool:
        published = self._final.beacon.dealing_at(position).published.holders
        holders = {*self._present, *(self._validators[index] for index in published)}
        can_resend = self._has_keys(self._validators[position.dealer])
        lacking = [
            host
            for host in self._present
            if host in self._restored and self._validators.index(host) not in published
            if not (self._has_keys(host) and (can_resend or self._holds(host, position)))
        ]
        return bool(lacking) and len(holders) - len(lacking) < quorum_of(len(self._validators))

    def _holds(self, host: int, position: SecretPosition) -> bool:
        dealing = self._final.membership.epoch, position.dealer, position.batch
        return any(
            type(record) is SharesLogged and (record.epoch, record.dealer, record.batch) == dealing
            for record in self._cluster.network.hosts[host].disk.records
        )

    def _has_keys(self, host: int) -> bool:
        if host not in self._present:
            return False
        return self._is_behind(host) or self._cluster.replicas[host].is_validator

    def _is_behind(self, host: int) -> bool:
        """Return True if a host is still in an earlier epoch than the newest final state.

        Such a host cannot have lost any vote or share of the current epoch.
        """
        return self._cluster.replicas[host].final.membership.epoch < self._final.membership.epoch


def abstains(replica: Replica) -> bool:
    """Return True if a node must not vote in its current view, because it may have lost votes.

    The node must not vote in any view up to its signing floor. It abstains while that floor is
    unknown, or is at or above its current view.
    """
    floor = replica.coordinator.sign_guard.floor
    return floor is None or floor >= replica.coordinator.view
