"""Names, command syntax and help texts of the craps bets."""

from collections.abc import Mapping, Sequence
from functools import lru_cache

from node.game.craps.bets import (
    ALL_KEYS,
    HARD_NUMBERS,
    HORN_NUMBERS,
    KINDS,
    POINTS,
    TRAVELING_KINDS,
    CrapsBet,
    bet_key,
    has_traveled,
)
from node.game.craps.params import VersionedParams
from node.game.craps.payouts import HOP_EASY, HOP_HARD, REPLAY_TIMES
from node.game.craps.resolution import prizes
from node.game.parsing import grouped_pays_text
from node.game.rules import BetKey

_HORN_KEYWORDS: Mapping[int, str] = {2: "aces", 3: "acedeuce", 11: "yo", 12: "boxcars"}


def kinds_by_word() -> Mapping[str, tuple[int, ...]]:
    """Return the kinds of bets that each command keyword can refer to."""
    kinds: dict[str, tuple[int, ...]] = {}
    for kind, info in KINDS.items():
        kinds[info.keyword] = (*kinds.get(info.keyword, ()), kind.value)
    return kinds


@lru_cache(maxsize=1_024)  # A view of a hall names every bet of every player (`bench.crowd`).
def bet_name(key: BetKey) -> str:
    """Return the command that makes a bet, without the amount, such as `place 6`."""
    kind, number = CrapsBet(key.kind), key.number
    if kind == CrapsBet.HORN:
        return _HORN_KEYWORDS[number]
    if kind == CrapsBet.HOP:
        return f"hop {number // 10} {number % 10}"
    return f"{KINDS[kind].keyword} {number}" if number else KINDS[kind].keyword


SINGLE_WORD_BETS: Mapping[str, BetKey] = {
    bet_name(key): key
    for key in ALL_KEYS
    if key.kind != CrapsBet.HOP and (key.number == 0 or key.kind == CrapsBet.HORN)
}
"""Bets whose name is a single keyword."""
NUMBERED_BETS: Mapping[str, CrapsBet] = {
    KINDS[kind].keyword: kind
    for key, kind in ALL_KEYS.items()
    if key.number and kind not in {CrapsBet.HORN, CrapsBet.HOP, *TRAVELING_KINDS}
}
"""Maps a keyword to its bet kind, for bets typed as a keyword and a number, such as `place 6`.

Bets that only a roll can move to a number, such as come bets, are excluded.
"""
_HORN = tuple(bet_key(CrapsBet.HORN, number) for number in HORN_NUMBERS)
COMBINATIONS: Mapping[str, tuple[BetKey, ...]] = {
    "horn": _HORN,
    "hornhigh": _HORN,
    "world": (*_HORN, bet_key(CrapsBet.ANY_SEVEN, 0)),
    "ce": (bet_key(CrapsBet.ANY_CRAPS, 0), bet_key(CrapsBet.HORN, 11)),
    "hilo": (bet_key(CrapsBet.HORN, 2), bet_key(CrapsBet.HORN, 12)),
}
"""For each keyword that splits one amount equally among several bets, those bets (R27).

`hornhigh` puts a double share on the number that the player names.
"""
GROUPS: Mapping[str, tuple[BetKey, ...]] = {
    **COMBINATIONS,
    "hardways": tuple(bet_key(CrapsBet.HARD, number) for number in HARD_NUMBERS),
    "sevens": tuple(bet_key(CrapsBet.HOP, pair) for pair in (16, 25, 34)),
}
"""For each keyword that splits one amount among several bets, those bets.

These are the `COMBINATIONS`, `hardways` (all four hardway bets) and `sevens` (the three hop bets
that total 7).
"""
SPREADS: Mapping[str, tuple[int, ...]] = {
    "across": POINTS,
    "inside": (5, 6, 8, 9),
    "outside": (4, 5, 9, 10),
}
"""For each keyword that makes place bets on several numbers at once, those numbers (R27).

Each number gets the same multiple of its betting unit, which is 6 chips on 6 and 8, and 5 chips on
the other numbers.
"""

_SYNTAX: Mapping[str, str] = {
    **{word: f"{word} CHIPS" for word in (*SINGLE_WORD_BETS, *GROUPS, *SPREADS)},
    **{word: f"{word} NUMBER CHIPS" for word in (*NUMBERED_BETS, "hornhigh")},
    "odds": "odds [NUMBER] CHIPS",
    "lay": "lay [NUMBER] CHIPS",
    "hop": "hop DIE DIE CHIPS",
}
"""The command syntax of each keyword."""
NUMBERS_NEEDED: Mapping[str, int] = {
    word: syntax.count(" NUMBER ") + syntax.count(" DIE") for word, syntax in _SYNTAX.items()
}
"""How many numbers each bet keyword requires besides the amount: 1 for `place`, 2 for `hop`."""

