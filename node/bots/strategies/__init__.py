"""Betting strategies for bots, simulations and tests.

A strategy is a callable that is created once per session. Before each roll it receives a
`TableView`, the same data that any client has, and returns its moves as terminal commands or
operations. It may be called again for the same roll if its moves had no effect, so it must not
count its calls.
"""

from collections.abc import Callable, Mapping
from functools import partial

from node.bots.strategies import craps, fuzz, sicbo
from node.bots.strategies.moves import Strategy, unless_up
from node.bots.strategies.user_file import StrategyFile
from node.errors import OperatorError
from node.game.registry import CRAPS, GAMES, NUMBERS, SICBO
from node.game.rules import GameRules

StrategyFactory = Callable[[GameRules, int], Strategy]
"""Creates a strategy from the game's rules and a seed, which only random strategies use."""
SHOOTER_STAKE = 10
"""The chips that a bot puts on `GameRules.shooter_bet`, if the table's limits allow."""


def _stateless(strategy: Strategy) -> StrategyFactory:
    return lambda _rules, _seed: strategy


def _racing(strategy: Strategy) -> StrategyFactory:
    return lambda rules, _seed: partial(craps.play_to_win, strategy, rules)


def shooter_command(rules: GameRules) -> str:
    """Return a bet command that qualifies a player to roll the dice."""
    return f"{rules.shooter_bet} {SHOOTER_STAKE}"


def _flat(rules: GameRules, _seed: int) -> Strategy:
    return lambda view: unless_up(view, shooter_command(rules))


_ANY_GAME: Mapping[str, StrategyFactory] = {
    "random": fuzz.RandomLegal,
    "illegal": fuzz.RandomIllegal,
}
_OWN_STRATEGIES: Mapping[int, Mapping[str, StrategyFactory]] = {
    CRAPS: {
        "pass": _racing(craps.bet_pass),
        "place": _racing(craps.bet_place),
        "dont": _racing(craps.bet_dont),
        "field": _racing(craps.bet_field),
        "come": _racing(craps.bet_come),
        "cross": _racing(craps.bet_cross),
        "hedge": _racing(craps.bet_hedge),
        "martingale": lambda rules, _seed: partial(craps.play_to_win, craps.double_pass(), rules),
    },
    SICBO: {
        "small": _stateless(sicbo.bet_small),
        "numbers": _stateless(sicbo.bet_numbers),
        "totals": _stateless(sicbo.bet_totals),
        "triples": _stateless(sicbo.bet_triples),
        "martingale": lambda _rules, _seed: sicbo.double_big(),
    },
}
STRATEGIES: Mapping[int, Mapping[str, StrategyFactory]] = {
    game: {**_OWN_STRATEGIES.get(game, {"flat": _flat}), **_ANY_GAME} for game in GAMES
}
"""Strategies by game number and name. The demo's bots use the first ones of each game."""


def is_strategy_file(name: str) -> bool:
    """Return True if `name` is the path of a user's file, and not a built-in strategy."""
    return name.endswith(".py")


def find_strategy(rules: GameRules, name: str, warn: Callable[[str], None]) -> StrategyFactory:
    """Return the factory of a built-in strategy or of a user's file. The file is not run yet.

    `warn` shows the user one line about a command from the file that had no effect.

    Raises:
        OperatorError: The game has no such strategy, or the file is unreadable or not Python.
    """
    game = NUMBERS[rules.name]
    if is_strategy_file(name):
        return StrategyFile(name, craps.point_of if game == CRAPS else lambda _view: 0, warn)
    check_strategy(rules, name)
    return STRATEGIES[game][name]


def check_strategy(rules: GameRules, name: str | None) -> None:
    """Raise `OperatorError` if `name` is neither a file nor a built-in strategy of the game."""
    strategies = STRATEGIES[NUMBERS[rules.name]]
    if not (name is None or is_strategy_file(name) or name in strategies):
        raise OperatorError(
            f"{rules.name} has no strategy {name!r}; choose from {', '.join(strategies)}, or name "
            "a file that ends in .py"
        )
