"""If a game's rules fail during a payout, its bets are refunded and play continues."""

from typing import override

import pytest
from msgspec.structs import replace

from node.game.operations import PlaceBet, Ready, Roll
from node.game.receipts import RollResult
from node.game.rules import BetKey, Bets, Board, Settlement
from node.game.session import Phase
from node.game.state import GameState
from tests.node.game.tables import SHORT_TIMERS, GameHarness, roots
from tests.node.game.tiny import GAME, GAMES, LAY, RIDE, SIDE, TinyGame


class FaultyGame(TinyGame):
    """A `TinyGame` that fails on a roll of 6, in the way that `fault` names."""

    def __init__(self, fault: str) -> None:
        self.fault = fault

    @override
    def settle(self, board: Board, bets: Bets, outcome: int) -> tuple[Settlement, ...]:
        rows = super().settle(board, bets, outcome)
        if outcome == 5 and self.fault == "raises" and BetKey(SIDE, 0) in bets:
            raise KeyError("side")
        if outcome == 5 and self.fault == "creates chips":
            return tuple(Settlement(r.before, 0, 0, 0, 10**6, r.key, 0, 0) for r in rows)
        if outcome == 5 and self.fault == "empties the bank":
            return tuple(
                Settlement(r.before, 0, 10**7, 0, 10**7 + bets[r.before].stake, r.key, 0, 0)
                for r in rows
            )
        return rows

    @override
    def advance(self, board: Board, outcome: int) -> tuple[Board, bool]:
        assert outcome != 5 or self.fault != "fails to advance", "no such board"
        return super().advance(board, outcome)


def roll_with_fault(fault: str) -> tuple[GameHarness, RollResult]:
    """Settle two sessions in one block: a 6 that triggers the fault in 0, and a 5 in 1.

    Returns the harness and the roll result of session 0.
    """
    game = GameHarness(
        players=3,
        params=SHORT_TIMERS,
        games={GAME: replace(GAMES[GAME], load=lambda _options: FaultyGame(fault))},
    )
    game.open_session(0, 1).open_session(2)
    game.bet(0, RIDE, 10)
    game.bet(1, RIDE, 30)
    game.bet(1, SIDE, 5)
    game.bet(1, LAY, 20)
    game.bet(2, RIDE, 7, slot=1)
    game.expect_ok((1, Ready(0)), (0, Roll(0)), (2, Roll(1)))
    game.run_block(outcomes=[(0, 5), (1, 4)])
    return game, game.results[0]


@pytest.mark.parametrize(
    ("fault", "exception_name"),
    [
        ("raises", "KeyError"),
        ("creates chips", "AssertionError"),
        ("empties the bank", "AssertionError"),
        ("fails to advance", "AssertionError"),
    ],
)
def test_failure_in_the_rules_refunds_the_sessions_bets_and_spares_other_sessions(
    fault: str, exception_name: str
) -> None:
    game, result = roll_with_fault(fault)
    assert (result.failure, result.dice, result.bets, result.hand_ended) == ("rules", (6,), (), 0)
    assert [(refund.player, refund.kind, refund.chips) for refund in result.returned] == [
        (0, RIDE, 10),
        (1, RIDE, 30),
        (1, SIDE, 5),
        (1, LAY, 21),
    ]
    assert game.stacks == [10_000, 10_000, 9_993]
    assert (game.session(0).phase, game.session(0).board) == (Phase.OPEN, (0, 0))
    assert game.results[1].failure == ""
    assert game.bets(2, slot=1) == {(RIDE, 0): 7}
    (failure,) = game.state.failures
    assert failure.startswith(f"tiny session=0 roll=1: {exception_name}(")
    # The session restarts from its opening board.
    game.bet(0, RIDE, 4)
    assert game.roll(0).failure == ""
    assert game.stacks[0] == 9_996


def test_failure_in_one_session_keeps_earlier_payouts_of_the_same_block() -> None:
    """Another session pays the same player first. The resulting roots must be reproducible."""
    game = (
        GameHarness(
            players=2,
            games={GAME: replace(GAMES[GAME], load=lambda _options: FaultyGame("raises"))},
        )
        .open_session(0, 1)
        .open_session(0, 1)
    )
    game.bet(0, RIDE, 10, slot=0)
    for kind in (RIDE, SIDE):
        game.bet(0, kind, 10, slot=1)
    game.expect_ok((1, Ready(0)), (1, Ready(1)), (0, Roll(0)), (0, Roll(1)))
    game.run_block((0, PlaceBet(1, RIDE, 0, 1)), outcomes=[(0, 5), (1, 5)])
    assert [result.failure for result in game.results] == ["", "rules"]
    assert game.stacks[0] == 10_000 + 10 - 1
    rebuilt = GameState.from_leaves(game.state.params, game.state.leaves(), game.games)
    assert roots(rebuilt) == roots(game.state)
