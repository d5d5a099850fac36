"""Compare the balances of the game benchmark with those of crapssim."""

from importlib.util import find_spec

import pytest

from bench.game import (
    EIGHT_BUSY,
    EIGHT_SAME_STYLE,
    EIGHT_STYLES,
    ONE_PLAYER,
    BettingStyle,
    BitCrapsGame,
    run_crapssim,
)

pytestmark = [
    pytest.mark.extended,
    pytest.mark.posix("crapssim imports numpy, which aborts under Wine 8"),
]


@pytest.mark.slow
@pytest.mark.skipif(find_spec("crapssim") is None, reason="crapssim is not installed")
@pytest.mark.parametrize("players", [ONE_PLAYER, EIGHT_SAME_STYLE, EIGHT_STYLES, EIGHT_BUSY])
def test_same_strategies_and_dice_give_the_same_balances_as_crapssim(
    players: tuple[BettingStyle, ...],
) -> None:
    game = BitCrapsGame(players, 1)
    game.play(200)
    reference = run_crapssim(players, game.dice, 1)
    assert reference is not None
    assert game.balances() == reference.balances
