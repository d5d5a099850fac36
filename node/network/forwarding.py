"""Forwarded links between two members that cannot connect directly (PROTOCOL 14.2).

A third member forwards encrypted records in order, within rate and queue limits, and does not store
them. The two endpoints run an ordinary link over the forwarder, with its own end-to-end handshake,
so the forwarder cannot read records or alter them undetected.
"""

import enum
import math
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from typing import override

import trio

from node.network.frames import ServiceFrame
from node.network.peer import PeerState
from transport.base import THROUGH, LinkClosed, LinkFault, MonitoredPath, PathInfo
from transport.link import Link

HEADER_BYTES = 34
QUEUE_BYTES_MAX = 1 << 20
"""Queue limit for forwarded traffic.

It applies to a forwarder's whole send queue for one peer, and to the unread records at an endpoint.
Exceeding it closes the forwarded link, because a link cannot tolerate lost records.
"""
BYTES_PER_SECOND = 1 << 20
"""Forwarding bandwidth per peer, enforced by pausing reads from that peer."""

FRAME_COST_BYTES = 512
"""Overhead charged for each forwarded frame, so that tiny frames also count against the limit."""
DELIVERY_COST_DIVISOR = 16
"""Divisor of the rate-limit cost of a frame that a forwarder delivers to this node.

The cost is charged to the forwarder. It is reduced because the forwarder did not originate the
traffic. The reduced cost is still several times what it takes to process the frame.
"""
HANDSHAKE_COST_BYTES = 16 << 10
"""Bytes counted against a forwarder's rate limit for each new link that it brings to this node.

The charge covers the work of the link's handshake.
"""
HANDSHAKE_INTERVAL_SECONDS = 0.1
"""Minimum interval between incoming forwarded links from one member through one forwarder.

Faster attempts are refused. Each handshake counts against the rate limit of the forwarder, so the
member could otherwise use up that limit. Each forwarder has its own interval, because it can forge
attempts, which must not keep the member from using another forwarder.
"""
FIRST_RECORD_BYTES = 32
"""The size of the first handshake message, which starts a connection."""
LOAD_REFUSALS_MAX = 1
"""Maximum number of times that a busy member declines to forward one link over Bluetooth.

A member is busy if it already forwards other links. Declining lets less busy members accept first.
A member with an indirect route declines additional times.
"""
BACKOFF_PAUSE_SECONDS = 8, 45
"""A sender is backing off if the pause between its forwarding requests is in this range.

A member may refuse requests to forward a Bluetooth link, so that a member with a better route
accepts first. But it accepts at once if the time since the previous request for the same two
endpoints is in this range (minimum, maximum). The sender is then backing off after an outage, and
each refusal would cost it another long pause.
"""


class Direction(enum.IntEnum):
    """Identifies which endpoint sent a record, and whether it has been forwarded yet."""

    FROM_INITIATOR = 0
    FROM_RESPONDER = 1
    FORWARDED_FROM_INITIATOR = 2
    FORWARDED_FROM_RESPONDER = 3


def forwarding_frame(direction: Direction, other: bytes, record: bytes = b"") -> bytes:
    """Build a forwarding frame.

    `other` is the recipient's identity key on the way to the forwarder, and the sender's identity
    key after the forwarder has forwarded the frame.
    """
    return bytes((ServiceFrame.FORWARDING,)) + other + bytes((direction,)) + record


