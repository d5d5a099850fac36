"""The words of bets: what a player types, what a bet is called, what the help says it pays."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from node.game.craps.bets import ALL_KEYS, HARD_NUMBERS, HORN_NUMBERS, POINTS, CrapsBet, bet_key
from node.game.craps.params import CrapsParams
from node.game.craps.payouts import REPLAY_TIMES
from node.game.craps.resolution import prizes
from node.game.rules import BetKey

_WORDS: Mapping[CrapsBet, str] = MappingProxyType(
    {
        CrapsBet.PASS: "pass",
        CrapsBet.DONT_PASS: "dont",
        CrapsBet.COME: "come",
        CrapsBet.DONT_COME: "dontcome",
        CrapsBet.PASS_ODDS: "odds",
        CrapsBet.DONT_PASS_ODDS: "lay",
        CrapsBet.COME_ODDS: "odds",
        CrapsBet.DONT_COME_ODDS: "layodds",
        CrapsBet.PLACE: "place",
        CrapsBet.PLACE_LOSE: "lose",
        CrapsBet.BUY: "buy",
        CrapsBet.LAY: "lay",
        CrapsBet.PUT: "put",
        CrapsBet.PUT_ODDS: "putodds",
        CrapsBet.BIG: "big",
        CrapsBet.FIELD: "field",
        CrapsBet.HARD: "hard",
        CrapsBet.ANY_SEVEN: "any7",
        CrapsBet.ANY_CRAPS: "anycraps",
        CrapsBet.HORN: "",
        CrapsBet.HOP: "hop",
        CrapsBet.NEXT: "next",
        CrapsBet.YES: "yes",
        CrapsBet.NO: "no",
        CrapsBet.REPEAT: "repeat",
        CrapsBet.FIRE: "fire",
        CrapsBet.SMALL: "small",
        CrapsBet.TALL: "tall",
        CrapsBet.ALL: "all",
        CrapsBet.MUGGSY: "muggsy",
        CrapsBet.HOT_ROLLER: "hot",
        CrapsBet.TWICE_HARD: "twice",
        CrapsBet.RIDE_LINE: "ride",
        CrapsBet.REPLAY: "replay",
        CrapsBet.DOUBLES: "doubles",
    }
)
_HORN_WORDS: Mapping[int, str] = MappingProxyType(
    {2: "aces", 3: "acedeuce", 11: "yo", 12: "boxcars"}
)


def kinds_by_word() -> Mapping[str, tuple[int, ...]]:
    """Return which kinds of bets each word begins that a player types."""
    kinds: dict[str, tuple[int, ...]] = {"horn": (CrapsBet.HORN.value,)}
    for kind, word in _WORDS.items():
        if word:
            kinds[word] = (*kinds.get(word, ()), kind.value)
    return kinds


def bet_name(key: BetKey) -> str:
    """Return what a player types to make a bet, without the amount."""
    kind, number = CrapsBet(key.kind), key.number
    if kind == CrapsBet.HORN:
        return _HORN_WORDS[number]
    if kind == CrapsBet.HOP:
        return f"hop {number // 10} {number % 10}"
    return f"{_WORDS[kind]} {number}" if number else _WORDS[kind]


PLAIN: Mapping[str, BetKey] = MappingProxyType(
    {
        bet_name(key): key
        for key in ALL_KEYS
        if key.kind != CrapsBet.HOP and (key.number == 0 or key.kind == CrapsBet.HORN)
    }
)
"""Bets that one word names."""
NUMBERED: Mapping[str, CrapsBet] = MappingProxyType(
    {
        _WORDS[kind]: kind
        for key, kind in ALL_KEYS.items()
        if key.number
        and kind
        not in {CrapsBet.HORN, CrapsBet.HOP, CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.TWICE_HARD}
    }
)
"""Bets that a word and a number name; come and don't come bets move to theirs by themselves."""
_HORN = tuple(bet_key(CrapsBet.HORN, number) for number in HORN_NUMBERS)
SPLITS: Mapping[str, tuple[BetKey, ...]] = MappingProxyType(
    {
        "horn": _HORN,
        "hornhigh": _HORN,
        "world": (*_HORN, bet_key(CrapsBet.ANY_SEVEN, 0)),
        "ce": (bet_key(CrapsBet.ANY_CRAPS, 0), bet_key(CrapsBet.HORN, 11)),
        "hilo": (bet_key(CrapsBet.HORN, 2), bet_key(CrapsBet.HORN, 12)),
    }
)
"""Words for several bets in equal parts (R27); `hornhigh` doubles one of them."""
GROUPS: Mapping[str, tuple[BetKey, ...]] = MappingProxyType(
    {
        **SPLITS,
        "hardways": tuple(bet_key(CrapsBet.HARD, number) for number in HARD_NUMBERS),
        "sevens": tuple(bet_key(CrapsBet.HOP, pair) for pair in (16, 25, 34)),
    }
)
"""These, and the words for all bets of a kind."""
SPREADS: Mapping[str, tuple[int, ...]] = MappingProxyType(
    {"across": POINTS, "inside": (5, 6, 8, 9), "outside": (4, 5, 9, 10)}
)
"""Words for place bets on several numbers, each for as many of its units (R27)."""

