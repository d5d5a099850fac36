"""Tests of `build_view`: payouts of settled rolls, timers, the shooter and recent rolls."""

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
from node.replica.membership import SetVote
from node.views.table import PayoutView, PlayerViews, build_view, sessions_of
from tests.node.replica.memberships import make_membership

NAMES = ("anna", "ben")


def bet_result(kind: int, number: int = 0, **chips: int) -> BetResult:
    """Return a `BetResult` in which all fields that are not given are zero."""
    fields = dict.fromkeys(BetResult.__struct_fields__, 0)
    return BetResult(**{**fields, "kind": kind, "number": number, **chips})


def table_with_session() -> tuple[GameState, GameSession]:
    """Return the state of a two-player table and its only session."""
    state = GameState.genesis(GameParams(), len(NAMES))
    state.begin_block(1, 1_000, can_close=True)
    state.apply(0, CreateSession(1), 0)
    session = state.sessions[0]
    assert session is not None
    return state, session


def empty_roll(session: GameSession, number: int) -> RollResult:
    """Return a roll of the session that affected no bet."""
    return RollResult(
        session=0, serial=session.serial, number=number, outcome=0, dice=(4, 4),
        board_before=session.board, board=session.board, shooter=(), next_shooter=(), hand_ended=0,
        bets=(), returned=(), postings=(), seed=bytes(32),
    )  # fmt: skip


def payouts_for(
    bets: Sequence[BetResult] = (), returned: Sequence[ReturnedBet] = ()
) -> tuple[PayoutView, ...]:
    """Return the payouts that the view shows for a roll with these bet results."""
    state, session = table_with_session()
    roll = msgspec.structs.replace(
        empty_roll(session, 1), bets=tuple(bets), returned=tuple(returned)
    )
    view = build_view(state, [roll], table="t", names=NAMES, me=0, state_root=Digest(bytes(32)))
    (last,) = view.recent_rolls
    assert last.dice == (4, 4)
    return last.payouts


def test_payout_of_a_win_is_net_of_rake_and_vig() -> None:
    won = bet_result(CrapsBet.BUY, 8, player=1, profit=24, rake=2, vig=1, returned=42)
    assert payouts_for([won]) == (PayoutView(player=1, name="buy 8", chips=21, stake=20, vig=1),)


def test_payout_of_a_loss_includes_the_vig() -> None:
    lost = bet_result(CrapsBet.BUY, 8, lost=20, vig=1)
    assert payouts_for([lost]) == (PayoutView(player=0, name="buy 8", chips=-21, stake=20, vig=1),)


def test_payout_of_a_moved_come_bet_names_its_new_number() -> None:
    moved = bet_result(CrapsBet.COME, left=10, new_kind=CrapsBet.COME, new_number=8)
    assert payouts_for([moved]) == (
        PayoutView(player=0, name="come", chips=0, moved_to="come 8", stake=10),
    )


def test_bet_refunded_because_the_bank_cannot_cover_it_is_shown_with_zero_payout() -> None:
    returned_bet = ReturnedBet(session=0, player=1, kind=CrapsBet.PLACE, number=6, chips=12)
    assert payouts_for(returned=[returned_bet]) == (PayoutView(player=1, name="place 6", chips=0),)


def test_table_view_has_the_earliest_roll_time_and_the_shooter_deadline() -> None:
    state, _ = table_with_session()
    make_view = partial(build_view, table="t", names=NAMES, me=0, state_root=Digest(bytes(32)))
    assert (make_view(state, []).roll_allowed_ms, make_view(state, []).due_ms) == (0, 0)
    for index, player in enumerate((0, 1)):
        state.apply(player, Sit(0), index)
        state.apply(player, PlaceBet(0, CrapsBet.PASS, 0, 10), index + 2)
    view, params = make_view(state, [], clock_ms=1_500), state.params
    assert view.roll_allowed_ms == state.time_ms + params.betting_min_ms
    assert view.due_ms == state.time_ms + params.betting_max_ms
    assert view.is_same_except_clock(make_view(state, [], clock_ms=1_600))
    assert not view.is_same_except_clock(make_view(state, [], clock_ms=1_500, me=1))


def test_shooter_is_tentative_while_an_earlier_player_could_still_bet() -> None:
    state, _ = table_with_session()
    make_view = partial(
        build_view, state, [], table="t", names=NAMES, me=0, state_root=Digest(bytes(32))
    )
    for player in (0, 1):
        assert not make_view().shooter_tentative  # nobody is seated, or only anna
        state.apply(player, Sit(0), player)
    assert (make_view().shooter, make_view().shooter_tentative) == (0, True)
    state.apply(1, PlaceBet(0, CrapsBet.PASS, 0, 10), 2)
    assert (make_view().shooter, make_view().shooter_tentative) == (1, True)
    state.apply(0, Ready(0), 3)
    assert (make_view().shooter, make_view().shooter_tentative) == (1, False)
    state.apply(0, PlaceBet(0, CrapsBet.PASS, 0, 10), 4)
    assert (make_view().shooter, make_view().shooter_tentative) == (0, False)


def test_view_of_a_table_without_a_session_has_no_rolls() -> None:
    state = GameState.genesis(GameParams(), len(NAMES))
    view = build_view(state, [], table="t", names=NAMES, me=1, state_root=Digest(bytes(32)))
    assert (view.session, view.recent_rolls, view.own.name) == (-1, (), "ben")


def test_view_includes_the_rolls_since_the_last_view_up_to_a_limit() -> None:
    state, session = table_with_session()
    session.rolls = 100
    rolls = [empty_roll(session, number) for number in range(1, 101)]
    for since, first in ((None, 95), (100, 95), (97, 95), (90, 91), (0, 37)):
        view = build_view(
            state, rolls, table="t", names=NAMES, me=0, state_root=Digest(bytes(32)), since=since
        )
        assert [roll.number for roll in view.recent_rolls] == [*range(first, 101)], since


def test_view_rebuilds_only_the_sessions_that_have_changed():
    state, cache = GameState.genesis(GameParams(max_sessions=4), 2), PlayerViews()
    views = []
    for height, operation in enumerate([CreateSession(1)] * 3 + [Sit(1), Sit(2)], 1):
        state = state.fork()
        state.begin_block(height, height, can_close=True)
        assert not state.apply(0, operation, 0).code
        state.end_block()
        views.append(cache.sessions(state))
        assert views[-1] == tuple(sessions_of(state))
    assert [new is old for old, new in zip(*views[2:4], strict=True)] == [True, False, True]


def test_view_rebuilds_only_the_players_whose_records_have_changed() -> None:
    membership, state = make_membership(4, followers=4), GameState.genesis(GameParams(), 8)
    names, cache = [member.nickname for member in membership.members], PlayerViews()
    before = cache.build(state, None, names, membership)
    state = state.fork()
    state.next_seq(2)
    after = cache.build(state, None, names, membership)
    assert [slot for slot in range(8) if after[slot] is not before[slot]] == [2]
    assert after[2].seq == 1
    membership.apply(3, SetVote(0), 0)
    assert cache.build(state, None, names, membership)[3].votes
    membership.seal(0)
    assert not cache.build(state, None, names, membership)[3].votes
