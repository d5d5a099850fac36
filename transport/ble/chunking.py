"""A stream of bytes over a Bluetooth connection, which carries small chunks in order (PROTOCOL 14.4).

Without I/O. The radio repeats what gets lost, but a stack that has too much to hold drops chunks without
a word. So no more are under way than a reader has room for, and a gap ends the stream.
"""

CHUNK_BYTES_MAX = 512
"""No value of an attribute is longer, whatever a connection would carry (Bluetooth Core, 3 F 3.2.9)."""
HEAD_BYTES = 2
WINDOW_CHUNKS = 8
"""What may be under way. Half of it, once read, is worth an answer."""
BACKLOG_BYTES = 4 << 10
"""With more than this to send a writer waits: a quarter of a second at what a radio carries."""
_COUNTS = 256


class ChunkProtocol:
    """One end of a stream."""

    __slots__ = (
        "_confirmed", "_is_finished", "_ready", "_received", "_room", "_sent", "_taken", "_told",
        "_unsent", "has_ended",
    )  # fmt: skip

    def __init__(self, chunk_bytes: int) -> None:
        """Send chunks of up to `chunk_bytes`, or 512 if that is less."""
        self._room = min(chunk_bytes, CHUNK_BYTES_MAX) - HEAD_BYTES
        assert self._room > 0, f"chunks of {chunk_bytes} bytes"
        self.has_ended = False
        """Whether the other end has said all, and closes."""
        self._unsent = bytearray()
        self._is_finished = False
        self._sent = self._confirmed = 0  # chunks with data, as all that follow
        self._ready: list[bytes] = []
        self._received = self._taken = self._told = 0

    @property
    def is_full(self) -> bool:
        """Whether whoever writes has to wait."""
        return len(self._unsent) > BACKLOG_BYTES

    def write(self, data: bytes) -> None:
        """Let bytes go out behind those before."""
        self._unsent += data

    def finish(self) -> None:
        """Say that nothing follows, behind all that was written."""
        self._is_finished = True

    def read(self) -> bytes:
        """Return all that has arrived, nothing if nothing has."""
        data = b"".join(self._ready)
        self._ready.clear()
        self._taken = self._received
        return data

    def outgoing(self) -> list[bytes]:
        """Return the chunks that are to be sent now."""
        made = []
        while self._unsent and self._sent - self._confirmed < WINDOW_CHUNKS:
            made.append(self._pack(self._unsent[: self._room]))
            del self._unsent[: self._room]
            self._sent += 1
        if self._taken - self._told >= WINDOW_CHUNKS // 2:
            made.append(self._pack(b""))
        if self._is_finished and not self._unsent:
            self._is_finished = False
            made.append(bytes((self._sent % _COUNTS,)))
        return made

    def _pack(self, data: bytes | bytearray) -> bytes:
        self._told = self._taken
        return bytes((self._sent % _COUNTS, self._taken % _COUNTS)) + data

    def receive(self, chunk: bytes) -> None:
        """Take what has arrived.

        Raises:
            ValueError: It cannot be what follows; the stream is of no use any more.
        """
        if not chunk or chunk[0] != self._received % _COUNTS:
            raise ValueError("a chunk got lost on the way, or is none")
        if len(chunk) < HEAD_BYTES:
            self.has_ended = True
            return
        confirmed = (chunk[1] - self._confirmed) % _COUNTS
        if confirmed > self._sent - self._confirmed:
            raise ValueError("the other end has read more than was sent")
        self._confirmed += confirmed
        if len(chunk) == HEAD_BYTES:
            return
        if self._received - self._told >= WINDOW_CHUNKS:
            raise ValueError(f"more than {WINDOW_CHUNKS} chunks came without waiting for an answer")
        self._received += 1
        self._ready.append(chunk[HEAD_BYTES:])
