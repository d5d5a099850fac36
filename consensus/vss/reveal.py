"""The signed payload with which a holder reveals its shares of a roll (PROTOCOL 11.4)."""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from consensus.crypto.shamir import ELEMENT_BYTES
from consensus.encoding import Bytes32, Digest, Record, Uint, digest, encode
from consensus.protocol.validators import VALIDATORS_MAX
from consensus.vss.dealing import (
    BATCH,
    OUTER_PATH,
    Holder,
)

PATH_DIGESTS_MAX = 1 + 7 + OUTER_PATH
"""A secret's root, the path to it from one of 128 leaves, and the path from it."""


class SecretName(Record, frozen=True):
    """One secret of a roll with the root of the dealing that it is in."""

    dealer: Holder
    batch: Uint
    index: Annotated[int, msgspec.Meta(ge=0, lt=BATCH)]
    root: Bytes32


class RevealPayload(Record, frozen=True):
    """What a holder signs: its share of each secret of a roll, empty where it holds none.

    `secrets` names what the shares are of, so that a false one can be proven by what was signed.
    """

    epoch: Uint
    roll: Uint
    close_hash: Bytes32
    secrets: Bytes32
    shares: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=ELEMENT_BYTES)], ...],
        msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX),
    ]


def name_secrets(secrets: Sequence[SecretName]) -> Digest:
    """Return what names the secrets of a roll in a reveal."""
    return digest("reveal", encode(tuple(secrets)))
