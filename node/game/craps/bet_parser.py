"""Turn typed craps commands, such as `place 6 12`, `press 6` or `max odds`, into bets.

Some commands depend on the board and on the player's current bets. The caller validates the
resulting bets; this module consults the rules only to choose default amounts and suggestions.
"""

from collections.abc import Sequence
from typing import Protocol

from node.game.craps.bet_grammar import Phrase, normalize_tokens, parse_phrase
from node.game.craps.bet_names import (
    GROUPS,
    NUMBERED_BETS,
    NUMBERS_NEEDED,
    SINGLE_WORD_BETS,
    SPREADS,
    bet_name,
    kinds_by_word,
)
from node.game.craps.bets import (
    ALL_KEYS,
    FLAT_OF,
    HORN_NUMBERS,
    KINDS,
    LAID_ODDS,
    ODDS_OF,
    CrapsBet,
    LimitClass,
    bet_key,
)
from node.game.craps.board import POINT
from node.game.craps.params import VersionedParams
from node.game.craps.payouts import PLACE
from node.game.dice import SIDES
from node.game.parsing import EXAMPLE_STAKES, example_command, first_accepted_stake
from node.game.rules import BetKey, Bets, Board, GameRules
from node.texts import as_clause

ParseResult = Sequence[tuple[BetKey, int]] | str
"""A list of (bet key, chips) pairs, or an error message."""

_BARE_NUMBER_KINDS = (
    CrapsBet.PLACE, CrapsBet.BUY, CrapsBet.LAY, CrapsBet.PLACE_LOSE, CrapsBet.BIG,
    CrapsBet.HARD, CrapsBet.YES, CrapsBet.NO, CrapsBet.HORN,
    CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.PUT,
)  # fmt: skip
"""The kinds of bets that a bare number, as in `the 6`, can refer to, in order of preference."""


class ParserRules(GameRules, Protocol):
    """The `GameRules` interface plus the craps-specific members that the parser uses."""

    @property
    def params(self) -> VersionedParams:
        """The table's house options."""
        ...

    def max_odds(self, board: Board, bets: Bets, key: BetKey) -> int:
        """Return the largest total stake that the odds bet `key` may have now.

        The limit depends on the flat bet, such as a pass bet, to which the odds are added.
        """
        ...


def parse_bet(rules: ParserRules, tokens: Sequence[str], board: Board, bets: Bets) -> ParseResult:
    """Parse a tokenized bet command into (key, chips) pairs, or return an error message.

    A command with several numbers bets the amount on each. The amount may be omitted for a bet in
    the center of the layout, such as a hardway or a hop. The stake is then the smallest of
    `EXAMPLE_STAKES` that the table accepts.
    """
    normalized = normalize_tokens(tokens)
    if not normalized:
        return f"{' '.join(tokens)!r} is not a bet"
    if normalized[0] == "press":
        return _parse_press(rules, normalized[1:], board, bets)
    phrase = parse_phrase(normalized, NUMBERS_NEEDED)
    if isinstance(phrase, str):
        return phrase
    if phrase.is_max:
        return _parse_max_odds(rules, phrase, board, bets)
    if phrase.word in SPREADS:
        return _parse_spread(rules, phrase, board, bets)
    if phrase.word in GROUPS:
        keys = GROUPS[phrase.word]
        if phrase.word == "hornhigh":
            if len(phrase.numbers) != 1 or phrase.numbers[0] not in HORN_NUMBERS:
                return "horn high needs one high number (2, 3, 11 or 12), as in `hornhigh 12 5`"
            keys = (*keys, bet_key(CrapsBet.HORN, phrase.numbers[0]))
        elif phrase.numbers:
            return f"{phrase.word!r} takes no number: `{phrase.word} {len(keys)}` bets 1 chip each"
    else:
        keys = tuple(_phrase_keys(rules.params, phrase, board, bets))
    is_clear = phrase.word or phrase.chips is not None
    if not keys or not is_clear or any(key not in ALL_KEYS for key in keys):
        word = phrase.word or "place"
        example = example_command(rules, board, bets, word) or example_command(rules, board, bets)
        return f"{' '.join(tokens)!r} is not a bet" + (example and f"; you could type `{example}`")
    if closed := [key for key in keys if not rules.params.allows(key)]:
        return f"{bet_name(closed[0])} is not offered at this table"
    return _assign_stakes(rules, phrase, keys, board, bets)


def _phrase_keys(
    params: VersionedParams, phrase: Phrase, board: Board, bets: Bets
) -> Sequence[BetKey]:
    """Return the bet keys for a phrase's keyword and numbers. The keys may be invalid."""
    word, numbers = phrase.word, phrase.numbers
    if not word:
        return [_bare_number_key(params, number) for number in numbers]
    if word == "hop":
        return _hop(numbers)
    if word == "odds":
        return [_odds_key(number, board, bets) for number in numbers or (0,)]
    if numbers and word in NUMBERED_BETS:
        return [bet_key(NUMBERED_BETS[word], number) for number in numbers]
    return [SINGLE_WORD_BETS[word]] if word in SINGLE_WORD_BETS and not numbers else []


