"""Tokenizing, amount parsing, example commands and help on payouts, shared by every game."""

import re
from collections.abc import Iterable, Sequence

from node.game.rules import BetKey, Bets, Board, GameRules

AMOUNT_DIGITS_MAX = 16
"""The number of digits in 2**53 - 1, the most chips that a table can have."""
EXAMPLE_STAKES = (
    10, 12, 15, 5, 20, 6, 30, 25, 24, 11, 8, 40, 50, 60, 100, 110, 120, 1, 2, 3, 4,
    200, 500, 600, 1_000, 3_000,
)  # fmt: skip
"""Stakes to suggest in example commands, most common first.

For every bet, at least one of them gives a payout in whole chips.
"""
_AMOUNT = re.compile(
    r"\$?(\d+|[1-9]\d{0,2}([,.'_ \xa0\u066c\u2009\u2019\u202f\uff0c])\d{3}(?:\2\d{3})*)"
)
"""Plain digits, or groups of three with the same thousands separator between all of them."""
_SEPARATORS = re.compile(r"(?<=[^\W_])[-/](?=[^\W_])|[;:!?]|(?<!\d),|,(?!\d)|\.(?=\s|$)")
"""Punctuation that separates tokens, as in `hop 6-4` or `yo 5!`.

The sign of `-5` is kept. So is the comma of `4,50`, which may be meant as a decimal comma.
"""
_LIST = re.compile(r"(?<!\S)\d\d?(,\d\d?)+(?= +(for +)?\$?\d)")
"""Numbers to bet on, as in `place 6,8 12`. They are not a decimal, because the amount follows."""


def _with_ascii_digits(text: str) -> str:
    return text if text.isascii() else re.sub(r"\d", lambda digit: str(int(digit[0])), text)


def tokenize(line: str) -> list[str]:
    """Split a line into lowercase tokens with ASCII digits, and drop punctuation between them."""
    text = line.lower().replace("\N{RIGHT SINGLE QUOTATION MARK}", "'")
    text = _LIST.sub(lambda numbers: numbers[0].replace(",", " "), text)
    return _SEPARATORS.sub(" ", _with_ascii_digits(text)).split()


def invalid_amount_message(text: str) -> str:
    """Return the error message for a token that is not a valid amount of chips."""
    advice = "; in a list, put a space after each comma" if "," in text else ""
    return f"{text!r} is not a valid amount (use a whole number, 1 or more{advice})"


def parse_amount(text: str) -> int | None:
    """Parse a whole number that a person has typed, such as `$1,000`, in the digits of any script.

    Return None for any other text, such as `1,5` or `1.5`, and beyond `AMOUNT_DIGITS_MAX` digits.
    """
    match = _AMOUNT.fullmatch(_with_ascii_digits(text.strip()))
    digits = re.sub(r"\D", "", match[0]) if match else ""
    return int(digits) if 1 <= len(digits) <= AMOUNT_DIGITS_MAX else None


def first_accepted_stake(
    rules: GameRules,
    board: Board,
    bets: Bets,
    keys: Sequence[BetKey],
    stakes: Sequence[int] = EXAMPLE_STAKES,
) -> int:
    """Return the first of `stakes` that the rules now accept on every bet in `keys`, or 0."""
    for chips in stakes:
        if all(rules.check_bet(board, bets, key, chips) is None for key in keys):
            return chips
    return 0


def example_command(rules: GameRules, board: Board, bets: Bets, word: str = "") -> str:
    """Return a bet command that the rules would accept now, or "" if there is none.

    If `word` is given, the command starts with that word.
    """
    for entry in rules.bet_catalog():
        keys = [key for key, _ in entry.bets]
        name = entry.name if len(keys) > 1 else rules.bet_name(keys[0])
        if word in {"", name.split()[0]} and (
            chips := first_accepted_stake(rules, board, bets, keys)
        ):
            return f"{name} {chips * len(keys)}"
    return ""


def grouped_pays_text(pays: Iterable[tuple[int, str]]) -> str:
    """Format each number's payout, grouping the numbers that pay alike, such as `7:6 on 6 8`."""
    numbers_by_payout: dict[str, list[int]] = {}
    for number, text in pays:
        numbers_by_payout.setdefault(text, []).append(number)
    if len(numbers_by_payout) == 1:
        return next(iter(numbers_by_payout))
    return ", ".join(f"{text} on {' '.join(map(str, n))}" for text, n in numbers_by_payout.items())
