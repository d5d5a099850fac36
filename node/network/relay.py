"""Links through a third member, between two that cannot reach each other (PROTOCOL 14.2).

A relay passes on records that it cannot read, in order, within bounds; it keeps nothing of them. The link
on top is one like any other: it shakes hands with the other end and notices whatever is altered.
"""

import enum
import math
from collections import deque
from collections.abc import Callable, Sequence

import trio

from transport.base import LinkClosed, LinkFault, PathInfo
from transport.link import Link

RELAYED = 128
"""The first byte of frames that carry a record between two members through a third."""
HEAD_BYTES = 34
QUEUE_BYTES_MAX = 1 << 20
"""What a relay holds for one neighbour, its own frames included, and what may wait to be read. With
more the relayed link ends, for nothing may be missing in it."""
BYTES_PER_SECOND = 1 << 20
"""What a relay lends each neighbour: for so long as that takes it reads nothing more from it."""

FRAME_COST_BYTES = 512
"""Charged for each frame beside its bytes, so that tiny ones are not for nothing."""
ARRIVED_SHARE = 16
"""So much less is charged to a relay for what it has passed on: it was others who said much. To look at it
takes several times less still."""
CALL_COST_BYTES = 16 << 10
"""Charged to a relay for each call that it passes on: somebody has to shake hands."""
CALL_SECONDS = 0.1
"""Who calls again sooner is sent away, for it is the relay that pays."""


class RelayDirection(enum.IntEnum):
    """Who speaks, the end that called or the one that was called, and whether a relay has to pass it on."""

    FROM_CALLER = 0
    FROM_CALLED = 1
    CALLER_SAID = 2
    CALLED_SAID = 3


def relayed(way: RelayDirection, other: bytes, record: bytes = b"") -> bytes:
    """Return a frame; `other` is whom it is for, or once it was passed on, whom it is from."""
    return bytes((RELAYED,)) + other + bytes((way,)) + record


class RelayedCarrier:
    """One end of such a link. No record in a frame says that it has ended."""

    def __init__(
        self, relay: Link, name: str, head: bytes, on_close: Callable[["RelayedCarrier"], None]
    ) -> None:
        """Speak through `relay`, which is the link with the member `name`; `head` begins each frame."""
        self.relay = relay
        self.head = head
        self._name, self._on_close = name, on_close
        self._unsent: tuple[bytes, ...] = ()
        self._arrived: deque[bytes] = deque()
        self._arrived_bytes = 0
        self._ended: LinkFault | None = None
        self._changed = trio.Event()

    @property
    def remote(self) -> str:
        """The other end, for logs."""
        return f"through {self._name}"

    @property
    def road(self) -> PathInfo:
        """By way of a member; how long that takes is not known."""
        return PathInfo("relay")

    @property
    def unheard(self) -> float:
        """Not known."""
        return 0.0

    async def silence(self) -> None:
        """Wait for ever: whose link is silent notices it."""
        await trio.sleep_forever()

    def send_probe(self) -> None:
        """Leave that to the same."""

    async def send_frames(self, frames: Sequence[bytes]) -> None:
        """Send all in one write; raises `LinkClosed`."""
        frames, self._unsent = (*self._unsent, *frames), ()
        if self._ended is not None:
            raise LinkClosed(self._ended)
        try:
            await self.relay.send([self.head + frame for frame in frames])
        except LinkClosed:
            raise LinkClosed(LinkFault.CUT, "the relay is gone") from None

    def send_nowait(self, frames: Sequence[bytes]) -> bool:
        """Take all; say whether all could go at once."""
        if self._unsent or self._ended is not None or self.relay.is_sending:
            self._unsent += tuple(frames)
            return False
        return self.relay.send_nowait([self.head + frame for frame in frames])

    async def receive_frames(self) -> list[bytes]:
        """Wait for at least one record and return all that arrived; raises `LinkClosed`."""
        while not self._arrived:
            if self._ended is not None:
                raise LinkClosed(self._ended)
            self._changed = trio.Event()
            await self._changed.wait()
        frames = list(self._arrived)
        self._arrived.clear()
        self._arrived_bytes = 0
        return frames

    def unread(self, frames: Sequence[bytes]) -> None:
        """Give records back for the next `receive_frames`."""
        self._arrived.extendleft(reversed(frames))

    def take(self, record: bytes) -> None:
        """Take what the relay passes on; nothing means that the other end is gone."""
        self._arrived_bytes += len(record)
        if not record:
            self.end(LinkFault.CLOSED)
        elif self._arrived_bytes > QUEUE_BYTES_MAX:
            self.end(LinkFault.STALLED)
        else:
            self._arrived.append(record)
            self._changed.set()

    def end(self, fault: LinkFault) -> None:
        """End, for whoever reads what is left."""
        if self._ended is None:
            self._ended = fault
            self._on_close(self)
        self._changed.set()

    async def aclose(self) -> None:
        """Close at once; ends a waiting `receive_frames`."""
        self._arrived.clear()
        self.end(LinkFault.LOCAL)
        await trio.lowlevel.checkpoint()


