"""Fixtures that test the web UI in a real browser against real node processes."""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.request import Request, urlopen

import psutil
import pytest
from playwright.sync_api import Browser, Page

from netsim.cluster.genesis import build_signed_table
from node.game.params import GameParams, encode_params
from node.runtime.startup import store_new_table
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from tests.node.client.web.apps import App, running_app
from tests.node.tables import free_ports

ROOT = Path(__file__).parents[4]
TIMEOUT_SECONDS = 40
BITCRAPS = (sys.executable, "-m", "node")
GUEST_INVITES: dict[str, str] = {}
"""The guest invite of each guest server that a fixture has started, by the server's URL."""


def run_cli(*args: object) -> None:
    subprocess.run(
        [*BITCRAPS, *map(str, args)],
        cwd=ROOT,
        check=True,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=TIMEOUT_SECONDS,
    )


@contextmanager
def single_node_table(
    data_dir: Path, *host_options: str, restart_command: str = "play"
) -> Iterator[tuple[str, int]]:
    """Run a table whose only player is Anna. Yield her page's URL and the process id."""
    run_cli("init", "--data", data_dir, "--nickname", "Anna")
    table_options = ("--name", "Friday", "--seats", "1", "--rule", "betting_min_ms=200")
    host = subprocess.Popen(
        [*BITCRAPS, "host", "--data", data_dir, *table_options, "--exit-on-eof", *host_options],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
    )
    assert host.stdout is not None
    assert any("at the table" in line for line in host.stdout)
    host.communicate(timeout=TIMEOUT_SECONDS)  # Closing stdin makes the node exit.
    node = subprocess.Popen(
        [*BITCRAPS, restart_command, "--page", "--data", data_dir],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        encoding="utf-8",
    )
    assert node.stderr is not None
    matches = (re.search(r"http://\S+", line) for line in node.stderr)
    address = next(match[0] for match in matches if match)
    wait_for_table(address)
    try:
        yield address, node.pid
    finally:
        node.terminate()
        node.communicate(timeout=TIMEOUT_SECONDS)


def wait_for_table(address: str) -> None:
    """Block until the web server at `address` has received the table from its node."""
    base, _, secret = address.partition("#")
    headers = {"Authorization": f"Bearer {secret}", "Accept": "text/event-stream"}
    with urlopen(Request(f"{base}api/v1/table", headers=headers)) as events:
        assert any(line.startswith(b"data:") for line in events)


def roll_count(address: str) -> int:
    """Return the number of settled rolls according to the web server at `address`."""
    base, _, secret = address.partition("#")
    request = Request(f"{base}api/v1/table", headers={"Authorization": f"Bearer {secret}"})
    with urlopen(request) as response:
        return int(json.load(response)["view"]["rolls"])


@pytest.fixture(scope="module")
def data_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of the node that serves `address`."""
    return tmp_path_factory.mktemp("page") / "anna"


@pytest.fixture(scope="module")
def address(data_dir: Path) -> Iterator[str]:
    """The URL of Anna's page at a new table that the tests of one module share."""
    with single_node_table(data_dir) as (address, _):
        yield address


class Party(NamedTuple):
    """The URLs of a table with guests: the owner's page and the guest server."""

    host: str
    guest_url: str


@pytest.fixture(scope="session")
def party(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Party]:
    """A table with a guest server."""
    data_dir = tmp_path_factory.mktemp("party") / "anna"
    with single_node_table(data_dir, restart_command="join") as (address, _):
        yield Party(address, start_guest_server(address))


def start_guest_server(address: str) -> str:
    """Start the guest server through the owner's API, and return its URL."""
    base, _, secret = address.partition("#")
    request = Request(f"{base}api/v1/guests", b"", {"Authorization": f"Bearer {secret}"})
    with urlopen(request) as response:
        reply = json.load(response)
    guest_url = f"http://127.0.0.1:{reply['guest_address'].rpartition(':')[2]}/"
    GUEST_INVITES[guest_url] = reply["guest_invite"]
    wait_for_table(guest_url)
    return guest_url


def read_guest_url(node: subprocess.Popen[str]) -> str:
    """Return the URL of the guest server of a node that was started with `--guests`."""
    matches = (re.search(r"phone: (\S+)#invite=(\S+)", line) for line in node.stderr or ())
    guest_url, invite = next(match.groups() for match in matches if match)
    GUEST_INVITES[guest_url] = invite
    wait_for_table(guest_url)
    return guest_url