_FORMS: Mapping[str, str] = MappingProxyType(
    {
        **{word: f"{word} CHIPS" for word in (*PLAIN, *GROUPS, *SPREADS)},
        **{word: f"{word} NUMBER CHIPS" for word in (*NUMBERED, "hornhigh")},
        "odds": "odds [NUMBER] CHIPS",
        "lay": "lay [NUMBER] CHIPS",
        "hop": "hop DIE DIE CHIPS",
    }
)
"""How each first word is used."""
NUMBERS_NEEDED: Mapping[str, int] = MappingProxyType(
    {word: form.count(" NUMBER ") + form.count(" DIE") for word, form in _FORMS.items()}
)
"""The words of all bets, with how many numbers stand behind each at least."""

_NOTES: Mapping[CrapsBet, str] = MappingProxyType(
    {
        CrapsBet.PASS: "come-out 7 or 11 wins, 2 3 12 lose, then the point before 7",
        CrapsBet.DONT_PASS: "the other side of pass",
        CrapsBet.COME: "as pass, with the puck on; the next roll is its come-out",
        CrapsBet.DONT_COME: "the other side of come",
        CrapsBet.PASS_ODDS: "behind pass, once there is a point",
        CrapsBet.DONT_PASS_ODDS: "behind dont, once there is a point",
        CrapsBet.COME_ODDS: "behind the come bet on the number",
        CrapsBet.DONT_COME_ODDS: "behind the dontcome bet on the number",
        CrapsBet.PLACE: "the number before 7",
        CrapsBet.PLACE_LOSE: "7 before the number",
        CrapsBet.BUY: "the number before 7, with vig",
        CrapsBet.LAY: "7 before the number, with vig",
        CrapsBet.PUT: "a pass bet on a number of your choice",
        CrapsBet.PUT_ODDS: "behind the put bet on the number",
        CrapsBet.BIG: "the number before 7",
        CrapsBet.FIELD: "one roll",
        CrapsBet.HARD: "the double before 7 and before the number any other way",
        CrapsBet.ANY_SEVEN: "one roll",
        CrapsBet.ANY_CRAPS: "one roll, 2 3 or 12",
        CrapsBet.HORN: "one roll",
        CrapsBet.HOP: "one roll, these two dice",
        CrapsBet.NEXT: "one roll",
        CrapsBet.YES: "the number before 7, always on",
        CrapsBet.NO: "7 before the number, always on",
        CrapsBet.REPEAT: "the number so many times before any 7",
        CrapsBet.FIRE: "different points that one shooter makes",
        CrapsBet.SMALL: "2 3 4 5 6 all before any 7",
        CrapsBet.TALL: "8 9 10 11 12 all before any 7",
        CrapsBet.ALL: "small and tall both before any 7",
        CrapsBet.MUGGSY: "7 on the come-out, or a point and then 7 at once",
        CrapsBet.HOT_ROLLER: "rolls without a 7",
        CrapsBet.TWICE_HARD: "the next two rolls are both hardways",
        CrapsBet.RIDE_LINE: "pass line wins of one shooter",
        CrapsBet.REPLAY: f"one shooter makes the same point {REPLAY_TIMES} times",
        CrapsBet.DOUBLES: "different doubles without a 7",
    }
)


