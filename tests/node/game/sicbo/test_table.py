"""Sic bo played through a `GameSession`: choice of shooter, refusals and a small bank."""

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from node.game.operations import CreateSession, PassDice, PlaceBet, Ready, Roll
from node.game.receipts import ReceiptCode, describe
from node.game.registry import CRAPS, GAMES, SICBO, encode_choice
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import ROLLS, SicboBet, make_rules
from tests.node.game.real_games import sicbo_game
from tests.node.game.tables import SHORT_TIMERS, GameHarness, count_chips

KEYS = [key for entry in make_rules(SicboParams()).bet_catalog() for key, _ in entry.bets]


def test_sic_bo_table_refuses_to_create_a_craps_session() -> None:
    params = msgspec.structs.replace(SHORT_TIMERS, rules=encode_choice(SICBO))
    game = GameHarness(players=1, params=params, games=GAMES)
    assert game.expect_refusal(0, CreateSession(CRAPS)).code == ReceiptCode.NO_GAME
    game.expect_ok((0, CreateSession(SICBO)))


def test_any_player_with_a_bet_can_shoot_and_the_dice_rotate_after_each_roll() -> None:
    game = sicbo_game()
    game.bet(1, SicboBet.BIG, 10)
    game.bet(2, SicboBet.SMALL, 10)
    assert game.state.shooter(0) == 1
    assert game.expect_refusal(0, Roll(0)).code == ReceiptCode.NOT_SHOOTER
    result = game.roll(ROLLS.index((4, 4, 5)))
    assert (result.hand_ended, result.next_shooter) == (1, (2,))
    assert sorted(result.dice) == [4, 4, 5]
    assert game.stacks == [10_000, 10_010, 9_990]
    game.bet(0, SicboBet.ODD, 10)
    game.bet(2, SicboBet.ODD, 10)
    assert game.state.shooter(0) == 2
    game.roll(ROLLS.index((1, 1, 1)))
    assert game.stacks == [9_990, 10_010, 9_980]
    assert game.state.shooter(0) == 0


def test_sic_bo_shooter_can_pass_the_dice() -> None:
    game = sicbo_game()
    game.bet(0, SicboBet.BIG, 10)
    game.bet(1, SicboBet.BIG, 10)
    game.expect_ok((0, PassDice(0)))
    assert game.state.shooter(0) == 1


def test_sic_bo_refusal_gets_its_message_from_the_sic_bo_rules() -> None:
    game = sicbo_game()
    refusal = game.expect_refusal(0, PlaceBet(0, SicboBet.TOTAL, 3, 10))
    assert describe(refusal, game.state.rules_of(0)) == "sicbo has no bet 5/3"


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    bank=st.integers(20, 2_000),
    rounds=st.lists(
        st.tuples(
            st.lists(
                st.tuples(st.integers(0, 2), st.sampled_from(KEYS), st.integers(1, 30)), max_size=12
            ),
            st.integers(0, len(ROLLS) - 1),
        ),
        min_size=1,
        max_size=5,
    ),
)
def test_small_bank_pays_every_bet_that_it_accepted(
    bank: int, rounds: list[tuple[list[tuple[int, tuple[int, int], int]], int]]
) -> None:
    game = sicbo_game(bank=bank, buy_in=300)
    for bets, outcome in rounds:
        game.run_block(*((player, PlaceBet(0, *key, amount)) for player, key, amount in bets))
        if game.session().layout == 0:
            continue
        shooter = game.state.shooter(0)
        assert shooter is not None
        game.expect_ok(*((player, Ready(0)) for player in range(3)), (shooter, Roll(0)))
        game.run_block(outcomes=[(0, outcome)])
        assert game.results[-1].returned == ()
        assert game.session().layout == 0
        assert count_chips(game.state) == game.state.minted
