"""The examples that use `node.api`."""

import re
from pathlib import Path

import pytest
import trio

from docs.examples import hundred_games, watch_table
from node.api import host_table
from tests.node.processes import UNTIMED_RULES


@pytest.mark.slow
async def test_four_nodes_play_a_hundred_games_and_agree(
    capsys: pytest.CaptureFixture[str],
) -> None:
    await hundred_games.main()
    *nodes, verdict = capsys.readouterr().out.splitlines()
    bank = nodes[0].rpartition(" ")[2]
    assert nodes == [f"Player {n}: 100 games, 100 rolls, bank {bank}" for n in range(1, 5)]
    assert verdict == "The nodes agree."


def test_hundred_games_has_at_most_30_lines_of_code_and_imports_only_trio_and_the_api() -> None:
    source = Path(hundred_games.__file__).read_text("utf-8")
    code = re.sub(r'""".*?"""', "", source, flags=re.DOTALL)
    assert len([line for line in code.splitlines() if line.strip()]) <= 30
    assert re.findall(r"^ *(?:from|import) ([\w.]+)", code, re.MULTILINE) == ["trio", "node.api"]


@pytest.mark.slow
async def test_watcher_has_no_vote_and_prints_bets_and_rolls_until_the_game_is_over(
    capsys: pytest.CaptureFixture[str],
) -> None:
    async with host_table("Anna", rules=UNTIMED_RULES) as anna, trio.open_nursery() as nursery:
        nursery.start_soon(watch_table.main, anna.invite)
        while not capsys.readouterr().out.startswith("Watching Anna's table."):  # noqa: ASYNC110
            await trio.sleep(0.1)
        session = await anna.sit()
        await session.bet("field 5")
        await session.bet("pass 10")
        roll = await session.roll()
        assert [player.wants_vote for player in (await anna.view()).players] == [True, False]
        await anna.leave()
    assert capsys.readouterr().out.splitlines() == [
        "Anna bets 5 on field.",
        "Anna bets 10 on pass.",
        f"Roll 1: {roll.dice}",
        *(f"  Anna: {payout.chips:+} on {payout.bet}" for payout in roll.payouts),
        "The game is over.",
    ]
