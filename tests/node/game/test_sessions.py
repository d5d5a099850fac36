"""Sessions and seats: creating, sitting, leaving, finishing, limits and cleanup."""

import msgspec
import pytest

from consensus.encoding import encode
from node.game.operations import (
    CreateSession,
    Finish,
    Leave,
    PassDice,
    PlaceBet,
    Ready,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Tick,
    Working,
)
from node.game.params import GameParams
from node.game.players import Account
from node.game.receipts import ReceiptCode
from node.game.rules import Bet, BetKey, Settlement, ordinal
from node.game.session import GameSession, Phase
from node.game.settlement import apply_settlement
from node.game.treasury import Payment, TreasuryManager
from tests.node.game.tables import SHORT_TIMERS, GameHarness, roots
from tests.node.game.tiny import FIELD, GAME, LAY, MOVE, RIDE, SIDE, STAY, TinyGame


def session_limits(sessions: int = 100, per_player: int = 1_024) -> GameParams:
    return msgspec.structs.replace(
        SHORT_TIMERS, max_sessions=sessions, sessions_per_player=per_player
    )


def test_session_serial_number_is_derived_from_the_height_and_index_of_its_creation() -> None:
    game = GameHarness()
    game.expect_ok((0, CreateSession(GAME)), (2, CreateSession(GAME)))
    assert [game.session(slot).serial for slot in (0, 1)] == [1 << 16, 1 << 16 | 1]
    assert game.session(1).creator == 2


def test_player_gets_the_lowest_free_seat_and_cannot_sit_twice() -> None:
    game = GameHarness()
    game.expect_ok((0, CreateSession(GAME)))
    assert game.expect_ok((3, Sit(0)), (1, Sit(0))) == [(0,), (1,)]
    assert game.expect_refusal(3, Sit(0)).code == ReceiptCode.ALREADY_SEATED
    game.expect_ok((3, Leave(0)))
    assert game.expect_ok((2, Sit(0))) == [(0,)]


def test_table_has_one_set_of_dice_unless_its_rules_say_otherwise() -> None:
    game = GameHarness(params=GameParams()).open_session(0)
    refusal = game.expect_refusal(1, CreateSession(GAME))
    assert (refusal.code, refusal.values) == (ReceiptCode.TOO_MANY_SESSIONS, (1,))


def test_one_hundred_sessions_run_at_once_and_one_more_is_refused() -> None:
    game = GameHarness(players=8, params=session_limits())
    slots = game.expect_ok(*((i % 8, CreateSession(GAME)) for i in range(100)))
    assert slots == [(i,) for i in range(100)]
    game.expect_ok(
        *((player, Sit(slot)) for slot in range(100) for player in (slot % 8, (slot + 1) % 8))
    )
    game.expect_ok(*((slot % 8, PlaceBet(slot, RIDE, 0, 10)) for slot in range(100)))
    game.expect_ok(*(((slot + 1) % 8, Ready(slot)) for slot in range(100)))
    game.expect_ok(*((slot % 8, Roll(slot)) for slot in range(100)))
    assert game.closed == tuple(range(100))
    game.run_block(outcomes=[(slot, slot % 6) for slot in range(100)])
    assert [result.dice for result in game.results] == [(slot % 6 + 1,) for slot in range(100)]
    assert game.expect_refusal(0, CreateSession(GAME)).code == ReceiptCode.TOO_MANY_SESSIONS


def test_sessions_settled_with_the_same_seed_roll_different_dice() -> None:
    game = GameHarness(players=2, params=session_limits())
    game.expect_ok(*((0, CreateSession(GAME)) for _ in range(24)))
    game.expect_ok(*((0, Sit(slot)) for slot in range(24)))
    game.expect_ok(*((0, PlaceBet(slot, RIDE, 0, 1)) for slot in range(24)))
    game.expect_ok(*((0, Roll(slot)) for slot in range(24)))
    state = game.state.fork()
    state.begin_block(state.height + 1, state.time_ms + 1, can_close=True)
    dice = [state.settle(slot, bytes(32)).dice for slot in range(24)]
    assert len(dict.fromkeys(dice)) == 6


