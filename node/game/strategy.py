"""What the strategies that come with a game see and return."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from node.game.rules import Board

MARTINGALE_BET_MAX = 320
"""Largest martingale bet. From 10 chips, the progression restarts after six losses in a row."""


class Turn(NamedTuple):
    """One player's position before a roll. A strategy may be asked again for the same roll.

    Attributes:
        board: The game's state between rolls.
        is_match: Whether the table plays a match.
        bets: The chips on each of the player's bets, by the bet's name.
        results: The name and the won chips of each bet that has ended since the last turn.
        memory: Belongs to the strategy, and lasts for the session.
    """

    board: Board
    is_match: bool
    bets: Mapping[str, int]
    results: Sequence[tuple[str, int]]
    memory: dict[str, int]

    def unless_up(self, *commands: str) -> tuple[str, ...]:
        """Return the `commands`, each a name and an amount, for bets that the player lacks."""
        return tuple([line for line in commands if line.rpartition(" ")[0] not in self.bets])


GameStrategy: TypeAlias = Callable[[Turn], Sequence[str]]
"""Returns the commands, such as `pass 10`, that a bot gives before a roll."""


def martingale(turn: Turn, bet: str, base_stake: int) -> tuple[str, ...]:
    """Keep one bet up, doubling its stake after a loss, and returning to the base after a win."""
    stake = turn.memory.get(bet, base_stake)
    for name, chips in turn.results:
        if name == bet and chips:
            stake = 2 * stake if chips < 0 and 2 * stake <= MARTINGALE_BET_MAX else base_stake
    turn.memory[bet] = stake
    return turn.unless_up(f"{bet} {stake}")
