"""Opening stacks and rebuys: both are buy-ins, and neither changes a net result."""

import pytest
from msgspec.structs import replace

from consensus.encoding import DecodeError, Digest
from node.game.operations import Rebuy, Roll
from node.game.params import CHIPS_MAX
from node.game.receipts import Receipt, ReceiptCode
from node.game.state import GameState
from node.views.table import PlayerViews, build_view
from tests.node.game.tables import SHORT_TIMERS, GameHarness
from tests.node.game.tiny import FIELD, GAMES, RIDE


def table(*stacks: int, **changes: int) -> GameHarness:
    """Return a game with a buy-in of 100, whose players start with `stacks`."""
    params = replace(SHORT_TIMERS, **{"buy_in": 100, **changes})
    game = GameHarness(len(stacks), params)
    game.state = GameState.genesis(params, len(stacks), GAMES, stacks=stacks)
    return game


def nets(game: GameHarness) -> list[int]:
    state = game.state
    return [state.chips_of(slot) - account.bought_in for slot, account in enumerate(state.accounts)]


def test_rebuy_tops_up_stack_and_bets_in_all_sessions_to_the_buy_in() -> None:
    game = table(60, 500, bank=500).open_session(0).open_session(0)
    game.bet(0, FIELD, 10)
    game.bet(0, FIELD, 20, slot=1)
    assert game.expect_ok((0, Rebuy())) == [(40,)]
    assert (game.stacks, game.state.minted, nets(game)) == ([70, 500], 1_100, [0, 0])
    assert game.expect_refusal(0, Rebuy()) == Receipt(ReceiptCode.REBUY_NOT_NEEDED, (100, 100))


def test_rebuy_while_the_dice_are_out_leaves_the_bet_and_the_loss_and_is_counted() -> None:
    games = [table(10, rebuys_max=1).open_session(0) for _ in range(2)]
    for game, between in zip(games, ((), ((0, Rebuy()),)), strict=True):
        game.bet(0, RIDE, 10)
        game.expect_ok((0, Roll(0)))
        game.expect_ok(*between)
        game.run_block(outcomes=[(0, 0)])
    assert nets(games[0]) == nets(games[1])
    assert games[1].state.accounts[0].bought_in == 100
    assert games[1].expect_refusal(0, Rebuy()) == Receipt(ReceiptCode.NO_REBUYS_LEFT, (1,))


def test_rebuy_beyond_the_chip_limit_is_refused() -> None:
    game = table(0, 0, 0, bank=CHIPS_MAX - 300)
    game.state.admit(200)
    game.expect_ok((0, Rebuy()))
    assert game.expect_refusal(1, Rebuy()).code == ReceiptCode.TOO_MANY_CHIPS


def test_view_shows_buy_ins_nets_and_rebuys() -> None:
    game = table(70, 30, bank=70).open_session(1)
    views = PlayerViews()

    def shown() -> list[tuple[int, int, int]]:
        view = build_view(
            game.state, (), table="t", names="ab", me=0, state_root=Digest(b""), player_views=views
        )
        return [(player.bought_in, player.net, player.rebuy) for player in view.players]

    game.bet(1, FIELD, 10)
    game.bet(1, RIDE, 5)
    assert shown() == [(70, 0, 30), (30, 0, 70)]
    game.roll(0)
    won = game.state.bank - 70
    assert won
    assert shown() == [(70, 0, 30), (30, -won, 70 + won)]


def test_state_whose_buy_ins_do_not_match_the_minted_chips_is_rejected() -> None:
    state = table(5, 6).state
    state.accounts[0].bought_in += 1
    with pytest.raises(DecodeError, match="buy-ins do not add up"):
        GameState.from_leaves(state.params, state.leaves(), GAMES)


def test_state_with_a_chip_that_nobody_bought_is_rejected() -> None:
    state = table(5, 6).state
    state.accounts[0].chips += 1
    with pytest.raises(DecodeError, match="chips do not add up"):
        GameState.from_leaves(state.params, state.leaves(), GAMES)
