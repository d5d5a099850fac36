"""The bank: required reserves, bets it cannot cover, refunds, vig and rake (R29)."""

import pytest
from hypothesis import given, settings, strategies as st

from consensus.encoding import Record
from node.game.craps.bets import CrapsBet
from node.game.operations import (
    CreateSession,
    Leave,
    PlaceBet,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    Working,
)
from node.game.packed_vector import pack
from node.game.params import GameParams
from node.game.receipts import Posting, Receipt, ReceiptCode, ReturnedBet, describe
from node.game.registry import CRAPS
from node.game.rules import BetKey
from node.game.state import GameState
from node.game.treasury import FIRST_STACK, LAYOUT
from tests.node.game.tables import GameHarness, count_chips, with_bank
from tests.node.game.tiny import ACE, FIELD, LAY, MOVE, OFF, RIDE, SIDE, SIDES, STAY, TinyGame


def brute_force_worst_case(bets: dict[tuple[int, int], int], off: tuple[int, ...] = ()) -> int:
    """Return the bank's largest exposure over all faces, treating every bet as removable."""
    rules = TinyGame()
    totals = []
    for face in SIDES:
        total = 0
        for (kind, number), stake in bets.items():
            key = BetKey(kind, number)
            working = OFF if number in off else 0
            total += stake // rules.unit(key) * max(rules.unit_exposure(key, working, face), 0)
        totals.append(total)
    return max(0, *totals)


def test_win_moves_chips_from_the_bank_to_the_player() -> None:
    game = GameHarness(params=with_bank(100)).open_session(0)
    game.bet(0, RIDE, 100)
    game.roll(5)
    assert (game.stacks[0], game.state.bank) == (10_100, 0)
    assert count_chips(game.state) == game.state.minted == 40_100


def test_loss_moves_exactly_the_stakes_to_the_bank() -> None:
    game = GameHarness(params=with_bank(100)).open_session(0)
    game.bet(0, RIDE, 60)
    game.bet(0, SIDE, 20)
    game.roll(0)
    assert (game.stacks[0], game.state.bank) == (9_920, 180)


def test_bet_that_the_bank_could_not_pay_is_refused() -> None:
    game = GameHarness(params=with_bank(100)).open_session(0)
    receipt = game.expect_refusal(0, PlaceBet(0, RIDE, 0, 101))
    assert (receipt.code, receipt.values) == (ReceiptCode.BANK_CANNOT_COVER, (101, 100))
    game.bet(0, RIDE, 60)
    assert game.expect_refusal(0, PlaceBet(0, SIDE, 0, 21)).values == (42, 40)
    game.bet(0, SIDE, 20)
    assert game.state.treasury.spare_capacity(game.state.total_exposure()) == 0


def test_worst_case_is_zero_not_negative_when_the_bank_wins_on_every_outcome() -> None:
    session = GameHarness().open_session(0).session()
    session.set_exposure(pack([-5, -3, -5, -5, -5, -9]))
    assert session.worst_case == 0


def test_exact_exposure_is_not_computed_while_the_bank_covers_the_sum_of_all_prizes() -> None:
    game = GameHarness(params=with_bank(1_000)).open_session(0, 1)
    game.bet(0, RIDE, 50)
    game.bet(1, ACE, 10)
    game.roll(2)
    game.bet(0, STAY, 12, 3)
    game.expect_ok((0, Working(0, STAY, 3, OFF)), (0, Reduce(0, STAY, 3, 6)), (1, Leave(0)))
    assert game.session().exposure_cache is None
    assert game.session().prizes == 50 + 7
    assert (
        game.session().worst_case
        == brute_force_worst_case({(RIDE, 0): 50, (STAY, 3): 6}, off=(3,))
        == 57
    )


def test_bank_smaller_than_the_sum_of_prizes_accepts_bets_that_cannot_both_win() -> None:
    game = GameHarness(players=2, params=with_bank(60)).open_session(0, 1)
    game.bet(1, ACE, 10)
    game.bet(0, RIDE, 60)
    assert game.session().exposure_cache is not None
    assert game.session().prizes == game.state.treasury.prizes == 100


def test_reserve_ratio_lowers_the_largest_bet_that_the_bank_accepts() -> None:
    game = GameHarness(params=with_bank(100, reserve_bp=15_000)).open_session(0)
    assert game.expect_refusal(0, PlaceBet(0, RIDE, 0, 67)).values == (67, 66)
    game.bet(0, RIDE, 66)


