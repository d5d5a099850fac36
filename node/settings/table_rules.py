"""Parse and describe table parameters as text, for the command line and for `new game`.

`NAME=VALUE` sets any field of `GameParams` or of a game's house rules that has a `RuleHelp`
annotation.
"""

import difflib
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from consensus.encoding import DecodeError, Record, convert_as
from node.errors import OperatorError
from node.game.craps.match import is_in_effect
from node.game.options import (
    OptionFormat,
    RuleHelp,
    StakeLimits,
    format_field_error,
    parse_options,
    rule_help,
)
from node.game.params import GameParams
from node.game.parsing import AMOUNT_DIGITS_MAX, parse_amount
from node.game.registry import (
    BUILT_IN,
    choice_for,
    find_game,
    game_named,
    rules_of_table,
    valid_rules,
)
from node.game.rules import GameRules
from node.game.session import COUNTDOWN_MS, QUICK_ROLL_MS
from node.settings.defaults import BUY_IN, MAX_BET, MIN_BET, bet_limits, default_bank, stake_limits
from node.texts import Text, Wording

VALUE_CHARS_MAX = 100
_TABLE_RULES = {name: getattr(GameParams(), name) for name in rule_help(GameParams)}
"""Default of each field of `GameParams` that `--rule` can set, by name.

The other fields have options of their own, or are not for players to choose.
"""
_SHOWN_ELSEWHERE = {"version", "buy_in", "bank", "rules", "barred"}
"""The fields of `GameParams` that are no table rules, and that any program may set."""


def describe_params(params: GameParams, rules: GameRules) -> str:
    """Return one line with the game, the chip amounts and every rule that is not the default."""
    changed = (f"{name}={value}" for name, value in _changed_rules(params, rules).items())
    chips = (f"bank {params.bank:,}", f"buy-in {params.buy_in:,}")
    return ", ".join((rules.name, *chips, *changed, *_other_changes(GameParams(), params)))


def _other_changes(old: GameParams, new: GameParams) -> list[str]:
    """Return `NAME=VALUE` for each changed field that only a modified program can set."""
    return [
        f"{name}={value}"
        for name, value in msgspec.structs.asdict(new).items()
        if name not in {*_TABLE_RULES, *_SHOWN_ELSEWHERE} and value != getattr(old, name)
    ]


def rule_settings(params: GameParams, rules: GameRules) -> tuple[Wording, ...]:
    """Return a table's settings as lines for players to read, such as `Max odds: 3-4-5x`.

    The lines give the game, the buy-in and every rule that has an effect. The bank's size is left
    out, because it may be reduced when a stopped game continues at a new table.
    """
    settings = _labeled_settings(params, rules, keeps_ignored=False)
    return (*settings, *_other_changes(GameParams(), params))


def quick_timers(params: GameParams) -> dict[str, int]:
    """Return what two timers last before a match's quick roll (R33), in ms by the rule's name.

    A crowd gets more time.
    """
    return {
        "betting_min_ms": min(params.betting_min_ms, COUNTDOWN_MS),
        "betting_max_ms": min(params.betting_max_ms, COUNTDOWN_MS + QUICK_ROLL_MS),
    }


def _labeled_settings(
    params: GameParams, rules: GameRules, *, keeps_ignored: bool = True
) -> tuple[Wording, ...]:
    game = game_named(rules.name)
    settings = [
        _setting(Text("setting_game"), game.name),
        _setting(Text("setting_buy_in"), params.buy_in),
    ]
    quick = quick_timers(params) if params.hands else {}
    for record in (params, rules.options):
        for name, rule in rule_help(type(record)).items():
            value = _shown_value(name, rule, getattr(record, name), game.formats)
            if name in quick and quick[name] < getattr(record, name):
                shorter = _shown_value(name, rule, quick[name], game.formats)
                value = Text("setting_quick", {"usual": value, "quick": shorter})
            if keeps_ignored or _is_worth_showing(params, name):
                settings.append(_setting(rule.label, value))
    return tuple(settings)


