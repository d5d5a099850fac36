"""Validation of craps bets, reductions, calls and shooters: limits, timing, contracts."""

import pytest

from node.game.craps.bets import ALL_KEYS, KIND_NAMES, CrapsBet, LimitClass
from node.game.craps.board import OPENING
from node.game.craps.params import VIG_EXACT, VIG_NEAREST, VIG_UP, CrapsParams
from node.game.craps.refusals import CrapsRefusal
from node.game.craps.rules import CrapsRules
from node.game.craps.vig import gross_win
from node.game.options import StakeLimits
from node.game.rules import Bet, BetKey, Bets
from node.texts import as_clause
from tests.node.game.craps.table import KEYS, RULES, board_at

LAY_ODDS = KEYS["lay"]


def max_odds(rules: CrapsRules, key: BetKey, flat: BetKey, puck: int, stake: int) -> int:
    """Return the largest odds stake that the rules accept behind a flat bet of `stake`."""
    bets = {flat: Bet(stake, 1)}
    return max(
        chips
        for chips in range(1_000)
        if chips == 0 or rules.check_bet(board_at(puck), bets, key, chips) is None
    )


@pytest.mark.parametrize(
    ("puck", "taken", "laid"),
    [(4, 30, 60), (5, 40, 60), (6, 50, 60), (8, 50, 60), (9, 40, 60), (10, 30, 60)],
)
def test_default_max_odds_are_3_4_5_times_taken_and_6_times_laid(
    puck: int, taken: int, laid: int
) -> None:
    assert max_odds(RULES, KEYS["odds"], KEYS["pass"], puck, 10) == taken
    assert max_odds(RULES, LAY_ODDS, KEYS["dont"], puck, 10) == laid
    come, dont = f"come {puck}", f"dontcome {puck}"
    assert max_odds(RULES, KEYS[f"odds {puck}"], KEYS[come], 4, 10) == taken
    assert max_odds(RULES, KEYS[f"layodds {puck}"], KEYS[dont], 4, 10) == laid


@pytest.mark.parametrize(
    ("multiple", "on_four", "laid_on_four"), [(1, 10, 20), (2, 20, 40), (100, 999, 998)]
)
def test_odds_multiple_limits_the_stake_of_taken_odds_and_the_win_of_laid_odds(
    multiple: int, on_four: int, laid_on_four: int
) -> None:
    rules = CrapsRules(CrapsParams(odds=(10 * multiple,) * 5))
    assert max_odds(rules, KEYS["odds"], KEYS["pass"], 4, 10) == on_four
    assert max_odds(rules, LAY_ODDS, KEYS["dont"], 4, 10) == laid_on_four


def test_odds_are_refused_when_the_odds_multiple_is_zero() -> None:
    rules = CrapsRules(CrapsParams(odds=(0,) * 5))
    assert max_odds(rules, KEYS["odds"], KEYS["pass"], 4, 10) == 0


def test_round_up_option_raises_max_odds_to_the_next_stake_that_pays_exactly() -> None:
    single = CrapsParams(odds=(10,) * 5)
    round_up = CrapsParams(odds=(10,) * 5, odds_round_up=1)
    assert max_odds(CrapsRules(single), KEYS["odds"], KEYS["pass"], 6, 7) == 5
    assert max_odds(CrapsRules(round_up), KEYS["odds"], KEYS["pass"], 6, 7) == 10
    assert max_odds(CrapsRules(single), KEYS["odds"], KEYS["pass"], 5, 7) == 6
    assert max_odds(CrapsRules(round_up), KEYS["odds"], KEYS["pass"], 5, 7) == 8


def test_each_class_of_bet_has_its_own_limits_on_the_total_stake() -> None:
    rules = CrapsRules(
        CrapsParams(
            line=StakeLimits(5, 100),
            number=StakeLimits(10, 60),
            field=StakeLimits(2, 20),
            center=StakeLimits(1, 9),
            feature=StakeLimits(3, 4),
        )
    )
    board = OPENING
    for name, minimum, maximum in (
        ("pass", 5, 100), ("place 4", 10, 60), ("field", 2, 20), ("yo", 1, 9), ("hot", 3, 4),
    ):  # fmt: skip
        key = KEYS[name]
        for total, code in (
            (minimum - 1, CrapsRefusal.UNDER_LIMIT), (minimum, None),
            (maximum, None), (maximum + 5, CrapsRefusal.OVER_LIMIT),
        ):  # fmt: skip
            if total > 0:
                refusal = rules.check_bet(board, {}, key, total)
                assert (refusal and refusal.code) == code
        over_limit = rules.check_bet(board, {key: Bet(maximum, 1)}, key, 5)
        assert over_limit is not None
        assert over_limit.code == CrapsRefusal.OVER_LIMIT
    zero_stake = rules.check_bet(board, {}, KEYS["pass"], 0)
    assert zero_stake is not None
    assert as_clause(rules.describe(zero_stake)) == "0 chips on pass: the minimum is 1"


