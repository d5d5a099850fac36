"""Property-based tests of the craps rules: chip conservation, exposure, board projection."""

from itertools import pairwise
from random import Random

import pytest
from hypothesis import given, settings, strategies as st

from consensus.encoding import decode_as, encode
from node.game.craps.bets import ALL_KEYS, CrapsBet, bet_key
from node.game.craps.board import OPENING, ROLLS, TIMES_ROLLED, board_caps, project_board
from node.game.craps.dice import PAIRS, SUMS
from node.game.craps.params import CrapsParams
from node.game.craps.resolution import prizes
from node.game.craps.rules import CrapsRules
from node.game.rules import Bet, BetKey, Board, Settlement
from tests.node.game.craps.table import distributed_chips

RULE_VARIANTS = tuple(
    CrapsRules(params)
    for params in (
        CrapsParams(),
        CrapsParams(vig_on_win=1, vig_rounding=3, bar=2, field_12=3,
                    put_numbers=(4, 5, 6, 8, 9, 10)),
        CrapsParams(crapless=1, odds_round_up=1, buy_numbers=(2, 3, 4, 10, 11, 12),
                    lay_numbers=(2,)),
        CrapsParams(hard_off_come_out=1, lay_off_come_out=1, big_as_place=1, vig_rounding=2),
    )
)  # fmt: skip
KEYS = list(ALL_KEYS)
OUTCOMES = range(len(PAIRS))
outcomes = st.sampled_from(OUTCOMES)
# The maximum of each board entry: point, hand started, line wins, points made, rolls, doubles and
# times rolled.
BOARD_MAX = (12, 1, 10, *[3] * 6, 30, 63, 2, 3, 4, 5, 6, 6, 5, 4, 3, 2)


@st.composite
def hands(draw: st.DrawFn) -> tuple[CrapsRules, Board, dict[BetKey, Bet]]:
    """Draw a set of rules, a reachable board, and the bets that are up on that board."""
    rules = draw(st.sampled_from(RULE_VARIANTS))
    # Hypothesis would take longer to draw each choice than the tests take to check the hand.
    rng = Random(draw(st.integers(0, 2**32)))
    board, bets = rules.opening_board(), dict[BetKey, Bet]()
    for _ in range(draw(st.integers(0, 12))):
        add_bets(rng, rules, board, bets)
        outcome = rng.choice(OUTCOMES)
        for row in rules.settle(board, bets, outcome):
            apply(bets, row)
        board, _ = rules.advance(board, outcome)
    add_bets(rng, rules, board, bets)
    return rules, board, bets


def add_bets(rng: Random, rules: CrapsRules, board: Board, bets: dict[BetKey, Bet]) -> None:
    """Add some bets to `bets`, and call some on or off."""
    for key in rng.choices(KEYS, k=rng.randint(0, 8)):
        amount = rng.choice((1, 2, 5, 6, 10, 12, 20, 22, 30, 40, 60, 100))
        if rules.check_bet(board, bets, key, amount) is None:
            bet = bets.get(key, Bet(0, 1))
            stake = bet.stake + amount
            bets[key] = Bet(stake, 1, bet.working, rules.vig(key, stake))
    for key, bet in bets.items():
        working = rng.choice((0, 0, 1, 2))
        if rules.check_working(board, bets, key, working) is None:
            bets[key] = Bet(bet.stake, bet.id, working, bet.vig)


def apply(bets: dict[BetKey, Bet], row: Settlement) -> None:
    bet = bets.pop(row.before)
    if row.left:
        assert row.key not in bets
        bets[row.key] = Bet(row.left, bet.id, bet.working, row.left_vig)


def full_prize(rules: CrapsRules, board: Board, key: BetKey, stake: int) -> int:
    """Return the most that a bet can still win, according to its list of payouts."""
    return max(odds.profit(stake) for _, odds in prizes(rules.params, key, board[0]))


def bank_cost(rules: CrapsRules, board: Board, bets: dict[BetKey, Bet], outcome: int) -> int:
    """Return an outcome's cost to the bank: payouts - lost stakes + prizes still possible."""
    total, next_board = 0, rules.advance(board, outcome)[0]
    undecided = dict(bets)
    for row in rules.settle(board, bets, outcome):
        total += row.profit - row.lost
        del undecided[row.before]
        if row.left and not row.profit:
            total += full_prize(rules, next_board, row.key, row.left)
    return total + sum(
        full_prize(rules, next_board, key, bet.stake) for key, bet in undecided.items()
    )


def total_exposure(rules: CrapsRules, board: Board, bets: dict[BetKey, Bet]) -> list[int]:
    """Return the exposure of `bets` for each outcome, summed as a session sums it."""
    total = [0] * len(OUTCOMES)
    for key, bet in bets.items():
        exposure = rules.exposure(board, key, bet.working)
        unit, per_unit = exposure.unit, exposure.per_unit
        assert bet.stake % unit == 0
        total = [
            subtotal + bet.stake // unit * unit_cost
            for subtotal, unit_cost in zip(total, per_unit, strict=True)
        ]
    return total


