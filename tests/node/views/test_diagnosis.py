"""`bitcraps status --why` at a real node: while it runs, and from its files when it does not."""

import json
import signal
from pathlib import Path

import pytest

from node.cli.main import run_command
from tests.node.processes import SECONDS_MAX, answers, new_folder, start, wait_until


def test_a_node_says_what_it_waits_for_running_or_not(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = new_folder(tmp_path / "anna")
    with start("host", "--data", folder, "--name", "friday", "--seats", "1") as node:
        wait_until(lambda: answers(folder) or node.poll() is not None)
        why = ["status", "--data", str(folder), "--why"]
        assert run_command(why) == 0
        player, developer = capsys.readouterr().out.splitlines()
        assert player == ("the table waits for a player: no game is open, anybody may begin one")
        assert developer.startswith("asleep in view 1 at height 0, nothing pending")
        assert run_command([*why, "--json"]) == 0
        assert json.loads(capsys.readouterr().out)["cause"] == "players"
        node.send_signal(signal.SIGTERM)
        node.communicate(timeout=SECONDS_MAX)
    assert run_command(why) == 0
    player, developer = capsys.readouterr().out.splitlines()
    assert player.startswith("this node does not run; it stopped behind block 0: start it with")
    assert "own votes above the final block: none" in developer
