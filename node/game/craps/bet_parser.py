"""What players call out, as bets: `place 6 12`, and with a look at the table `press 6`, `max odds`.

Whether the rules take a bet is not asked here, except for an example of what they would take now.
"""

from collections.abc import Sequence
from typing import Protocol

from node.game.craps.bet_grammar import Phrase, hear, joined
from node.game.craps.bet_names import (
    GROUPS,
    NUMBERED,
    NUMBERS_NEEDED,
    PLAIN,
    SPREADS,
    bet_name,
    kinds_by_word,
)
from node.game.craps.bets import (
    ALL_KEYS,
    FLAT_OF,
    HORN_NUMBERS,
    LAID_ODDS,
    LIMIT_CLASSES,
    ODDS_OF,
    CrapsBet,
    LimitClass,
    bet_key,
)
from node.game.craps.board import POINT
from node.game.craps.params import CrapsParams
from node.game.craps.payouts import PLACE
from node.game.dice import SIDES
from node.game.parsing import STAKES, example_of, taken_stake
from node.game.rules import BetKey, Bets, Board, GameRules

Wanted = Sequence[tuple[BetKey, int]] | str
"""Bets with their chips, or the sentence why there are none."""

_OWN_NUMBER = (
    CrapsBet.PLACE, CrapsBet.BUY, CrapsBet.LAY, CrapsBet.PLACE_LOSE, CrapsBet.BIG, CrapsBet.HARD, CrapsBet.YES,
    CrapsBet.NO, CrapsBet.HORN, CrapsBet.COME, CrapsBet.DONT_COME, CrapsBet.PUT,
)  # fmt: skip
"""What `the 6` is of all that may lie on it, the first that does."""


class CalledRules(GameRules, Protocol):
    """The rules of craps, as they are asked here."""

    @property
    def params(self) -> CrapsParams:
        """The house options."""
        ...

    def most_odds(self, board: Board, bets: Bets, key: BetKey) -> int:
        """Return the most odds that the flat bet before `key` carries now."""
        ...


def parse_bet(rules: CalledRules, typed: Sequence[str], board: Board, bets: Bets) -> Wanted:
    """Return the bets that typed words ask for, or the sentence why they mean none.

    Several numbers are several bets of so many chips each. A bet in the centre without chips is for
    the least that the table takes.
    """
    said = joined(typed)
    if not said:
        return f"{' '.join(typed)!r} is no bet; `help` lists them"
    if said[0] == "press":
        return _pressed(rules, said[1:], board, bets)
    phrase = hear(said, NUMBERS_NEEDED)
    if isinstance(phrase, str):
        return phrase
    if phrase.most:
        return _most_odds(rules, phrase, board, bets)
    if phrase.word in SPREADS:
        return _spread(rules, phrase, board, bets)
    if phrase.word in GROUPS:
        keys = GROUPS[phrase.word]
        if phrase.word == "hornhigh":
            if len(phrase.numbers) != 1 or phrase.numbers[0] not in HORN_NUMBERS:
                return "`hornhigh 12 5` doubles the 12; it can be 2, 3, 11 or 12"
            keys = (*keys, bet_key(CrapsBet.HORN, phrase.numbers[0]))
        elif phrase.numbers:
            return f"{phrase.word!r} has no number: `{phrase.word} {len(keys)}` is a chip on each"
    else:
        keys = tuple(_keys(rules.params, phrase, board, bets))
    is_clear = phrase.word or phrase.chips is not None
    if not keys or not is_clear or any(key not in ALL_KEYS for key in keys):
        word = phrase.word or "place"
        example = example_of(rules, board, bets, word) or example_of(rules, board, bets)
        return f"{' '.join(typed)!r} is no bet" + (example and f"; you could type `{example}`")
    if closed := [key for key in keys if not rules.params.takes(key)]:
        return f"{bet_name(closed[0])} is not taken at this table"
    return _staked(rules, phrase, keys, board, bets)


def _keys(params: CrapsParams, phrase: Phrase, board: Board, bets: Bets) -> Sequence[BetKey]:
    """Return the bets of a word and its numbers; they may be none that there are."""
    word, numbers = phrase.word, phrase.numbers
    if not word:
        return [_on_number(params, number) for number in numbers]
    if word == "hop":
        return _hop(numbers)
    if word == "odds":
        return [_odds(number, board, bets) for number in numbers or (0,)]
    if numbers:
        return [bet_key(NUMBERED[word], number) for number in numbers] if word in NUMBERED else []
    return [PLAIN[word]] if word in PLAIN else []