def listening_ports(process: int) -> set[int]:
    """Return the TCP ports on which a process listens on all interfaces."""
    return {
        connection.laddr.port
        for connection in psutil.Process(process).net_connections("tcp4")
        if connection.status == psutil.CONN_LISTEN and connection.laddr.ip == "0.0.0.0"
    }


class FourNodeTable(NamedTuple):
    """A table of four nodes, keyed by player name. The first two run guest servers."""

    data_dirs: Mapping[str, Path]
    nodes: Mapping[str, subprocess.Popen[str]]
    guest_urls: Mapping[str, str]


@pytest.fixture
def four_nodes(tmp_path: Path) -> Iterator[FourNodeTable]:
    """Run four nodes that admit everyone and do not bet."""
    names = ("Anna", "Carl", "Dora", "Emil")
    keys, ports = {}, free_ports(len(names))
    for name in names:
        write_config(DataDir(tmp_path / name), name, "127.0.0.1:0")
        keys[name] = create_keys(DataDir(tmp_path / name).identity)
    ordered = sorted(names, key=lambda name: keys[name].consensus.public_key)
    table = build_signed_table(
        [keys[name] for name in ordered],
        encode_params(GameParams(betting_min_ms=200)),
        name="Friday",
        nicknames=ordered,
        addresses=[(f"127.0.0.1:{port}",) for port in ports],
    )
    nodes, guest_urls = {}, {}
    for name in names:
        store_new_table(DataDir(tmp_path / name), table)
        guest_options = ("--guests", "1") if name in names[:2] else ()
        options = ("--exit-on-eof", "--admit-all", *guest_options)
        nodes[name] = subprocess.Popen(
            [*BITCRAPS, "run", "--data", tmp_path / name, *options],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            encoding="utf-8",
        )
    for name in names[:2]:
        guest_urls[name] = read_guest_url(nodes[name])
    yield FourNodeTable({name: tmp_path / name for name in names}, nodes, guest_urls)
    for node in nodes.values():
        node.communicate(timeout=TIMEOUT_SECONDS)  # Closing stdin makes the node exit.


Visit = Callable[[str], Page]


@pytest.fixture
def visit(browser: Browser) -> Iterator[Visit]:
    """Return a function that opens a URL in a new phone-sized browser context.

    Any JavaScript error or console error fails the test.
    """
    errors: list[str] = []
    phones = []

    def open_page(address: str) -> Page:
        phones.append(browser.new_context(viewport={"width": 390, "height": 760}))
        phones[-1].set_default_timeout(TIMEOUT_SECONDS * 1000)
        page = phones[-1].new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on(
            "console",
            # Some tests cause network errors on purpose.
            lambda message: errors.extend(
                [f"{message.text} {message.location}"]
                if message.type == "error" and "net::ERR_" not in message.text
                else []
            ),
        )
        page.goto(address)
        page.locator("#primary:visible, #screen > *").wait_for()
        return page

    yield open_page
    for phone in phones:
        # A route handler that is still running would raise in a later test.
        for opened in phone.pages:
            opened.unroute_all(behavior="wait")
        phone.close()
    assert errors == []


ROUNDS_MAX = 600
"""Rounds of taps before `play_one_roll` gives up. They take at least a minute."""


def play_one_roll(address: str, *players: Page) -> None:
    """Tap every player's primary button until the server at `address` reports a new roll."""
    before = roll_count(address)
    for _ in range(ROUNDS_MAX):
        for player in players:
            player.locator("#primary").dispatch_event("click")
        players[0].wait_for_timeout(100)
        if roll_count(address) != before:
            return
    labels = [player.locator("#primary").inner_text() for player in players]
    pytest.fail(f"no roll happened; primary buttons: {labels}")


@pytest.fixture
def page(visit: Visit, address: str) -> Page:
    """A browser page at Anna's seat."""
    return visit(address)


@pytest.fixture
def start_app(tmp_path: Path) -> Iterator[Callable[[str], App]]:
    """A function that starts the app of a new player with the given nickname."""
    with ExitStack() as stack:
        yield lambda nickname: stack.enter_context(running_app(tmp_path / nickname))