def test_player_cannot_have_more_open_sessions_than_the_per_player_limit() -> None:
    game = GameHarness(params=session_limits(per_player=3))
    game.expect_ok(*((1, CreateSession(GAME)) for _ in range(3)))
    assert game.expect_refusal(1, CreateSession(GAME)).code == ReceiptCode.TOO_MANY_OWN_SESSIONS
    game.expect_ok((2, CreateSession(GAME)))
    game.expect_ok((1, Finish(1)))
    assert game.expect_ok((1, CreateSession(GAME))) == [(1,)]


@pytest.mark.slow
def test_state_does_not_grow_after_a_thousand_finished_sessions() -> None:
    game = GameHarness(players=2, params=session_limits(sessions=4))
    sizes, serials = [], []
    for _ in range(250):
        game.expect_ok(*((0, CreateSession(GAME)) for _ in range(4)))
        game.expect_ok(*((1, Sit(slot)) for slot in range(4)))
        serials += [game.session(slot).serial for slot in range(4)]
        game.expect_ok(*((1, Leave(slot)) for slot in range(4)))
        game.expect_ok(*((0, Finish(slot)) for slot in range(4)))
        leaves = game.state.leaves()
        sizes.append(len(encode((leaves.accounts, leaves.sessions))))
        assert leaves.sessions == ((b"", ()),) * 4
    assert sizes[0] == sizes[-1]
    assert len(dict.fromkeys(serials)) == 1_000


def test_game_session_cannot_be_finished_while_players_are_seated_or_have_bets() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    receipt = game.expect_refusal(0, Finish(0))
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_EMPTY, (2, 10))
    game.expect_ok((0, TakeDown(0, RIDE, 0)))
    receipt = game.expect_refusal(0, Finish(0))
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_EMPTY, (2, 0))
    game.expect_ok((0, Leave(0)), (1, Leave(0)), (0, Finish(0)))
    assert game.state.sessions == [None]


def test_only_the_creator_can_finish_an_empty_session_before_the_idle_timeout() -> None:
    game = GameHarness()
    game.expect_ok((0, CreateSession(GAME)))
    receipt = game.expect_refusal(1, Finish(0), ms=89_999)
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_IDLE, (1,))
    game.expect_ok((1, Finish(0)), ms=1)


def test_idle_timeout_of_an_empty_session_starts_when_the_last_player_leaves() -> None:
    game = GameHarness().open_session(0)
    game.expect_ok((0, Leave(0)), ms=80_000)
    receipt = game.expect_refusal(1, Finish(0), ms=80_000)
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_IDLE, (10_000,))
    game.expect_ok((1, Finish(0)), ms=10_000)


def test_table_at_its_session_limit_reuses_the_slot_of_an_abandoned_session() -> None:
    game = GameHarness(params=session_limits(sessions=2))
    game.expect_ok((0, CreateSession(GAME)), (0, CreateSession(GAME)))
    game.expect_ok((0, Sit(0)), (1, Sit(1)))
    game.expect_ok((1, Ready(1)), ms=50_000)
    assert (
        game.expect_refusal(2, CreateSession(GAME), ms=39_999).code == ReceiptCode.TOO_MANY_SESSIONS
    )
    old_serial = game.session(0).serial
    assert game.expect_ok((2, CreateSession(GAME)), ms=1) == [(0,)]
    assert game.session(0).serial != old_serial
    assert game.session(0).seats == []
    assert game.expect_refusal(2, CreateSession(GAME)).code == ReceiptCode.TOO_MANY_SESSIONS


def test_only_session_of_a_table_keeps_its_players_through_a_long_break() -> None:
    game = GameHarness(params=session_limits(sessions=1)).open_session(0, 1)
    receipt = game.expect_refusal(1, CreateSession(GAME), ms=10_000_000)
    assert receipt.code == ReceiptCode.TOO_MANY_SESSIONS
    assert game.session().seated_at(0) is not None


def test_slot_of_a_session_with_a_bet_is_never_reused() -> None:
    game = GameHarness(params=session_limits(sessions=2)).open_session(0)
    game.bet(0, RIDE, 10)
    game.expect_ok((1, CreateSession(GAME)))
    game.run_block(ms=10_000_000)
    assert game.expect_ok((2, CreateSession(GAME)), ms=10_000_000) == [(1,)]


