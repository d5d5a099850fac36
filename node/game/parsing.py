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
_THOUSANDS = re.compile(r"(?<![\w.,])(\$?\d{1,3}(?:,\d{3})+)(?![\w,]|\.\d)")
_SEPARATORS = re.compile(r"(?<=[^\W_])[-/](?=[^\W_])|[,;:!?]|\.(?=\s|$)")
"""Punctuation that separates tokens, as in `hop 6-4` or `yo 5!`. The sign of `-5` is kept."""


def tokenize(line: str) -> list[str]:
    """Split a line into lowercase tokens without punctuation; `$1,000` becomes `$1000`."""
    text = line.lower().replace("\N{RIGHT SINGLE QUOTATION MARK}", "'")
    text = _THOUSANDS.sub(lambda match: match[1].replace(",", ""), text)
    return _SEPARATORS.sub(" ", text).split()


def invalid_amount_message(text: str) -> str:
    """Return the error message for a token that is not a valid amount of chips."""
    return f"{text!r} is not a valid amount (use a whole number, 1 or more)"


def parse_amount(text: str) -> int | None:
    """Parse ASCII digits with an optional leading `$`. Return None for any other text."""
    digits = text.removeprefix("$")
    is_valid = digits.isascii() and digits.isdigit() and len(digits) <= AMOUNT_DIGITS_MAX
    return int(digits) if is_valid else None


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
