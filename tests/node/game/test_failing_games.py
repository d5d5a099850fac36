"""A game whose rules fail while they pay loses its round; table and other games play on."""

from collections.abc import Callable

import pytest

from node.game.operations import PlaceBet, Ready, Roll
from node.game.receipts import RollResult
from node.game.rules import BetKey, Bets, Board, Settlement
from node.game.session import Phase
from node.game.state import GameState
from tests.node.game.tables import FAST, Game, roots
from tests.node.game.tiny import GAME, LAY, RIDE, SIDE, TinyGame

Breakpoint = Callable[["Failing"], None]


class Failing(TinyGame):
    """The tiny game, which fails on a 6 in the way that `what` names."""

    def __init__(self, what: str) -> None:
        self.what = what

    # `typing.override` came with Python 3.12.
    def settle(  # type: ignore[explicit-override]
        self, board: Board, bets: Bets, outcome: int
    ) -> tuple[Settlement, ...]:
        rows = super().settle(board, bets, outcome)
        if outcome == 5 and self.what == "raises" and BetKey(SIDE, 0) in bets:
            raise KeyError("side")
        if outcome == 5 and self.what == "mints":
            return tuple(Settlement(r.before, 0, 0, 0, 10**6, r.key, 0, 0) for r in rows)
        if outcome == 5 and self.what == "empties the bank":
            return tuple(
                Settlement(r.before, 0, 10**7, 0, 10**7 + bets[r.before].stake, r.key, 0, 0)
                for r in rows
            )
        return rows

    def advance(  # type: ignore[explicit-override]
        self, board: Board, outcome: int
    ) -> tuple[Board, bool]:
        assert outcome != 5 or self.what != "ends badly", "no such board"
        return super().advance(board, outcome)


def played(what: str) -> tuple[Game, RollResult]:
    """Two seats and their bets in game 0, one in game 1; both are thrown a 6 in one block."""
    game = Game(players=3, params=FAST, games={GAME: lambda _options: Failing(what)})
    game.seated(0, 1).seated(2)
    game.bet(0, RIDE, 10)
    game.bet(1, RIDE, 30)
    game.bet(1, SIDE, 5)
    game.bet(1, LAY, 20)
    game.bet(2, RIDE, 7, slot=1)
    game.done((1, Ready(0)), (0, Roll(0)), (2, Roll(1)))
    game.block(faces=[(0, 5), (1, 4)])
    return game, game.results[0]


@pytest.mark.parametrize(
    ("what", "name"),
    [
        ("raises", "KeyError"),
        ("mints", "AssertionError"),
        ("empties the bank", "AssertionError"),
        ("ends badly", "AssertionError"),
    ],
)
def test_a_game_that_fails_gives_all_bets_back_and_the_others_play_on(what: str, name: str) -> None:
    game, result = played(what)
    assert (result.failure, result.dice, result.bets, result.hand_ended) == (name, (6,), (), 0)
    assert [(back.player, back.kind, back.chips) for back in result.returned] == [
        (0, RIDE, 10),
        (1, RIDE, 30),
        (1, SIDE, 5),
        (1, LAY, 21),
    ]
    assert game.racks == [10_000, 10_000, 9_993]
    assert (game.session(0).phase, game.session(0).board) == (Phase.OPEN, (0, 0))
    assert game.results[1].failure == ""
    assert game.bets(2, slot=1) == {(RIDE, 0): 7}
    (told,) = game.state.failures
    assert told.startswith(f"tiny game=0 roll=1: {name}(")
    # The same game goes on from its beginning.
    game.bet(0, RIDE, 4)
    assert game.throw(0).failure == ""
    assert game.racks[0] == 9_996


def test_everybody_agrees_on_a_failure_whatever_was_paid_before_it() -> None:
    """In one block another game pays the same players first; that stays."""
    game = (
        Game(players=2, games={GAME: lambda _options: Failing("raises")}).seated(0, 1).seated(0, 1)
    )
    game.bet(0, RIDE, 10, slot=0)
    for kind in (RIDE, SIDE):
        game.bet(0, kind, 10, slot=1)
    game.done((1, Ready(0)), (1, Ready(1)), (0, Roll(0)), (0, Roll(1)))
    game.block((0, PlaceBet(1, RIDE, 0, 1)), faces=[(0, 5), (1, 5)])
    assert [result.failure for result in game.results] == ["", "KeyError"]
    assert game.racks[0] == 10_000 + 10 - 1
    again = GameState.from_leaves(game.state.params, game.state.leaves(), game.games)
    assert roots(again) == roots(game.state)
