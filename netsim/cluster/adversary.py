"""What a cluster gives to a Byzantine host."""

from collections.abc import Callable
from typing import Protocol

import msgspec

from consensus.crypto.signing import Signer, Verify
from consensus.protocol.validators import Validators
from consensus.simplex.coordinator import ConsensusCoordinator
from netsim.cluster.event_loop import Network
from netsim.model.host import SimulatedNode


class ConsensusNode(SimulatedNode, Protocol):
    """A simulated node that exposes its consensus coordinator."""

    @property
    def coordinator(self) -> ConsensusCoordinator:
        """The node's consensus coordinator."""
        ...


class AdversaryContext(msgspec.Struct, frozen=True, kw_only=True):
    """The resources of a Byzantine host: its own keys, an honest node to wrap, and the network."""

    index: int
    key: Signer
    player_key: Signer
    validators: Validators
    verify: Verify
    node: ConsensusNode
    network: Network
    chain_id: bytes
    epoch: Callable[[], int] = lambda: 0

    def note_attack(self) -> None:
        """Record in the trace that this Byzantine host has just deviated from the protocol."""
        self.network.trace.note_attack(self.network.now_ms, self.index)
