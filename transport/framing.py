"""Length-prefixed frames over a byte stream, without I/O (PROTOCOL 14).

A frame is 4 bytes, big-endian, its length, then its bytes. The length is checked as soon as it is
known, so a peer can make the reader hold at most one frame of the limit and what it was fed.
"""

import struct
from collections.abc import Sequence

from transport.base import LinkClosed, LinkFault

HEAD_BYTES = 4
_HEAD = struct.Struct(">I")


def join_frames(frames: Sequence[bytes]) -> bytes:
    """Return the frames as one piece of a stream."""
    if len(frames) == 1:
        return _HEAD.pack(len(frames[0])) + frames[0]
    return b"".join([part for frame in frames for part in (_HEAD.pack(len(frame)), frame)])


class FrameReader:
    """Cuts a byte stream into frames, however it is delivered."""

    __slots__ = ("_buffer", "_frame_bytes_max", "_wanted")

    def __init__(self, frame_bytes_max: int) -> None:
        """Read frames of up to `frame_bytes_max` bytes."""
        self._frame_bytes_max = frame_bytes_max
        self._buffer = bytearray()  # the beginning of a frame
        self._wanted = 0  # so long it has to be for its length, or all of it, to be read

    @property
    def is_mid_frame(self) -> bool:
        """Whether the stream would end inside a frame now."""
        return bool(self._buffer)

    def feed(self, data: bytes) -> list[bytes]:
        """Take the next bytes and return the frames that they complete.

        Raises:
            LinkClosed: A length is above the limit; nothing was allocated for it.
        """
        if self._buffer:
            self._buffer += data
            if len(self._buffer) < self._wanted:
                return []
            data = bytes(self._buffer)
            self._buffer.clear()
        frames, start, available = [], 0, len(data)
        while start < available:
            end = head = start + HEAD_BYTES
            if head <= available:
                end += _HEAD.unpack_from(data, start)[0]
            if end - head > self._frame_bytes_max:
                raise LinkClosed(
                    LinkFault.OVERSIZED,
                    f"{end - head} bytes announced; the limit is {self._frame_bytes_max}",
                )
            if end > available:
                self._buffer += data[start:]
                self._wanted = end - start
                break
            frames.append(data[head:end])
            start = end
        return frames
