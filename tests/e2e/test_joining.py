"""Membership changes by commands: invites, admission, refusals, removal and leaving."""

import re
from contextlib import closing

import pytest

from consensus.crypto.signing import key_id
from node.control.requests import GetStandings
from node.network.invite import INVITE_PREFIX
from node.storage.config import DataDir
from node.storage.encryption import EncryptedJournal
from node.storage.journal import NodeJournal
from node.storage.keystore import load_keys
from node.storage.table_file import load_table
from tests.node.node_processes import NodeProcesses, nodes, read_until
from tests.node.simulated_commands import Computers, computers, is_live, read_invite
from tests.node.storage.directories import files_with_plaintext, secrets_of

__all__ = ["computers", "nodes"]

pytestmark = pytest.mark.slow


async def test_new_player_joins_after_validators_approve_and_connects_to_other_members(
    computers: Computers,
) -> None:
    await computers.open_table(["anna", "ben"])
    computers.start("carla", "join", await computers.type("ben", "invite"), "--no-vote")
    requests = (await computers.view("ben", lambda view: view.join_requests)).join_requests
    assert [(each.name, each.approvals, each.needed) for each in requests] == [("carla", 0, 2)]
    for _ in range(2):  # A repeated approval counts once.
        assert "has 1 of 2 approvals" in await computers.type("ben", "admit carla")
    await computers.view("anna", lambda v: v.join_requests and v.join_requests[0].approvals)
    assert await computers.type("anna", "admit Carla") == "carla has joined the table."
    assert "carla is already at the table" in await computers.type("anna", "admit carla", code=1)
    view = await computers.view("carla", lambda view: view.me == 2 and all(view.connections[:2]))
    assert {*view.voters} == {"anna", "ben"}


async def test_admit_tells_two_devices_of_one_name_apart_and_returns_without_a_quorum(
    computers: Computers,
) -> None:
    await computers.open_table(["anna", "ben"])
    for device, inviter in ("carla", "anna"), ("double", "ben"):
        invite = await computers.type(inviter, "invite")
        computers.start(device, "join", invite, "--nickname", "carla")
    view = await computers.view("anna", lambda view: len(view.join_requests) == 2)
    codes = re.findall(r"`admit (\w+)`", await computers.type("anna", "admit carla", code=1))
    assert codes == [request.id[:6] for request in view.join_requests]
    await computers.stop("ben")
    view = await computers.view("anna", lambda view: view.quorum_shortfall)
    assert await computers.type("anna", f"admit {view.join_requests[0].id[:6]}") == (
        "You approved carla, who has 0 of 2 approvals. "
        "Waiting for 1 more voting player: ben is not connected."
    )


async def test_start_leaves_out_a_computer_which_then_asks_at_the_table(
    computers: Computers,
) -> None:
    invite = await read_invite(host := computers.start("anna", "host"))
    for name in "ben", "carla":
        computers.start(name, "join", invite)
        await host.read(f"In the lobby: .*{name}")
    assert "named dora" in await computers.type("anna", "start without dora", code=1)
    answer = await computers.type("anna", "start without Carla")
    assert answer == "The game has started with anna and ben."
    view = await computers.view("ben", lambda view: view.join_requests)
    assert {player.name for player in view.players} == {"anna", "ben"}
    assert [(request.name, request.approvals) for request in view.join_requests] == [("carla", 0)]


async def test_bots_come_back_with_their_original_commands_and_keep_their_stacks(
    computers: Computers,
) -> None:
    bot, names = ("--bot", "pass", "--pace", "2"), ("carla", "ben", "anna")
    await computers.open_table(["anna", "ben"], "--rule", "betting_min_ms=2000", bot=bot)
    computers.start("carla", "join", await computers.type("ben", "invite"), *bot)
    first = await computers.view("carla", lambda view: view.me >= 0 and view.own.votes)
    commands = {name: computers.nodes[name].arguments for name in names}
    await computers.stop(*names)
    for name in names:  # Each comes before the computer that has invited it.
        computers.start(name, *commands[name])
        rolls = (await computers.view(name, lambda view: view.chain == first.chain)).rolls
    await computers.view("anna", lambda view: view.rolls > rolls + 1)

    for name in "anna", "ben":
        await computers.type(name, "end game")
    for name in names:
        await computers.view(name, lambda view: view.ended)
    players = (await computers.call("anna", GetStandings())).game.players
    await computers.stop(*names)
    host = computers.start("anna", *commands["anna"], "--rolls", "0")
    assert await read_invite(host) in commands["ben"]
    for name in "ben", "carla":
        computers.start(name, *commands[name], "--rolls", "0")
        await computers.view(name, lambda view: view.chain != first.chain and view.me >= 0)
    second = await computers.view("carla")
    assert {p.name: p.stack for p in second.players} == {p.name: p.stack for p in players}


async def join_error(computers: Computers, name: str, *arguments: str) -> str:
    """Run a `join` that must be refused, and return its error message."""
    return (await computers.start(name, "join", *arguments).wait(code=1)).splitlines()[-1]


