"""What the independent ledger holds after one block."""

from collections.abc import Mapping, Sequence

import msgspec

from netsim.checkers.game_reference import GameReference
from netsim.checkers.session_model import SessionModel


class Position(msgspec.Struct, frozen=True, kw_only=True):
    """A copy of the ledger, which later blocks leave unchanged. Each sequence is by member slot.

    Attributes:
        game: The reference model, with the limits of `hand`.
        hand: The number of a match's hand, from 1. After the last hand, it is one more.
        played_ms: The playing time, in a game with a time limit.
        handed_over: The chips that each restored seat took along, by the old member's slot.
        sessions: The last session in each slot, even if it has finished.
    """

    game: GameReference
    hand: int
    played_ms: int
    bank: int
    chips: Sequence[int]
    bought_in: Sequence[int]
    handed_over: Mapping[int, int]
    rebuys: Sequence[int]
    seqs: Sequence[int]
    sessions: Mapping[int, SessionModel]
    is_paused: bool
