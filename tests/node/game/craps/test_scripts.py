"""Runs the golden scripts of whole craps hands. The `script` module defines their syntax."""

from pathlib import Path

import pytest

from tests.node.game.craps.script import run_script

SCRIPTS = sorted((Path(__file__).parents[3] / "data" / "craps").glob("*.txt"))


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_golden_craps_script_produces_its_recorded_results(path: Path, rewrite: bool) -> None:
    text = path.read_text(encoding="utf-8")
    if rewrite:
        path.write_text(run_script(text), encoding="utf-8")
        return
    assert run_script(text) == text


def test_at_least_ten_golden_craps_scripts_are_found() -> None:
    assert len(SCRIPTS) >= 10