class Relays:
    """The relayed links of one node, and what it passes on between others."""

    def __init__(self, say: Callable[[bytes, bytes], bool], knows: Callable[[bytes], bool]) -> None:
        """`say` queues a frame for a member, by its identity, if there is a link and room for it.

        `knows` tells the identities of members.
        """
        self._knows = knows
        self.callers: deque[tuple[bytes, RelayedCarrier]] = deque()
        """Who has called through a relay and waits to be met, by identity."""
        self._say = say
        self._carriers: dict[tuple[bytes, bytes, int], RelayedCarrier] = {}
        self._lent: dict[tuple[bytes, bytes], None] = {}
        self._called_at: dict[bytes, float] = {}  # of each member, the last time that it was let

    def open(self, relay: Link, name: str, other: bytes, *, calls: bool = True) -> RelayedCarrier:
        """Return a carrier to another member through `relay`, which is the link with `name`."""
        way, answers = (
            (RelayDirection.FROM_CALLER, RelayDirection.CALLED_SAID)
            if calls
            else (RelayDirection.FROM_CALLED, RelayDirection.CALLER_SAID)
        )
        key = (relay.peer, other, int(answers))
        if (old := self._carriers.get(key)) is not None:
            old.end(LinkFault.CLOSED)

        def forget(carrier: RelayedCarrier) -> None:
            if self._carriers.get(key) is carrier:
                del self._carriers[key]
                self._say(relay.peer, carrier.head)

        carrier = RelayedCarrier(relay, name, relayed(way, other), forget)
        self._carriers[key] = carrier
        return carrier

    def take(self, relay: Link, name: str, frame: bytes) -> int:
        """Take a frame from a neighbour, or pass it on; return what that costs, 0 if it is none."""
        if len(frame) < HEAD_BYTES or frame[HEAD_BYTES - 1] >= len(RelayDirection):
            return 0
        cost = len(frame) + FRAME_COST_BYTES
        other, way, record = frame[1:33], frame[33], frame[HEAD_BYTES:]
        if way in {RelayDirection.FROM_CALLER, RelayDirection.FROM_CALLED}:
            if self._say(other, relayed(RelayDirection(way + 2), relay.peer, record)):
                self._lent[relay.peer, other] = None
            elif record:
                self._say(relay.peer, relayed(RelayDirection(3 - way), other))
            return cost
        cost //= ARRIVED_SHARE
        carrier = self._carriers.get((relay.peer, other, way))
        if carrier is None and way == RelayDirection.CALLER_SAID and record and self._knows(other):
            now = trio.current_time()
            if now < self._called_at.get(other, -math.inf) + CALL_SECONDS:
                self._say(relay.peer, relayed(RelayDirection.FROM_CALLED, other))
                return cost
            self._called_at[other] = now
            cost += CALL_COST_BYTES
            carrier = self.open(relay, name, other, calls=False)
            self.callers.append((other, carrier))
        if carrier is not None:
            carrier.take(record)
        return cost

    def lost(self, relay: Link, *, is_gone: bool) -> None:
        """Take note that a link has ended; if its member is gone, tell those whom it had reached so."""
        for carrier in [one for one in self._carriers.values() if one.relay is relay]:
            carrier.end(LinkFault.CUT)
        member = relay.peer
        for pair in [pair for pair in self._lent if is_gone and member in pair]:
            del self._lent[pair]
            other = pair[0] if pair[1] == member else pair[1]
            self._say(other, relayed(RelayDirection.CALLER_SAID, member))
            self._say(other, relayed(RelayDirection.CALLED_SAID, member))
