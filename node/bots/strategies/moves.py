"""Types and helpers shared by the betting strategies."""

from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

from node.bots.strategies.user_file import StrategyError, results_of
from node.game.operations import Operation
from node.game.registry import BUILT_IN
from node.game.rules import Board, GameRules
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
        unseen = [roll for roll in view.recent_rolls if roll.number > self._last_roll]
        self._last_roll = max(self._last_roll, view.rolls)
        return self.commands(
            view.board or self._rules.opening_board(),
            {bet.name: bet.stake for bet in view.own.bets},
            results_of(unseen, view.me),
            is_match=bool(view.match),
        )

    def commands(
        self,
        board: Board,
        bets: Mapping[str, int],
        results: Sequence[tuple[str, int]],
        *,
        is_match: bool = False,
    ) -> tuple[str, ...]:
        """Return the strategy's commands. The arguments are those of a `Turn`."""
        try:
            return tuple(self._strategy(Turn(board, is_match, bets, results, self._memory)))
        except Exception as error:
            if self._rules.name in BUILT_IN:
                raise
            raise StrategyError(f"the strategy of {self._rules.name} raised {error!r}") from error
