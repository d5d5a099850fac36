"""Derive unbiased dice, or a weighted draw, from a random seed (PROTOCOL 11.6)."""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from consensus.encoding import digest

SIDES = 6
_UNBIASED_BYTE_LIMIT = 252
"""Only bytes below this multiple of 6 are used, so each face has 42 byte values."""


def roll_dice(seed: bytes, count: int, tag: str) -> tuple[int, ...]:
    """Return `count` unbiased dice derived from a uniformly random 32-byte seed.

    Bytes that would bias the result are skipped (rejection sampling). If the seed runs out, more
    bytes come from hashing it with a counter under the game's hash `tag`.
    """
    faces: list[int] = []
    stream, counter = seed, 0
    while True:
        for byte in stream:
            if byte < _UNBIASED_BYTE_LIMIT:
                faces.append(byte % SIDES + 1)
                if len(faces) == count:
                    return tuple(faces)
        counter += 1
        stream = digest(tag, seed + counter.to_bytes(4, "big"))


def draw_outcome(seed: bytes, weights: Sequence[int]) -> tuple[int, tuple[int, ...]]:
    """Draw an outcome in proportion to its weight. Its index also stands in place of the dice.

    The seed has 256 bits, so the remainder changes no probability by more than 2^-256.
    """
    bounds = [*accumulate(weights)]
    index = bisect_right(bounds, int.from_bytes(seed) % bounds[-1])
    return index, (index,)


def seed_for(faces: Sequence[int]) -> bytes:
    """Return a seed from which `roll_dice` derives these faces first."""
    return bytes(face - 1 for face in faces).ljust(32, b"\0")
