"""The `GameRules` interface that each game implements, and its value types (PROTOCOL 12).

Every method is a pure function. A game has a public `Board` (its state between rolls), seats with
bets, and a finite list of weighted outcomes. The rules validate bets, report what each outcome
would cost the bank, and settle bets after a roll. See `docs/writing-a-game.md` for a guide.

One seat, the shooter, holds the dice and closes the betting by rolling. A game that has no real
shooter lets any player with a bet roll and ends the hand after every roll, so that the dice rotate.

A player pays a bet's `stake` and `vig` (commission) from their stack, and both stay on the layout.
The vig is always `GameRules.vig` of the current stake: raising a bet costs the difference in vig,
and reducing it refunds the difference.

Payouts are never rounded. A stake is a multiple of the bet's unit, and every payout is linear in
the stake. A session can therefore update its total exposure by adding and subtracting one vector
per bet.
"""

from collections.abc import Collection, Hashable, Mapping, Sequence
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple, Protocol, Self, TypeAlias, final

from msgspec.structs import replace

from consensus.encoding import Record, digest
from node.game.packed_vector import pack
from node.texts import Text, TextValue, Wording

Board: TypeAlias = tuple[int, ...]
"""A game's public state between rolls: small integers, stored in the session's Merkle leaf."""


class BetKey(NamedTuple):
    """Identifies a bet within a seat. Chips with the same kind and number form one bet."""

    kind: int
    number: int


@lru_cache(None)
def intern_key(kind: int, number: int) -> BetKey:
    """Return the cached `BetKey` for a kind and number.

    The cache is bounded in practice, because both values are single bytes in an operation. Enum
    arguments are converted to plain integers, so the result does not depend on the first caller.
    """
    return BetKey(int(kind), int(number))


def ordinal(height: int, index: int = -1) -> int:
    """Return an integer that orders an operation within the table's whole history.

    Args:
        height: The height of the operation's block.
        index: The operation's index in that block. The default, -1, stands for the rolls that the
            block settles before its first operation.
    """
    return (height << 16) + index


class Bet(Record, frozen=True):
    """One bet on the layout.

    Attributes:
        stake: The chips wagered, excluding the vig.
        id: The `ordinal` of the operation that made the bet, or of the last roll that paid or moved
            it. A bet that wins and stays up therefore gets a new id.
        working: 0 for the game's default, 1 if called on, 2 if called off.
        vig: The commission paid up front, in chips.
    """

    stake: int
    id: int
    working: int = 0
    vig: int = 0

    @property
    def chips(self) -> int:
        """The chips that the bet has on the layout: its stake and its vig."""
        return self.stake + self.vig


NO_BET = Bet(0, 0)
"""Stands for a bet that a seat does not have."""
Bets: TypeAlias = Mapping[BetKey, Bet]
"""The bets of one seat. Rules must not depend on their order or on their ids."""


