"""The app's requests: opening, joining and leaving tables, and who may make them."""

import json
import random
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
import trio

from netsim.model.broker import SimulatedBrokers
from node.clock import wall_clock_ms
from node.network.invite import parse_invite
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.internet import InternetOptions
from node.storage.keystore import Keys
from node.system import is_private
from node.web.state.patches import Json
from tests.english import english
from tests.harness.ports import address_at, on_host_of
from tests.node.app.simulated_apps import (
    Apps,
    apps,
    ask_as_phone,
    fetch,
    roll_once,
    start_table,
)
from tests.node.processes import UNTIMED_RULES

__all__ = ["apps"]

pytestmark = pytest.mark.slow

GUS = Keys(bytes(32))


@pytest.fixture
def brokers() -> Iterator[SimulatedBrokers]:
    brokers = SimulatedBrokers(1, random.Random(1))
    with brokers.installed():
        yield brokers


@pytest.mark.parametrize(
    ("header", "value", "status"),
    [
        ("Authorization", "Bearer wrong", 401),
        ("Host", "rebound.example", 421),
        ("Origin", "http://127.0.0.1:1", 403),
    ],
)
@pytest.mark.parametrize(("path", "body"), [("app", None), ("app/tables", {"nickname": "Eve"})])
async def test_app_routes_need_the_token_a_local_host_and_the_same_origin(
    apps: Apps, *, path: str, body: object, header: str, value: str, status: int
) -> None:
    app, data = await apps.start("Ida"), None if body is None else json.dumps(body).encode()
    assert (await app.fetch(f"/api/v1/{path}", data, **{header: value}))[0] == status


async def test_token_is_private_and_new_if_the_settings_were_deleted_during_a_game(
    apps: Apps,
) -> None:
    app = await apps.start("Ida")
    old = app.token
    await app.stop()
    app.data_dir.app_settings.unlink()
    update_app_settings(app.data_dir, used_ms=wall_clock_ms())
    await app.start()
    assert app.token not in {"", old}
    assert is_private(app.data_dir.app_settings)


@pytest.mark.parametrize(
    ("path", "body", "message"),
    [
        ("tables", {"nickname": "x" * 25, "name": "Friday"}, "has 25 characters"),
        ("tables", {"nickname": "Ida", "buy_in": "many"}, "invalid request"),
        ("join", {"nickname": "Ida", "link": "hello"}, "is not an invite"),
        ("join", {"nickname": "Ida", "link": "http://192.0.2.1/#invite=x"}, "is for phones"),
        ("join", {"nickname": "Ida", "nearby": "00"}, "no longer nearby"),
        ("practice", {"nickname": "a\x07"}, "unprintable"),
        ("resume", {"id": "00"}, "has ended or was deleted"),
        ("tables", {"nickname": "Ida", "name": "Friday", "group": "00"}, "names 0 of your groups"),
        ("games/00/delete", {}, "not on this computer"),
        ("groups/00/delete", {}, "not on this computer"),
        ("cancel", {}, "not at a table"),
        ("rules?group=00", None, "names 0 of your groups"),
        ("unknown", {}, "no such route"),
    ],
)
async def test_invalid_request_is_refused_and_changes_nothing(
    apps: Apps, path: str, body: object, message: str
) -> None:
    app = await apps.start("Ida")
    assert message in (await app.call(f"app/{path}", body))["error"]
    state = await app.call("app")
    assert (state["stage"], state["nickname"], state["error"]) == ("home", "Ida", "")
    assert not app.data_dir.identity.exists()


async def test_two_apps_meet_in_a_lobby_and_one_leaves_the_game(apps: Apps) -> None:
    anna, ben = await apps.start("Anna"), await apps.start("Ben")
    link = (await anna.open_lobby())["link"]
    assert "go to Home first" in (await anna.call("app/practice", {}))["error"]
    await ben.join(link, "Benny")
    await ben.wait_for_stage("lobby")
    assert "not hosting" in (await ben.call("app/start", {}))["error"]
    await anna.start_game(ben)
    for app in anna, ben:
        players = (await app.call("table"))["view"]["players"]
        assert {player["name"] for player in players} == {"Anna", "Benny"}
    await roll_once(anna, ben)  # A game that ends without a roll leaves no result.

    assert "error" not in await ben.call("leave", {})
    home = await ben.wait_for_stage("home")
    assert (home["error"], home["nickname"]) == ("", "Benny")
    (group,) = home["groups"]
    assert [(game["name"], game["players"]) for game in group["games"]] == [("Friday", 2)]
    assert group["people"][group["me"]]["name"] == "Benny"
    assert "Benny" in (await ben.call(f"report?result={group['games'][0]['id']}"))["csv"]