def _hop(dice: Sequence[int]) -> list[BetKey]:
    if len(dice) != 2 or not all(1 <= die <= SIDES for die in dice):
        return []
    return [bet_key(CrapsBet.HOP, min(dice) * 10 + max(dice))]


def _on_number(params: CrapsParams, number: int) -> BetKey:
    """Return what chips on a bare number are: `12 on the 6`, `5 on 11`."""
    if number == 7:
        return bet_key(CrapsBet.ANY_SEVEN)
    kind = CrapsBet.PLACE if number in params.points else CrapsBet.HORN
    return bet_key(kind, number)


def _odds(number: int, board: Board, bets: Bets) -> BetKey:
    """Return the odds behind the flat bet that the seat has on a number (0: on the puck)."""
    line = (CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS)
    boxed = (CrapsBet.COME_ODDS, CrapsBet.PUT_ODDS, CrapsBet.DONT_COME_ODDS)
    for kind in boxed if number else line:
        if bet_key(FLAT_OF[kind], number) in bets:
            return bet_key(kind, number)
    if number and number == board[POINT]:
        for kind in line:
            if bet_key(FLAT_OF[kind]) in bets:
                return bet_key(kind)
    if number and bet_key(CrapsBet.DONT_COME) in bets and bet_key(CrapsBet.COME) not in bets:
        return bet_key(CrapsBet.DONT_COME_ODDS, number)
    return bet_key(boxed[0] if number else line[0], number)


def _staked(
    rules: CalledRules, phrase: Phrase, keys: Sequence[BetKey], board: Board, bets: Bets
) -> Wanted:
    """Put the chips of a phrase on its bets: all of them on each, or in parts (R27)."""
    chips, count = phrase.chips, len(keys)
    name = " ".join((phrase.word or "place", *map(str, phrase.numbers)))
    is_split = phrase.word in GROUPS
    if chips is None:
        if any(LIMIT_CLASSES.get(ALL_KEYS[key]) != LimitClass.CENTRE for key in keys):
            if stake := taken_stake(rules, board, bets, keys):
                return f"{name} for how many chips? Type `{name} {stake}`"
            refusal = rules.check_bet(board, bets, keys[0], STAKES[0])
            return f"{name!r} needs chips" if refusal is None else rules.describe(refusal)
        chips = taken_stake(rules, board, bets, keys, sorted(STAKES)) or 1
    elif is_split and not phrase.each:
        whole, rest = chips // count, chips % count
        if rest or not whole:
            nearest = [str(n * count) for n in (whole, whole + 1) if n]
            return f"{chips} chips do not split into {count} parts; try {' or '.join(nearest)}"
        chips = whole
    amounts = dict.fromkeys(keys, 0)
    for key in keys:
        amounts[key] += chips
    return list(amounts.items())


