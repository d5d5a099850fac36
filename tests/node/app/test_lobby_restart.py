"""An invite outlasts a restart of its host, until the player ends it."""

import re
from collections.abc import Callable

import pytest
import trio

from node.group.roles.joiner import MOVING_SECONDS
from node.network.invite import parse_invite
from node.storage.config import DataDir, write_config
from node.storage.keystore import Keys
from node.web.state.patches import Json
from tests.harness.ports import on_host_of
from tests.node.app.simulated_apps import (
    Apps,
    SimulatedApp,
    apps,
    ask_as_phone,
    roll_once,
    start_table,
)
from tests.node.simulated_commands import Computers, computers, is_live, read_invite
from tests.node.storage.disk_errors import DISK_ERROR, unreadable_by_disk_error

__all__ = ["apps", "computers"]
pytestmark = pytest.mark.slow

RELAY = "ws://127.0.0.1:1"


async def restart(app: SimulatedApp, after_seconds: float = 0) -> None:
    await app.stop()
    await trio.sleep(after_seconds)
    await app.start()


async def lobby_of(app: SimulatedApp, condition: Callable[[Json], object] = bool) -> Json:
    state = await app.wait_for(lambda state: state["lobby"] and condition(state["lobby"]))
    return dict(state["lobby"])


def group_files(data_dir: DataDir) -> list[str]:
    paths = data_dir.stored_lobby, *data_dir.results.glob("*")
    return [path.name for path in paths if path.exists() and path.name != "labels.bin"]


async def test_waiting_player_returns_after_two_restarts_and_presses_ready_again(
    apps: Apps,
) -> None:
    anna, ben = await apps.start("anna"), await apps.start("ben")
    before = await anna.open_lobby()
    await ben.join(before["link"])
    for seconds in 0, 2 * MOVING_SECONDS:
        shown = (await lobby_of(ben))["agreement"]["shown"]
        assert not await ben.call("app/ready", {"shown": shown})
        await lobby_of(ben, lambda lobby: lobby["agreement"]["has_agreed"])
        await anna.stop()
        await ben.wait_for_stage("joining")
        await trio.sleep(seconds)
        await anna.start()
        after = await lobby_of(anna)
        assert (after["link"], after["terms"]) == (before["link"], before["terms"])
        assert not (await lobby_of(ben))["agreement"]["has_agreed"]
    await anna.start_game(ben)
    assert not anna.data_dir.stored_lobby.exists()


async def test_link_admits_a_phone_and_a_restarted_joiner_after_a_restart(apps: Apps) -> None:
    anna, ben = await apps.start("anna"), await apps.start("ben")
    before = await anna.open_lobby()
    await ben.join(before["link"])
    await lobby_of(ben)
    await restart(anna)
    await restart(ben)
    await lobby_of(anna)
    await ben.join(before["link"])
    with on_host_of(anna.port):
        await ask_as_phone(before["link"], before["chain"], Keys(b"p" * 32), "pia")
    lobby = await lobby_of(anna, lambda lobby: len(lobby["players"]) == 3)
    assert {player["name"] for player in lobby["players"]} == {"anna", "ben", "pia"}


async def test_closing_the_lobby_tells_the_joiner_and_leaves_nothing_behind(apps: Apps) -> None:
    anna, ben = await apps.start("anna"), await apps.start("ben")
    await anna.open_lobby()
    link = (await anna.call("invite/reset", {}))["invite"]
    await ben.join(link)
    await lobby_of(ben)
    assert len(group_files(anna.data_dir)) == 2
    await anna.call("app/home", {})
    assert "host_left" in str((await ben.wait_for_stage("home"))["error"])
    assert not group_files(anna.data_dir)
    await restart(anna)
    state = await anna.call("app")
    assert (state["stage"], state["groups"]) == ("home", [])
    assert parse_invite((await anna.open_lobby())["link"]).group != parse_invite(link).group


async def test_disk_error_at_a_restart_is_shown_and_does_not_end_the_invite(apps: Apps) -> None:
    anna = await apps.start("anna")
    link = (await anna.open_lobby())["link"]
    with unreadable_by_disk_error(anna.data_dir.stored_lobby):
        await restart(anna)
        state = await anna.call("app")
    assert state["stage"] == "home"
    assert re.search(DISK_ERROR, state["error"], re.IGNORECASE)
    await restart(anna)
    assert (await lobby_of(anna))["link"] == link


async def test_disk_error_while_a_lobby_closes_does_not_keep_it_open(apps: Apps) -> None:
    anna = await apps.start("anna")
    await anna.open_lobby()
    with unreadable_by_disk_error(anna.data_dir.stored_lobby):
        await anna.call("app/home", {})
        await anna.wait_for_stage("home")
    assert not anna.data_dir.stored_lobby.exists()
    assert (await anna.open_lobby())["link"]


async def test_leaving_the_lobby_of_another_group_keeps_the_stored_one(apps: Apps) -> None:
    anna, ben = await apps.start("anna"), await apps.start("ben")
    link = (await anna.open_lobby())["link"]
    with unreadable_by_disk_error(anna.data_dir.stored_lobby):
        await restart(anna)
    await anna.join((await ben.open_lobby())["link"])
    await lobby_of(anna)
    await anna.call("app/home", {})
    await anna.wait_for_stage("home")
    assert anna.data_dir.stored_lobby.exists()
    await restart(anna)
    assert (await lobby_of(anna))["link"] == link


