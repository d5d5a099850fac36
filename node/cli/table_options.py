"""Command-line options for the table parameters: game, chips, limits, timers, house rules.

`--rule NAME=VALUE` sets any field of `GameParams` or of a game's house rules that has a `RuleHelp`
annotation.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import wraps
from pathlib import Path
from typing import Any, TypeVar

import click

from node.cli.options import print_progress
from node.errors import OperatorError
from node.game.params import GameParams, encode_params, validate_params
from node.game.registry import NUMBERS, rules_of_table, validate_edges
from node.game.rules import GameRules
from node.settings.table_rules import inherited_rules, parse_params
from node.storage.config import DataDir
from node.storage.table_file import load_table, params_of, rules_of

R = TypeVar("R")
C = TypeVar("C", bound=Callable[..., Any])

_GAMES = tuple(NUMBERS)
_RULE_HELP = "Change a table rule; repeatable. `bitcraps rules` lists the rules."


@dataclass(frozen=True, slots=True, kw_only=True)
class TableArguments:
    """Unvalidated table options of `bitcraps host`; `rules` holds the `NAME=VALUE` strings."""

    game: str
    buy_in: int
    bank: int
    rules: tuple[str, ...]
    given: frozenset[str] = frozenset()
    """Which of `game`, `buy_in` and `bank` were on the command line."""

    def with_defaults(self, previous: GameParams) -> "TableArguments":
        """Return these options, with everything that they do not set taken from an earlier game.

        The house rules of another game are dropped.

        Raises:
            OperatorError: The earlier game's house rules are invalid.
        """
        old_rules = rules_of_table(previous.rules)
        if isinstance(old_rules, str):
            raise OperatorError(f"house rules of the previous game: {old_rules}")
        game = self.game if "game" in self.given else old_rules.name
        inherited = inherited_rules(previous, old_rules, game, self.rules)
        return TableArguments(
            game=game,
            buy_in=self.buy_in if "buy_in" in self.given else previous.buy_in,
            bank=self.bank if "bank" in self.given else previous.bank,
            rules=(*inherited, *self.rules),
        )

    def changes(self, previous: GameParams) -> bool:
        """Return True if an option differs from a table's parameters. Raises `OperatorError`."""
        unchanged = replace(self, rules=(), given=frozenset())
        return (
            self.with_defaults(previous).parse()[0] != unchanged.with_defaults(previous).parse()[0]
        )

    def encode(self, players: int) -> bytes:
        """Return the encoded `GameParams` for a table with this number of players.

        Raises:
            OperatorError: An option is invalid. The message names it.
        """
        if self.buy_in < 1:
            raise OperatorError(f"--buy-in {self.buy_in}: must be at least 1, or nobody could bet")
        params, _ = self.parse()
        if problem := validate_params(params, players):
            raise OperatorError(problem)
        return encode_params(params)

    def check_sound(self) -> None:
        """Raise `OperatorError` if any bet favors the player or has an excessive house edge.

        This takes seconds if the rules are unusual, and then prints a notice first.
        """
        params, rules = self.parse()
        if error := validate_edges(params, rules, print_progress):
            raise OperatorError(f"house rules: {error}")

    def parse(self) -> tuple[GameParams, GameRules]:
        """Return the table parameters and the game's rules. Raises `OperatorError`."""
        return parse_params(self.game, self.rules, buy_in=self.buy_in, bank=self.bank)


def game_option(command: C) -> C:
    """Add the `--game` option to a command."""
    return click.option(
        "--game", type=click.Choice(_GAMES), default=_GAMES[0], show_default=True,
        help="Game to play.",
    )(command)  # fmt: skip


def rules_option(command: C) -> C:
    """Add `--rule` to a command that does not host a table, as the parameter `rules`."""
    return click.option(
        "--rule", "rules", multiple=True, metavar="NAME=VALUE",
        help=_RULE_HELP,
    )(command)  # fmt: skip


def table_options(command: Callable[..., R]) -> Callable[..., R]:
    """Add `--game`, `--buy-in`, `--bank` and `--rule`, collected in the parameter `table_args`."""

    @wraps(command)
    def with_table_args(
        *args: object, game: str, buy_in: int, bank: int, rule: tuple[str, ...], **rest: object
    ) -> R:
        source_of = click.get_current_context().get_parameter_source
        given = frozenset(
            name
            for name in ("game", "buy_in", "bank")
            if source_of(name) is click.core.ParameterSource.COMMANDLINE
        )
        table_args = TableArguments(game=game, buy_in=buy_in, bank=bank, rules=rule, given=given)
        return command(*args, table_args=table_args, **rest)

    defaults = GameParams()
    for option in (
        click.option(
            "--rule", multiple=True, metavar="NAME=VALUE",
            help=_RULE_HELP,
        ),
        click.option(
            "--bank", type=int, default=defaults.bank, show_default=True, metavar="CHIPS",
            help="Chips that the table's bank starts with.",
        ),
        click.option(
            "--buy-in", type=int, default=defaults.buy_in, show_default=True, metavar="CHIPS",
            help="Chips that every player starts with.",
        ),
        game_option,
    ):  # fmt: skip
        with_table_args = option(with_table_args)
    return with_table_args


def load_or_parse_params(
    context: click.Context, data_dir: DataDir, table: Path | None, game: str, rules: Sequence[str]
) -> tuple[GameParams, GameRules]:
    """Return the parameters and rules for `odds` or `simulate`, from a table file or options.

    Raises:
        OperatorError: `--table` is combined with `--game` or `--rule`, or one of them is invalid.
    """
    path = _table_to_read(context, data_dir, table)
    if path is None:
        return parse_params(game, rules)
    loaded = load_table(path)
    return params_of(loaded), rules_of(loaded)


def _table_to_read(context: click.Context, data_dir: DataDir, table: Path | None) -> Path | None:
    """Return the table file to take the rules from, or None to use `--game` and `--rule`.

    `table` is the value of `--table`. If none of the three options is given, the data directory's
    table is used, if it has one.

    Raises:
        OperatorError: `--table` is combined with `--game` or `--rule`.
    """
    from_command_line = click.core.ParameterSource.COMMANDLINE
    explicit = [
        name
        for name in ("game", "rules")
        if context.get_parameter_source(name) is from_command_line
    ]
    if table is not None:
        if explicit:
            raise OperatorError(
                "--table already sets the game and rules: leave out --game and --rule"
            )
        return table
    current = None if explicit else data_dir.current()
    return None if current is None else current.table
