"""The signed payload with which a holder reveals its shares of a roll (PROTOCOL 11.4)."""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from consensus.crypto.shamir import ELEMENT_BYTES
from consensus.encoding import Bytes32, Digest, Record, Uint, digest, encode
from consensus.protocol.validators import VALIDATORS_MAX
from consensus.vss.dealing import (
    BATCH,
    OUTER_PATH_LENGTH,
    Holder,
)

PATH_DIGESTS_MAX = 1 + 7 + OUTER_PATH_LENGTH
"""Maximum length of a share's proof: the secret's root, an inner path for 128 holders, and the
outer path.
"""


class SecretId(Record, frozen=True):
    """Identifies one secret of a roll by its position and the root of its dealing."""

    dealer: Holder
    batch: Uint
    index: Annotated[int, msgspec.Meta(ge=0, lt=BATCH)]
    root: Bytes32


class RevealPayload(Record, frozen=True):
    """The signed content of a reveal: a holder's share of each secret of a roll.

    A share is empty if the holder does not have it. `secrets` is the hash of the list of secrets,
    so the signed reveal alone is enough to prove a false share.
    """

    epoch: Uint
    roll: Uint
    close_hash: Bytes32
    secrets: Bytes32
    shares: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=ELEMENT_BYTES)], ...],
        msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX),
    ]


def secrets_digest(secrets: Sequence[SecretId]) -> Digest:
    """Return the hash that identifies the secrets of a roll in a reveal."""
    return digest("reveal", encode(tuple(secrets)))
