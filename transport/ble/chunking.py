"""Split a byte stream into flow-controlled chunks for Bluetooth LE (PROTOCOL 14.4).

This module does no I/O. The Bluetooth link layer retransmits lost packets, but an overloaded
Bluetooth stack drops chunks silently, so a sliding window limits the number of unread chunks.
Enhanced ATT spreads chunks over several channels, so sequence numbers restore their order.
"""

CHUNK_BYTES_MAX = 495
"""Maximum size of a chunk, chosen to fill two radio packets. BlueZ 5.63 to 5.68 silently drops a
write of more than 510 bytes.
"""
HEADER_BYTES = 2
WINDOW_CHUNKS = 8
"""Maximum number of unacknowledged data chunks. Reading half as many triggers an ACK."""
BACKLOG_BYTES = 4 << 10
"""A writer blocks above this many unsent bytes, about 0.25 s of Bluetooth LE throughput."""
_SEQUENCE_MODULUS = 256


class ChunkProtocol:
    """One end of a chunked byte stream with sliding-window flow control, without I/O."""

    def __init__(self, chunk_bytes: int) -> None:
        """Create an endpoint that sends chunks of up to `chunk_bytes` bytes, capped at 495."""
        self._payload_bytes = min(chunk_bytes, CHUNK_BYTES_MAX) - HEADER_BYTES
        assert self._payload_bytes > 0, f"chunk size of {chunk_bytes} bytes leaves no room for data"
        self.has_ended = False
        """True once the peer's end-of-stream marker has been received."""
        self._unsent = bytearray()
        self._is_finished = False
        self._sent = self._acked = 0  # All counters count only chunks that carry data.
        self._ready: list[bytes] = []
        self._early: dict[int, bytes] = {}  # by position in the stream; empty for its end
        self._received = self._consumed = self._consumed_reported = 0

    @property
    def is_full(self) -> bool:
        """True if the send buffer is full and the writer must wait."""
        return len(self._unsent) > BACKLOG_BYTES

    def write(self, data: bytes) -> None:
        """Append `data` to the send buffer."""
        self._unsent += data

    def finish(self) -> None:
        """Queue an end-of-stream marker after all buffered data."""
        self._is_finished = True

    def read(self) -> bytes:
        """Remove and return all received data, or empty bytes if there is none."""
        data = b"".join(self._ready)
        self._ready.clear()
        self._consumed = self._received
        return data

    def chunks_to_send(self) -> list[bytes]:
        """Return the chunks to send now: data within the window, an ACK and the end marker."""
        chunks = []
        while self._unsent and self._sent - self._acked < WINDOW_CHUNKS:
            chunks.append(self._pack(self._unsent[: self._payload_bytes]))
            del self._unsent[: self._payload_bytes]
            self._sent += 1
        if self._consumed - self._consumed_reported >= WINDOW_CHUNKS // 2:
            chunks.append(self._pack(b""))
        if self._is_finished and not self._unsent:
            self._is_finished = False
            chunks.append(bytes((self._sent % _SEQUENCE_MODULUS,)))
        return chunks

    def _pack(self, data: bytes | bytearray) -> bytes:
        self._consumed_reported = self._consumed
        return bytes((self._sent % _SEQUENCE_MODULUS, self._consumed % _SEQUENCE_MODULUS)) + data

    def receive(self, chunk: bytes) -> None:
        """Process a chunk from the peer.

        Raises:
            ValueError: The chunk violates the protocol. The stream cannot be used afterward.
        """
        if not 0 < len(chunk) <= CHUNK_BYTES_MAX:
            raise ValueError(f"chunk has {len(chunk)} bytes, not 1 to {CHUNK_BYTES_MAX}")
        if len(chunk) >= HEADER_BYTES:
            self._receive_ack(chunk[1])
        if len(chunk) == HEADER_BYTES:
            return
        data = chunk[HEADER_BYTES:]
        position = self._received + (chunk[0] - self._received) % _SEQUENCE_MODULUS
        # The end marker may follow a full window.
        if position + bool(data) > self._consumed_reported + WINDOW_CHUNKS:
            raise ValueError(f"chunk is outside the window of {WINDOW_CHUNKS} chunks")
        if position in self._early:
            raise ValueError(f"chunk {position} arrived twice")
        self._early[position] = data
        while self._early.get(self._received):
            self._ready.append(self._early.pop(self._received))
            self._received += 1
        self.has_ended = self._received in self._early

    def _receive_ack(self, consumed: int) -> None:
        newly_acked = (consumed - self._acked) % _SEQUENCE_MODULUS
        if newly_acked <= self._sent - self._acked:
            self._acked += newly_acked
        elif newly_acked < _SEQUENCE_MODULUS // 2:  # Otherwise, a later ACK has overtaken it.
            raise ValueError("peer acknowledged more chunks than were sent")
