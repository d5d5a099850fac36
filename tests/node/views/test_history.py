"""A game's history, and the charts that a report makes of it."""

import msgspec
from msgspec.structs import replace

from node.game.craps.bets import CrapsBet
from node.game.operations import Rebuy
from node.game.receipts import BlockResult, RollResult
from node.game.registry import CRAPS
from node.results.game_report import Award, DiceTotal, GameCharts, build_game_report
from node.results.report import build_report
from node.views.history import SAMPLES_MAX, GameHistory, Hand
from tests.node.game.real_games import craps_game, outcome_of
from tests.node.game.tables import GameHarness
from tests.node.replica.memberships import make_member
from tests.node.results.summaries import result_of


def block_of(height: int, *rolls: RollResult) -> BlockResult:
    return BlockResult(height, height * 1_000, (), rolls, ())


def roll(game: GameHarness, history: GameHistory, low: int, high: int) -> None:
    result = game.roll(outcome_of(game, low, high))
    history.add(block_of(history.height + 1, result), game.state)


def charts_of(history: GameHistory, height: int, **nets: int) -> GameCharts:
    standings = build_report([], result_of("friday", nets, height=height))
    charts = build_game_report(standings, lambda _chain_id: history.copy()).charts
    assert charts is not None
    return charts


def winning_roll() -> RollResult:
    """Return a come-out 7 on which the player in slot 0 wins 10 chips."""
    game = craps_game().open_session(0, game=CRAPS)
    game.bet(0, CrapsBet.PASS, 10)
    return game.roll(outcome_of(game, 3, 4))


def test_longest_hand_counts_the_rolls_and_points_up_to_the_seven_out() -> None:
    game, history = craps_game().open_session(0, 1, game=CRAPS), GameHistory()
    for shooter, rounds in enumerate(([[(2, 2), (3, 4)]], [[(3, 3), (1, 5)], [(4, 5), (3, 4)]])):
        for rolls in rounds:
            game.bet(shooter, CrapsBet.PASS, 10)
            for dice in rolls:
                roll(game, history, *dice)
    game.bet(1, CrapsBet.PASS, 10)  # The same shooter begins another hand.
    roll(game, history, 5, 6)
    charts = charts_of(history, 7, anna=-10, bob=10)
    # Bob, in slot 1, has the first row of the standings.
    assert charts.longest_hand == Hand(shooter=0, start=2, end=6, rolls=4, points=1)
    assert charts.bankrolls == ((0, 0, 0, 0, 10, 10, 0, 10), (0, 0, -10, -10, -10, -10, -10, -10))
    assert (charts.gaps, charts.dice[5]) == ((), DiceTotal(total=7, count=2, expected=7 / 6))


def test_restored_seat_goes_on_with_its_hand_its_result_and_its_rebuys() -> None:
    game, history = craps_game().open_session(0, game=CRAPS), GameHistory()
    members = [make_member(name) for name in ("a", "b", "c")]
    members.append(replace(members[0], replaces=(0,)))
    game.bet(0, CrapsBet.PASS, 10)
    roll(game, history, 1, 2)
    game.expect_ok((0, Rebuy()))
    game.bet(0, CrapsBet.PASS, 10)
    roll(game, history, 2, 2)
    game.state = game.state.fork()
    game.state.hand_over(0)
    history.add(block_of(3, game.roll(outcome_of(game, 1, 3))), game.state, members)
    assert history.longest == Hand(shooter=0, start=0, end=3, rolls=3, points=1)
    assert (history.samples[-1], history.rebuys) == ((-10, 0, 0, 10), [(0, 1)])


def test_bankroll_does_not_count_a_rebuy_as_a_win() -> None:
    game = craps_game().open_session(0, game=CRAPS)
    history = GameHistory()
    for _ in range(2):
        game.bet(0, CrapsBet.PASS, 10)
        roll(game, history, 1, 2)
        game.expect_ok((0, Rebuy()))
    assert (history.samples, history.rebuys) == ([(-10, 0, 0), (-20, 0, 0)], [(0, 1)])


def test_history_of_ten_thousand_rolls_is_small_and_exact_at_each_sample() -> None:
    history, win = GameHistory(), winning_roll()
    for height in range(1, 10_001):
        history.add(block_of(height, win))
    history.add(block_of(10_000, win))  # A restart executes some blocks again.
    charts = charts_of(history, 10_000, anna=100_000, late=0)
    assert SAMPLES_MAX // 2 <= len(charts.positions) <= SAMPLES_MAX + 1
    assert charts.positions[-1] == charts.rolls == 10_000
    assert charts.bankrolls[0] == tuple(10 * position for position in charts.positions)
    assert set(charts.bankrolls[1]) == {0}
    assert len(msgspec.json.encode(history)) < 4_000


def test_blocks_that_the_node_skipped_are_reported_as_gaps() -> None:
    history, win = GameHistory(), winning_roll()
    for height in (5_000, 5_001, 9_000):
        history.add(block_of(height, win))
    assert charts_of(history, 9_000, anna=30).gaps == (0, 2)
    assert charts_of(history, 9_001, anna=30).gaps == (0, 2, 3)  # A peer sent a later result.
    assert history.longest is not None
    assert history.longest.rolls == 2


def test_game_with_three_dice_has_sixteen_totals_and_no_longest_hand() -> None:
    history = GameHistory()
    history.add(block_of(1, replace(winning_roll(), dice=(1, 1, 1), board_before=(), board=())))
    charts = charts_of(history, 1, anna=10)
    assert [entry.total for entry in charts.dice] == list(range(3, 19))
    assert charts.dice[0] == DiceTotal(total=3, count=1, expected=1 / 216)
    assert charts.longest_hand is None


def test_awards_name_the_biggest_win_and_the_hot_hand_but_nobody_twice() -> None:
    game, history = craps_game().open_session(0, 1, game=CRAPS), GameHistory()
    game.bet(0, CrapsBet.PASS, 10)
    game.bet(1, CrapsBet.FIELD, 20)
    roll(game, history, 3, 3)
    game.bet(1, CrapsBet.FIELD, 50)
    for _ in range(5):
        roll(game, history, 4, 5)
    earned = (Award("biggest_win", 0, 50),)  # Her comeback would be a second award.
    assert charts_of(history, 6, anna=0, bob=30).awards == earned, "the hand has made no point"
    roll(game, history, 3, 3)
    assert charts_of(history, 7, anna=10, bob=30).awards == (*earned, Award("hot_hand", 1, 7))
    assert charts_of(history, 8, anna=10, bob=30).awards == (), "a roll may be missing"


def test_comeback_is_the_deepest_loss_that_ended_in_a_profit() -> None:
    game, history = craps_game().open_session(0, 1, game=CRAPS), GameHistory()
    game.bet(0, CrapsBet.PASS, 10)
    game.bet(1, CrapsBet.FIELD, 20)
    roll(game, history, 3, 3)
    game.bet(0, CrapsBet.FIELD, 50)
    game.bet(1, CrapsBet.FIELD, 50)
    roll(game, history, 4, 5)
    assert charts_of(history, 2, anna=50, bob=30).awards == (Award("comeback", 1, 20),)


def test_tied_win_short_hand_and_recovery_without_a_profit_earn_nothing() -> None:
    game, history = craps_game().open_session(0, 1, game=CRAPS), GameHistory()
    game.bet(0, CrapsBet.PASS, 10)
    game.bet(1, CrapsBet.PASS, 10)
    game.bet(1, CrapsBet.FIELD, 10)
    for _ in range(2):
        roll(game, history, 3, 3)
    assert charts_of(history, 2, anna=10, bob=0).awards == ()
