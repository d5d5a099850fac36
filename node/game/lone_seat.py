"""A table with one seat that can be put into any position, to find out what happens next."""

from collections.abc import Iterable
from typing import Self

from node.game.operations import BET_OPERATIONS, Operation, Sit
from node.game.params import GameParams
from node.game.receipts import Receipt, ReceiptCode, RollResult
from node.game.rules import NO_BET, Bets, Board
from node.game.session import Phase
from node.game.state import GameState

_NOT_A_BET = Receipt(ReceiptCode.UNKNOWN_OPERATION)


class LoneSeat(GameState):
    """A table at which player 0 has the only seat. It has no blocks, timers or shooter.

    Call `arrange`, then `bet` or `roll`, and read the result from `bets` and `stack`.
    """

    @classmethod
    def open(cls, params: GameParams) -> Self:
        """Create the table and seat its player."""
        table = cls.genesis(params, 1)
        table.apply(0, Sit(0), 0)
        return table

    @property
    def bets(self) -> Bets:
        """The player's bets. They change in place."""
        return self._writable_session(0).writable_seat(0).bets

    @property
    def stack(self) -> int:
        """The player's chips, not counting bets."""
        return self.accounts[0].chips

    def arrange(self, board: Board, bets: Bets, stack: int) -> None:
        """Replace the board, the player's bets and their stack."""
        session = self._writable_session(0)
        seat = session.writable_seat(0)
        session.board, session.exposure_cache = board, None
        for key in {**seat.bets, **bets}:
            old, new = seat.bets.get(key, NO_BET), bets.get(key, NO_BET)
            if (old.stake, old.working) != (new.stake, new.working):
                self._book(session, seat, session.price(key, old, new))
        self.treasury.buy_in(self._writable_account(0), stack - self.stack)
        session.phase = Phase.BETTING if bets else Phase.OPEN

    def bet(self, operations: Iterable[Operation]) -> list[Receipt]:
        """Apply the operations of one block. Those that change no bet are refused."""
        self._operation_counts = {}
        return [
            self.apply(0, operation, index) if isinstance(operation, BET_OPERATIONS) else _NOT_A_BET
            for index, operation in enumerate(operations)
        ]

    def roll(self, outcome: int) -> RollResult:
        """Settle the bets on an outcome. The result has neither a seed nor dice."""
        session = self._writable_session(0)
        session.phase = Phase.CLOSED
        return self._settle(0, session, (b"", outcome, ()))
