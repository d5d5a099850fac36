"""Ed25519 signatures in a fixed COSE_Sign1 profile, with strict verification (PROTOCOL 3).

An envelope is the untagged array `[h'a2012704 48 kid', {}, payload, signature]` of RFC 9052, with
algorithm EdDSA and an 8-byte key id. The header is compared byte for byte, so each (key, payload,
signature) has exactly one envelope. The signature also covers `external_aad`, which holds the
protocol name, the signature domain and the chain id. A signature therefore cannot be replayed in
another context.
"""

import enum
import functools
from hashlib import sha256
from struct import Struct
from typing import NewType, Protocol

import msgspec
import nacl.bindings
import nacl.exceptions

from consensus.encoding import DIGEST_BYTES, ENCODING_CACHE_SIZE, DecodeError, encode

PublicKey = NewType("PublicKey", bytes)
KeyId = NewType("KeyId", bytes)

PROTOCOL_NAME = b"bitcraps/1"
KID_BYTES = 8
SIGNATURE_BYTES = 64
KEY_CACHE_SIZE = 1_024
"""Size of the cache of key ids. It is enough for a few full tables."""
_SIG_STRUCTURE = b"\x84\x6aSignature1"  # header of a four-item array, then the context string
_HEADER = bytes.fromhex("a201270448")  # {1: -8 (EdDSA), 4: kid}; the key id follows
_PREFIX = bytes((0x84, 0x40 + len(_HEADER) + KID_BYTES)) + _HEADER
_NO_HEADERS = b"\xa0"  # an empty map of unprotected headers
_SIGNATURE_PREFIX = bytes((0x58, SIGNATURE_BYTES))
_INVALID_ENVELOPE = "not a COSE_Sign1 envelope in the BitCraps profile"

# The pure functions of libsodium. The nodes of a simulation share their results.
_derive_keys = nacl.bindings.crypto_sign_seed_keypair
_sign = nacl.bindings.crypto_sign
_open_signed = nacl.bindings.crypto_sign_open
_is_valid_point = nacl.bindings.crypto_core_ed25519_is_valid_point


class Domain(enum.IntEnum):
    """The purpose of a signature. It is signed too, so a signature is valid for no other purpose.

    The values 1 to 8 equal the type number of the frame that carries such a signature.
    """

    VOTE = 1
    ACTION = 2
    DEAL = 3
    ACK = 4
    REVEAL = 5
    JOIN = 6
    ACCEPT = 7
    PEER_ADDRS = 8
    LINK = 9
    KEY_PROOF = 10
    KEY_BINDING = 11


class Signer(Protocol):
    """A private signing key. It never leaves its node."""

    @property
    def public_key(self) -> PublicKey:
        """The 32-byte public key."""
        ...

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of `message`."""
        ...


class Verify(Protocol):
    """A signature verification function. The key must have passed `is_acceptable_key`."""

    def __call__(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        """Return True if `signature` is valid for `message` under `key`."""
        ...


class SigningKey:
    """An Ed25519 private key, derived from a 32-byte seed (RFC 8032)."""

    __slots__ = ("_secret", "public_key")

    def __init__(self, seed: bytes) -> None:
        """Derive the key pair from `seed`, which must be exactly 32 bytes."""
        public, self._secret = _derive_keys(seed)
        self.public_key = PublicKey(public)

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of `message`."""
        return _sign(message, self._secret)[:SIGNATURE_BYTES]


def verify(key: PublicKey, message: bytes, signature: bytes) -> bool:
    """Return True if `signature` passes libsodium's strict Ed25519 verification.

    It rejects S >= L, and an R or key that is non-canonical or has small order. All nodes must use
    this one verifier: blocks contain certificates, so two different verifiers could disagree about
    the validity of a block.
    """
    if len(signature) != SIGNATURE_BYTES or len(key) != 32:
        return False
    try:
        _open_signed(signature + message, key)
    except nacl.exceptions.BadSignatureError:
        return False
    return True


def is_acceptable_key(key: bytes) -> bool:
    """Return True if a public key is canonical and in the prime-order subgroup."""
    return len(key) == 32 and bool(_is_valid_point(key))


@functools.lru_cache(KEY_CACHE_SIZE)
def key_id(key: bytes) -> KeyId:
    """Return the 8-byte id of a public key. Key ids must be unique within a validator set."""
    return KeyId(sha256(key).digest()[:KID_BYTES])


class Envelope(msgspec.Struct, frozen=True, gc=False):
    """A COSE_Sign1 envelope that has been parsed but not verified."""

    kid: KeyId
    payload: bytes
    signature: bytes