@pytest.mark.parametrize(
    ("name", "unit"),
    [
        ("pass", 1), ("place 4", 5), ("place 5", 5), ("place 6", 6), ("lose 4", 11), ("lose 5", 8),
        ("lose 6", 5), ("buy 4", 1), ("buy 5", 2), ("buy 6", 5), ("lay 4", 2), ("lay 5", 3),
        ("lay 6", 6), ("next 2", 10), ("next 3", 50), ("yes 5", 100), ("no 3", 100), ("big 6", 1),
    ],
)  # fmt: skip
def test_stake_that_would_not_pay_in_whole_chips_is_refused(name: str, unit: int) -> None:
    for chips in range(max(unit, 20), 220):
        refusal = RULES.check_bet(
            OPENING if name != "put 6" else board_at(6), {}, KEYS[name], chips
        )
        assert (refusal is None) == (chips % unit == 0)
        if refusal:
            below = chips - chips % unit
            assert refusal.values[2:] == (chips, below, below + unit)
            assert as_clause(RULES.describe(refusal)) == (
                f"{chips} chips on {name} will not pay in whole chips; "
                f"make the total {below} or {below + unit}"
            )


def test_odds_that_would_not_pay_in_whole_chips_are_refused() -> None:
    bets = {KEYS["pass"]: Bet(10, 1), KEYS["dont"]: Bet(10, 1)}
    for puck, taken, laid in ((4, 1, 2), (5, 2, 3), (6, 5, 6), (8, 5, 6), (9, 2, 3), (10, 1, 2)):
        for chips in range(1, 31):
            for key, unit in ((KEYS["odds"], taken), (LAY_ODDS, laid)):
                refusal = RULES.check_bet(board_at(puck), bets, key, chips)
                assert (refusal is None) == (chips % unit == 0)


def test_raising_a_bet_checks_that_the_new_total_pays_in_whole_chips() -> None:
    bets = {KEYS["place 6"]: Bet(12, 1)}
    assert RULES.check_bet(OPENING, bets, KEYS["place 6"], 6) is None
    refusal = RULES.check_bet(OPENING, bets, KEYS["place 6"], 5)
    assert refusal is not None
    assert refusal.values == (CrapsBet.PLACE, 6, 17, 12, 18)


@pytest.mark.parametrize(
    ("rounding", "vigs"),
    [(1, (1, 1, 1, 1, 2)), (VIG_NEAREST, (1, 1, 1, 2, 2)), (VIG_UP, (1, 1, 2, 2, 2))],
)
def test_vig_is_five_percent_rounded_by_the_tables_rounding_rule(
    rounding: int, vigs: tuple[int, ...]
) -> None:
    rules = CrapsRules(CrapsParams(vig_rounding=rounding))
    assert tuple(rules.vig(KEYS["buy 4"], chips) for chips in (10, 20, 28, 30, 40)) == vigs
    # The vig of a lay bet is based on its win. On the 4, the stake is twice the win.
    assert tuple(rules.vig(KEYS["lay 4"], 2 * win) for win in (10, 20, 28, 30, 40)) == vigs
    assert rules.vig(KEYS["place 4"], 100) == 0


def test_exact_vig_rule_refuses_stakes_whose_vig_is_not_a_whole_number_of_chips() -> None:
    rules = CrapsRules(CrapsParams(vig_rounding=VIG_EXACT))
    for name, unit in (("buy 4", 20), ("buy 6", 20), ("lay 4", 40), ("lay 5", 30), ("lay 6", 24)):
        accepted = [n for n in range(1, 130) if rules.check_bet(OPENING, {}, KEYS[name], n) is None]
        assert accepted == list(range(unit, 130, unit))


@pytest.mark.parametrize(
    ("bet", "chips", "minimum"),
    [("lay 4", 2, 4), ("buy 4", 1, 3), ("buy 5", 2, 4), ("lay 5", 1, 3)],
)
def test_stake_too_small_for_its_vig_is_refused_with_the_minimum_stake(
    bet: str, chips: int, minimum: int
) -> None:
    refusal = RULES.check_bet(OPENING, {}, KEYS[bet], chips)
    assert refusal is not None
    assert str(minimum) in as_clause(RULES.describe(refusal))
    assert RULES.check_bet(OPENING, {}, KEYS[bet], minimum) is None
    bets = {KEYS[bet]: Bet(2 * minimum, 1)}
    refusal = RULES.check_reduce(OPENING, bets, KEYS[bet], 2 * minimum - chips)
    assert refusal is not None
    assert refusal.values[:3] == (*KEYS[bet], chips)


