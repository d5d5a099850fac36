"""A table-driven `GameRules` for games in which the next roll decides every bet.

Such a game keeps no state between rolls, so it is defined entirely by its outcomes and payouts. Any
player with a bet may be the shooter, and the dice move to the next seat after every roll.
"""

from collections.abc import Callable, Mapping, Sequence, Set as AbstractSet
from functools import partial
from math import lcm
from typing import NamedTuple

from consensus.encoding import Record
from node.game.dice import draw_outcome
from node.game.options import StakeLimits
from node.game.parsing import grouped_pays_text, invalid_amount_message, parse_amount
from node.game.rules import (
    Bet,
    BetKey,
    Bets,
    Board,
    CatalogEntry,
    Exposure,
    Odds,
    Refusal,
    RefusalCode,
    Settlement,
)
from node.texts import Text, Wording


class PayLine(NamedTuple):
    """One bet's name and its payout for each outcome. None is a loss, and 0:1 is a push."""

    name: str
    pays: tuple[Odds | None, ...]


class BetFamily(NamedTuple):
    """All bets of one kind, with their shared limits. `lines` is keyed by bet number."""

    name: str
    syntax: str
    """The command syntax, such as `total NUMBER CHIPS`."""
    rule: str
    """A one-line description of when the bet wins."""
    limit_option: str
    """The name of the house option that has the `StakeLimits` of these bets."""
    lines: Mapping[int, PayLine]


class Outcomes(NamedTuple):
    """The possible outcomes of a game's roll, with their names and relative probabilities.

    `roll` maps a 32-byte seed to (outcome index, dice). Without it, the game has no dice, and one
    outcome is drawn by its weight.
    """

    names: tuple[str, ...]
    weights: tuple[int, ...]
    roll: Callable[[bytes], tuple[int, tuple[int, ...]]] | None = None


class OneRollRefusal(RefusalCode):
    """Refusal codes of one-roll games."""

    NO_SUCH_BET = 100, Text("bet_no_such_bet"), "kind", "number"
    NOT_POSITIVE = 101, Text("bet_not_positive"), "count"
    UNDER_LIMIT = 102, Text("bet_under_limit"), "count", "limit"
    OVER_LIMIT = 103, Text("bet_over_limit"), "count", "limit"
    NOT_EXACT = 104, Text("bet_not_a_multiple"), "count", "unit"
    NO_BET = 105, Text("bet_no_bet")
    EXCEEDS_STAKE = 106, Text("bet_exceeds_stake"), "count", "stake"
    NOT_CALLABLE = 107, Text("bet_lasts_one_roll")


