"""Scripts drive a running node with `play -c`, or with commands from a pipe."""

import re
from functools import partial
from pathlib import Path

import pytest
import trio

from node.network.invite import parse_invite
from node.qr import qr_text
from tests.e2e.visitors import come_and_go
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.unattended import SHORT_MATCH, unattended_server
from tests.node.node_processes import NodeProcesses, nodes, read_until
from tests.node.processes import UNTIMED_OPTIONS, read_files, run_checked, start
from tests.node.simulated_commands import Computers, computers, read_invite

__all__ = ["computers", "nodes"]


@pytest.mark.slow
async def test_command_never_starts_a_node(computers: Computers) -> None:
    await computers.open_table(["anna"])
    await computers.stop("anna")
    for name in "anna", "ben":
        before = read_files(path := computers.data_dir(name).root)
        assert await computers.type(name, "sit", code=1) == (
            f"bitcraps: no node is running in {path}: start one with `host`, `join` or `run`"
        )
        assert read_files(path) == before


@pytest.mark.slow
async def test_script_opens_a_lobby_plays_a_roll_and_leaves(computers: Computers) -> None:
    async def answer(line: str, code: int = 0) -> str:
        return await computers.type("anna", line, code)

    host = computers.start("anna", "host", *UNTIMED_OPTIONS, "--rule", "max_sessions=2")
    invite = await read_invite(host)
    assert await answer("invite") == invite
    assert parse_invite(await answer("invite reset")) != parse_invite(invite)
    assert await answer("invite qr") == qr_text(await answer("invite")).strip()
    assert "has not started yet: type `start`" in await answer("sit", code=1)
    assert "nobody is waiting" in await answer("admit ben", code=1)
    assert await answer("start") == "The game has started with anna."

    lines = "-c", "sit", "-c", "pass 10", "-c", "pass 99999", "-c", "field 5"
    script = computers.command("anna", "play", *lines)
    assert await script.wait(code=1) == "bitcraps: 100,009 chips on pass: the maximum is 500"
    assert script.output == "you take a seat\nyou bet pass 10\n"
    assert (await computers.view("anna")).layout == 10
    assert (await answer("open")).startswith("anna opened session 1")
    assert await answer("sit 1") == "Place a bet, then type `roll`."
    assert re.fullmatch(r"1  \d \d  = \d+ +(anna: pass .*|no bet decided)", await answer("roll"))
    for line in "dance 5", "help dance", "quit", "invite rest", "guests on", "sit":
        assert "\n" not in await answer(line, code=1)
    assert "session 0: anna" in await answer("games")
    assert (await answer("leave table")).startswith("The game is over")
    await host.wait()


@pytest.mark.process
@pytest.mark.parametrize("is_running", [True, False])
def test_piped_commands_go_on_after_a_refusal_and_then_exit_with_1(
    nodes: NodeProcesses,
    is_running: bool,
) -> None:
    nodes.open_table(["anna"], *UNTIMED_OPTIONS)
    if not is_running:
        nodes.stop()
    play = ("play", "--data", nodes.data_dir("anna"))
    output, errors = run_checked(*play, stdin_text="sit\ndance\npass 99999\npass 10\n", code=1)
    assert "you bet pass 10" in output
    assert errors.endswith("bitcraps: 2 commands failed\n")
    output, _ = run_checked(*play, stdin_text="games\nfield 5\nleave table\nnever read\n")
    assert "The game is over" in output
    assert nodes.processes["anna"].wait(TIMEOUT_SECONDS) == 0


@pytest.mark.slow
async def test_script_is_told_to_accept_new_rules_and_not_to_continue(computers: Computers) -> None:
    await computers.open_table(["anna", "ben", "carla"])
    for name in "anna", "carla":
        await computers.type(name, "end game")
    for name in "anna", "carla":
        await computers.view(name, lambda view: len(view.next_game.computers) == 3)
        await computers.type(name, "new game buy_in=500")
    view = await computers.view("ben", lambda view: len(view.next_game.supporters) == 2)
    assert view.next_game.text.endswith("Type `accept` to agree.")
    answer = computers.begin_typing("ben", "continue")
    await answer.finish()
    assert "Type `accept` to agree." in answer.output + answer.errors
    assert await computers.type("ben", "accept") == "The next game has started."


@pytest.mark.process
def test_terminal_attaches_to_a_server_before_during_and_after_its_first_match(
    tmp_path: Path,
) -> None:
    data = "--data", tmp_path / "server"
    with unattended_server(tmp_path / "server", *SHORT_MATCH) as server:
        output, errors = run_checked("play", *data, stdin_text="dance\n\nhelp\nquit\nsit\n", code=1)
        assert "it starts once a phone has joined" in errors
        assert errors.endswith("bitcraps: 1 command failed\n")
        assert "`invite reset`" in output
        with start("play", *data) as terminal:
            read_until(terminal.stderr, "once a phone has joined")
            trio.run(partial(come_and_go, server.code, 1, finishes=True))
            read_until(terminal.stdout, "Game over")
            terminal.communicate("quit\n", timeout=TIMEOUT_SECONDS)
        assert terminal.returncode == 0
        assert "Game over" in run_checked("play", *data, stdin_text="quit\n")[0]
