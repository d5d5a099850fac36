"""What a replica takes from its player, and what it answers beside the effects of the core."""

from collections.abc import Iterable
from dataclasses import dataclass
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
"""A member of the table by its slot: so everybody names a peer but engine and beacon, which know the
voters of their epoch by `ValidatorIndex`."""


class Submission(msgspec.Struct, frozen=True, gc=False):
    """One operation of the player here; the ticket comes back with its answer."""

    ticket: int
    operation: AnyOperation


@final
class Answer(msgspec.Struct, frozen=True, gc=False):
    """What became of a submission: at once with height 0 if refused here, else when final."""

    ticket: int
    height: int
    receipt: Receipt


class Played(msgspec.Struct, frozen=True, gc=False):
    """A final block's result, behind its `Committed`."""

    height: int
    result: BlockResult


@dataclass(frozen=True, slots=True)
class Rebased:
    """The journal begins at a state that was fetched: this object is over, make one from it."""

    height: int


SingleEffect: TypeAlias = (
    Send[PeerId] | RequestEntropy | PeerFault[PeerId] | Committed | Halt | Played | Rebased
)
ReplicaEffect: TypeAlias = Persist | Answer | SingleEffect


def sort_effects(
    effects: Iterable[ReplicaEffect],
) -> tuple[list[Send[PeerId]], list[LogRecord], list[Answer], list[SingleEffect]]:
    """Return sends that stand before all records, the records, answers, and the rest; each in order."""
    ahead: list[Send[PeerId]] = []
    records: list[LogRecord] = []
    answers: list[Answer] = []
    others: list[SingleEffect] = []
    for effect in effects:
        if type(effect) is Answer:
            answers.append(effect)
        elif type(effect) is Persist:
            records += effect.records
        elif type(effect) is Send and not records:
            ahead.append(effect)
        else:
            others.append(effect)
    return ahead, records, answers, others
