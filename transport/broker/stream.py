"""Reliable byte stream between two nodes, carried in MQTT messages (PROTOCOL 14.6).

Every message that a node publishes has a segment for each of its streams, with or without data. A
segment states how far its sender has written and read. Acknowledgments and keepalives therefore
need no messages of their own, and the next message reveals a lost one. The receiver then requests a
retransmission of everything that it has not read (go-back-N).
"""

import math
import os
from collections.abc import Callable

import trio

from transport.base import BROKER_PATH, PathInfo
from transport.broker.envelope import CLOSE, OPEN, RESEND, STREAM_ID_BYTES, Segment, stream_address
from transport.delay_meter import TIMING
from transport.framing import LENGTH_PREFIX_BYTES
from transport.link import COUNT_BYTES
from transport.noise import TAG_BYTES

WINDOW_BYTES = 64 << 10
"""Flow-control window: the most bytes that may be sent but not yet read by the peer.

It bounds the receiver's buffer.
"""
HEARTBEAT_SECONDS = 1.8
"""Heartbeat interval: a node with an open stream sends an MQTT message at least this often."""
SILENCE_SECONDS = HEARTBEAT_SECONDS + 0.8
"""If a peer has sent nothing for this long, its heartbeat is overdue, and this node requests a
retransmission.
"""
ACKNOWLEDGMENT_SECONDS = HEARTBEAT_SECONDS + 1.2
"""Data counts as lost or delayed by the broker if the peer keeps publishing, but has not
acknowledged the data after this long.
"""
RESEND_SECONDS = 0.5
"""Minimum interval between retransmissions, and between requests for them."""
REORDER_SECONDS = 0.25
"""How long a gap may wait for a slower broker's copy before a retransmission is requested.

The request makes the peer leave its broker, which may not be the one that lost the data.
"""
OPEN_TIMEOUT_SECONDS = 5
OPEN_RETRY_SECONDS = 1
"""Delay before an unanswered request to open a stream is repeated. The second repetition follows
3 s after the original request.
"""
LINGER_SECONDS = 4
"""How long a closed stream still tries to deliver its last data."""
ANY_BROKER = bytes(8)
"""The label in a request for a stream that prefers no broker."""
PING_BYTES = 2 * LENGTH_PREFIX_BYTES + COUNT_BYTES + TIMING.size + TAG_BYTES
"""Size of a link's keepalive ping in the stream. Every other write is larger.

The stream recognizes a ping by this size, and holds it until the node's next MQTT message. A node
sends one at least every `HEARTBEAT_SECONDS`, so the pings of all its links share that message.
"""


