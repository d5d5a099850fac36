"""End-to-end test of sic bo with node processes, including recomputing the dice."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.node.processes import run_checked


@pytest.mark.process
@pytest.mark.slow
def test_two_nodes_play_sicbo_and_every_roll_can_be_recomputed(tmp_path: Path) -> None:
    args = ("--game", "sicbo", "--nodes", 2, "--rolls", 4, "--json", "--keep", tmp_path / "table")
    report = json.loads(run_checked("demo", *args)[0])
    assert report["agree"] is True
    assert sum(report["chips"].values()) - report["chips"]["minted"] == report["chips"]["minted"]
    for roll in report["rolls"]:
        assert len(roll["dice"]) == 3
        script = roll["check_command"].partition(' -I -c "')[2].removesuffix('"')
        result = subprocess.run(
            [sys.executable, "-c", script], capture_output=True, text=True, check=True
        )
        assert json.loads(result.stdout) == roll["dice"]
    status, _ = run_checked("status", "--data", tmp_path / "table" / "anna")
    assert "rules   sicbo, bank 500,000,000" in status
