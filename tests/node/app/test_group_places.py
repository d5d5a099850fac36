"""From Home and from a lobby, one click leads to where the group is now."""

import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from msgspec.structs import replace

from node.app.home_groups import RESULTS_OPEN_MS
from node.group.whereabouts import REVISIT_SECONDS
from node.network import mdns
from node.network.invite import Invite, parse_invite
from node.storage.internet import InternetOptions
from node.storage.relay_only import save_relay_only
from tests.english import english
from tests.harness.ports import free_address, occupy, on_host_of
from tests.node.app.simulated_apps import Apps, SimulatedApp, apps, roll_once, start_table
from tests.node.simulated_commands import Computers, computers, is_live

__all__ = ["apps", "computers"]
pytestmark = [pytest.mark.simulation, pytest.mark.slow]

SETTLED_SECONDS = 2 * REVISIT_SECONDS
"""By then, a node has asked every computer that is advertised."""


async def start(apps: Apps, *names: str) -> list[SimulatedApp]:
    return [await apps.start(name) for name in names]


async def end_game(*players: SimulatedApp) -> None:
    for app in players:
        await app.call("operations", {"op": "end_game"})
    for app in players:
        await app.wait_for_view(lambda view: view["ended"])


async def play(*players: SimulatedApp, **settings: object) -> None:
    """Play a game of one roll, and stay on its results."""
    await start_table(*players, **settings)
    await roll_once(*players)
    await end_game(*players)


async def go_home(*players: SimulatedApp) -> str:
    """Return the id of the players' last group."""
    states = [await app.call("app/home", {}) for app in players]
    return states[0]["groups"][0]["id"]


async def old_friends(apps: Apps, *names: str) -> tuple[str, list[SimulatedApp]]:
    """Return a group that has played once, and its apps, which are on Home."""
    await play(*(players := await start(apps, *names)))
    return await go_home(*players), players


async def place_of(app: SimulatedApp, kind: str) -> dict:
    def is_offered(state):
        return state["group_places"] and state["group_places"][0]["kind"] == kind

    return (await app.wait_for(is_offered))["group_places"][0]


async def press_main_button(app: SimulatedApp, kind: str) -> dict:
    place = await place_of(app, kind)
    reply = await app.call("app/join", {"nickname": app.data_dir.root.name, "nearby": place["id"]})
    assert not reply["error"], reply
    return place


async def settled_places(app: SimulatedApp) -> list[dict]:
    await trio.sleep(SETTLED_SECONDS)
    return (await app.call("app"))["group_places"]


async def names_in_lobby(app: SimulatedApp, count: int) -> list[str]:
    state = await app.wait_for(lambda s: s["lobby"] and len(s["lobby"]["players"]) == count)
    return [player["name"] for player in state["lobby"]["players"]]


async def chain_of(app: SimulatedApp) -> str:
    await app.wait_for_stage("table")
    return (await app.call("table"))["chain"]


@asynccontextmanager
async def advertised(*invites: Invite) -> AsyncIterator[None]:
    """Advertise lobbies of "anna" from a stranger's computer."""
    async with trio.open_nursery() as nursery:
        with on_host_of((address := free_address()).port):
            for invite in invites:
                table = mdns.DiscoveredTable("Friday", "anna", replace(invite, secret=b""))
                nursery.start_soon(mdns.register_service, address, table, print)
        yield
        nursery.cancel_scope.cancel()


# Home.


async def test_main_button_joins_the_open_lobby_and_approves_nobody(apps: Apps) -> None:
    group, (anna, ben) = await old_friends(apps, "anna", "ben")
    link = (await anna.open_lobby(group=group))["link"]
    await (eve := await apps.start("eve")).join(link)
    roster = (path := ben.data_dir.roster(bytes.fromhex(group))).read_bytes()
    place = await press_main_button(ben, "lobby")
    assert (place["group"], place["name"], place["host"]) == (group, "Friday", "anna")
    assert await names_in_lobby(ben, 3) == ["anna", "eve", "ben"]
    state = await ben.call("app")
    assert (state["lobby"]["agreement"]["has_agreed"], state["group_places"]) == (False, [])
    assert path.read_bytes() == roster
    await anna.start_game(ben, eve)


