"""Types and parsers for house options: the game rules that a table's host can choose.

Each game has one options record, whose defaults are its standard rules. The table parameters name
the game and carry the encoded record. Default options are encoded as empty bytes, so that each
table has exactly one encoding.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any, NamedTuple, get_args, get_type_hints

import msgspec

from consensus.encoding import DecodeError, Record, convert_as, decode_as
from node.texts import Text, Wording

Bit = Annotated[int, msgspec.Meta(ge=0, le=1)]
Pay = Annotated[int, msgspec.Meta(ge=0, le=1_000)]
"""A payout to 1: the chips of profit per chip staked."""
Chips = Annotated[int, msgspec.Meta(ge=0, le=2**53 - 1)]


class RuleHelp(NamedTuple):
    """The description of a table rule, attached to the rule's field with `Annotated`.

    The app's New table form, `bitcraps rules` and the table of house rules in `docs/craps.md` are
    generated from these. Whatever the player of a match can see is a `Text`.

    Attributes:
        label: The rule's name for players.
        unit: The unit of the value.
        meaning: One or two sentences.
        choices: The label of each value, if the rule has only a few.
        reference: The numbered rules of `docs/craps.md` that apply, such as `R11, R24`.
    """

    label: Wording
    unit: str
    meaning: Wording
    choices: Mapping[int, Wording] = {}
    reference: str = ""


NO_YES = {0: Text("rule_no"), 1: Text("rule_yes")}


AllowUnsound = Annotated[
    Bit,
    RuleHelp(
        "Unusual house edges",
        "0 or 1",
        "Allow bets that favor the player, or have a house edge over 25%.",
        NO_YES,
    ),
]
"""The type of the option `allow_unsound`, which every game has."""


def rule_help(kind: type[Record]) -> dict[str, RuleHelp]:
    """Return the `RuleHelp` of each field of a record that has one, by name, in field order."""
    return {
        name: annotation
        for name, hint in get_type_hints(kind, include_extras=True).items()
        for annotation in get_args(hint)
        if isinstance(annotation, RuleHelp)
    }


class StakeLimits(Record, frozen=True):
    """The minimum and maximum total stake of one bet, in chips."""

    minimum: Chips
    maximum: Chips

    def validate(self, name: str) -> str | None:
        """Return an error message that mentions `name` if the limits are invalid, or None."""
        if 1 <= self.minimum <= self.maximum:
            return None
        return (
            f"{name} limits of {self.minimum} to {self.maximum} chips are invalid: "
            "need 1 <= min <= max"
        )


class OptionFormat(NamedTuple):
    """The text format of one option. `read` returns a value or an error; `show` formats it."""

    read: Callable[[str], Sequence[int] | str]
    show: Callable[[Any], str]


_FIELD_ERROR = re.compile(r"(.*) - at `\$\[(\d+)\](?:\[\d+\])?`")
_ERROR_REWRITES = (
    (re.compile(r"Expected `int` >= (-?\d+)"), r"the minimum is \1"),
    (re.compile(r"Expected `int` <= (-?\d+)"), r"the maximum is \1"),
    (re.compile(r"Expected `array` of length (\d+), got (\d+)"), r"it takes \1 numbers, not \2"),
)
"""Patterns for msgspec's validation errors, each with a user-friendly replacement."""


def format_field_error(error: str, names: Sequence[str], values: Sequence[object]) -> str:
    """Rewrite a msgspec error about field `$[i]` to show the option's name and value."""
    match = _FIELD_ERROR.fullmatch(error)
    if match is None:
        return error
    reason, index = match[1], int(match[2])
    for pattern, replacement in _ERROR_REWRITES:
        reason = pattern.sub(replacement, reason)
    value = values[index]
    value_text = ",".join(map(str, value)) if isinstance(value, Sequence) else value
    return f"{names[index]} = {value_text}: {reason}"


def parse_options[P: Record](kind: type[P], game: str, overrides: Mapping[str, object]) -> P | str:
    """Build a game's options as a record of type `kind`, or return an error message.

    `overrides` maps option names to values, and all other options get their defaults. `game` is the
    name of the game for error messages.
    """
    names = kind.__struct_fields__
    if unknown := [name for name in overrides if name not in names]:
        return f"{unknown[0]!r} is not an option of {game}; the options are {', '.join(names)}"
    defaults: dict[str, object] = msgspec.structs.asdict(kind())
    values = [overrides.get(name, defaults[name]) for name in names]
    try:
        return convert_as(values, kind)
    except DecodeError as error:
        return f"options of {game}: {format_field_error(str(error), names, values)}"


def load_options[P: Record](kind: type[P], game: str, data: bytes) -> P | str:
    """Decode an options record, or return an error message. Empty bytes mean the defaults."""
    if not data:
        return kind()
    try:
        return decode_as(data, kind)
    except DecodeError as error:
        return f"options of {game}: {error}"