def _is_worth_showing(params: GameParams, name: str) -> bool:
    if name == "sessions_per_player":  # At most tables, the default is never reached.
        limit = params.sessions_per_player
        return limit < params.max_sessions or limit != _TABLE_RULES[name]
    return is_in_effect(params, name)


def _setting(label: Wording, value: Wording | int) -> Wording:
    """Return `label: value`, which stays English if the label does."""
    text = Text("setting", {"label": label, "value": value})
    return text if isinstance(label, Text) else str(text)


def _shown_value(
    name: str, rule: RuleHelp, value: object, formats: Mapping[str, OptionFormat]
) -> Wording:
    text = format_rule_value(name, value, formats)
    match value, rule.unit:
        case int(choice), _ if rule.choices:
            return rule.choices[choice]
        case int(ms), "ms":
            return Text("setting_seconds", {"n": f"{ms / 1_000:.10g}"})
        case 0, "minutes":
            return Text("setting_open_ended")
        case int(minutes), "minutes":
            return Text("terms_minutes", {"count": minutes})
        case _, "to 1":
            return Text("setting_payout", {"n": text})
        case _:
            return text or Text("setting_none")


def changed_settings(old: GameParams, new: GameParams) -> list[Wording]:
    """Return the settings of `new` that differ from `old`, as lines such as `Max odds: 3-4-5x`.

    Both must be valid. A change of the bank's size is listed too. If `new` selects a different
    game, its house rules are compared with that game's defaults, and not with `old`.
    """
    old_rules, rules = valid_rules(old), valid_rules(new)
    game, *settings = _labeled_settings(new, rules)
    is_same_game = old_rules.name == rules.name
    before = _labeled_settings(
        old, old_rules if is_same_game else house_rules(rules.name, (), new.buy_in)
    )
    return [
        *([] if is_same_game else [game]),
        *([] if new.bank == old.bank else [_setting(Text("setting_bank"), new.bank)]),
        *(setting for setting in settings if setting not in before),
        *_other_changes(old, new),
    ]


def _changed_rules(params: GameParams, rules: GameRules) -> dict[str, str]:
    """Return the text of each rule that is not the default, by name."""
    formats = game_named(rules.name).formats
    defaults = (
        _TABLE_RULES | _default_options(rules.name) | _default_limits(rules.name, params.buy_in)
    )
    values = msgspec.structs.asdict(params) | msgspec.structs.asdict(rules.options)
    return {
        name: format_rule_value(name, value, formats)
        for name, value in values.items()
        if name in defaults and value != defaults[name]
    }


def _default_options(game: str) -> dict[str, Any]:
    return msgspec.structs.asdict(game_named(game).options())


def _default_limits(game: str, buy_in: int) -> dict[str, StakeLimits]:
    """Return a game's default bet limits by name. The minimum bet is at most the buy-in.

    A game from a package has its own.
    """
    if game not in BUILT_IN:
        return stake_limits(game_named(game).options())
    return bet_limits(game, max(1, min(MIN_BET, buy_in)), MAX_BET)


def _parse_rules(game: str, assignments: Sequence[str]) -> dict[str, object]:
    """Parse `NAME=VALUE` strings into a dict, or raise `OperatorError`."""
    defaults = _TABLE_RULES | _default_options(game)
    by_name: dict[str, object] = {}
    for text in assignments:
        name, value = _parse_rule(text, defaults, game_named(game).formats)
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
        problem = f"unknown rule {name[:VALUE_CHARS_MAX]!r}"
        if suggestions:
            raise OperatorError(f"{problem}; did you mean {suggestions[0]!r}?")
        raise OperatorError(problem, hint="`bitcraps rules` lists them")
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
    if (number := parse_amount(text)) is None:
        shown = " ".join(text.split())
        problem = f"rule {name}: {shown[:80]!r} is not a whole number of at least 0"
        if sum(map(str.isdecimal, text)) > AMOUNT_DIGITS_MAX:
            problem += f" with at most {AMOUNT_DIGITS_MAX} digits"
        raise OperatorError(problem)
    return number


