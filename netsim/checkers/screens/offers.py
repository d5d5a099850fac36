"""Checks that a screen offers exactly the bets and amounts that the reference model allows."""

from collections.abc import Sequence
from functools import lru_cache
from math import lcm

from netsim.checkers.game_reference import GameReference
from netsim.checkers.screens.compare import Json, expect_fields, require
from netsim.checkers.screens.forecasts import BETS_CACHED, OpenBet
from netsim.checkers.screens.record import TableRecord
from netsim.checkers.session_model import Key
from netsim.checkers.standings import expect
from node.game.rules import BetKey

ON = 1
"""The `working` of a bet that is turned on."""


class Offers:
    """The offers of one table while its limits and its point stay the same.

    Most of them are equal on all screens, so each is checked only once.
    """

    def __init__(self, record: TableRecord, game: GameReference, point: int) -> None:
        """Prepare to check screens against `game`, while `point` is on."""
        self._record, self._game, self._point = record, game, point
        self._keys = [(kind, n) for kind, numbers in game.numbers.items() for n in numbers]
        self._areas: dict[tuple[Key, int, int], Json | None] = {}  # By bet, stake and flat stake.
        self._layouts: dict[Sequence[OpenBet], object] = {}
        self._combinations: list[Json] = []

    def check(self, state: Json, bets: tuple[OpenBet, ...]) -> None:
        """Check the page of a seat that has `bets`. Raises `InvariantViolationError`."""
        areas, controls = layout = state["betting_areas"], state["bet_controls"]
        if layout != self._layouts.get(bets):
            self._check_areas(areas, {(bet.kind, bet.number): bet.stake for bet in bets})
            expect("the number of bets with controls", len(controls), len(bets))
            for control, bet in zip(controls, bets, strict=True):
                name = self._record.bet_name(bet.kind, bet.number)
                expect_fields(f"the controls of {name}", control, _control(bet) | {"name": name})
            self._layouts[bets] = layout
        if state["combinations"] != self._combinations:
            for combination in state["combinations"]:
                self._check_combination(combination)
            self._combinations = state["combinations"]

    def _check_areas(self, areas: Sequence[Json], stakes: dict[Key, int]) -> None:
        shown = {(area.get("kind"), area.get("number")): area for area in areas}
        require(len(shown) == len(areas), "a betting area twice")
        for key in self._keys:
            flat = stakes.get((self._game.flat_kinds.get(key[0], 0), key[1]), 0)
            case, area = (key, stakes.get(key, 0), flat), shown.get(key)
            if self._areas.get(case, {}) != area:
                self._check_area(area, *case)
                self._areas[case] = area

    def _check_area(self, area: Json | None, key: Key, stake: int, flat: int) -> None:
        game, name = self._game, self._record.bet_name(*key)

        def allows(total: int) -> bool:
            return game.is_legal(*key, total, self._point, flat)

        if key[0] in game.flat_kinds and not (flat and (key[1] or self._point)):
            require(not area or area["closed_reason"], f"an offer of {name} without a flat bet")
            return
        odds = _odds(game, key, self._point)
        step, has_vig = lcm(*(per for _, per in odds)), game.vig(*key, 1_000) > 0
        least = max(stake + step, -(-game.limits(key[0]).minimum // step) * step)
        if area is None:
            require(not allows(least), f"no offer of {name}")
            return
        if has_vig:  # The model does not know from which stake on a vig is fair.
            step, least = lcm(step, area["step"]), max(least, stake + area["min_bet"])
        wins = {step * win // per for win, per in odds}
        flat_kind = game.flat_kinds.get(key[0])
        right = {
            "name": name,
            "flat": self._record.bet_name(flat_kind, key[1]) if flat_kind else "",
            "step": step,
            "win": max(wins) if len(wins) == 1 else 0,
            "prize": self._record.rules.prize(BetKey(*key), step),
        }
        expect(f"whether {name} is open", not area["closed_reason"], allows(least))
        if allows(least):
            most = area["max_bet"] // step * step
            require(allows(most) and not allows(most + step), f"the wrong limit {most} for {name}")
            right["min_bet"] = least - stake
        expect_fields(f"the offer of {name}", area, right)

    def _check_combination(self, shown: Json) -> None:
        parts = {(part["kind"], part["number"]): part for part in shown["parts"]}

        def allows(units: int) -> bool:
            stakes = ((key, units * part["chips"]) for key, part in parts.items())
            return all(self._game.is_legal(*key, stake, self._point, 0) for key, stake in stakes)

        what, least, most = f"the offer of {shown['name']}", shown["min_units"], shown["max_units"]
        expect(f"whether {what} is open", not shown["closed_reason"], allows(least))
        is_exact = allows(most) and not (allows(least - 1) or allows(most + 1))
        require(shown["closed_reason"] or is_exact, f"wrong limits {least} to {most} in {what}")
        for key, part in parts.items():
            expect(f"a part of {what}", part["name"], self._record.bet_name(*key))


@lru_cache(BETS_CACHED)
def _odds(game: GameReference, key: Key, point: int) -> set[tuple[int, int]]:
    """Return each payout with which a bet can win on the next roll."""
    results = (game.resolve_bet(*key, ON, point, dice) for dice in game.rolls)
    return {(each.win, each.per) for each in results if each.outcome == "wins"}


@lru_cache(BETS_CACHED)
def _control(bet: OpenBet) -> Json:
    return {
        "kind": bet.kind,
        "number": bet.number,
        "can_take_down": not bet.game.is_contract(bet.kind, bet.number, bet.point),
        "is_working": any(map(bet.gain, bet.game.rolls)),
    }