@pytest.mark.slow
@given(hands())
def test_computed_bank_exposure_equals_the_banks_actual_cost_for_each_outcome(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]],
) -> None:
    rules, board, bets = hand
    assert total_exposure(rules, board, bets) == [
        bank_cost(rules, board, bets, o) for o in OUTCOMES
    ]


@pytest.mark.slow
@given(hands())
def test_bank_exposure_to_a_bet_never_exceeds_its_maximum_prize(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]],
) -> None:
    rules, board, bets = hand
    for key, bet in bets.items():
        exposure = rules.exposure(board, key, bet.working)
        units = bet.stake // exposure.unit
        assert max(exposure.per_unit) * units <= rules.prize(key, bet.stake)


def test_prize_of_a_bet_is_its_highest_possible_payout() -> None:
    rules = CrapsRules(CrapsParams())
    assert rules.prize(bet_key(CrapsBet.PASS), 10) == 10
    assert rules.prize(bet_key(CrapsBet.PASS_ODDS), 10) == 20  # With a point of 4 or 10.
    assert rules.prize(bet_key(CrapsBet.PLACE, 6), 12) == 14
    assert rules.prize(bet_key(CrapsBet.DONT_PASS_ODDS), 10) == 9  # 5:6, rounded up.
    assert rules.prize(bet_key(CrapsBet.FIELD), 5) == 10
    assert rules.prize(bet_key(CrapsBet.FIRE), 1) == 999


@pytest.mark.slow
@given(hands(), outcomes)
def test_every_settlement_conserves_chips(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]], outcome: int
) -> None:
    rules, board, bets = hand
    rows = rules.settle(board, bets, outcome)
    assert len({row.before for row in rows}) == len(rows)
    for row in rows:
        bet = bets[row.before]
        assert bet.stake + bet.vig + row.profit == distributed_chips(row)
        assert min(row.lost, row.profit, row.vig, row.returned, row.left, row.left_vig) >= 0
        assert row.left in {0, bet.stake}


@pytest.mark.slow
@given(hands(), outcomes)
def test_bank_that_covered_the_worst_case_still_covers_undecided_bets_after_a_roll(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]], outcome: int
) -> None:
    """Bets that win and stay up count as new bets, so they are left out."""
    rules, board, bets = hand
    bank = max(0, *total_exposure(rules, board, bets))
    for row in rules.settle(board, bets, outcome):
        bank += row.lost + row.vig - row.profit
        apply(bets, row)
        if row.left and row.profit:
            del bets[row.key]
    assert bank >= 0
    board, _ = rules.advance(board, outcome)
    assert bank >= max(0, *total_exposure(rules, board, bets))


@pytest.mark.slow
@given(hands(), st.sampled_from(KEYS), st.integers(1, 200))
def test_accepted_bet_can_be_taken_down_at_once_unless_it_is_a_contract_bet(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]], key: BetKey, amount: int
) -> None:
    rules, board, bets = hand
    if rules.check_bet(board, bets, key, amount) is not None:
        return
    stake = bets[key].stake + amount if key in bets else amount
    with_bet = {**bets, key: Bet(stake, 1, 0, rules.vig(key, stake))}
    refusal = rules.check_reduce(board, with_bet, key, stake)
    assert (refusal is None) == (not rules.is_contract(board, key))


@pytest.mark.slow
@given(hands(), st.sampled_from(KEYS), st.lists(outcomes, min_size=1, max_size=20))
def test_bet_settles_the_same_when_game_state_is_reduced_to_the_parts_that_it_uses(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]], key: BetKey, rolls: list[int]
) -> None:
    rules, board, _ = hand
    if not rules.params.allows(key) or (key.number == 0 and key.kind in {5, 6} and not board[0]):
        return
    caps = board_caps(key)
    projected = project_board(board, caps)
    bets, projected_bets = {key: Bet(6600, 1)}, {key: Bet(6600, 1)}
    # A new instance has no settlements cached from the full board.
    uncached_rules = CrapsRules(rules.options)
    for outcome in rolls:
        rows = rules.settle(board, bets, outcome)
        assert rows == uncached_rules.settle(projected, projected_bets, outcome)
        for row in rows:
            apply(bets, row)
            apply(projected_bets, row)
        board = rules.advance(board, outcome)[0]
        projected = project_board(rules.advance(projected, outcome)[0], caps)
        assert projected == project_board(board, caps)


def test_game_state_counters_saturate_at_the_highest_value_that_any_bet_uses() -> None:
    for rules in RULE_VARIANTS:
        board = rules.opening_board()
        for outcome in [o for o in OUTCOMES if SUMS[o] != 7] * 10:
            board, _ = rules.advance(board, outcome)
            assert all(
                0 <= value <= maximum for value, maximum in zip(board, BOARD_MAX, strict=True)
            )


