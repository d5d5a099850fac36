"""Command-line options for the table parameters: game, chips, limits, timers, house rules.

`--rule NAME=VALUE` sets any field of `GameParams` or of a game's house rules that has a `RuleHelp`
annotation.
"""

import difflib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import wraps
from pathlib import Path
from typing import Any, TypeVar

import click
import msgspec

from consensus.encoding import DecodeError, Record, convert_as
from node.errors import OperatorError
from node.game.options import OptionFormat, StakeLimits, format_field_error, rule_help
from node.game.params import BankMode, GameParams, encode_params, validate_params
from node.game.registry import (
    NUMBERS,
    OPTION_FORMATS,
    OPTIONS,
    encode_choice,
    named_options,
    rules_of_table,
    validate_edges,
)
from node.game.rules import GameRules
from node.storage.config import DataDir
from node.storage.table_file import load_table, params_of, rules_of

R = TypeVar("R")
C = TypeVar("C", bound=Callable[..., Any])

VALUE_CHARS_MAX = 100
_TABLE_RULES = {name: getattr(GameParams(), name) for name in rule_help(GameParams)}
"""Default of each field of `GameParams` that `--rule` can set, by name.

The other fields have options of their own, or cannot be chosen before the seats are filled.
"""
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

        The house rules of another game are dropped. The bank is always the table's own.

        Raises:
            OperatorError: The earlier game's house rules are invalid.
        """
        old_rules = rules_of_table(previous.rules)
        if isinstance(old_rules, str):
            raise OperatorError(f"house rules of the previous game: {old_rules}")
        game = self.game if "game" in self.given else old_rules.name
        named = {text.partition("=")[0] for text in self.rules}
        inherited = tuple(
            f"{name}={value}"
            for name, value in _changed_rules(previous, old_rules).items()
            if name not in named and (name in _TABLE_RULES or game == old_rules.name)
        )
        keeps_bank = "bank" not in self.given and previous.bank_mode == BankMode.TABLE
        return TableArguments(
            game=game,
            buy_in=self.buy_in if "buy_in" in self.given else previous.buy_in,
            bank=previous.bank if keeps_bank else self.bank,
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

        Computing the edge of every bet takes about a second. The default rules are not checked.
        """
        params, rules = self.parse()
        if error := validate_edges(params, rules):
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


def describe_params(params: GameParams, rules: GameRules) -> str:
    """Return one line with the game, the chip amounts and every rule that is not the default."""
    changed = (f"{name}={value}" for name, value in _changed_rules(params, rules).items())
    chips = (f"bank {params.bank:,}", f"buy-in {params.buy_in:,}")
    return ", ".join((rules.name, *chips, *changed))


def _changed_rules(params: GameParams, rules: GameRules) -> dict[str, str]:
    """Return each rule that is not the default, with its value as `--rule` accepts it."""
    formats = OPTION_FORMATS[NUMBERS[rules.name]]
    return {
        name: format_rule_value(name, value, formats)
        for defaults, record in (
            (_TABLE_RULES, params),
            (msgspec.structs.asdict(type(rules.options)()), rules.options),
        )
        for name, value in msgspec.structs.asdict(record).items()
        if name in defaults and value != defaults[name]
    }


def _default_options(game: str) -> dict[str, Any]:
    kind: type[Record] = OPTIONS[NUMBERS[game]]
    return msgspec.structs.asdict(kind())


def _parse_rules(game: str, assignments: Sequence[str]) -> dict[str, object]:
    """Parse `NAME=VALUE` strings into a dict, or raise `OperatorError`."""
    defaults = _TABLE_RULES | _default_options(game)
    by_name: dict[str, object] = {}
    for text in assignments:
        name, value = _parse_rule(text, defaults, OPTION_FORMATS[NUMBERS[game]])
        if name in by_name:
            raise OperatorError(f"rule {name} is given twice")
        by_name[name] = value
    return by_name


def _parse_rule(
    text: str, defaults: Mapping[str, object], formats: Mapping[str, OptionFormat]
) -> tuple[str, object]:
    name, equals, value = text.partition("=")
    if name not in defaults:
        suggestions = difflib.get_close_matches(name, defaults, 1)
        hint = f"did you mean {suggestions[0]!r}?" if suggestions else "`bitcraps rules` lists them"
        raise OperatorError(f"unknown rule {name[:VALUE_CHARS_MAX]!r}; {hint}")
    if not equals or len(value) > VALUE_CHARS_MAX:
        raise OperatorError(f"rule {text[:VALUE_CHARS_MAX]!r} is not NAME=VALUE")
    if name in formats:
        parsed = formats[name].read(value)
        if isinstance(parsed, str):
            raise OperatorError(f"rule {name}: {parsed}")
        return name, parsed
    if isinstance(defaults[name], StakeLimits):
        minimum, dash, maximum = value.partition("-")
        if not (minimum and dash and maximum):
            raise OperatorError(f"rule {name}: {value!r} is not MIN-MAX, such as {name}=1-500")
        return name, [_parse_number(name, minimum), _parse_number(name, maximum)]
    if isinstance(defaults[name], tuple):
        return name, [_parse_number(name, part) for part in value.split(",") if part]
    return name, _parse_number(name, value)


def _parse_number(name: str, text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= 16):
        raise OperatorError(f"rule {name}: {text!r} is not a whole number")
    return int(text)


def house_rules(game: str, assignments: Sequence[str]) -> GameRules:
    """Build a game's rules from `NAME=VALUE` strings, or raise `OperatorError`.

    The strings may also include table settings (`GameParams`), such as the buy-in. Those are not
    part of a game's rules, so they are skipped here.
    """
    by_name = _parse_rules(game, assignments)
    number, game_defaults = NUMBERS[game], _default_options(game)
    options = named_options(
        number, {name: v for name, v in by_name.items() if name in game_defaults}
    )
    if isinstance(options, str):
        raise OperatorError(options)
    rules = rules_of_table(encode_choice(number, options))
    if isinstance(rules, str):
        raise OperatorError(f"house rules: {rules}")
    return rules


def parse_params(
    game: str,
    assignments: Sequence[str],
    *,
    buy_in: int = GameParams().buy_in,
    bank: int = GameParams().bank,
) -> tuple[GameParams, GameRules]:
    """Build the table parameters and game rules from `NAME=VALUE` strings.

    Raises:
        OperatorError: A name or value is invalid.
    """
    rules = house_rules(game, assignments)
    table = {
        name: value
        for name, value in _parse_rules(game, assignments).items()
        if name in _TABLE_RULES
    }
    return _game_params(buy_in, bank, table, encode_choice(NUMBERS[game], rules.options)), rules


def _game_params(buy_in: int, bank: int, table: Mapping[str, object], rules: bytes) -> GameParams:
    by_name = {**table, "buy_in": buy_in, "bank": bank, "rules": rules}
    defaults = msgspec.structs.asdict(GameParams())
    values = [by_name.get(name, defaults[name]) for name in GameParams.__struct_fields__]
    try:
        return convert_as(values, GameParams)
    except DecodeError as error:
        names = GameParams.__struct_fields__
        raise OperatorError(format_field_error(str(error), names, values)) from None


def format_rule_value(name: str, value: object, formats: Mapping[str, OptionFormat]) -> str:
    """Return the value of a rule in the form that `--rule` accepts."""
    if name in formats:
        return formats[name].show(value)
    if isinstance(value, StakeLimits):
        return f"{value.minimum}-{value.maximum}"
    if isinstance(value, tuple):
        return ",".join(map(str, value))
    return str(value)
