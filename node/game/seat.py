"""A player's place in a session, and the leaf that the table's root commits to for it (PROTOCOL 12.2)."""

from functools import lru_cache
from typing import Annotated

import msgspec

from consensus.encoding import ENCODINGS_REMEMBERED, Uint, array_head, decode_as, encode_uint
from node.game.positions import Position
from node.game.rules import Bet, BetKey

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
        parts = [
            _head(self.player, self.last_ms, self.riding, self.ready, self.out, len(self.bets))
        ]
        for key, bet in sorted(self.bets.items()):
            before, behind = _around_id(key, bet.stake, bet.working, bet.vig)
            parts += before, encode_uint(bet.id), behind
        return b"".join(parts)


@lru_cache(ENCODINGS_REMEMBERED)
def _head(*fields: int) -> bytes:
    """Return a leaf up to its bets, whose number comes last: a player's seats in all games are alike."""
    return _SIX + b"".join(map(encode_uint, fields[:-1])) + array_head(fields[-1])


@lru_cache(ENCODINGS_REMEMBERED)
def _around_id(key: BetKey, stake: int, working: int, vig: int) -> tuple[bytes, bytes]:
    """Return a bet as a leaf has it, but for its id: in all else it is like many others."""
    return _SIX + b"".join(map(encode_uint, (*key, stake))), encode_uint(working) + encode_uint(vig)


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