def bet_words(params: CrapsParams) -> tuple[tuple[str, str], ...]:
    """Return the bets that this table takes, as typed, and what each pays and needs."""
    rows = []
    for kind in CrapsBet:
        keys = [
            key for key in ALL_KEYS if key.kind == kind and params.takes(key) and not _is_moved(key)
        ]
        if keys:
            rows += _rows(params, kind, keys)
    for word, parts in GROUPS.items():
        if all(params.takes(key) for key in parts):
            rows.append((_FORMS[word], split_text(parts)))
    for word, numbers in SPREADS.items():
        if all(params.takes(bet_key(CrapsBet.PLACE, number)) for number in numbers):
            rows.append(
                (_FORMS[word], f"place {' '.join(map(str, numbers))}, or all but the point")
            )
    return (
        *rows,
        ("max odds", "as many odds as your bet carries; `max odds NUMBER` behind the one there"),
        ("press BET", "put as much again on a bet that is up; `press BET CHIPS` so much more"),
    )


def _is_moved(key: BetKey) -> bool:
    return key.number != 0 and key.kind in {CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.TWICE_HARD}


def _rows(params: CrapsParams, kind: CrapsBet, keys: Sequence[BetKey]) -> list[tuple[str, str]]:
    """Return the help of one kind of bet: a row each where the names differ, else one."""
    note = _NOTES[kind]
    if kind == CrapsBet.HORN:
        return [
            (f"{bet_name(key)} CHIPS", f"{pays_text(params, key)}; {key.number}, {note}")
            for key in keys
        ]
    if kind in {CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS}:
        # Their key has no number; what they pay is a matter of the point.
        points = [(n, pays_text(params, keys[0], n)) for n in params.points]
    else:
        points = [(key.number, pays_text(params, key, 0)) for key in keys]
    word = _WORDS[kind]
    form = _FORMS[word].replace("[NUMBER]", "NUMBER" if keys[0].number else "").replace("  ", " ")
    return [(form, f"{_grouped(points, kind)}; {note}")]


def _grouped(pays: Sequence[tuple[int, str]], kind: CrapsBet) -> str:
    """Return pays with the numbers that share them: `7:6 on 6 8`."""
    shared: dict[str, list[int]] = {}
    for number, text in pays:
        shared.setdefault(text, []).append(number)
    if len(shared) == 1:
        return next(iter(shared))
    if kind == CrapsBet.HOP:
        return ", ".join(
            f"{text} {'hard' if numbers[0] % 11 == 0 else 'easy'}"
            for text, numbers in shared.items()
        )
    return ", ".join(f"{text} on {' '.join(map(str, n))}" for text, n in shared.items())


def split_text(parts: Sequence[BetKey]) -> str:
    """Return what a word for several bets means."""
    return "equal parts on " + ", ".join(bet_name(key) for key in parts)


def puck_texts(params: CrapsParams, point: int) -> tuple[str, str]:
    """Return where the puck is, and the points with the one under it in brackets."""
    boxes = "  ".join(f"[{n}]" if n == point else f" {n} " for n in params.points)
    return f"puck ON {point}" if point else "puck OFF", boxes


def rule_text(key: BetKey) -> str:
    """Return when a bet wins, in one line."""
    return _NOTES[CrapsBet(key.kind)]


def pays_text(params: CrapsParams, key: BetKey, point: int = 0) -> str:
    """Return what a bet pays, to 1: `7:6`, or `24:1 for 4, 249:1 for 5, 999:1 for 6`."""
    rows = prizes(params, key, point)
    return ", ".join(f"{odds.text} {what}".rstrip() for what, odds in rows)
