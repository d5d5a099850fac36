"""Betting strategies for bots, simulations and tests.

A strategy is a callable that is created once per session. Before each roll it receives a
`TableView`, the same data that any client has, and returns its moves as terminal commands or
operations. It may be called again for the same roll if its moves had no effect, so it must not
count its calls.
"""

from collections.abc import Callable, Mapping
from functools import partial

from node.bots.strategies import fuzz
from node.bots.strategies.moves import OwnStrategy, Strategy
from node.bots.strategies.user_file import StrategyFile
from node.errors import OperatorError
from node.game.registry import game_named
from node.game.rules import GameRules

StrategyFactory = Callable[[GameRules, int], Strategy]
"""Creates a strategy from the game's rules and a seed, which only random strategies use."""
SHOOTER_STAKE = 10
"""The chips that a bot puts on `GameRules.shooter_bet`, if the table's limits allow."""


def shooter_command(rules: GameRules) -> str:
    """Return a bet command that qualifies a player to roll the dice."""
    return f"{rules.shooter_bet} {SHOOTER_STAKE}"


def _flat(rules: GameRules, seed: int) -> Strategy:
    return OwnStrategy(lambda turn: turn.unless_up(shooter_command(rules)), rules, seed)


def strategies_of(game: str) -> Mapping[str, StrategyFactory]:
    """Return a game's built-in strategies by name. The demo's bots use the first ones."""
    own = {name: partial(OwnStrategy, each) for name, each in game_named(game).strategies.items()}
    return {**(own or {"flat": _flat}), "random": fuzz.RandomLegal, "illegal": fuzz.RandomIllegal}


def is_strategy_file(name: str) -> bool:
    """Return True if `name` is the path of a user's file, and not a built-in strategy."""
    return name.endswith(".py")


def find_strategy(rules: GameRules, name: str, warn: Callable[[str], None]) -> StrategyFactory:
    """Return the factory of a built-in strategy or of a user's file. The file is not run yet.

    `warn` shows the user one line about a command from the file that had no effect.

    Raises:
        OperatorError: The game has no such strategy, or the file is unreadable or not Python.
    """
    if is_strategy_file(name):
        return StrategyFile(name, warn)
    check_strategy(rules, name)
    return strategies_of(rules.name)[name]


def check_strategy(rules: GameRules, name: str | None) -> None:
    """Raise `OperatorError` if `name` is neither a file nor a built-in strategy of the game."""
    strategies = strategies_of(rules.name)
    if not (name is None or is_strategy_file(name) or name in strategies):
        raise OperatorError(
            f"{rules.name} has no strategy {name!r}; choose from {', '.join(strategies)}, or name "
            "a file that ends in .py"
        )
