"""The private keys of one node: those that the table named first, and those of later epochs.

New keys are made here from entropy, durable before anybody is told of them, and named to the table
by the first action of an epoch (PROTOCOL 13.4).
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from consensus.crypto.signing import Signer
from consensus.protocol.effects import EpochKeysLogged, RequestEntropy
from consensus.vss.keys import DiceKey
from node.replica.membership import Member, NextKeys

VOTE_SEED_BYTES, BOX_SECRET_BYTES = 32, 32
"""Entropy of one epoch's keys."""


@dataclass(frozen=True, slots=True)
class EpochKeys:
    """The private keys with which this node votes and opens boxes in an epoch."""

    signer: Signer
    dice: DiceKey
    is_new: bool = False
    """Whether they were made since this start: then nothing that they signed is forgotten."""


class KeyRing:
    """See the module's text."""

    def __init__(
        self,
        first: EpochKeys,
        make_signer: Callable[[bytes], Signer],
        make_dice_key: Callable[[bytes], DiceKey],
        logged: Sequence[EpochKeysLogged] = (),
    ) -> None:
        """Hold the keys of the descriptor, or of the request to join, and what the journal holds."""
        self._make_signer = make_signer
        self._make_dice_key = make_dice_key
        self._keys = [first]
        self._made: dict[int, EpochKeysLogged] = {}
        self._asked_in = -1  # the epoch in which entropy was asked for
        for record in logged:
            self._take(record, is_new=False)

    def _take(self, record: EpochKeysLogged, *, is_new: bool) -> None:
        self._made[record.epoch] = record
        signer = self._make_signer(record.vote_seed)
        self._keys.append(EpochKeys(signer, self._make_dice_key(record.box_secret), is_new))

    def named_by(self, key: bytes) -> EpochKeys | None:
        """Return the keys whose public voting key the table has named."""
        return next((known for known in self._keys if known.signer.public_key == key), None)

    def make(self, epoch: int, entropy: bytes) -> EpochKeysLogged | None:
        """Make the keys of an epoch; return what is to be durable, None if they are made already."""
        if epoch in self._made:
            return None
        record = EpochKeysLogged(
            epoch=epoch,
            vote_seed=entropy[:VOTE_SEED_BYTES],
            box_secret=entropy[VOTE_SEED_BYTES:],
        )
        self._take(record, is_new=True)
        return record

    def name_next(self, member: Member, epoch: int) -> NextKeys | RequestEntropy | None:
        """Return what names a member's keys for the coming `epoch`, or asks for what makes them.

        None if that is done, or under way. It travels with the first action of an epoch, so a table
        that rests stays at rest; who does not act keeps its keys for another epoch.
        """
        if not member.wants or member.next_consensus_key != member.consensus_key:
            return None
        made = self._made.get(epoch)
        if made is None:
            if self._asked_in == epoch:
                return None
            self._asked_in = epoch
            return RequestEntropy(VOTE_SEED_BYTES + BOX_SECRET_BYTES)
        vote_key = self._make_signer(made.vote_seed).public_key
        return NextKeys(epoch, vote_key, self._make_dice_key(made.box_secret).public_key)

    def needed_from(self, member: Member | None, epoch: int) -> int:
        """Return the least epoch that keys were made for with which a member may yet vote.

        Who names no keys votes on with the old ones, however many epochs pass.
        """
        if member is None:
            return 0
        named = (member.consensus_key, member.next_consensus_key)
        for made_for, made in sorted(self._made.items()):
            if self._make_signer(made.vote_seed).public_key in named:
                return made_for
            if made_for > epoch:
                break
            del self._made[made_for]
        return epoch + 1
