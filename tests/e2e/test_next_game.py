"""`continue` and `new game` by commands, and everything that must outlive the move."""

import json
import re
import shutil
import urllib.error
import urllib.request

import pytest
import trio

from node.control.requests import GetDiagnosis, GetStandings
from node.game.registry import CHECKING_EDGES
from node.group.roles.table_member import GAME_IS_LIVE
from node.network.interfaces import local_addresses
from node.storage.app_settings import load_app_settings
from node.storage.config import DataDir
from node.system import IS_WINDOWS
from node.texts import as_clause
from node.views.table import TableView
from tests.english import english
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.node_processes import (
    NodeProcesses,
    nodes,
    read_until,
    roll_if_dealt,
    type_line,
)
from tests.node.processes import UNTIMED_OPTIONS, fetch_view, start, wait_until
from tests.node.simulated_commands import Computers, computers, is_live

__all__ = ["computers", "nodes"]


DEALING_SECONDS = 3
"""After the first bet, the validators need less than this to prepare the dice."""


def fetch(url: str, token: str = "", body: object = None) -> bytes:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Authorization": f"Bearer {token}"})
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
            content: bytes = response.read()
    except urllib.error.HTTPError as error:
        with error:
            content = error.read()
    return content


def stacks(view: TableView) -> dict[str, int]:
    return {player.name: player.bought_in for player in view.players}


