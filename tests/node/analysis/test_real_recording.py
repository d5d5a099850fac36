"""A real table of four with a stall, a restart and a slow peer, read from its folders afterwards."""

import json
import re
from pathlib import Path

import pytest

from node.analysis import run_summaries as evening_account
from node.recording import run_summary as account
from tests.netsim.test_cli import netsim
from tests.node.analysis.recordings import Spoken, named_otherwise

# The pause outlasts the longest rest that a table may need: the dice pass on after `thrower_ms`.
SCENARIO = """
name = "evening"
tier = "real"
duration = "18s"
[nodes]
count = 4
[workload]
think = "200ms"
[[fault]]
kind = "spike"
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


@pytest.mark.slow
def test_the_story_of_a_real_table_is_read_from_folders_a_bundle_and_three_of_four(
    tmp_path: Path, log: Spoken, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "evening.toml").write_text(SCENARIO)
    code, out, err = netsim(
        "run", str(tmp_path / "evening.toml"), "--seed", "1", "--json", "--runs", str(tmp_path)
    )
    assert code == 0, out + err
    nodes = Path(json.loads(out)["run"]) / "nodes"
    monkeypatch.setattr(account, "STALL_MS", 1_500)
    monkeypatch.setattr(evening_account, "LATE_BLOCKS_MIN", 1)
    # The nodes themselves took such a short one for none.
    code, told = log(nodes, "--replay")
    assert code == 1
    # The two may fall asleep before a vote, or between the close of the betting and their shares.
    stall = (
        r"nothing became final: (the table waits for .*player [12].*: 3 of 4 nodes have to agree"
        r"|the dice wait for .*player [12].*: 3 of 4 have to open them)"
    )
    assert re.search(stall, told), told
    assert re.search(r"player 3's node was killed, .*; it was back after", told), told
    assert re.search("player 0's node answered after", told), told
    assert log("bundle", tmp_path / "evening.zip", nodes)[0] == 0
    assert log(tmp_path / "evening.zip", "--replay") == (code, named_otherwise(told))
    others = log(*(nodes / f"node-{at}" for at in range(3)), "--replay")[1]
    assert re.search(stall, others), others
    assert re.search(r"player 3 was away for \d", others), others
    assert log("diff", nodes / "node-0", nodes / "node-3")[0] == 0
