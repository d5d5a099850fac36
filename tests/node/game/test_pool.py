"""A bank that is a pool, funded and owned by the players."""

import msgspec
import pytest
from hypothesis import given, strategies as st

from node.game.operations import Fund, Ready, Roll, TakeDown, Withdraw
from node.game.params import BankMode
from node.game.receipts import ReceiptCode
from node.game.treasury import apportion
from tests.node.game.tables import SHORT_TIMERS, GameHarness, count_chips
from tests.node.game.tiny import FIELD, RIDE

POOL = msgspec.structs.replace(SHORT_TIMERS, bank=0, bank_mode=BankMode.POOL, buy_in=1_000)


def pool_shares(game: GameHarness) -> list[int]:
    return [account.pooled for account in game.state.accounts]


@pytest.fixture
def game() -> GameHarness:
    """Return a game in which players 1 and 2 own 300 and 100 chips of the pool."""
    game = GameHarness(players=3, params=POOL).open_session(0, 1, 2)
    game.expect_ok((1, Fund(300)), (2, Fund(100)))
    return game


def test_pool_starts_empty_and_covers_bets_once_it_is_funded() -> None:
    game = GameHarness(players=2, params=POOL).open_session(0)
    assert game.state.bank == 0
    assert game.expect_ok((1, Fund(50))) == [()]
    game.bet(0, RIDE, 50)
    assert game.racks == [950, 950]


def test_lost_bet_is_shared_among_pool_owners_in_proportion(game: GameHarness) -> None:
    game.bet(0, RIDE, 100)
    game.roll(0)
    assert pool_shares(game) == [0, 375, 125]
    assert game.state.bank == 500
    assert game.racks == [900, 700, 900]


def test_winning_bet_is_paid_by_pool_owners_in_proportion(game: GameHarness) -> None:
    game.bet(0, RIDE, 400)
    game.roll(5)
    assert pool_shares(game) == [0, 0, 0]
    assert game.racks == [1_400, 700, 900]
    assert game.expect_refusal(0, Withdraw(1)).code == ReceiptCode.EXCEEDS_POOL_SHARE


def test_leftover_chip_goes_to_the_pool_owner_with_the_largest_remainder(game: GameHarness) -> None:
    game.bet(0, RIDE, 1)
    game.roll(0)
    # The exact shares of 401 chips are 300.75 and 100.25.
    assert pool_shares(game) == [0, 301, 100]
    game.bet(0, RIDE, 1)
    game.expect_ok((1, Ready(0)), (2, Ready(0)))
    game.bet(1, RIDE, 1)
    game.roll(0)
    assert sum(pool_shares(game)) == game.state.bank == 403


def test_pool_owner_can_bet_against_the_pool(game: GameHarness) -> None:
    game.bet(1, RIDE, 100)
    game.roll(0)
    assert game.racks[1] == 600
    assert pool_shares(game) == [0, 375, 125]


def test_withdrawal_is_limited_to_the_owners_share_and_to_unreserved_chips(
    game: GameHarness,
) -> None:
    receipt = game.expect_refusal(1, Withdraw(301))
    assert (receipt.code, receipt.values) == (ReceiptCode.EXCEEDS_POOL_SHARE, (301, 300))
    game.bet(0, RIDE, 250)
    receipt = game.expect_refusal(1, Withdraw(151))
    assert (receipt.code, receipt.values) == (ReceiptCode.POOL_RESERVED, (150,))
    game.expect_ok((1, Withdraw(150)))
    assert (pool_shares(game), game.racks[1], game.state.bank) == ([0, 150, 100], 850, 250)
    game.expect_ok((0, TakeDown(0, RIDE, 0)), (2, Withdraw(100)))
    assert game.state.bank == 150


def test_reserve_ratio_lowers_the_amount_that_can_be_withdrawn_from_the_pool() -> None:
    params = msgspec.structs.replace(POOL, reserve_bp=15_000)
    game = GameHarness(players=2, params=params).open_session(0)
    game.expect_ok((1, Fund(300)))
    game.bet(0, RIDE, 101)
    receipt = game.expect_refusal(1, Withdraw(149))
    assert (receipt.code, receipt.values) == (ReceiptCode.POOL_RESERVED, (148,))
    game.expect_ok((1, Withdraw(148)))


@pytest.mark.parametrize("amount", [0, -5, 2**53, 2**63])
def test_funding_or_withdrawing_an_out_of_range_amount_is_refused(
    game: GameHarness, amount: int
) -> None:
    assert game.expect_refusal(1, Fund(amount)).code == ReceiptCode.INVALID_AMOUNT
    assert game.expect_refusal(1, Withdraw(amount)).code == ReceiptCode.EXCEEDS_POOL_SHARE


def test_funding_the_pool_with_more_than_the_player_has_is_refused(game: GameHarness) -> None:
    receipt = game.expect_refusal(1, Fund(701))
    assert (receipt.code, receipt.values) == (ReceiptCode.NOT_ENOUGH_CHIPS, (701, 700))


def test_pool_is_locked_between_calling_and_settling_a_roll(game: GameHarness) -> None:
    game.bet(0, RIDE, 100)
    game.expect_ok((1, Ready(0)), (2, Ready(0)), (0, Roll(0)))
    assert game.expect_refusal(1, Withdraw(10)).code == ReceiptCode.POOL_LOCKED
    assert game.expect_refusal(0, Fund(10)).code == ReceiptCode.POOL_LOCKED
    (receipt,) = game.run_block((1, Withdraw(10)), outcomes=[(0, 0)])
    assert receipt.code == ReceiptCode.DONE


def test_chips_in_a_pool_without_owners_go_to_the_next_player_who_funds_it(
    game: GameHarness,
) -> None:
    game.bet(0, RIDE, 200)
    game.bet(0, FIELD, 200)
    game.roll(5)
    assert (game.state.bank, sum(pool_shares(game))) == (0, 0)
    state = game.state.fork()
    state.treasury.bank += 7
    state.accounts[0].chips -= 7
    state.begin_block(99, game.state.time_ms + 1, can_close=True)
    assert state.apply(2, Fund(10), 0).code == ReceiptCode.DONE
    assert state.accounts[2].pooled == state.bank == 17
    assert count_chips(state) == state.minted


def test_pool_operations_are_refused_when_the_table_has_its_own_bank() -> None:
    game = GameHarness()
    assert game.expect_refusal(0, Fund(1)).code == ReceiptCode.NO_POOL
    assert game.expect_refusal(0, Withdraw(1)).code == ReceiptCode.NO_POOL


@pytest.mark.slow
@given(
    parts=st.lists(st.integers(0, 2**50), min_size=1, max_size=12).filter(any),
    total=st.integers(0, 2**53),
)
def test_apportioned_shares_sum_to_the_total_and_are_within_one_chip_of_exact(
    parts: list[int], total: int
) -> None:
    shares, sum_of_parts = apportion(parts, total), sum(parts)
    assert sum(shares) == total
    for part, share in zip(parts, shares, strict=True):
        assert abs(share * sum_of_parts - part * total) < sum_of_parts
        assert part or not share


def test_apportion_breaks_ties_in_favor_of_the_first_owner() -> None:
    assert apportion([5, 5, 5], 10) == [4, 3, 3]
    assert apportion([0, 1, 1], 3) == [0, 2, 1]
