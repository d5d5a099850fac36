"""`bitcraps log` on four node processes that had a stall, a restart and a slow peer."""

import json
import re
from pathlib import Path

import pytest

from node.analysis import run_cache
from node.recording import run_summary
from tests.netsim.command import run_netsim
from tests.node.analysis.recordings import LogCommand, pseudonymized

# The pause is longer than the longest possible idle period, which ends when the dice are rolled
# after `betting_max_ms`.
SCENARIO = """
name = "recorded"
key_label = "evening"
tier = "process"
duration = "18s"
[nodes]
count = 4
[workload]
think = "200ms"
[[fault]]
kind = "latency-spike"
at = "0s"
for = "18s"
nodes = [0]
delay = "400ms"
[[fault]]
kind = "pause"
at = "3s"
for = "8s"
nodes = [1, 2]
[[fault]]
kind = "crash"
at = "12500ms"
for = "2s"
nodes = [3]
[liveness]
within = "90s"
rolls = 1
"""


@pytest.mark.posix("the process tier needs POSIX signals")
@pytest.mark.process
@pytest.mark.long
def test_summary_finds_faults_from_data_dirs_from_their_bundle_and_from_a_subset(
    tmp_path: Path, log: LogCommand, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "scenario.toml").write_text(SCENARIO)
    code, out, err = run_netsim(
        "run", str(tmp_path / "scenario.toml"), "--seed", "1", "--json", "--runs", str(tmp_path)
    )
    assert code == 0, out + err
    nodes = Path(json.loads(out)["run"]) / "nodes"
    monkeypatch.setattr(run_summary, "STALL_MS", 1_500)
    # Worker processes would replay with the default threshold.
    monkeypatch.setattr(run_cache, "PARALLEL_BYTES_MIN", 1 << 40)
    # The nodes' saved reports used the default threshold and omit such a short stall, so replay.
    code, output = log(nodes, "--replay")
    assert code == 1
    stall = r"stall +the table finalized no block"
    assert sorted(re.findall(r"pause +(player \d).* for [789]", output)) == ["player 1", "player 2"]
    assert re.search(stall, output), output
    assert re.search(
        r"player 3's node ended .* without recording why.*; it was back after", output
    ), output
    assert re.search("slow-link +player 0's link was slow", output), output
    assert log("bundle", tmp_path / "bundle.zip", nodes)[0] == 0
    assert log(tmp_path / "bundle.zip", "--replay") == (code, pseudonymized(output))
    subset_output = log(*(nodes / f"node-{index}" for index in range(3)), "--replay")[1]
    assert re.search(stall, subset_output), subset_output
    assert re.search(r"unknown .* received nothing from player 3 for \d", subset_output), (
        subset_output
    )
    assert log("diff", nodes / "node-0", nodes / "node-3")[0] == 0