def test_leaving_refunds_removable_bets_and_contract_bets_stay_until_decided() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.bet(1, MOVE, 5)
    game.roll(2)  # RIDE is now a contract bet, and MOVE has traveled to the 3.
    game.bet(0, SIDE, 4)
    game.bet(0, FIELD, 3)
    stack = game.stacks[0]
    assert game.expect_ok((0, Leave(0))) == [(7,)]
    assert game.stacks[0] == stack + 7
    assert game.bets(0) == {(RIDE, 0): 10}
    assert game.expect_refusal(0, PlaceBet(0, FIELD, 0, 3)).code == ReceiptCode.NOT_SEATED
    assert game.expect_refusal(0, TakeDown(0, RIDE, 0)).code == ReceiptCode.NOT_SEATED
    game.roll(5)
    assert game.stacks[0] == stack + 7 + 20
    assert game.session().seats[0] is None
    assert game.session().seat_of == {1: 1}


def test_returning_player_gets_back_the_seat_with_their_contract_bets() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.roll(2)
    game.expect_ok((0, Leave(0)))
    assert game.expect_ok((2, Sit(0)), (0, Sit(0))) == [(2,), (0,)]
    assert game.bets(0) == {(RIDE, 0): 10}
    game.expect_ok((0, PlaceBet(0, RIDE, 0, 5)))


def test_player_who_left_with_contract_bets_up_cannot_be_the_shooter() -> None:
    game = GameHarness().open_session(0, 1, 2)
    for player in (1, 2):
        game.bet(player, RIDE, 10)
    game.roll(2)  # The bets are now contract bets.
    assert game.state.shooter(0) == 1
    game.expect_ok((1, Leave(0)))
    assert game.bets(1) == {(RIDE, 0): 10}
    assert game.state.shooter(0) == 2
    assert game.expect_refusal(1, Roll(0)).code == ReceiptCode.NOT_SEATED


def test_timer_operation_that_only_removes_an_absent_player_succeeds() -> None:
    game = GameHarness(params=msgspec.structs.replace(SHORT_TIMERS, absent_ms=5_000)).open_session(
        0, 1
    )
    game.bet(0, RIDE, 10)
    game.bet(1, RIDE, 10)
    game.expect_ok((1, Ready(0)), ms=4_000)
    assert game.expect_ok((2, Tick(0)), ms=1_500) == [(1,)]
    assert game.session().seat_of == {1: 1}


def test_contract_bets_are_rolled_automatically_and_paid_after_all_players_left() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 10)
    game.roll(2)
    game.expect_ok((0, Leave(0)))
    assert game.state.shooter(0) is None
    assert game.state.due() == (game.state.time_ms - 1_000 + 30_000, 0)
    game.expect_ok((3, Tick(0)), ms=29_000)
    assert game.closed == (0,)
    game.run_block(outcomes=[(0, 5)])
    result = game.results[-1]
    assert (result.shooter, result.next_shooter) == ((), ())
    assert game.stacks[0] == 10_010
    assert game.session().phase == Phase.OPEN
    assert game.session().seats == [None]


@pytest.mark.parametrize(
    "operation",
    [
        PlaceBet(0, FIELD, 0, 1),
        Reduce(0, STAY, 2, 6),
        TakeDown(0, STAY, 2),
        Working(0, STAY, 2, 2),
        Ready(0),
        Roll(0),
        PassDice(0),
        Leave(0),
        Tick(0),
    ],
)
def test_operations_are_refused_between_closing_and_settling_a_roll(operation: object) -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.bet(1, STAY, 6, 2)
    game.expect_ok((1, Ready(0)), (0, Roll(0)))
    game.run_block(ms=10_000_000)
    receipt = game.expect_refusal(1, operation)  # type: ignore[arg-type]
    assert receipt.code == ReceiptCode.NO_MORE_BETS
    # A new player can still sit down and wait for the next betting window.
    game.expect_ok((2, Sit(0)))