@pytest.mark.parametrize("has_roll", [True, False], ids=["roll", "no roll"])
async def test_player_who_pressed_home_returns_to_the_results(apps: Apps, has_roll: bool) -> None:
    anna, ben = players = await start(apps, "anna", "ben")
    await start_table(*players)
    if has_roll:
        await roll_once(*players)
    await end_game(*players)
    await ben.call("app/home", {})
    await press_main_button(ben, "results")
    assert await chain_of(ben) == await chain_of(anna)
    await anna.wait_for_view(lambda view: len(view["next_game"]["computers"]) == 2)


async def test_player_who_missed_the_game_on_the_results_is_seated_at_the_next(apps: Apps) -> None:
    group, (anna, ben, cy) = await old_friends(apps, "anna", "ben", "cy")
    await play(anna, cy, group=group)
    missed = await chain_of(anna)
    await ben.wait_for(lambda state: [p["kind"] for p in state["group_places"]] == ["results"])
    await press_main_button(ben, "results")
    await ben.wait_for(lambda state: "Waiting for the next one" in english(state["progress"]))
    assert not await settled_places(ben)
    for app in anna, cy:
        await app.call("next-game", {})
    view = await anna.wait_for_view(lambda view: view["chain"] != missed)
    assert await chain_of(ben) == view["chain"]


async def test_restart_on_the_results_returns_there_only_on_the_same_evening(apps: Apps) -> None:
    anna, ben = players = await start(apps, "anna", "ben")
    await play(*players)
    chain = await chain_of(anna)
    await ben.stop()
    await ben.start()
    assert await chain_of(ben) == chain
    for app in players:
        await app.stop()
    true_ns = time.time_ns
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: true_ns() + RESULTS_OPEN_MS * 1_000_000)
        await ben.start()
    state = await ben.call("app")
    assert (state["stage"], state["groups"][0]["last_table"]) == ("home", "")


async def test_last_table_leads_back_without_an_advertisement(apps: Apps) -> None:
    anna, ben = players = await start(apps, "anna", "ben")
    await play(*players)
    (group,) = (await ben.call("app/home", {}))["groups"]
    assert [game["can_resume"] for game in group["games"]] == [False]
    await ben.call("app/resume", {"id": group["last_table"]})
    assert await chain_of(ben) == await chain_of(anna)


async def test_main_button_leads_to_the_new_game_and_not_to_the_abandoned_one(apps: Apps) -> None:
    anna, ben, cy, dev = players = await start(apps, "anna", "ben", "cy", "dev")
    await start_table(*players)
    await roll_once(*players)
    group = await go_home(*players)
    await start_table(anna, cy, group=group, rules={"join_rule": "1"})
    await dev.call("app/resume", {"id": (await dev.call("app"))["groups"][0]["games"][0]["id"]})
    (place,) = await settled_places(ben)
    assert place["host"] in {"anna", "cy"}
    await press_main_button(ben, "game")
    for app in anna, cy:
        view = await app.wait_for_view(lambda v: v["join_requests"] or len(v["players"]) == 3)
        for request in view["join_requests"]:
            await app.call(f"requests/{request['id']}/approve", {})
    assert await chain_of(ben) == await chain_of(anna)


async def test_main_button_returns_to_a_locked_game_that_waits_for_the_player(apps: Apps) -> None:
    anna, ben = players = await start(apps, "anna", "ben")
    await start_table(*players)
    await roll_once(*players)
    for app in players:
        await app.call("operations", {"op": "lock"})
    await ben.wait_for_view(lambda view: view["locked"])
    await go_home(ben)
    await press_main_button(ben, "game")
    assert await chain_of(ben) == await chain_of(anna)