async def test_game_that_was_closed_is_resumed_only_on_request(apps: Apps) -> None:
    await start_table(app := await apps.start("Anna"))
    chain = (await app.call("table"))["chain"]
    (group,) = (await app.call("app/home", {}))["groups"]
    assert [(game["id"], game["can_resume"]) for game in group["games"]] == [(chain, True)]
    await app.stop()
    await app.start()
    assert (await app.call("app"))["stage"] == "home"
    await app.call("app/resume", {"id": chain})
    assert (await app.wait_for_stage("table"))["error"] == ""


async def test_game_that_has_removed_the_player_is_not_offered(apps: Apps) -> None:
    anna, *others = [await apps.start(name) for name in ("Anna", "Ben", "Carla", "Dev")]
    await start_table(anna, *others)
    await roll_once(anna, *others)
    for app in others:
        await app.call("remove", {"name": "Anna"})
    (group,) = (await anna.wait_for_stage("home"))["groups"]
    assert [game["can_resume"] for game in group["games"]] == [False]
    assert group["results_waiting"] == 0


async def test_game_with_a_length_ends_with_the_last_hand_and_continues_with_its_stacks(
    apps: Apps,
) -> None:
    await start_table(app := await apps.start("Anna"), rules=UNTIMED_RULES | {"minutes": "1"})
    await app.call("operations", [{"op": "sit"}, {"op": "bet", "bet": "field", "amount": 5}])
    view = await app.wait_for_view(lambda view: view["minutes_left"] == 0)
    bets = [{"op": "bet", "bet": name, "amount": 5} for name in ("pass", "field")]
    while not view["ended"]:
        *_, roll = await app.call("operations", [*bets, {"op": "roll"}])
        assert not roll["refused"]
        view = await app.wait_for_view(lambda later: later["rolls"] > view["rolls"])  # noqa: B023
    assert sum(view["recent_rolls"][-1]["dice"]) == 7
    await app.call("next-game", {})
    later = await app.wait_for_view(lambda later: later["chain"] != view["chain"])
    assert (later["minutes_left"], later["players"][0]["stack"]) == (1, view["players"][0]["stack"])


async def test_name_from_the_lobby_is_not_approved_in_the_next_game(apps: Apps) -> None:
    anna, ben = await apps.start("Anna"), await apps.start("Ben")
    lobby = await anna.open_lobby(rules={"join_rule": "1"})
    await ask_as_phone(lobby["link"], lobby["chain"], Keys(bytes([1] * 32)), "Gus")
    await ben.join(lobby["link"])
    await anna.start_game(ben)
    first = (await anna.call("table"))["chain"]
    for app in anna, ben:
        await app.call("operations", {"op": "end_game"})
    for app in anna, ben:
        await app.wait_for_view(lambda view: len(view["next_game"]["computers"]) == 2)
    for app in anna, ben:
        await app.call("next-game", {})
    chain = (await anna.wait_for_view(lambda view: view["chain"] != first))["chain"]
    await ben.wait_for_view(lambda view: view["chain"] == chain)

    await ask_as_phone(lobby["link"], chain, GUS, "Gus")
    await ben.wait_for_view(lambda view: view["join_requests"] or len(view["players"]) > 2)
    await ben.call("operations", {"op": "sit"})  # An approval would be final before this.
    (request,) = (await anna.call("table"))["view"]["join_requests"]
    assert (request["approvals"], english(request["note"])) == (0, "on a new device")