def parse_envelope(data: bytes) -> Envelope:
    """Parse a COSE_Sign1 envelope without verifying its signature.

    Raises:
        DecodeError: `data` is not an envelope in the BitCraps profile.
    """
    layout, head = _layout(len(data))
    prefix, kid, payload_header, payload, signature_header, signature = layout.unpack(data)
    if prefix != _PREFIX or payload_header != head or signature_header != _SIGNATURE_PREFIX:
        raise DecodeError(_INVALID_ENVELOPE)
    return Envelope(kid, payload, signature)


@functools.lru_cache(256)
def _layout(size: int) -> tuple[Struct, bytes]:
    """Return the `Struct` that splits an envelope of `size` bytes into its fields.

    The second result is the bytes that must lie between the key id and the payload.
    """
    for width in (0, *_WIDTHS.values()):
        length = size - _EMPTY_BYTES - width
        if length >= 0 and len(bstr_head(length)) == 1 + width:
            head = _NO_HEADERS + bstr_head(length)
            parts = len(_PREFIX), KID_BYTES, len(head), length, 2, SIGNATURE_BYTES
            return Struct("".join(f"{part}s" for part in parts)), head
    raise DecodeError(_INVALID_ENVELOPE)


def build_envelope(kid: KeyId, payload: bytes, signature: bytes) -> bytes:
    """Return the encoded COSE_Sign1 envelope for a key id, payload and signature."""
    return _PREFIX + kid + _NO_HEADERS + encode_bytes(payload) + _SIGNATURE_PREFIX + signature


def signed_bytes(kid: KeyId, domain: Domain, chain_id: bytes, payload: bytes) -> bytes:
    """Return the bytes that a signature covers: the COSE Sig_structure for this payload."""
    external_aad = PROTOCOL_NAME + bytes((domain,)) + chain_id
    return sig_structure(_HEADER + kid, external_aad, payload)


def domain_and_payload(message: bytes) -> bytes:
    """Extract the domain byte and the payload from a result of `signed_bytes`.

    These are the only parts that differ between the messages that one key signs on one chain.
    """
    payload_offset = _PAYLOAD_OFFSET + 1 + _WIDTHS.get(message[_PAYLOAD_OFFSET], 0)
    return message[_DOMAIN_OFFSET : _DOMAIN_OFFSET + 1] + message[payload_offset:]


def sig_structure(protected: bytes, external_aad: bytes, payload: bytes) -> bytes:
    """Return the Sig_structure of a COSE_Sign1 (RFC 9052 section 4.4)."""
    return _SIG_STRUCTURE + b"".join(map(encode_bytes, (protected, external_aad, payload)))


def sign_envelope(signer: Signer, domain: Domain, chain_id: bytes, payload: bytes) -> bytes:
    """Sign `payload` for a signature domain and chain, and return the encoded envelope."""
    kid = key_id(signer.public_key)
    return build_envelope(kid, payload, signer.sign(signed_bytes(kid, domain, chain_id, payload)))


def verify_envelope(
    check: Verify, key: PublicKey, domain: Domain, chain_id: bytes, envelope: Envelope
) -> bool:
    """Return True if `key` signed `envelope` for this signature domain and chain."""
    if envelope.kid != key_id(key):
        return False
    message = signed_bytes(envelope.kid, domain, chain_id, envelope.payload)
    return check(key, message, envelope.signature)


_WIDTHS = {0x58: 1, 0x59: 2, 0x5A: 4}
"""Maps the first byte of a CBOR byte string to the size of the length field that follows."""


def encode_bytes(content: bytes) -> bytes:
    """Return the CBOR encoding of a byte string."""
    return bstr_head(len(content)) + content


@functools.lru_cache(ENCODING_CACHE_SIZE)
def bstr_head(size: int) -> bytes:
    """Return the CBOR header of a byte string of `size` bytes (RFC 8949 section 3)."""
    number = encode(size)
    return bytes((0x40 | number[0],)) + number[1:]


_EMPTY_BYTES = len(build_envelope(KeyId(bytes(KID_BYTES)), b"", bytes(SIGNATURE_BYTES)))
_WITHOUT_PAYLOAD = signed_bytes(KeyId(bytes(KID_BYTES)), Domain.VOTE, bytes(DIGEST_BYTES), b"")
_PAYLOAD_OFFSET = len(_WITHOUT_PAYLOAD) - len(encode_bytes(b""))
"""Offset of the payload in the signed bytes. It is constant, because key ids and chain ids have a
fixed size.
"""
_DOMAIN_OFFSET = _PAYLOAD_OFFSET - DIGEST_BYTES - 1