def _spread(rules: CalledRules, phrase: Phrase, board: Board, bets: Bets) -> Wanted:
    """Place several numbers, with or without the point: 5 chips on 4, 5, 9 and 10 for 6 on 6 and 8."""
    word, chips, point = phrase.word, phrase.chips, board[POINT]
    units = {number: PLACE[number].per for number in SPREADS[word]}
    whole = sum(units.values())
    if phrase.numbers or chips is None:
        taken = (
            times
            for times in (1, 2, 5, 10, 20, 100)
            if not any(
                rules.check_bet(board, bets, bet_key(CrapsBet.PLACE, number), unit * times)
                for number, unit in units.items()
            )
        )
        return f"{word} for how many chips? Type `{word} {whole * next(taken, 1)}`"
    if phrase.each:
        chips = whole * max(chips // 5 if chips % 5 == 0 else chips // 6, 1)
    for part in (units, {number: unit for number, unit in units.items() if number != point}):
        times, rest = divmod(chips, sum(part.values()))
        if times and not rest:
            return [(bet_key(CrapsBet.PLACE, n), unit * times) for n, unit in part.items()]
    without = f", or `{word} {whole - units[point]}` without the {point}" if point in units else ""
    below = max(chips // whole, 1) * whole
    return f"{chips} chips do not go {word} in whole units: try `{word} {below}`{without}"


def _most_odds(rules: CalledRules, phrase: Phrase, board: Board, bets: Bets) -> Wanted:
    """Return as many odds as the flat bets carry: the line's, else those of all numbers (R18)."""
    is_laid = phrase.word in {"lay", "layodds"}
    if is_laid:  # of what a player has on both sides
        bets = {
            key: bet for key, bet in bets.items() if ODDS_OF.get(key.kind, key.kind) in LAID_ODDS
        }
    if phrase.numbers:
        keys = [_odds(number, board, bets) for number in phrase.numbers]
    else:
        flats = [key for key in bets if key.kind in ODDS_OF]
        keys = [bet_key(ODDS_OF[key.kind], key.number) for key in flats]
        keys = [key for key in keys if rules.most_odds(board, bets, key)]
        none = PLAIN["lay"] if is_laid else _odds(0, board, bets)
        keys = [key for key in keys if not key.number][:1] or keys or [none]
    if strange := [key for key in keys if key not in ALL_KEYS]:
        return f"there are no odds on {strange[0].number}"
    wanted = [(key, rules.most_odds(board, bets, key), bets.get(key)) for key in keys]
    more = [(key, most - (bet.stake if bet else 0)) for key, most, bet in wanted]
    if any(chips > 0 for _, chips in more):
        return [(key, chips) for key, chips in more if chips > 0]
    if any(most for _, most, _ in wanted):
        return "your odds are as many as your bet carries"
    refusal = rules.check_bet(board, bets, keys[0], 1)
    return "this table takes no odds" if refusal is None else rules.describe(refusal)


def _pressed(rules: CalledRules, said: Sequence[str], board: Board, bets: Bets) -> Wanted:
    """Return what presses bets that are up: as much again, or so many chips more."""
    phrase = hear(said, NUMBERS_NEEDED)
    if isinstance(phrase, str):
        return phrase
    keys, chips = _own(phrase, bets), phrase.chips
    if not keys and chips is None and len(phrase.numbers) > 1:
        *numbers, chips = phrase.numbers
        keys = _own(phrase._replace(numbers=tuple(numbers)), bets)
    if not phrase.word and not phrase.numbers:
        keys = [
            key for key, bet in bets.items() if not rules.check_bet(board, bets, key, bet.stake)
        ]
        if len(keys) > 1:
            names = " or ".join(f"`press {bet_name(key)}`" for key in keys[:3])
            return f"press which bet? Type {names}"
    if not keys:
        there = [_on_number(rules.params, number) for number in phrase.numbers[:1]]
        stake = taken_stake(rules, board, bets, there) if there else 0
        example = f"{bet_name(there[0])} {stake}" if stake else example_of(rules, board, bets)
        return f"you have no bet there to press; you could type `{example}`"
    more = [(key, bets[key].stake if chips is None else chips) for key in keys]
    if phrase.up_to:
        more = [(key, amount - bets[key].stake) for key, amount in more]
    if short := [key for key, amount in more if amount <= 0]:
        return f"{bet_name(short[0])} has {bets[short[0]].stake} chips already"
    return more


def own_bets(typed: Sequence[str], bets: Bets) -> Sequence[BetKey]:
    """Return which of these bets typed words speak of: `the 6`, `hard ways`, `place 6 and 8`."""
    phrase = hear(joined(typed), NUMBERS_NEEDED, with_chips=False)
    return [] if isinstance(phrase, str) else _own(phrase, bets)


def _own(phrase: Phrase, bets: Bets) -> list[BetKey]:
    word, numbers = phrase.word, phrase.numbers
    if not word:
        lying = ([bet_key(kind, n) for kind in _OWN_NUMBER] for n in numbers)
        first = [next(filter(bets.__contains__, keys), None) for keys in lying]
        return [] if None in first else [key for key in first if key is not None]
    if word == "hop" and numbers:
        return [key for key in _hop(numbers) if key in bets]
    if word in GROUPS or word in SPREADS:
        spread = (bet_key(CrapsBet.PLACE, number) for number in SPREADS.get(word, ()))
        return [key for key in (*GROUPS.get(word, ()), *spread) if key in bets]
    if word in PLAIN and PLAIN[word] in bets and not numbers:
        return [PLAIN[word]]
    kinds = tuple(FLAT_OF) if word == "odds" else kinds_by_word().get(word, ())
    own = [key for key in bets if key.kind in kinds]
    if not numbers:
        return [key for key in own if not key.number] or own
    found = [key for number in numbers for key in own if key.number == number]
    return found if len(found) >= len(numbers) else []