async def test_stranger_in_a_lobby_gets_neither_the_previous_game_nor_the_hosts_routes(
    apps: Apps,
) -> None:
    await start_table(app := await apps.start("Anna"))
    await roll_once(app)
    (group,) = (await app.call("app/home", {}))["groups"]
    address = urlsplit((await app.open_lobby(name="Office"))["link"]).netloc
    state = json.loads((await fetch(address, "/api/v1/app"))[1])
    assert (state["lobby"]["link"], state["groups"], state["has_home"]) == ("", [], False)
    owners = ("app/start", "aliases", f"app/groups/{group['id']}/delete")
    for path, body in (("rolls/1", None), ("odds?bet=pass", None), *((p, b"{}") for p in owners)):
        _, reply = await fetch(address, f"/api/v1/{path}", body)
        assert "has not started" in json.loads(reply)["error"]


async def test_resumed_table_leaves_a_port_that_another_program_has_taken(apps: Apps) -> None:
    anna, ben = await apps.start("Anna"), await apps.start("Ben")
    await start_table(anna, ben)
    chain = (await anna.call("table"))["chain"]
    await anna.call("app/home", {})
    port = load_app_settings(anna.data_dir).table_port
    with on_host_of(anna.port):
        (other,) = await trio.open_tcp_listeners(port, host=address_at(anna.port).host)
    async with other:
        await anna.call("app/resume", {"id": chain})
        state = await anna.wait_for(lambda state: state["warnings"] or state["error"])
        assert f"Port {port} is in use" in "".join(english(state["warnings"])), state
        await anna.wait_for_stage("table")
        await roll_once(anna, ben)
        first, *_ = parse_invite((await anna.call("invite"))["invite"]).addresses
        assert not first.endswith(f":{port}")


async def test_relay_outage_is_shown_to_a_joiner_and_at_a_table_while_it_lasts(
    apps: Apps, brokers: SimulatedBrokers
) -> None:
    def has_outage(state: Json) -> bool:
        return any("no relay can be reached" in warning for warning in english(state["warnings"]))

    options = InternetOptions(relays=brokers.addresses, relay_only=True)
    anna, ben, carla = [await apps.start(name, options) for name in ("Anna", "Ben", "Carla")]
    await carla.join(await start_table(anna, ben, internet=True))
    await carla.wait_for(lambda state: "admitted" in english(state["progress"]))
    brokers[0].stop(silent=False)
    for app in anna, ben, carla:
        await app.wait_for(has_outage)
    brokers[0].start()
    for app in anna, ben, carla:
        await app.wait_for(lambda state: not has_outage(state) and state["stage"] != "home")


async def test_phone_and_computer_that_joined_before_the_switch_to_internet_play_stay(
    apps: Apps, brokers: SimulatedBrokers
) -> None:
    anna, ben = await apps.start("Anna"), await apps.start("Ben")
    carla = await apps.start("Carla", InternetOptions(relay_only=True))
    anna.configure(f'relays = ["{brokers.addresses[0]}"]')
    lobby = await anna.open_lobby()
    await ben.join(lobby["link"])
    await ben.wait_for_stage("lobby")
    await ask_as_phone(lobby["link"], lobby["chain"], GUS, "Gus")
    assert not await anna.call("app/internet", {})
    state = await anna.wait_for(lambda state: parse_invite(state["lobby"]["link"]).relays)
    await carla.join(state["lobby"]["link"])
    await anna.start_game(ben, carla)
    chain = (await anna.call("table"))["chain"]
    await ask_as_phone(lobby["link"], chain, GUS, "Gus")  # A phone repeats its request.
    await ben.wait_for_view(lambda view: "Gus" in [player["name"] for player in view["players"]])
    await ben.stop()
    await ben.start()
    await ben.wait_for_stage("table")
    await roll_once(anna, ben, carla)
    assert not (await ben.call("table"))["internet_notice"]


async def test_lobby_of_a_host_who_hides_their_address_does_not_switch_to_internet_play(
    apps: Apps,
) -> None:
    anna = await apps.start("Anna")
    anna.configure('relay_only = true\nrelays = ["wss://127.0.0.1:9"]')
    assert "not hosting" in (await anna.call("app/doctor", {}))["error"]
    await anna.open_lobby()
    reply = await anna.call("app/doctor", {})
    assert not reply["can_switch"]
    assert "would show your IP address" in reply["internet_notice"]
    assert "would show your IP address" in (await anna.call("app/internet", {}))["error"]
    assert not parse_invite((await anna.call("invite"))["invite"]).relays
