"""The proofs with which a page checks its own bets and payouts without trusting the node.

Binary values are in hexadecimal. PROTOCOL 9.4 defines their formats.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Literal

import msgspec

from consensus.encoding import encode
from node.errors import OperatorError
from node.lifecycle.open_table import OpenTable
from node.runtime.recent_blocks import KeptState
from node.views.table import RollView
from node.web.state.stored_rolls import StoredRoll, StoredRolls, ThreadTurn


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


class OriginProof(msgspec.Struct, frozen=True):
    """An earlier table of the game: its descriptor, and an `epoch-step` for each completed epoch.

    `header` is that of the block at which the game left it, or "" for the start of an epoch.
    """

    descriptor: str
    epoch_steps: tuple[str, ...]
    header: str


class PayoutProof(msgspec.Struct, frozen=True):
    """The proof of a roll and of one player's result. A part that the node lacks is null.

    Attributes:
        origin: The table of `proof`, if that is an earlier one.
        roll: The roll with the payouts that the player's state would list, if it was asked for.
        gap: Why there is no `proof`: the node has `skipped` the roll, or a move has settled it.
        keepers: For a skipped roll, the players whose computers should have it.
    """

    proof: BlockReply | None = None
    account_proof: AccountProof | None = None
    origin: OriginProof | None = None
    roll: RollView | None = None
    gap: Literal["", "skipped", "moved"] = ""
    keepers: tuple[str, ...] = ()


class SeatProof(msgspec.Struct, frozen=True):
    """One `epoch-step` for each completed epoch, and a `page-member-proof` or ""."""

    epoch_steps: tuple[str, ...] = ()
    member: str = ""


class TableProofs:
    """Gives pages the proofs of one table. A negative slot means a viewer without one.

    Attributes:
        table: The table.
        descriptor: Its encoded descriptor, in hexadecimal.
        stored: Its stored game, which has the rolls that are no longer in memory.
    """

    def __init__(self, table: OpenTable) -> None:
        """Offer proofs of the blocks that the table's runtime keeps, and of the stored ones."""
        self.table = table
        self.descriptor = encode(table.runtime.table.descriptor).hex()
        self._blocks = table.runtime.recent_blocks
        table_dir = table.player.data_dir.table_dir(table.runtime.table.chain_id)
        self.stored = StoredRolls(table_dir, table.runtime.table)

    @property
    def latest(self) -> BlockReply | None:
        """The proof of the latest block with a roll, which is equal for all viewers."""
        return next(map(_block_reply, self._newest_first()), None)

    def account_proof(self, slot: int) -> AccountProof | None:
        """Return the proof of a player's account after the block of `latest`."""
        kept = next(self._newest_first(), None)
        return None if kept is None else _account_proof(kept, slot)

    def recent_payout(self, serial: int, number: int, slot: int) -> PayoutProof | None:
        """Return the proofs for a roll of the session with this serial number, if in memory."""
        for kept in self._newest_first():
            if any((roll.session, roll.number) == (serial, number) for roll in kept.state.rolls):
                return PayoutProof(_block_reply(kept), _account_proof(kept, slot))
        return None

    async def seat(self, slot: int, turn: ThreadTurn) -> SeatProof:
        """Return the proofs of the validators, and of the identity key in `slot`."""
        member = self._blocks.member_proof(slot) if slot >= 0 else b""
        final = self.table.runtime.replica.final
        if not member and 0 <= slot < len(final.membership.members):
            with suppress(OperatorError):  # No block has become final since the node's start.
                kept = await self.stored.state(final.height, turn)
                member = kept.member_proof(slot) if kept else b""
        steps = tuple(step.hex() for step in self.table.runtime.replica.epoch_changes)
        return SeatProof(steps, member.hex())

    def _newest_first(self) -> Iterator[KeptState]:
        return (kept for kept in reversed(self._blocks.rolls) if kept.block.finality)


def stored_payout(roll: StoredRoll, slot: int) -> PayoutProof:
    """Return the proofs for a stored roll, or why it has none."""
    if roll.view is None:
        return PayoutProof(gap="skipped", keepers=roll.keepers)
    if roll.kept is None:
        return PayoutProof(gap="moved")
    origin = None
    if (left := roll.origin) is not None:
        steps = tuple(step.hex() for step in left.epochs)
        origin = OriginProof(encode(left.descriptor).hex(), steps, left.header.hex())
    return PayoutProof(_block_reply(roll.kept), _account_proof(roll.kept, slot), origin)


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
