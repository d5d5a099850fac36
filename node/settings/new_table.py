"""The app's New table form: what it offers, and how a filled-in form becomes table settings.

The form has a preset of house rules, a minimum and a maximum bet, and a pace of play. Each is short
for some `NAME=VALUE` rules, which `node.settings.table_rules` parses. The labels and explanations
come from each rule's `RuleHelp`.
"""

import re
from collections.abc import Mapping
from functools import cache

import msgspec
import msgspec.inspect

from node.errors import OperatorError, printable_line
from node.game.craps.match import is_in_effect, stake_in_hand, validate_last_stake
from node.game.options import StakeLimits, rule_help
from node.game.params import GameParams, dice_text, encode_params
from node.game.parsing import parse_amount
from node.game.registry import (
    PRESETS,
    OnProgress,
    Preset,
    all_presets,
    game_named,
    game_title,
    package_problems,
    presentation_of,
    valid_rules,
    validate_edges,
    validate_params,
)
from node.game.rules import GameRules
from node.replica.genesis import MEMBERS_MAX
from node.replica.names import normalize_name, validate_name, with_suffix
from node.settings.defaults import BUY_IN, MAX_BET, MIN_BET, bet_limits, stake_limits
from node.settings.table_rules import VALUE_CHARS_MAX, format_rule_value, parse_params, quick_timers
from node.texts import Text, Wording

TABLE_SUFFIX = "'s table"
"""Follows the host's nickname in the default name of a table."""
BUY_IN_MAX = 1_000_000_000
"""The largest buy-in that the form accepts.

It keeps the bank and all buy-ins of a full table far below `CHIPS_MAX`.
"""
_TABLE_RULES_SHOWN = ("minutes", "hands", "rebuys_max", "join_rule", "hall")
"""The fields of `GameParams` that the New table form offers as rules.

The timers follow from the chosen pace. The form leaves out the rules that few players need.
"""
_MATCH_RULES_SHOWN = ("hands", "join_rule", "hall")
"""The rules that the form offers for a match, which sets its own stakes and shows no stacks."""
_BASIC_RULES = ("minutes", "join_rule")
"""The rules of any other format that are not advanced."""


class Pace(msgspec.Struct, frozen=True):
    """A choice of game speed in the New table form.

    It sets how long players can bet before the shooter may roll, and how long before the dice roll
    automatically. `quick_ms` is the time to bet before a match's quick rolls (R33).
    """

    id: str
    betting_min_ms: int
    betting_max_ms: int
    quick_ms: int


def _pace(name: str, params: GameParams) -> Pace:
    quick_ms = quick_timers(params)["betting_min_ms"]
    return Pace(name, params.betting_min_ms, params.betting_max_ms, quick_ms)


PACES = (
    _pace("relaxed", GameParams(betting_min_ms=30_000, betting_max_ms=60_000)),
    _pace("normal", GameParams()),
    _pace("fast", GameParams(betting_min_ms=5_000, betting_max_ms=15_000)),
)


class TableRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A filled-in New table form. Amounts are in chips.

    Attributes:
        nickname: The host's name.
        name: The table's name, or "" to name it after the host.
        preset: The id of a preset.
        buy_in: The chips that each player starts with.
        min_bet: The minimum of the main bets. Long shots keep their own.
        max_bet: The maximum of any bet except odds.
        pace: The id of a pace.
        rules: Values by rule name, as for `--rule`. They override the preset, limits and pace.
        internet: Whether players can join over the internet, through a relay.
        group: The id of the group whose next game this is, or "" to start a new group.
        keep_stacks: In a group's next game, players keep their last stacks.
    """

    nickname: str
    name: str = ""
    preset: str = PRESETS[0].id
    buy_in: int = BUY_IN
    min_bet: int = MIN_BET
    max_bet: int = MAX_BET
    pace: str = "normal"
    rules: dict[str, str] = {}
    internet: bool = False
    group: str = ""
    keep_stacks: bool = False


class RuleField(msgspec.Struct, frozen=True):
    """An input field of the New table form that sets one table rule or game option.

    The preset, the minimum and maximum bet, and the pace have their own controls instead.

    `is_limit` is True if the rule limits the stake of particular bets. `default` is then "",
    because such a limit is by default derived from the table's minimum and maximum bet.
    A problem with the rule is a `Text` whose value `rule` is `name`, or else an English string
    that starts with `english_label`. The form keeps the fields with `is_advanced` in a collapsed
    section of their own.
    """

    name: str
    label: Wording
    english_label: str
    meaning: Wording
    default: str
    choices: Mapping[int, Wording]
    is_limit: bool
    is_advanced: bool = False


class TableForm(msgspec.Struct, frozen=True):
    """Everything that the page needs to show the New table form.

    `rules` maps the id of each preset to the input fields for its rules, apart from the preset, bet
    limits and pace. `internet_notice` names the servers that a table with internet play would use,
    or says why there are none. `game_problems` has a line for each installed game that is broken.
    """

    defaults: TableRequest
    presets: tuple[Preset, ...]
    paces: tuple[Pace, ...]
    rules: Mapping[str, tuple[RuleField, ...]]
    internet_notice: Wording = ""
    game_problems: tuple[str, ...] = ()


@cache
def table_form() -> TableForm:
    """Return the contents of the New table form: its defaults, presets, paces and rule fields."""
    presets = all_presets()
    fields = {preset.id: _fields_shown(preset) for preset in presets}
    return TableForm(TableRequest(""), presets, PACES, fields, game_problems=package_problems())


def _fields_shown(preset: Preset) -> tuple[RuleField, ...]:
    fields = _fields(preset.game)
    if "hands" in preset.rules:
        return tuple(field for field in fields if field.name in _MATCH_RULES_SHOWN)
    return tuple(
        msgspec.structs.replace(field, is_advanced=field.name not in _BASIC_RULES)
        for field in fields
        if field.name != "hands"
    )


def _fields(game: str) -> tuple[RuleField, ...]:
    options, formats = game_named(game).options(), game_named(game).formats
    fields = []
    for record, names in ((GameParams(), _TABLE_RULES_SHOWN), (options, options.__struct_fields__)):
        rules = rule_help(type(record))
        for name in names:
            value, rule = getattr(record, name), rules[name]
            text = format_rule_value(name, value, formats)
            is_limit = isinstance(value, StakeLimits)
            default = "" if is_limit else text
            meaning = rule.meaning
            if rule.unit == "to 1" and isinstance(meaning, str):
                meaning = f"{meaning.removesuffix('.')} (to 1)."
            fields.append(
                RuleField(
                    name, rule.label, str(rule.label), meaning, default, rule.choices, is_limit
                )
            )
    return tuple(fields)


def request_for(params: GameParams) -> TableRequest:
    """Return a New table form that is filled in with the rules in `params`, as far as possible.

    The pace is the one closest to the table's time to bet.
    """
    rules = valid_rules(params)
    formats = game_named(rules.name).formats
    main = next(iter(stake_limits(rules.options).values()))
    values = msgspec.structs.asdict(params) | msgspec.structs.asdict(rules.options)
    usual = {field.name: field.default for field in _fields(rules.name)}
    usual |= _limit_rules(rules.name, main.minimum, main.maximum)
    names = (name for name in usual if is_in_effect(params, name))
    texts = {name: format_rule_value(name, values[name], formats) for name in names}

    def changes(preset: Preset) -> list[tuple[str, str]]:
        return sorted(texts.items() - {**usual, **preset.rules}.items())

    own = (preset for preset in all_presets() if preset.game == rules.name)
    fitting = (preset for preset in own if ("hands" in preset.rules) == bool(params.hands))
    preset = min(fitting, key=lambda preset: len(changes(preset)))
    pace = min(PACES, key=lambda pace: abs(pace.betting_min_ms - params.betting_min_ms))
    return TableRequest(
        "", preset=preset.id, buy_in=params.buy_in, min_bet=main.minimum, max_bet=main.maximum,
        pace=pace.id, rules=dict(changes(preset)),
    )  # fmt: skip


def _limit_rules(game: str, min_bet: int, max_bet: int) -> dict[str, str]:
    limits = bet_limits(game, min_bet, max_bet)
    return {rule: format_rule_value(rule, value, {}) for rule, value in limits.items()}


def default_table_name(nickname: str) -> str:
    """Return the name of a table whose host has not chosen one."""
    return with_suffix(nickname, TABLE_SUFFIX)


def table_settings(
    request: TableRequest, on_progress: OnProgress = lambda _: None
) -> tuple[str, bytes]:
    """Return the name and the encoded `GameParams` of a new table.

    This takes seconds if the rules are unusual. See `validate_edges`, also for `on_progress`.

    Raises:
        OperatorError: A value is invalid. The message names it by its label in the form.
    """
    name, params, rules = parse_form(request)
    if problem := validate_edges(params, rules, on_progress):
        raise OperatorError(_with_labels(problem, rules.name))
    return name, encode_params(params)


def parse_form(request: TableRequest) -> tuple[str, GameParams, GameRules]:
    """Do the quick part of `table_settings`, which is all but the check of the house edges."""
    name = normalize_name(request.name) or default_table_name(normalize_name(request.nickname))
    if problem := validate_name("table name", name) or _validate_amounts(request):
        raise OperatorError(problem)
    preset, values = form_rules(request)
    if invalid := _validate_rules(preset.game, request.rules):
        raise OperatorError(invalid)
    try:
        params, rules = parse_params(
            preset.game,
            [f"{rule}={value}" for rule, value in values.items()],
            buy_in=request.buy_in,
        )
    except OperatorError as error:
        raise OperatorError(_with_labels(str(error), preset.game)) from None
    if too_high := validate_last_stake(params, rules):
        raise OperatorError(too_high)
    if problem := validate_params(params, MEMBERS_MAX):
        raise OperatorError(_with_labels(problem, preset.game))
    return name, params, rules


def form_rules(request: TableRequest) -> tuple[Preset, dict[str, str]]:
    """Return a form's preset, and the value of each rule that the form sets, by name.

    Raises `OperatorError` if the preset or the pace is unknown.
    """
    preset = next((preset for preset in all_presets() if preset.id == request.preset), None)
    pace = next((pace for pace in PACES if pace.id == request.pace), None)
    if preset is None or pace is None:
        unknown, known = (request.pace, PACES) if preset else (request.preset, all_presets())
        raise OperatorError(f"{unknown[:40]!r} is not one of {', '.join(c.id for c in known)}")
    timers = {
        "betting_min_ms": str(pace.betting_min_ms),
        "betting_max_ms": str(pace.betting_max_ms),
    }
    limits = _limit_rules(preset.game, request.min_bet, request.max_bet)
    return preset, {**preset.rules, **limits, **timers, **request.rules}


def _validate_amounts(request: TableRequest) -> Text | None:
    buy_in, minimum, maximum = request.buy_in, request.min_bet, request.max_bet
    if not 1 <= buy_in <= BUY_IN_MAX:
        return Text("invalid_buy_in", {"value": buy_in, "count": BUY_IN_MAX})
    if not 1 <= minimum <= buy_in:
        return Text("invalid_min_bet", {"value": minimum, "limit": buy_in})
    if not minimum <= maximum <= BUY_IN_MAX:
        return Text("invalid_max_bet", {"value": maximum, "minimum": minimum, "limit": BUY_IN_MAX})
    return None


def _validate_rules(game: str, entered: Mapping[str, str]) -> Text | None:
    """Check the form's odds and plain numbers, so that the page can translate their problems."""
    bounds = _bounds(game)
    for field in _fields(game):
        if field.choices or (text := entered.get(field.name)) is None:
            continue
        values = {
            "rule": field.name,
            "label": field.label,
            "value": printable_line(text[:VALUE_CHARS_MAX]),
        }
        if problem := presentation_of(game).entry_problem(field.name, text, values):
            return problem
        if field.name in bounds:
            (low, high), number = bounds[field.name], parse_amount(text)
            if number is None or not low <= number <= high:
                return Text("invalid_rule", {**values, "min": low, "max": high})
    return None


