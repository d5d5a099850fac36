"""A small one-die game that exercises every code path of a session.

Rolling a 1 ends the hand, and most bets lose on it. The board is (number of rolls in this hand,
last roll). An outcome index is the die's face minus 1. The kinds of bet are:

- RIDE is a contract bet that qualifies its seat to shoot. It pays 1:1 on a 6 and loses on a 1.
- SIDE requires a RIDE bet, as odds require a line bet. It pays 2:1 on a 6.
- FIELD is decided by every roll.
- STAY pays 7:6 on its number and stays up.
- LAY pays 1:2 on a 1, with a 5% vig paid up front.
- MOVE travels to the number rolled, and is then a contract bet.
- ACE pays 4:1 on a 1 and loses otherwise, so it loses when other bets win.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from consensus.encoding import Record
from node.game.registry import Game
from node.game.rules import Bet, BetKey, Bets, Board, CatalogEntry, Exposure, Refusal, Settlement

RIDE, SIDE, FIELD, STAY, LAY, MOVE, ACE = range(1, 8)
ODD, UNIT, NO_FLAT, CONTRACT, NUMBER, CALL = range(100, 106)
SIDES = range(1, 7)
STAY_UNIT, LAY_UNIT = 6, 20
OFF = 2


class UnitResult(NamedTuple):
    """The result of one roll for one unit of a bet."""

    lost: int = 0
    profit: int = 0
    stays: bool = True
    moves_to: int | None = None


class NoOptions(Record, frozen=True):
    """The game has no house options."""


class TinyGame:
    """The `GameRules` implementation of the game described in the module docstring."""

    name = "tiny"
    options = NoOptions()
    allows_unsound = False
    shooter_requirement = "a ride bet"
    shooter_bet = "ride"
    outcome_names = ("1", "2", "3", "4", "5", "6")
    outcome_weights = (1,) * 6
    kind_names: Mapping[int, str] = {
        RIDE: "ride",
        SIDE: "side",
        FIELD: "field",
        STAY: "stay",
        LAY: "lay",
        MOVE: "move",
        ACE: "ace",
    }
    bet_keys = tuple(BetKey(kind, number) for kind in kind_names for number in range(7))
    bet_help: Sequence[tuple[str, str]] = ()

    def opening_board(self) -> Board:
        return (0, 0)

    def is_valid(self, board: Board, bets: Bets) -> bool:
        return len(board) == 2 and all(key in self.bet_keys for key in bets)

    def outcome(self, seed: bytes) -> tuple[int, tuple[int, ...]]:
        face = next(byte for byte in seed if byte < 252) % 6
        return face, (face + 1,)

    def unit(self, key: BetKey) -> int:
        return {STAY: STAY_UNIT, LAY: LAY_UNIT}.get(key.kind, 1)

    def check_bet(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        kind, number = key
        numbered = kind == STAY and number in SIDES[1:]
        if kind not in self.kind_names or not (numbered or (kind != STAY and number == 0)):
            return Refusal(NUMBER, (abs(kind), abs(number)))
        if kind == RIDE and board[0] and key not in bets:
            return Refusal(CONTRACT)
        if kind == SIDE and BetKey(RIDE, 0) not in bets:
            return Refusal(NO_FLAT)
        return Refusal(UNIT, (amount, self.unit(key))) if amount % self.unit(key) else None

    def check_reduce(self, board: Board, bets: Bets, key: BetKey, amount: int) -> Refusal | None:
        if self.is_contract(board, key):
            return Refusal(CONTRACT)
        return Refusal(UNIT, (amount, self.unit(key))) if amount % self.unit(key) else None

    def check_working(self, board: Board, bets: Bets, key: BetKey, working: int) -> Refusal | None:
        return None if key.kind == STAY else Refusal(CALL, (working,))

    def limit_option(self, kind: int) -> str:
        return ""

    def vig(self, key: BetKey, stake: int) -> int:
        return stake // LAY_UNIT if key.kind == LAY else 0

    def dependents(self, bets: Bets, key: BetKey) -> tuple[BetKey, ...]:
        side = BetKey(SIDE, 0)
        return (side,) if key.kind == RIDE and side in bets else ()

    def may_shoot(self, board: Board, bets: Bets) -> bool:
        return board[0] > 0 or BetKey(RIDE, 0) in bets

    def may_pass_dice(self, board: Board) -> bool:
        return board[0] == 0

    def is_contract(self, board: Board, key: BetKey) -> bool:
        return (key.kind == RIDE and board[0] > 0) or (key.kind == MOVE and key.number > 0)

    def resolve(self, key: BetKey, working: int, face: int) -> UnitResult:
        """Return the result of rolling `face` for one unit of the bet."""
        unit = self.unit(key)
        lose, stay = UnitResult(lost=unit, stays=False), UnitResult()
        match key.kind:
            case k if k == RIDE:
                return (
                    lose
                    if face == 1
                    else UnitResult(profit=unit, stays=False)
                    if face == 6
                    else stay
                )
            case k if k == SIDE:
                return (
                    lose if face == 1 else UnitResult(profit=2, stays=False) if face == 6 else stay
                )
            case k if k == FIELD:
                return lose if face < 5 else UnitResult(profit=1, stays=False)
            case k if k == ACE:
                return UnitResult(profit=4, stays=False) if face == 1 else lose
            case k if k == STAY and working == OFF:
                return stay
            case k if k == STAY:
                return lose if face == 1 else UnitResult(profit=7) if face == key.number else stay
            case k if k == LAY:
                return (
                    UnitResult(profit=10, stays=False) if face == 1 else lose if face == 6 else stay
                )
            case _ if key.number == 0:
                return lose if face == 1 else UnitResult(moves_to=face)
        return (
            lose if face == 1 else UnitResult(profit=1, stays=False) if face == key.number else stay
        )

    def exposure(self, board: Board, key: BetKey, working: int) -> Exposure:
        return Exposure(
            self.unit(key), tuple(self.unit_exposure(key, working, face) for face in SIDES)
        )

    def unit_exposure(self, key: BetKey, working: int, face: int) -> int:
        """Return the chips that the bank must hold for one unit of the bet if `face` is rolled."""
        result = self.resolve(key, working, face)
        if result.lost or result.profit:
            return result.profit - result.lost
        next_key = key if result.moves_to is None else BetKey(key.kind, result.moves_to)
        return max(self.resolve(next_key, 0, next_face).profit for next_face in SIDES)

    def prize(self, key: BetKey, stake: int) -> int:
        unit_prize = {SIDE: 2, STAY: 7, LAY: 10, ACE: 4}.get(key.kind, 1)
        return stake // self.unit(key) * unit_prize

    def settle(self, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        # Bets without a number come last, so a moving bet follows the bet that it replaces.
        ordered = sorted(bets, key=lambda key: (key.number == 0, key))
        rows = (self._settle_bet(key, bets[key], outcome + 1) for key in ordered)
        return tuple(row for row in rows if row is not None)

    def _settle_bet(self, key: BetKey, bet: Bet, face: int) -> Settlement | None:
        result = self.resolve(key, bet.working, face)
        if not result.lost and not result.profit:
            if result.moves_to is None:
                return None
            return Settlement(key, 0, 0, 0, 0, BetKey(MOVE, result.moves_to), bet.stake, bet.vig)
        units = bet.stake // self.unit(key)
        if result.lost:
            return Settlement(key, bet.stake, 0, bet.vig, 0, key, 0, 0)
        profit = units * result.profit
        if result.stays:
            return Settlement(key, 0, profit, 0, profit, key, bet.stake, bet.vig)
        return Settlement(key, 0, profit, bet.vig, bet.stake + profit, key, 0, 0)

    def advance(self, board: Board, outcome: int) -> tuple[Board, bool]:
        ended = outcome == 0
        return (0 if ended else board[0] + 1, outcome + 1), ended

    def describe(self, refusal: Refusal) -> str:
        return f"tiny refusal {refusal.code}"

    def bet_name(self, key: BetKey) -> str:
        return f"{self.kind_names[key.kind]} {key.number}"

    def parse_bet(
        self, tokens: Sequence[str], board: Board, bets: Bets
    ) -> Sequence[tuple[BetKey, int]] | str:
        return "tiny has no bet commands"

    def match_bets(self, tokens: Sequence[str], bets: Bets) -> Sequence[BetKey]:
        return [key for key in bets if self.bet_name(key) == " ".join(tokens)]

    def board_labels(self, board: Board) -> tuple[str, ...]:
        return (f"roll {board[0]}",)

    def bet_catalog(self) -> Sequence[CatalogEntry]:
        return ()

    def visible_board(self, board: Board, keys: Sequence[BetKey]) -> Board:
        return board


GAME = 7


_RULES = TinyGame()


def tiny_game(params: bytes) -> TinyGame:
    """Game factory for `GAME`. All tables share one instance, so they share a warm cache."""
    return _RULES


GAMES = {GAME: Game(TinyGame.name, NoOptions, tiny_game, number=GAME)}
