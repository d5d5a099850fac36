"""Guests in the core tier: members without a node, whose host forwards their signed actions."""

from collections.abc import Sequence
from typing import cast

from consensus.crypto.signing import key_id
from netsim.cluster.players import Behavior
from netsim.cluster.replica_cluster import ReplicaCluster
from node.replica.membership import MEMBER_OPERATIONS
from node.replica.mempool import Action, AnyOperation, sign_action
from node.replica.replica import Replica


class Guest:
    """A simulated guest: a player who has only a browser, and plays through another's node.

    The guest sees that node's state, and has at most one action that is not final. The `Behavior`
    that chooses the guest's moves receives this object in place of a replica.

    Attributes:
        host: The node through which the guest plays.
        final: The host's finalized state at the guest's last turn.
        player: The guest's member slot, or None until the table has admitted it.
        pending: The guest's action that is not final yet, if any.
    """

    def __init__(self, cluster: ReplicaCluster, index: int, host: int) -> None:
        """Create a guest that plays through `host` and has the keys of newcomer `index`."""
        self._cluster, self._index, self.host = cluster, index, host
        self.player: int | None = None
        self.pending: tuple[Action, ...] = ()
        self._seq = self._sent_at_boot = 0

    def take_turn(self, behavior: Behavior | None) -> Sequence[AnyOperation]:
        """Take a simulated guest's next step: ask to join, sign an action, or resend a lost one.

        The node that serves the guest must be running. `behavior` chooses the operations. If it is
        None, the guest only completes its last action. Returns the operations of a new one.
        """
        cluster, network = self._cluster, self._cluster.network
        replica, boots = cluster.replicas[self.host], network.hosts[self.host].boots
        self.final = replica.final
        self.player = self.final.membership.slot_of(key_id(cluster.identity_of(self._index)))
        if self.player is None:
            if behavior is not None:
                cluster.approve_newcomers(range(len(cluster.replicas), len(network.hosts)))
            return ()
        operations: list[AnyOperation] = []
        seq = self.final.game.accounts[self.player].seq
        if self.final.membership.is_removed(self.player):
            self.pending = ()  # A real host refuses it, because no block may contain it.
            return ()
        if self.final.membership.has_ended or (self.pending and self.pending[0].seq <= seq):
            self.pending = ()
        if behavior is not None and not self.pending and seq >= self._seq:
            behavior.slot = self.player
            chosen = behavior.next_operations(cast("Replica", self))
            # A host refuses to forward operations that manage the table.
            if operations := [each for each in chosen if type(each) not in MEMBER_OPERATIONS]:
                key, self._seq, self._sent_at_boot = cluster.key_of(self._index), seq + 1, -1
                self.pending = (
                    sign_action(key, cluster.chain_id, self.player, seq + 1, operations),
                )
        # A host forwards an action only once, and forgets it when it restarts.
        if self.pending and self._sent_at_boot != boots:
            self._sent_at_boot = boots
            envelopes = [action.envelope for action in self.pending]
            network.perform(self.host, replica.forward(envelopes, network.clock(self.host)))
        return operations

    def rate_limit_wait_ms(self) -> int:
        """Return how long the guest's next action has to wait for its share of the budget."""
        assert self.player is not None, "only a member has actions"
        replica, now = self._cluster.replicas[self.host], self._cluster.network.clock(self.host)
        free_ms = replica.final.game.accounts[self.player].free_ms
        return max(free_ms - replica.coordinator.timing.table_clock(now), 0)

    def has_all_results(self) -> bool:
        """Return True if the host knows that all actions are final or the guest was removed."""
        final = self._cluster.replicas[self.host].final
        if self.player is None or final.membership.is_removed(self.player):
            return True
        return final.game.accounts[self.player].seq >= self._seq
