"""The simulator and real evenings: a failure opens in the same tool, an evening goes back into it."""

import json
from pathlib import Path

from netsim.runner.simulate import simulate
from netsim.scenario.from_recording import reenact
from netsim.scenario.schema import Crash, Pause, format_scenario
from node.analysis.sources import find_sources
from tests.netsim.test_cli import netsim
from tests.node.analysis.recordings import CALM, Spoken


def test_a_simulated_run_is_recorded_for_the_log(tmp_path: Path, log: Spoken) -> None:
    (tmp_path / "calm.toml").write_text(CALM.replace("9s", "3s"))
    run = netsim("run", str(tmp_path / "calm.toml"), "--seed", "1", "--no-save", "--json")[1]
    token = json.loads(run)["token"]
    code, out, err = netsim("replay", token, "--record", str(tmp_path / "nodes"))
    assert code == 0, out + err
    assert log("diff", tmp_path / "nodes" / "node-0", tmp_path / "nodes" / "node-2")[0] == 0


def test_an_evening_is_played_again_in_the_simulator_with_its_faults(
    rough: Path, tmp_path: Path
) -> None:
    scenario = reenact("again", find_sources([rough]))
    faults = {(type(one), one.nodes) for one in scenario.fault if isinstance(one, Pause | Crash)}
    assert faults == {(Crash, (3,))}
    assert len(scenario.act) > 30
    assert "does" in format_scenario(scenario)
    outcome, _ = simulate(scenario, 1)
    assert outcome.verdict == "ok"
    assert outcome.marks["bets_settled"] > 0