class ForwardedCarrier(MonitoredPath):
    """One endpoint of a connection that a third member forwards.

    Each frame carries one record, and an empty record closes the connection. The connection sends
    no liveness probes, because the underlying direct links detect unresponsive peers.
    """

    def __init__(
        self, via: Link, name: str, header: bytes, on_close: Callable[[ForwardedCarrier], None]
    ) -> None:
        """Create an endpoint that sends each record over `via`, with `header` in front of it.

        `via` is the link to the forwarder, and `name` is the forwarder's nickname.
        """
        self.via = via
        self.header = header
        self.bytes_received = 0
        self._name, self._on_close = name, on_close
        self._unsent: tuple[bytes, ...] = ()
        self._received: deque[bytes] = deque()
        self._unread_bytes = 0
        self._close_reason: LinkFault | None = None
        self._changed = trio.Event()

    @property
    def remote(self) -> str:
        """A description of the remote end for log lines."""
        return THROUGH + self._name

    @property
    @override
    def path(self) -> PathInfo:
        """The transport name, "forwarded", and the round-trip time of the link to the forwarder."""
        via = self.via.path
        return PathInfo(
            "forwarded",
            via.round_trip,
            forwarder=via.forwarder or self.via.peer,
            starts_over_bluetooth=via.starts_over_bluetooth,
            via=self.via.peer,
        )

    async def send_frames(self, frames: Sequence[bytes]) -> None:
        """Send all frames in one write. Raises `LinkClosed`."""
        frames, self._unsent = (*self._unsent, *frames), ()
        if self._close_reason is not None:
            raise LinkClosed(self._close_reason)
        try:
            await self.via.send([self.header + frame for frame in frames])
        except LinkClosed:
            raise LinkClosed(LinkFault.BROKEN, "the link to the forwarder closed") from None

    def send_nowait(self, frames: Sequence[bytes]) -> bool:
        """Send or buffer the frames without blocking. Return True if all were sent immediately."""
        if self._unsent or self._close_reason is not None or self.via.is_sending:
            self._unsent += tuple(frames)
            return False
        return self.via.send_nowait([self.header + frame for frame in frames])

    async def receive_frames(self) -> list[bytes]:
        """Wait for at least one record, and return all received records. Raises `LinkClosed`."""
        while not self._received:
            if self._close_reason is not None:
                raise LinkClosed(self._close_reason)
            self._changed = trio.Event()
            await self._changed.wait()
        frames = list(self._received)
        self._received.clear()
        self._unread_bytes = 0
        return frames

    def unread(self, frames: Sequence[bytes]) -> None:
        """Push records back, so that the next `receive_frames` returns them first."""
        self._received.extendleft(reversed(frames))

    def deliver(self, record: bytes) -> None:
        """Queue a record from the forwarder.

        An empty record means that the remote end closed.
        """
        self.bytes_received += len(record)
        self._unread_bytes += len(record)
        if not record:
            self.end(LinkFault.CLOSED)
        elif self._unread_bytes > QUEUE_BYTES_MAX:
            self.end(LinkFault.STALLED)
        else:
            self._received.append(record)
            self._changed.set()

    def end(self, fault: LinkFault) -> None:
        """Mark the carrier as closed. Records that were already received can still be read."""
        if self._close_reason is None:
            self._close_reason = fault
            self._on_close(self)
        self._changed.set()

    async def aclose(self) -> None:
        """Close immediately, discarding unread records and waking a blocked `receive_frames`."""
        self._received.clear()
        self.end(LinkFault.LOCAL)
        await trio.lowlevel.checkpoint()


