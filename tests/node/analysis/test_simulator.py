"""`bitcraps log` reads simulated runs."""

import json
from datetime import datetime
from pathlib import Path

import pytest
from click.testing import CliRunner

from netsim.cli import cli
from netsim.model.host import WALL_MS_START
from node.recording.log_setup import LOG_FILE, parse_line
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
def test_recorded_replay_of_whole_nodes_gives_each_its_own_log_in_simulated_time(
    tmp_path: Path, log: LogCommand
) -> None:
    (tmp_path / "crash.toml").write_text(
        'name = "crash"\ntier = "node"\nduration = "4s"\nnodes.count = 2\n'
        'fault = [{kind = "crash", at = "2s", for = "1s", nodes = [1]}]\n'
    )
    runs, nodes = tmp_path / "runs", tmp_path / "nodes"
    CliRunner().invoke(cli, ["run", str(tmp_path / "crash.toml"), "--seed=1", f"--runs={runs}"])
    replay = CliRunner().invoke(cli, ["replay", str(next(runs.iterdir())), f"--record={nodes}"])
    assert "the digest matches" in replay.stdout

    def seconds_of(event: str, node: int) -> list[int]:
        lines = (nodes / f"0-{node}" / LOG_FILE).read_text("utf-8").splitlines()
        times = (str(each["time"]) for each in map(parse_line, lines) if each["event"] == event)
        return [int(datetime.fromisoformat(t).timestamp()) - WALL_MS_START // 1_000 for t in times]

    assert (seconds_of("start", 0), seconds_of("start", 1)) == ([0], [0, 3])
    assert 2 not in seconds_of("stop", 1), "a power cut leaves no line"
    assert "player 1" in log(nodes)[1]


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


@pytest.mark.simulation
def test_node_that_restarts_before_its_first_file_exists_is_recorded(
    tmp_path: Path, log: LogCommand
) -> None:
    crash = '[[fault]]\nkind = "crash"\nat = "50ms"\nfor = "50ms"\nnodes = [3]\neffects = 0\n'
    record_scenario(HEALTHY_SCENARIO.replace("9s", "1s") + crash, tmp_path)
    assert log("show", "--kind", "start", tmp_path / "node-3")[1].count(" start ") == 2
    assert log(tmp_path) == log("--replay", tmp_path)