@pytest.mark.process
@pytest.mark.smoke
def test_two_computers_continue_and_roll_after_the_third_is_killed_with_bets_up(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben", "carla"], *UNTIMED_OPTIONS)
    for name in ("anna", "ben"):
        nodes.processes[name].terminate()
        nodes.processes[name].communicate()
    guests = ("--guests",) if local_addresses() else ()
    standby = () if IS_WINDOWS else ("--standby",)
    anna = nodes.start("anna", "run", *standby, "--page", "--metrics", "0", *guests)
    nodes.start("ben", "run", "--bot", "pass", "--rolls", "0")
    metrics = read_until(anna.stderr, r"http://127\S+/metrics")[0]
    page, token = read_until(anna.stdout, r"http://127\S+")[0].split("/#")
    data_dir = DataDir(nodes.data_dir("anna"))
    old = nodes.wait_for("anna", is_live)
    assert as_clause(GAME_IS_LIVE) in nodes.type("anna", "continue", code=1)

    with start("play", "--data", nodes.data_dir("anna")) as terminal:
        type_line(terminal, "sit\npass 30")
        nodes.wait_for("ben", lambda view: view.layout == 30)
        nodes.processes["carla"].kill()
        read_until(terminal.stdout, "carla is not connected")
        nodes.wait_for("anna", lambda view: view.next_game.dealers == ("anna", "ben"))
        type_line(terminal, "continue")
        read_until(terminal.stdout, r"2 of 3 players vote")
        type_line(terminal, "field 10")
        nodes.wait_for("anna", lambda view: view.layout == 40)
        wait_until(lambda: roll_if_dealt(data_dir))
        second = nodes.wait_for("ben", lambda view: view.chain != old.chain and view.rolls > 0)
        assert stacks(second) == {"anna": 1_000, "ben": 1_000, "carla": 1_000}

        # The same page proposes another game. Its rules reach the terminal and the page.
        type_line(terminal, "end game")
        nodes.wait_for("ben", lambda view: view.motions)
        nodes.type("ben", "end game")
        nodes.wait_for("anna", lambda view: view.ended)
        api = f"{page}/api/v1"
        request = {"action": "new", "rules": ["game=sicbo", "buy_in=500"]}
        wait_until(lambda: b'"game":"craps"' in fetch(f"{api}/table", token))
        assert b'"has_agreed":true' in fetch(f"{api}/next-game", token, request)
        read_until(terminal.stdout, r"> anna +500 ")
        nodes.wait_for("anna", lambda view: view.chain != second.chain and view.own.seated)
        type_line(terminal, "table\nbig 5")
        wait_until(lambda: b'"name":"big","stake":5' in fetch(f"{api}/table", token))
        assert json.loads(fetch(f"{api}/table", token))["game"] == "sicbo"
        assert b"bitcraps_height" in fetch(metrics)
        if guests:
            guest_page = f"http://127.0.0.1:{load_app_settings(data_dir).guest_port}/api/v1/table"
            wait_until(lambda: b'"game":"sicbo"' in fetch(guest_page))
        terminal.communicate("quit\n", timeout=TIMEOUT_SECONDS)
    assert terminal.returncode == 0

    if standby:
        anna.kill()
        read_until(anna.stderr, "is taking over")
    assert trio.run(fetch_view, data_dir.root).buy_in == 500
    assert len(data_dir.tables()) == 3


@pytest.mark.process
def test_new_game_command_says_that_unusual_rules_are_being_checked(nodes: NodeProcesses) -> None:
    nodes.open_table(["anna"])
    nodes.type("anna", "end game")
    nodes.wait_for("anna", lambda view: view.ended)
    with start("play", "--data", nodes.data_dir("anna")) as terminal:
        type_line(terminal, "new game field_2=3")
        read_until(terminal.stdout, re.escape(str(CHECKING_EDGES)))
        terminal.kill()  # The check takes seconds.


@pytest.mark.slow
async def test_script_must_agree_again_after_the_others_have_left_out_a_player(
    computers: Computers,
) -> None:
    await computers.open_table(["anna", "ben", "carla"])
    for name in "anna", "ben":
        await computers.type(name, "end game")
    for name in "anna", "ben":
        old = await computers.view(name, lambda view: len(view.next_game.computers) == 3)
    waiting = computers.begin_typing("anna", "continue")
    await computers.view("anna", lambda view: view.next_game.has_agreed)
    assert (await computers.type("ben", "continue")).startswith("Waiting for carla to agree.")
    await waiting.wait()
    await computers.view("anna", lambda view: view.next_game.waiting_for == ("carla",))
    waiting = computers.begin_typing("anna", "start")
    view = await computers.view("ben", lambda view: view.next_game.must_confirm)
    assert "anna wants to play without carla." in english(view.next_game.notes)
    assert await computers.type("ben", "continue") == "The next game has started."
    await waiting.wait()
    new = await computers.view("ben", lambda view: view.chain != old.chain)
    assert {*stacks(new)} == {"anna", "ben"}


@pytest.mark.slow
async def test_script_never_agrees_to_rules_that_another_player_proposes(
    computers: Computers,
) -> None:
    await computers.open_table(["anna", "ben"])
    assert "(1 of 2 approvals)" in await computers.type("anna", "end game")
    assert await computers.type("ben", "end game") == "The game is over."
    await computers.view("anna", lambda view: len(view.next_game.computers) == 2)
    proposal = computers.begin_typing("anna", "new game buy_in=500")
    old = await computers.view("ben", lambda view: view.next_game.terms)
    # Each now proposes another game, and their keys decide whose command fails.
    await computers.begin_typing("ben", "continue").finish()
    assert (await computers.view("ben")).chain == old.chain
    assert await computers.type("ben", "new game buy_in=500") == "The next game has started."
    await proposal.finish()
    assert stacks(await computers.view("ben")) == {"anna": 500, "ben": 500}


@pytest.mark.slow
async def test_absent_computer_rejoins_with_its_stack_votes_and_has_the_same_standings(
    computers: Computers,
) -> None:
    await computers.open_table(names := ["anna", "ben", "carla"], *UNTIMED_OPTIONS)
    # Whatever the dice show, the field bet moves her stack by more than the pass bet can.
    for line in "sit", "field 300", "pass 10":
        await computers.type("carla", line)
    await trio.sleep(DEALING_SECONDS)
    await computers.type("carla", "roll")
    for name in names:
        old = await computers.view(name, lambda view: view.rolls == 1)
    await computers.stop("carla")
    await computers.view("anna", lambda view: view.next_game.dealers == ("anna", "ben"))
    proposal = computers.begin_typing("anna", "continue")
    await computers.view("ben", lambda view: view.next_game.offer)
    await computers.type("ben", "continue")
    await proposal.wait()
    new = await computers.view("anna", lambda view: view.chain != old.chain and view.me >= 0)
    assert len(new.voters) == 2

    computers.start("carla", "run")
    offer = "anna and ben continued without you"
    offered = await computers.view("carla", lambda view: offer in str(view.offer_text))
    await computers.type("carla", "continue")
    for name in names:
        await computers.view(name, lambda view: len(view.voters) == 3 and view.chain == new.chain)
    view = await computers.view("carla")
    assert view.own.stack == offered.own.stack != view.own.bought_in == 1_000

    anna, *others = [(await computers.call(name, GetStandings())).history for name in names]
    assert others == [anna, anna]
    nets = {player.name: player.net for player in anna.players}
    assert nets["anna"] == nets["ben"] == 0 != nets["carla"]


@pytest.mark.slow
async def test_table_with_two_restored_computers_says_why_and_continues_with_those_who_agree(
    computers: Computers,
) -> None:
    await computers.open_table(["anna", "ben", "carla", "dev"])
    old = await computers.view("anna")
    await computers.stop("carla", "dev")
    for name in "carla", "dev":
        root = computers.data_dir(name).root
        shutil.copytree(root.rename(root.with_suffix(".original")), root)
        computers.start(name, "run")
    await computers.view("anna", lambda view: not view.offline)
    computers.begin_typing("anna", "sit")
    for name, reason in (
        ("anna", "report a restored or copied data directory"),
        ("carla", "cannot vote until it has checked with 3 other voting nodes"),
    ):
        with trio.fail_after(TIMEOUT_SECONDS):
            while reason not in (await computers.call(name, GetDiagnosis()))["player"]:  # noqa: ASYNC110
                await trio.sleep(1)
    for name in "anna", "ben", "carla":
        await computers.view(
            name, lambda view: view.next_game.is_possible and len(view.next_game.computers) == 4
        )
        computers.begin_typing(name, "continue")
    await computers.view("anna", lambda view: view.next_game.waiting_for == ("dev",))
    computers.begin_typing("anna", "start")
    for name in "ben", "carla":
        await computers.view(name, lambda view: view.next_game.must_confirm)
        computers.begin_typing(name, "continue")
    for name in "anna", "ben", "carla":
        new = await computers.view(name, lambda view: view.chain != old.chain and view.own.votes)
        assert {*new.voters} == {"anna", "ben", "carla"}
    assert (await computers.view("dev")).chain == old.chain
