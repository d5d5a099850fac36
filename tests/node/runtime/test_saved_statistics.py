"""A node's statistics and recent rolls survive both a clean shutdown and a kill."""

import contextlib
import shutil
from pathlib import Path
from typing import Any

import pytest
import trio

from node.cli.fairness import fairness
from node.control.control import Control, NodeAccess
from node.control.requests import GetStatus
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Roll, Sit
from node.runtime.saved_statistics import STATISTICS_FILE
from node.storage.config import DataDir
from node.views.table import TableView
from tests.node.nodes import solo_client, solo_node

ROLLS = 4


async def play(client: NodeAccess, rolls: int) -> TableView:
    view = await client.view()
    if view.session < 0:
        await client.submit([CreateSession(1), Sit(0)])
    target = view.rolls + rolls
    while (view := await client.view()).rolls < target:
        await client.submit([PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.FIELD, 0, 10)])
        await client.submit([Roll(0)])
        await trio.sleep(0.05)
    return view


def counters_of(status: dict[str, Any]) -> dict[str, Any]:
    names = ("blocks", "actions", "operations", "rolls", "outcomes", "volume", "house_profit")
    games = ("games_total", "games_active")
    return {name: status[name] for name in (*names, *games)}


@pytest.fixture
def data_dir(tmp_path: Path) -> DataDir:
    return DataDir(tmp_path / "node")


async def test_recent_rolls_and_counters_survive_a_restart(data_dir: DataDir) -> None:
    async with solo_client(data_dir) as client:
        before, status = await play(client, ROLLS), await client.call(GetStatus())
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
        await play(Control(node), 2)
    old = (data_dir.require_current().root / STATISTICS_FILE).read_bytes()
    async with solo_node(data_dir) as node:
        client = Control(node)
        before, status = await play(client, 2), await client.call(GetStatus())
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


async def test_fairness_command_computes_from_the_store_what_the_solo_client_reported(
    data_dir: DataDir, capsys: pytest.CaptureFixture[str]
) -> None:
    async with solo_client(data_dir) as client:
        await play(client, ROLLS)
        live = (await client.call(GetStatus()))["fairness"]
    with contextlib.suppress(SystemExit):
        fairness.main(["--data", str(data_dir.root), "--json"])
    output = capsys.readouterr().out
    assert f'"rolls": {ROLLS}' in output
    assert f'"chi_square_exact": "{live["chi_square_exact"]}"' in output
