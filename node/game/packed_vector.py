"""Integer vectors packed into one Python int, so that adding two vectors is one addition.

A session adds or subtracts an exposure vector, with one entry per outcome, whenever a bet changes.
This is the hottest arithmetic in the game. A packed vector is the sum of its entries, each shifted
into its own fixed-width lane. Entries may be negative: carries and borrows between lanes cancel out
on unpacking.
"""

import struct
from collections.abc import Iterable
from functools import lru_cache

LANE_BYTES = 16
"""The bytes for each entry of a packed vector.

An entry can be -2^127 to 2^127 - 1, far more than all of a table's chips at any payout.
"""
_LANE_BITS = 8 * LANE_BYTES
_HALF = 1 << (_LANE_BITS - 1)


@lru_cache
def _lane_format(lanes: int) -> tuple[struct.Struct, int]:
    """Return a `struct.Struct` that splits a packed vector's bytes into entries, and a bias.

    Adding the bias to the packed vector first makes every entry nonnegative.
    """
    return struct.Struct(f"{LANE_BYTES}s" * lanes), pack([_HALF] * lanes)


def pack(values: Iterable[int]) -> int:
    """Pack integers into fixed-width fields of one big integer, the first value highest."""
    packed = 0
    for value in values:
        packed = (packed << _LANE_BITS) + value
    return packed


def unpack(packed: int, lanes: int) -> list[int]:
    """Return the entries of a packed vector that has `lanes` entries."""
    return [int.from_bytes(lane, "big") - _HALF for lane in _split_lanes(packed, lanes)]


def max_entry(packed: int, lanes: int) -> int:
    """Return the largest entry of a packed vector that has `lanes` entries."""
    return int.from_bytes(max(_split_lanes(packed, lanes)), "big") - _HALF


def _split_lanes(packed: int, lanes: int) -> tuple[bytes, ...]:
    lane_struct, bias = _lane_format(lanes)
    return lane_struct.unpack((packed + bias).to_bytes(lane_struct.size, "big"))
