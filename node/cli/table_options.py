"""Command-line options for the table parameters: game, chips, limits, timers, house rules.

`--rule NAME=VALUE` sets any field of `GameParams` or of a game's house rules that has a `RuleHelp`
annotation.
"""

from collections.abc import Callable, Sequence
from functools import wraps
from pathlib import Path

import click
from click.core import ParameterSource

from node.cli.game_choice import GameName, warn_of_packages
from node.cli.options import WholeNumber, data_option, input_validation
from node.game.registry import DEFAULT_GAME, PRESETS
from node.settings.defaults import BANK_MIN, BUY_IN, BUY_INS_PER_BANK
from node.settings.table_arguments import TableArguments
from node.settings.table_rules import parse_params
from node.storage.config import DataDir
from node.storage.table_file import load_table, params_of, rules_of

game_option = click.option(
    "--game", type=GameName(), default=DEFAULT_GAME, show_default=True, callback=warn_of_packages,
    help="Game to play: a built-in one, or an installed one.",
)  # fmt: skip
"""Adds the `--game` option to a command."""


rules_option = click.option(
    "--rule", "rules", multiple=True, metavar="NAME=VALUE",
    help="Change a table rule; repeatable. `bitcraps rules` lists the rules.",
)  # fmt: skip
"""Adds `--rule` to a command, as the parameter `rules`."""


def table_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options of `TableArguments` to a command, collected in the parameter `table_args`."""

    @click.option(
        "--preset", type=click.Choice([preset.id for preset in PRESETS]),
        help="Use the rules of this choice in the app. The other options change them.",
    )  # fmt: skip
    @game_option
    @click.option(
        "--buy-in", type=WholeNumber(min=1), default=BUY_IN, show_default=True, metavar="CHIPS",
        help="Chips that every player starts with.",
    )  # fmt: skip
    @click.option(
        "--bank", type=WholeNumber(min=0), metavar="CHIPS",
        help=f"Chips that the table's bank starts with. Default: {BANK_MIN:,}, or "
        f"{BUY_INS_PER_BANK:,} buy-ins if that is more.",
    )  # fmt: skip
    @rules_option
    @wraps(command)
    def with_table_args(
        *args: object,
        preset: str | None,
        game: str,
        buy_in: int,
        bank: int | None,
        rules: tuple[str, ...],
        **rest: object,
    ) -> R:
        given = given_options("game", "buy_in", "bank")
        table_args = TableArguments(game=game, buy_in=buy_in, bank=bank, rules=rules, given=given)
        if preset is not None:
            with input_validation():
                table_args = table_args.with_preset(preset)
        return command(*args, table_args=table_args, **rest)

    return with_table_args


def params_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options that choose the rules to analyze, collected in `params` and `rules`.

    If none of `--table`, `--game` and `--rule` is given, the data directory's table is used, if it
    has one.
    """

    @data_option
    @game_option
    @rules_option
    @click.option(
        "--table",
        type=click.Path(path_type=Path, exists=True, dir_okay=False),
        metavar="FILE",
        help="Use the game and rules of this `table.bin` file from a data directory.",
    )
    @wraps(command)
    def with_params(
        data_dir: DataDir, table: Path | None, game: str, rules: Sequence[str], **rest: object
    ) -> R:
        is_explicit = given_options("game", "rules")
        if table is not None and is_explicit:
            raise click.UsageError(
                "--table already sets the game and rules: leave out --game and --rule"
            )
        with input_validation():
            if table is None and not is_explicit and (current := data_dir.current()) is not None:
                table = current.table
            if table is None:
                params, game_rules = parse_params(game, rules)
            else:
                loaded = load_table(table)
                params, game_rules = params_of(loaded), rules_of(loaded)
        return command(params=params, rules=game_rules, **rest)

    return with_params


def given_options(*names: str) -> frozenset[str]:
    """Return those of the current command's parameters `names` that are on the command line."""
    source_of = click.get_current_context().get_parameter_source
    return frozenset(name for name in names if source_of(name) is ParameterSource.COMMANDLINE)