def _hop(dice: Sequence[int]) -> list[BetKey]:
    if len(dice) != 2 or not all(1 <= die <= SIDES for die in dice):
        return []
    return [bet_key(CrapsBet.HOP, min(dice) * 10 + max(dice))]


def _bare_number_key(params: VersionedParams, number: int) -> BetKey:
    """Return the bet meant by a bare number, as in `12 on the 6` or `5 on 11`."""
    if number == 7:
        return bet_key(CrapsBet.ANY_SEVEN)
    kind = CrapsBet.PLACE if number in params.points else CrapsBet.HORN
    return bet_key(kind, number)


def _odds_key(number: int, board: Board, bets: Bets) -> BetKey:
    """Return the key of the odds bet that a player means by "odds on `number`".

    The kind of odds follows from the player's flat bet on that number, such as a come bet. A
    `number` of 0 means the odds on the pass or don't pass bet.
    """
    line = (CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS)
    numbered = (CrapsBet.COME_ODDS, CrapsBet.PUT_ODDS, CrapsBet.DONT_COME_ODDS)
    for kind in numbered if number else line:
        if bet_key(FLAT_OF[kind], number) in bets:
            return bet_key(kind, number)
    if number and number == board[POINT]:
        for kind in line:
            if bet_key(FLAT_OF[kind]) in bets:
                return bet_key(kind)
    if number and bet_key(CrapsBet.DONT_COME) in bets and bet_key(CrapsBet.COME) not in bets:
        return bet_key(CrapsBet.DONT_COME_ODDS, number)
    return bet_key(numbered[0] if number else line[0], number)


def _assign_stakes(
    rules: ParserRules, phrase: Phrase, keys: Sequence[BetKey], board: Board, bets: Bets
) -> ParseResult:
    """Assign a phrase's amount to its bets: in full to each, or split among them (R27)."""
    chips, count = phrase.chips, len(keys)
    name = " ".join((phrase.word or "place", *map(str, phrase.numbers)))
    is_split = phrase.word in GROUPS
    if chips is None:
        if any(KINDS[ALL_KEYS[key]].limit_class != LimitClass.CENTER for key in keys):
            if stake := first_accepted_stake(rules, board, bets, keys):
                return f"{name} for how many chips? Type `{name} {stake}`"
            refusal = rules.check_bet(board, bets, keys[0], EXAMPLE_STAKES[0])
            if refusal is None:
                return f"{name!r} needs an amount"
            return as_clause(rules.describe(refusal))
        chips = first_accepted_stake(rules, board, bets, keys, sorted(EXAMPLE_STAKES)) or 1
    elif is_split and not phrase.each:
        per_part, remainder = chips // count, chips % count
        if remainder or not per_part:
            nearest = [str(n * count) for n in (per_part, per_part + 1) if n]
            return f"{chips} chips do not split into {count} parts; try {' or '.join(nearest)}"
        chips = per_part
    return [(key, chips * keys.count(key)) for key in dict.fromkeys(keys)]


