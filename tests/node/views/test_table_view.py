"""What a settled roll shows: every bet that it touched, and in which way."""

from collections.abc import Sequence
from functools import partial

import msgspec

from consensus.encoding import Digest
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Sit
from node.game.params import GameParams
from node.game.receipts import BetResult, ReturnedBet, RollResult
from node.game.session import GameSession
from node.game.state import GameState
from node.views.table import PaidView, build_view

NAMES = ("anna", "ben")


def row(kind: int, number: int = 0, **chips: int) -> BetResult:
    """A bet's result; what is not named is nothing."""
    fields = dict.fromkeys(BetResult.__struct_fields__, 0)
    return BetResult(**{**fields, "kind": kind, "number": number, **chips})


def one_game() -> tuple[GameState, GameSession]:
    """Return a table of two with its only game."""
    state = GameState.genesis(GameParams(), len(NAMES))
    state.begin_block(1, 1_000, can_close=True)
    state.apply(0, CreateSession(1), 0)
    session = state.sessions[0]
    assert session is not None
    return state, session


def rolled(session: GameSession, number: int) -> RollResult:
    """Return a roll of the game that touched no bet."""
    return RollResult(
        session=0, serial=session.serial, number=number, outcome=0, dice=(4, 4),
        board_before=session.board, board=session.board, thrower=(), next_thrower=(), hand_ended=0,
        bets=(), returned=(), postings=(), seed=bytes(32),
    )  # fmt: skip


def shown(
    bets: Sequence[BetResult] = (), returned: Sequence[ReturnedBet] = ()
) -> tuple[PaidView, ...]:
    """Return what a roll with these results shows at a table of two."""
    state, session = one_game()
    roll = msgspec.structs.replace(rolled(session, 1), bets=tuple(bets), returned=tuple(returned))
    view = build_view(state, [roll], table="t", names=NAMES, me=0, state_root=Digest(bytes(32)))
    (last,) = view.last
    assert last.dice == (4, 4)
    return last.paid


def test_a_win_is_shown_less_rake_and_vig() -> None:
    won = row(CrapsBet.BUY, 8, player=1, profit=24, rake=2, vig=1, returned=42)
    assert shown([won]) == (PaidView(player=1, name="buy 8", chips=21, stake=20),)


def test_a_loss_is_shown_with_its_vig() -> None:
    lost = row(CrapsBet.BUY, 8, lost=20, vig=1)
    assert shown([lost]) == (PaidView(player=0, name="buy 8", chips=-21, stake=20),)


def test_a_bet_that_moves_is_shown_where_it_goes() -> None:
    moved = row(CrapsBet.COME, left=10, new_kind=CrapsBet.COME, new_number=8)
    assert shown([moved]) == (PaidView(player=0, name="come", chips=0, moved="come 8", stake=10),)


def test_a_bet_that_the_bank_gave_back_is_shown() -> None:
    back = ReturnedBet(session=0, player=1, kind=CrapsBet.PLACE, number=6, chips=12)
    assert shown(returned=[back]) == (PaidView(player=1, name="place 6", chips=0),)


def test_a_view_says_from_when_the_dice_may_go_and_when_they_go_anyway() -> None:
    state, _ = one_game()
    look = partial(build_view, table="t", names=NAMES, me=0, state_root=Digest(bytes(32)))
    assert (look(state, []).throw_ms, look(state, []).due_ms) == (0, 0)
    for index, player in enumerate((0, 1)):
        state.apply(player, Sit(0), index)
        state.apply(player, PlaceBet(0, CrapsBet.PASS, 0, 10), index + 2)
    view, terms = look(state, [], clock_ms=1_500), state.params
    assert view.throw_ms == state.time_ms + terms.betting_min_ms
    assert (view.due_ms, view.due_passes) == (state.time_ms + terms.thrower_ms, True)
    assert view == look(state, [], clock_ms=1_600), "time alone is no news"


def test_a_view_says_whether_another_bet_could_still_take_the_dice() -> None:
    state, _ = one_game()
    look = partial(
        build_view, state, [], table="t", names=NAMES, me=0, state_root=Digest(bytes(32))
    )
    for player in (0, 1):
        assert not look().thrower_open  # nobody, or anna alone
        state.apply(player, Sit(0), player)
    assert (look().thrower, look().thrower_open) == (0, True)
    state.apply(1, PlaceBet(0, CrapsBet.PASS, 0, 10), 2)
    assert (look().thrower, look().thrower_open) == (1, True)
    state.apply(0, Ready(0), 3)
    assert (look().thrower, look().thrower_open) == (1, False)
    state.apply(0, PlaceBet(0, CrapsBet.PASS, 0, 10), 4)
    assert (look().thrower, look().thrower_open) == (0, False)


def test_rolls_of_other_games_are_not_shown() -> None:
    state = GameState.genesis(GameParams(), len(NAMES))
    view = build_view(state, [], table="t", names=NAMES, me=1, state_root=Digest(bytes(32)))
    assert (view.session, view.last, view.own.name) == (-1, (), "ben")


def test_who_has_not_looked_for_a_while_sees_what_was_missed_up_to_a_limit() -> None:
    state, session = one_game()
    session.rolls = 100
    rolls = [rolled(session, number) for number in range(1, 101)]
    for since, first in ((None, 95), (100, 95), (97, 95), (90, 91), (0, 37)):
        view = build_view(
            state, rolls, table="t", names=NAMES, me=0, state_root=Digest(bytes(32)), since=since
        )
        assert [roll.number for roll in view.last] == [*range(first, 101)], since