def test_bets_are_accepted_until_the_end_of_the_block_that_calls_the_roll() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.expect_ok((1, Ready(0)), (0, Roll(0)), (1, PlaceBet(0, FIELD, 0, 3)))
    assert game.closed == (0,)
    assert game.bets(1) == {(FIELD, 0): 3}


@pytest.mark.parametrize(
    "operation",
    [PlaceBet(0, FIELD, 0, 1), Reduce(0, RIDE, 0, 5), TakeDown(0, RIDE, 0), Leave(0)],
)
def test_shooter_cannot_change_bets_or_leave_after_calling_the_roll(operation: object) -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 10)
    receipts = game.run_block((0, Roll(0)), (0, operation), (0, Roll(0)))  # type: ignore[arg-type]
    assert [r.code for r in receipts] == [
        ReceiptCode.DONE,
        ReceiptCode.OWN_ROLL,
        ReceiptCode.ROLL_CALLED,
    ]


def test_requested_roll_is_canceled_if_no_bets_remain_at_the_end_of_the_block() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.roll(2)
    game.bet(1, FIELD, 1)
    game.roll(5)  # RIDE has won, so the hand continues with no bets up.
    game.bet(1, FIELD, 1)
    game.expect_ok((1, Ready(0)), (0, Roll(0)), (1, TakeDown(0, FIELD, 0)))
    assert game.closed == ()
    assert game.session().phase == Phase.OPEN
    game.bet(0, FIELD, 1)  # Player 0 can bet again, because the canceled roll has no caller.


def test_placing_a_bet_clears_the_players_ready_flag() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.expect_ok((1, Ready(0)))
    game.expect_ok((1, PlaceBet(0, FIELD, 0, 1)), ms=1)
    assert game.expect_refusal(0, Roll(0), ms=1).code == ReceiptCode.TOO_EARLY
    game.expect_ok((1, Ready(0)), (0, Roll(0)), ms=1)


def test_ready_flag_is_cleared_after_each_roll() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 10)
    game.roll(2)
    assert game.expect_refusal(0, Roll(0), ms=1).code == ReceiptCode.TOO_EARLY


def test_seat_at_its_bet_limit_can_raise_a_bet_but_not_make_a_new_one() -> None:
    game = GameHarness(params=msgspec.structs.replace(SHORT_TIMERS, bets_per_seat=2)).open_session(
        0
    )
    game.bet(0, RIDE, 10)
    game.bet(0, FIELD, 10)
    assert game.expect_refusal(0, PlaceBet(0, STAY, 6, 6)).code == ReceiptCode.TOO_MANY_BETS
    game.bet(0, FIELD, 5)
    assert game.bets(0) == {(RIDE, 0): 10, (FIELD, 0): 15}


def test_operations_beyond_a_players_limit_for_one_block_are_refused() -> None:
    game = GameHarness(
        params=msgspec.structs.replace(SHORT_TIMERS, operations_per_block=3)
    ).open_session(0, 1)
    bets = [(0, PlaceBet(0, FIELD, 0, 1))] * 5
    receipts = game.run_block(*bets, (1, PlaceBet(0, FIELD, 0, 1)))
    limit = ReceiptCode.TOO_MANY_OPERATIONS
    assert [r.code for r in receipts] == [0, 0, 0, limit, limit, 0]
    assert receipts[3].values == (3,)
    game.expect_ok(bets[0])
    assert game.bets(0) == {(FIELD, 0): 4}


def test_raising_or_reducing_a_bet_keeps_its_original_id() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, FIELD, 3)
    height = game.state.height
    game.bet(0, FIELD, 4)
    (bet,) = game.session().seats[0].bets.values()  # type: ignore[union-attr]
    assert (bet.stake, bet.id) == (7, height << 16)
    game.expect_ok((0, Reduce(0, FIELD, 0, 2)))
    (bet,) = game.session().seats[0].bets.values()  # type: ignore[union-attr]
    assert (bet.stake, bet.id) == (5, height << 16)


