"""The events and the kinds of frame at which a fault can aim."""

from collections.abc import Mapping

from consensus.protocol.messages import ENVELOPE_TYPES, RECORD_TYPES, FrameType, VoteKind
from netsim.scenario.buttons import CLICKS

EVENTS: Mapping[str, str] = {
    "betting_closes": "A final block closes the betting for a roll.",
    "rolls": "A final block settles a roll.",
    "view_changes": "A view times out: a certificate skips it.",
    "epochs": "The first block of a new epoch becomes final.",
    "endings": "The game at a table ends. Node tier only.",
    "finales": "For the first time at a table, the next roll can end its match. Node tier only.",
    "podiums": "A match ends with its last hand. Node tier only.",
    "tables": "A node opens a table that no node has opened before. Node tier only.",
    "moves": "A node opens a new table that continues a game. Node tier only.",
    "closed_lids": "A computer goes to sleep. Node tier only.",
    "pipelines": "A node stores a block whose parent it does not know as final. Node tier only.",
    "messages": "A computer is about to send a TCP segment to another one. Node tier only.",
    "decisions": "A node has accepted a decision that must outlast a restart. Node tier only.",
}
"""The events that can trigger a fault, each with its description.

An event counts once, at the moment when the first node reports it.
"""
NODE_TIER_EVENTS = (*CLICKS, *(name for name in EVENTS if "Node tier only" in EVENTS[name]))
NODE_TIER_ROLES = "host", "decider", "sender"
COUNTED_AS = {FrameType.DRAFT: FrameType.PROPOSAL, FrameType.GUEST_BATCH: FrameType.ACTION}
"""The frame types that scenarios select by the name of another type."""
FRAME_KINDS = tuple(
    kind.name.lower().replace("_", "-")
    for kind in (*VoteKind, *sorted({*ENVELOPE_TYPES, *RECORD_TYPES}))
    if not isinstance(kind, FrameType) or kind not in {FrameType.VOTE, *COUNTED_AS}
)
"""The message types that a `FrameCheat` fault can select with its key `frames`."""
