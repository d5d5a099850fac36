"""`bitcraps status --why` on a running node process and on a stopped node's files."""

import json
import signal
from pathlib import Path

import pytest

from node.cli.main import run_command
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import is_node_running, new_data_dir, start, wait_until


@pytest.mark.process
def test_status_why_command_explains_the_wait_for_running_and_stopped_nodes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    data_dir = new_data_dir(tmp_path / "anna")
    with start("host", "--data", data_dir, "--name", "friday", "--seats", "1") as node:
        wait_until(lambda: is_node_running(data_dir) or node.poll() is not None)
        argv = ["status", "--data", str(data_dir), "--why"]
        assert run_command(argv) == 0
        player_line, developer_line = capsys.readouterr().out.splitlines()
        assert player_line == ("waiting for a player: nobody is playing, and anyone can sit down")
        assert developer_line.startswith("idle in view 1 at height 0, nothing pending")
        assert run_command([*argv, "--json"]) == 0
        assert json.loads(capsys.readouterr().out)["cause"] == "players"
        node.send_signal(signal.SIGTERM)
        node.communicate(timeout=TIMEOUT_SECONDS)
    assert run_command(argv) == 0
    player_line, developer_line = capsys.readouterr().out.splitlines()
    assert player_line.startswith(
        "this node is not running; it stopped after block 0: start it with"
    )
    assert "own votes above the final block: none" in developer_line