async def test_latest_game_is_listed_before_unfinished_ones(apps: Apps) -> None:
    anna, group, chains = await apps.start("anna"), "", []
    for is_finished in False, False, True:
        await start_table(anna, group=group)
        await roll_once(anna)
        chains.insert(0, await chain_of(anna))
        if is_finished:
            await end_game(anna)
        group = await go_home(anna)
    (shown,) = (await anna.call("app"))["groups"]
    games = [(game["id"], game["can_resume"]) for game in shown["games"]]
    assert games == [*zip(chains, (False, True, True), strict=True)]
    assert not shown["last_table"]  # Nobody else can be there.


@pytest.mark.parametrize("names", [("anna",), ("anna", "ben")], ids=["alone", "two"])
async def test_game_that_the_others_have_continued_and_finished_cannot_be_resumed(
    apps: Apps, names: tuple[str, ...]
) -> None:
    *others, dev = players = await start(apps, *names, "dev")
    await start_table(*players)
    await roll_once(*players)
    old, group = await chain_of(dev), await go_home(dev)
    for app in others:
        await app.wait_for_view(lambda view: view["next_game"]["is_suggested"])
        await app.call("next-game", {})
    for app in others:
        await app.wait_for_view(lambda view: view["chain"] != old and not view["quorum_shortfall"])
    await end_game(*others)
    await go_home(*others)
    await others[0].open_lobby(group=group)
    await press_main_button(dev, "lobby")
    await others[0].start_game(dev)
    await trio.sleep(SETTLED_SECONDS)  # The computers exchange their results.
    (shown,) = (await dev.call("app/home", {}))["groups"]
    assert {game["id"]: game["can_resume"] for game in shown["games"]}[old] is False


async def test_each_of_two_groups_has_its_place_and_the_last_one_played_is_first(
    apps: Apps,
) -> None:
    anna, ben, cy = await start(apps, "anna", "ben", "cy")
    groups = []
    for host in anna, cy:
        await play(host, ben)  # Both groups are called Friday.
        groups.insert(0, await go_home(host, ben))
        await host.open_lobby(group=groups[0])
    places = await settled_places(ben)
    assert [(p["group"], p["host"]) for p in places] == [(groups[0], "cy"), (groups[1], "anna")]
    state = await ben.call(f"app/groups/{groups[0]}/delete", {})
    assert not state["error"]
    assert [place["host"] for place in await settled_places(ben)] == ["anna"]


async def test_stranger_with_the_groups_id_name_or_key_is_not_offered(apps: Apps) -> None:
    group, (anna, ben) = await old_friends(apps, "anna", "ben")
    eve = await apps.start("eve")
    real = parse_invite((await eve.open_lobby(nickname="anna"))["link"])
    same_id = replace(real, group=bytes.fromhex(group))
    async with advertised(same_id, replace(same_id, host=anna.node.keys.identity.public_key)):
        assert not await settled_places(ben)
        assert len((await ben.call("app"))["nearby"]) == 3


async def test_unknown_computer_that_really_hosts_the_group_is_not_offered(apps: Apps) -> None:
    group, (anna, ben) = await old_friends(apps, "anna", "ben")
    await ben.stop()
    await play(anna, eve := await apps.start("eve"), group=group)
    await go_home(anna, eve)
    await eve.open_lobby(group=group)
    await ben.start()
    assert not await settled_places(ben)
    assert [place["host"] for place in await settled_places(anna)] == ["eve"]


async def test_forged_advertisements_do_not_hide_the_real_lobby(apps: Apps) -> None:
    group, (anna, ben) = await old_friends(apps, "anna", "ben")
    key, silent = anna.node.keys.identity.public_key, free_address()
    ports = range(1, 3 * mdns.GROUP_INVITES_MAX)
    forged = (Invite(bytes.fromhex(group), key, b"", (f"{silent.host}:{n}",)) for n in ports)
    async with advertised(*forged, Invite(os.urandom(16), key, b"", (str(silent),))):
        await anna.open_lobby(group=group)
        await press_main_button(ben, "lobby")
        assert await names_in_lobby(ben, 2) == ["anna", "ben"]


