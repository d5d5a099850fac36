"""The app process: opening and leaving tables, restarts, and the protection of its token."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import parse_qs, urlsplit
from urllib.request import urlopen

import psutil
import pytest
from playwright.sync_api import expect

from node.app.servers import OTHER_VERSION
from node.clock import wall_clock_ms
from node.network.invite import parse_invite
from node.replica.genesis import Join
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.storage.keystore import Keys, create_keys
from node.storage.table_file import member_of, sign_join
from node.web.owner import TOKEN_IDLE_MS_MAX
from tests.english import english
from tests.harness.ports import free_address
from tests.harness.servers import LOOPBACK, Authority, Server, running_nats
from tests.node.processes import is_node_running, wait_until
from tests.node.web.apps import TIMEOUT_SECONDS, UNTIMED_RULES, App, roll_once, running_app
from tests.node.web.conftest import Visit, play_one_roll, read_page_url, start_node, store_table
from tests.node.web.live_client import call_once
from tests.node.web.playing import sit

pytestmark = pytest.mark.extended

StartApp = Callable[..., App]


@pytest.mark.process
def test_two_apps_meet_in_a_lobby_and_one_leaves_the_game(start_app: StartApp) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
    assert "go to Home first" in anna.call("app/practice", {})["error"]
    ben.join_lobby("Benny", link)
    assert "not hosting" in ben.call("app/start", {})["error"]
    anna.start_game()
    for app in (anna, ben):
        app.wait_for_stage("table")
        players = app.call("table")["view"]["players"]
        assert {player["name"] for player in players} == {"Anna", "Benny"}
    roll_once({anna: {}, ben: {}})  # A game that ends without a roll leaves no result.

    assert "error" not in ben.call("leave", {})
    home = ben.wait_for_stage("home")
    assert (home["error"], home["nickname"]) == ("", "Benny")
    (group,) = home["groups"]
    assert [(game["name"], game["players"]) for game in group["games"]] == [("Friday", 2)]
    assert group["people"][group["me"]]["name"] == "Benny"
    report = ben.call(f"report?result={group['games'][0]['id']}")
    assert "Benny" in report["csv"]


@pytest.mark.process
def test_name_from_the_lobby_is_not_approved_in_the_next_game(start_app: StartApp) -> None:
    apps = anna, ben = start_app("Anna"), start_app("Ben")
    lobby = anna.open_lobby(rules={"join_rule": "1"})["lobby"]
    link = urlsplit(lobby["link"])

    def ask_as_gus(keys: Keys, chain: str) -> None:
        join = sign_join(keys, bytes.fromhex(chain), Join(member_of(keys, "Gus"), guest=1))
        (invite,) = parse_qs(link.fragment)["invite"]
        url = f"http://127.0.0.1:{link.port}/"
        assert call_once(url, "join", chain=chain, invite=invite, envelope=join)["status"]

    ask_as_gus(Keys(bytes([1] * 32)), lobby["chain"])
    ben.join_lobby("Ben", lobby["link"])
    anna.start_game()
    for app in apps:
        app.wait_for_stage("table")
        app.call("operations", {"op": "end_game"})
    first = anna.call("table")["chain"]
    for app in apps:
        app.wait_for_view(lambda view: view["ended"])
        app.call("next-game", {})
    chain = anna.wait_for_view(lambda view: view["chain"] != first)["chain"]
    ben.wait_for_view(lambda view: view["chain"] == chain)

    ask_as_gus(Keys(bytes(32)), chain)
    ben.wait_for_view(lambda view: view["join_requests"] or len(view["players"]) > 2)
    ben.call("operations", {"op": "sit"})  # An approval would be final before this.
    (request,) = anna.call("table")["view"]["join_requests"]
    assert (request["approvals"], english(request["note"])) == (0, "on a new device")


@pytest.fixture(scope="module")
def idle_app(tmp_path_factory: pytest.TempPathFactory) -> Iterator[App]:
    """An app that stays at Home, and whose player has no key yet."""
    with running_app(tmp_path_factory.mktemp("idle") / "Ida", has_key=False) as app:
        yield app


def occupy(port: int | None) -> socket.socket:
    """Return a socket that listens on a loopback port."""
    return socket.create_server(("127.0.0.1", port))


def start_alone(app: App) -> str:
    """Start a table without other players, and return its id."""
    app.open_lobby()
    app.start_game()
    return str(app.call("table")["chain"])


@pytest.mark.parametrize(
    ("header", "value", "status"),
    [
        ("Authorization", "Bearer wrong", 401),
        ("Host", "rebound.example", 421),
        ("Origin", "http://127.0.0.1:1", 403),
    ],
)
@pytest.mark.parametrize(("path", "body"), [("app", None), ("app/tables", {"nickname": "Eve"})])
@pytest.mark.process
def test_app_routes_need_the_token_a_local_host_and_the_same_origin(
    idle_app: App, *, path: str, body: object, header: str, value: str, status: int
) -> None:
    with pytest.raises(HTTPError) as refusal:
        urlopen(idle_app.request(path, body, **{header: value}))
    with refusal.value:
        assert refusal.value.code == status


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
@pytest.mark.process
def test_invalid_request_is_refused_and_changes_nothing(
    idle_app: App, path: str, body: object, message: str
) -> None:
    assert message in idle_app.call(f"app/{path}", body)["error"]
    state = idle_app.call("app")
    assert (state["stage"], state["nickname"], state["error"]) == ("home", "Ida", "")
    assert not DataDir(idle_app.data_dir).identity.exists()


@pytest.mark.process
def test_plain_bitcraps_shows_the_app_that_is_already_running(idle_app: App) -> None:
    second = subprocess.run(
        [sys.executable, "-P", "-m", "node"],
        env={**os.environ, "BITCRAPS_HOME": str(idle_app.data_dir), "SSH_CONNECTION": "no browser"},
        capture_output=True, text=True, check=True, timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    assert idle_app.link in second.stdout.split()
    assert str(OTHER_VERSION) not in english(idle_app.call("app")["warnings"])


@pytest.mark.process
def test_page_says_that_another_version_was_started(start_app: StartApp) -> None:
    app = start_app("Anna")
    program = "import node.__main__; node.__version__ = '99.0.0'; node.__main__.main()"
    subprocess.run(
        [sys.executable, "-P", "-c", program, "app", "--no-browser", "--data", app.data_dir],
        check=True, timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    app.wait_for(lambda state: str(OTHER_VERSION) in english(state["warnings"]))


@pytest.mark.posix("file modes")
@pytest.mark.process
def test_only_the_owner_can_read_the_token(idle_app: App) -> None:
    assert DataDir(idle_app.data_dir).app_settings.stat().st_mode & 0o077 == 0


@pytest.mark.process
def test_killed_app_returns_to_its_game_under_the_same_link(start_app: StartApp) -> None:
    app = start_app("Anna")
    chain, link = start_alone(app), app.link
    guest_address = app.call("table")["guest_address"]
    app.kill()
    app.start()
    assert app.link == link
    app.wait_for_stage("table")
    table = app.call("table")
    assert (table["chain"], table["guest_address"]) == (chain, guest_address)

    (group,) = app.call("app/home", {})["groups"]
    (game,) = group["games"]
    assert (game["id"], game["can_resume"]) == (chain, True)
    app.stop()
    app.start()
    assert app.call("app")["stage"] == "home"
    app.call("app/resume", {"id": chain})
    assert app.wait_for_stage("table")["error"] == ""


@pytest.mark.process
def test_resumed_table_leaves_a_port_that_another_program_has_taken(start_app: StartApp) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    ben.join_lobby("Ben", anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"])
    anna.start_game()
    ben.wait_for_stage("table")
    chain = anna.call("table")["chain"]
    anna.call("app/home", {})
    with occupy(port := load_app_settings(DataDir(anna.data_dir)).table_port):
        anna.call("app/resume", {"id": chain})
        state = anna.wait_for(lambda state: english(state["warnings"]) or state["error"])
        assert f"Port {port} is in use" in "".join(english(state["warnings"])), state
        anna.wait_for_stage("table")
        roll_once({anna: {}, ben: {}})
        first, *_ = parse_invite(anna.call("invite")["invite"]).addresses
        assert not first.endswith(f":{port}")


@pytest.mark.process
def test_relay_outage_is_shown_to_a_joiner_and_at_a_table_while_it_lasts(
    start_app: StartApp, authority: Authority
) -> None:
    def has_outage(state: dict[str, list[str]]) -> bool:
        return any("no relay can be reached" in warning for warning in english(state["warnings"]))

    with running_nats(authority, LOOPBACK, port := free_address().port) as relay:
        options = "--relay-only", f"--relay={relay.url}"
        anna, ben, carla = (start_app(name, *options) for name in ("Anna", "Ben", "Carla"))
        link = anna.open_lobby(internet=True)["lobby"]["link"]
        ben.join_lobby("Ben", link)
        anna.start_game()
        ben.wait_for_stage("table")
        carla.call("app/join", {"nickname": "Carla", "link": link})
        carla.wait_for(lambda state: "admitted" in english(state["progress"]))
    for app in anna, ben, carla:
        app.wait_for(has_outage)
    with running_nats(authority, LOOPBACK, port):
        for app in anna, ben, carla:
            app.wait_for(lambda state: not has_outage(state) and state["stage"] != "home")


@pytest.mark.process
def test_phone_and_computer_that_joined_before_the_switch_to_internet_play_stay(
    start_app: StartApp, mosquitto: Server
) -> None:
    anna, ben, carla = start_app("Anna"), start_app("Ben"), start_app("Carla", "--relay-only")
    with DataDir(anna.data_dir).config.open("a", encoding="utf-8") as config:
        config.write(f'relays = ["{mosquitto.url}"]\n')
    lobby = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]
    link, gus = urlsplit(lobby["link"]), Keys(bytes(32))

    def ask_as_gus(chain: str) -> None:
        join = sign_join(gus, bytes.fromhex(chain), Join(member_of(gus, "Gus"), guest=1))
        (invite,) = parse_qs(link.fragment)["invite"]
        url = f"http://127.0.0.1:{link.port}/"
        assert call_once(url, "join", chain=chain, invite=invite, envelope=join)["status"]

    ben.join_lobby("Ben", lobby["link"])
    ask_as_gus(lobby["chain"])
    assert not anna.call("app/internet", {})
    state = anna.wait_for(lambda state: parse_invite(state["lobby"]["link"]).relays)
    carla.join_lobby("Carla", state["lobby"]["link"])
    ben.wait_for(lambda state: "Carla" in state["lobby"]["agreement"]["computers"])
    assert not ben.call("app/ready", {})
    anna.start_game()
    for app in ben, carla:
        app.wait_for_stage("table")
    ask_as_gus(anna.call("table")["chain"])  # A phone repeats its request.
    ben.wait_for_view(lambda view: "Gus" in [player["name"] for player in view["players"]])
    ben.kill()
    ben.start()
    ben.wait_for_stage("table")
    roll_once({anna: {}, ben: {}, carla: {}})
    assert not ben.call("table")["internet_notice"]


@pytest.mark.process
def test_lobby_leads_to_neither_port_that_another_program_has_taken(start_app: StartApp) -> None:
    app = start_app("Anna")
    start_alone(app)
    app.call("app/home", {})
    old = load_app_settings(DataDir(app.data_dir))
    with socket.create_server(("127.0.0.1", old.guest_port)), occupy(old.table_port):
        link = app.open_lobby()["lobby"]["link"]
        (warning,) = english(app.wait_for(lambda state: english(state["warnings"]))["warnings"])
        with urlopen(f"http://{urlsplit(link).netloc}/api/v1/app") as response:
            assert json.load(response)["lobby"]["host"] == "Anna"
    assert f"Port {old.guest_port} is in use, so phones now join on port " in warning
    assert "Earlier links and open pages no longer work" in warning
    assert parse_invite(link).addresses != (f"127.0.0.1:{old.table_port}",)


@pytest.mark.process
def test_commands_beside_an_app_on_home_mention_the_app(start_app: StartApp) -> None:
    app = start_app("Anna")
    start_alone(app)
    app.call("app/home", {})
    for command in ("play", "host"):
        arguments = [sys.executable, "-m", "node", command, "--data", str(app.data_dir)]
        result = subprocess.run(
            arguments,
            input="",
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
        assert (result.returncode, "the app" in result.stderr) == (1, True), result.stderr


def test_stranger_in_a_lobby_gets_neither_the_previous_game_nor_the_hosts_routes(
    visit: Visit, start_app: StartApp
) -> None:
    app = start_app("Anna")
    start_alone(app)
    page = visit(app.link)
    sit(page)
    play_one_roll(app.link, page)
    page.close()
    (group,) = app.call("app/home", {})["groups"]
    port = app.open_lobby(name="Office")["lobby"]["address"].rpartition(":")[2]
    api = f"http://127.0.0.1:{port}/api/v1/"
    with urlopen(f"{api}app") as response:
        state = json.load(response)
    assert (state["lobby"]["link"], state["groups"], state["has_home"]) == ("", [], False)
    owners = ("app/start", "aliases", f"app/groups/{group['id']}/delete")
    for path, body in (("rolls/1", None), ("odds?bet=pass", None), *((p, b"{}") for p in owners)):
        with pytest.raises(HTTPError) as refusal, urlopen(api + path, body) as response:
            pytest.fail(f"{path}: {response.read()!r}")
        with refusal.value:
            assert "has not started" in json.load(refusal.value)["error"]


@pytest.mark.process
def test_token_changes_if_its_port_was_taken_or_it_was_not_used_for_a_day(tmp_path: Path) -> None:
    with App(tmp_path) as app:
        first = urlsplit(app.link)
        app.kill()
        with occupy(first.port) as squatter:
            app.start()
            squatter.setblocking(False)
            with pytest.raises(BlockingIOError):
                squatter.accept()
        second = urlsplit(app.link)
        assert second.port != first.port
        assert second.fragment != first.fragment

        app.stop()
        update_app_settings(DataDir(tmp_path), used_ms=wall_clock_ms() - TOKEN_IDLE_MS_MAX)
        app.start()
        assert urlsplit(app.link).port == second.port
        assert urlsplit(app.link).fragment != second.fragment

        app.open_lobby("Newcomer")  # The directory has neither settings nor a key yet.
        assert app.call("app/home", {})["stage"] == "home"
        assert DataDir(tmp_path).identity.exists()


@pytest.mark.process
def test_settings_that_were_deleted_during_a_game_yield_a_new_token(tmp_path: Path) -> None:
    update_app_settings(DataDir(tmp_path), used_ms=wall_clock_ms())
    with App(tmp_path) as app:
        assert urlsplit(app.link).fragment


@pytest.mark.process
def test_encrypted_key_without_a_terminal_still_allows_practice(start_app: StartApp) -> None:
    app = start_app("Anna")
    app.stop()
    DataDir(app.data_dir).identity.unlink()
    create_keys(DataDir(app.data_dir).identity, "open sesame")
    app.start()
    assert "set BITCRAPS_PASSPHRASE" in app.call("app/tables", {"nickname": "Anna"})["error"]

    app.call("app/practice", {"nickname": "Anna"})
    assert app.wait_for_stage("table")["practice"]
    assert app.call("table")["view"]["match"]["hands"] == 5
    names = {player["name"] for player in app.call("table")["view"]["players"]}
    assert names == {"Anna", "Ben (bot)", "Carla (bot)", "Dmitri (bot)"}
    home = app.call("app/home", {})
    assert (home["stage"], home["practice"], home["groups"]) == ("home", False, [])
    assert not psutil.Process(app.process.pid).children()


@pytest.mark.process
def test_app_shows_the_table_of_a_node_that_a_terminal_runs(tmp_path: Path) -> None:
    store_table({"Anna": tmp_path})
    with start_node("run", "--data", tmp_path, "--exit-on-eof"):
        wait_until(lambda: is_node_running(tmp_path))
        with App(tmp_path) as app:
            assert app.process.wait(TIMEOUT_SECONDS) == 0
            app.process.communicate()
            assert not app.wait_for_stage("table")["has_home"]
            assert app.call("table")["host"] == "Anna"


@pytest.mark.posix("fork")
@pytest.mark.process
def test_link_still_works_after_a_standby_has_taken_over(tmp_path: Path) -> None:
    store_table({"Anna": tmp_path})
    with start_node("run", "--data", tmp_path, "--standby", "--exit-on-eof", "--page") as node:
        link = read_page_url(node)
        node.kill()
        assert read_page_url(node) == link  # This also requests the table.
        node.communicate(timeout=TIMEOUT_SECONDS)  # Closing stdin stops the standby.


@pytest.mark.process
def test_relay_only_host_without_a_site_gets_from_the_lobby_to_the_table(
    mosquitto: Server, tmp_path: Path
) -> None:
    with running_app(tmp_path / "Anna", "--relay", mosquitto.url, "--relay-only") as app:
        assert app.open_lobby(internet=True)["lobby"]["link"]
        app.start_game()
        assert app.call("table")["host"] == "Anna"


def test_open_tab_plays_on_after_the_app_is_killed(start_app: StartApp, visit: Visit) -> None:
    app = start_app("Anna")
    start_alone(app)
    tab = visit(app.link)
    app.kill()
    expect(tab.locator("#headline")).to_contain_text("Reconnecting")
    app.start()
    app.wait_for_stage("table")
    expect(tab.locator("#primary")).to_contain_text("Sit down")
    sit(tab)
    app.call("app/home", {})
    expect(tab.get_by_role("button", name="Resume Friday")).to_be_visible()
