"""A node's private consensus and dealing keys, and their rotation (PROTOCOL 13.4).

The first action that a node signs in an epoch triggers a request for entropy. The node generates
its next keys from that entropy and stores them in the journal. A later action then registers their
public halves with a `NextKeys` operation.
"""

from collections.abc import Callable, Sequence

import msgspec

from consensus.crypto.signing import Signer
from consensus.protocol.effects import EpochKeysLogged, RequestEntropy
from consensus.vss.keys import DiceKey
from node.replica.key_binding import BoundKeys, bind_keys, prove_key
from node.replica.membership import Member, NextKeys

VOTE_SEED_BYTES, BOX_SECRET_BYTES = 32, 32
"""Bytes of entropy for one epoch's consensus key and dealing key."""


class EpochKeys(msgspec.Struct, frozen=True):
    """The private keys with which a node signs votes and decrypts shares in one epoch."""

    signer: Signer
    dice: DiceKey
    is_new: bool = False
    """True if these keys were generated since the node started.

    In that case, no vote signed with them can have been lost in a crash or a restore from a backup.
    """


class KeyRing:
    """Holds a node's initial keys and the keys that it has generated for later epochs."""

    def __init__(
        self,
        first: EpochKeys,
        make_signer: Callable[[bytes], Signer],
        make_dice_key: Callable[[bytes], DiceKey],
        logged: Sequence[EpochKeysLogged] = (),
    ) -> None:
        """Load the initial keys and the generated keys from the journal.

        Args:
            first: The keys listed in the descriptor or in this node's join request.
            make_signer: Creates a consensus key from a seed.
            make_dice_key: Creates a dealing key from a secret.
            logged: The key records in the journal.
        """
        self._make_signer = make_signer
        self._make_dice_key = make_dice_key
        self._keys = {0: first}  # by the epoch for which they were generated
        self._entropy_epoch = -1  # the epoch for whose keys entropy was last requested
        for record in logged:
            self._add(record, is_new=False)

    def _add(self, record: EpochKeysLogged, *, is_new: bool) -> None:
        signer = self._make_signer(record.vote_seed)
        dice_key = self._make_dice_key(record.box_secret)
        self._keys[record.epoch] = EpochKeys(signer, dice_key, is_new)

    def find(self, key: bytes) -> EpochKeys | None:
        """Return the private keys that belong to a public consensus key, or None."""
        return next((keys for keys in self._keys.values() if keys.signer.public_key == key), None)

    def generate(self, epoch: int, entropy: bytes) -> EpochKeysLogged | None:
        """Generate the keys for `epoch` from `entropy`, and return the journal record to write.

        Return None if the keys for that epoch already exist.
        """
        if epoch in self._keys:
            return None
        record = EpochKeysLogged(
            epoch=epoch,
            vote_seed=entropy[:VOTE_SEED_BYTES],
            box_secret=entropy[VOTE_SEED_BYTES:],
        )
        self._add(record, is_new=True)
        return record

    def has_next_keys(self, member: Member) -> bool:
        """Return True if `member` has registered new keys, and this node has their private keys."""
        key = member.next_keys.consensus_key
        return key != member.consensus_key and self.find(key) is not None

    def next_rotation_step(
        self, member: Member, identity: Signer, chain_id: bytes, epoch: int
    ) -> NextKeys | RequestEntropy | None:
        """Return the next step toward registering this member's keys for the coming `epoch`.

        The replica calls this only when it signs an action, so key rotation never wakes an idle
        table. A member that submits no actions keeps its keys for another epoch.

        Returns:
            `RequestEntropy` if the keys must be generated first, or the `NextKeys` operation to
            append to the action. None if the member does not want to vote, has registered its keys,
            or is still waiting for entropy.
        """
        if not member.wants_vote or self.has_next_keys(member):
            return None
        keys = self._keys.get(epoch)
        if keys is None:
            if self._entropy_epoch == epoch:
                return None
            self._entropy_epoch = epoch
            return RequestEntropy(VOTE_SEED_BYTES + BOX_SECRET_BYTES)
        public = keys.signer.public_key, keys.dice.public_key
        bound = BoundKeys(*public, bind_keys(identity, *public))
        return NextKeys(epoch, bound, prove_key(keys.signer, member.identity, chain_id))

    def prune(self, member: Member | None, epoch: int) -> int:
        """Discard obsolete keys, and return the oldest epoch whose keys must be kept.

        A member that registers no new keys keeps voting with its old ones for any number of epochs.
        """
        if member is None:
            return 0
        keys_in_use = (member.consensus_key, member.next_keys.consensus_key)
        for key_epoch in sorted(self._keys)[1:]:  # The first keys have no record.
            if self._keys[key_epoch].signer.public_key in keys_in_use:
                return key_epoch
            if key_epoch > epoch:
                break
            del self._keys[key_epoch]
        return epoch + 1
