"""The commands say so if a fault did not happen."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from netsim.cli import cli
from netsim.runner import shrink
from netsim.runner.simulate import simulate
from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.toml_format import format_scenario
from tests.netsim.scenarios import IDLE, NODE_1, fault, scenario_of


@pytest.mark.process
def test_run_and_sweep_name_the_missing_fault_and_exit_with_2(tmp_path: Path) -> None:
    file = tmp_path / "t.toml"
    file.write_text(format_scenario(scenario_of(IDLE + fault("full"))), encoding="utf-8")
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


def sit(node: int) -> str:
    return f'[[operation]]\nat = "2500ms"\nnode = {node}\ncommand = "sit"\n'


@pytest.mark.simulation
@pytest.mark.parametrize(
    "obstacle",
    [
        fault("crash", NODE_1, at="1s", duration="2s"),
        fault("pause", NODE_1, at="1s", duration="2s"),
        '[[byzantine]]\nstrategy = "silent"\nnodes = [1]\n',
    ],
    ids=["down", "paused", "faulty"],
)
def test_skipped_operation_makes_the_run_inconclusive(obstacle: str) -> None:
    outcome, _ = simulate(scenario_of(IDLE + obstacle + sit(0) + sit(1)), 1)
    text = "1 of the scripted operations (a node was down, paused or faulty)"
    assert (outcome.verdict, outcome.missing) == ("unknown", (text,))


@pytest.mark.simulation
def test_swarm_only_counts_a_skipped_operation() -> None:
    outage = fault("crash", NODE_1, at="1s", duration="2s")
    outcome, _ = simulate(scenario_of(f"{IDLE}{outage}{sit(1)}[swarm]\nomit_fault = 0.001"), 1)
    assert (outcome.verdict, outcome.counters["operations_skipped"]) == ("ok", 1)


@pytest.mark.parametrize(
    ("key", "entry"),
    [("omit_fault", fault("crash")), ("omit_byzantine", '[[byzantine]]\nstrategy = "silent"\n')],
    ids=["faults", "attackers"],
)
def test_swarm_that_always_omits_an_entry_is_refused(key: str, entry: str) -> None:
    scenario_of(f"{entry}[swarm]\n{key} = 0.9")
    with pytest.raises(s.ScenarioError, match="every seed would omit"):
        scenario_of(f"{entry}[swarm]\n{key} = 1.0")


def test_behavior_that_no_player_gets_is_refused() -> None:
    workload = f"[workload]\nplayers = {['random'] * 4 + ['spectator']}\n"
    for fifth in ("[nodes]\ncount = 5", "[nodes]\nnewcomers = 1", "[table]\nguests = [0]"):
        scenario_of(workload + fifth)
    for only_four in ("", "[nodes]\ncount = 5\n[swarm]\ntable_sizes = [4, 5]"):
        with pytest.raises(s.ScenarioError, match="none of the 4 players would be 'spectator'"):
            scenario_of(workload + only_four)


def test_shrinker_can_remove_the_only_player_with_a_behavior() -> None:
    workload = f"[workload]\nplayers = {['random'] * 4 + ['spectator']}\n"
    scenario = scenario_of(workload + "[table]\nguests = [0]")
    for smaller in (*shrink._fewer_nodes(scenario), *shrink._fewer_guests(scenario)):
        assert parse_scenario(format_scenario(smaller)).workload.players == ("random",) * 4
