"""Types for a replica's input and output: player submissions, and effects for the runtime.

An effect is an instruction or a report that the replica returns instead of performing I/O. The
effects defined here are in addition to those of the consensus core.
"""

from collections.abc import Iterable
from typing import NewType, TypeAlias, final

import msgspec

from consensus.protocol.effects import (
    Committed,
    Halt,
    LogRecord,
    PeerFault,
    Persist,
    RequestEntropy,
    Send,
)
from node.game.receipts import BlockResult, Receipt
from node.replica.mempool import AnyOperation

PeerId = NewType("PeerId", int)
"""Identifies a peer by its slot, which is its permanent member number at the table.

Only the consensus coordinator and the dice beacon use another numbering, the per-epoch
`ValidatorIndex`.
"""


class Submission(msgspec.Struct, frozen=True, gc=False):
    """An operation from the local player, with a ticket number that identifies its result."""

    ticket: int
    operation: AnyOperation


@final
class SubmissionResult(msgspec.Struct, frozen=True, gc=False):
    """The receipt for an operation that the local player submitted.

    `height` is that of the final block that executed the operation. It is 0 if this node refused
    the operation without a block.
    """

    ticket: int
    height: int
    receipt: Receipt


class BlockExecuted(msgspec.Struct, frozen=True, gc=False):
    """Reports the execution result of a final block. It follows that block's `Committed` effect."""

    height: int
    result: BlockResult


class DiceRevealed(msgspec.Struct, frozen=True, gc=False):
    """Reports the dice of a roll that this node has reconstructed, before it is settled.

    The settlement has the same dice (PROTOCOL 11.6). A roll may be settled without this report, and
    a restarted node may report a roll again.

    Attributes:
        height: The height of the final block that closed betting.
        session: The session's slot.
        serial: The session's serial number.
        number: The number of the roll in its session, from 1.
        dice: The faces, or () if the game's rules failed to produce any.
    """

    height: int
    session: int
    serial: int
    number: int
    dice: tuple[int, ...]


class StateSyncCompleted(msgspec.Struct, frozen=True):
    """Reports that state sync has stored a snapshot at `height` in the journal.

    The caller must discard the replica and create a new one from the journal.
    """

    height: int


OtherEffect: TypeAlias = (
    Send[PeerId]
    | RequestEntropy
    | PeerFault[PeerId]
    | Committed
    | Halt
    | BlockExecuted
    | DiceRevealed
    | StateSyncCompleted
)
ReplicaEffect: TypeAlias = Persist | SubmissionResult | OtherEffect


def partition_effects(
    effects: Iterable[ReplicaEffect],
) -> tuple[list[Send[PeerId]], list[LogRecord], list[SubmissionResult], list[OtherEffect]]:
    """Split a replica's effects into four groups, preserving the order within each group.

    Returns:
        The messages that precede the first disk write, the records to write, the results of
        submitted operations, and all other effects.
    """
    early_sends: list[Send[PeerId]] = []
    records: list[LogRecord] = []
    results: list[SubmissionResult] = []
    others: list[OtherEffect] = []
    for effect in effects:
        if type(effect) is SubmissionResult:
            results.append(effect)
        elif type(effect) is Persist:
            records += effect.records
        elif type(effect) is Send and not records:
            early_sends.append(effect)
        else:
            others.append(effect)
    return early_sends, records, results, others