@given(st.sampled_from(RULE_VARIANTS), st.lists(outcomes, max_size=60))
def test_game_state_is_encodable_and_its_hand_counters_never_decrease_within_a_hand(
    rules: CrapsRules, rolls: list[int]
) -> None:
    boards = [rules.opening_board()]
    for outcome in rolls:
        board, ended = rules.advance(boards[-1], outcome)
        assert decode_as(encode(board), tuple[int, ...]) == board
        assert ended == (board == OPENING)
        boards.append(board)
    for before, after in pairwise(boards):
        if after != OPENING:
            assert all(a <= b for a, b in zip(before[2:9], after[2:9], strict=True))


@given(st.binary(min_size=32, max_size=32))
@settings(max_examples=200)
def test_any_seed_deterministically_gives_an_outcome_that_matches_its_dice(seed: bytes) -> None:
    rules = RULE_VARIANTS[0]
    outcome, (first, second) = rules.outcome(seed)
    assert PAIRS[outcome] == tuple(sorted((first, second)))
    assert rules.outcome(seed) == (outcome, (first, second))


@pytest.mark.slow
@settings(max_examples=60)
@given(hands(), outcomes)
def test_settlements_cached_from_earlier_rolls_match_uncached_settlements(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]], outcome: int
) -> None:
    rules, board, bets = hand
    bets_by_call = [
        {key: Bet(bet.stake, bet.id, working, bet.vig) for key, bet in bets.items()}
        for working in range(3)
    ]
    uncached = [
        CrapsRules(rules.options).settle(board, variant, outcome) for variant in bets_by_call
    ]
    for working in (0, 1, 2, 1, 0):
        assert rules.settle(board, bets_by_call[working], outcome) == uncached[working]


def test_side_bets_settle_by_the_history_of_the_hand_and_not_only_by_the_point() -> None:
    rules = CrapsRules(CrapsParams())
    long_hand = list(OPENING)
    long_hand[ROLLS], long_hand[TIMES_ROLLED.start : TIMES_ROLLED.start + 4] = (
        30,
        (1, 1, 1, 1),
    )  # 2, 3, 4 and 5 have been rolled.
    small, hot = bet_key(CrapsBet.SMALL), bet_key(CrapsBet.HOT_ROLLER)
    assert rules.settle(OPENING, {small: Bet(10, 1)}, SUMS.index(6)) == ()
    assert rules.settle(tuple(long_hand), {small: Bet(10, 1)}, SUMS.index(6))[0].profit > 0
    assert rules.settle(OPENING, {hot: Bet(10, 1)}, SUMS.index(7))[0].lost == 10
    assert rules.settle(tuple(long_hand), {hot: Bet(10, 1)}, SUMS.index(7))[0].profit > 0


@pytest.mark.slow
@given(hands())
def test_every_reachable_position_is_valid(
    hand: tuple[CrapsRules, Board, dict[BetKey, Bet]],
) -> None:
    rules, board, bets = hand
    assert rules.is_valid(board, bets)


@pytest.mark.slow
@given(
    st.sampled_from(RULE_VARIANTS),
    st.tuples(st.sampled_from((0, 2, 4, 6, 9)), *(st.integers(0, top) for top in BOARD_MAX[1:])),
    st.lists(st.tuples(st.sampled_from(KEYS), st.integers(0, 60), st.integers(0, 2)), max_size=20),
)
def test_every_valid_position_can_be_settled_even_if_it_is_unreachable(
    rules: CrapsRules, board: Board, stakes: list[tuple[BetKey, int, int]]
) -> None:
    for key, stake, working in stakes:
        for bets in ({key: Bet(stake, 1, working, vig)} for vig in range(4)):
            for outcome in OUTCOMES if rules.is_valid(board, bets) else ():
                rules.settle(board, bets, outcome)


@pytest.mark.parametrize(
    ("board", "bets"),
    [
        ((), {}),
        ((7, *OPENING[1:]), {}),
        ((0, 1, 11, *OPENING[3:]), {}),
        (OPENING, {bet_key(CrapsBet.PLACE, 2): Bet(60, 1)}),
        (OPENING, {bet_key(CrapsBet.PASS_ODDS): Bet(60, 1)}),
        (OPENING, {bet_key(CrapsBet.PLACE, 6): Bet(7, 1)}),
        (OPENING, {bet_key(CrapsBet.BUY, 4): Bet(20, 1, vig=99)}),
    ],
)
def test_position_that_the_rules_cannot_settle_is_invalid(
    board: Board, bets: dict[BetKey, Bet]
) -> None:
    assert not RULE_VARIANTS[0].is_valid(board, bets)
