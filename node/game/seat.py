"""A player's place in a session, and the leaf that the table's root commits to for it (PROTOCOL 12.2)."""

from functools import lru_cache
from typing import Annotated

import msgspec

from consensus.encoding import (
    ENCODINGS_REMEMBERED,
    Uint,
    array_head,
    decode_as,
    encode_items,
    encode_uint,
)
from node.game.position_cache import Position
from node.game.rules import Bet, BetKey, Bets

Bit = Annotated[int, msgspec.Meta(ge=0, le=1)]
_SIX = array_head(6)
"""A seat has so many fields, and so has a bet."""


class Seat(msgspec.Struct, gc=False):
    """A player's place. `riding`: the player left, contract bets stay to their decision (R30)."""

    player: int
    last_ms: int
    """Agreed time of the player's last operation here."""
    riding: bool = False
    ready: bool = False
    out: bool = False
    """Sits out: nobody waits for the player, who let a window pass without a word (PROTOCOL 12.4)."""
    bets: dict[BetKey, Bet] = {}
    position: Position | None = None
    """That of the bets, None while nobody asked since they changed in a way of its own."""
    reserved: int | None = None
    """What the bets could win beyond the chips on them, None while nobody asked since they changed."""

    def leaf(self) -> bytes:
        """Return what the session's seats root commits to; bets in key order."""
        bets, position = self.bets, self.position
        leaf = _head(self.player, self.last_ms, self.riding, self.ready, self.out, len(bets))
        for key, before, behind in _around_ids(bets) if position is None else _known(position):
            leaf += before + encode_uint(bets[key].id) + behind
        return leaf


@lru_cache(ENCODINGS_REMEMBERED)
def _head(*fields: int) -> bytes:
    """Return a leaf up to its bets, whose number comes last: a player's seats in all games are alike."""
    return _SIX + b"".join(map(encode_uint, fields[:-1])) + array_head(fields[-1])


def _around_ids(bets: Bets) -> list[tuple[BetKey, bytes, bytes]]:
    """Return bets as a leaf has them, but for their ids: in all else they are like many others."""
    return [
        (key, _SIX + encode_items(*key, bet.stake), encode_items(bet.working, bet.vig))
        for key, bet in sorted(bets.items())
    ]


@lru_cache(ENCODINGS_REMEMBERED)
def _known(position: Position) -> list[tuple[BetKey, bytes, bytes]]:
    return _around_ids(position.bets)


def parse_seat(leaf: bytes) -> Seat | None:
    """Return the seat of a leaf, None for a free one; raises `DecodeError`."""
    if not leaf:
        return None
    player, last_ms, riding, ready, out, bets = decode_as(
        leaf,
        tuple[Uint, Uint, Bit, Bit, Bit, tuple[tuple[Uint, Uint, Uint, Uint, Uint, Uint], ...]],
    )
    return Seat(
        player,
        last_ms,
        bool(riding),
        bool(ready),
        bool(out),
        {BetKey(kind, number): Bet(*values) for kind, number, *values in bets},
    )