class Odds(NamedTuple):
    """A payout ratio: `win` chips of profit for every `per` chips staked."""

    win: int
    per: int

    @property
    def text(self) -> str:
        """The exact ratio formatted for players.

        An example is `7:6`. If `per` is 10, 20, 25, 50 or 100, the ratio is written as a decimal
        number to 1, such as `16.66:1` instead of `833:50`.
        """
        if self.per < 10 or 100 % self.per:
            return f"{self.win}:{self.per}"
        whole, hundredths = divmod(self.win * 100 // self.per, 100)
        return f"{whole}.{hundredths:02}".rstrip("0").rstrip(".") + ":1"

    def profit(self, stake: int) -> int:
        """Return the profit on `stake`, which must be a multiple of `per`."""
        profit, remainder = divmod(stake * self.win, self.per)
        assert remainder == 0, f"{stake} chips at {self.text} do not pay exactly"
        return profit


class RefusalCode(IntEnum):
    """Base class of the enums that list the reasons to refuse an operation.

    Each member is declared as `NAME = code, message, *value_names`: its wire code, its `Text`
    without values, and the placeholders that the refusal's values fill, in order.
    """

    _message: Text
    _value_names: tuple[str, ...]

    def __new__(cls, code: int, message: Text | None = None, *value_names: str) -> Self:
        """Create a member whose value is `code`."""
        assert message is not None, "only a lookup by code omits it"
        member: Self = int.__new__(cls, code)
        member._value_, member._message, member._value_names = code, message, value_names
        return member

    def text(self, *values: int, **others: TextValue) -> Text:
        """Return the message with a refusal's `values`, and `others` for further placeholders."""
        named = dict(zip(self._value_names, values, strict=False))
        return replace(self._message, values={**named, **others})


@final
class Refusal(Record, frozen=True):
    """The reason an operation was rejected: an error code and the values for its message.

    Codes from 100 up are game-specific, and `GameRules.describe` formats their messages.
    """

    code: int
    values: tuple[int, ...] = ()


class Exposure:
    """The chips that the bank must hold to cover one bet, for each outcome of the next roll.

    The amount for an outcome is `stake // unit * per_unit[outcome]`. It is negative if the bank
    wins.

    Attributes:
        packed: `per_unit` as a packed vector (see `packed_vector`).
        packed_nonnegative: The same with negative entries set to 0. It is used for a bet that the
            player may take down, because the bank cannot count on winning that bet.
    """

    __slots__ = ("packed", "packed_nonnegative", "per_unit", "unit")

    def __init__(self, unit: int, per_unit: tuple[int, ...]) -> None:
        """Store `per_unit`: what each outcome costs the bank for every `unit` chips staked."""
        self.unit = unit
        self.per_unit = per_unit
        self.packed = pack(per_unit)
        self.packed_nonnegative = pack(max(entry, 0) for entry in per_unit)


class Settlement(Record, frozen=True):
    """The result of one roll for one bet.

    `returned` goes to the player's stack, `profit` comes from the bank, and `lost` and `vig` go to
    the bank. `left` and `left_vig` stay on the layout under `key`; `before` is the key before the
    roll. Nothing stays if `left` is 0. Chips are conserved: the bet's stake + its vig + profit =
    returned + lost + vig + left + left_vig.

    If both `profit` and `left` are nonzero, the bet won and stays up. It counts as a new bet, which
    the exposure before the roll did not include. If the bank cannot cover it, the session also
    returns `left` and `left_vig` to the stack. For this reason, a contract bet must never stay up
    after a win.
    """

    before: BetKey
    lost: int
    profit: int
    vig: int
    returned: int
    key: BetKey
    left: int
    left_vig: int


class CatalogEntry(NamedTuple):
    """One bet in a game's odds table, with the starting position for computing its odds.

    Attributes:
        name: The name of the bet, as a player types it.
        pays: The payout, formatted for players.
        rule: A one-line description of the bet.
        board: The board on which the bets are made.
        bets: The bets, at the smallest stakes that pay in whole chips. The analyzer follows them
            until all are decided.
    """

    name: str
    pays: str
    rule: str
    board: Board
    bets: tuple[tuple[BetKey, Bet], ...]


class GameRules(Hashable, Protocol):
    """The rules of one game under one set of house options.

    An outcome is an index into `outcome_names`.
    """

    @property
    def name(self) -> str:
        """The game's name, as used on the command line and shown to players."""
        ...

    @property
    def options(self) -> Record:
        """The house options. The record's default values are the game's standard rules."""
        ...

    @property
    def allows_unsound(self) -> bool:
        """True if the table allows bets whose house edge is negative or above 25%."""
        ...

    @property
    def shooter_requirement(self) -> Wording:
        """The bet a player needs in order to roll, as a phrase for messages, such as `a bet`."""
        ...

    @property
    def shooter_bet(self) -> str:
        """The `bet_name` of a bet that qualifies a player to roll. A bot makes it if it must."""
        ...

    @property
    def outcome_names(self) -> tuple[str, ...]:
        """The display name of each outcome, by index."""
        ...

    @property
    def outcome_weights(self) -> tuple[int, ...]:
        """The relative probability of each outcome, such as its number of dice combinations."""
        ...

    @property
    def kind_names(self) -> Mapping[int, str]:
        """The display name of each kind of bet."""
        ...

    @property
    def bet_keys(self) -> Collection[BetKey]:
        """The key of every bet that a seat can hold. No two have the same `bet_name`."""
        ...

    @property
    def bet_help(self) -> Sequence[tuple[str, str]]:
        """The help table: the syntax of each bet command, and its payout and description."""
        ...

    def opening_board(self) -> Board:
        """Return the board before the first roll."""
        ...

    def board_labels(self, board: Board) -> tuple[str, ...]:
        """Return display strings for the board, most important first; may be empty."""
        ...

    def is_valid(self, board: Board, bets: Bets) -> bool:
        """Return True if all methods of these rules can handle this board and one seat's bets.

        Decoders call this to check untrusted state. The arguments may hold arbitrary integers,
        because the founder of a fake table can sign any state. The result must be True for every
        position that play can reach.
        """
        ...

    def outcome(self, seed: bytes) -> tuple[int, tuple[int, ...]]:
        """Derive the outcome index and the dice from a 32-byte seed.

        The dice must be those of `node.game.dice.roll_dice` with the tag `NAME/dice`, and always
        equally many, because a page recomputes them to verify a roll (PROTOCOL 11.6). A game
        without dice returns the result of `node.game.dice.draw_outcome`.
        """
        ...

    def check_bet(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Return a `Refusal` if `amount` chips cannot be added to bet `key`, or None.

        The caller checks whether the bank can cover the bet. If the stake is below the minimum or
        above the maximum, the refusal's values must be the bet's kind, the bet's number, the total
        stake and the limit.
        """
        ...

    def limit_option(self, kind: int) -> str:
        """Return the name of the `StakeLimits` in `options` that applies to a kind of bet.

        A guest's page reads the limits from there. It is "" if they follow from another bet.
        """
        ...

    def check_reduce(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Return a `Refusal` if `amount` chips cannot be taken off bet `key`, or None.

        An amount equal to the stake takes the whole bet down.
        """
        ...

    def check_working(self, board: Board, bets: Bets, key: BetKey, working: int) -> Refusal | None:
        """Return a `Refusal` if the player may not turn the bet `key` on or off, or None.

        `working` is the requested setting: 1 for on, 2 for off, or 0 for the default. A bet that is
        off neither wins nor loses.
        """
        ...

    def vig(self, key: BetKey, stake: int) -> int:
        """Return the commission paid up front for a bet of this stake; 0 for most bets."""
        ...

    def dependents(self, bets: Bets, key: BetKey) -> tuple[BetKey, ...]:
        """Return the bets that are taken down together with `key`, such as its odds (R20)."""
        ...

    def may_shoot(self, board: Board, bets: Bets) -> bool:
        """Return True if a seat with these bets qualifies to roll the dice now (R2)."""
        ...

    def may_pass_dice(self, board: Board) -> bool:
        """Return True if the shooter may pass the dice to another player now (R5)."""
        ...

    def is_contract(self, board: Board, key: BetKey) -> bool:
        """Return True if the bet must stay up until decided, even if its player leaves (R30)."""
        ...

    def exposure(self, board: Board, key: BetKey, working: int) -> Exposure:
        """Return the chips the bank must hold per unit of this bet, for each outcome (R29).

        The amount for an outcome is the profit to pay, plus the largest possible prize of any part
        that stays undecided, minus the stake that the bank wins. It excludes the vig. A session
        counts on winning a stake only for contract bets, which cannot be taken down.
        Implementations cache the result, because this is called very often.
        """
        ...

    def prize(self, key: BetKey, stake: int) -> int:
        """Return the most that a bet of this stake can win, on any board.

        This is a quick upper bound: it must be cheap to compute, and no entry of the bet's
        `exposure` may exceed it. While the bank has enough chips to pay the prizes of all bets, the
        session skips the exact exposure calculation.
        """
        ...

    def settle(self, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        """Return one `Settlement` for each bet of a seat that the outcome affects (R8).

        The caller applies them in order, so a bet that moves must come after the bet that it
        replaces.
        """
        ...

    def advance(self, board: Board, outcome: int) -> tuple[Board, bool]:
        """Return the board after the outcome, and True if the shooter's hand ended (R4)."""
        ...

    def describe(self, refusal: Refusal) -> Wording:
        """Return the player-facing message for one of this game's refusal codes."""
        ...

    def bet_name(self, key: BetKey) -> str:
        """Return the command that makes this bet, without the amount."""
        ...

    def parse_bet(
        self, tokens: Sequence[str], board: Board, bets: Bets
    ) -> Sequence[tuple[BetKey, int]] | str:
        """Parse a tokenized bet command into (key, chips) pairs, or return an error message."""
        ...

    def match_bets(self, tokens: Sequence[str], bets: Bets) -> Sequence[BetKey]:
        """Return the keys in `bets` that the player's tokens refer to; empty if none match."""
        ...

    def bet_catalog(self) -> Sequence[CatalogEntry]:
        """Return every bet that this table offers, as input for the odds analyzer."""
        ...

    def visible_board(self, board: Board, keys: Sequence[BetKey]) -> Board:
        """Return the game state reduced to the parts that the bets in `keys` depend on.

        Two game states may be reduced to the same value only if those bets behave identically in
        both, now and after any rolls. The reduction keeps the odds analyzer's state space small.
        """
        ...


def derive_roll(
    rules: GameRules, seed: bytes, serial: int, number: int
) -> tuple[int, tuple[int, ...]]:
    """Return the outcome and the dice of roll `number` in session `serial` (PROTOCOL 11.6).

    Sessions that close in one block share the beacon's 32-byte `seed`, but get independent dice.
    """
    return rules.outcome(digest("dice", seed + serial.to_bytes(8) + number.to_bytes(8)))