def test_bank_must_cover_the_worst_cases_of_all_sessions_at_once() -> None:
    game = GameHarness(params=with_bank(100)).open_session(0).open_session(1)
    game.bet(0, RIDE, 60, slot=0)
    assert game.expect_refusal(1, PlaceBet(1, RIDE, 0, 41)).values == (41, 40)
    game.bet(1, RIDE, 40, slot=1)
    # Sessions roll independently, so the bank's wins in one cannot cover losses in another.
    game.expect_ok((0, Roll(0)), (1, Roll(1)))
    game.run_block(outcomes=[(0, 5), (1, 5)])
    assert game.state.bank == 0


KEYS = [
    (RIDE, 0),
    (SIDE, 0),
    (FIELD, 0),
    (LAY, 0),
    (MOVE, 0),
    (ACE, 0),
    *((STAY, n) for n in SIDES[1:]),
]
UNITS = {STAY: 6, LAY: 20}
Stakes = st.dictionaries(st.sampled_from(KEYS), st.integers(1, 9), min_size=1)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(bets=Stakes, bank=st.integers(0, 250))
def test_bank_accepts_a_bet_exactly_when_it_covers_the_brute_force_worst_case(
    bets: dict[tuple[int, int], int], bank: int
) -> None:
    game = GameHarness(players=1, params=with_bank(bank)).open_session(0)
    accepted: dict[tuple[int, int], int] = {}
    for (kind, number), units in sorted(bets.items()):
        if kind == SIDE and (RIDE, 0) not in accepted:
            continue
        stake = units * UNITS.get(kind, 1)
        proposed = {**accepted, (kind, number): stake}
        (receipt,) = game.run_block((0, PlaceBet(0, kind, number, stake)))
        assert receipt.code == (
            ReceiptCode.DONE
            if brute_force_worst_case(proposed) <= bank
            else ReceiptCode.BANK_CANNOT_COVER
        )
        accepted = proposed if receipt.code == ReceiptCode.DONE else accepted
        assert game.session().worst_case == brute_force_worst_case(accepted)
    assert game.bets(0) == accepted


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(bets=Stakes, bank=st.integers(20, 250), outcomes=st.lists(st.integers(0, 5), max_size=4))
def test_bank_pays_every_outcome_and_still_covers_the_remaining_bets(
    bets: dict[tuple[int, int], int], bank: int, outcomes: list[int]
) -> None:
    game = GameHarness(params=with_bank(bank)).open_session(0)
    for (kind, number), units in bets.items():
        game.run_block((0, PlaceBet(0, kind, number, units * UNITS.get(kind, 1))))
    game.run_block((0, PlaceBet(0, RIDE, 0, 1)))
    for outcome in outcomes:
        if not game.session().layout or not game.session().can_shoot(0):
            break
        before = count_chips(game.state)
        game.roll(outcome)
        assert game.state.bank >= 0
        assert game.state.covers()
        assert count_chips(game.state) == before


def test_winning_bet_that_stays_up_is_refunded_if_the_bank_can_no_longer_cover_it() -> None:
    game = GameHarness(params=with_bank(8)).open_session(0)
    game.bet(0, STAY, 6, 4)
    game.bet(0, RIDE, 1)
    game.roll(3)
    result = game.results[-1]
    assert game.state.bank == 1
    assert [(row.kind, row.profit, row.left) for row in result.bets] == [(STAY, 7, 6)]
    assert result.returned == (ReturnedBet(0, 0, STAY, 4, 6),)
    assert game.bets(0) == {(RIDE, 0): 1}
    assert game.stacks[0] == 10_000 - 1 + 7
    assert Posting(LAYOUT, FIRST_STACK, 6) in result.postings
    assert game.state.accounts[0].open_bets == 1


def test_bank_does_not_count_on_winning_a_bet_that_can_be_taken_down() -> None:
    game = GameHarness(players=2, params=with_bank(100)).open_session(0, 1)
    game.bet(0, RIDE, 100)
    game.roll(2)  # RIDE is now a contract bet.
    game.bet(1, ACE, 10)
    # The ACE stake cannot cover other bets, because it may be taken down before the roll.
    assert game.session().worst_case == 100
    assert game.expect_refusal(1, PlaceBet(0, STAY, 5, 6)).code == ReceiptCode.BANK_CANNOT_COVER
    game.expect_ok((1, TakeDown(0, ACE, 0)))
    game.roll(5)
    assert game.state.bank == 0


