"""What is replicated of a player: the rack, the count of signed actions, and a short past.

What is local (connection, rate limit) lives with the node; a view joins both for people.
"""

import struct
from typing import NamedTuple

import msgspec

from consensus.encoding import INT_MAX, Uint, decode_as, encode_values
from node.game.params import Chips

HISTORY = 16
"""Settled rolls that an account remembers: enough for a page, little in every leaf."""
WORD_MS = 10
"""Agreed time that an operation costs its player if it moves no chips, refused ones above all: who says
nothing else fills a disk with 7 MB an hour, not with a gigabyte."""
PATIENCE_MS = 1_000
"""Time owed for which nobody has to wait: a hundred such operations at once, more than hands give."""
_ENTRY = struct.Struct(">QQQQ")
_KEPT_BYTES = (HISTORY - 1) * _ENTRY.size


class RollHistoryEntry(NamedTuple):
    """What one settled roll brought a player: chips won from the bank and lost to it."""

    session: int
    number: int
    won: int
    lost: int


class Account(msgspec.Struct, gc=False):
    """One player's replicated half. A state copies it before it writes to it.

    The counters stop at the greatest integer of the protocol; chips are exact.
    """

    chips: int
    seq: int = 0
    """Number of the last action applied."""
    open_bets: int = 0
    """Bets on all layouts."""
    rolls: int = 0
    """Settled rolls that did something to a bet of this player."""
    won: int = 0
    lost: int = 0
    pooled: int = 0
    """This player's part of the bank, in bank mode POOL: a claim, not chips of the rack."""
    owed_ms: int = 0
    """Agreed time at which the operations that moved no chips are paid for (PROTOCOL 11.9)."""
    history: bytes = b""
    """The last rolls, oldest first, packed: a leaf is encoded far more often than this is read."""

    def leaf(self) -> bytes:
        """Return what the accounts root commits to."""
        return encode_values(
            (
                self.chips,
                self.seq,
                self.open_bets,
                self.rolls,
                self.won,
                self.lost,
                self.pooled,
                self.owed_ms,
                self.history,
            )
        )

    @property
    def free_ms(self) -> int:
        """Agreed time from which a block may hold an action of this player."""
        return max(self.owed_ms - PATIENCE_MS, 0)

    def owe(self, operations: int, time_ms: int) -> None:
        """Count operations that moved no chips."""
        self.owed_ms = min(max(self.owed_ms, time_ms) + operations * WORD_MS, INT_MAX)

    def remember(self, session: int, number: int, won: int, lost: int) -> None:
        """Count a settled roll and note it as a `RollHistoryEntry`, forgetting the oldest beyond `HISTORY`."""
        rolls, won_all, lost_all = self.rolls + 1, self.won + won, self.lost + lost
        if rolls | won_all | lost_all > INT_MAX:
            rolls, won_all, lost_all = (min(n, INT_MAX) for n in (rolls, won_all, lost_all))
        self.rolls, self.won, self.lost = rolls, won_all, lost_all
        self.history = self.history[-_KEPT_BYTES:] + _ENTRY.pack(session, number, won, lost)

    def past(self) -> tuple[RollHistoryEntry, ...]:
        """Return the rolls that the account remembers, oldest first."""
        return tuple(RollHistoryEntry(*entry) for entry in _ENTRY.iter_unpack(self.history))


def parse_account(leaf: bytes) -> Account:
    """Return the account of a leaf; raises `DecodeError`."""
    return Account(*decode_as(leaf, tuple[Chips, Uint, Uint, Uint, Uint, Uint, Uint, Uint, bytes]))
