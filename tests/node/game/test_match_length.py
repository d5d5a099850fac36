"""How long a match lasts in simulated time, when players are slow or only watch (R33)."""

import random
import statistics
from collections.abc import Iterator

import pytest

from node.game import operations as op
from node.game.craps.bets import CrapsBet
from node.game.craps.board import POINT
from node.game.state import GameState
from tests.node.game.real_games import MATCH

DECIDE_SECONDS = (4, 4, 4, 15)
MEDIAN_SECONDS_BEFORE = {0: 424, 1: 450, 3: 487}
"""What this file measures with release 0.4.0's rules, by the number of players who only watch."""


def operations_after(
    state: GameState, seconds: int, watchers: int
) -> Iterator[tuple[int, op.Operation]]:
    """Yield what the players try, `seconds` after a payout.

    Nobody is ready for a quick roll, and the first `watchers` players never are.
    """
    for player, decide_seconds in enumerate(DECIDE_SECONDS):
        session = state.session_in(0)
        if seconds == decide_seconds and not session.is_quick:
            if not session.board[POINT]:
                yield player, op.PlaceBet(0, CrapsBet.PASS, 0, state.stake(state.clock.hand(MATCH)))
            if player >= watchers:
                yield player, op.Ready(0)
    shooter = state.shooter(0)
    if shooter is not None and seconds >= DECIDE_SECONDS[shooter]:
        yield shooter, op.Roll(0)
    yield 0, op.Tick(0)


def match_seconds(seed: int, watchers: int) -> int:
    """Play a match with one block per second, and return its length."""
    dice, state = random.Random(seed), GameState.genesis(MATCH, len(DECIDE_SECONDS))
    for player in range(len(DECIDE_SECONDS)):
        state.apply(player, op.Sit(0), 0)
    paid_second, is_closed = 0, False
    for second in range(1, 3_600):
        state.begin_block(second, 1_000 * second, can_close=True)
        if is_closed:
            state.settle(0, dice.randbytes(32))
            paid_second = second
        if state.clock.is_over(MATCH):
            return second
        for player, operation in operations_after(state, second - paid_second, watchers):
            state.apply(player, operation, 0)
        is_closed = bool(state.end_block())
    raise AssertionError(f"match {seed} did not end within an hour")


@pytest.mark.slow
@pytest.mark.parametrize("watchers", MEDIAN_SECONDS_BEFORE)
def test_median_match_is_at_most_a_tenth_longer_than_when_watchers_sat_out(watchers: int) -> None:
    median = statistics.median(match_seconds(seed, watchers) for seed in range(50))
    assert median <= 1.1 * MEDIAN_SECONDS_BEFORE[watchers]