def test_bank_counts_a_losing_contract_bet_toward_payouts_on_the_same_roll() -> None:
    game = GameHarness(players=1, params=with_bank(40)).open_session(0)
    game.bet(0, RIDE, 40)
    assert game.expect_refusal(0, PlaceBet(0, ACE, 0, 11)).code == ReceiptCode.BANK_CANNOT_COVER
    game.roll(2)
    game.bet(0, ACE, 20)
    assert (game.session().worst_case, game.session().prizes) == (40, 120)
    game.roll(0)
    assert game.state.bank == 0


def test_players_share_of_the_bank_is_limited_across_all_sessions() -> None:
    game = GameHarness(players=4, params=with_bank(400)).open_session(0, 1, 2, 3).open_session(0)
    game.bet(0, ACE, 20, slot=0)  # The prize of 80 exceeds the stake by 60.
    game.bet(0, ACE, 13, slot=1)
    refusal = game.expect_refusal(0, PlaceBet(1, ACE, 0, 1))
    assert (refusal.code, refusal.values) == (ReceiptCode.EXCEEDS_BANK_SHARE, (102, 100))
    assert describe(refusal).startswith("your bets would tie up 102 chips of the bank")
    game.bet(0, RIDE, 50)  # An even-money bet does not count toward the share.
    game.bet(1, ACE, 33)
    game.expect_ok((0, TakeDown(0, ACE, 0)))
    game.bet(0, ACE, 20, slot=1)


@pytest.mark.parametrize(("seated", "share"), [(1, 200), (2, 200), (4, 100)])
def test_members_who_are_not_playing_take_no_share_of_the_bank(seated: int, share: int) -> None:
    game = GameHarness(players=104, params=with_bank(400))
    game.open_session(*range(seated)).open_session(50, 51)
    game.bet(0, ACE, share // 3)  # The prize exceeds the stake by three times the stake.
    refusal = game.expect_refusal(0, PlaceBet(0, ACE, 0, 1))
    assert (refusal.code, refusal.values[1]) == (ReceiptCode.EXCEEDS_BANK_SHARE, share)
    game.bet(50, RIDE, 1, slot=1)
    assert game.expect_refusal(0, PlaceBet(0, ACE, 0, 1)).values[1] == 400 // (seated + 2)


def test_two_players_in_a_session_of_their_own_can_reserve_the_whole_bank() -> None:
    """The threat model lists this limit of the per-player share."""
    game = GameHarness(players=7, params=with_bank(400)).open_session(*range(5)).open_session(5, 6)
    for player in 5, 6:
        game.bet(player, ACE, 50, slot=1)
    assert game.expect_refusal(0, PlaceBet(0, RIDE, 0, 1)).code == ReceiptCode.BANK_CANNOT_COVER


def test_bank_shortfall_refunds_the_bet_that_just_won_rather_than_newer_bets() -> None:
    game = GameHarness(params=with_bank(15)).open_session(0, 1)
    game.bet(0, STAY, 6, 4)
    game.bet(1, STAY, 6, 5)
    game.bet(0, RIDE, 1)
    result = game.roll(3)
    assert [(bet.player, bet.kind, bet.number) for bet in result.returned] == [(0, STAY, 4)]


def test_bank_shortfall_refunds_the_newest_of_the_winning_bets_first() -> None:
    game = GameHarness(players=2, params=with_bank(23)).open_session(0, 1)
    game.bet(0, STAY, 6, 4)
    game.bet(1, STAY, 6, 4)
    game.bet(1, RIDE, 1)
    result = game.roll(3)
    assert game.state.bank == 9
    assert [(bet.player, bet.kind) for bet in result.returned] == [(1, STAY)]
    assert game.bets(0) == {(STAY, 4): 6}
    assert game.bets(1) == {(RIDE, 0): 1}


def test_reserve_ratio_never_causes_the_refund_of_a_bet_that_did_not_win() -> None:
    game = GameHarness(players=1, params=with_bank(60, reserve_bp=20_000)).open_session(0)
    game.bet(0, RIDE, 30)
    game.roll(2)
    game.bet(0, ACE, 5)
    result = game.roll(2)
    assert result.returned == ()
    assert game.bets(0) == {(RIDE, 0): 30}


def test_refusal_reports_no_negative_increase_while_the_reserve_is_short() -> None:
    """A receipt has no negative integers (PROTOCOL 2), although this call lowers the worst case."""
    state = GameState.genesis(GameParams(bank=630, reserve_bp=20_000, max_sessions=100), 1)

    def play(*operations: Record, dice: tuple[int, int] | None = None) -> list[Receipt]:
        state.begin_block(state.height + 1, state.time_ms + 1, can_close=True)
        receipts = [state.apply(0, operation, at) for at, operation in enumerate(operations)]
        for slot in state.end_block():
            seeds = (number.to_bytes(32) for number in range(1_000))
            state.settle(slot, next(seed for seed in seeds if state.dice_for(slot, seed) == dice))
        return receipts

    line, muggsy = PlaceBet(0, CrapsBet.PASS, 0, 1), PlaceBet(0, CrapsBet.MUGGSY, 0, 100)
    accepted = play(Sit(0), CreateSession(CRAPS), Sit(1), line, muggsy, Roll(0), dice=(2, 2))
    accepted += play(PlaceBet(1, CrapsBet.ANY_SEVEN, 0, 1), PlaceBet(1, CrapsBet.PLACE, 4, 5))
    # The lost contract bet had offset this place bet, at twice the value that it adds to the bank.
    accepted += play(PlaceBet(0, CrapsBet.PLACE, 6, 342), Roll(0), dice=(1, 1))
    assert not any(receipt.code for receipt in accepted)
    assert play(Working(1, CrapsBet.PLACE, 4, 1)) == [
        Receipt(ReceiptCode.BANK_CANNOT_COVER, (0, 0))
    ]


def test_calling_a_bet_off_is_refused_if_the_bank_could_not_cover_the_new_exposure() -> None:
    game = GameHarness(players=2, params=with_bank(48)).open_session(0, 1)
    game.bet(0, STAY, 24, 3)
    game.bet(1, ACE, 8)
    assert game.session().worst_case == 32
    receipt = game.expect_refusal(0, Working(0, STAY, 3, OFF))
    assert (receipt.code, receipt.values) == (ReceiptCode.BANK_CANNOT_COVER, (28, 16))
    game.expect_ok((1, Reduce(0, ACE, 0, 7)), (0, Working(0, STAY, 3, OFF)))
    assert (
        game.session().worst_case
        == brute_force_worst_case({(STAY, 3): 24, (ACE, 0): 1}, off=(3,))
        == 32
    )


def test_vig_is_refunded_in_proportion_when_a_bet_is_reduced_or_taken_down() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, LAY, 60)
    assert game.stacks[0] == 10_000 - 63
    assert game.expect_ok((0, Reduce(0, LAY, 0, 20))) == [(21,)]
    assert game.expect_ok((0, TakeDown(0, LAY, 0))) == [(42,)]
    assert game.stacks[0] == 10_000


