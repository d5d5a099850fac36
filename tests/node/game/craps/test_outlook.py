"""The outlook for the next roll, compared with what the state machine really pays."""

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from node.game.craps.bets import CrapsBet
from node.game.craps.dice import SUMS
from node.game.craps.outlook import outlook
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.operations import PlaceBet, Roll
from node.game.registry import CRAPS, GAMES, encode_choice
from node.game.rules import Bet, BetKey
from node.game.state import GameState
from tests.node.game.tables import SHORT_TIMERS, GameHarness, seed_for

RULES = CrapsRules(CrapsParams())
KEYS = {RULES.bet_name(key): key for key in RULES.bet_keys}
COMMON = ["dont", "odds", "lay", "come", "place 6", "buy 4", "lay 10", "hard 8"]
BETS = st.tuples(st.sampled_from(COMMON) | st.sampled_from(sorted(KEYS)), st.sampled_from([30, 60]))
ROUNDS = st.tuples(st.lists(BETS, max_size=8), st.integers(0, len(SUMS) - 1))


def paid_by_bank(closed: GameState, outcome: int) -> int:
    state = closed.fork()
    state.begin_block(closed.height + 1, closed.time_ms + 1, can_close=True)
    state.settle(0, seed_for(state, 0, outcome))
    return closed.bank - state.bank


@pytest.mark.slow
@settings(max_examples=40)
@given(st.lists(ROUNDS, min_size=2, max_size=5), st.sampled_from([0, 500]), st.integers(0, 1))
def test_outlook_has_the_worst_and_best_real_payout_of_each_total(
    rounds: list[tuple[list[tuple[str, int]], int]], rake_bp: int, crapless: int
) -> None:
    choice = encode_choice(CRAPS, CrapsParams(crapless=crapless))
    params = replace(SHORT_TIMERS, rake_bp=rake_bp, rules=choice)
    game = GameHarness(1, params, GAMES).open_session(0, game=CRAPS)
    for bets, rolled in rounds:
        tried = ("pass", 30), ("field", 5), *bets
        game.run_block(*((0, PlaceBet(0, *KEYS[name], chips)) for name, chips in tried))
        game.expect_ok((0, Roll(0)))
        session = game.session()
        (seat,) = filter(None, session.seats)
        shown = outlook(session.rules, session.board, seat.bets, rake_bp)
        assert list(shown) == list(range(2, 13))
        for total, net in shown.items():
            paid = [paid_by_bank(game.state, index) for index, n in enumerate(SUMS) if n == total]
            assert net == (min(paid), max(paid))
        game.run_block(outcomes=[(0, rolled)])


def test_total_that_a_hardway_can_win_or_lose_has_both_results() -> None:
    bets = {BetKey(CrapsBet.HARD, 8): Bet(5, 0, working=1)}
    assert outlook(RULES, RULES.opening_board(), bets)[8] == (-5, 45)
