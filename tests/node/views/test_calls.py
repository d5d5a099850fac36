"""The call after a roll of a match."""

from collections.abc import Mapping
from typing import get_args

import pytest
from msgspec.structs import replace

from node.views.calls import CallKind, StickmanCall, call_of
from node.views.table import BetView, MatchView, PayoutView, PlayerView, RollView, TableView
from node.web.state.feed import TablePart, game_page_state
from tests.node.view_fixtures import RULES, TABLE
from tests.node.web.catalogs import ENGLISH

NAMES = "Anna", "Ben", "Carla"
HAND = MatchView(hand=2, hands=5, stake=20, next_stake=40)


def after(
    dice: str, point: int = 0, won: Mapping[int, tuple[int, ...]] | None = None, bets: str = ""
) -> TableView:
    """Return a match after Ben's `dice`. `won` has the players' results by roll number."""
    won = won or {}
    rolls = tuple(
        RollView(
            serial=0, number=number, dice=(int(pair[0]), int(pair[1])), shooter=1,
            payouts=tuple(
                PayoutView(player=slot, name="field", chips=chips)
                for slot, chips in enumerate(won.get(number, ()))
            ),
        )
        for number, pair in enumerate(dice.split(), 1)
    )  # fmt: skip
    players = [
        PlayerView(name=name, stack=0, is_ranked=True, net=sum(roll.nets[slot] for roll in rolls))
        for slot, name in enumerate(NAMES)
    ]
    for slot, names in enumerate(bets.split()):
        own = (BetView(kind=0, number=0, name=name, stake=20) for name in names.split("+"))
        players[slot] = replace(players[slot], bets=tuple(own))
    return replace(
        TABLE, match=HAND, players=tuple(players), shooter=1, rolls=len(rolls), recent_rolls=rolls,
        board=(point, *TABLE.board[1:]),
    )  # fmt: skip


COMEBACK = after("34 13 45 46 34", 0, {1: (-10, 20, 0), 3: (-20, 0, 0), 5: (60, -5, 5)})
STREAK = after("34 13 45 12 46", 4, {1: (0, 0, 10), 3: (0, 0, 10), 5: (0, 0, 10)})
EXAMPLES = [
    (COMEBACK, StickmanCall("comeback", "Anna", 50)),
    (STREAK, StickmanCall("streak", "Carla", 3)),
    (after("34", 0, {1: (-10, -10, 10)}), StickmanCall("loneWinner", "Carla")),
    (after("34", 0, {1: (10, 0, 10)}), StickmanCall("allWin", n=2)),
    (after("34", 0, {1: (-10, -10, -10)}), StickmanCall("allLose", n=3)),
    (after("13 23", 4), StickmanCall("nearTarget", "Ben")),
    (after("13 35", 4), StickmanCall("nearSeven", "Ben")),
    (after("13 55", 4), StickmanCall("pair", "Ben", 5)),
    (after("13 46", 4, {2: (10, -5, 20)}), StickmanCall("sideWin", "Carla")),
    (after("13 46 45", 4, bets="pass dont dont"), StickmanCall("aloneOnTarget", "Anna")),
    (after("13 46 45", 4, bets="pass dont pass+field"), StickmanCall("aloneOnSeven", "Ben")),
    (after("13 46 45", 4, bets="pass dont field"), StickmanCall("split")),
    (after("13 46 45", 4, bets="pass dont pass+dont"), StickmanCall("question", "Ben")),
    (after("34 13 46 45", 4, {1: (10, -5, 30)}), StickmanCall("chaser", "Anna", 20)),
    (after("34 13", 4, {1: (10, -5, 30)}), StickmanCall("leader", "Carla")),
    (after("13", 4), StickmanCall("nextShooter", "Ben")),
    (after("34 13", 4, {1: (10, -5, 10)}), StickmanCall("open")),
]


@pytest.mark.parametrize(("view", "call"), EXAMPLES, ids=[call.kind for _, call in EXAMPLES])
def test_call_tells_what_has_happened(view: TableView, call: StickmanCall) -> None:
    assert call_of(view) == call


def test_each_kind_has_an_example_and_a_sentence() -> None:
    sentences = {key.split(".")[2] for key in ENGLISH if key.startswith("plain.calls.")}
    assert {*get_args(CallKind)} == sentences == {call.kind for _, call in EXAMPLES}


def test_same_dice_never_get_the_same_kind_twice_in_a_row() -> None:
    calls = [call_of(after("13" + " 23" * count, 4)) for count in range(1, 6)]
    kinds = [call and call.kind for call in calls]
    assert kinds == ["nearTarget", "question", "nextShooter", "open", "question"]


@pytest.mark.parametrize(("dice", "kind"), [("13 23", "nearTarget"), ("13 35", "nearSeven")])
def test_near_miss_is_not_said_of_a_shooter_who_has_bet_on_the_7(dice: str, kind: CallKind) -> None:
    for bets in "pass dont pass", "pass pass+dont pass":
        call = call_of(after(dice, 4, bets=bets))
        assert call
        assert not call.kind.startswith("near")
    assert call_of(after(dice, 4, bets="dont pass dont")) == StickmanCall(kind, "Ben")


def test_loss_ends_a_streak() -> None:
    won = {1: (10,), 2: (10,), 3: (-10,), 5: (10,)}
    assert call_of(after("34 13 14 45 46", 4, won)) == StickmanCall("sideWin", "Anna")


def test_last_roll_gets_no_call_that_would_give_the_winner_away() -> None:
    assert call_of(replace(COMEBACK, match=replace(HAND, is_over=True))) is None


def test_call_does_not_depend_on_how_many_rolls_a_node_has_kept() -> None:
    view = after("34 " * 9, 0, dict.fromkeys((1, 2, 3, 4, 6, 7, 9), (10,)))
    view = replace(view, players=view.players[:1])
    calls = [call_of(replace(view, recent_rolls=view.recent_rolls[-n:])) for n in (9, 6, 5)]
    assert calls == [StickmanCall("streak", "Anna", 3), StickmanCall("streak", "Anna", 3), None]


def test_restored_seat_keeps_its_streak_and_a_removed_player_is_not_named() -> None:
    anna, ben, carla = STREAK.players
    removed = anna, ben, replace(carla, removed=True, is_ranked=False)
    restored = *removed, replace(carla, name="Carla 2", replaces=(2,))
    assert call_of(replace(STREAK, players=restored)) == StickmanCall("streak", "Carla 2", 3)
    assert call_of(replace(STREAK, players=removed)) == StickmanCall("open")


def test_crowd_gets_a_call_about_a_player_whom_its_pages_do_not_list() -> None:
    leaders = (PlayerView(name=f"P{n}", stack=0, is_ranked=True, net=500) for n in range(20))
    players = tuple(replace(each, guest=True) for each in (*STREAK.players, *leaders))
    blank = ("",) * len(players)
    view = replace(STREAK, me=-1, players=players, member_keys=blank, connections=blank)
    document = TablePart(RULES, game_page_state(RULES, view), 0).document
    assert "2" not in document["view"]["players"]
    assert document["call"] == {"kind": "streak", "name": "Carla", "n": 3}
