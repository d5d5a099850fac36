"""What players say at a craps table, taken apart: which bet, on which numbers, for how many chips.

Whoever stood at a table for years says `12 each on the 6 and 8`, `five dollar yo` or `horn high
ace-deuce 5`: one word for the bet, numbers and chips in any order, and words that change nothing.
Any other word is named, for nothing is left out in silence.
"""

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from node.game.parsing import no_chips, whole_number

_SAYINGS: Mapping[str, str] = MappingProxyType(
    {
        "pass line": "pass", "passline": "pass", "line": "pass",
        "dont pass": "dont", "dont pass line": "dont", "dontpass": "dont", "dont come": "dontcome",
        "any seven": "any7", "any 7": "any7", "big red": "any7", "seven": "any7",
        "any craps": "anycraps", "craps": "anycraps", "any": "anycraps",
        "c&e": "ce", "c and e": "ce", "c & e": "ce", "c e": "ce", "craps eleven": "ce",
        "ace deuce": "acedeuce", "acey deucey": "acedeuce", "snake eyes": "aces",
        "eleven": "yo", "yoleven": "yo", "yo leven": "yo", "yo eleven": "yo",
        "box cars": "boxcars", "twelve": "boxcars", "midnight": "boxcars",
        "horn high": "hornhigh", "whirl": "world", "hi lo": "hilo", "high low": "hilo",
        "hard way": "hard", "hardway": "hard", "hard ways": "hardways", "all hardways": "hardways",
        "hop sevens": "sevens", "hop 7s": "sevens", "hopping sevens": "sevens",
        "repeater": "repeat", "place to lose": "lose", "roller": "hot", "hot roller": "hot",
        "lay odds": "lay", "dont odds": "lay", "dont pass odds": "lay", "dont come odds": "layodds",
        "pass odds": "odds", "pass line odds": "odds", "come odds": "odds", "put odds": "putodds",
        "behind": "odds", "full": "max", "maximum": "max", "double": "press",
        "two way": "tip", "2 way": "tip", "dealer": "tip", "dealers": "tip", "boys": "tip", "toke": "tip",
    }
)  # fmt: skip
"""What else a bet is called, in up to three words."""
_ARTICLES = ("the", "a", "an", "my", "me", "please")
_CHIPS = ("chip", "chips", "dollar", "dollars", "buck", "bucks")
_BEFORE_CHIPS = ("for", "by", "to")
_AFTER_CHIPS = (*_CHIPS, "each", "apiece", "more", "on")
_FILLERS = (
    *_BEFORE_CHIPS, *_AFTER_CHIPS, "and", "&", "in", "it", "of", "with", "at", "bet", "bets", "take", "give",
)  # fmt: skip
"""Words that change nothing, but for what the number beside them is."""
_AND = ("and", "&")
_FIGURES: Mapping[str, int] = MappingProxyType(
    {
        "two": 2, "three": 3, "four": 4, "five": 5, "six": 6, "eight": 8, "nine": 9, "ten": 10,
        "aces": 2, "acedeuce": 3, "any7": 7, "yo": 11, "boxcars": 12, "nickel": 5, "quarter": 25,
    }
)  # fmt: skip
_TIP = "there are no dealers here to bet for or to tip: `yo 5` is all yours"


class Phrase(NamedTuple):
    """A line taken apart. `word` is that of a bet, "" where only numbers are named.

    `each`: the chips are for every part. `most`: as many as the rules take. `up_to`: with what lies
    there already.
    """

    word: str
    numbers: tuple[int, ...] = ()
    chips: int | None = None
    each: bool = False
    most: bool = False
    up_to: bool = False


def joined(typed: Sequence[str]) -> list[str]:
    """Return typed words without articles, each way to call a bet as its one word."""
    words = [word.replace("'", "") for word in typed if word not in _ARTICLES]
    said = []
    while words:
        for count in (3, 2, 1):
            known = _SAYINGS.get(" ".join(words[:count]))
            if known or count == 1:
                said.append(known or words[0])
                del words[:count]
                break
    return said


def hear(said: Sequence[str], bets: Mapping[str, int], *, with_chips: bool = True) -> Phrase | str:
    """Return what `joined` words say, or which of them means nothing.

    `bets` are the words of bets with how many numbers each needs; what is more is chips, the last
    number or one before the word, if they are expected and no other word marks them.
    """
    if "tip" in said:
        return _TIP
    at = _place_of_bet(said, bets)
    word = said[at] if at >= 0 else ""
    chips: int | None = None
    numbers: dict[int, int] = {}
    for place, one in enumerate(said):
        before, after = said[place - 1] if place else "", "".join(said[place + 1 : place + 2])
        value = _FIGURES.get(one, whole_number(one))
        if one in {"dollar", "buck"} and _number(before) is None:
            value, after = 1, one
        if place == at or (value is None and _is_idle(one, word)):
            continue
        if value is None:
            return _unknown(one, word, bets)
        if one.startswith("$") or before in _BEFORE_CHIPS or after in _AFTER_CHIPS:
            if chips is not None:
                return f"{' '.join(said)!r} says twice how many chips"
            chips = value
        else:
            numbers[place] = value
    if with_chips and word and chips is None and "max" not in said and len(numbers) > bets[word]:
        first, last = min(numbers), max(numbers)
        if first < at:
            chips = numbers.pop(first)
        elif said[last - 1] not in _AND:
            chips = numbers.pop(last)
    each = "each" in said or "apiece" in said
    return Phrase(word, tuple(numbers.values()), chips, each, "max" in said, "to" in said)


def _number(word: str) -> int | None:
    return _FIGURES.get(word, whole_number(word))


def _place_of_bet(said: Sequence[str], bets: Mapping[str, int]) -> int:
    """Return where the word of the bet stands, -1 if only numbers are named.

    `put` and `place` also begin what is another bet: `put 10 on the field`, `put 12 on the 6`.
    """
    places = [place for place, word in enumerate(said) if word in bets]
    for place in places:
        if said[place] in {"odds", "layodds", "putodds"}:
            return place
    if (places and said[places[0]] == "put" and "on" in said) or (
        len(places) > 1 and said[places[0]] == "place"
    ):
        places = places[1:]
    return places[0] if places else -1


def _is_idle(word: str, bet: str) -> bool:
    """Say whether a word beside that of the bet changes nothing: `odds on my come 6`."""
    flat = ("pass", "come", "dont", "dontcome") if bet in {"odds", "layodds"} else ()
    return word in _FILLERS or word in {"max", "place", "put", *flat}


def _unknown(word: str, bet: str, bets: Mapping[str, int]) -> str:
    if any(letter.isdigit() for letter in word):
        return no_chips(word)
    if word in bets:
        return f"{bet!r} and {word!r} are two bets: type one a line"
    return (
        f"{word!r} means nothing beside {bet!r}"
        if bet
        else f"{word!r} is no bet; `help` lists them"
    )