VIG_NOTE = "; costs a vig"
_DESCRIPTIONS: Mapping[CrapsBet, str] = {
    CrapsBet.PASS: (
        "wins on a come-out 7 or 11, loses on 2, 3 or 12; then needs the point before a 7"
    ),
    CrapsBet.DONT_PASS: ("the opposite of pass: once a point is set, wins on a 7 before the point"),
    CrapsBet.COME: "a pass bet made with the puck on; the next roll is its come-out",
    CrapsBet.DONT_COME: "the opposite of come: wins on a 7 before its number",
    CrapsBet.PASS_ODDS: "added to a pass bet after the point is set; wins with it",
    CrapsBet.DONT_PASS_ODDS: "added to a don't pass bet after the point is set; wins with it",
    CrapsBet.COME_ODDS: "added to a come bet on the number; wins with it",
    CrapsBet.DONT_COME_ODDS: "added to a don't come bet on the number; wins with it",
    CrapsBet.PLACE: "wins if the number rolls before a 7",
    CrapsBet.PLACE_LOSE: "wins if a 7 rolls before the number",
    CrapsBet.BUY: f"wins if the number rolls before a 7{VIG_NOTE}",
    CrapsBet.LAY: f"wins if a 7 rolls before the number{VIG_NOTE}",
    CrapsBet.PUT: "a pass bet on a number you choose",
    CrapsBet.PUT_ODDS: "added to a put bet on the number; wins with it",
    CrapsBet.BIG: "wins if the number rolls before a 7",
    CrapsBet.FIELD: "one-roll bet",
    CrapsBet.HARD: "wins if the number rolls as a pair before a 7 or the easy way",
    CrapsBet.ANY_SEVEN: "one-roll bet on 7",
    CrapsBet.ANY_CRAPS: "one-roll bet on 2, 3 or 12",
    CrapsBet.HORN: "one-roll bet",
    CrapsBet.HOP: "one-roll bet on these two dice",
    CrapsBet.NEXT: "one-roll bet on the number",
    CrapsBet.YES: "wins if the number rolls before a 7; always working",
    CrapsBet.NO: "wins if a 7 rolls before the number; always working",
    CrapsBet.REPEAT: (
        "wins if the number repeats before any 7: 2 twice, 3 three times, up to 6 six times (8 "
        "to 12 mirror this)"
    ),
    CrapsBet.FIRE: "pays by how many different points one shooter makes",
    CrapsBet.SMALL: "wins if 2, 3, 4, 5 and 6 all roll before any 7",
    CrapsBet.TALL: "wins if 8, 9, 10, 11 and 12 all roll before any 7",
    CrapsBet.ALL: "wins if every small and tall number rolls before any 7",
    CrapsBet.MUGGSY: "wins on a come-out 7, or on a 7 right after the point is set",
    CrapsBet.HOT_ROLLER: "pays by how many rolls come before a 7",
    CrapsBet.TWICE_HARD: "wins if the next two rolls are both hardways",
    CrapsBet.RIDE_LINE: "pays by how many pass line wins one shooter rolls",
    CrapsBet.REPLAY: f"wins if one shooter makes the same point {REPLAY_TIMES} times",
    CrapsBet.DOUBLES: "pays by how many different doubles roll before a 7",
}


def bet_help(params: VersionedParams) -> tuple[tuple[str, str], ...]:
    """Return the help table: syntax and description of each bet that the table offers."""
    rows = []
    for kind in CrapsBet:
        keys = [
            key
            for key in ALL_KEYS
            if key.kind == kind and params.allows(key) and not has_traveled(key)
        ]
        if keys:
            rows += _help_rows(params, kind, keys)
    for word, parts in GROUPS.items():
        if all(params.allows(key) for key in parts):
            text = split_text(parts)
            if word == "hornhigh":
                text = "a horn bet in five equal parts, two of them on the number"
            rows.append((_SYNTAX[word], text))
    for word, numbers in SPREADS.items():
        if all(params.allows(bet_key(CrapsBet.PLACE, number)) for number in numbers):
            rows.append(
                (_SYNTAX[word], f"place {' '.join(map(str, numbers))}, with or without the point")
            )
    return (
        *rows,
        ("max odds", "take full odds; `max odds NUMBER` for your bet on that number"),
        ("press BET", "double a bet you have up; `press BET CHIPS` adds that amount"),
    )


def _help_rows(
    params: VersionedParams, kind: CrapsBet, keys: Sequence[BetKey]
) -> list[tuple[str, str]]:
    """Return the help rows for one kind of bet: one per horn number, or else a single row."""
    description = _DESCRIPTIONS[kind]
    if kind == CrapsBet.HORN:
        return [
            (f"{bet_name(key)} CHIPS", f"{pays_text(params, key)}; {description} on {key.number}")
            for key in keys
        ]
    if kind in {CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS}:
        # These bets have no number in their key; their payout depends on the point.
        points = [(n, pays_text(params, keys[0], n)) for n in params.points]
    else:
        points = [(key.number, pays_text(params, key, 0)) for key in keys]
    word = KINDS[kind].keyword
    syntax = (
        _SYNTAX[word].replace("[NUMBER]", "NUMBER" if keys[0].number else "").replace("  ", " ")
    )
    if kind == CrapsBet.HOP:
        return [(syntax, f"{HOP_HARD.text} hard, {HOP_EASY.text} easy; {description}")]
    return [(syntax, f"{grouped_pays_text(points)}; {description}")]


def split_text(parts: Sequence[BetKey]) -> str:
    """Return the description of a combination bet that is split equally among `parts`."""
    return "split equally among " + ", ".join(bet_name(key) for key in parts)


def puck_labels(params: VersionedParams, point: int) -> tuple[str, str]:
    """Return two display strings that show the current point, which is 0 if none is set.

    The first is `puck OFF`, or text such as `puck ON 6`. The second lists all possible points, with
    the current one in brackets.
    """
    boxes = "  ".join(f"[{n}]" if n == point else f" {n} " for n in params.points)
    return f"puck ON {point}" if point else "puck OFF", boxes


def rule_text(key: BetKey) -> str:
    """Return a one-line description of how a bet wins."""
    return _DESCRIPTIONS[CrapsBet(key.kind)]


def pays_text(params: VersionedParams, key: BetKey, point: int = 0) -> str:
    """Format a bet's payouts, such as `7:6` or `24:1 for 4, 249:1 for 5, 999:1 for 6`."""
    rows = prizes(params, key, point)
    return ", ".join(f"{odds.text} {condition}".rstrip() for condition, odds in rows)
