"""Membership changes with node processes: invites, admission, refusals, removal and leaving."""

import json
import re
from contextlib import closing

import pytest

from consensus.crypto.signing import key_id
from node.network.invite import INVITE_PREFIX
from node.results.inspection import read_node_summary
from node.storage.config import DataDir, write_config
from node.storage.encryption import EncryptedJournal
from node.storage.journal import NodeJournal
from node.storage.keystore import load_keys
from node.storage.table_file import load_table
from tests.node.node_processes import NodeProcesses, linked, nodes
from tests.node.processes import (
    TIMEOUT_SECONDS,
    messages,
    wait_until,
)
from tests.node.storage.directories import files_with_plaintext, secrets_of

__all__ = ["nodes"]

pytestmark = pytest.mark.process


BOT = ("--bot", "pass", "--pace", "3")  # slow enough that six nodes leave CPU time for the test
FOUR = ["anna", "ben", "carla", "dmitri"]


@pytest.mark.long
def test_validator_set_grows_from_four_to_six_and_shrinks_again_during_play(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(FOUR, bot=BOT)
    for name, inviter in (("elena", "anna"), ("farid", "dmitri")):
        nodes.start(name, "join", nodes.type(inviter, "invite"), *BOT)
    for name in ("elena", "farid"):
        nodes.wait_for(name, lambda view: view.own.votes)
    grown = nodes.wait_for("anna", lambda view: len(view.voters) == 6)
    nodes.wait_for("farid", lambda view: view.rolls > grown.rolls and view.own.seated)
    for name in ("anna", "ben"):
        assert "no longer needs your computer" in nodes.type(name, "leave table")
        assert nodes.processes[name].wait(timeout=TIMEOUT_SECONDS) == 0
        nodes.processes.pop(name).communicate()
        nodes.start(name, "run", "--no-vote", *BOT)
    shrunk = nodes.wait_for("carla", lambda view: len(view.voters) == 4)
    assert shrunk.rolls > grown.rolls
    assert {"anna", "ben"}.isdisjoint(shrunk.voters)
    last = nodes.wait_for("anna", lambda view: view.rolls > shrunk.rolls + 2)
    assert last.own.seated  # a former validator keeps playing
    nodes.stop()
    summaries = [
        read_node_summary(DataDir(nodes.data_dir(name)).require_current())
        for name in (*FOUR, "elena", "farid")
    ]
    height = min(summary.height for summary in summaries)
    assert len({summary.roots[height] for summary in summaries}) == 1
    for summary in summaries:
        assert sum(summary.chips.values()) + summary.bank + summary.layout == summary.minted
        assert summary.minted == 500_006_000


def test_new_player_joins_after_validators_approve_and_connects_to_other_members(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben"], bot=())
    invite = nodes.type("ben", "invite")
    nodes.start("carla", "join", invite, "--no-vote")
    requests = nodes.wait_for("ben", lambda view: view.join_requests).join_requests
    assert [(request.name, request.approvals, request.needed) for request in requests] == [
        ("carla", 0, 2)
    ]
    for _ in range(2):  # A repeated approval counts once.
        assert "has 1 of 2 approvals" in nodes.type("ben", "admit carla")
    nodes.wait_for("anna", lambda view: view.join_requests and view.join_requests[0].approvals)
    assert nodes.type("anna", "admit Carla") == "carla has joined the table."
    assert "carla is already at the table" in nodes.type("anna", "admit carla", code=1)
    view = nodes.wait_for("carla", lambda view: view.me == 2)
    assert view.voters == tuple(player.name for player in view.players[:2])
    status = json.loads(nodes.cli("carla", "status", "--json"))
    assert [member["votes"] for member in status["members"]] == [True, True, False]
    assert status["me"] == "carla"
    nodes.wait_for("anna", lambda _: linked(nodes, "anna", "carla"))


def test_admit_tells_two_devices_of_one_name_apart_and_returns_without_a_quorum(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben"], bot=())
    for device, inviter in (("carla", "anna"), ("double", "ben")):
        nodes.start(device, "join", nodes.type(inviter, "invite"), "--nickname", "carla")
    view = nodes.wait_for("anna", lambda view: len(view.join_requests) == 2)
    codes = re.findall(r"`admit (\w+)`", nodes.type("anna", "admit carla", code=1))
    assert codes == [request.id[:6] for request in view.join_requests]
    nodes.processes["ben"].kill()
    nodes.wait_for("anna", lambda view: view.quorum_shortfall)
    assert nodes.type("anna", f"admit {codes[0]}") == (
        "You approved carla, who has 0 of 2 approvals. "
        "Waiting for 1 more voting player: ben is offline."
    )


def test_start_leaves_out_a_computer_which_then_asks_at_the_table(nodes: NodeProcesses) -> None:
    host = nodes.start("anna", "host")
    assert host.stdout is not None
    invite = host.stdout.readline().strip()
    for name in ("ben", "carla"):
        nodes.start(name, "join", invite)
    wait_until(lambda: "anna, ben, carla" in DataDir(nodes.data_dir("anna")).lobby.read_text())
    assert "named dora" in nodes.type("anna", "start without dora", code=1)
    assert nodes.type("anna", "start without Carla") == "The game has started with anna and ben."
    view = nodes.wait_for("ben", lambda view: view.join_requests)
    assert {player.name for player in view.players} == {"anna", "ben"}
    assert [(request.name, request.approvals) for request in view.join_requests] == [("carla", 0)]


@pytest.mark.long
def test_bots_come_back_with_their_original_commands_in_any_order_and_keep_their_stacks(
    nodes: NodeProcesses,
) -> None:
    bot = ("--bot", "pass", "--pace", "0.5")
    nodes.open_table(["anna", "ben"], bot=bot)
    nodes.start("carla", "join", nodes.type("ben", "invite"), *bot)
    view = nodes.wait_for("carla", lambda view: view.me >= 0 and view.own.votes)
    for order in (("carla", "ben", "anna"), ("anna", "ben", "carla"), ("ben", "carla", "anna")):
        for process in nodes.processes.values():
            process.kill()
            process.communicate()
        for name in order:
            nodes.start(name, *nodes.commands[name])
            rolls = nodes.wait_for(name, lambda later: later.chain == view.chain).rolls
        nodes.wait_for(name, lambda later, rolls=rolls: later.rolls > rolls + 1)

    for name in ("anna", "ben"):
        nodes.type(name, "end game")
    for name in order:
        nodes.wait_for(name, lambda view: view.ended)
    players = json.loads(nodes.cli("anna", "standings", "--json"))["game"]["players"]
    nodes.stop()
    for name in ("anna", "ben"):
        process = nodes.start(name, *nodes.commands[name], "--rolls", "0")
        assert process.stdout is not None
        assert name != "anna" or process.stdout.readline().strip() in nodes.commands["ben"]
    nodes.wait_for("ben", lambda later: later.chain != view.chain)
    nodes.start("carla", *nodes.commands["carla"], "--rolls", "0")
    second = nodes.wait_for("carla", lambda later: later.chain != view.chain and later.me >= 0)
    assert {p.name: p.stack for p in second.players} == {p["name"]: p["stack"] for p in players}


def join_error(nodes: NodeProcesses, name: str, invite: str) -> str:
    """Run a `join` that must be refused, and return its error message."""
    process = nodes.start(name, "join", invite)
    assert process.wait(TIMEOUT_SECONDS) == 1  # it exits by itself; stdin is still open
    assert process.stderr is not None
    return messages(process.stderr.read()).splitlines()[-1]


def test_failed_join_reports_a_duplicate_name_an_offline_inviter_or_a_reset_invite(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna"], bot=())
    first = nodes.type("anna", "invite")
    write_config(DataDir(nodes.data_dir("double")), "anna", "127.0.0.1:0")
    assert "choose another name" in join_error(nodes, "double", first)
    nodes.processes["anna"].terminate()
    nodes.processes["anna"].communicate()
    assert "is not responding" in join_error(nodes, "ben", first)
    nodes.start("anna", "run")
    nodes.wait_for("anna", lambda view: view.me == 0)
    assert nodes.type("anna", "invite") == first
    second = nodes.type("anna", "invite reset")
    assert "ask for the new one" in join_error(nodes, "carla", first)
    nodes.start("dora", "join", second)
    nodes.wait_for("anna", lambda view: view.join_requests)


def test_data_directory_hosting_a_lobby_cannot_host_or_join_a_second_table(
    nodes: NodeProcesses,
) -> None:
    """Two tables would share one data directory, and the seat at the first would be lost."""
    host = nodes.start("ben", "host", "--name", "bens", "--seats", "2")
    assert host.stdout is not None
    assert host.stdout.readline().startswith(INVITE_PREFIX)
    nodes.open_table(["anna"], bot=())
    invite = nodes.type("anna", "invite")
    assert "another node is already running in" in nodes.cli("ben", "join", invite, code=1)
    assert "another node is already running in" in nodes.cli(
        "ben", "host", "--name", "other", "--seats", "1", code=1
    )
    nodes.stop()
    nodes.start("ben", "join", invite)  # Ben's lobby is no longer running
    assert nodes.processes["ben"].wait(TIMEOUT_SECONDS) == 1
    assert DataDir(nodes.data_dir("ben")).current() is None


def test_table_closed_to_new_players_refuses_the_holder_of_an_invite(nodes: NodeProcesses) -> None:
    nodes.open_table(["anna"], "--rule", "join_rule=0", bot=())
    assert "closed to new players" in join_error(nodes, "ben", nodes.type("anna", "invite"))


@pytest.mark.parametrize(("options", "voters"), [((), {"anna"}), (("--no-vote",), {"anna", "ben"})])
def test_founder_with_no_vote_is_a_validator_only_if_nobody_wants_to_be(
    nodes: NodeProcesses, options: tuple[str, ...], voters: set[str]
) -> None:
    host = nodes.start("anna", "host", "--seats", "2", *options)
    assert host.stdout is not None
    nodes.start("ben", "join", host.stdout.readline().strip(), "--no-vote")
    view = nodes.wait_for("ben", lambda view: view.me >= 0)
    assert (view.epoch, {*view.voters}) == (0, voters)


def test_player_who_left_gets_the_vote_back_on_rejoining(nodes: NodeProcesses) -> None:
    nodes.open_table(["anna", "ben", "carla"], bot=())
    nodes.wait_for("anna", lambda view: not view.offline)
    assert "no longer needs your computer" in nodes.type("anna", "leave table")
    assert nodes.processes["anna"].wait(timeout=TIMEOUT_SECONDS) == 0
    nodes.processes["anna"].communicate()
    assert nodes.type("ben", "lock") == "The table is locked."
    assert "2 of 3 players vote" in nodes.cli("ben", "status")
    nodes.start("anna", "run")
    nodes.wait_for("anna", lambda view: view.own.votes and view.locked)
    assert nodes.type("anna", "unlock") == "The table is unlocked."
    nodes.stop()
    data_dir = DataDir(nodes.data_dir("anna"))
    keys, table = load_keys(data_dir.identity), load_table(data_dir.require_current().table)
    with closing(
        NodeJournal(
            data_dir.require_current().root, table.chain_id, key_id(keys.identity.public_key)
        )
    ) as store:
        recovered = EncryptedJournal(store, keys).load()
    secrets = secrets_of([*recovered.epoch_keys, *recovered.shares])
    assert secrets, "expected stored keys for later epochs"
    assert files_with_plaintext(data_dir.require_current().root, secrets) == []


def test_last_player_continues_after_a_removal_and_two_simultaneous_departures(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(FOUR, bot=())
    nodes.wait_for("anna", lambda view: not view.offline)
    nodes.processes["dmitri"].kill()
    nodes.wait_for("anna", lambda view: view.offline == ("dmitri",))
    assert "(1 of 3 approvals)" in nodes.type("anna", "remove dmitri")
    nodes.type("ben", "remove dmitri")
    assert "dmitri was removed from the table" in nodes.type("carla", "remove dmitri")
    commands = [nodes.type_in_background(name, "leave table") for name in ("anna", "ben")]
    for command in commands:
        _, stderr = command.communicate(timeout=TIMEOUT_SECONDS)
        assert command.returncode == 0, stderr
    for name in ("anna", "ben"):
        assert nodes.processes[name].wait(timeout=TIMEOUT_SECONDS) == 0
    nodes.wait_for("carla", lambda view: view.next_game.dealers == ("carla",))
    answer = nodes.type("carla", "continue")
    assert answer.startswith("The game continues at a new table. carla is the house")


def test_node_of_a_removed_player_exits_and_may_join_the_next_game_once_let_back(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna"], "--admit-all", bot=())
    ben = nodes.start("ben", "join", nodes.type("anna", "invite"), "--no-vote")
    nodes.wait_for("ben", lambda view: view.me >= 0)
    assert "can't remove yourself" in nodes.type("anna", "remove anna", code=1)
    assert "nobody in this group is named 'zoe'" in nodes.type("anna", "remove zoe", code=1)
    assert "ben was removed from the table" in nodes.type("anna", "remove ben")
    assert nodes.processes.pop("ben").wait(timeout=TIMEOUT_SECONDS) == 0
    assert "the other players have removed you from 'friday'" in ben.communicate()[1]

    nodes.stop()
    host = nodes.start("anna", "host", "--name", "friday", "--new-game", "--seats", "2")
    assert host.stdout is not None
    invite = host.stdout.readline().strip()
    assert "anna has removed you" in join_error(nodes, "ben", invite)
    nodes.processes["ben"].communicate()
    assert "not removed anyone named 'dora'" in nodes.type("anna", "let back dora", code=1)
    assert "ben may ask to join again" in nodes.type("anna", "let back Ben")
    nodes.start("ben", "join", invite)
    nodes.wait_for("ben", lambda view: view.me >= 0 and len(view.voters) == 2)
