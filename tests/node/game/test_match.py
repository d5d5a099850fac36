"""A match has a number of hands, and stakes that rise with each (R33, PROTOCOL 12.4)."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.game import operations as op
from node.game.craps.bets import CrapsBet
from node.game.craps.dice import SUMS, outcome_of
from node.game.craps.match import STAKE_FACTORS, rules_in_hand
from node.game.craps.option_format import read_kinds
from node.game.craps.params import CrapsParams
from node.game.craps.refusals import CrapsRefusal
from node.game.felt import nearest_amount
from node.game.game_clock import GameClock
from node.game.options import StakeLimits
from node.game.params import CHIPS_MAX, GUESTS_MAX, HANDS_MAX, GameParams, encode_params
from node.game.receipts import ReceiptCode
from node.game.registry import (
    CRAPS,
    GAMES,
    SICBO,
    encode_choice,
    valid_rules,
    validate_offered_params,
    validate_params,
)
from node.game.rules import BetKey
from node.game.session import CROWD_MS_MAX
from node.game.state import GameState
from tests.node.game.real_games import MATCH
from tests.node.game.tables import GameHarness, seed_for, sitting_out

PASS, FIELD, BUY, LAY = CrapsBet.PASS, CrapsBet.FIELD, CrapsBet.BUY, CrapsBet.LAY
FOUR, FIVE, SEVEN = outcome_of(1, 3), outcome_of(2, 3), outcome_of(3, 4)
OFF = 2


def start(hands_played: int = 0, betting_min_ms: int = 0, **changes: Any) -> GameHarness:
    params = replace(MATCH, betting_min_ms=betting_min_ms, **changes)
    game = GameHarness(2, params, GAMES)
    game.state.clock = GameClock(hands=hands_played)
    return game.open_session(0, 1, game=CRAPS)


def hand(game: GameHarness) -> int:
    return game.state.clock.hand(game.state.params)


def is_over(game: GameHarness) -> bool:
    return game.state.clock.is_over(game.state.params)


def lose_hand(game: GameHarness, chips: int) -> None:
    game.bet(0, PASS, chips)
    game.roll(FOUR)
    game.roll(SEVEN)


def watch(game: GameHarness, outcome: int, ms: int) -> None:
    """Let the clock roll, which it must do after exactly `ms`."""
    assert game.expect_refusal(0, op.Tick(0), ms=ms - 1).code == ReceiptCode.NOT_DUE
    game.expect_ok((0, op.Tick(0)), ms=1)
    game.run_block(outcomes=[(0, outcome)])


def before_quick_roll() -> GameHarness:
    game = start(betting_min_ms=15_000)
    game.bet(0, PASS, 10)
    game.roll(FOUR, ms=15_000)
    return game


def test_dice_go_round_whoever_bets() -> None:
    game = start()
    for shooter, stake in (0, 10), (1, 20), (0, 40):
        assert game.state.shooter(0) == shooter
        game.bet(1 - shooter, PASS, stake)
        assert game.roll(FOUR).shooter == game.roll(SEVEN).shooter == (shooter,)


def test_shooter_who_missed_a_roll_does_not_take_the_dice_back_by_betting() -> None:
    game = start()
    game.bet(1, PASS, 10)
    watch(game, SEVEN, 30_000)
    assert game.state.shooter(0) == 1
    game.bet(0, PASS, 10)
    assert game.state.shooter(0) == 1


@pytest.mark.parametrize("handover", [(op.PassDice(0),), (op.Leave(0), op.Sit(0))])
def test_player_who_gets_the_dice_at_the_last_moment_keeps_them(
    handover: tuple[op.Operation, ...],
) -> None:
    game = start(betting_min_ms=15_000)
    game.bet(1, PASS, 10)
    game.expect_ok(*((0, operation) for operation in handover), ms=29_900)
    watch(game, FOUR, 100)
    assert (sitting_out(game), game.state.shooter(0)) == ([], 1)


def test_absent_shooter_passes_the_dice_unless_betting_has_closed() -> None:
    betting, closed = start(), start()
    for game in betting, closed:
        game.bet(1, PASS, 10)
        game.roll(FOUR)
    closed.expect_ok((0, op.Roll(0)))
    for game in betting, closed:
        game.state.sit_out(0)
    assert (betting.state.shooter(0), closed.state.shooter(0)) == (1, 0)


def test_bet_does_not_take_the_dice_after_everybody_has_sat_out() -> None:
    game = start()
    game.bet(1, PASS, 10)
    game.roll(FOUR)
    for player in 1, 0:
        game.state.sit_out(player)
    watch(game, FIVE, 8_000)
    assert (sitting_out(game), game.state.shooter(0)) == ([0, 1], 0)
    game.bet(1, FIELD, 10)
    assert game.state.shooter(0) == 0


@pytest.mark.parametrize(
    ("hands", "windows_ms"),
    [(5, [8_000, 8_000, 30_000]), (1, [30_000, 8_000, 30_000]), (0, [30_000] * 3)],
)
def test_match_is_quick_while_a_point_is_on_except_as_the_finale_opens(
    hands: int, windows_ms: list[int]
) -> None:
    game = start(hands=hands)
    game.bet(0, PASS, 10)
    for outcome, ms in zip((FOUR, FIVE, FOUR), windows_ms, strict=True):
        game.roll(outcome)
        assert game.session().window_ms(game.state.params) == ms


@pytest.mark.parametrize("first", [op.PlaceBet(0, FIELD, 0, 10), op.Ready(0, op.STAY_READY)])
def test_countdown_is_fixed_and_a_bet_at_its_end_counts(first: op.Operation) -> None:
    game = before_quick_roll()
    game.expect_ok((1, first), ms=0)
    assert game.expect_refusal(0, op.Roll(0), ms=4_999).values == (1,)
    game.expect_ok((1, op.PlaceBet(0, BUY, 4, 10)), (0, op.Roll(0)), ms=1)
    game.run_block(outcomes=[(0, FOUR)])
    assert [row.profit for row in game.results[-1].bets if row.kind == BUY] == [20]


@pytest.mark.parametrize(
    "operations",
    [
        (op.TakeDown(0, CrapsBet.DONT_PASS, 0),),
        (op.TakeDown(0, CrapsBet.DONT_PASS, 0), op.PlaceBet(0, FIELD, 0, 10)),
        (op.Leave(0),),
    ],
)
@pytest.mark.parametrize(("rolls", "window_ms"), [((FOUR,), 30_000), ((FOUR, FIVE), 8_000)])
def test_removing_the_only_bet_does_not_put_off_a_roll_for_the_point(
    operations: tuple[op.Operation, ...], rolls: tuple[int, ...], window_ms: int
) -> None:
    game = start(hands=1)
    game.bet(1, CrapsBet.DONT_PASS, 10)
    for outcome in rolls:
        game.roll(outcome)
    game.expect_ok(*((1, operation) for operation in operations), ms=4_000)
    assert game.state.due() == (game.state.time_ms + window_ms - 4_000, 0)
    watch(game, FIVE, window_ms - 4_000)
    watch(game, SEVEN, 8_000)
    assert (is_over(game), game.state.due()) == (True, None)


def test_watching_a_bet_costs_neither_the_seat_nor_the_next_turn() -> None:
    game = start(betting_min_ms=15_000)
    game.bet(1, PASS, 10)
    game.roll(FOUR, ms=15_000)
    for _ in range(MATCH.absent_ms // 8_000 + 1):
        watch(game, FIVE, 8_000)
    watch(game, SEVEN, 8_000)
    assert (sitting_out(game), game.state.seated_in(1), game.state.shooter(0)) == ([], 0, 1)
    assert game.state.due() is None, "without a new bet, the dice rest"


@pytest.mark.parametrize(("bettor", "idle"), [(0, 1), (1, 0)])
def test_only_a_player_without_a_bet_sits_out_in_the_finale(bettor: int, idle: int) -> None:
    game = start(hands=1)
    game.expect_ok((bettor, op.PlaceBet(0, PASS, 0, 10)), (idle, op.Ready(0)))
    game.roll(FOUR)
    watch(game, FIVE, 30_000)
    assert (sitting_out(game), game.state.shooter(0)) == ([idle], bettor)


def test_finale_that_nobody_attends_pauses() -> None:
    game = start(hands=1)
    game.bet(0, PASS, 10)
    for outcome in FOUR, FIVE:
        watch(game, outcome, 30_000)
    assert game.state.pause.is_paused


def test_match_offers_its_cards_whatever_the_options_of_an_older_version_say() -> None:
    options = CrapsParams(
        closed=tuple(map(int, read_kinds("advanced"))), buy_numbers=(), vig_rounding=0
    )
    game = start(rules=encode_choice(CRAPS, options))
    for outcome, expected in (FOUR, ["pass", "dont", "field"]), (FIVE, ["buy 4", "lay 4", "field"]):
        rules, board = rules_in_hand(valid_rules(game.state.params), 1), game.session().board
        is_open = [key for key in rules.bet_keys if not rules.check_bet(board, {}, key, 6)]
        assert sorted(map(rules.bet_name, is_open)) == sorted(expected)
        game.bet(0, FIELD, 6)
        game.roll(outcome)


@pytest.mark.parametrize(("outcome", "nets"), [(FIVE, [45, -30]), (SEVEN, [-30, 20])])
def test_bets_on_the_target_pay_true_odds_and_come_down(outcome: int, nets: list[int]) -> None:
    game = start()
    game.bet(0, FIELD, 10)
    game.roll(FIVE)
    before = [account.chips for account in game.state.accounts]
    assert game.expect_refusal(0, op.PlaceBet(0, BUY, 6, 30)).code == CrapsRefusal.NOT_THE_POINT
    game.expect_ok((0, op.PlaceBet(0, BUY, 5, 30)), (1, op.PlaceBet(0, LAY, 5, 30)))
    assert game.expect_refusal(0, op.Working(0, BUY, 5, OFF)).code == CrapsRefusal.NOT_CALLABLE
    game.state = GameState.from_leaves(game.state.params, game.state.leaves())
    game.roll(outcome)
    assert [a.chips - chips for a, chips in zip(game.state.accounts, before, strict=True)] == nets
    assert game.session().layout == 0


@pytest.mark.parametrize("outcome", [FOUR, SEVEN])
def test_only_the_last_hand_ends_with_its_first_point(outcome: int) -> None:
    game = start(hands_played=3)
    for ending, rolls in ((), (FOUR,)), ((), (SEVEN,)), ((4, 7), (FIVE, outcome)):
        game.bet(0, FIELD, 100)
        game.roll(SEVEN)
        game.bet(0, PASS, 100)
        assert game.state.ending_totals(game.session()) == ()
        game.roll(FOUR)
        for each in rolls:
            assert (game.state.ending_totals(game.session()), is_over(game)) == (ending, False)
            game.roll(each)
    assert is_over(game)


def test_bets_are_one_to_three_stakes_until_the_last_seven_out() -> None:
    game = start()
    for number, stake in enumerate((10, 20, 40, 60, 100), 1):
        assert (hand(game), is_over(game)) == (number, False)
        for chips, limit in (stake - 1, stake), (3 * stake + 1, 3 * stake):
            assert game.expect_refusal(1, op.PlaceBet(0, FIELD, 0, chips)).values[3] == limit
        game.bet(1, FIELD, 3 * stake)
        lose_hand(game, stake)
    assert (hand(game), is_over(game)) == (5, True)


@pytest.mark.parametrize("accomplice", [op.Leave(0), op.Ready(0), op.Ready(0, op.STAY_READY)])
def test_only_the_first_roll_waits_for_players_without_a_seat(accomplice: op.Operation) -> None:
    game = start(betting_min_ms=15_000, hands_played=2)
    game.expect_ok((0, op.PlaceBet(0, PASS, 0, 40)), (1, accomplice))
    assert game.run_block((0, op.Roll(0)), ms=14_999)[0].code == ReceiptCode.TOO_EARLY
    game.roll(FOUR, ms=1)
    game.roll(SEVEN, ms=1)


def test_combining_and_reducing_do_not_evade_the_limits() -> None:
    game = start(hands_played=2)
    game.bet(0, PASS, 120)
    game.bet(0, FIELD, 40)
    assert game.expect_refusal(0, op.Reduce(0, FIELD, 0, 1)).code == CrapsRefusal.UNDER_LIMIT
    twice = op.PlaceBets(0, ((FIELD, 0, 41), (FIELD, 0, 40)))
    assert game.expect_refusal(0, twice).code == CrapsRefusal.OVER_LIMIT
    game.roll(FOUR)
    assert game.expect_refusal(0, op.PlaceBet(0, BUY, 4, 121)).code == CrapsRefusal.OVER_LIMIT


def test_longest_match_stays_within_the_table_maximum() -> None:
    assert len(STAKE_FACTORS) == HANDS_MAX
    game = start(hands=HANDS_MAX, hands_played=HANDS_MAX - 1)
    game.bet(0, FIELD, 400)
    assert game.expect_refusal(0, op.PlaceBet(0, FIELD, 0, 101)).values[3] == 500


@pytest.mark.parametrize("maximum", [10, 100, 500])
def test_bets_on_the_target_stay_open_when_the_stake_is_the_maximum(
    maximum: int,
) -> None:
    options = CrapsParams(number=StakeLimits(maximum, maximum))
    rules = rules_in_hand(valid_rules(GameParams(rules=encode_choice(CRAPS, options))), 1)
    for point in options.points:
        board, _ = rules.advance(rules.opening_board(), SUMS.index(point))
        for kind in BUY, LAY:
            assert maximum - 6 < nearest_amount(rules, board, {}, BetKey(kind, point), CHIPS_MAX)


def test_house_edge_of_a_match_is_checked_for_the_bets_that_it_offers() -> None:
    options = CrapsParams(closed=(FIELD.value,), field_12=100)
    params = replace(MATCH, rules=encode_choice(CRAPS, options))
    assert (validate_offered_params(encode_params(params)) or "").startswith("field at ")


def test_offer_of_a_match_of_sic_bo_does_not_crash_the_check_of_the_house_edge() -> None:
    params = replace(MATCH, rules=encode_choice(SICBO), rake_bp=1)
    assert validate_offered_params(encode_params(params)) is None


def test_only_a_seven_out_changes_the_hand() -> None:
    game = start()
    lose_hand(game, 10)
    game.bet(1, PASS, 20)
    game.roll(SEVEN)
    game.expect_ok((1, op.PassDice(0)), (0, op.Leave(0)), (1, op.Leave(0)), (0, op.Finish(0)))
    assert game.expect_refusal(0, op.CreateSession(SICBO)).code == ReceiptCode.NO_GAME
    game.open_session(1, game=CRAPS)
    assert hand(game) == 2
    assert game.expect_refusal(1, op.PlaceBet(0, PASS, 0, 10)).code == CrapsRefusal.UNDER_LIMIT


def test_any_bet_moves_the_match_on_although_another_player_stalls() -> None:
    game = start(hands=1)
    for outcome in FOUR, SEVEN:
        game.bet(1, FIELD, 10)
        stalling = (0, op.PlaceBet(0, FIELD, 0, 10)), (0, op.TakeDown(0, FIELD, 0))
        game.expect_ok(*stalling, (1, op.Tick(0)), ms=MATCH.betting_max_ms)
        game.run_block(outcomes=[(0, outcome)])
    assert is_over(game)


@pytest.mark.parametrize(("lost", "code"), [(60, ReceiptCode.NO_REBUYS_LEFT), (61, 0)])
def test_player_below_the_stake_may_rebuy_beyond_the_limit(lost: int, code: int) -> None:
    game = start(hands_played=3, buy_in=160, rebuys_max=0)
    lose_hand(game, lost)
    assert game.run_block((0, op.Rebuy()))[0].code == code


@pytest.mark.slow
def test_bank_covers_a_full_table_with_every_bet_at_the_last_maximum() -> None:
    params = replace(MATCH, betting_min_ms=0)
    state = GameState.genesis(params, GUESTS_MAX, stacks=[10_000] * GUESTS_MAX)
    state.clock = GameClock(hands=4)

    def everyone(*operations: op.Operation) -> None:
        assert not any(state.apply(p, o, 0).code for p in range(GUESTS_MAX) for o in operations)

    state.begin_block(1, 1, can_close=True)
    everyone(op.Sit(0), op.PlaceBet(0, PASS, 0, 300))
    for second in range(1, CROWD_MS_MAX // 1_000 + 1):  # Nobody can hasten a match's first roll.
        state.end_block()
        state.begin_block(1 + second, 1 + 1_000 * second, can_close=True)
    assert state.apply(0, op.Roll(0), 0).code == 0
    state.end_block()
    state.settle(0, seed_for(state, 0, FOUR))
    everyone(op.PlaceBet(0, BUY, 4, 300), op.PlaceBet(0, FIELD, 0, 300))


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"minutes": 30}, "cannot also last 30 minutes"),
        ({"max_sessions": 2}, "one set of dice, not 2"),
        ({"rules": encode_choice(SICBO)}, "play craps"),
        ({"rules": b"\xff"}, "invalid game choice"),
        ({"buy_in": 99}, "stake of 100 is above the buy-in of 99"),
    ],
)
def test_impossible_match_is_refused(changes: dict[str, Any], problem: str) -> None:
    assert problem in str(validate_params(replace(MATCH, **changes), 1))
