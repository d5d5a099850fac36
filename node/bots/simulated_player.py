"""One strategy in a simulation: its chips, its bets, and its results."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import Self

from node.bots.bot import fit_to_limits
from node.bots.positions import CASES_MAX, AfterRoll, Position, Positions
from node.bots.shooters import Shooters
from node.bots.strategies import find_strategy
from node.bots.strategies.fuzz import RandomIllegal
from node.bots.strategies.moves import Move, OwnStrategy
from node.bots.strategies.user_file import WARNINGS_MAX, FileStrategy
from node.game.operations import Operation
from node.game.params import GameParams
from node.game.receipts import Receipt
from node.game.registry import game_named, valid_rules
from node.game.rules import Board
from node.views.table import PayoutView


@dataclass(slots=True)
class StrategyOutcome:
    """Results of one strategy over all simulated sessions.

    Attributes:
        name: The name of the strategy.
        bankrolls: One list per session: the buy-in, then the chips after each hand, including bets.
        ruined: The number of sessions in which the strategy had no bets up and could not afford its
            next one. It stops betting for the rest of such a session.
        refused: The number of its operations that were rejected for any other reason.
    """

    name: str
    bankrolls: list[list[int]] = field(default_factory=list)
    ruined: int = 0
    refused: int = 0

    def final(self) -> list[int]:
        """Return the bankroll at the end of each session, in ascending order."""
        return sorted(session[-1] for session in self.bankrolls)

    def extend(self, later: Self) -> None:
        """Add the results of later sessions."""
        self.bankrolls += later.bankrolls
        self.ruined += later.ruined
        self.refused += later.refused


class SimulatedPlayer:
    """Plays one strategy for session after session. Each begins with `sit`."""

    def __init__(
        self, params: GameParams, name: str, index: int, warn: Callable[[str], None]
    ) -> None:
        """Prepare the strategy `name` for seat `index`. Raises `OperatorError` if there is none."""
        self._rules = valid_rules(params)
        self._name, self._index, self._buy_in, self._warn = name, index, params.buy_in, warn
        self._make_strategy = find_strategy(self._rules, name, warn)
        self._relevant_board = game_named(self._rules.name).relevant_board
        self._positions = Positions(params)
        self._cached_operations = lru_cache(CASES_MAX)(self._operations)
        self._report_once = lru_cache(WARNINGS_MAX)(self._report)

    @property
    def may_ask_for_shooter(self) -> bool:
        """True if the strategy's moves can depend on whether it holds the dice."""
        return isinstance(self.strategy, FileStrategy | RandomIllegal)

    def sit(self, seed: int, outcome: StrategyOutcome) -> None:
        """Start a session with a fresh strategy and buy-in. Its results go to `outcome`."""
        self.strategy = self._make_strategy(self._rules, seed)
        self._position, self._stack, self._is_ruined = self._positions.empty, self._buy_in, False
        self._last_roll = AfterRoll(self._position)
        self._outcome = outcome
        outcome.bankrolls.append([self._buy_in])

    def bet(
        self, board: Board, rolls: int, dice: tuple[int, ...], shooters: Shooters | None
    ) -> None:
        """Make the strategy's moves after `rolls` rolls, of which the last showed `dice`.

        `shooters` is needed if any player `may_ask_for_shooter`.
        """
        if self._is_ruined or not (moves := self._moves(board, rolls, dice, shooters)):
            return
        position = self._position
        board = self._relevant_board(board, position.bets)
        operations = self._cached_operations(position, board, self._last_roll.payouts, moves)
        after = self._positions.after_bets(position, board, operations, self._stack)
        self._position = after.position
        self._stack += after.gain
        for receipt in after.refusals:
            self._outcome.refused += 1
            self._report_once(receipt)
        if after.is_short and not after.position.bets:
            self._outcome.ruined += 1
            self._is_ruined = True
        if shooters:
            shooters.note(rolls, self._index, operations)

    def settle(self, board: Board, outcome: int) -> None:
        """Settle the player's bets on a roll. `board` is the one before it."""
        position = self._position
        board = self._relevant_board(board, position.bets)
        self._last_roll = after = self._positions.after_roll(position, board, outcome)
        self._position = after.position
        self._stack += after.gain

    def end_hand(self) -> None:
        """Record the player's bankroll."""
        self._outcome.bankrolls[-1].append(self._stack + self._position.chips)

    def _moves(
        self, board: Board, rolls: int, dice: tuple[int, ...], shooters: Shooters | None
    ) -> tuple[Move, ...]:
        """Ask the strategy. Only those that need a whole view get one, because that is slow."""
        strategy, position, last = self.strategy, self._position, self._last_roll
        if isinstance(strategy, OwnStrategy):
            return strategy.commands(board, position.stakes, last.results)
        is_shooter = partial(shooters.is_shooter, self._index, rolls) if shooters else bool
        if isinstance(strategy, FileStrategy):
            return strategy.commands(
                board, position.stakes.copy(), last.results, stack=self._stack, rolls=rolls,
                dice=dice, is_shooter=is_shooter,
            )  # fmt: skip
        has_dice = self.may_ask_for_shooter and is_shooter()
        return strategy(
            self._positions.view(position, board, last.payouts, self._stack, is_shooter=has_dice)
        )

    def _operations(
        self,
        position: Position,
        board: Board,
        payouts: tuple[PayoutView, ...],
        moves: tuple[Move, ...],
    ) -> tuple[Operation, ...]:
        """Convert moves to operations, and warn of each bet that the table does not take."""
        view = self._positions.view(position, board, payouts)
        operations: list[Operation] = []
        for move in moves:
            if not isinstance(move, str):
                operations.append(move)
            elif isinstance(self.strategy, FileStrategy):
                operations += self.strategy.parse(move, view)
            elif fitted := list(fit_to_limits([move], view, self._rules)):
                operations += fitted
            else:
                self._warn(
                    f"strategy {self._name}: skipped {move!r}, which this table does not accept"
                )
        return tuple(operations)

    def _report(self, receipt: Receipt) -> None:
        if isinstance(self.strategy, FileStrategy):
            self.strategy.report_refusal(receipt)
