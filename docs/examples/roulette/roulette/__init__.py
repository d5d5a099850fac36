"""European roulette for BitCraps: one of 37 pockets is drawn, and decides every bet."""

from collections.abc import Container
from typing import Annotated

from consensus.encoding import Record
from node.game.one_roll import BetFamily, OneRollRules, Outcomes, PayLine
from node.game.options import AllowUnsound, RuleHelp, StakeLimits, load_options
from node.game.registry import Game
from node.game.rules import Odds

NAME = "roulette"
POCKETS = range(37)
RED = {1, 3, 5, 7, 9, 12, 14, 16, 18, 19, 21, 23, 25, 27, 30, 32, 34, 36}
BLACK = {*POCKETS[1:]} - RED
OUTCOMES = Outcomes(
    names=("zero", *(f"{'red' if n in RED else 'black'} {n}" for n in POCKETS[1:])),
    weights=(1,) * len(POCKETS),
)


class Options(Record, frozen=True):
    """The house options. Their defaults are the standard rules."""

    limits: Annotated[StakeLimits, RuleHelp("Limits", "chips", "Min-max bet.")] = StakeLimits(
        1, 500
    )
    allow_unsound: AllowUnsound = 0


def line(name: str, payout: int, winners: Container[int]) -> PayLine:
    """Return a bet that pays `payout` to 1 on the winning pockets, and loses on the others."""
    return PayLine(name, tuple(Odds(payout, 1) if n in winners else None for n in POCKETS))


DOZENS = {n: line(f"dozen {n}", 2, range(12 * n - 11, 12 * n + 1)) for n in (1, 2, 3)}
STRAIGHTS = {n: line(f"straight {n}", 35, {n}) for n in POCKETS}
FAMILIES = {
    1: BetFamily("red", "red CHIPS", "a red pocket", "limits", {0: line("red", 1, RED)}),
    2: BetFamily("black", "black CHIPS", "a black pocket", "limits", {0: line("black", 1, BLACK)}),
    3: BetFamily("dozen", "dozen NUMBER CHIPS", "1-12, 13-24 or 25-36", "limits", DOZENS),
    4: BetFamily("straight", "straight NUMBER CHIPS", "exactly that pocket", "limits", STRAIGHTS),
}


def load_rules(encoded: bytes) -> OneRollRules | str:
    """Return the rules for encoded house options, or an error message."""
    options = load_options(Options, NAME, encoded)
    if isinstance(options, str):
        return options
    return options.limits.validate("bet") or OneRollRules(
        NAME, OUTCOMES, FAMILIES, options=options, allows_unsound=bool(options.allow_unsound)
    )


GAME = Game(NAME, Options, load_rules, title="Roulette")
