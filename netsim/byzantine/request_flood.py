"""Amplification attack: a Byzantine node sends small requests that are expensive to answer.

Half of the attacker's frames request old blocks or their headers. The type of the other half
changes every `PHASE_MS`: it is each frame type in turn, and then a random mix of types.
"""

from typing import override

from consensus.protocol.effects import Send
from consensus.protocol.messages import (
    HEADERS_PER_REQUEST_MAX,
    FrameType,
    GetAnchor,
    GetBlocks,
    GetCert,
    Status,
    frame,
)
from netsim.byzantine.consensus_attacks import Adversary, Sends
from netsim.byzantine.memory_flood import JUNK_BUILDERS, MemoryFlooder, junk_frame
from node.replica.effects import PeerId

INTERVAL_MS = 10
PAIRS_PER_INTERVAL = 4
"""Pairs of frames that the attacker sends to each peer every `INTERVAL_MS`.

A pair is one block request and one frame of a varying type. Each peer gets 800 frames per second.
"""
PHASE_MS = 100
"""How long the attacker floods with one frame type before it switches to the next."""
EXPENSIVE_TYPES = (FrameType.GET_BLOCKS, FrameType.GET_CERT, FrameType.GET_ANCHOR, FrameType.STATUS)
"""Requests that cause storage reads, or whose responses are larger than the request."""
FLOOD_TYPES = tuple(dict.fromkeys((*EXPENSIVE_TYPES, *JUNK_BUILDERS)))


class RequestFlooder(MemoryFlooder):
    """Floods all peers with requests that are expensive to answer, and leaves no evidence."""

    def __init__(self) -> None:
        """Create the strategy. The flood starts with the node's first outgoing frame."""
        self._is_flooding = False

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Start the flood on the first call, and drop the attacker's regular signed messages.

        They come from the honest node that `adversary` wraps. One of them could conflict with a
        junk message, and so prove that the attacker cheats.
        """
        if not self._is_flooding:
            self._is_flooding = True
            self._flood(adversary)
        return super().on_send(adversary, send)

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Send no additional frames, because a timer drives the flood."""
        return ()

    def _flood(self, adversary: Adversary) -> None:
        network = adversary.context.network
        phase = network.now_ms // PHASE_MS % (len(FLOOD_TYPES) + 1)
        is_mixed = phase == len(FLOOD_TYPES)
        for peer in adversary.others:
            for _ in range(PAIRS_PER_INTERVAL):
                phase_type = adversary.rng.choice(FLOOD_TYPES) if is_mixed else FLOOD_TYPES[phase]
                for frame_type in (FrameType.GET_BLOCKS, phase_type):
                    network.transmit(
                        adversary.index, peer, expensive_frame(adversary, peer, frame_type)
                    )
        network.at(network.now_ms + INTERVAL_MS, lambda: self._flood(adversary))


def expensive_frame(adversary: Adversary, to: PeerId, frame_type: FrameType) -> bytes:
    """Return a frame of the given type that is expensive to answer or to reject."""
    final, epoch = adversary.context.node.coordinator.final, adversary.context.epoch()
    match frame_type:
        case FrameType.GET_BLOCKS:
            request = GetBlocks(final.hash, HEADERS_PER_REQUEST_MAX, adversary.rng.randrange(2))
            return frame(frame_type, request)
        case FrameType.GET_CERT:
            return frame(frame_type, GetCert(epoch, final.view))
        case FrameType.GET_ANCHOR:
            return frame(frame_type, GetAnchor(0))
        case FrameType.STATUS:
            lagging_status = Status(
                1, epoch, 0, 0, 0, bytes(32), 1 + adversary.rng.randrange(2**40), 0
            )
            return frame(frame_type, lagging_status)
        case _:
            return junk_frame(adversary, to, frame_type)
