"""Debug log lines for the inputs and effects of the event loop."""

import logging
from collections.abc import Sequence
from typing import assert_never

from consensus.protocol.effects import Committed, Halt, PeerFault, Persist, RequestEntropy, Send
from node.replica.effects import (
    BlockExecuted,
    DiceRevealed,
    PeerId,
    ReplicaEffect,
    StateSyncCompleted,
    Submission,
    SubmissionResult,
)

log = logging.getLogger(__name__)


def trace_inputs(frames: Sequence[tuple[PeerId, bytes]], submitted: Sequence[Submission]) -> None:
    """Log the frames and submissions of one step at debug level."""
    for peer, frame in frames:
        log.debug("receive peer=%d type=%d bytes=%d", peer, frame[0], len(frame))
    for submission in submitted:
        log.debug("submit ticket=%d operation=%s", submission.ticket, submission.operation)


def describe_effect(effect: ReplicaEffect) -> str:
    """Return a one-line summary of an effect for the debug log."""
    match effect:
        case Persist(records):
            return "persist " + ",".join(type(record).__name__ for record in records)
        case Send(to, frame):
            return f"send to={'all' if to is None else to} type={frame[0]} bytes={len(frame)}"
        case RequestEntropy(size):
            return f"entropy size={size}"
        case Committed():
            return f"committed height={effect.height} hash={effect.hash.hex()[:16]}"
        case BlockExecuted(height, _):
            return f"executed height={height}"
        case DiceRevealed():
            return f"dice serial={effect.serial} number={effect.number}"
        case PeerFault(peer, fault):
            return f"report peer={peer} fault={fault}"
        case SubmissionResult(ticket, height, _):
            return f"answer ticket={ticket} height={height}"
        case Halt(reason):
            return f"halt reason={reason}"
        case StateSyncCompleted(height):
            return f"rebased height={height}"
        case _:
            assert_never(effect)
