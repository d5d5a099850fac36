"""Scripts drive a running node with `play -c`, or with commands from a pipe."""

import re
from pathlib import Path

import pytest

from node.network.invite import parse_invite
from tests.node.node_processes import NodeProcesses, nodes
from tests.node.processes import TIMEOUT_SECONDS, new_data_dir, read_files, run_checked

__all__ = ["nodes"]

pytestmark = pytest.mark.process
UNTIMED = ("--rule", "betting_min_ms=0", "--rule", "betting_max_ms=600000")


def test_command_never_starts_a_node(nodes: NodeProcesses, tmp_path: Path) -> None:
    nodes.open_table(["anna"], bot=())
    nodes.stop()
    for path in (nodes.data_dir("anna"), new_data_dir(tmp_path / "ben")):
        before = read_files(path)
        assert run_checked("play", "-c", "sit", "--data", path, code=1) == (
            "", f"bitcraps: no node is running in {path}: start one with `host`, `join` or `run`\n"
        )  # fmt: skip
        assert read_files(path) == before


def test_script_opens_a_lobby_plays_a_roll_and_leaves(nodes: NodeProcesses) -> None:
    host = nodes.start("anna", "host", *UNTIMED, "--rule", "max_sessions=2")
    assert host.stdout is not None
    invite = host.stdout.readline().strip()
    assert nodes.type("anna", "invite") == invite
    assert parse_invite(nodes.type("anna", "invite reset")) != parse_invite(invite)
    assert {*nodes.type("anna", "invite qr")} <= {*"█▀▄ \n"}
    assert "has not started yet: type `start`" in nodes.type("anna", "sit", code=1)
    assert "nobody is waiting" in nodes.type("anna", "admit ben", code=1)
    assert nodes.type("anna", "start") == "The game has started with anna."

    lines = ("-c", "sit", "-c", "pass 10", "-c", "pass 99999", "-c", "field 5")
    output, errors = run_checked("play", *lines, "--data", nodes.data_dir("anna"), code=1)
    assert output == "you take a seat\nyou bet pass 10\n"
    assert errors == "bitcraps: 100,009 chips on pass: the maximum is 500\n"
    assert nodes.wait_for("anna", bool).layout == 10
    assert nodes.type("anna", "open").startswith("anna opened session 1")
    assert nodes.type("anna", "sit 1") == "Place a bet, then type `roll`."
    assert re.fullmatch(
        r"1  \d \d  = \d+ +(anna: pass .*|no bet decided)", nodes.type("anna", "roll")
    )
    for line in ("dance 5", "help dance", "quit", "invite rest", "guests on", "sit"):
        assert nodes.type("anna", line, code=1).count("\n") == 0
    assert "session 0: anna" in nodes.type("anna", "games")
    assert nodes.type("anna", "leave table").startswith("The game is over")
    assert host.wait(TIMEOUT_SECONDS) == 0


@pytest.mark.parametrize("is_running", [True, False])
def test_piped_commands_go_on_after_a_refusal_and_then_exit_with_1(
    nodes: NodeProcesses,
    is_running: bool,
) -> None:
    nodes.open_table(["anna"], *UNTIMED, bot=())
    if not is_running:
        nodes.stop()
    play = ("play", "--data", nodes.data_dir("anna"))
    output, errors = run_checked(*play, stdin_text="sit\ndance\npass 99999\npass 10\n", code=1)
    assert "you bet pass 10" in output
    assert errors.endswith("bitcraps: 2 commands failed\n")
    output, _ = run_checked(*play, stdin_text="games\nfield 5\nleave table\nnever read\n")
    assert "The game is over" in output
    assert nodes.processes["anna"].wait(TIMEOUT_SECONDS) == 0
