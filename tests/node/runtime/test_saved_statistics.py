"""A node's statistics and recent rolls survive both a clean shutdown and a kill."""

import contextlib
import shutil
from typing import Any

import pytest

from node.cli.fairness import fairness
from node.control.control import Control
from node.control.requests import GetStatus
from node.runtime.saved_statistics import STATISTICS_FILE
from node.storage.config import DataDir
from tests.node.nodes import data_dir, play_rolls, solo_client, solo_node

__all__ = ["data_dir"]

ROLLS = 4


def counters_of(status: dict[str, Any]) -> dict[str, Any]:
    names = ("blocks", "actions", "operations", "rolls", "outcomes", "volume", "house_profit")
    games = ("games_total", "games_active")
    return {name: status[name] for name in (*names, *games)}


@pytest.mark.slow
async def test_recent_rolls_and_counters_survive_a_restart(data_dir: DataDir) -> None:
    async with solo_client(data_dir) as client:
        before, status = await play_rolls(client, ROLLS), await client.call(GetStatus())
        assert (await client.view()).height == before.height
    async with solo_client(data_dir) as client:
        after, status_after = await client.view(), await client.call(GetStatus())
    assert [roll.number for roll in after.recent_rolls] == list(range(1, ROLLS + 1))
    assert any(roll.payouts for roll in after.recent_rolls)
    assert after.recent_rolls == before.recent_rolls
    assert counters_of(status_after) == counters_of(status)
    assert status_after["total_uptime_ms"] > status_after["uptime_ms"]
    assert (status["fairness"]["rolls"], status_after["fairness"]) == (ROLLS, status["fairness"])


@pytest.mark.slow
@pytest.mark.parametrize("file_state", ["outdated", "missing", "truncated", "from another table"])
async def test_statistics_missing_from_the_file_are_rebuilt_from_the_store_after_a_kill(
    data_dir: DataDir, file_state: str
) -> None:
    async with solo_node(data_dir) as node:
        await play_rolls(Control(node), 2)
    old = (data_dir.require_current().root / STATISTICS_FILE).read_bytes()
    async with solo_node(data_dir) as node:
        client = Control(node)
        before, status = await play_rolls(client, 2), await client.call(GetStatus())
        charts = (await node.reports.game_report()).charts
        killed = DataDir(data_dir.root.with_name("killed"))
        shutil.copytree(data_dir.root, killed.root, ignore=shutil.ignore_patterns("*.sock"))
    contents = {
        "outdated": old,
        "missing": b"",
        "truncated": old[: len(old) // 2],
        "from another table": old.replace(b'"chain_id":"', b'"chain_id":"00'),
    }
    (killed.require_current().root / STATISTICS_FILE).write_bytes(contents[file_state])
    if file_state == "missing":
        (killed.require_current().root / STATISTICS_FILE).unlink()
    async with solo_node(killed) as node:
        client = Control(node)
        after, status_after = await client.view(), await client.call(GetStatus())
        assert (await node.reports.game_report()).charts == charts
    assert charts is not None
    assert (charts.rolls, charts.gaps) == (before.rolls, ())
    assert after.recent_rolls == before.recent_rolls
    assert counters_of(status_after) == counters_of(status)
    assert status_after["fairness"] == status["fairness"]


@pytest.mark.slow
async def test_fairness_command_computes_from_the_store_what_the_solo_client_reported(
    data_dir: DataDir, capsys: pytest.CaptureFixture[str]
) -> None:
    async with solo_client(data_dir) as client:
        await play_rolls(client, ROLLS)
        live = (await client.call(GetStatus()))["fairness"]
    with contextlib.suppress(SystemExit):
        fairness.main(["--data", str(data_dir.root), "--json"])
    output = capsys.readouterr().out
    assert f'"rolls": {ROLLS}' in output
    assert f'"chi_square_exact": "{live["chi_square_exact"]}"' in output
