"""Parse and format the non-numeric craps options: odds such as `3-4-5x`, and bet names."""

import difflib
import re
from collections.abc import Mapping, Sequence

from node.game.craps.bet_names import kinds_by_word
from node.game.craps.bets import KIND_NAMES, CrapsBet
from node.game.craps.params import MULTIPLE_MAX, MULTIPLE_SCALE, CrapsParams
from node.game.options import OptionFormat

_MULTIPLE = re.compile(r"(\d{1,3})(?:\.(\d))?")
_EXAMPLES = "such as 2x, 2.5x, 3-4-5x or 100x"
_BASIC = (
    CrapsBet.PASS, CrapsBet.DONT_PASS, CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS,
    CrapsBet.PLACE, CrapsBet.FIELD,
)  # fmt: skip
_FAMILIAR = (
    *_BASIC, CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.COME_ODDS, CrapsBet.DONT_COME_ODDS,
    CrapsBet.BUY, CrapsBet.LAY, CrapsBet.HARD, CrapsBet.ANY_SEVEN, CrapsBet.ANY_CRAPS,
    CrapsBet.HORN, CrapsBet.FIRE, CrapsBet.SMALL, CrapsBet.TALL, CrapsBet.ALL,
)  # fmt: skip
_LISTS = {
    "advanced": tuple(kind.value for kind in CrapsBet if kind not in _BASIC),
    "unusual": tuple(kind.value for kind in CrapsBet if kind not in _FAMILIAR),
}
"""Names for lists of bets that a table can leave out, longest first."""


def read_odds(text: str) -> Sequence[int] | str:
    """Parse a limit on odds bets, such as `2x` or `3-4-5x`, or return an error message.

    The result has five multiples of the flat bet, in tenths, for the points 4/10, 5/9, 6/8, 3/11
    and 2/12. `text` may give one value for all points, the first three values, or all five. With
    three, the last two keep their defaults.
    """
    parts = text.lower().removesuffix("x").split("-" if "-" in text else ",")
    matches = [_MULTIPLE.fullmatch(part.strip()) for part in parts]
    values = [int(match[1]) * MULTIPLE_SCALE + int(match[2] or 0) for match in matches if match]
    if len(values) < len(parts) or len(values) not in {1, 3, 5}:
        return f"{text!r} is not an odds multiple {_EXAMPLES}"
    if max(values) > MULTIPLE_MAX:
        return f"{text!r} exceeds the maximum of {_format_multiple(MULTIPLE_MAX)}x"
    if len(values) == 1:
        return values * 5
    return values if len(values) == 5 else [*values, *CrapsParams().odds[3:]]


def odds_text(odds: Sequence[int]) -> str:
    """Format odds multiples in the shortest form, as on a table sign: `2x` or `3-4-5x`."""
    if len(dict.fromkeys(odds)) == 1:
        return f"{_format_multiple(odds[0])}x"
    short = tuple(odds[3:]) == CrapsParams().odds[3:]
    return "-".join(map(_format_multiple, odds[:3] if short else odds)) + "x"


def _format_multiple(multiple: int) -> str:
    integer_part, tenths = divmod(multiple, MULTIPLE_SCALE)
    return f"{integer_part}.{tenths}" if tenths else str(integer_part)


def read_kinds(text: str) -> Sequence[int] | str:
    """Parse comma-separated bet names into sorted bet kinds, or return an error message.

    A name is a command keyword or a bet's full name. `odds` means both pass odds and come odds.
    """
    kinds_by_name = _kinds_by_name()
    kinds: dict[int, None] = {}
    for name in filter(None, text.split(",")):
        named_kinds = kinds_by_name.get(_normalize(name))
        if named_kinds is None:
            suggestions = difflib.get_close_matches(_normalize(name), kinds_by_name, 1)
            hint = (
                f"did you mean {suggestions[0]!r}?"
                if suggestions
                else f"choose from {','.join(KIND_NAMES.values())}"
            )
            return f"{name.strip()!r} is not a bet name; {hint}"
        kinds |= dict.fromkeys(named_kinds)
    return sorted(kinds)


def kinds_text(kinds: Sequence[int]) -> str:
    """Format bet kinds as a comma-separated list of names."""
    for name, listed in _LISTS.items():
        if all(kind in kinds for kind in listed):
            others = kinds_text([kind for kind in kinds if kind not in listed])
            return f"{name},{others}" if others else name
    return ",".join(KIND_NAMES.get(kind, str(kind)) for kind in kinds)


def _kinds_by_name() -> Mapping[str, tuple[int, ...]]:
    """Return a lookup from normalized keywords, names and wire numbers to bet kinds."""
    by_keyword = {_normalize(word): kinds for word, kinds in kinds_by_word().items()}
    by_name = {_normalize(name): (kind,) for kind, name in KIND_NAMES.items()}
    numbers = {str(kind.value): (kind.value,) for kind in CrapsBet}
    return by_keyword | by_name | numbers | _LISTS


def _normalize(name: str) -> str:
    return re.sub(r"[^a-z0-9]", "", name.lower())


OPTION_FORMATS: Mapping[str, OptionFormat] = {
    "odds": OptionFormat(read_odds, odds_text),
    "closed": OptionFormat(read_kinds, kinds_text),
}
