"""Types and helpers shared by the betting strategies."""

from collections.abc import Callable
from typing import TypeAlias

from node.bots.strategies.user_file import StrategyError
from node.game.operations import Operation
from node.game.registry import BUILT_IN
from node.game.rules import GameRules
from node.game.strategy import GameStrategy, Turn
from node.views.finale import finale_of
from node.views.table import TableView

Move: TypeAlias = str | Operation
"""A terminal command such as `pass 10`, or an operation."""
Strategy: TypeAlias = Callable[[TableView], tuple[Move, ...]]


class OwnStrategy:
    """Plays one of a game's own strategies for a session, except in a finale that the bot can win.

    There it makes the bet to win. Once a total puts it first, it bets no more, because the habits
    of the strategy could lose it that place.
    """

    def __init__(self, strategy: GameStrategy, rules: GameRules, _seed: int) -> None:
        self._strategy, self._rules = strategy, rules
        self._memory: dict[str, int] = {}
        self._last_roll = 0

    def __call__(self, view: TableView) -> tuple[Move, ...]:
        """Return the moves before the next roll."""
        if view.match and (finale := finale_of(view.current_rules(self._rules), view)):
            if finale.is_first(view.me, view.match.ending_totals):
                return ()
            if bet := finale.bet_to_win(view, view.me):
                return (f"{bet.name} {bet.amount}",)
        try:
            return tuple(self._strategy(self._turn(view)))
        except Exception as error:
            if self._rules.name in BUILT_IN:
                raise
            raise StrategyError(f"the strategy of {self._rules.name} raised {error!r}") from error

    def _turn(self, view: TableView) -> Turn:
        results = [
            (paid.name, paid.chips)
            for roll in view.recent_rolls
            if roll.number > self._last_roll
            for paid in roll.payouts
            if paid.player == view.me and not paid.moved_to
        ]
        self._last_roll = max(self._last_roll, view.rolls)
        bets = {bet.name: bet.stake for bet in view.own.bets}
        board = view.board or self._rules.opening_board()
        return Turn(board, bool(view.match), bets, results, self._memory)
