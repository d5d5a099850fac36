"""The app as a process: a second start, kills, ports in use, and the life of its token."""

import json
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest
from playwright.sync_api import expect

from node.app.servers import OTHER_VERSION
from node.clock import wall_clock_ms
from node.network.invite import parse_invite
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.web.owner import TOKEN_IDLE_MS_MAX
from tests.english import english
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import is_node_running, run_checked, wait_until
from tests.node.web.apps import App
from tests.node.web.conftest import Visit, read_page_url, start_node, store_table
from tests.node.web.playing import sit

pytestmark = [pytest.mark.extended, pytest.mark.process]

StartApp = Callable[..., App]


def occupy(port: int | None) -> socket.socket:
    """Return a socket that listens on a loopback port."""
    return socket.create_server(("127.0.0.1", port))


def start_alone(app: App) -> str:
    """Start a table without other players, and return its id."""
    app.open_lobby()
    app.start_game()
    return str(app.call("table")["chain"])


def test_second_start_shows_the_running_app_whose_page_names_another_version(
    start_app: StartApp,
) -> None:
    app = start_app("Anna")
    output, _ = run_checked(BITCRAPS_HOME=app.data_dir, SSH_CONNECTION="no browser")
    assert app.link in output.split()
    assert str(OTHER_VERSION) not in english(app.call("app")["warnings"])

    program = "import node.__main__; node.__version__ = '99.0.0'; node.__main__.main()"
    subprocess.run(
        [sys.executable, "-P", "-c", program, "app", "--no-browser", "--data", app.data_dir],
        check=True, timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    app.wait_for(lambda state: str(OTHER_VERSION) in english(state["warnings"]))


def test_killed_app_returns_to_its_game_and_its_open_tab_plays_on(
    start_app: StartApp, visit: Visit
) -> None:
    app = start_app("Anna")
    chain, link = start_alone(app), app.link
    guest_address, tab = app.call("table")["guest_address"], visit(link)
    wait_until(lambda: load_app_settings(DataDir(app.data_dir)).is_playing)
    app.kill()
    expect(tab.locator("#headline")).to_contain_text("Reconnecting")
    app.start()
    assert app.link == link
    expect(tab.locator("#primary")).to_contain_text("Sit down")
    sit(tab)
    table = app.call("table")
    assert (table["chain"], table["guest_address"]) == (chain, guest_address)
    app.call("app/home", {})
    expect(tab.get_by_role("button", name="Resume Friday")).to_be_visible()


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


def test_app_says_why_a_damaged_table_does_not_resume(start_app: StartApp) -> None:
    app = start_app("Anna")
    start_alone(app)
    wait_until(lambda: load_app_settings(DataDir(app.data_dir)).is_playing)
    app.kill()
    DataDir(app.data_dir).require_current().table.write_bytes(b"")
    app.start()
    app.wait_for(lambda state: "table.bin is damaged: restore it" in str(state["error"]))


def test_commands_beside_an_app_on_home_mention_the_app(start_app: StartApp) -> None:
    app = start_app("Anna")
    start_alone(app)
    app.call("app/home", {})
    for command in ("play", "host"):
        assert "the app" in run_checked(command, "--data", app.data_dir, code=1)[1]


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
def test_link_still_works_after_a_standby_has_taken_over(tmp_path: Path) -> None:
    store_table({"Anna": tmp_path})
    with start_node("run", "--data", tmp_path, "--standby", "--exit-on-eof", "--page") as node:
        link = read_page_url(node)
        node.kill()
        assert read_page_url(node) == link  # This also requests the table.
        node.communicate(timeout=TIMEOUT_SECONDS)  # Closing stdin stops the standby.
