"""Send a leader's block as an unsigned draft before it is written to disk (PROTOCOL 9.1).

The other validators then store the block while the leader does, so a bet waits for two consecutive
disk syncs instead of three. The leader's vote is sent after the write. A draft is unsigned, so a
leader that loses it in a crash has not committed to anything.
"""

from collections.abc import Sequence

from consensus.protocol.effects import BlockLogged, LogRecord, Persist, Send, VoteLogged
from consensus.protocol.messages import DRAFT_BYTES_MAX, Draft, FrameType, frame
from node.replica.effects import ReplicaEffect

_PROPOSAL = FrameType.PROPOSAL  # checked for every vote, and Enum attribute access is slow


def order_effects(
    persist: Persist, urgent: Sequence[LogRecord], effects: Sequence[ReplicaEffect]
) -> list[ReplicaEffect]:
    """Return `effects` with the disk write `persist` inserted, normally at the front.

    There is one exception, which saves latency. If the only urgent records are a small block that
    this node proposes and its vote for it, the block is sent unsigned before the write, and the
    vote after it. Any other urgent record rules this out, because the block could disclose that
    record before it is durable. For example, the parent's certificate in the block may contain a
    vote that this node has not stored yet.

    Args:
        persist: The write of all pending records.
        urgent: The records in `persist` that must be durable before the effects are performed.
        effects: The other effects of this processing step, in order.
    """
    match urgent:
        case [BlockLogged() as block, VoteLogged() as vote] if (
            block.hash == vote.digest and len(block.body) <= DRAFT_BYTES_MAX
        ):
            for index, effect in enumerate(effects):
                # Only a new proposal is broadcast. Retransmissions go to individual peers.
                if type(effect) is Send and effect.to is None and effect.frame[0] == _PROPOSAL:
                    return [
                        *effects[:index],
                        Send(None, frame(FrameType.DRAFT, Draft(block.header, block.body))),
                        persist,
                        Send(None, frame(FrameType.VOTE, vote.envelope)),
                        *effects[index + 1 :],
                    ]
        case _:
            pass
    return [persist, *effects]
