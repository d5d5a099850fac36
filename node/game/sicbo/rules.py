"""Sic bo as a one-roll game: the 56 outcomes of three dice, and each bet's payouts."""

from collections import Counter
from collections.abc import Mapping
from enum import IntEnum
from itertools import combinations, combinations_with_replacement
from math import factorial, prod
from typing import NamedTuple, TypeAlias

from node.game import dice
from node.game.dice import SIDES
from node.game.one_roll import BetFamily, OneRollRules, Outcomes, PayLine
from node.game.options import load_options
from node.game.rules import Odds
from node.game.sicbo.params import SicboParams

GAME_NAME = "sicbo"
DICE = 3

SicboRoll: TypeAlias = tuple[int, ...]
"""The faces of three dice, in ascending order."""

ROLLS: tuple[SicboRoll, ...] = tuple(combinations_with_replacement(range(1, SIDES + 1), DICE))
"""All distinct rolls, by outcome index."""


class SicboBet(IntEnum):
    """The kinds of sic bo bets. Each value identifies its kind in encoded messages."""

    SMALL = 1
    BIG = 2
    ODD = 3
    EVEN = 4
    TOTAL = 5
    NUMBER = 6
    DOUBLE = 7
    PAIR = 8
    TRIPLE = 9
    ANY_TRIPLE = 10


class _BetInfo(NamedTuple):
    word: str
    name: str
    rule: str
    numbers: tuple[int, ...] = (0,)


_SIDES = tuple(range(1, SIDES + 1))
_TOTALS = tuple(range(4, 18))
"""The totals that can be bet on. 3 and 18 are triples, which have their own bets."""
_PAIRS = tuple(low * 10 + high for low, high in combinations(_SIDES, 2))
_BET_INFO: Mapping[SicboBet, _BetInfo] = {
    SicboBet.SMALL: _BetInfo("small", "small", "a total of 4 to 10, except a triple"),
    SicboBet.BIG: _BetInfo("big", "big", "a total of 11 to 17, except a triple"),
    SicboBet.ODD: _BetInfo("odd", "odd", "an odd total, except a triple"),
    SicboBet.EVEN: _BetInfo("even", "even", "an even total, except a triple"),
    SicboBet.TOTAL: _BetInfo("total", "total", "the sum of the dice", _TOTALS),
    SicboBet.NUMBER: _BetInfo(
        "single", "single number", "the number on one, two or three dice", _SIDES
    ),
    SicboBet.DOUBLE: _BetInfo("double", "double", "the number on at least two dice", _SIDES),
    SicboBet.PAIR: _BetInfo("pair", "pair of numbers", "both numbers on any two dice", _PAIRS),
    SicboBet.TRIPLE: _BetInfo("triple", "triple", "the number on all three dice", _SIDES),
    SicboBet.ANY_TRIPLE: _BetInfo("any", "any triple", "the same number on all three dice"),
}


def weight_of(roll: SicboRoll) -> int:
    """Return how many of the 216 ordered rolls of three dice give these faces."""
    return factorial(DICE) // prod(factorial(count) for count in Counter(roll).values())


def outcome_of(seed: bytes) -> tuple[int, SicboRoll]:
    """Derive the outcome index and the three dice, in rolled order, from a 32-byte seed."""
    faces = dice.roll_dice(seed, DICE, "sicbo/dice")
    return _INDEX[tuple(sorted(faces))], faces


_INDEX = {roll: index for index, roll in enumerate(ROLLS)}
OUTCOMES = Outcomes(
    names=tuple("-".join(map(str, roll)) for roll in ROLLS),
    weights=tuple(map(weight_of, ROLLS)),
    roll=outcome_of,
)


def load_rules(params: bytes) -> OneRollRules | str:
    """Build sic bo rules from encoded `SicboParams`, or return an error message.

    Empty bytes select the defaults. The house edge is checked separately by
    `node.game.odds.validate_house_edge`, which is slow.
    """
    options = load_options(SicboParams, GAME_NAME, params)
    if isinstance(options, str):
        return options
    return options.validate() or make_rules(options)


def make_rules(params: SicboParams) -> OneRollRules:
    """Build sic bo rules from options that have passed `SicboParams.validate`."""
    assert (error := params.validate()) is None, error
    families = {
        kind.value: _family(params, kind)
        for kind in SicboBet
        if params.odd_even or kind not in {SicboBet.ODD, SicboBet.EVEN}
    }
    return OneRollRules(
        GAME_NAME,
        OUTCOMES,
        families,
        options=params,
        allows_unsound=bool(params.allow_unsound),
    )


def _family(params: SicboParams, kind: SicboBet) -> BetFamily:
    word, name, rule, numbers = _BET_INFO[kind]
    shape = {_PAIRS: "NUMBER NUMBER ", (0,): ""}.get(numbers, "NUMBER ")
    return BetFamily(
        name=name,
        syntax=f"{word} {shape}CHIPS",
        rule=rule,
        limit_option=_limit_option(kind),
        lines={
            number: PayLine(
                " ".join((word, *_number_tokens(kind, number))),
                tuple(_payout(params, kind, number, roll) for roll in ROLLS),
            )
            for number in numbers
        },
    )


def _number_tokens(kind: SicboBet, number: int) -> tuple[str, ...]:
    """Return the number tokens of a bet's name. A pair is encoded as low * 10 + high."""
    if kind == SicboBet.PAIR:
        return str(number // 10), str(number % 10)
    return (str(number),) if number else ()


def _limit_option(kind: SicboBet) -> str:
    match kind:
        case SicboBet.SMALL | SicboBet.BIG | SicboBet.ODD | SicboBet.EVEN:
            return "even_money"
        case SicboBet.TRIPLE | SicboBet.ANY_TRIPLE:
            return "triple"
        case _:
            return "number"


def _payout(params: SicboParams, kind: SicboBet, number: int, roll: SicboRoll) -> Odds | None:
    """Return a bet's payout for a roll, or None if it loses.

    Every sic bo payout is derived from this function.
    """
    total, count, is_triple = sum(roll), roll.count(number), roll[0] == roll[-1]
    wins, pay = False, 1
    match kind:
        case SicboBet.SMALL:
            wins = total <= 10 and not is_triple
        case SicboBet.BIG:
            wins = total >= 11 and not is_triple
        case SicboBet.ODD:
            wins = total % 2 == 1 and not is_triple
        case SicboBet.EVEN:
            wins = total % 2 == 0 and not is_triple
        case SicboBet.TOTAL:
            wins, pay = total == number, params.totals[min(number, 21 - number) - 4]
        case SicboBet.NUMBER:
            wins, pay = count > 0, params.number_pays[max(count, 1) - 1]
        case SicboBet.DOUBLE:
            wins, pay = count >= 2, params.double_pay
        case SicboBet.PAIR:
            wins, pay = number // 10 in roll and number % 10 in roll, params.pair_pay
        case SicboBet.TRIPLE:
            wins, pay = count == DICE, params.triple_pay
        case SicboBet.ANY_TRIPLE:
            wins, pay = is_triple, params.any_triple_pay
    return Odds(pay, 1) if wins else None
