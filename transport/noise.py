"""Noise_XX_25519_ChaChaPoly_SHA256, without I/O or randomness (Noise spec, revision 34).

The protocol is implemented here because the existing Python libraries are unmaintained. It is
tested against the Cacophony test vectors. There is one extension: a handshake payload may be
computed from the current handshake hash, so that the payload can contain a signature of that hash.
"""

import hashlib
import hmac
from collections.abc import Callable
from struct import Struct

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

PROTOCOL = b"Noise_XX_25519_ChaChaPoly_SHA256"
KEY_BYTES = 32
TAG_BYTES = 16
_NONCE = Struct("<4xQ")
REKEY_NONCE = _NONCE.pack(2**64 - 1)


class NoiseError(Exception):
    """A Noise message from the peer is malformed or fails authentication."""


class CipherState:
    """Cipher key and implicit nonce for one direction of a link (Noise spec, section 5.1)."""

    def __init__(self, key: bytes) -> None:
        """Initialize the cipher with `key` and nonce 0."""
        self._cipher = ChaCha20Poly1305(key)
        self.nonce = 0
        """Number of messages encrypted or decrypted so far."""

    def encrypt(self, associated_data: bytes, plaintext: bytes) -> bytes:
        """Encrypt and authenticate the next message, then increment the nonce."""
        nonce = _NONCE.pack(self.nonce)
        self.nonce += 1
        return self._cipher.encrypt(nonce, plaintext, associated_data)

    def decrypt(self, associated_data: bytes, ciphertext: bytes) -> bytes:
        """Authenticate and decrypt the next message, then increment the nonce.

        Raises:
            NoiseError: Authentication failed. The nonce is unchanged.
        """
        nonce = _NONCE.pack(self.nonce)
        try:
            plaintext = self._cipher.decrypt(nonce, ciphertext, associated_data)
        except InvalidTag:
            raise NoiseError(f"message {self.nonce} failed authentication") from None
        self.nonce += 1
        return plaintext

    def rekey(self) -> None:
        """Replace the key with a one-way function of itself (Noise spec, section 11.3).

        The nonce is not reset.
        """
        ciphertext = self._cipher.encrypt(REKEY_NONCE, bytes(KEY_BYTES), b"")
        self._cipher = ChaCha20Poly1305(ciphertext[:KEY_BYTES])


class Handshake:
    """State of one party in a Noise XX handshake: `-> e`, `<- e ee s es`, `-> s se`.

    Call `write` and `read` alternately. The initiator writes first.
    """

    def __init__(
        self, *, initiator: bool, static: bytes, ephemeral: bytes, prologue: bytes
    ) -> None:
        """Start a handshake.

        Args:
            initiator: True for the party that sends the first message.
            static: The long-term X25519 private key (32 bytes).
            ephemeral: 32 fresh random bytes, used as the ephemeral private key.
            prologue: Bytes that both parties must agree on for the handshake to succeed.
        """
        self._initiator = initiator
        self._static = X25519PrivateKey.from_private_bytes(static)
        self._ephemeral = X25519PrivateKey.from_private_bytes(ephemeral)
        self._chaining_key = PROTOCOL
        self.hash = PROTOCOL  # The name is exactly 32 bytes, so it is not hashed (section 5.2).
        self._cipher: CipherState | None = None
        self._remote_ephemeral: X25519PublicKey | None = None
        self._remote_static: X25519PublicKey | None = None
        self._step = 0
        self._mix_hash(prologue)

    def write(self, make_payload: Callable[[bytes], bytes]) -> bytes:
        """Return the next handshake message.

        Args:
            make_payload: Returns the payload, given the handshake hash just before the payload.
        """
        message = b""
        if self._step < 2:
            ephemeral_public = self._ephemeral.public_key().public_bytes_raw()
            self._mix_hash(ephemeral_public)
            message += ephemeral_public
        if self._step == 1:
            self._mix_key(self._ephemeral, self._remote_ephemeral)
        if self._step > 0:
            message += self._encrypt(self._static.public_key().public_bytes_raw())
            self._mix_key(self._static, self._remote_ephemeral)
        self._step += 1
        return message + self._encrypt(make_payload(self.hash))

    def read(self, message: bytes) -> tuple[bytes, bytes]:
        """Process the peer's next handshake message.

        Returns:
            The payload, and the handshake hash just before the payload.

        Raises:
            NoiseError: The message is malformed or fails authentication.
        """
        offset = 0
        if self._step < 2:
            offset = KEY_BYTES
            self._remote_ephemeral = _parse_public_key(message[:offset])
            self._mix_hash(message[:offset])
        if self._step == 1:
            self._mix_key(self._ephemeral, self._remote_ephemeral)
        if self._step > 0:
            end = offset + KEY_BYTES + TAG_BYTES
            self._remote_static = _parse_public_key(self._decrypt(message[offset:end]))
            self._mix_key(self._ephemeral, self._remote_static)
            offset = end
        self._step += 1
        hash_before_payload = self.hash
        return self._decrypt(message[offset:]), hash_before_payload

    @property
    def is_reflected(self) -> bool:
        """True if the peer's static key equals this party's own, as when a node reaches itself."""
        return self._remote_static == self._static.public_key()

    @property
    def remote_static(self) -> bytes:
        """The peer's static public key (32 bytes).

        It is available only after `read` has processed the handshake message that contains it.
        """
        assert self._remote_static is not None, "the peer has not sent its static key yet"
        return self._remote_static.public_bytes_raw()

    def split(self) -> tuple[CipherState, CipherState]:
        """Return the sending and receiving cipher states of the completed handshake."""
        assert self._step == 3, f"handshake is incomplete after {self._step} of 3 messages"
        first, second = (CipherState(key) for key in hkdf(self._chaining_key, b"")[:2])
        return (first, second) if self._initiator else (second, first)

    def _mix_hash(self, data: bytes) -> None:
        self.hash = hashlib.sha256(self.hash + data).digest()

    def _mix_key(self, local: X25519PrivateKey, remote: X25519PublicKey | None) -> None:
        assert remote is not None, "write and read must alternate"
        try:
            shared_secret = local.exchange(remote)
        except ValueError:
            raise NoiseError("peer's public key has small order") from None
        self._chaining_key, key, _ = hkdf(self._chaining_key, shared_secret)
        self._cipher = CipherState(key)

    def _encrypt(self, plaintext: bytes) -> bytes:
        ciphertext = (
            plaintext if self._cipher is None else self._cipher.encrypt(self.hash, plaintext)
        )
        self._mix_hash(ciphertext)
        return ciphertext

    def _decrypt(self, ciphertext: bytes) -> bytes:
        plaintext = (
            ciphertext if self._cipher is None else self._cipher.decrypt(self.hash, ciphertext)
        )
        self._mix_hash(ciphertext)
        return plaintext


def _parse_public_key(data: bytes) -> X25519PublicKey:
    if len(data) != KEY_BYTES:
        raise NoiseError(f"public key has {len(data)} bytes, expected {KEY_BYTES}")
    return X25519PublicKey.from_public_bytes(data)


def hkdf(chaining_key: bytes, key_material: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the three outputs of HKDF (Noise spec, section 4.3). Most steps use two."""
    secret = hmac.digest(chaining_key, key_material, "sha256")
    first = hmac.digest(secret, b"\x01", "sha256")
    second = hmac.digest(secret, first + b"\x02", "sha256")
    return first, second, hmac.digest(secret, second + b"\x03", "sha256")