@pytest.mark.parametrize("how", ["shown", "stored", "option", "configuration"])
async def test_player_who_hides_their_address_dials_nobody(apps: Apps, how: str) -> None:
    group, (anna, ben) = await old_friends(apps, "anna", "ben")
    await ben.stop()
    if how == "stored":
        save_relay_only(ben.data_dir, bytes.fromhex(group), is_hidden=True)
    elif how == "option":
        ben.internet = InternetOptions(relay_only=True)
    elif how == "configuration":
        ben.configure("relay_only = true")
    await ben.start()
    trap, key = free_address(), anna.node.keys.identity.public_key
    invite = Invite(bytes.fromhex(group), key, b"", (str(trap),))
    async with await occupy(trap) as listener, advertised(invite):
        with trio.move_on_after(SETTLED_SECONDS) as waiting:
            await (await listener.accept()).aclose()
    assert waiting.cancelled_caught == (how != "shown")


async def test_removed_host_is_not_offered(apps: Apps) -> None:
    anna, ben, cy = players = await start(apps, "anna", "ben", "cy")
    await play(*players)
    await ben.call("remove", {"name": "anna"})
    await anna.open_lobby(group=await go_home(*players))
    assert not await settled_places(ben)
    assert await settled_places(cy)


async def test_lobby_that_closes_during_the_click_does_not_open_an_abandoned_game(
    apps: Apps,
) -> None:
    anna, ben = players = await start(apps, "anna", "ben")
    await start_table(*players)
    await roll_once(*players)
    await anna.open_lobby(group=await go_home(*players))
    place = await place_of(ben, "lobby")
    await anna.call("app/home", {})
    await ben.call("app/join", {"nickname": "ben", "nearby": place["id"]})
    state = await ben.wait_for(lambda state: state["stage"] != "joining")
    assert (state["stage"], english(state["error"])) == (
        "home", "That lobby or table is no longer open."
    )  # fmt: skip


# Lobbies.


async def two_lobbies(apps: Apps) -> tuple[SimulatedApp, SimulatedApp, SimulatedApp]:
    """Return two hosts of one group, and a player who waits at the second."""
    group, (anna, ben, cy) = await old_friends(apps, "anna", "ben", "cy")
    await anna.open_lobby(group=group)
    await cy.join((await ben.open_lobby(group=group))["link"])
    await names_in_lobby(cy, 2)
    return anna, ben, cy


async def test_both_hosts_are_told_and_one_click_joins_the_other(apps: Apps) -> None:
    anna, ben, cy = await two_lobbies(apps)
    assert (await place_of(anna, "lobby"))["host"] == "ben"
    place = await place_of(ben, "lobby")
    assert (await ben.call("app/join-group", {"id": "0" * 32}))["error"]
    assert not await ben.call("app/join-group", {"id": place["id"]})
    error = (await cy.wait_for_stage("home"))["error"]
    assert english(error) == "ben has closed that lobby to join anna."
    await cy.wait_for(lambda state: [p["host"] for p in state["group_places"]] == ["anna"])
    await press_main_button(cy, "lobby")
    assert not ben.data_dir.stored_lobby.exists()
    assert not await settled_places(anna)
    await anna.start_game(ben, cy)


