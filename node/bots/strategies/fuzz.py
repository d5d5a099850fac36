"""Fuzzing strategies for any game: one makes random legal moves, the other illegal ones."""

import random
from functools import lru_cache

from node.bots.strategies.moves import Move
from node.game.felt import nearest_amount
from node.game.operations import (
    CreateSession,
    Operation,
    PassDice,
    PlaceBet,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Working,
)
from node.game.params import CHIPS_MAX
from node.game.rules import BetKey, GameRules
from node.views.table import TableView

MOVES_MAX = 4
"""Maximum number of moves that a fuzzing strategy makes before one roll."""
TRIES = 20
UNITS_MAX = 3
_STACK_DIVISOR = 20
"""A bet is at most the stack divided by this, so that the chips last for a session."""
_NO_SESSION = 1_023
_NO_KIND = 255
_NO_GAME = 0


@lru_cache(maxsize=8)
def _units(rules: GameRules) -> tuple[tuple[BetKey, int], ...]:
    """Return each bet of the catalog, with its smallest stake that pays in whole chips."""
    units = {key: bet.stake for offer in rules.bet_catalog() for key, bet in offer.bets}
    return tuple(units.items())


class _RandomStrategy:
    """Base class of the fuzzing strategies. It holds a seeded random generator."""

    def __init__(self, rules: GameRules, seed: int) -> None:
        """Seed the generator and read the game's bet catalog."""
        self._rules = rules
        self._random = random.Random(seed)  # noqa: S311  (bets, not dice)
        self._units = _units(rules)

    def _pick(self) -> tuple[BetKey, int]:
        return self._random.choice(self._units)


class RandomLegal(_RandomStrategy):
    """Strategy that randomly places bets, takes them down and turns them on or off.

    It follows the game's rules, but the table can still reject a bet that the bank cannot cover.
    """

    def __call__(self, view: TableView) -> tuple[Move, ...]:
        """Return up to four random legal moves, each on a different bet."""
        moves: dict[BetKey, Operation] = {}
        for _ in range(self._random.randint(1, MOVES_MAX)):
            key, move = self._bet(view) if self._random.random() < 0.8 else self._change(view)
            if move is not None:
                moves.setdefault(key, move)
        return tuple(moves.values())

    def _bet(self, view: TableView) -> tuple[BetKey, Operation | None]:
        key, bets, rules = BetKey(0, 0), view.own_bets, view.current_rules(self._rules)
        for _ in range(TRIES):
            key, unit = self._pick()
            chips = unit * self._random.randint(1, UNITS_MAX)
            chips = nearest_amount(rules, view.board, bets, key, chips)
            refusal = rules.check_bet(view.board, bets, key, chips)
            if refusal is None and chips <= view.own.stack // _STACK_DIVISOR:
                return key, PlaceBet(view.session, *key, chips)
        return key, None

    def _change(self, view: TableView) -> tuple[BetKey, Operation | None]:
        bets, rules = view.own_bets, view.current_rules(self._rules)
        if not bets:
            return BetKey(0, 0), None
        key = self._random.choice(list(bets))
        working = self._random.randint(0, 2)
        if rules.check_working(view.board, bets, key, working) is None:
            return key, Working(view.session, *key, working)
        is_removable = rules.check_reduce(view.board, bets, key, bets[key].stake) is None
        return key, TakeDown(view.session, *key) if is_removable else None


class RandomIllegal(_RandomStrategy):
    """Strategy whose every operation must be rejected, regardless of the bank's balance."""

    def __call__(self, view: TableView) -> tuple[Move, ...]:
        """Return up to four operations, each of which the table must reject."""
        count = self._random.randint(1, MOVES_MAX)
        return tuple(self._random.choice(self._illegal_moves(view)) for _ in range(count))

    def _illegal_moves(self, view: TableView) -> list[Operation]:
        key, unit = self._pick()
        session, kind, number = view.session, key.kind, key.number
        moves: list[Operation] = [
            PlaceBet(session, _NO_KIND, number, unit),
            PlaceBet(session, kind, number, 0),
            PlaceBet(session, kind, number, CHIPS_MAX),
            PlaceBet(_NO_SESSION, kind, number, unit),
            CreateSession(_NO_GAME),
            Sit(_NO_SESSION),
            Roll(_NO_SESSION),
        ]
        if view.own.seated:
            moves.append(Sit(session))
        if view.shooter != view.me:
            moves += [Roll(session), PassDice(session)]
        bet = view.own_bets.get(key)
        if bet is None:
            moves += [
                TakeDown(session, kind, number),
                Reduce(session, kind, number, unit),
                Working(session, kind, number, 2),
            ]
        else:
            moves.append(Reduce(session, kind, number, bet.stake + 1))
        if view.current_rules(self._rules).check_bet(view.board, view.own_bets, key, unit):
            moves.append(PlaceBet(session, kind, number, unit))
        return moves
