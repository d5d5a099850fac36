"""Validator sets, quorum sizes and leader rotation (PROTOCOL 5)."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NewType

from consensus.crypto.signing import KeyId, PublicKey, key_id
from consensus.encoding import Digest, digest

ValidatorIndex = NewType("ValidatorIndex", int)

VALIDATORS_MAX = 128


def faults_tolerated(n: int) -> int:
    """Return f = floor((n - 1) / 3), the number of Byzantine validators tolerated among `n`."""
    return (n - 1) // 3


def quorum(n: int) -> int:
    """Return the quorum size q = n - f.

    Unlike 2f + 1, this guarantees for every n that two quorums share an honest validator.
    """
    return n - faults_tolerated(n)


# Not a Struct, because the constructor must not accept the derived fields.
@dataclass(frozen=True, slots=True)
class Validators:
    """The validator set of one epoch, sorted by consensus key."""

    keys: tuple[PublicKey, ...]
    """From 1 to 128 different keys in ascending order. Each must pass `is_acceptable_key`."""
    leader_seed: Digest
    """Determines the order of the leaders. It must be the same on every node."""
    kids: tuple[KeyId, ...] = field(init=False)
    index_of_kid: dict[KeyId, ValidatorIndex] = field(init=False)
    n: int = field(init=False)
    """The number of validators."""
    f: int = field(init=False)
    """The number of Byzantine validators that the set tolerates."""
    q: int = field(init=False)
    """The number of votes that form a certificate."""
    _order: tuple[ValidatorIndex, ...] = field(init=False)

    def __post_init__(self) -> None:
        """Derive the key ids and the leader order. The keys must already be validated."""
        assert 1 <= len(self.keys) <= VALIDATORS_MAX, f"{len(self.keys)} validators"
        assert list(self.keys) == sorted(self.keys), "validators are ordered by key"
        kids = tuple(key_id(key) for key in self.keys)
        index = {kid: ValidatorIndex(i) for i, kid in enumerate(kids)}
        assert len(index) == len(kids), "two validators share a key id"
        order = sorted(index.values(), key=lambda i: digest("leader", self.leader_seed + kids[i]))
        object.__setattr__(self, "n", len(kids))
        object.__setattr__(self, "f", faults_tolerated(len(kids)))
        object.__setattr__(self, "q", quorum(len(kids)))
        object.__setattr__(self, "kids", kids)
        object.__setattr__(self, "index_of_kid", index)
        object.__setattr__(self, "_order", tuple(order))

    def leader(self, view: int) -> ValidatorIndex:
        """Return the leader of `view`. The result depends only on the keys and the leader seed."""
        return self._order[view % self.n]


def bitmap(members: Sequence[int], n: int) -> bytes:
    """Encode validator indices as ceil(n/8) bytes. Index 0 is the lowest bit of byte 0."""
    bits = 0
    for member in members:
        bits |= 1 << member
    return bits.to_bytes((n + 7) // 8, "little")


def parse_bitmap(bits: bytes, n: int) -> tuple[ValidatorIndex, ...] | None:
    """Decode a bitmap into sorted indices, or return None if it is invalid for size `n`."""
    number = int.from_bytes(bits, "little")
    if len(bits) != (n + 7) // 8 or number >> n:
        return None
    return tuple(ValidatorIndex(i) for i in range(n) if number >> i & 1)