def test_bank_collects_and_records_the_vig_when_a_bet_is_decided() -> None:
    game = GameHarness(params=with_bank(1_000)).open_session(0)
    game.bet(0, LAY, 60)
    game.bet(0, RIDE, 1)
    result = game.roll(0)
    assert game.stacks[0] == 10_000 - 3 + 30 - 1
    assert game.state.treasury.vig == 3
    assert [row.vig for row in result.bets if row.kind == LAY] == [3]


def test_bet_is_refused_if_the_player_can_afford_the_stake_but_not_the_vig() -> None:
    game = GameHarness(players=1, params=with_bank(1_000, buy_in=20)).open_session(0)
    receipt = game.expect_refusal(0, PlaceBet(0, LAY, 0, 20))
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_ENOUGH_CHIPS, (21, 20))
    game.bet(0, RIDE, 20)
    assert game.stacks == [0]


@pytest.mark.parametrize(("stake", "rake"), [(1, 0), (19, 0), (20, 1), (39, 1), (40, 2)])
def test_rake_is_a_percentage_of_the_win_rounded_down(stake: int, rake: int) -> None:
    game = GameHarness(params=with_bank(1_000, rake_bp=500)).open_session(0)
    game.bet(0, RIDE, stake)
    result = game.roll(5)
    assert [row.rake for row in result.bets] == [rake]
    assert [row.returned for row in result.bets] == [2 * stake - rake]
    assert game.stacks[0] == 10_000 + stake - rake
    assert game.state.bank == 1_000 - stake + rake
    assert game.state.treasury.rake == rake


def test_account_keeps_lifetime_totals_and_its_last_16_rolls() -> None:
    game = GameHarness().open_session(0, 1)
    game.bet(0, RIDE, 1)
    for number in range(20):
        game.bet(0, FIELD, number + 1)
        game.roll(4)
    account = game.state.accounts[0]
    assert (account.rolls, account.won, account.lost) == (20, 210, 0)
    history = account.roll_history()
    assert [entry.number for entry in history] == list(range(5, 21))
    assert history[-1].won == 20
    assert {entry.session for entry in history} == {game.session().serial}
    assert game.state.accounts[1].roll_history() == ()