class Forwarding:
    """Manages a node's forwarded connections, and forwards the records of other members."""

    def __init__(
        self, send_now: Callable[[bytes, bytes], bool], peers: Mapping[bytes, PeerState]
    ) -> None:
        """Create the forwarding state of one node.

        Args:
            send_now: Sends a frame to the member with the given identity key. Returns False if
                there is no link or its queue is full.
            peers: The other members by identity key. The caller keeps it up to date.
        """
        self._peers = peers
        self.incoming: deque[tuple[bytes, ForwardedCarrier]] = deque()
        """Incoming connections awaiting a handshake, with the initiator's identity key."""
        self._send_now = send_now
        self._carriers: dict[tuple[bytes, bytes, int], ForwardedCarrier] = {}
        self._forwarded_pairs: dict[tuple[bytes, bytes], None] = {}
        self._refusals = Counter[tuple[bytes, bytes]]()
        self._asked_at: dict[tuple[bytes, bytes], float] = {}
        self._accepted_at: dict[tuple[bytes, bytes], float] = {}  # by forwarder and initiator

    def open(
        self, via: Link, name: str, other: bytes, *, initiator: bool = True
    ) -> ForwardedCarrier:
        """Create this node's end of a forwarded connection to the member with identity key `other`.

        `via` is the link to the forwarder, and `name` is the forwarder's nickname.
        """
        direction, reply_direction = (
            (Direction.FROM_INITIATOR, Direction.FORWARDED_FROM_RESPONDER)
            if initiator
            else (Direction.FROM_RESPONDER, Direction.FORWARDED_FROM_INITIATOR)
        )
        key = (via.peer, other, int(reply_direction))
        if (old := self._carriers.get(key)) is not None:
            old.end(LinkFault.CLOSED)

        def remove_carrier(carrier: ForwardedCarrier) -> None:
            if self._carriers.get(key) is carrier:
                del self._carriers[key]
                self._send_now(via.peer, carrier.header)

        carrier = ForwardedCarrier(via, name, forwarding_frame(direction, other), remove_carrier)
        self._carriers[key] = carrier
        return carrier

    def handle_frame(self, via: Link, name: str, frame: bytes) -> int:
        """Forward a peer's frame to another member, or deliver it if it is for this node.

        `via` is the link to the peer that sent the frame, and `name` is that peer's nickname.

        Returns:
            The cost in bytes to charge to that peer, or 0 if the frame is malformed.
        """
        if len(frame) < HEADER_BYTES or frame[HEADER_BYTES - 1] >= len(Direction):
            return 0
        cost = len(frame) + FRAME_COST_BYTES
        other, direction, record = frame[1:33], frame[33], frame[HEADER_BYTES:]
        if direction in {Direction.FROM_INITIATOR, Direction.FROM_RESPONDER}:
            is_new = direction == Direction.FROM_INITIATOR and len(record) == FIRST_RECORD_BYTES
            is_new &= (via.peer, other) not in self._forwarded_pairs  # Any record can be that size.
            onward = forwarding_frame(Direction(direction + 2), via.peer, record)
            if not (is_new and self._declines(via, other)) and self._send_now(other, onward):
                self._note_pair(via.peer, other, is_open=bool(record))
            elif record:
                self._send_now(via.peer, forwarding_frame(Direction(3 - direction), other))
            return cost
        cost //= DELIVERY_COST_DIVISOR
        carrier = self._carriers.get((via.peer, other, direction))
        if (
            carrier is None
            and direction == Direction.FORWARDED_FROM_INITIATOR
            and len(record) == FIRST_RECORD_BYTES  # Any other is left over from a closed link.
            and other in self._peers
        ):
            now, source = trio.current_time(), (via.peer, other)
            if now < self._accepted_at.get(source, -math.inf) + HANDSHAKE_INTERVAL_SECONDS:
                self._send_now(via.peer, forwarding_frame(Direction.FROM_RESPONDER, other))
                return cost
            self._accepted_at[source] = now
            cost += HANDSHAKE_COST_BYTES
            carrier = self.open(via, name, other, initiator=False)
            self.incoming.append((other, carrier))
        if carrier is not None:
            carrier.deliver(record)
        return cost

    def _note_pair(self, sender: bytes, recipient: bytes, *, is_open: bool) -> None:
        if is_open:
            self._forwarded_pairs[sender, recipient] = None
        else:
            self._forwarded_pairs.pop((sender, recipient), None)
            self._forwarded_pairs.pop((recipient, sender), None)

    def _declines(self, incoming: Link, other: bytes) -> bool:
        """Return True to refuse to forward a Bluetooth link, because a better route may exist.

        A node that cannot reach a peer directly asks each member in turn to forward the link, and
        repeats this until one accepts. The longer a member's route, and the more links it already
        forwards, the more requests it refuses before it accepts. The member with the best route
        thus accepts first.
        """
        peer, pair, now = self._peers.get(other), (incoming.peer, other), trio.current_time()
        if peer is None or not incoming.path.starts_over_bluetooth:
            return False
        pause, self._asked_at[pair] = now - self._asked_at.get(pair, now), now
        if peer.channel is None:
            return False
        source, target = incoming.path.forwarder, peer.channel.link.path.forwarder
        if (source or incoming.peer) == (target or other):
            return True  # The route would go back the way it came.
        load = min(len(self._forwarded_pairs) // 2, LOAD_REFUSALS_MAX)
        detours = bool(source) + bool(target)
        self._refusals[pair] += 1
        is_backed_off = BACKOFF_PAUSE_SECONDS[0] <= pause <= BACKOFF_PAUSE_SECONDS[1]
        if self._refusals[pair] <= load + detours * (LOAD_REFUSALS_MAX + 1) and not is_backed_off:
            return True
        del self._refusals[pair]
        return False

    def on_link_closed(self, via: Link, *, is_disconnected: bool) -> None:
        """Close the forwarded connections that ran over a link that has closed.

        If the link's member is now disconnected, also notify every peer to which this node was
        forwarding for that member.
        """
        for carrier in [candidate for candidate in self._carriers.values() if candidate.via is via]:
            carrier.end(LinkFault.BROKEN)
        member = via.peer
        for pair in [pair for pair in self._forwarded_pairs if is_disconnected and member in pair]:
            del self._forwarded_pairs[pair]
            other = pair[0] if pair[1] == member else pair[1]
            self._send_now(other, forwarding_frame(Direction.FORWARDED_FROM_INITIATOR, member))
            self._send_now(other, forwarding_frame(Direction.FORWARDED_FROM_RESPONDER, member))