def test_bet_that_wins_and_stays_up_gets_a_new_id_and_other_bets_keep_theirs() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 10)
    game.bet(0, STAY, 6, 4)
    seat = game.session().seats[0]
    assert seat is not None
    ride_id = seat.bets[BetKey(RIDE, 0)].id
    for _ in range(4):
        game.roll(3)
        seat = game.session().seats[0]
        assert seat is not None
        assert seat.bets[BetKey(STAY, 4)].id == ordinal(game.state.height)
        assert seat.bets[BetKey(RIDE, 0)].id == ride_id


def test_taking_down_a_bet_also_takes_down_the_bets_that_depend_on_it() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 10)
    game.bet(0, SIDE, 4)
    assert game.expect_ok((0, TakeDown(0, RIDE, 0))) == [(14,)]
    assert game.bets(0) == {}
    assert game.state.accounts[0].open_bets == 0


def test_come_bet_moving_to_a_number_replaces_the_bet_that_just_won_there() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 1)
    game.bet(0, MOVE, 5)
    game.roll(2)
    assert game.bets(0) == {(RIDE, 0): 1, (MOVE, 3): 5}
    game.bet(0, MOVE, 7)
    stack = game.stacks[0]
    game.roll(2)  # The first bet wins and comes down, and the second replaces it.
    assert game.bets(0) == {(RIDE, 0): 1, (MOVE, 3): 7}
    assert game.stacks[0] == stack + 10


def test_bet_turned_on_stays_on_after_a_win_but_resets_when_it_moves_to_a_number() -> None:
    game = GameHarness().open_session(0)
    game.bet(0, RIDE, 1)
    game.bet(0, STAY, 6, 4)
    game.expect_ok((0, Working(0, STAY, 4, 1)))
    game.roll(3)
    seat = game.session().seats[0]
    assert seat is not None
    key, moved = BetKey(STAY, 4), BetKey(STAY, 5)
    bet, bets = seat.bets[key], dict(seat.bets)
    assert (bet.stake, bet.working) == (6, 1)
    apply_settlement(bets, Settlement(key, 0, 0, 0, 0, moved, 6, 0), 99)
    assert bets[moved] == Bet(6, 99, 0, 0)


def pay(bets: dict[BetKey, Bet], row: Settlement) -> tuple[int, int, int]:
    """Settle one of `bets`, and return the change in the layout, the open bets and the prizes."""
    session, account = GameSession.create(TinyGame(), GAME, 1, 0, 0), Account(0)
    session.writable_seat(session.sit(0, 0)).bets = bets
    Payment(TreasuryManager(100, 100, 10_000), 0, 99).pay_seat(session, 0, account, [row])
    return session.layout, account.open_bets, session.prizes


def test_bet_that_moves_to_a_number_is_merged_with_the_bet_already_there() -> None:
    stay, lay = BetKey(STAY, 4), BetKey(LAY, 0)
    bets = {stay: Bet(6, 70, 1), lay: Bet(20, 71, 2, 1)}
    changes = pay(bets, Settlement(lay, 0, 0, 0, 0, stay, 20, 1))
    assert bets == {stay: Bet(26, 70, 1, 1)}
    # The prizes were 10 for the LAY and 7 for the STAY. The merged stake of 26 has four whole units
    # of 6, so its prize is 28.
    assert changes == (0, -1, 28 - 10 - 7)


def test_settlement_that_does_not_conserve_chips_fails_an_assertion() -> None:
    key = BetKey(FIELD, 0)
    with pytest.raises(AssertionError, match="turns 5 chips into 6"):
        pay({key: Bet(5, 70)}, Settlement(key, 0, 0, 0, 6, key, 0, 0))


def test_copied_state_shares_unchanged_seats_and_accounts_with_its_parent() -> None:
    game = GameHarness(players=8).open_session(*range(8))
    before = game.state
    game.bet(5, FIELD, 1)
    old, new = before.sessions[0], game.session()
    assert old is not None
    shared = [old.seats[i] is new.seats[i] for i in range(8)]
    assert shared == [True] * 5 + [False] + [True] * 2
    assert [before.accounts[i] is game.state.accounts[i] for i in range(8)] == shared


def test_different_seating_orders_give_different_state_roots() -> None:
    first, second = GameHarness().open_session(0, 1), GameHarness().open_session(1, 0)
    assert roots(first.state) != roots(second.state)
