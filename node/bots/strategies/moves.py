"""Types and helpers shared by the betting strategies."""

from collections.abc import Callable
from typing import TypeAlias

from node.game.operations import Operation
from node.views.table import TableView

Move: TypeAlias = str | Operation
"""A terminal command such as `pass 10`, or an operation."""
Strategy: TypeAlias = Callable[[TableView], tuple[Move, ...]]


def is_up(view: TableView, name: str) -> bool:
    """Return True if the player has a bet with this name on the layout."""
    return any(bet.name == name for bet in view.own.bets)


def unless_up(view: TableView, *lines: str) -> tuple[str, ...]:
    """Return the commands in `lines` for bets that the player does not have on the layout yet.

    Each command is a bet's name followed by an amount of chips.
    """
    return tuple(line for line in lines if not is_up(view, line.rpartition(" ")[0]))


class Doubler:
    """Martingale progression for one bet: doubles the stake after a loss, resets after a win."""

    def __init__(self, bet: str, stake: int, maximum: int) -> None:
        """Start at `stake`, and return to it when doubling would exceed `maximum`."""
        self._bet = bet
        self._base_stake = stake
        self._maximum = maximum
        self._stake = stake
        self._last_roll = 0

    def __call__(self, view: TableView) -> tuple[Move, ...]:
        """Return the next bet of the betting progression, or no move while the last bet is up.

        The stake is first adjusted for the bet's wins and losses since the previous call.
        """
        for roll in view.recent_rolls:
            if roll.number > self._last_roll:
                for paid in roll.payouts:
                    if paid.player == view.me and paid.name == self._bet:
                        self._record_result(paid.chips)
        self._last_roll = max(self._last_roll, view.rolls)
        return unless_up(view, f"{self._bet} {self._stake}")

    def _record_result(self, chips: int) -> None:
        if chips > 0:
            self._stake = self._base_stake
        elif chips < 0:
            doubled = 2 * self._stake
            self._stake = doubled if doubled <= self._maximum else self._base_stake