def _parse_spread(rules: ParserRules, phrase: Phrase, board: Board, bets: Bets) -> ParseResult:
    """Parse `across`, `inside` or `outside` into place bets on several numbers.

    Each number gets the same multiple of its unit: 5 chips on 4, 5, 9 and 10, and 6 chips on 6 and
    8. The current point is left out if the amount divides evenly only without it.
    """
    word, chips, point = phrase.word, phrase.chips, board[POINT]
    units = {number: PLACE[number].per for number in SPREADS[word]}
    unit_total = sum(units.values())
    if phrase.numbers or chips is None:
        accepted_multiples = (
            times
            for times in (1, 2, 5, 10, 20, 100)
            if not any(
                rules.check_bet(board, bets, bet_key(CrapsBet.PLACE, number), unit * times)
                for number, unit in units.items()
            )
        )
        return (
            f"{word} for how many chips? Type `{word} {unit_total * next(accepted_multiples, 1)}`"
        )
    if phrase.each:
        chips = unit_total * max(chips // 5 if chips % 5 == 0 else chips // 6, 1)
    for selection in (units, {number: unit for number, unit in units.items() if number != point}):
        times, remainder = divmod(chips, sum(selection.values()))
        if times and not remainder:
            return [(bet_key(CrapsBet.PLACE, n), unit * times) for n, unit in selection.items()]
    without = (
        f", or `{word} {unit_total - units[point]}` without the {point}" if point in units else ""
    )
    below = max(chips // unit_total, 1) * unit_total
    return f"{chips} chips do not split evenly {word}: try `{word} {below}`{without}"


def _parse_max_odds(rules: ParserRules, phrase: Phrase, board: Board, bets: Bets) -> ParseResult:
    """Return the bets that raise the player's odds bets to their maximum (R18).

    If the command names no number, this raises the odds on the pass or don't pass bet. If no such
    odds are possible now, it raises the odds on every come, don't come and put bet.
    """
    is_laid = phrase.word in {"lay", "layodds"}
    if is_laid:  # If the player bets both sides, consider only the don't side.
        bets = {
            key: bet for key, bet in bets.items() if ODDS_OF.get(key.kind, key.kind) in LAID_ODDS
        }
    if phrase.numbers:
        keys = [_odds_key(number, board, bets) for number in phrase.numbers]
    else:
        flats = [key for key in bets if key.kind in ODDS_OF]
        keys = [bet_key(ODDS_OF[key.kind], key.number) for key in flats]
        keys = [key for key in keys if rules.max_odds(board, bets, key)]
        fallback = SINGLE_WORD_BETS["lay"] if is_laid else _odds_key(0, board, bets)
        keys = [key for key in keys if not key.number][:1] or keys or [fallback]
    if invalid := [key for key in keys if key not in ALL_KEYS]:
        return f"there are no odds on {invalid[0].number}"
    limits = [(key, rules.max_odds(board, bets, key), bets.get(key)) for key in keys]
    raises = [(key, maximum - (bet.stake if bet else 0)) for key, maximum, bet in limits]
    if any(chips > 0 for _, chips in raises):
        return [(key, chips) for key, chips in raises if chips > 0]
    if any(maximum for _, maximum, _ in limits):
        return "you already have max odds"
    refusal = rules.check_bet(board, bets, keys[0], 1)
    if refusal is None:
        return "this table does not offer odds"
    return as_clause(rules.describe(refusal))


def _parse_press(
    rules: ParserRules, tokens: Sequence[str], board: Board, bets: Bets
) -> ParseResult:
    """Parse `press`: double existing bets, or raise them by or to a given amount."""
    phrase = parse_phrase(tokens, NUMBERS_NEEDED)
    if isinstance(phrase, str):
        return phrase
    keys, chips = _matching_keys(phrase, bets), phrase.chips
    if not keys and chips is None and len(phrase.numbers) > 1:
        *numbers, chips = phrase.numbers
        keys = _matching_keys(phrase._replace(numbers=tuple(numbers)), bets)
    if not phrase.word and not phrase.numbers:
        keys = [
            key for key, bet in bets.items() if not rules.check_bet(board, bets, key, bet.stake)
        ]
        if len(keys) > 1:
            names = " or ".join(f"`press {bet_name(key)}`" for key in keys[:3])
            return f"press which bet? Type {names}"
    if not keys:
        suggested = [_bare_number_key(rules.params, number) for number in phrase.numbers[:1]]
        stake = first_accepted_stake(rules, board, bets, suggested) if suggested else 0
        example = (
            f"{bet_name(suggested[0])} {stake}" if stake else example_command(rules, board, bets)
        )
        return f"you have no bet there to press; you could type `{example}`"
    raises = [(key, bets[key].stake if chips is None else chips) for key in keys]
    if phrase.up_to:
        raises = [(key, amount - bets[key].stake) for key, amount in raises]
    if not_raised := [key for key, amount in raises if amount <= 0]:
        return f"{bet_name(not_raised[0])} already has {bets[not_raised[0]].stake} chips"
    return raises


def match_bets(tokens: Sequence[str], bets: Bets) -> Sequence[BetKey]:
    """Return the keys in `bets` that tokens such as `the 6` or `hard ways` refer to."""
    phrase = parse_phrase(normalize_tokens(tokens), NUMBERS_NEEDED, with_chips=False)
    return [] if isinstance(phrase, str) else _matching_keys(phrase, bets)


def _matching_keys(phrase: Phrase, bets: Bets) -> list[BetKey]:
    word, numbers = phrase.word, phrase.numbers
    if not word:
        candidates = ([bet_key(kind, n) for kind in _BARE_NUMBER_KINDS] for n in numbers)
        first = [next(filter(bets.__contains__, keys), None) for keys in candidates]
        return [] if None in first else [key for key in first if key is not None]
    if word == "hop" and numbers:
        return [key for key in _hop(numbers) if key in bets]
    if word in GROUPS or word in SPREADS:
        spread = (bet_key(CrapsBet.PLACE, number) for number in SPREADS.get(word, ()))
        return [key for key in (*GROUPS.get(word, ()), *spread) if key in bets]
    if word in SINGLE_WORD_BETS and SINGLE_WORD_BETS[word] in bets and not numbers:
        return [SINGLE_WORD_BETS[word]]
    kinds = tuple(FLAT_OF) if word == "odds" else kinds_by_word().get(word, ())
    of_kind = [key for key in bets if key.kind in kinds]
    if not numbers:
        return [key for key in of_kind if not key.number] or of_kind
    matches = [key for number in numbers for key in of_kind if key.number == number]
    return matches if len(matches) >= len(numbers) else []
