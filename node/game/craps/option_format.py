"""How people write the house options of craps that are no plain numbers: `3-4-5x`, names of bets."""

import difflib
import re
from collections.abc import Mapping, Sequence
from types import MappingProxyType

from node.game.craps.bet_names import kinds_by_word
from node.game.craps.bets import KIND_NAMES, CrapsBet
from node.game.craps.params import MULTIPLE_MAX, MULTIPLE_PART, CrapsParams
from node.game.options import OptionFormat

_MULTIPLE = re.compile(r"(\d{1,3})(?:\.(\d))?")
_FORMS = "such as 2x, 2.5x, 3-4-5x or 100x"


def read_odds(text: str) -> Sequence[int] | str:
    """Return the multiples of a text, in tenths, or what is wrong with it.

    One is for all numbers; three are for 4|10, 5|9 and 6|8; five name 3|11 and 2|12 as well.
    """
    parts = re.split(r"[-,]", text.lower().removesuffix("x"))
    found = [_MULTIPLE.fullmatch(part) for part in parts]
    values = [int(match[1]) * MULTIPLE_PART + int(match[2] or 0) for match in found if match]
    if len(values) < len(parts) or len(values) not in {1, 3, 5}:
        return f"{text!r} is no multiple of the flat bet, {_FORMS}"
    if max(values) > MULTIPLE_MAX:
        return f"{text!r} is over the most, {_shown(MULTIPLE_MAX)}x"
    if len(values) == 1:
        return values * 5
    return values if len(values) == 5 else [*values, *CrapsParams().odds[3:]]


def odds_text(odds: Sequence[int]) -> str:
    """Return multiples as a sign at a table has them, the shortest text that means them."""
    if len(dict.fromkeys(odds)) == 1:
        return f"{_shown(odds[0])}x"
    short = tuple(odds[3:]) == CrapsParams().odds[3:]
    return "-".join(map(_shown, odds[:3] if short else odds)) + "x"


def _shown(multiple: int) -> str:
    whole, tenths = divmod(multiple, MULTIPLE_PART)
    return f"{whole}.{tenths}" if tenths else str(whole)


def read_kinds(text: str) -> Sequence[int] | str:
    """Return the kinds of bets that names mean, or the first that means none.

    A name is what a player types or what the bet is called; `odds` are those behind pass and come.
    """
    known = _kinds_by_name()
    kinds: dict[int, None] = {}
    for name in filter(None, text.split(",")):
        found = known.get(_plain(name))
        if found is None:
            near = difflib.get_close_matches(_plain(name), known, 1)
            hint = f"did you mean {near[0]!r}?" if near else f"they are {kinds_text(KIND_NAMES)}"
            return f"{name.strip()!r} is no kind of bet; {hint}"
        kinds |= dict.fromkeys(found)
    return sorted(kinds)


def kinds_text(kinds: Sequence[int] | Mapping[int, str]) -> str:
    """Return the names of kinds of bets."""
    return ",".join(KIND_NAMES.get(kind, str(kind)) for kind in kinds)


def _kinds_by_name() -> Mapping[str, tuple[int, ...]]:
    """Return kinds by the words that players type, by their names and by their numbers."""
    typed = {_plain(word): kinds for word, kinds in kinds_by_word().items()}
    named = {_plain(name): (kind,) for kind, name in KIND_NAMES.items()}
    numbers = {str(kind.value): (kind.value,) for kind in CrapsBet}
    return typed | named | numbers


def _plain(name: str) -> str:
    return re.sub(r"[^a-z0-9]", "", name.lower())


SPELLINGS: Mapping[str, OptionFormat] = MappingProxyType(
    {"odds": OptionFormat(read_odds, odds_text), "closed": OptionFormat(read_kinds, kinds_text)}
)