async def test_failed_join_reports_a_duplicate_name_an_offline_inviter_or_a_reset_invite(
    computers: Computers,
) -> None:
    await computers.open_table(["anna"])
    first = await computers.type("anna", "invite")
    assert "choose another name" in await join_error(computers, "ben", first, "--nickname", "anna")
    await computers.stop("anna")
    assert "is not responding" in await join_error(computers, "ben", first)
    computers.start("anna", "run")
    await computers.view("anna", lambda view: view.me == 0)
    assert await computers.type("anna", "invite") == first
    second = await computers.type("anna", "invite reset")
    assert "ask for the new one" in await join_error(computers, "carla", first)
    computers.start("dora", "join", second)
    await computers.view("anna", lambda view: view.join_requests)


@pytest.mark.process
def test_data_directory_hosting_a_lobby_cannot_host_or_join_a_second_table(
    nodes: NodeProcesses,
) -> None:
    """Two tables would share one data directory, and the seat at the first would be lost."""
    read_until(nodes.start("ben", "host", "--name", "bens", "--seats", "2").stdout, INVITE_PREFIX)
    nodes.open_table(["anna"])
    invite = nodes.type("anna", "invite")
    for arguments in ("join", invite), ("host", "--name", "other", "--seats", "1"):
        assert "another node is already running in" in nodes.cli("ben", *arguments, code=1)
    nodes.stop()
    assert "is not responding" in nodes.cli("ben", "join", invite, code=1)
    assert DataDir(nodes.data_dir("ben")).current() is None


async def test_table_closed_to_new_players_refuses_the_holder_of_an_invite(
    computers: Computers,
) -> None:
    await computers.open_table(["anna"], "--rule", "join_rule=0")
    invite = await computers.type("anna", "invite")
    assert "closed to new players" in await join_error(computers, "ben", invite)


@pytest.mark.parametrize(("options", "voters"), [((), {"anna"}), (("--no-vote",), {"anna", "ben"})])
async def test_founder_with_no_vote_is_a_validator_only_if_nobody_wants_to_be(
    computers: Computers, options: tuple[str, ...], voters: set[str]
) -> None:
    invite = await read_invite(computers.start("anna", "host", "--seats", "2", *options))
    computers.start("ben", "join", invite, "--no-vote")
    view = await computers.view("ben", lambda view: view.me >= 0)
    assert (view.epoch, {*view.voters}) == (0, voters)


async def test_player_who_left_gets_the_vote_back_on_rejoining(computers: Computers) -> None:
    await computers.open_table(["anna", "ben", "carla"])
    assert "no longer needs your computer" in await computers.type("anna", "leave table")
    await computers.nodes["anna"].wait()
    assert await computers.type("ben", "lock") == "The table is locked."
    assert {*(await computers.view("ben")).voters} == {"ben", "carla"}
    computers.start("anna", "run")
    await computers.view("anna", lambda view: view.own.votes and view.locked)
    assert await computers.type("anna", "unlock") == "The table is unlocked."
    await computers.stop("anna")
    data_dir = computers.data_dir("anna")
    keys, current = load_keys(data_dir.identity), data_dir.require_current()
    chain_id = load_table(current.table).chain_id
    with closing(NodeJournal(current.root, chain_id, key_id(keys.identity.public_key))) as store:
        recovered = EncryptedJournal(store, keys).load()
    secrets = secrets_of([*recovered.epoch_keys, *recovered.shares])
    assert secrets, "expected stored keys for later epochs"
    assert files_with_plaintext(current.root, secrets) == []


async def test_last_player_continues_after_a_removal_and_two_simultaneous_departures(
    computers: Computers,
) -> None:
    await computers.open_table(["anna", "ben", "carla", "dmitri"])
    await computers.stop("dmitri")
    await computers.view("anna", lambda view: view.offline == ("dmitri",))
    assert "(1 of 3 approvals)" in await computers.type("anna", "remove dmitri")
    await computers.type("ben", "remove dmitri")
    assert "dmitri was removed from the table" in await computers.type("carla", "remove dmitri")
    leaving = {name: computers.begin_typing(name, "leave table") for name in ("anna", "ben")}
    for name, command in leaving.items():
        await command.wait()
        await computers.nodes[name].wait()
    await computers.view("carla", lambda view: view.next_game.dealers == ("carla",))
    answer = await computers.type("carla", "continue")
    assert answer.startswith("The game continues at a new table. You're the house")


async def test_node_of_a_removed_player_exits_and_may_join_the_next_game_once_let_back(
    computers: Computers,
) -> None:
    await computers.open_table(["anna"], "--admit-all")
    ben = computers.start("ben", "join", await computers.type("anna", "invite"), "--no-vote")
    await computers.view("ben", lambda view: view.me >= 0 and is_live(view))
    assert "can't remove yourself" in await computers.type("anna", "remove anna", code=1)
    refusal = await computers.type("anna", "remove zoe", code=1)
    assert "nobody in this group is named 'zoe'" in refusal
    assert "ben was removed from the table" in await computers.type("anna", "remove ben")
    await ben.wait()
    assert "you have been removed from 'friday'" in ben.errors

    await computers.stop("anna")
    host = computers.start("anna", "host", "--name", "friday", "--new-game", "--seats", "2")
    invite = await read_invite(host)
    assert "anna has removed you" in await join_error(computers, "ben", invite)
    refusal = await computers.type("anna", "let back dora", code=1)
    assert "not removed anyone named 'dora'" in refusal
    assert "ben may ask to join again" in await computers.type("anna", "let back Ben")
    computers.start("ben", "join", invite)
    await computers.view("ben", lambda view: view.me >= 0 and len(view.voters) == 2)