def house_rules(game: str, assignments: Sequence[str], buy_in: int) -> GameRules:
    """Build a game's rules from `NAME=VALUE` strings, or raise `OperatorError`.

    The strings may also include table settings (`GameParams`), such as the buy-in. Those are not
    part of a game's rules, so they are skipped here. `buy_in` determines the default bet limits.
    """
    limits = _default_limits(game, buy_in)
    by_name: dict[str, object] = {name: [v.minimum, v.maximum] for name, v in limits.items()}
    by_name |= _parse_rules(game, assignments)
    game_defaults = _default_options(game)
    own = {name: value for name, value in by_name.items() if name in game_defaults}
    options = parse_options(game_named(game).options, game, own)
    if isinstance(options, str):
        raise OperatorError(options)
    rules = rules_of_table(GameParams(rules=_choice(game, options)))
    if isinstance(rules, str):
        raise OperatorError(f"house rules: {rules}")
    return rules


def _choice(game: str, options: Record) -> bytes:
    choice = choice_for(game_named(game), options)
    if isinstance(choice, str):
        raise OperatorError(f"house rules: {choice}")
    return choice


def parse_params(
    game: str, assignments: Sequence[str], *, buy_in: int = BUY_IN, bank: int | None = None
) -> tuple[GameParams, GameRules]:
    """Build the table parameters and game rules from `NAME=VALUE` strings.

    Without `bank`, the bank's chips follow from the buy-in.

    Raises:
        OperatorError: A name or value is invalid.
    """
    rules = house_rules(game, assignments, buy_in)
    bank = default_bank(buy_in) if bank is None else bank
    by_name = _parse_rules(game, assignments) | {"buy_in": buy_in, "bank": bank}
    by_name["rules"] = _choice(game, rules.options)
    defaults = msgspec.structs.asdict(GameParams())
    values = [by_name.get(name, default) for name, default in defaults.items()]
    try:
        return convert_as(values, GameParams), rules
    except DecodeError as error:
        raise OperatorError(format_field_error(str(error), tuple(defaults), values)) from None


def format_rule_value(name: str, value: object, formats: Mapping[str, OptionFormat]) -> str:
    """Return the value of a rule in the form that `--rule` accepts."""
    if name in formats:
        return formats[name].show(value)
    if isinstance(value, StakeLimits):
        return f"{value.minimum}-{value.maximum}"
    if isinstance(value, tuple):
        return ",".join(map(str, value))
    return str(value)


def inherited_rules(
    params: GameParams, rules: GameRules, game: str, assignments: Sequence[str]
) -> list[str]:
    """Return, as `NAME=VALUE`, the rules that a new table for `game` inherits from an old one.

    `params` and `rules` describe the old table. A rule is inherited if it differs from the default
    and `assignments` do not set it. House rules are inherited only if both tables play the same
    game.
    """
    named = {text.partition("=")[0] for text in assignments}
    return [
        f"{name}={value}"
        for name, value in _changed_rules(params, rules).items()
        if name not in named and (name in _TABLE_RULES or game == rules.name)
    ]


def change_params(params: GameParams, assignments: Sequence[str]) -> GameParams:
    """Return the valid table parameters `params`, changed by the `NAME=VALUE` strings.

    A name is that of a rule, or `game`, `buy_in` or `bank`. If `game` selects another kind of game,
    the changes apply to that game's default house rules.

    Raises:
        OperatorError: A name or value is invalid.
    """
    if not assignments:
        return params
    rules = valid_rules(params)
    given = {name: value for name, _, value in (text.partition("=") for text in assignments)}
    game = given.get("game", rules.name)
    if isinstance(problem := find_game(game), str):
        raise OperatorError(problem)
    buy_in, bank = (
        _parse_number(name, given.get(name, str(getattr(params, name))))
        for name in ("buy_in", "bank")
    )
    kept = inherited_rules(params, rules, game, assignments)
    new = [text for text in assignments if text.partition("=")[0] not in {"game", "buy_in", "bank"}]
    return parse_params(game, (*kept, *new), buy_in=buy_in, bank=bank)[0]
