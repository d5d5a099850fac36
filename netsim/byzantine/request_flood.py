"""A Byzantine host that keeps others busy: for few words of its own as much of their work as there is.

Without end it asks for old headers, and beside that says every kind of message, one after the other and
now and then all mixed.
"""

# mypy: disable-error-code="explicit-override"
# The decorator is of Python 3.12.

from collections.abc import Iterable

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
from netsim.byzantine import consensus_attacks as a
from netsim.byzantine.memory_flood import MAKERS, MemoryFlooder, hoard
from node.replica.effects import PeerId

EVERY_MS = 10
FRAMES = 4
"""Of the one and of the other, to each host in that time: 800 a second."""
PHASE_MS = 100
"""How long it says one kind before the next."""
HUNGRY = (FrameType.GET_BLOCKS, FrameType.GET_CERT, FrameType.GET_ANCHOR, FrameType.STATUS)
"""What makes others read, and answer with more than they heard."""
KINDS = tuple(dict.fromkeys((*HUNGRY, *MAKERS)))


class RequestFlooder(MemoryFlooder):
    """See the module's text. Like a hoarder it signs nothing that two statements could prove."""

    def __init__(self) -> None:
        """Ask nothing before the first word."""
        self._asks = False

    def speak(self, me: a.Adversary, send: Send[PeerId]) -> Iterable[Send[PeerId]]:
        """Begin to ask."""
        if not self._asks:
            self._asks = True
            self._ask(me)
        return super().speak(me, send)

    def hear(self, me: a.Adversary, sender: int, data: bytes) -> Iterable[Send[PeerId]]:
        """Add nothing: it says enough."""
        del me, sender, data
        return ()

    def _ask(self, me: a.Adversary) -> None:
        network = me.seat.network
        phase = network.now_ms // PHASE_MS % (len(KINDS) + 1)
        for peer in me.others:
            for _ in range(FRAMES):
                other = KINDS[phase] if phase < len(KINDS) else me.rng.choice(KINDS)
                for number in (FrameType.GET_BLOCKS, other):
                    network.transmit(me.index, peer, demand(me, peer, number))
        network.at(network.now_ms + EVERY_MS, lambda: self._ask(me))


def demand(me: a.Adversary, to: PeerId, number: FrameType) -> bytes:
    """Return a frame of this number that takes much to answer, or at least to refuse."""
    final, epoch = me.seat.node.engine.final, me.seat.epoch()
    match number:
        case FrameType.GET_BLOCKS:
            ask = GetBlocks(final.hash, HEADERS_PER_REQUEST_MAX, me.rng.randrange(2))
            return frame(number, ask)
        case FrameType.GET_CERT:
            return frame(number, GetCert(epoch, final.view))
        case FrameType.GET_ANCHOR:
            return frame(number, GetAnchor(0))
        case FrameType.STATUS:
            lost = Status(1, epoch, 0, 0, 0, bytes(32), 1 + me.rng.randrange(2**40), 0)
            return frame(number, lost)
        case _:
            return hoard(me, to, number)