@pytest.mark.slow
@pytest.mark.parametrize("rounding", range(4))
@pytest.mark.parametrize("minimum", [0, 1, 3, 100])
def test_vig_of_an_accepted_bet_is_below_its_win_and_at_most_a_quarter_of_its_cost(
    rounding: int, minimum: int
) -> None:
    rules = CrapsRules(CrapsParams(vig_rounding=rounding, vig_minimum=minimum, crapless=1))
    for name in ("buy 2", "buy 4", "buy 5", "buy 6", "lay 2", "lay 3", "lay 4", "lay 5", "lay 6"):
        key = KEYS[name]
        acceptance = {n: rules.check_bet(OPENING, {}, key, n) is None for n in range(1, 900)}
        for stake in (stake for stake, is_accepted in acceptance.items() if is_accepted):
            vig = rules.vig(key, stake)
            assert 4 * vig <= stake + vig
            assert vig < gross_win(key, stake)


CONTRACTS = {
    # name: (a board on which the bet can be taken down, a board on which it is a contract)
    "pass": (board_at(0), board_at(6)),
    "muggsy": (board_at(0), board_at(6)),
    "fire": (OPENING, board_at(0)),
    "ride": (OPENING, board_at(6)),
    "replay": (OPENING, board_at(6)),
}
AFTER_ONE_ROLL = RULES.advance(OPENING, 0)[0]


@pytest.mark.parametrize("name", list(CONTRACTS))
def test_contract_bet_can_be_taken_down_only_before_it_is_locked_in(name: str) -> None:
    before, after = CONTRACTS[name]
    bets = {KEYS[name]: Bet(10, 1)}
    assert RULES.check_reduce(before, bets, KEYS[name], 10) is None
    refusal = RULES.check_reduce(after, bets, KEYS[name], 1)
    assert refusal is not None
    assert (
        as_clause(RULES.describe(refusal))
        == f"{name} is a contract bet: it stays up until it is decided"
    )
    assert not RULES.is_contract(before, KEYS[name])


@pytest.mark.parametrize("name", ["small", "tall", "all", "hot", "doubles", "repeat 4"])
def test_side_bets_that_run_until_a_seven_become_contracts_after_the_first_roll(name: str) -> None:
    assert not RULES.is_contract(OPENING, KEYS[name])
    assert RULES.is_contract(AFTER_ONE_ROLL, KEYS[name])
    refusal = RULES.check_bet(AFTER_ONE_ROLL, {}, KEYS[name], 1)
    assert refusal is not None
    assert refusal.code == CrapsRefusal.NEEDS_SEVEN


def test_come_and_put_bets_on_a_number_are_contracts_and_dont_bets_never_are() -> None:
    for name in ("come 6", "put 6", "twice 4"):
        assert RULES.is_contract(board_at(0), KEYS[name])
    for key, kind in ALL_KEYS.items():
        if kind in {
            CrapsBet.DONT_PASS,
            CrapsBet.DONT_COME,
            CrapsBet.PLACE,
            CrapsBet.LAY,
            CrapsBet.HARD,
            CrapsBet.FIELD,
        }:
            assert not RULES.is_contract(board_at(6), key)
    assert not RULES.is_contract(board_at(6), KEYS["come"])
    assert not RULES.is_contract(board_at(6), KEYS["odds"])


def test_reduced_bet_must_still_satisfy_the_unit_the_minimum_and_max_odds() -> None:
    rules = CrapsRules(CrapsParams(number=StakeLimits(12, 600), line=StakeLimits(5, 100)))
    bets: Bets = {
        KEYS["place 6"]: Bet(30, 1), KEYS["dont"]: Bet(10, 1), LAY_ODDS: Bet(60, 1)
    }  # fmt: skip
    board = board_at(4)

    def refusal_code(key: BetKey, amount: int) -> int | None:
        refusal = rules.check_reduce(board, bets, key, amount)
        return None if refusal is None else refusal.code

    assert refusal_code(KEYS["place 6"], 6) is None
    assert refusal_code(KEYS["place 6"], 30) is None
    assert refusal_code(KEYS["place 6"], 5) == CrapsRefusal.NOT_EXACT
    assert refusal_code(KEYS["place 6"], 24) == CrapsRefusal.UNDER_LIMIT
    assert refusal_code(KEYS["place 6"], 31) == CrapsRefusal.EXCEEDS_STAKE
    assert refusal_code(KEYS["place 8"], 1) == CrapsRefusal.NO_BET
    assert refusal_code(KEYS["dont"], 5) == CrapsRefusal.ODDS_TOO_HIGH
    assert refusal_code(KEYS["dont"], 10) is None  # Its odds come down with it.
    assert refusal_code(LAY_ODDS, 1) == CrapsRefusal.NOT_EXACT
    assert refusal_code(LAY_ODDS, 30) is None
    assert rules.dependents(bets, KEYS["dont"]) == (LAY_ODDS,)
    assert rules.dependents(bets, KEYS["place 6"]) == ()
    assert rules.dependents({KEYS["dont"]: Bet(1, 1)}, KEYS["dont"]) == ()


