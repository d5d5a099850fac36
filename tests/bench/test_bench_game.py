"""Test the output of the game benchmark and compare its balances with those of crapssim."""

import json
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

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

ROOT = Path(__file__).parent.parent.parent


@pytest.mark.process
@pytest.mark.long
def test_game_benchmark_prints_json_results_for_all_workloads() -> None:
    process = subprocess.run(
        [sys.executable, "-m", "bench.game", "--json", "--runs", "1", "--rolls", "100"],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    results = json.loads(process.stdout)
    for name in (
        "eight_players_busy",
        "eight_players_one_style_each",
        "eight_players_same_style",
        "one_player",
    ):
        assert results[name]["rolls_per_s"] > 0
        assert results[name]["balance_difference"] == 0
    assert results["sessions_1000"]["action_p99_us"] > 0
    assert results["block_of_1000"]["apply_block_ms"] > 0
    assert results["thousand_players"]["root_us"] > 0
    assert "casino_host_ms" in results["new_table"]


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
