"""Regression runs: scenarios in which the simulator once found a bug.

Each file in regressions/ is a scenario. Its name ends with the seed.
"""

from pathlib import Path

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario

SCENARIO_FILES = sorted((Path(__file__).parent / "regressions").glob("*.toml"))


@pytest.mark.slow
@pytest.mark.parametrize("path", SCENARIO_FILES, ids=lambda path: path.stem)
def test_regression_scenario_has_no_violations(path: Path) -> None:
    seed = int(path.stem.rpartition(".")[2])
    outcome, _ = simulate(parse_scenario(path.read_text(encoding="utf-8"), path.name), seed)
    assert outcome.violations == ()