def test_only_odds_place_buy_lay_and_hardway_bets_can_be_called_on_or_off() -> None:
    callable_kinds = {
        CrapsBet.PASS_ODDS, CrapsBet.DONT_PASS_ODDS, CrapsBet.COME_ODDS,
        CrapsBet.DONT_COME_ODDS, CrapsBet.PUT_ODDS,
        CrapsBet.PLACE, CrapsBet.PLACE_LOSE, CrapsBet.BUY, CrapsBet.LAY, CrapsBet.HARD,
    }  # fmt: skip
    as_place = CrapsRules(CrapsParams(big_as_place=1))
    for key, kind in ALL_KEYS.items():
        bets = {key: Bet(30, 1)}
        for working in (0, 1, 2):
            refusal = RULES.check_working(board_at(6), bets, key, working)
            assert (refusal is None) == (kind in callable_kinds)
            refusal = as_place.check_working(board_at(6), bets, key, working)
            assert (refusal is None) == (kind in callable_kinds | {CrapsBet.BIG})
    invalid_call = RULES.check_working(
        board_at(6), {KEYS["place 6"]: Bet(6, 1)}, KEYS["place 6"], 3
    )
    assert invalid_call is not None
    assert invalid_call.code == CrapsRefusal.NO_SUCH_CALL
    missing = RULES.check_working(board_at(6), {}, KEYS["place 6"], 1)
    assert missing is not None
    assert missing.code == CrapsRefusal.NO_BET


def test_shooter_needs_a_minimum_line_bet_only_on_the_come_out() -> None:
    rules = CrapsRules(CrapsParams(line=StakeLimits(5, 100)))
    for name in ("pass", "dont"):
        assert rules.may_shoot(board_at(0), {KEYS[name]: Bet(5, 1)})
        assert not rules.may_shoot(board_at(0), {KEYS[name]: Bet(4, 1)})
    assert not rules.may_shoot(board_at(0), {KEYS["field"]: Bet(50, 1)})
    assert not rules.may_shoot(board_at(0), {})
    assert rules.may_shoot(board_at(6), {})


def test_dice_can_be_passed_only_before_a_come_out() -> None:
    assert RULES.may_pass_dice(board_at(0))
    assert not RULES.may_pass_dice(board_at(6))


def test_new_shooter_only_option_refuses_the_small_bet_after_a_come_out_seven() -> None:
    rules = CrapsRules(CrapsParams(new_shooter_only=1))
    come_out_seven = RULES.advance(OPENING, RULES.outcome_names.index("3-4"))[0]
    assert RULES.check_bet(come_out_seven, {}, KEYS["small"], 1) is None
    refusal = rules.check_bet(come_out_seven, {}, KEYS["small"], 1)
    assert refusal is not None
    assert refusal.code == CrapsRefusal.NEEDS_NEW_HAND
    assert rules.check_bet(OPENING, {}, KEYS["small"], 1) is None


def test_kinds_of_bet_that_the_table_disabled_and_their_odds_are_refused() -> None:
    rules = CrapsRules(CrapsParams(closed=(CrapsBet.COME, CrapsBet.FIRE)))
    for name in ("come", "odds 6", "fire"):
        refusal = rules.check_bet(board_at(6), {KEYS["come 6"]: Bet(10, 1)}, KEYS[name], 10)
        assert refusal is not None
        assert refusal.code == CrapsRefusal.NOT_OFFERED
    assert rules.check_bet(board_at(6), {}, KEYS["dontcome"], 10) is None


def test_bet_names_limit_classes_and_refusal_code_range_are_consistent() -> None:
    assert KIND_NAMES.keys() == {kind.value for kind in CrapsBet}
    assert len(set(KIND_NAMES.values())) == len(KIND_NAMES)
    params = CrapsParams()
    assert all(isinstance(params.limits(limit_class), StakeLimits) for limit_class in LimitClass)
    assert all(100 <= code < 200 for code in CrapsRefusal)
