"""`continue` and `new game` with node processes, and everything that must outlive the move."""

import json
import urllib.error
import urllib.request

import pytest
import trio

from node.game.registry import CHECKING_EDGES
from node.group.table_place import GAME_IS_LIVE
from node.network.interfaces import local_addresses
from node.storage.app_settings import load_app_settings
from node.storage.config import DataDir
from node.system import IS_WINDOWS
from node.texts import as_clause
from node.views.table import TableView
from tests.english import english
from tests.node.node_processes import NodeProcesses, nodes, read_until, roll_if_dealt, type_line
from tests.node.processes import (
    TIMEOUT_SECONDS,
    fetch_view,
    run_checked,
    start,
    wait_until,
)

__all__ = ["nodes"]

pytestmark = pytest.mark.process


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


@pytest.mark.smoke
def test_two_computers_continue_and_roll_after_the_third_is_killed_with_bets_up(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben", "carla"], "--rule", "betting_min_ms=0", bot=())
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
    old = nodes.wait_for("anna", lambda view: not view.quorum_shortfall)
    assert as_clause(GAME_IS_LIVE) in nodes.type("anna", "continue", code=1)

    with start("play", "--data", nodes.data_dir("anna")) as terminal:
        type_line(terminal, "sit\npass 30")
        nodes.wait_for("ben", lambda view: view.layout == 30)
        nodes.processes["carla"].kill()
        read_until(terminal.stdout, "carla is offline")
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


def test_script_must_agree_again_after_the_others_have_left_out_a_player(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben", "carla"], bot=())
    for name in ("anna", "ben"):
        nodes.type(name, "end game")
    for name in ("anna", "ben"):
        old = nodes.wait_for(name, lambda view: len(view.next_game.computers) == 3)
    with nodes.type_in_background("anna", "continue") as waiting:
        nodes.wait_for("anna", lambda view: view.next_game.has_agreed)
        assert nodes.type("ben", "continue").startswith("Waiting for carla to agree.")
        waiting.communicate(timeout=TIMEOUT_SECONDS)
    nodes.wait_for("anna", lambda view: view.next_game.waiting_for == ("carla",))
    with nodes.type_in_background("anna", "start") as waiting:
        view = nodes.wait_for("ben", lambda view: view.next_game.must_confirm)
        assert "anna wants to play without carla." in english(view.next_game.notes)
        assert nodes.type("ben", "continue") == "The next game has started."
        waiting.communicate(timeout=TIMEOUT_SECONDS)
    assert waiting.returncode == 0
    assert {*stacks(nodes.wait_for("ben", lambda view: view.chain != old.chain))} == {"anna", "ben"}


def test_new_game_command_says_that_unusual_rules_are_being_checked(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna"], bot=())
    nodes.type("anna", "end game")
    nodes.wait_for("anna", lambda view: view.ended)
    data_dir = nodes.data_dir("anna")
    output, _ = run_checked("play", "--data", data_dir, stdin_text="new game field_2=3\n")
    assert str(CHECKING_EDGES) in output


def test_script_never_agrees_to_rules_that_another_player_proposes(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben"], bot=())
    assert "(1 of 2 approvals)" in nodes.type("anna", "end game")
    assert nodes.type("ben", "end game") == "The game is over."
    nodes.wait_for("anna", lambda view: view.ended)
    with nodes.type_in_background("anna", "new game buy_in=500") as proposal:
        old = nodes.wait_for("ben", lambda view: view.next_game.terms)
        with nodes.type_in_background("ben", "continue") as answer:
            answer.communicate(timeout=TIMEOUT_SECONDS)
        assert nodes.wait_for("ben", bool).chain == old.chain
        assert nodes.type("ben", "new game buy_in=500") == "The next game has started."
        proposal.communicate(timeout=TIMEOUT_SECONDS)
    assert stacks(nodes.wait_for("ben", bool)) == {"anna": 500, "ben": 500}
