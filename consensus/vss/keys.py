"""Operations that need a validator's X25519 secret key for the epoch (PROTOCOL 11.2).

Only this module creates dealings and decrypts shares, so no other component holds the key.
"""

from collections.abc import Sequence
from typing import Protocol

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from consensus.encoding import encode
from consensus.protocol.messages import DealMessage
from consensus.vss.dealing import (
    DealHeader,
    Dealing,
    HeldShares,
    decrypt_box,
    derive_entropy,
    header_hash,
    verify_plaintext,
)

DECRYPTION_FAILED = "dealt shares cannot be decrypted with this node's key"


class OwnDealing(Protocol):
    """The interface to a batch of secrets that this node has dealt. `Dealing` implements it."""

    @property
    def header(self) -> DealHeader:
        """The header that commits to this batch of secrets, which the dealer signs."""
        ...

    def shares_for(self, holder: int) -> HeldShares:
        """Return the shares and proofs of `holder`."""
        ...

    def encrypt_for(self, holder: int, box_key: bytes, envelope: bytes) -> DealMessage | None:
        """Return the encrypted message for `holder`, or None if its key has small order."""
        ...

    def grid(self, published: Sequence[int]) -> bytes:
        """Return the shares dealt to the validators in `published`, and hashes of the rest."""
        ...


class DiceKey(Protocol):
    """A validator's secret-sharing key for one epoch. It never leaves its node."""

    @property
    def public_key(self) -> bytes:
        """The 32-byte X25519 public key to which dealers encrypt this validator's shares."""
        ...

    # Derive a batch of secrets and their shares. `derive_entropy` describes the arguments.
    def deal(  # noqa: PLR0917
        self,
        chain_id: bytes,
        epoch: int,
        dealer: int,
        batch: int,
        t: int,
        box_keys: Sequence[bytes],
    ) -> OwnDealing:
        """Derive a batch of secrets and their shares from this key.

        `derive_entropy` describes the arguments.
        """
        ...

    def decrypt_shares(
        self, message: DealMessage, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Decrypt and verify the holder's shares in `message`, or return an error message."""
        ...

    def restore(
        self, plaintext: bytes, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Verify shares loaded from the journal. Return them, or an error message if invalid."""
        ...


class BoxKey:
    """A `DiceKey` backed by an X25519 private key (RFC 7748)."""

    __slots__ = ("_secret", "public_key")

    def __init__(self, secret: bytes) -> None:
        """Derive the public key from `secret`, which must be exactly 32 bytes."""
        self._secret = secret
        self.public_key = (
            X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()
        )

    def deal(  # noqa: PLR0917  # Derive a batch of secrets and their shares from this key.
        self,
        chain_id: bytes,
        epoch: int,
        dealer: int,
        batch: int,
        t: int,
        box_keys: Sequence[bytes],
    ) -> OwnDealing:
        """Derive a batch of secrets and their shares from this key.

        Each secret is split into one share for each key in `box_keys`, and `t` shares are needed to
        reconstruct it.
        """
        entropy = derive_entropy(self._secret, chain_id, epoch, dealer, batch, t, box_keys)
        return Dealing(chain_id, epoch, dealer, batch, t=t, n=len(box_keys), entropy=entropy)

    def decrypt_shares(
        self, message: DealMessage, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Decrypt and verify the holder's shares in `message`, or return an error message."""
        plaintext = decrypt_box(message, header_hash(encode(header)), holder, self._secret)
        return (
            DECRYPTION_FAILED
            if plaintext is None
            else verify_plaintext(chain_id, header, holder, n, plaintext)
        )

    def restore(
        self, plaintext: bytes, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Verify shares loaded from the journal. Return them, or an error message if invalid."""
        return verify_plaintext(chain_id, header, holder, n, plaintext)
