"""Parse a bet typed in casino language into a bet name, numbers and an amount.

Experienced players type bets such as `12 each on the 6 and 8`, `five dollar yo` or `horn high
ace-deuce 5`. A phrase has one bet keyword, numbers and an amount in any order, and filler words.
Any other word is reported as an error, so that no input is silently ignored.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from node.game.parsing import invalid_amount_message, parse_amount

_ALIASES: Mapping[str, str] = {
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
    "two way": "tip", "2 way": "tip", "dealer": "tip", "dealers": "tip",
    "boys": "tip", "toke": "tip",
}  # fmt: skip
"""Maps alternative bet names of up to three words to their keyword."""
_ARTICLES = ("the", "a", "an", "my", "me", "please")
_CHIPS = ("chip", "chips", "dollar", "dollars", "buck", "bucks")
_BEFORE_CHIPS = ("for", "by", "to")
_AFTER_CHIPS = (*_CHIPS, "each", "apiece", "more", "on")
_FILLERS = (
    *_BEFORE_CHIPS, *_AFTER_CHIPS, "and", "&", "in", "it", "of", "with", "at",
    "bet", "bets", "take", "give",
)  # fmt: skip
"""Words that are ignored, except that some mark the number next to them as the amount."""
_AND = ("and", "&")
_NUMBER_WORDS: Mapping[str, int] = {
    "two": 2, "three": 3, "four": 4, "five": 5, "six": 6, "eight": 8, "nine": 9, "ten": 10,
    "aces": 2, "acedeuce": 3, "any7": 7, "yo": 11, "boxcars": 12, "nickel": 5, "quarter": 25,
}  # fmt: skip
_NO_DEALERS_MESSAGE = "there are no dealers here to tip: bet `yo 5` for yourself"


class Phrase(NamedTuple):
    """A parsed bet phrase.

    Attributes:
        word: The bet keyword, or "" if the phrase has only numbers.
        numbers: The numbers to bet on.
        chips: The amount, or None if the phrase has none.
        each: True if the amount is for each part of the bet.
        is_max: True if the player asked for the maximum allowed.
        up_to: True if the amount is the new total, including the chips already on the bet.
    """

    word: str
    numbers: tuple[int, ...] = ()
    chips: int | None = None
    each: bool = False
    is_max: bool = False
    up_to: bool = False


def normalize_tokens(raw_tokens: Sequence[str]) -> list[str]:
    """Drop articles and the apostrophes of words, and replace each bet name by its keyword."""
    words = [re.sub(r"'(?!\d)", "", word) for word in raw_tokens if word not in _ARTICLES]
    tokens = []
    while words:
        for count in (3, 2, 1):
            keyword = _ALIASES.get(" ".join(words[:count]))
            if keyword or count == 1:
                tokens.append(keyword or words[0])
                del words[:count]
                break
    return tokens


def parse_phrase(
    tokens: Sequence[str], bets: Mapping[str, int], *, with_chips: bool = True
) -> Phrase | str:
    """Parse normalized tokens into a `Phrase`, or return an error message.

    Args:
        tokens: The result of `normalize_tokens`.
        bets: The bet keywords, each with the count of numbers that it requires.
        with_chips: If True, a plain number can be the amount. That happens if there are more
            numbers than the bet requires, and neither `$` nor a word marks an amount. The amount is
            then the first number if it precedes the keyword, and otherwise the last number.
    """
    if "tip" in tokens:
        return _NO_DEALERS_MESSAGE
    keyword_index = _keyword_index(tokens, bets)
    word = tokens[keyword_index] if keyword_index >= 0 else ""
    chips: int | None = None
    numbers: dict[int, int] = {}
    for index, token in enumerate(tokens):
        before, after = tokens[index - 1] if index else "", "".join(tokens[index + 1 : index + 2])
        value = _NUMBER_WORDS.get(token, parse_amount(token))
        if token in {"dollar", "buck"} and _number(before) is None:
            value, after = 1, token
        if index == keyword_index or (value is None and _is_filler(token, word)):
            continue
        if value is None:
            return _unknown_word_message(token, word, bets)
        if token.startswith("$") or before in _BEFORE_CHIPS or after in _AFTER_CHIPS:
            if chips is not None:
                return f"{' '.join(tokens)!r} has more than one amount"
            chips = value
        else:
            numbers[index] = value
    if with_chips and word and chips is None and "max" not in tokens and len(numbers) > bets[word]:
        first, last = min(numbers), max(numbers)
        if first < keyword_index:
            chips = numbers.pop(first)
        elif tokens[last - 1] not in _AND:
            chips = numbers.pop(last)
    each = "each" in tokens or "apiece" in tokens
    return Phrase(word, tuple(numbers.values()), chips, each, "max" in tokens, "to" in tokens)


def _number(word: str) -> int | None:
    return _NUMBER_WORDS.get(word, parse_amount(word))


def _keyword_index(tokens: Sequence[str], bets: Mapping[str, int]) -> int:
    """Return the index of the bet keyword in `tokens`, or -1 if there is none.

    `put` and `place` can also be ordinary verbs, as in `put 10 on the field` or `put 12 on the 6`.
    """
    indices = [index for index, word in enumerate(tokens) if word in bets]
    for index in indices:
        if tokens[index] in {"odds", "layodds", "putodds"}:
            return index
    if (indices and tokens[indices[0]] == "put" and "on" in tokens) or (
        len(indices) > 1 and tokens[indices[0]] == "place"
    ):
        indices = indices[1:]
    return indices[0] if indices else -1


def _is_filler(word: str, bet: str) -> bool:
    """Return True if `word` can be ignored next to `bet`, like `come` in `odds on come 6`."""
    flat = ("pass", "come", "dont", "dontcome") if bet in {"odds", "layodds"} else ()
    return word in _FILLERS or word in {"max", "place", "put", *flat}


def _unknown_word_message(word: str, bet: str, bets: Mapping[str, int]) -> str:
    if any(letter.isdigit() for letter in word):
        return invalid_amount_message(word)
    if word in bets:
        return f"{bet!r} and {word!r} are two bets: type one per line"
    return f"{word!r} doesn't go with {bet!r}" if bet else f"{word!r} is not a bet"
