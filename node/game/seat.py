"""A player's seat in a session, and its encoding as a Merkle leaf (PROTOCOL 12.2)."""

from functools import lru_cache
from typing import Annotated

import msgspec

from consensus.encoding import (
    ENCODING_CACHE_SIZE,
    Uint,
    array_head,
    decode_as,
    encode_items,
    encode_uint,
)
from node.game.rules import Bet, BetKey, Bets

Bit = Annotated[int, msgspec.Meta(ge=0, le=1)]
_SIX_FIELDS = array_head(6)
"""The CBOR header of a six-element array. A seat and a bet each have six fields."""

_Call = Annotated[int, msgspec.Meta(ge=0, le=2)]
"""A bet's on/off setting: 0 for the default, 1 for on, or 2 for off.

The rules use it in cache keys, so its range must be limited to keep those caches bounded.
"""
_BetFields = tuple[Uint, Uint, Uint, Uint, _Call, Uint]
_Readiness = Annotated[int, msgspec.Meta(ge=0, le=3)]
"""A seat's two ready flags as one number: 1 for `Seat.ready`, plus 2 for `Seat.stays_ready`."""


class Position:
    """One seat's bets with all bet ids set to 0, for use as a cache key.

    Equal sets of bets share one object, so they are compared by identity. A seat has no
    `Position` while it holds a bet whose result depends on earlier rolls
    (`history_dependent_bets`).
    """

    __slots__ = ("bets",)

    def __init__(self, bets: Bets) -> None:
        """Create a cacheable set of one seat's bets. `bets` must not be modified afterwards."""
        self.bets = bets


class Seat(msgspec.Struct, gc=False):
    """A player's seat and bets in one session.

    `riding` is True if the player has left, but still has undecided contract bets (R30).
    """

    player: int
    last_ms: int
    """The block time of the player's last operation in this session."""
    riding: bool = False
    ready: bool = False
    sitting_out: bool = False
    """True if the player missed a betting window, so the dice skip them and the table does not
    wait for them (PROTOCOL 12.4).
    """
    bets: dict[BetKey, Bet] = {}
    position: Position | None = None
    """The shared object that stands for `bets` in the keys of the `PositionCache`.

    It becomes None when `bets` changes and the result of that change is not cached.
    """
    reserved: int | None = None
    """The chips of the bank that this seat's bets reserve, or None if they must be recomputed.

    Each bet reserves the amount by which its largest possible win exceeds its stake.
    """
    stays_ready: bool = False
    """True if the player has asked the table never to wait for their bets before a roll.

    Unlike `ready`, this flag is not cleared after each roll.
    """

    def leaf(self) -> bytes:
        """Encode the seat as its leaf in the session's Merkle tree, with bets in key order."""
        bets, position, readiness = self.bets, self.position, self.ready + 2 * self.stays_ready
        leaf = _encode_header(
            self.player, self.last_ms, self.riding, readiness, self.sitting_out, len(bets)
        )
        for key, prefix, suffix in (
            _encode_bet_parts(bets) if position is None else _cached_bet_parts(position)
        ):
            leaf += prefix + encode_uint(bets[key].id) + suffix
        return leaf


@lru_cache(ENCODING_CACHE_SIZE)
def _encode_header(*fields: int) -> bytes:
    """Encode the start of a seat's leaf; the last field is the number of bets.

    The result is cached, because the same `fields` often recur in a player's seats in different
    sessions.
    """
    return _SIX_FIELDS + b"".join(map(encode_uint, fields[:-1])) + array_head(fields[-1])


def _encode_bet_parts(bets: Bets) -> list[tuple[BetKey, bytes, bytes]]:
    """Encode each bet as its key, the bytes before its id and the bytes after its id.

    The ids are left out so that seats whose bets differ only in their ids can share the result.
    """
    return [
        (key, _SIX_FIELDS + encode_items(*key, bet.stake), encode_items(bet.working, bet.vig))
        for key, bet in sorted(bets.items())
    ]


@lru_cache(ENCODING_CACHE_SIZE)
def _cached_bet_parts(position: Position) -> list[tuple[BetKey, bytes, bytes]]:
    return _encode_bet_parts(position.bets)


def parse_seat(leaf: bytes) -> Seat | None:
    """Decode a seat from its Merkle leaf, or None if the seat is free; raises `DecodeError`."""
    if not leaf:
        return None
    player, last_ms, riding, readiness, sitting_out, bets = decode_as(
        leaf,
        tuple[Uint, Uint, Bit, _Readiness, Bit, tuple[_BetFields, ...]],
    )
    return Seat(
        player,
        last_ms,
        bool(riding),
        bool(readiness & 1),
        bool(sitting_out),
        {BetKey(kind, number): Bet(*values) for kind, number, *values in bets},
        stays_ready=bool(readiness & 2),
    )
