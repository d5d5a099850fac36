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
"""Maximum number of hashes in the Merkle proof of one secret share.

The proof has the root of that secret's tree of shares, the path from the share to that root (7
hashes for 128 holders), and the path from there to the root of the batch.
"""


class SecretId(Record, frozen=True):
    """Identifies one secret by its dealer, batch and index, and by the batch's Merkle root."""

    dealer: Holder
    batch: Uint
    index: Annotated[int, msgspec.Meta(ge=0, lt=BATCH)]
    root: Bytes32


class RevealPayload(Record, frozen=True):
    """What a validator signs to reveal its share of each secret of a roll.

    A share is empty if the validator does not have it. `secrets` is the hash of the list of the
    roll's secrets. The signature thus ties each share to one secret, so a false share can be proven
    without looking at the chain.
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
