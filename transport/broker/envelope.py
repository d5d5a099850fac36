"""Format of a publish, the MQTT message that a node sends to its group (PROTOCOL 14.6).

A publish is signed by its sender and encrypted for the group.

The encryption hides everything but the size from the broker, and lets a node discard a stranger's
message cheaply. The signature keeps those who know the group's secret from forging each other's
messages. This module does no I/O.
"""

import hmac
import struct
from collections.abc import Sequence
from hashlib import sha256

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from transport.link import Credentials

SECRET_BYTES = 16
NONCE_BYTES = 12
STREAM_ID_BYTES = 8
SEGMENTS_MAX = 512
"""Maximum number of stream segments in one MQTT message.

A message has one segment per stream. If a node has more streams, the newest ones have to wait.
"""
PADDING_BYTES = 128
"""The plaintext is padded to a multiple of this, so that its size does not identify a bet."""

OPEN, RESEND, CLOSE = 1, 2, 4
"""Flags of a segment: it requests a stream, requests a retransmission, or is the last one."""

_HEADER = struct.Struct(">64s32sQH")
"""Header of a message: signature, sender's identity key, sequence number, number of segments."""
_SEGMENT = struct.Struct(">B8s8sQQH")
_SIGNATURE_BYTES = 64


def stream_address(identity: bytes, stream_id: bytes) -> bytes:
    """Return the 8-byte address to which peers send the segments of one stream of a node.

    `identity` is that node's identity key, and `stream_id` the id that it chose for the stream.

    The address is a hash of both, because a malicious node could choose the same stream id. Without
    the identity, segments that a peer signs for the malicious node's stream could be replayed into
    this one.
    """
    return sha256(identity + stream_id).digest()[:STREAM_ID_BYTES]


class Segment(msgspec.Struct, frozen=True):
    """The part of a publish that belongs to one stream: its next bytes and an acknowledgment."""

    flags: int
    destination: bytes
    """The `stream_address` of the recipient's end of the stream.

    A segment with the `OPEN` flag has the first 8 bytes of the recipient's identity key instead.
    """
    source: bytes
    """The sender's id for the stream."""
    offset: int
    """The position of `data` in the stream."""
    acknowledged: int
    """The acknowledgment: how many of the recipient's stream bytes the sender has read."""
    data: bytes = b""


class Publish(msgspec.Struct, frozen=True):
    """A decrypted MQTT message. `sender` is unverified until `GroupCipher.is_authentic` passes."""

    sender: bytes
    number: int
    segments: tuple[Segment, ...]
    plaintext: bytes


class GroupCipher:
    """Encrypts and decrypts a group's MQTT messages. The topic and key derive from its secret."""

    def __init__(self, secret: bytes, credentials: Credentials) -> None:
        """Use the group's rendezvous `secret`, and sign with `credentials`."""
        assert len(secret) == SECRET_BYTES, f"secret has {len(secret)} bytes"
        self.topic = hmac.digest(secret, b"bitcraps/1 broker topic", "sha256")[:16].hex()
        self._cipher = ChaCha20Poly1305(hmac.digest(secret, b"bitcraps/1 broker key", "sha256"))
        self._credentials = credentials

    def encrypt(self, nonce: bytes, number: int, segments: Sequence[Segment]) -> bytes:
        """Sign and encrypt `segments`, and return the payload of one MQTT message.

        `number` is the sequence number of this node's message. `nonce` must be random.
        """
        parts = [_HEADER.pack(b"", self._credentials.identity, number, len(segments))]
        for segment in segments:
            ids, data = (segment.destination, segment.source), segment.data
            positions = segment.offset, segment.acknowledged
            parts += _SEGMENT.pack(segment.flags, *ids, *positions, len(data)), data
        unsigned = b"".join(parts)
        signed = unsigned[_SIGNATURE_BYTES:] + bytes(-len(unsigned) % PADDING_BYTES)
        signature = self._credentials.sign(self._digest(signed))
        return nonce + self._cipher.encrypt(nonce, signature + signed, None)

    def decrypt(self, payload: bytes) -> Publish | None:
        """Return the publish in `payload`, or None if it is malformed or not from the group."""
        segments: list[Segment] = []
        try:
            plaintext = self._cipher.decrypt(payload[:NONCE_BYTES], payload[NONCE_BYTES:], None)
            _, sender, number, count = _HEADER.unpack_from(plaintext)
            end = _HEADER.size
            for _ in range(min(count, SEGMENTS_MAX)):
                flags, destination, source, offset, read, size = _SEGMENT.unpack_from(
                    plaintext, end
                )
                end += _SEGMENT.size + size
                data = plaintext[end - size : end]
                segments.append(Segment(flags, destination, source, offset, read, data))
        except InvalidTag, ValueError, struct.error:  # ValueError: the nonce is incomplete.
            return None
        if end > len(plaintext):
            return None
        return Publish(sender, number, tuple(segments), plaintext)

    def is_authentic(self, publish: Publish) -> bool:
        """Return True if `publish` has a valid signature of its sender."""
        plaintext = publish.plaintext
        digest = self._digest(plaintext[_SIGNATURE_BYTES:])
        return self._credentials.verify(publish.sender, digest, plaintext[:_SIGNATURE_BYTES])

    def _digest(self, signed: bytes) -> bytes:
        """Return the hash to sign. Its prefix separates it from the hash of a Noise handshake."""
        return sha256(b"bitcraps/1 broker publish" + self.topic.encode() + signed).digest()
