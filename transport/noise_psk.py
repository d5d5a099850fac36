"""Responder of Noise_NNpsk0_25519_AESGCM_SHA256, without I/O or randomness (PROTOCOL 14.7).

The handshake is `-> psk, e`, `<- e, ee`. Browsers use it for guest links, because WebCrypto has no
ChaCha20-Poly1305. The initiator is `node/web/page/site/noise.js`. As in `transport.noise`,
a payload may be computed from the handshake hash, so that it can contain a signature of that hash.
"""

import hashlib
from collections.abc import Callable

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from transport.noise import KEY_BYTES, NoiseError, hkdf

PROTOCOL = b"Noise_NNpsk0_25519_AESGCM_SHA256"
_NONCE_BYTES = 12


class AesCipher:
    """AES-256-GCM with Noise's nonce format (Noise spec, section 12.4)."""

    def __init__(self, key: bytes) -> None:
        """Initialize the cipher. The caller must never encrypt twice with the same nonce."""
        self._cipher = AESGCM(key)

    def encrypt(self, nonce: int, plaintext: bytes, associated_data: bytes = b"") -> bytes:
        """Return the ciphertext with its tag."""
        return self._cipher.encrypt(nonce.to_bytes(_NONCE_BYTES), plaintext, associated_data)

    def decrypt(self, nonce: int, ciphertext: bytes, associated_data: bytes = b"") -> bytes:
        """Return the plaintext. Raises `NoiseError` if authentication fails."""
        try:
            return self._cipher.decrypt(nonce.to_bytes(_NONCE_BYTES), ciphertext, associated_data)
        except InvalidTag:
            raise NoiseError(f"message {nonce} failed authentication") from None


class PskResponder:
    """The responder's state in one Noise NNpsk0 handshake. Call `read`, `write`, then `split`."""

    def __init__(self, psk: bytes, prologue: bytes) -> None:
        """Start a handshake with the 32-byte pre-shared key."""
        self._chaining_key = self.hash = PROTOCOL  # Exactly 32 bytes, so it is not hashed.
        self._remote_ephemeral = b""
        self._mix_hash(prologue)
        self._chaining_key, extra_hash, _ = hkdf(self._chaining_key, psk)
        self._mix_hash(extra_hash)

    def read(self, message: bytes) -> tuple[bytes, bytes]:
        """Return the first message's payload, and the handshake hash just before that payload.

        This takes no public-key operation, so a sender without the pre-shared key costs little.

        Raises:
            NoiseError: The message is too short or fails authentication.
        """
        self._remote_ephemeral, ciphertext = message[:KEY_BYTES], message[KEY_BYTES:]
        self._mix_hash(self._remote_ephemeral)
        hash_before_payload = self.hash
        payload = self._mix_key(self._remote_ephemeral).decrypt(0, ciphertext, self.hash)
        self._mix_hash(ciphertext)
        return payload, hash_before_payload

    def write(self, ephemeral: bytes, make_payload: Callable[[bytes], bytes]) -> bytes:
        """Return the second message.

        Args:
            ephemeral: 32 fresh random bytes, used as the ephemeral private key.
            make_payload: Returns the payload, given the handshake hash just before the payload.

        Raises:
            NoiseError: The initiator's public key has small order.
        """
        private = X25519PrivateKey.from_private_bytes(ephemeral)
        public = private.public_key().public_bytes_raw()
        self._mix_hash(public)
        self._mix_key(public)
        try:
            shared = private.exchange(X25519PublicKey.from_public_bytes(self._remote_ephemeral))
        except ValueError:
            raise NoiseError("peer's public key has small order") from None
        ciphertext = self._mix_key(shared).encrypt(0, make_payload(self.hash), self.hash)
        self._mix_hash(ciphertext)
        return public + ciphertext

    def split(self) -> tuple[AesCipher, AesCipher]:
        """Return the ciphers for sending and for receiving."""
        receiving, sending, _ = hkdf(self._chaining_key, b"")
        return AesCipher(sending), AesCipher(receiving)

    def _mix_hash(self, data: bytes) -> None:
        self.hash = hashlib.sha256(self.hash + data).digest()

    def _mix_key(self, key_material: bytes) -> AesCipher:
        self._chaining_key, key, _ = hkdf(self._chaining_key, key_material)
        return AesCipher(key)
