"""Derive unbiased dice from a random seed (PROTOCOL 11.6)."""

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
