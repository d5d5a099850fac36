"""A player's seat in a session, and its encoding as a Merkle leaf (PROTOCOL 12.2)."""

from typing import Annotated

import msgspec

from consensus.encoding import Uint, decode_as, encode_values
from node.game.options import Bit
from node.game.rules import Bet, BetKey
from node.game.versions import NEWEST_RULES, SEAT_MOVES_RULES

_Call = Annotated[int, msgspec.Meta(ge=0, le=2)]
"""A bet's on/off setting: 0 for the default, 1 for on, or 2 for off.

The rules use it in cache keys, so its range must be limited to keep those caches bounded.
"""
_BetFields = tuple[Uint, Uint, Uint, Uint, _Call, Uint]
_Readiness = Annotated[int, msgspec.Meta(ge=0, le=3)]
"""A seat's two ready flags as one number: 1 for `Seat.ready`, plus 2 for `Seat.stays_ready`."""
_Earlier = Annotated[tuple[Uint, ...], msgspec.Meta(min_length=1)]
_Bets = tuple[_BetFields, ...]
_MOVED_LEAF_START = b"\x87"
"""The CBOR head of an array with seven items, of which the last is `Seat.earlier`."""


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
    stays_ready: bool = False
    """True if the player has asked the table never to wait for their bets before a roll.

    Unlike `ready`, this flag is not cleared after each roll.
    """
    earlier: tuple[int, ...] = ()
    """The members who had this seat before it was restored to `player`, oldest first.

    A proof needs them to follow a bet from the member who placed it (PROTOCOL 9.4).
    """

    def leaf(self) -> bytes:
        """Encode the seat as its leaf in the session's Merkle tree, with bets in key order."""
        bets = [key + msgspec.structs.astuple(bet) for key, bet in sorted(self.bets.items())]
        flags = int(self.riding), self.ready + 2 * self.stays_ready, int(self.sitting_out)
        fields = self.player, self.last_ms, *flags, bets
        return encode_values((*fields, self.earlier) if self.earlier else fields)


def parse_seat(leaf: bytes, rules_version: int = NEWEST_RULES) -> Seat | None:
    """Decode a seat from its Merkle leaf, or None if the seat is free; raises `DecodeError`."""
    if not leaf:
        return None
    if rules_version >= SEAT_MOVES_RULES and leaf.startswith(_MOVED_LEAF_START):
        fields = decode_as(leaf, tuple[Uint, Uint, Bit, _Readiness, Bit, _Bets, _Earlier])
    else:
        fields = *decode_as(leaf, tuple[Uint, Uint, Bit, _Readiness, Bit, _Bets]), ()
    player, last_ms, riding, readiness, sitting_out, bets, earlier = fields
    return Seat(
        player,
        last_ms,
        bool(riding),
        bool(readiness & 1),
        bool(sitting_out),
        {BetKey(kind, number): Bet(*values) for kind, number, *values in bets},
        stays_ready=bool(readiness & 2),
        earlier=earlier,
    )