async def test_invite_that_was_reset_stays_invalid_after_a_restart(apps: Apps) -> None:
    anna, ben = await apps.start("anna"), await apps.start("ben")
    old = (await anna.open_lobby())["link"]
    new = (await anna.call("invite/reset", {}))["invite"]
    await restart(anna)
    await lobby_of(anna)
    await ben.join(old)
    assert "join_link_expired" in str((await ben.wait_for_stage("home"))["error"])
    await ben.join(new)
    await anna.start_game(ben)


async def test_lobby_that_was_switched_to_the_internet_keeps_its_rendezvous(apps: Apps) -> None:
    anna = await apps.start("anna")
    anna.configure(f'relays = ["{RELAY}"]')
    await anna.open_lobby()
    await anna.call("app/internet", {})
    before = await lobby_of(anna, lambda lobby: parse_invite(lobby["link"]).relays)
    await restart(anna)
    assert (await lobby_of(anna))["link"] == before["link"]


async def test_app_reopens_the_lobby_of_a_later_game_and_closing_it_keeps_the_group(
    apps: Apps,
) -> None:
    anna = await apps.start("anna")
    await start_table(anna)
    await roll_once(anna)
    (group,) = (await anna.call("app/home", {}))["groups"]
    before = await anna.open_lobby(group=group["id"], keep_stacks=True)
    await restart(anna)
    after = await lobby_of(anna)
    assert (after["link"], after["terms"]) == (before["link"], before["terms"])
    assert [each["id"] for each in (await anna.call("app/home", {}))["groups"]] == [group["id"]]


async def test_crash_just_after_the_start_does_not_reopen_the_lobby(apps: Apps) -> None:
    anna = await apps.start("anna")
    await anna.open_lobby()
    stored = anna.data_dir.stored_lobby.read_bytes()
    await anna.start_game()
    await anna.stop()
    anna.data_dir.stored_lobby.write_bytes(stored)
    await anna.start()
    await anna.wait_for_stage("table")


async def test_invite_survives_a_start_at_which_the_lobby_cannot_open(apps: Apps) -> None:
    anna = await apps.start("anna")
    link = (await anna.open_lobby())["link"]
    await anna.stop()
    config = anna.data_dir.config.read_bytes()
    write_config(anna.data_dir, "anna", "192.0.2.1:0")  # That network is not up yet.
    await anna.start()
    await anna.wait_for(lambda state: state["stage"] == "home" and state["error"])
    anna.data_dir.config.write_bytes(config)
    await restart(anna)
    assert (await anna.call("app"))["stage"] != "home"
    assert (await lobby_of(anna))["link"] == link


@pytest.mark.parametrize("length", [0, 40])
async def test_damaged_lobby_file_is_reported_and_kept(apps: Apps, length: int) -> None:
    anna = await apps.start("anna")
    await anna.open_lobby()
    await anna.stop()
    path = anna.data_dir.stored_lobby
    path.write_bytes(damaged := path.read_bytes()[:length])
    await anna.start()
    state = await anna.call("app")
    assert state["stage"] == "home"
    assert re.search(r"lobby\.bin is damaged.* Delete that file", state["error"])
    assert path.read_bytes() == damaged
    path.unlink()
    await start_table(anna)


async def test_host_command_does_not_replace_a_damaged_lobby_with_one_that_shows_the_address(
    computers: Computers,
) -> None:
    await read_invite(computers.start("anna", "host", "--relay", RELAY, "--relay-only"))
    await computers.stop("anna")
    computers.data_dir("anna").stored_lobby.write_bytes(bytes(100))
    assert "lobby.bin is damaged" in await computers.start("anna", "host").wait(1)


async def test_host_command_keeps_its_invite_with_other_rules(computers: Computers) -> None:
    command = "host", "--name", "friday", "--relay", RELAY
    invite = await read_invite(computers.start("anna", *command, "--seats", "3"))
    await computers.start("ben", "join", invite).read("seats taken")
    await computers.stop("anna")
    host = computers.start("anna", *command, "--seats", "2", "--buy-in", "777")
    assert await read_invite(host) == invite
    view = await computers.view("ben", lambda view: view.me >= 0 and is_live(view))
    assert view.own.stack == 777


async def test_script_agrees_again_when_its_host_has_restarted(computers: Computers) -> None:
    invite = await read_invite(computers.start("anna", "host"))
    await computers.start("ben", "join", invite).read("In the lobby")
    await computers.stop("anna")
    await computers.start("anna", "host").read("In the lobby: anna, ben")
    await computers.type("anna", "start")
    await computers.view("ben", lambda view: view.me >= 0 and is_live(view))


async def test_host_command_with_another_name_replaces_the_abandoned_lobby(
    computers: Computers,
) -> None:
    old = await read_invite(computers.start("anna", "host", "--name", "friday"))
    await computers.type("anna", "invite reset")
    assert len(group_files(computers.data_dir("anna"))) == 2
    await computers.stop("anna")
    new = await read_invite(computers.start("anna", "host", "--name", "sunday"))
    assert parse_invite(new).group != parse_invite(old).group
    assert group_files(computers.data_dir("anna")) == ["lobby.bin"]
