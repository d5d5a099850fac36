"""Another game through the whole program: real processes, real links, and the proof of its dice."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.node.processes import once


@pytest.mark.slow
def test_two_nodes_play_sicbo_and_anyone_can_recompute_its_dice(tmp_path: Path) -> None:
    words = ("--game", "sicbo", "--nodes", 2, "--rolls", 4, "--json", "--keep", tmp_path / "table")
    report = json.loads(once("demo", *words)[0])
    assert report["agree"] is True
    assert sum(report["chips"].values()) - report["chips"]["minted"] == report["chips"]["minted"]
    for roll in report["rolls"]:
        assert len(roll["dice"]) == 3
        script = roll["recipe"].removeprefix('python3 -c "').removesuffix('"')
        again = subprocess.run(
            [sys.executable, "-c", script], capture_output=True, text=True, check=True
        )
        assert json.loads(again.stdout) == roll["dice"]
    status, _ = once("status", "--data", tmp_path / "table" / "anna")
    assert "terms   sicbo, bank 1,000,000" in status
