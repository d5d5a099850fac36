"""Simulate a node that runs a different software version, by rewriting its outgoing frames.

Only protocol version 1 exists, so the other versions are invented. A newer version sends unknown
frame types, extra fields and a higher header version. An older version omits fields. Receivers must
count and discard such frames, and still process the sender's valid ones (PROTOCOL 2 and 6).
"""

import random
from contextlib import suppress

from msgspec.structs import astuple

from consensus.crypto.signing import build_envelope, parse_envelope
from consensus.encoding import DecodeError, Value, decode, decode_as, encode
from consensus.protocol.messages import ENVELOPE_TYPES, RECORD_TYPES, FrameType
from netsim.scenario.schema import VersionChange

UNKNOWN_FRAME_TYPES = tuple(
    n for n in range(256) if n not in RECORD_TYPES and n not in ENVELOPE_TYPES
)
"""Frame type numbers that the protocol does not define."""
_NEXT_VERSION = 2
_BODY_BYTES_MAX = 300


class VersionSkew:
    """Rewrites the frames of one node while it simulates a different version."""

    def __init__(self, rng: random.Random, fault: VersionChange) -> None:
        """Create the rewriter. `rng` decides which frames are changed or added."""
        self._rng = rng
        self._fault = fault
        self.skewed_frames = 0
        """The number of frames produced that are invalid in the current version."""

    def rewrite(self, data: bytes) -> list[bytes]:
        """Return the frames that the simulated version sends instead of `data`."""
        fault, rng = self._fault, self._rng
        frames = [data]
        if rng.random() < fault.changes:
            with suppress(DecodeError):  # a Byzantine node's malformed frame stays unchanged
                frames = [self._change_frame(data)]
                self.skewed_frames += 1
        if rng.random() < fault.adds:
            body = encode((rng.randrange(1_000), rng.randbytes(rng.randrange(_BODY_BYTES_MAX))))
            frames.insert(rng.randrange(2), bytes((rng.choice(UNKNOWN_FRAME_TYPES),)) + body)
            self.skewed_frames += 1
        return frames

    def _change_frame(self, data: bytes) -> bytes:
        """Return the frame with a field added or removed, or with the next header version."""
        type_byte, body = data[:1], data[1:]
        if data[0] in ENVELOPE_TYPES:
            signed = parse_envelope(body)
            payload = self._change_fields(signed.payload)
            return type_byte + build_envelope(signed.kid, payload, signed.signature)
        if data[0] in {FrameType.PROPOSAL, FrameType.DRAFT} and self._fault.speaks == "newer":
            header, *rest = astuple(decode_as(body, RECORD_TYPES[FrameType(data[0])]))
            return type_byte + encode((encode((_NEXT_VERSION, *_fields(header)[1:])), *rest))
        return type_byte + self._change_fields(body)

    def _change_fields(self, record: bytes) -> bytes:
        fields = _fields(record)
        return encode((*fields, 0) if self._fault.speaks == "newer" else fields[:-1])


def _fields(record: bytes) -> tuple[Value, ...]:
    fields = decode(record)
    if not isinstance(fields, list):
        raise DecodeError("a record must be an array")
    return tuple(fields)
