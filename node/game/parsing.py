"""What words of every game have in common: a line as people type it, and its numbers."""

import re
from collections.abc import Sequence

from node.game.rules import BetKey, Bets, Board, GameRules

AMOUNT_DIGITS_MAX = 16
"""No more than 2**53 - 1 chips exist at a table."""
STAKES = (
    10, 12, 15, 5, 20, 6, 30, 25, 24, 11, 8, 40, 50, 60, 100, 110, 120, 1, 2, 3, 4, 200, 500, 600, 1_000, 3_000,
)  # fmt: skip
"""Chips for an example, the most usual first: every bet pays some of them exactly."""
_THOUSANDS = re.compile(r"(?<![\w.,])(\$?\d{1,3}(?:,\d{3})+)(?![\w,]|\.\d)")
_JOINTS = re.compile(r"(?<=[^\W_])[-/](?=[^\W_])|[,;:!?]|\.(?=\s|$)")
"""Marks between words, and at their ends: `hop 6-4`, `ace-deuce`, `yo 5!`. A sign stays: `-5`."""


def spoken(line: str) -> list[str]:
    """Return the words of a line in small letters, without marks: `$1,000` is `$1000`."""
    plain = line.lower().replace("\N{RIGHT SINGLE QUOTATION MARK}", "'")
    plain = _THOUSANDS.sub(lambda found: found[1].replace(",", ""), plain)
    return _JOINTS.sub(" ", plain).split()


def no_chips(text: str) -> str:
    """Say that a word is not the chips that a bet ends in."""
    return f"{text!r} is no number of chips (digits alone, 1 or more)"


def whole_number(text: str) -> int | None:
    """Return a number of plain digits, with a `$` before it if there is one; None for all else."""
    digits = text.removeprefix("$")
    plain = digits.isascii() and digits.isdigit() and len(digits) <= AMOUNT_DIGITS_MAX
    return int(digits) if plain else None


def taken_stake(
    rules: GameRules,
    board: Board,
    bets: Bets,
    keys: Sequence[BetKey],
    stakes: Sequence[int] = STAKES,
) -> int:
    """Return the first of the stakes that the rules take on each of these bets now, 0 for none."""
    for chips in stakes:
        if all(rules.check_bet(board, bets, key, chips) is None for key in keys):
            return chips
    return 0


def example_of(rules: GameRules, board: Board, bets: Bets, word: str = "") -> str:
    """Return a line that makes a bet now, with this first word or any; "" if there is none."""
    for offer in rules.offers():
        keys = [key for key, _ in offer.bets]
        name = offer.name if len(keys) > 1 else rules.bet_name(keys[0])
        if word in {"", name.split()[0]} and (chips := taken_stake(rules, board, bets, keys)):
            return f"{name} {chips * len(keys)}"
    return ""
