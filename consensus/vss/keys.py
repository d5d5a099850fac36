"""The private half of the dice: what only who has an epoch's X25519 secret can do (PROTOCOL 11.2).

Dealings are made and boxes are opened here alone, so that nothing else of a node holds the secret.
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
    derive_entropy,
    header_hash,
    open_box,
    open_text,
)

NO_BOX = "dealt shares are in no box of this node"


class OwnDealing(Protocol):
    """What a dealer shows of its dealing; see `Dealing`."""

    @property
    def header(self) -> DealHeader:
        """What the dealer signs."""
        ...

    def part(self, holder: int) -> HeldShares:
        """Return what is dealt to `holder`."""
        ...

    def seal(self, holder: int, box_key: bytes, envelope: bytes) -> DealMessage | None:
        """Return the message for `holder`, or None when its key agrees on nothing."""
        ...

    def grid(self, published: Sequence[int]) -> bytes:
        """Return what proves the shares of the holders `published`."""
        ...


class DiceKey(Protocol):
    """A voter's key for the dice of an epoch; like a `Signer` it never leaves its node."""

    @property
    def public_key(self) -> bytes:
        """The 32-byte public key, for which others seal boxes."""
        ...

    def deal(  # noqa: PLR0917  (the place of a dealing, then who holds it)
        self,
        chain_id: bytes,
        epoch: int,
        dealer: int,
        batch: int,
        t: int,
        box_keys: Sequence[bytes],
    ) -> OwnDealing:
        """Return the one dealing of this key as this batch; see `derive_entropy` for the arguments."""
        ...

    def open(
        self, message: DealMessage, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Return the holder's checked part of a dealing from its box, or say what is wrong."""
        ...

    def restore(
        self, text: bytes, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Return the same from what `HeldShares.text` had put into the journal."""
        ...


class BoxKey:
    """An X25519 private key from its 32 bytes (RFC 7748)."""

    __slots__ = ("_secret", "public_key")

    def __init__(self, secret: bytes) -> None:
        """Work out the public key; exactly 32 bytes."""
        self._secret = secret
        self.public_key = (
            X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()
        )

    def deal(  # noqa: PLR0917  (the place of a dealing, then who holds it)
        self,
        chain_id: bytes,
        epoch: int,
        dealer: int,
        batch: int,
        t: int,
        box_keys: Sequence[bytes],
    ) -> OwnDealing:
        """Return the one dealing of this key as this batch."""
        entropy = derive_entropy(self._secret, chain_id, epoch, dealer, batch, t, box_keys)
        return Dealing(chain_id, epoch, dealer, batch, t=t, n=len(box_keys), entropy=entropy)

    def open(
        self, message: DealMessage, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Return the holder's checked part of a dealing from its box, or say what is wrong."""
        text = open_box(message, header_hash(encode(header)), self._secret)
        return NO_BOX if text is None else open_text(chain_id, header, holder, n, text)

    def restore(
        self, text: bytes, chain_id: bytes, header: DealHeader, holder: int, n: int
    ) -> HeldShares | str:
        """Return the same from what the journal holds."""
        return open_text(chain_id, header, holder, n, text)
