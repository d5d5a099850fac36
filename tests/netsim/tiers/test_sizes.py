"""Large tables. `make largest` runs the largest one of each tier, which takes too long for here."""

from pathlib import Path
from typing import get_args

import pytest

from netsim import ScenarioError, load_scenario, parse_scenario, simulate
from netsim.scenario.schema import Tier

LARGEST = Path(__file__).parents[2] / "stress/largest"


@pytest.mark.parametrize("tier", get_args(Tier))
def test_long_suite_has_the_largest_table_that_the_tier_accepts(tier):
    path = LARGEST / f"{tier}.toml"
    scenario = load_scenario(path)
    assert scenario.tier == tier
    count = scenario.table_size
    with pytest.raises(ScenarioError, match=f"the limit of {count}"):
        parse_scenario(path.read_text("utf-8").replace(f"count = {count}", f"count = {count + 1}"))


@pytest.mark.slow
@pytest.mark.simulation
def test_smallest_table_whose_dealers_rotate_passes():
    text = 'name = "large"\nduration = "1s"\nnodes.count = 32\nworkload.think = "2s"\n'
    simulate(parse_scenario(text), 1).assert_ok()


@pytest.mark.slow
@pytest.mark.simulation
def test_ledger_follows_rotating_dealers_through_rolls_and_epochs(monkeypatch):
    for module in "consensus.beacon.state", "netsim.checkers.dealers":
        monkeypatch.setattr(f"{module}.EVERY_DEALER_MAX", 3)
    text = """
        name = "rotation"
        duration = "12s"
        nodes = {count = 4, newcomers = 1}
        workload.think = "100ms"
        fault = [{kind = "join", at = "5s"}]
        expect = {rolls = 10, counters = ["epochs"]}
    """
    simulate(parse_scenario(text), 1).assert_ok()
