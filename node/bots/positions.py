"""What bets and rolls do to one simulated player's chips, as the game engine computes it.

A strategy keeps returning to the same few positions. The engine therefore decides each case once,
and the answer is cached (`bench.game`).
"""

from functools import lru_cache
from types import MappingProxyType
from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from consensus.encoding import Digest
from node.bots.strategies.user_file import results_of
from node.game.lone_seat import LoneSeat
from node.game.operations import Operation
from node.game.params import GameParams
from node.game.receipts import Receipt, ReceiptCode
from node.game.registry import valid_rules
from node.game.rules import Bet, BetKey, Board, GameRules
from node.views.table import BetView, PayoutView, RollView, TableView, build_view, roll_view

CASES_MAX = 10_000
"""The most answers of each kind that are cached for one strategy. All take up to 60 MB."""

_BetRows: TypeAlias = tuple[tuple[BetKey, int, int, int], ...]
"""The key, stake, call and vig of each of a seat's bets, in key order."""


class Position:
    """The bets of a seat. It is compared by identity, which makes it a cheap cache key.

    Attributes:
        stakes: The chips on each bet, by the bet's name.
        chips: The total of the bets, including vig.
    """

    __slots__ = ("bet_views", "bets", "chips", "stakes")

    def __init__(self, rules: GameRules, rows: _BetRows) -> None:
        """Prepare the forms in which the rules and the strategies read these bets."""
        self.bets = {key: Bet(stake, 0, working, vig) for key, stake, working, vig in rows}
        self.bet_views = tuple(
            BetView(
                kind=key.kind, number=key.number, name=rules.bet_name(key), stake=stake,
                working=working, vig=vig,
            )
            for key, stake, working, vig in rows
        )  # fmt: skip
        self.stakes = MappingProxyType({bet.name: bet.stake for bet in self.bet_views})
        self.chips = sum(bet.chips for bet in self.bets.values())


class AfterBets(msgspec.Struct, frozen=True):
    """The effect of a player's operations before one roll.

    Attributes:
        gain: What the stack gains. It is negative if the player adds chips to the layout.
        is_short: Whether an operation was refused for a lack of chips.
        refusals: The receipts of the operations that were refused for other reasons.
    """

    position: Position
    gain: int
    is_short: bool
    refusals: tuple[Receipt, ...]


class AfterRoll(msgspec.Struct, frozen=True):
    """The effect of a roll on a player. `results` are those of a `Turn`."""

    position: Position
    gain: int = 0
    payouts: tuple[PayoutView, ...] = ()
    results: tuple[tuple[str, int], ...] = ()


class Positions:
    """Leads from one position to the next.

    Every `board` should be the `Game.relevant_board` for the position, or few cases will recur.
    """

    def __init__(self, params: GameParams) -> None:
        """Start with empty caches. The bank in `params` must be large enough for any bet."""
        self._rules = valid_rules(params)
        self._seat = LoneSeat.open(params)
        self._view = build_view(
            self._seat, (), table="simulation", names=("",), me=0, state_root=Digest(bytes(32))
        )
        self._intern = lru_cache(CASES_MAX)(lambda rows: Position(self._rules, rows))
        self._after_bets = lru_cache(CASES_MAX)(self._bet)
        self.after_roll = lru_cache(CASES_MAX)(self._roll)
        self.empty = self._position()

    def after_bets(
        self, position: Position, board: Board, operations: tuple[Operation, ...], stack: int
    ) -> AfterBets:
        """Return the effect of `operations` by a player with this stack."""
        # What succeeds with fewer chips succeeds with more, so most stacks share an answer.
        power_of_4 = stack and 1 << (stack.bit_length() - 1) // 2 * 2
        after = self._after_bets(position, board, operations, power_of_4)
        return self._after_bets(position, board, operations, stack) if after.is_short else after

    def view(
        self,
        position: Position,
        board: Board,
        payouts: tuple[PayoutView, ...],
        stack: int = 0,
        *,
        is_shooter: bool = False,
    ) -> TableView:
        """Return the player's view, without other players. `payouts` are the last roll's."""
        return replace(
            self._view,
            players=(replace(self._view.own, stack=stack, bets=position.bet_views),),
            board=board,
            shooter=0 if is_shooter else -1,
            recent_rolls=(RollView(serial=0, number=0, dice=(), payouts=payouts),),
        )

    def _bet(
        self, position: Position, board: Board, operations: tuple[Operation, ...], stack: int
    ) -> AfterBets:
        self._seat.arrange(board, position.bets, stack)
        failed = [receipt for receipt in self._seat.bet(operations) if receipt.code]
        refusals = tuple(each for each in failed if each.code != ReceiptCode.NOT_ENOUGH_CHIPS)
        is_short = len(refusals) < len(failed)
        return AfterBets(self._position(), self._seat.stack - stack, is_short, refusals)

    def _roll(self, position: Position, board: Board, outcome: int) -> AfterRoll:
        if not self._rules.settle(board, position.bets, outcome):
            return AfterRoll(position)
        self._seat.arrange(board, position.bets, 0)
        roll = roll_view(self._seat.roll(outcome), self._rules)
        return AfterRoll(self._position(), self._seat.stack, roll.payouts, results_of([roll], 0))

    def _position(self) -> Position:
        bets = sorted(self._seat.bets.items())
        return self._intern(tuple([(key, bet.stake, bet.working, bet.vig) for key, bet in bets]))