@cache
def _bounds(game: str) -> Mapping[str, tuple[int, int]]:
    """Return the least and the greatest value of each rule that is one number, by name."""
    bounds = {}
    for record in (GameParams, game_named(game).options):
        for field in msgspec.structs.fields(record):
            match msgspec.inspect.type_info(field.type):
                case msgspec.inspect.IntType(ge=int(low), le=int(high)):
                    bounds[field.name] = low, high
                case _:
                    pass
    return bounds


def _with_labels(problem: str, game: str) -> str:
    """Rewrite an error about `NAME=VALUE` rules with the labels that the form shows."""
    labels = {field.name: field.english_label for field in _fields(game)}
    problem = re.sub(r"^(house rules: |options of [\w-]+: |rule )", "", problem)
    problem = problem.replace("allow_unsound=1", f'"{labels["allow_unsound"]}" to Yes')
    return re.sub(r"^\w+(?=:| = | is | has )", lambda m: labels.get(m[0], m[0]), problem)


def table_summary(params: GameParams, rules: GameRules) -> tuple[Wording, ...]:
    """Return labels for a table's game, stakes or limits and buy-in, length and any extra dice."""
    terms = [game_title(rules)]
    if params.hands:
        first, last = stake_in_hand(rules, 1), stake_in_hand(rules, params.hands)
        if first == last:
            terms.append(Text("terms_stake", {"stake": first}))
        else:
            terms.append(Text("terms_stakes", {"first": first, "last": last}))
        terms.append(Text("terms_hands", {"count": params.hands}))
    else:
        terms += presentation_of(rules.name).terms(rules)
        limits = next(iter(stake_limits(rules.options).values()))
        terms.append(Text("terms_bets", {"min": limits.minimum, "max": limits.maximum}))
        terms.append(Text("terms_buy_in", {"chips": params.buy_in}))
    if params.minutes:
        terms.append(Text("terms_minutes", {"count": params.minutes}))
    if params.hall:
        terms.append(Text("terms_hall"))
    if isinstance(dice := dice_text(params), Text):
        terms.append(dice)
    return tuple(terms)
