"""The commands say so if a fault did not happen."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from netsim.__main__ import cli
from netsim.runner.simulate import simulate
from netsim.scenario import schema as s
from tests.netsim.tiers.test_faults import IDLE, fault, scenario_of


@pytest.mark.process
def test_run_and_sweep_name_the_missing_fault_and_exit_with_2(tmp_path: Path) -> None:
    file = tmp_path / "t.toml"
    file.write_text(s.format_scenario(scenario_of(IDLE + fault("full"))), encoding="utf-8")
    common = [str(file), "--runs", str(tmp_path)]
    run = CliRunner().invoke(cli, ["run", *common, "--json"])
    assert (run.exit_code, json.loads(run.stdout)["missing"]) == (2, ["fault 1 (full)"])
    sweep = CliRunner().invoke(cli, ["sweep", *common, "--seeds", "1..2", "--jobs", "1"])
    assert sweep.exit_code == 2
    assert "2 seeds, such as seed 1: fault 1 (full)" in sweep.stdout


@pytest.mark.parametrize(
    ("kind", "keys", "change"),
    [
        ("degraded-links", "", "[link]\nloss = 0.1"),
        ("degraded-links", "loss = 0.1\n", "[link]\nloss = 0.2"),
        ("degraded-relay", "", "corruption = 0.1"),
        ("throttle", "up = 0\ndown = 0\n", "[link]\nup = 9000"),
        ("slow-host", 'cpu = "0s"\nwrite = "0s"\n', '[nodes]\ncpu = "1ms"'),
    ],
)
def test_fault_that_changes_nothing_is_refused(kind: str, keys: str, change: str) -> None:
    relays = "[relays]\ncount = 1\n"
    same = "[link]\nloss = 0.1\n" if "loss" in keys else ""
    scenario_of(relays + fault(kind, keys + change), "node")
    with pytest.raises(s.ScenarioError, match=f"this {kind} changes nothing"):
        scenario_of(relays + fault(kind, keys + same), "node")


def test_latency_spike_without_a_delay_is_refused() -> None:
    with pytest.raises(s.ScenarioError, match="this latency-spike changes nothing"):
        scenario_of(fault("latency-spike", 'delay = "0s"'))


@pytest.mark.simulation
@pytest.mark.slow
@pytest.mark.parametrize("tier", ["core", "node"])
@pytest.mark.parametrize("kind", ["slow-host", "clock"])
def test_fault_of_a_node_that_is_down_happens_only_if_the_node_returns(
    kind: str, tier: str
) -> None:
    outage = IDLE + fault("crash", at="1s", duration="2s")
    during = simulate(scenario_of(outage + fault(kind, duration="500ms"), tier), 1)[0]
    assert (during.verdict, list(during.missing)) == ("unknown", [f"fault 2 ({kind})"])
    beyond = simulate(scenario_of(outage + fault(kind, duration="1500ms"), tier), 1)[0]
    assert beyond.verdict == "ok"
