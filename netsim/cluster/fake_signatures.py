"""Fast fake signatures for simulated clusters."""

from collections.abc import Sequence
from hashlib import blake2b

from consensus.crypto.signing import PublicKey, SigningKey


class FakeSigningKey:
    """A signing key whose signature is a keyed hash. Only a holder of the object can sign."""

    def __init__(self, seed: bytes) -> None:
        """Derive the key from `seed`."""
        self._secret = seed
        # A real public key passes the validity checks on keys.
        self.public_key = SigningKey(seed).public_key

    def sign(self, message: bytes) -> bytes:
        """Return a 64-byte keyed hash of `message`."""
        return blake2b(message, key=self._secret).digest()


class FakeSignatureScheme:
    """Verifies fake signatures, which have Ed25519's size but are about 100 times faster."""

    def __init__(self, keys: Sequence[FakeSigningKey]) -> None:
        """Create a scheme that can verify the signatures of `keys`."""
        self._keys = {key.public_key: key for key in keys}

    def make(self, seed: bytes) -> FakeSigningKey:
        """Create a key from `seed`, and register it for verification."""
        key = FakeSigningKey(seed)
        self._keys[key.public_key] = key
        return key

    def verify(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        """Return True if `signature` is the signature of `message` by `key`."""
        return key in self._keys and self._keys[key].sign(message) == signature
