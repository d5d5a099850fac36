"""The proofs with which a page checks its own bets and payouts without trusting the node.

Binary values are in hexadecimal. PROTOCOL 9.4 defines their formats.
"""

import msgspec

from consensus.encoding import encode
from node.lifecycle.open_table import OpenTable
from node.runtime.recent_blocks import KeptState


class RollReply(msgspec.Struct, frozen=True):
    """A settled roll with its proof in hexadecimal.

    `session` is the serial number of the game session in which the dice were rolled.
    """

    session: int
    number: int
    height: int
    dice: tuple[int, ...]
    proof: str


class BlockReply(msgspec.Struct, frozen=True):
    """The rolls that the final block at `height` settled. `block` is their `page-rolls-proof`."""

    height: int
    block: str
    rolls: tuple[RollReply, ...]


class AccountProof(msgspec.Struct, frozen=True):
    """The `leaf` that proves the account in `slot` after the block at `height`."""

    height: int
    slot: int
    leaf: str


class PayoutProof(msgspec.Struct, frozen=True):
    """The proof of a roll and of one player's result. A part that the node lacks is null."""

    proof: BlockReply | None = None
    account_proof: AccountProof | None = None


class SeatProof(msgspec.Struct, frozen=True):
    """One `epoch-step` for each completed epoch, and a `page-member-proof` or ""."""

    epoch_steps: tuple[str, ...] = ()
    member: str = ""


class TableProofs:
    """Gives pages the proofs of one table, from memory. A negative slot means a viewer without one.

    Attributes:
        table: The table.
        descriptor: Its encoded descriptor, in hexadecimal.
    """

    def __init__(self, table: OpenTable) -> None:
        """Offer proofs of the blocks that the table's runtime keeps."""
        self.table = table
        self.descriptor = encode(table.runtime.table.descriptor).hex()
        self._blocks = table.runtime.recent_blocks

    @property
    def latest(self) -> BlockReply | None:
        """The proof of the latest block with a roll, which is equal for all viewers."""
        return next(map(_block_reply, self._newest_first()), None)

    def account_proof(self, slot: int) -> AccountProof | None:
        """Return the proof of a player's account after the block of `latest`."""
        return next((_account_proof(kept, slot) for kept in self._newest_first()), None)

    def payout(self, serial: int, number: int, slot: int) -> PayoutProof:
        """Return the proofs for a recent roll of the session with this serial number."""
        for kept in self._newest_first():
            if any((roll.session, roll.number) == (serial, number) for roll in kept.state.rolls):
                return PayoutProof(_block_reply(kept), _account_proof(kept, slot))
        return PayoutProof()

    def seat(self, slot: int) -> SeatProof:
        """Return the proofs of the validators, and of the identity key in `slot`."""
        steps = tuple(step.hex() for step in self.table.runtime.replica.epoch_changes)
        return SeatProof(steps, self._blocks.member_proof(slot).hex() if slot >= 0 else "")

    def _newest_first(self) -> list[KeptState]:
        return [kept for kept in reversed(self._blocks.rolls) if kept.block.finality]


def _block_reply(kept: KeptState) -> BlockReply:
    state = kept.state
    rolls = tuple(
        RollReply(roll.serial, roll.number, state.height, roll.dice, record.proof.hex())
        for roll, record in zip(state.result.rolls, state.rolls, strict=True)
    )
    return BlockReply(state.height, kept.rolls_proof.hex(), rolls)


def _account_proof(kept: KeptState, slot: int) -> AccountProof | None:
    if slot < 0:
        return None
    return AccountProof(kept.state.height, slot, kept.account_proof(slot).hex())
