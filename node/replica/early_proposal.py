"""A leader's block goes out before it is durable, and its vote behind that (PROTOCOL 9.1).

So the others write the block to their disks while the leader does, and a bet waits for two syncs in a
row instead of three. A draft is not signed: a leader that forgets it has promised nothing.
"""

from collections.abc import Sequence

from consensus.protocol.effects import BlockLogged, LogRecord, Persist, Send, VoteLogged
from consensus.protocol.messages import DRAFT_BYTES_MAX, Draft, FrameType, frame
from node.replica.effects import ReplicaEffect

_PROPOSAL = FrameType.PROPOSAL  # asked of every vote, and a member of an Enum is found slowly


def around(
    persist: Persist, urgent: Sequence[LogRecord], effects: Sequence[ReplicaEffect]
) -> list[ReplicaEffect]:
    """Return the effects of a step with its `persist`, of whose records the `urgent` ones may not wait.

    It comes first, unless these are those of a proposal alone. Any other might show in the block: an own
    vote in the certificate of its parent, say.
    """
    match urgent:
        case [BlockLogged() as block, VoteLogged() as vote] if len(block.body) <= DRAFT_BYTES_MAX:
            for at, effect in enumerate(effects):
                # One that is repeated goes to single peers.
                if type(effect) is Send and effect.to is None and effect.frame[0] == _PROPOSAL:
                    return [
                        *effects[:at],
                        Send(None, frame(FrameType.DRAFT, Draft(block.header, block.body))),
                        persist,
                        Send(None, frame(FrameType.VOTE, vote.envelope)),
                        *effects[at + 1 :],
                    ]
        case _:
            pass
    return [persist, *effects]
