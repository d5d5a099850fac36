"""A player who hides their IP address from a group keeps hiding it until they ask to show it."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from netsim.model.broker import SimulatedBrokers
from node.errors import OperatorError
from node.network.invite import parse_invite
from node.results.stored_games import delete_table
from node.storage.config import DataDir
from node.storage.internet import NO_OPTIONS, InternetOptions
from node.storage.player import replace_player
from node.storage.relay_only import load_relay_only, save_relay_only
from tests.node.app.simulated_apps import Apps, SimulatedApp, apps, roll_once, start_table
from tests.node.processes import UNTIMED_RULES
from tests.node.storage.disk_errors import DISK_ERROR, hidden_by_disk_error

__all__ = ["apps"]
pytestmark = pytest.mark.slow

HIDDEN, DIRECT = InternetOptions(relay_only=True), InternetOptions(relay_only=False)
REFUSAL = "hide your IP address from this group"


@pytest.fixture(autouse=True)
def brokers() -> Iterator[SimulatedBrokers]:
    brokers = SimulatedBrokers(1, random.Random(1))
    with brokers.installed():
        yield brokers


async def start(
    apps: Apps, brokers: SimulatedBrokers, name: str, options: InternetOptions = NO_OPTIONS
) -> SimulatedApp:
    app = await apps.start(name, options)
    app.configure(f'relays = ["{brokers.addresses[0]}"]')
    return app


async def finish(*players: SimulatedApp) -> str:
    """Play a roll, end the game and go to Home. Return the id of the group."""
    await roll_once(*players)
    for app in players:
        await app.call("operations", {"op": "end_game"})
    for app in players:
        await app.wait_for_view(lambda view: view["ended"])
    for app in players:
        (group,) = (await app.call("app/home", {}))["groups"]
    return str(group["id"])


async def restart(
    app: SimulatedApp, options: InternetOptions = NO_OPTIONS, *, is_update: bool = False
) -> None:
    await app.stop()
    if is_update:
        make_like_0_6(app.data_dir)
    app.internet = options
    await app.start()


def make_like_0_6(data_dir: DataDir) -> None:
    """Leave the choice only in the files of the tables and the lobby."""
    for path in *data_dir.results.glob("*.hidden"), *data_dir.results.glob("*.direct"):
        path.unlink()


async def delete_games(app: SimulatedApp) -> None:
    for table_dir in app.data_dir.tables():
        await app.call(f"app/games/{table_dir.root.name}/delete", {})
    assert not app.data_dir.tables()


def is_hidden(app: SimulatedApp) -> bool:
    assert app.node.group is not None
    return app.node.group.is_hidden


@pytest.mark.parametrize("is_update", [False, True])
@pytest.mark.parametrize("deletion", ["game", "group", "command", "settings"])
async def test_player_who_deletes_their_games_joins_the_next_one_hidden(
    apps: Apps, brokers: SimulatedBrokers, deletion: str, *, is_update: bool
) -> None:
    ben, anna = await start(apps, brokers, "Ben"), await start(apps, brokers, "Anna", HIDDEN)
    await start_table(ben, anna, internet=True)
    group = await finish(ben, anna)
    await anna.stop()
    if is_update:
        make_like_0_6(anna.data_dir)
    if deletion == "command":
        delete_table(anna.data_dir, *anna.data_dir.table_ids())
    elif deletion == "settings":
        anna.data_dir.require_current().internet.write_bytes(b"")
    await restart(anna)
    if deletion == "group":
        assert not (await anna.call(f"app/groups/{group}/delete", {}))["groups"]
    await delete_games(anna)
    await start_table(ben, anna, internet=True, group=group)
    assert is_hidden(anna)


@pytest.mark.parametrize("is_configured", [False, True])
async def test_host_who_deletes_their_games_cannot_open_a_lobby_that_shows_the_address(
    apps: Apps, brokers: SimulatedBrokers, *, is_configured: bool
) -> None:
    anna = await start(apps, brokers, "Anna", NO_OPTIONS if is_configured else HIDDEN)
    config = anna.data_dir.config.read_bytes()
    anna.configure("relay_only = true" * is_configured)
    await start_table(anna, internet=True)
    group = await finish(anna)
    anna.data_dir.config.write_bytes(config)
    await restart(anna)
    await delete_games(anna)
    assert anna.home.table_form(group).defaults.internet
    form = {"nickname": "Anna", "name": "Friday", "preset": "casino", "rules": UNTIMED_RULES}
    assert REFUSAL in (await anna.call("app/tables", form | {"group": group}))["error"]
    lobby = await anna.open_lobby(group=group, internet=True)
    assert not parse_invite(lobby["link"]).addresses


@pytest.mark.parametrize("is_update", [False, True])
async def test_direct_ends_the_choice_although_an_older_table_was_hidden(
    apps: Apps, brokers: SimulatedBrokers, *, is_update: bool
) -> None:
    anna = await start(apps, brokers, "Anna", HIDDEN)
    await start_table(anna, internet=True)
    group = await finish(anna)
    await restart(anna, DIRECT)
    await start_table(anna, internet=True, group=group)
    await finish(anna)
    await restart(anna, is_update=is_update)
    await anna.call(f"app/games/{anna.data_dir.require_current().root.name}/delete", {})
    assert len(anna.data_dir.tables()) == 1
    assert parse_invite((await anna.open_lobby(group=group, internet=True))["link"]).addresses


@pytest.mark.parametrize("is_update", [False, True])
async def test_choice_that_was_made_in_a_lobby_outlasts_that_lobby(
    apps: Apps, brokers: SimulatedBrokers, *, is_update: bool
) -> None:
    anna = await start(apps, brokers, "Anna")
    await start_table(anna, internet=True)
    group = await finish(anna)
    await restart(anna, HIDDEN)
    await anna.open_lobby(group=group, internet=True)
    await restart(anna, is_update=is_update)
    await anna.wait_for_stage("lobby")
    await anna.call("app/home", {})
    assert not parse_invite((await anna.open_lobby(group=group, internet=True))["link"]).addresses


async def test_table_that_has_lost_its_relays_does_not_resume_with_the_address_shown(
    apps: Apps, brokers: SimulatedBrokers
) -> None:
    anna = await start(apps, brokers, "Anna", HIDDEN)
    await start_table(anna, internet=True)
    await roll_once(anna)
    await anna.call("app/home", {})
    await restart(anna)
    (table_dir := anna.data_dir.require_current()).internet.unlink()
    assert REFUSAL in (await anna.call("app/resume", {"id": table_dir.root.name}))["error"]


def test_choice_survives_damage_and_new_keys_and_a_disk_error_does_not_end_it(
    tmp_path: Path,
) -> None:
    data_dir, group = DataDir(tmp_path), bytes(16)
    save_relay_only(data_dir, group, is_hidden=True)
    replace_player(data_dir)
    (marker,) = data_dir.results.iterdir()
    marker.write_bytes(b"damaged")
    marker.with_suffix(".direct").touch()  # A crash in the middle of a change leaves both.
    assert load_relay_only(data_dir, group)
    with hidden_by_disk_error(marker), pytest.raises(OperatorError, match=DISK_ERROR):
        load_relay_only(data_dir, group)
