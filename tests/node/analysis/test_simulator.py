"""`bitcraps log` reads simulated runs."""

import json
from pathlib import Path

import pytest

from tests.netsim.command import run_netsim
from tests.node.analysis.recordings import HEALTHY_SCENARIO, LogCommand, record_scenario


@pytest.mark.process
def test_replay_token_with_record_option_writes_recordings_that_log_can_read(
    tmp_path: Path, log: LogCommand
) -> None:
    (tmp_path / "calm.toml").write_text(HEALTHY_SCENARIO.replace("9s", "3s"))
    run = run_netsim("run", str(tmp_path / "calm.toml"), "--seed", "1", "--no-save", "--json")[1]
    token = json.loads(run)["token"]
    code, out, err = run_netsim("replay", token, "--record", str(tmp_path / "nodes"))
    assert code == 0, out + err
    assert log("diff", tmp_path / "nodes" / "node-0", tmp_path / "nodes" / "node-2")[0] == 0


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("kind", "target"), [("partition", "groups = [[1], [0, 2, 3]]"), ("pause", "nodes = [1]")]
)
def test_long_outage_of_an_idle_node_in_the_core_tier_is_not_blamed_on_a_byzantine_leader(
    kind: str, target: str, tmp_path: Path, log: LogCommand
) -> None:
    fault = f'[[fault]]\nkind = "{kind}"\nat = "3s"\nfor = "15s"\n{target}\n'
    record_scenario(HEALTHY_SCENARIO.replace("9s", "20s").replace("300ms", "2s") + fault, tmp_path)
    incidents = json.loads(log("--json", tmp_path)[1])["incidents"]
    assert [(incident["kind"], incident["slots"]) for incident in incidents] == [(kind, [1])]
