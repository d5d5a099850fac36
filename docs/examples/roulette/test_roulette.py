"""Run with pytest after installing the package."""

from pathlib import Path

from netsim import load_scenario, simulate


def test_rules_pay_what_the_model_expects_although_a_leader_crashes():
    simulate(load_scenario(Path(__file__).with_name("faults.toml")), seed=1).assert_ok()
