"""What a node's signatures of moves bind it to, and which signatures are void (PROTOCOL 15.6).

A host can keep a signature and complete the move at any later time. A table that needs the signer's
vote for every block cannot play without it, though, so the signer can void its signature by never
going there.
"""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from consensus.encoding import Bytes32, Record
from consensus.protocol.validators import faults_tolerated
from node.group.presence import VOIDED_MAX, Presence
from node.replica.genesis import MEMBERS_MAX, Descriptor, chain_id_of

HEARD_MAX = 2 * MEMBERS_MAX * VOIDED_MAX
"""The most void signatures of one game that a node takes from its peers.

None replaces another, so that a peer can cause only `VOIDED_MAX` writes.
"""


class VoidSignature(Record, frozen=True):
    """The computer with the identity key `signer` will never join the table `chain_id`."""

    signer: Bytes32
    chain_id: Bytes32


class Signatures(msgspec.Struct, frozen=True, kw_only=True):
    """A node's signatures of the successors of one table, and the void signatures of its game.

    Attributes:
        identity: The node's identity key.
        is_bound: The node has left the table, and cannot void the reason for that.
        voidable: The chain id of a successor that the node has signed but never stored, and that
            needs its vote. It is empty if there is none.
        void: The signatures that this node has voided, or whose signers have told it so.
    """

    identity: bytes
    is_bound: bool = False
    voidable: bytes = b""
    void: tuple[VoidSignature, ...] = ()

    @property
    def has_left(self) -> bool:
        """True if the node must neither vote nor reveal at the table."""
        return self.is_bound or bool(self.voidable)

    def voided_by(self, signer: bytes) -> tuple[bytes, ...]:
        """Return the chain ids of up to `VOIDED_MAX` tables that `signer` will never join."""
        return tuple(each.chain_id for each in self.void if each.signer == signer)

    def voiders(self, descriptor: Descriptor) -> set[bytes]:
        """Return the founders whose votes a table needs, and who are known to have voided it."""
        chain_id = chain_id_of(descriptor)
        signers = (each.signer for each in self.void if each.chain_id == chain_id)
        return needed_founders(descriptor).intersection(signers)

    def is_void(self, descriptor: Descriptor) -> bool:
        """Return True if a table has `voiders`."""
        return bool(self.voiders(descriptor))

    def has_given_up(self, descriptor: Descriptor) -> bool:
        """Return True if this node no longer stands by its signature of a table that it never ran.

        This also holds for a signature that `void` lacks, because it is full or was restored.
        """
        is_needed = self.identity in needed_founders(descriptor)
        return is_needed and chain_id_of(descriptor) != self.voidable

    def sign(self, descriptor: Descriptor) -> Signatures:
        """Return the state that must be stored before the signature of a successor is sent."""
        chain_id = chain_id_of(descriptor)
        signatures = self.void_own(unless=chain_id)
        if self.identity in needed_founders(descriptor):
            return replace(signatures, voidable=chain_id)
        return replace(signatures, is_bound=True)

    def void_own(self, *, unless: bytes = b"") -> Signatures:
        """Return the state without a voidable signature, except one of the table `unless`."""
        if self.voidable in {b"", unless}:
            return self
        return replace(self._with_void(self.identity, self.voidable), voidable=b"")

    def leave(self) -> Signatures:
        """Return the state once the node has stored another table of the game."""
        return replace(self, is_bound=True, voidable=b"")

    def hear(self, presences: Iterable[Presence]) -> Signatures:
        """Return the state with the signatures that the senders say they have voided."""
        signatures = self
        for presence in presences:
            for chain_id in presence.voided:
                if len(signatures.void) < HEARD_MAX:
                    signatures = signatures._with_void(presence.sender.identity, chain_id)
        return signatures

    def _with_void(self, signer: bytes, chain_id: bytes) -> Signatures:
        known = self.voided_by(signer)
        if chain_id in known or len(known) >= VOIDED_MAX:
            return self
        return replace(self, void=(*self.void, VoidSignature(signer, chain_id)))


def needed_founders(descriptor: Descriptor) -> set[bytes]:
    """Return the identity keys without whose votes a successor cannot have a first block.

    The result is empty for a table that starts a game.
    """
    if not descriptor.continues or faults_tolerated(len(descriptor.validators)):
        return set()
    members = enumerate(descriptor.members)
    return {member.identity for slot, member in members if slot in descriptor.validators}
