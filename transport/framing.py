"""Length-prefixed framing for byte streams, without I/O (PROTOCOL 14).

A frame is a 4-byte big-endian length followed by the payload. The reader validates the length as
soon as it arrives. A peer can therefore make it buffer at most one maximum-size frame plus the data
of one `feed` call.
"""

import struct
from collections.abc import Sequence

from transport.base import LinkClosed, LinkFault

LENGTH_PREFIX_BYTES = 4
_LENGTH_PREFIX = struct.Struct(">I")


def join_frames(frames: Sequence[bytes]) -> bytes:
    """Return `frames` concatenated, each preceded by its length prefix."""
    return b"".join([part for frame in frames for part in (_LENGTH_PREFIX.pack(len(frame)), frame)])


class FrameReader:
    """Incremental parser that splits a byte stream into length-prefixed frames."""

    def __init__(self, frame_bytes_max: int) -> None:
        """Create a reader that accepts frames of up to `frame_bytes_max` bytes."""
        self._frame_bytes_max = frame_bytes_max
        self._buffer = bytearray()  # The incomplete frame received so far.

    @property
    def is_mid_frame(self) -> bool:
        """True if the reader holds an incomplete frame."""
        return bool(self._buffer)

    def feed(self, data: bytes) -> list[bytes]:
        """Parse the next bytes of the stream and return the frames that they complete.

        Raises:
            LinkClosed: A length prefix exceeds the limit. No memory is allocated for that frame.
        """
        frames, buffer = [], self._buffer
        buffer += data
        while len(buffer) >= LENGTH_PREFIX_BYTES:
            (size,) = _LENGTH_PREFIX.unpack_from(buffer)
            if size > self._frame_bytes_max:
                detail = f"{size} bytes announced; the limit is {self._frame_bytes_max}"
                raise LinkClosed(LinkFault.OVERSIZED, detail)
            if (end := LENGTH_PREFIX_BYTES + size) > len(buffer):
                break
            frames.append(bytes(buffer[LENGTH_PREFIX_BYTES:end]))
            del buffer[:end]
        return frames