class BrokeredStream:
    """One end of a reliable byte stream through MQTT brokers. It implements `UserspaceStream`.

    A `Rendezvous` sends and receives the stream's segments.
    """

    def __init__(
        self, identity: bytes, peer: bytes, wake: Callable[[], None], remote_id: bytes | None
    ) -> None:
        """Create one end of a stream.

        Args:
            identity: The identity key of this end.
            peer: The identity key of the other end.
            wake: Called when `due_at` may have become earlier.
            remote_id: The id in the peer's request, or None if this node sends the request.
        """
        now = trio.current_time()
        self.peer, self.remote_id = peer, remote_id
        self._local_id = os.urandom(STREAM_ID_BYTES)
        self.address = stream_address(identity, self._local_id)
        self.is_incoming = remote_id is not None
        self.is_established = False
        """True once the peer has sent a segment to this end's random `address`. That proves that
        the peer is live, because a replayed message cannot contain the address.
        """
        self.expires_at = now + OPEN_TIMEOUT_SECONDS
        self.brokers: set[int] = set()
        """Indices of the brokers through which the peer is known to be reachable."""
        self.preferred, self.opened_at = ANY_BROKER, now
        """The label of the broker that both ends use, unless it has failed since that time."""
        self.needs_all_brokers = True
        """True if the next MQTT message must carry a segment of this stream to all brokers."""
        self._wake = wake
        self._changed = trio.Event()
        self._is_urgent = True
        self._is_closed = self._is_peer_closed = False
        self._number, self._received_at = -1, now  # Of the peer's latest publish.
        self._request_at = math.inf  # When to send the next OPEN or RESEND.
        # Sending: `_outgoing` starts at position `_acknowledged`, and is sent up to `_sent`.
        self._outgoing = bytearray()
        self._acknowledged = self._sent = 0
        self._timed: tuple[int, float] | None = None  # A position, and when it was sent.
        self._resent_at = -math.inf
        # Receiving: `_incoming` starts at position `_read`, which was last sent as `_reported`.
        self._incoming = bytearray()
        self._read = self._reported = 0
        self._has_gap = False

    @property
    def path(self) -> PathInfo:
        """The stream's network path, named `BROKER_PATH`, without round-trip time or loss."""
        return PathInfo(BROKER_PATH, via=self.preferred)

    @property
    def idle_seconds(self) -> float:
        """Seconds since the latest MQTT message from the peer."""
        return trio.current_time() - self._received_at

    async def wait_unresponsive(self) -> None:
        """Wait until the peer has been silent for twice `SILENCE_SECONDS`.

        By then, a retransmission has been requested on every broker without success.
        """
        received_at = None
        while received_at != self._received_at:
            received_at = self._received_at
            await trio.sleep_until(received_at + 2 * SILENCE_SECONDS)

    def send_probe(self) -> None:
        """Do nothing. No probe is needed, because the peer sends heartbeats anyway."""

    async def wait_established(self) -> None:
        """Wait until the peer has answered, or the stream has ended."""
        while not self.is_established and not self._is_peer_closed:
            await self._changed.wait()

    async def receive_some(self) -> bytes:
        """Wait for data and return it, or return empty bytes at the end of the stream."""
        await trio.lowlevel.checkpoint()
        while not (self._incoming or self._is_closed or self._is_peer_closed):
            await self._changed.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        data, self._incoming = bytes(self._incoming), bytearray()
        self._read += len(data)
        if self._read - self._reported >= WINDOW_BYTES // 4:
            self._send_soon()
        return data

    async def send_all(self, data: bytes) -> None:
        """Queue `data`, waiting while a whole window is unacknowledged."""
        await trio.lowlevel.checkpoint()
        while not self.send_nowait(data):
            if self._is_closed:
                raise trio.ClosedResourceError
            if self._is_peer_closed:
                raise trio.BrokenResourceError("the stream through the relay has ended")
            await self._changed.wait()

    def send_nowait(self, data: bytes) -> bool:
        """Queue all of `data` and return True, or return False if the stream is full or closed."""
        if self._is_closed or self._is_peer_closed or len(self._outgoing) >= WINDOW_BYTES:
            return False
        self._outgoing += data
        if data and len(data) != PING_BYTES:
            self._send_soon()
        return True

    async def aclose(self) -> None:
        """Close without waiting. Queued data is still sent for `LINGER_SECONDS`."""
        self.close()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Close as `aclose` does, but without yielding to other tasks."""
        if not self._is_closed:
            self._is_closed = True
            linger = LINGER_SECONDS if self.is_established else 0
            self.expires_at = min(self.expires_at, trio.current_time() + linger)
            self._send_soon()
            self._notify()

    def end(self) -> None:
        """Stop sending and receiving. Data that was already received can still be read."""
        self._is_peer_closed = True
        self.expires_at = -math.inf
        self._notify()

    def resend(self) -> None:
        """Send all unacknowledged data again, on every broker."""
        self._sent, self._timed = self._acknowledged, None
        self._resent_at = trio.current_time()
        self.needs_all_brokers = True
        self._send_soon()

    @property
    def sendable_bytes(self) -> int:
        """The number of unsent bytes that fit into the send window of `WINDOW_BYTES`."""
        return self._acknowledged + min(len(self._outgoing), WINDOW_BYTES) - self._sent

    def due_at(self, *, can_send_data: bool) -> float:
        """Return when this stream next needs to send an MQTT message, not counting heartbeats."""
        if self._is_urgent and (can_send_data or not self.sendable_bytes):
            return -math.inf
        return self._request_at

    def next_segment(self, data_bytes_max: int) -> Segment:
        """Return this stream's part of the next MQTT message, and count its data as sent."""
        now, offset, flags = trio.current_time(), self._sent, 0
        start = offset - self._acknowledged
        data = bytes(self._outgoing[start : start + min(self.sendable_bytes, data_bytes_max)])
        self._sent += len(data)
        if data and self._timed is None:
            self._timed = self._sent, now
        if now >= self._request_at:
            self.needs_all_brokers = True
            if self.remote_id is not None:
                flags |= RESEND
                self._request_at = now + (RESEND_SECONDS if self._has_gap else HEARTBEAT_SECONDS)
        if self.remote_id is not None:
            destination = stream_address(self.peer, self.remote_id)
        else:
            destination = self.peer[:STREAM_ID_BYTES]
            flags |= OPEN
            offset = int.from_bytes(self.preferred)
            if self.needs_all_brokers:
                self._request_at = now + max(OPEN_RETRY_SECONDS, 2 * self.idle_seconds)
        if self._is_closed and self._sent == self._acknowledged + len(self._outgoing):
            flags |= CLOSE
        self._is_urgent, self._reported = self.sendable_bytes > 0, self._read
        return Segment(flags, destination, self._local_id, offset, self._read, data)

    def handle_segment(self, segment: Segment, number: int, broker: int) -> bool:
        """Process a stream segment from an authenticated MQTT message of the peer.

        `number` is the message's sequence number, and `broker` is the broker that delivered it.

        Returns:
            True if data was resent because this node's earlier messages seem lost or delayed.
        """
        now = trio.current_time()
        if now >= self.expires_at:
            return False
        if number <= self._number:  # A copy from another broker, or a replay.
            self._add_broker(broker)
            # Its data is still needed if a quicker broker lost it and delivered a later message.
            if self.is_established and 0 <= self._known_bytes(segment) < len(segment.data):
                self._accept_data(segment, now)
            return False
        self._number, self._received_at = number, now
        if segment.flags & OPEN:
            if not self.is_established:
                self.resend()
            self._add_broker(broker)
            return False
        if not self.is_established:
            self.is_established, self.remote_id, self.expires_at = True, segment.source, math.inf
        if segment.flags & RESEND:  # The peer sent this on all the brokers that it still has.
            self.brokers &= {broker}
        self._add_broker(broker)
        self._accept_acknowledgment(segment.acknowledged)
        self._accept_data(segment, now)
        self._wake()
        is_late = self._timed is not None and now - self._timed[1] > ACKNOWLEDGMENT_SECONDS
        if (segment.flags & RESEND or is_late) and now - self._resent_at >= RESEND_SECONDS:
            self.resend()
            return True
        return False

    def _add_broker(self, broker: int) -> None:
        if broker not in self.brokers:
            self.brokers.add(broker)
            self.needs_all_brokers = True  # The peer may not know this node's brokers either.

    def _accept_acknowledgment(self, position: int) -> None:
        if not 0 < position - self._acknowledged <= len(self._outgoing):
            return
        was_blocked = len(self._outgoing) > WINDOW_BYTES
        del self._outgoing[: position - self._acknowledged]
        self._acknowledged, self._sent = position, max(self._sent, position)
        self._is_urgent |= was_blocked
        if self._timed is not None and position >= self._timed[0]:
            self._timed = None

    def _known_bytes(self, segment: Segment) -> int:
        """Return how much of a segment's data has arrived before. It is negative after a gap."""
        return self._read + len(self._incoming) - segment.offset

    def _accept_data(self, segment: Segment, now: float) -> None:
        self._notify()
        known_bytes = self._known_bytes(segment)
        if known_bytes < 0:
            if not self._has_gap:
                wait = REORDER_SECONDS if len(self.brokers) > 1 else 0
                self._has_gap, self._request_at = True, now + wait
            return
        self._has_gap, self._request_at = False, now + SILENCE_SECONDS
        self._incoming += segment.data[known_bytes:]
        if len(self._incoming) > WINDOW_BYTES or segment.flags & CLOSE:
            self.end()

    def _send_soon(self) -> None:
        self._is_urgent = True
        self._wake()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
