"""A player's replicated account: chips, action counter and recent roll history.

Node-local data, such as connections and rate limits, is kept elsewhere. The views combine both.
"""

import struct
from typing import Annotated, NamedTuple

import msgspec

from consensus.encoding import INT_MAX, DecodeError, Uint, decode_as, encode_values
from node.game.params import CHIPS_MAX, Chips, GameParams
from node.game.versions import NEWEST_RULES, SEAT_MOVES_RULES

HISTORY_ROLLS = 16
"""The number of rolls in an account's history: enough for the UI, and small in a Merkle leaf."""
ACTION_COST_BYTES = 1_000
"""What the rate limit adds to an action's size, for the block and certificate that it can cause."""
OPERATION_COST_BYTES = 100
"""What the rate limit adds for each operation, which is short but takes time to execute."""
BURST_ALLOWANCE_MS = 60_000
"""The rate-limit debt that a player may build up before their next action is delayed.

The limit is a leaky bucket for each player: every action adds to the debt, which drains as block
timestamps advance. A player may use a whole minute's allowance at once.
"""
_ENTRY = struct.Struct(">QQQQ")
_OLDER_HISTORY_BYTES = (HISTORY_ROLLS - 1) * _ENTRY.size
_HandedOver = Annotated[int, msgspec.Meta(ge=1, le=CHIPS_MAX)]
_CLOSED_LEAF_START = b"\x8b"
"""The CBOR head of an array with eleven items, of which the last is `Account.handed_over`."""


class RollHistoryEntry(NamedTuple):
    """The chips that a player won from the bank and lost to it on one roll."""

    session: int
    number: int
    won: int
    lost: int


class Account(msgspec.Struct, gc=False):
    """The replicated state of one player. `SharedState` copies an account before changing it.

    The statistics counters saturate at the protocol's largest integer. Chip balances are exact.
    """

    chips: int
    seq: int = 0
    """The sequence number of the player's last applied action."""
    open_bets: int = 0
    """The number of bets that the player has up, across all sessions."""
    rolls: int = 0
    """The number of settled rolls that affected one of the player's bets."""
    won: int = 0
    lost: int = 0
    owed_ms: int = 0
    """The block time at which the player's full rate-limit allowance is back (PROTOCOL 11.9).

    Each action pushes this time ahead by its `action_cost_ms`.
    """
    history: bytes = b""
    """The player's recent rolls as packed `RollHistoryEntry` values, oldest first.

    They are kept as bytes, because an account is encoded more often than its history is read.
    """
    bought_in: int = 0
    """The chips that this player was given: the opening stack and all rebuys."""
    rebuys: int = 0
    handed_over: int = 0
    """The stack and bets that went to a new member when this guest's seat was restored.

    They are that member's opening stack. The leaf omits this field while it is 0.
    """
    reserved: int = 0
    """The chips of the bank that the player's bets reserve, in all sessions (R29).

    It follows from the bets, so the leaf omits this last field.
    """

    def leaf(self) -> bytes:
        """Encode the account as its leaf in the accounts Merkle tree."""
        return encode_values(msgspec.structs.astuple(self)[: -1 if self.handed_over else -2])

    @property
    def free_ms(self) -> int:
        """The earliest block time at which the rate limit allows this player's next action."""
        return max(self.owed_ms - BURST_ALLOWANCE_MS, 0)

    def charge(self, cost_ms: int, time_ms: int) -> None:
        """Count an action in the block at `time_ms` against the player's rate limit."""
        self.owed_ms = min(max(self.owed_ms, time_ms) + cost_ms, INT_MAX)

    def record_roll(self, session: int, number: int, won: int, lost: int) -> None:
        """Add a settled roll to the totals and the history, keeping the last `HISTORY_ROLLS`."""
        self.rolls = min(self.rolls + 1, INT_MAX)
        self.won, self.lost = min(self.won + won, INT_MAX), min(self.lost + lost, INT_MAX)
        entry = _ENTRY.pack(session, number, won, lost)
        self.history = self.history[-_OLDER_HISTORY_BYTES:] + entry

    def roll_history(self) -> tuple[RollHistoryEntry, ...]:
        """Return the player's most recent settled rolls, oldest first."""
        return tuple(RollHistoryEntry(*entry) for entry in _ENTRY.iter_unpack(self.history))


def action_cost_ms(size_bytes: int, operations: int, params: GameParams) -> int:
    """Return the time in which the rate limit allows one action of this size (PROTOCOL 11.9)."""
    cost_bytes = size_bytes + ACTION_COST_BYTES + operations * OPERATION_COST_BYTES
    return cost_bytes * 60 // params.kb_per_minute


def parse_account(leaf: bytes, rules_version: int = NEWEST_RULES) -> Account:
    """Decode an account from its Merkle leaf; raises `DecodeError`."""
    if rules_version >= SEAT_MOVES_RULES and leaf.startswith(_CLOSED_LEAF_START):
        account = Account(
            *decode_as(
                leaf,
                tuple[Chips, Uint, Uint, Uint, Uint, Uint, Uint, bytes, Chips, Uint, _HandedOver],
            )
        )
    else:
        account = Account(
            *decode_as(leaf, tuple[Chips, Uint, Uint, Uint, Uint, Uint, Uint, bytes, Chips, Uint])
        )
    if len(account.history) % _ENTRY.size or len(account.history) > HISTORY_ROLLS * _ENTRY.size:
        raise DecodeError(f"a roll history has {len(account.history)} bytes")
    return account