@pytest.mark.parametrize("delay", [0, 0.001, 0.01, 0.1, 1])
async def test_one_lobby_remains_if_both_hosts_click(apps: Apps, delay: float) -> None:
    *hosts, _ = await two_lobbies(apps)
    places = [await place_of(app, "lobby") for app in hosts]
    async with trio.open_nursery() as nursery:
        for app, place in zip(hosts, places, strict=True):
            nursery.start_soon(app.call, "app/join-group", {"id": place["id"]})
            await trio.sleep(delay)
    await trio.sleep(SETTLED_SECONDS)
    lobbies = [(await app.call("app"))["lobby"] for app in hosts]
    assert sorted(lobby["is_host"] for lobby in lobbies) == [False, True]


async def test_host_keeps_the_lobby_if_the_other_has_closed(apps: Apps) -> None:
    anna, ben, cy = await two_lobbies(apps)
    place = await place_of(ben, "lobby")
    await anna.call("app/home", {})
    assert "no longer open" in (await ben.call("app/join-group", {"id": place["id"]}))["error"]
    await press_main_button(anna, "lobby")
    await ben.start_game(anna, cy)


@pytest.mark.parametrize("computers_there", [1, 2])
async def test_host_is_offered_the_game_that_the_other_lobby_has_started(
    apps: Apps, computers_there: int
) -> None:
    anna, ben, cy = await two_lobbies(apps)
    if computers_there == 1:
        await go_home(cy)
        await names_in_lobby(ben, 1)
        await ben.start_game()
    else:
        await ben.start_game(cy)
    place = await place_of(anna, "game")
    assert not await anna.call("app/join-group", {"id": place["id"]})
    await ben.wait_for_view(lambda v: v["join_requests"] or len(v["players"]) > computers_there)


async def test_player_whose_host_has_quit_is_told_and_is_offered_the_other_lobby(
    apps: Apps,
) -> None:
    anna, ben, cy = await two_lobbies(apps)
    assert not await settled_places(cy)
    await ben.stop()
    assert english((await cy.wait_for_stage("joining"))["progress"]).startswith("Waiting for ben")
    place = await place_of(cy, "lobby")
    assert not await cy.call("app/join-group", {"id": place["id"]})
    await anna.start_game(cy)


@pytest.mark.parametrize("change", ["host is back", "other lobby has closed"])
async def test_player_stays_if_the_offer_is_outdated_at_the_click(apps: Apps, change: str) -> None:
    anna, ben, cy = await two_lobbies(apps)
    await ben.stop()
    place = await place_of(cy, "lobby")
    if change == "host is back":
        await ben.start()
        await names_in_lobby(cy, 2)
    else:
        await go_home(anna)
    assert "no longer open" in (await cy.call("app/join-group", {"id": place["id"]}))["error"]
    if change != "host is back":
        await ben.start()
    await ben.start_game(cy)


async def test_host_who_starts_the_game_during_the_click_stays_at_it(apps: Apps) -> None:
    anna, _, _ = await two_lobbies(apps)
    place = await place_of(anna, "lobby")
    shown = (await anna.call("app"))["lobby"]["agreement"]["shown"]
    async with trio.open_nursery() as nursery:

        async def join() -> None:
            reply = await anna.call("app/join-group", {"id": place["id"]})
            assert "already started" in reply["error"]

        nursery.start_soon(join)
        await trio.sleep(0.001)
        assert not await anna.call("app/start", {"shown": shown})
    await anna.wait_for_stage("table")


async def test_host_command_is_told_of_the_other_lobby_and_joins_it(computers: Computers) -> None:
    await computers.open_table(["anna", "ben"])
    await computers.stop("anna", "ben")
    (roster,) = computers.data_dir("ben").results.glob("*.roster")
    command = "host", "--new-game", "--group", roster.stem, "--admit-all"
    hosts = [computers.start(name, *command) for name in ("anna", "ben")]
    await hosts[0].read("ben hosts another lobby of this group: type `join`")
    await hosts[1].read("anna hosts another lobby")
    await computers.type("ben", "join")
    await hosts[0].read("In the lobby: anna, ben")
    await computers.type("anna", "start")
    await computers.view("ben", lambda view: view.me >= 0 and is_live(view))
