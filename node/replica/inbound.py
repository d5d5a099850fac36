"""Decode and count the frames received from peers (PROTOCOL 6).

Every frame passes a size check, strict decoding and a schema check. A valid frame becomes a typed
message. An invalid one is a peer fault and has no other effect. Signatures are verified later, once
the message is known not to be a duplicate.
"""

from collections.abc import Callable
from typing import TypeAlias

from consensus.encoding import DecodeError
from consensus.protocol.messages import FrameType, Message, parse_frame

Parse: TypeAlias = Callable[[bytes], tuple[FrameType, Message]]
"""`parse_frame` or a caching wrapper around it. Caching is safe because messages are immutable."""


class MessageProcessor:
    """Decodes frames into messages, and counts the valid frames by type and the malformed ones."""

    def __init__(self, parse: Parse = parse_frame) -> None:
        """Create a processor that decodes with `parse` and has all counters at zero."""
        self._parse = parse
        self.received: dict[FrameType, int] = dict.fromkeys(FrameType, 0)
        self.malformed = 0

    def decode(self, frame: bytes) -> tuple[FrameType, Message] | str:
        """Return the type and message of a frame, or an error message if it is malformed."""
        try:
            frame_type, message = self._parse(frame)
        except DecodeError as error:
            self.malformed += 1
            return str(error)
        self.received[frame_type] += 1
        return frame_type, message