class OneRollRules:
    """`GameRules` for a game defined by tables of outcomes and payouts."""

    shooter_requirement: Wording = Text("shooter_bet_any")

    def __init__(
        self,
        name: str,
        outcomes: Outcomes,
        families: Mapping[int, BetFamily],
        *,
        options: Record,
        allows_unsound: bool = False,
    ) -> None:
        """Build a game's rules from its possible outcomes and its bets.

        Args:
            name: The name of the game.
            outcomes: The possible outcomes of a roll.
            families: The bets, by bet kind. Each bet must list one payout per outcome.
            options: The house options.
            allows_unsound: True to allow bets whose house edge is negative or above 25%.
        """
        self.name = name
        self.options = options
        self.allows_unsound = allows_unsound
        self.outcome_names = outcomes.names
        self.outcome_weights = outcomes.weights
        self.kind_names = {kind: family.name for kind, family in families.items()}
        self._roll = outcomes.roll or partial(draw_outcome, weights=outcomes.weights)
        self._families = families
        self._lines = {
            BetKey(kind, number): line
            for kind, family in families.items()
            for number, line in family.lines.items()
        }
        for line in self._lines.values():
            assert len(line.pays) == len(outcomes.names), (
                f"{line.name} needs one payout per outcome"
            )
        self._limits: Mapping[int, StakeLimits] = {
            kind: getattr(options, family.limit_option) for kind, family in families.items()
        }
        self.shooter_bet = next(iter(self._lines.values())).name
        self._keys = {line.name: key for key, line in self._lines.items()}
        self._keys_in_any_order = {_sorted_words(n.split()): key for n, key in self._keys.items()}
        self._syntax_by_command = {
            name.partition(" ")[0]: families[key.kind].syntax for name, key in self._keys.items()
        }
        self._exposures = {key: _exposure_of(line) for key, line in self._lines.items()}
        self._prizes = {key: max(0, *row.per_unit) for key, row in self._exposures.items()}

    @property
    def bet_help(self) -> Sequence[tuple[str, str]]:
        """The help table: the syntax of each bet command, and its payout and description."""
        rows = []
        for family in self._families.values():
            pays = ((number, _pays_text(line)) for number, line in family.lines.items())
            rows.append((family.syntax, f"{grouped_pays_text(pays)}; {family.rule}"))
        return tuple(rows)

    def opening_board(self) -> Board:
        """Return an empty board, because the game keeps no state between rolls."""
        return ()

    def is_valid(self, board: Board, bets: Bets) -> bool:
        """Return True if the board is empty, and each bet exists and pays in whole chips."""
        return not board and all(
            key in self._lines and not bet.stake % self._exposures[key].unit and not bet.vig
            for key, bet in bets.items()
        )

    def board_labels(self, board: Board) -> tuple[str, ...]:
        """Return no labels, because the board is always empty."""
        return ()

    def outcome(self, seed: bytes) -> tuple[int, tuple[int, ...]]:
        """Derive the outcome index and the dice from a 32-byte seed."""
        return self._roll(seed)

    def check_bet(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Return a `Refusal` if `amount` chips cannot be added to bet `key`, or None (R10)."""
        if key not in self._lines:
            return Refusal(OneRollRefusal.NO_SUCH_BET, tuple(key))
        if amount <= 0:
            return Refusal(OneRollRefusal.NOT_POSITIVE, (*key, amount))
        bet = bets.get(key)
        return self._check_total(key, amount if bet is None else bet.stake + amount)

    def _check_total(self, key: BetKey, total: int) -> Refusal | None:
        limits = self._limits[key.kind]
        if total < limits.minimum:
            return Refusal(OneRollRefusal.UNDER_LIMIT, (*key, total, limits.minimum))
        if total > limits.maximum:
            return Refusal(OneRollRefusal.OVER_LIMIT, (*key, total, limits.maximum))
        unit = self._exposures[key].unit
        return Refusal(OneRollRefusal.NOT_EXACT, (*key, total, unit)) if total % unit else None

    def limit_option(self, kind: int) -> str:
        """Return the name of the option that limits a kind of bet."""
        return self._families[kind].limit_option

    def check_reduce(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        """Return a `Refusal` if `amount` chips cannot be taken off bet `key`, or None (R23)."""
        bet = bets.get(key)
        if bet is None:
            is_known = key in self._lines
            return Refusal(
                OneRollRefusal.NO_BET if is_known else OneRollRefusal.NO_SUCH_BET, tuple(key)
            )
        if amount <= 0:
            return Refusal(OneRollRefusal.NOT_POSITIVE, (*key, amount))
        if amount > bet.stake:
            return Refusal(OneRollRefusal.EXCEEDS_STAKE, (*key, amount, bet.stake))
        return self._check_total(key, bet.stake - amount) if amount < bet.stake else None

    def check_working(self, board: Board, bets: Bets, key: BetKey, working: int) -> Refusal | None:
        """Refuse to turn a bet on or off, because one-roll bets are always on (R9)."""
        return Refusal(
            OneRollRefusal.NOT_CALLABLE if key in bets else OneRollRefusal.NO_SUCH_BET, tuple(key)
        )

    def vig(self, key: BetKey, stake: int) -> int:
        """Return 0, because one-roll games charge no commission."""
        return 0

    def dependents(self, bets: Bets, key: BetKey) -> tuple[BetKey, ...]:
        """Return no bets, because no one-roll bet depends on another."""
        return ()

    def may_shoot(self, board: Board, bets: Bets) -> bool:
        """Return True if the seat has at least one bet, which qualifies it to roll."""
        return bool(bets)

    def may_pass_dice(self, board: Board) -> bool:
        """Return True, because the shooter may always pass the dice."""
        return True

    def is_contract(self, board: Board, key: BetKey) -> bool:
        """Return False, because any bet can be taken down until betting closes."""
        return False

    def exposure(self, board: Board, key: BetKey, working: int) -> Exposure:
        """Return the chips that the bank must hold to cover a bet, per unit of stake (R29).

        The result has one amount for each outcome of the next roll.
        """
        return self._exposures[key]

    def prize(self, key: BetKey, stake: int) -> int:
        """Return the most that a bet of this stake can win."""
        return stake // self._exposures[key].unit * self._prizes[key]

    def settle(self, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        """Return a `Settlement` for every bet of the seat, in key order."""
        return tuple(self._settle_bet(key, bets[key], outcome) for key in sorted(bets))

    def _settle_bet(self, key: BetKey, bet: Bet, outcome: int) -> Settlement:
        odds = self._lines[key].pays[outcome]
        if odds is None:
            return Settlement(key, bet.stake, 0, 0, 0, key, 0, 0)
        profit = odds.profit(bet.stake)
        return Settlement(key, 0, profit, 0, bet.stake + profit, key, 0, 0)

    def advance(self, board: Board, outcome: int) -> tuple[Board, bool]:
        """Return the unchanged board and True, because every roll ends the shooter's hand."""
        return board, True

    def describe(self, refusal: Refusal) -> Wording:
        """Return the player-facing message for a `OneRollRefusal`."""
        code, (kind, number, *details) = OneRollRefusal(refusal.code), refusal.values
        if code == OneRollRefusal.NO_SUCH_BET:
            return code.text(kind, number, game=self.name)
        line = self._lines.get(BetKey(kind, number))
        return code.text(*details, bet="" if line is None else line.name)

    @property
    def bet_keys(self) -> AbstractSet[BetKey]:
        """The key of every bet of the game."""
        return self._lines.keys()

    def bet_name(self, key: BetKey) -> str:
        """Return the command that makes this bet, without the amount."""
        return self._lines[key].name

    def parse_bet(
        self, tokens: Sequence[str], board: Board, bets: Bets
    ) -> Sequence[tuple[BetKey, int]] | str:
        """Parse a tokenized bet command into one (key, chips) pair, or return an error message.

        The bet's numbers may be in any order, and the amount must be last.
        """
        command, syntax_by_command = tokens[0] if tokens else "", self._syntax_by_command
        if command not in syntax_by_command:
            return f"{command!r} is not a bet"
        if len(tokens) == 1:
            return f"{command!r} needs an amount: type `{syntax_by_command[command]}`"
        chips = parse_amount(tokens[-1])
        if chips is None:
            return f"{invalid_amount_message(tokens[-1])}: type `{syntax_by_command[command]}`"
        words = tokens[:-1]
        key = self._keys.get(" ".join(words)) or self._keys_in_any_order.get(_sorted_words(words))
        if key is None:
            return f"{' '.join(tokens)!r} is not a bet: type `{syntax_by_command[command]}`"
        return [(key, chips)]

    def match_bets(self, tokens: Sequence[str], bets: Bets) -> Sequence[BetKey]:
        """Return the bet with exactly this name, or else all bets that start with the tokens."""
        name = " ".join(tokens)
        prefix_matches = [key for key in bets if f"{self.bet_name(key)} ".startswith(f"{name} ")]
        return [key for key in prefix_matches if self.bet_name(key) == name] or prefix_matches

    def bet_catalog(self) -> Sequence[CatalogEntry]:
        """Return every bet of the game, as input for the odds analyzer."""
        return tuple(
            CatalogEntry(
                line.name,
                _pays_text(line),
                self._families[key.kind].rule,
                (),
                ((key, Bet(self._exposures[key].unit, 0)),),
            )
            for key, line in self._lines.items()
        )

    def visible_board(self, board: Board, keys: Sequence[BetKey]) -> Board:
        """Return the game state unchanged, because it is always empty in a one-roll game."""
        return board


def _sorted_words(words: Sequence[str]) -> tuple[str, ...]:
    return *words[:1], *sorted(words[1:])


def _exposure_of(line: PayLine) -> Exposure:
    unit = lcm(*(odds.per for odds in line.pays if odds))
    return Exposure(unit, tuple(odds.profit(unit) if odds else -unit for odds in line.pays))


def _pays_text(line: PayLine) -> str:
    """Format the distinct payouts of a bet in ascending order, such as `1:1, 2:1, push`."""
    payouts = sorted({odds for odds in line.pays if odds})
    pushes = ["push"] if any(not odds.win for odds in payouts) else []
    return ", ".join([*(odds.text for odds in payouts if odds.win), *pushes])
