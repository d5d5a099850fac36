"""What the owner of a replica does, as lines of a log for who looks for a fault."""

import logging
from collections.abc import Sequence
from typing import assert_never

from consensus.protocol.effects import Committed, Halt, PeerFault, Persist, RequestEntropy, Send
from node.replica.effects import Answer, PeerId, Played, Rebased, ReplicaEffect, Submission

log = logging.getLogger(__name__)


def trace_inputs(frames: Sequence[tuple[PeerId, bytes]], submitted: Sequence[Submission]) -> None:
    """Log the inputs of a turn; with the effects it is a complete trace."""
    for peer, frame in frames:
        log.debug("receive peer=%d number=%d bytes=%d", peer, frame[0], len(frame))
    for submission in submitted:
        log.debug("submit ticket=%d operation=%s", submission.ticket, submission.operation)


def describe_effect(effect: ReplicaEffect) -> str:
    """Return one line about an effect: all of it that a reader of the log can use."""
    match effect:
        case Persist(records):
            return "persist " + ",".join(type(record).__name__ for record in records)
        case Send(to, frame):
            return f"send to={'all' if to is None else to} number={frame[0]} bytes={len(frame)}"
        case RequestEntropy(size):
            return f"entropy size={size}"
        case Committed():
            return f"committed height={effect.height} hash={effect.hash.hex()[:16]}"
        case Played(height, _):
            return f"played height={height}"
        case PeerFault(peer, fault):
            return f"report peer={peer} fault={fault}"
        case Answer(ticket, height, _):
            return f"answer ticket={ticket} height={height}"
        case Halt(reason):
            return f"halt reason={reason}"
        case Rebased(height):
            return f"rebased height={height}"
        case _:
            assert_never(effect)
