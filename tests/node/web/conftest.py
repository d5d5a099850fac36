"""Fixtures that test the web UI in a real browser against real node processes.

`make test` imports this module without Playwright, for the tests that need no browser.
"""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from mimetypes import guess_type
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import psutil
import pytest

from netsim.cluster.genesis import build_signed_table
from node.game.params import TIMER_MS_MAX, GameParams, encode_params
from node.group.stored_tables import store_new_table
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.web.static_files import PAGE_VARIABLE, assemble_page, read_build
from tests.fork_server import QuickPopen
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.node.web.apps import App, create_player, running_app
from tests.node.web.live_client import LiveClient

if TYPE_CHECKING:
    from playwright.sync_api import Browser, BrowserContext, Page, Route, ViewportSize

ROOT = Path(__file__).parents[3]
PHONE: ViewportSize = {"width": 390, "height": 760}
CONNECTIONS_PER_BROWSER = 6
"""The number of connections that a browser opens to one server."""
NETWORK_ERROR = re.compile("net::ERR_|Connection closed before receiving a handshake response")
"""What Chromium logs for a request or a WebSocket whose connection fails."""
BITCRAPS = (sys.executable, "-m", "node")
HASTY_NODE = "tests.node.web.hasty_node"
GUEST_INVITES: dict[str, str] = {}
"""The guest invite of each guest server that a fixture has started, by the server's URL."""
ROLLED_BY_ANNA = "Rolled by Anna’s computer"
"""The title of a verified roll in the history of a table whose only validator is Anna."""
UNTIMED = GameParams(betting_min_ms=200, betting_max_ms=TIMER_MS_MAX, absent_ms=TIMER_MS_MAX)
"""No timer rolls the dice or takes a seat away, however slowly a test runs."""


def store_table(
    data_dirs: Mapping[str, Path], params: GameParams = UNTIMED, *, group: bytes = bytes(16)
) -> dict[str, Keys]:
    """Create each player's data directory with the table "Friday", and return their keys."""
    keys = {name: create_player(path, name) for name, path in data_dirs.items()}
    names = sorted(keys, key=lambda name: keys[name].consensus.public_key)
    table = build_signed_table(
        [keys[name] for name in names],
        encode_params(params),
        name="Friday",
        nonce=group,
        nicknames=names,
        addresses=[(f"127.0.0.1:{port}",) for port in free_ports(len(names))],
    )
    for path in data_dirs.values():
        store_new_table(DataDir(path), table)
    return keys


def start_node(*args: object) -> subprocess.Popen[str]:
    """Start a command whose standard input stays open, and whose `stdout` has all output."""
    return QuickPopen(
        [*BITCRAPS, *map(str, args)],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
    )


def read_page_url(node: subprocess.Popen[str]) -> str:
    """Return the URL of the owner's page of a node that was started with `--page`."""
    matches = (re.search(r"http://\S+/#(?!invite=)\S+", line) for line in node.stdout or ())
    address = next(match[0] for match in matches if match)
    wait_for_table(address)
    return address


@contextmanager
def single_node_table(
    data_dir: Path, params: GameParams = UNTIMED, command: str = "play", *options: str
) -> Iterator[tuple[str, int]]:
    """Run a table whose only player is Anna. Yield her page's URL and the process id."""
    store_table({"Anna": data_dir}, params)
    node = start_node(command, "--page", "--data", data_dir, *options)
    try:
        yield read_page_url(node), node.pid
    finally:
        node.terminate()
        node.communicate(timeout=TIMEOUT_SECONDS)


def wait_for_table(address: str) -> None:
    """Block until the web server at `address` has received the table from its node."""
    with LiveClient(address) as client:
        client.next("table")


def roll_count(address: str) -> int:
    """Return the number of settled rolls according to the web server at `address`."""
    base, _, secret = address.partition("#")
    request = Request(f"{base}api/v1/table", headers={"Authorization": f"Bearer {secret}"})
    with urlopen(request) as response:
        return int(json.load(response)["view"]["rolls"])


@pytest.fixture
def hasty_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let this test's nodes start a next game alone at once. They take longer to start."""
    for module in __name__, App.__module__:
        monkeypatch.setattr(f"{module}.BITCRAPS", (sys.executable, "-m", HASTY_NODE))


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


@contextmanager
def table_with_guests(data_dir: Path, *, admits_all: bool = True) -> Iterator[Party]:
    """Run a table whose only computer is Anna's, with a guest server."""
    options = ("--admit-all",) if admits_all else ()
    with single_node_table(data_dir, UNTIMED, "join", *options) as (address, _):
        yield Party(address, start_guest_server(address))


@pytest.fixture(scope="module")
def party(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Party]:
    """A table that admits every phone, which the tests of one module share.

    The guests of earlier tests keep their seats, so a test that rolls needs `own_party`.
    """
    with table_with_guests(tmp_path_factory.mktemp("party") / "anna") as party:
        yield party


@pytest.fixture
def own_party(tmp_path: Path) -> Iterator[Party]:
    """A new table that admits every phone, for one test."""
    with table_with_guests(tmp_path / "anna") as party:
        yield party


@pytest.fixture
def private_party(tmp_path: Path) -> Iterator[Party]:
    """A new table at which Anna decides on each phone, for one test."""
    with table_with_guests(tmp_path / "anna", admits_all=False) as party:
        yield party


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
    """Return the URL of a node's guest server, once the node has said that it runs one."""
    pattern = r"(?:phone: http://|serves phones at )(\S+:\d+)(?:/#invite=(\S+))?"
    matches = (re.search(pattern, line) for line in node.stdout or ())
    address, invite = next(match.groups("") for match in matches if match)
    GUEST_INVITES[guest_url := f"http://{address}/"] = invite
    wait_for_table(guest_url)
    return guest_url


def listening_ports(process: int) -> set[int]:
    """Return the TCP ports on which a process listens on all interfaces."""
    return {
        connection.laddr.port
        for connection in psutil.Process(process).net_connections("tcp4")
        if connection.status == psutil.CONN_LISTEN and connection.laddr.ip == "0.0.0.0"
    }


@contextmanager
def suspended(node: subprocess.Popen[str]) -> Iterator[None]:
    """Stop a node's process for the duration of the block."""
    process = psutil.Process(node.pid)
    process.suspend()
    try:
        yield
    finally:
        process.resume()


class FourNodeTable(NamedTuple):
    """A table of four nodes, keyed by player name. All of them run guest servers."""

    data_dirs: Mapping[str, Path]
    nodes: Mapping[str, subprocess.Popen[str]]
    guest_urls: Mapping[str, str]


@pytest.fixture
def four_nodes(tmp_path: Path) -> Iterator[FourNodeTable]:
    """Run four nodes that admit everyone and do not bet. Only Anna asks to host guests."""
    data_dirs = {name: tmp_path / name for name in ("Anna", "Carl", "Dora", "Emil")}
    store_table(data_dirs)
    nodes = {}
    for name, path in data_dirs.items():
        options = ("--guests",) if name == "Anna" else ()
        nodes[name] = start_node("run", "--data", path, "--exit-on-eof", "--admit-all", *options)
    try:
        urls = {name: read_guest_url(node) for name, node in nodes.items()}
        yield FourNodeTable(data_dirs, nodes, urls)
    finally:
        for node in nodes.values():
            node.communicate(timeout=TIMEOUT_SECONDS)  # Closing stdin makes the node exit.


@pytest.fixture
def context(browser: Browser) -> Iterator[BrowserContext]:
    """A new browser context without animations. The fixture `show` opens its pages in it."""
    with browser.new_context(reduced_motion="reduce") as context:
        yield context


Visit = Callable[[str], "Page"]


@pytest.fixture
def visit(browser: Browser) -> Iterator[Visit]:
    """Return a function that opens a URL in a new phone-sized browser context.

    Any JavaScript error or console error fails the test. Animations are off, because a browser
    without a GPU draws each of their frames with the CPU.
    """
    errors: list[str] = []
    phones = []

    def open_page(address: str) -> Page:
        phones.append(browser.new_context(viewport=PHONE, reduced_motion="reduce"))
        page = phones[-1].new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on(
            "console",
            # Some tests cause network errors on purpose.
            lambda message: errors.extend(
                [f"{message.text} {message.location}"]
                if message.type == "error" and not NETWORK_ERROR.search(message.text)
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


ROUNDS_MAX = 10 * TIMEOUT_SECONDS
"""Rounds of taps before `play_one_roll` gives up. Each takes at least 0.1 s."""
TAP_JS = """(primary, rolls) => {
  const shown = Number(document.querySelector("#dice .die")?.id.split("-")[1]);
  if (shown > (rolls ?? Infinity)) return;
  const mustPick = primary.textContent.startsWith("Tap a card");
  const button = document.getElementById(mustPick ? "bet-field" : "primary");
  if (button?.checkVisibility() && !button.matches("[aria-disabled=true]")) button.click();
}"""
"""Taps the primary button if the page offers it, unless the page shows more than `rolls` rolls."""


def play_one_roll(address: str, *players: Page) -> None:
    """Tap every player's primary button until the server at `address` reports a new roll.

    A player who is asked to tap a card takes One roll.
    """
    before = roll_count(address)
    for _ in range(ROUNDS_MAX):
        for player in players:
            player.locator("#primary").evaluate(TAP_JS, before)
        players[0].wait_for_timeout(100)
        if roll_count(address) != before:
            return
    labels = [player.locator("#primary").inner_text() for player in players]
    pytest.fail(f"no roll happened; primary buttons: {labels}")


@pytest.fixture
def page(visit: Visit, address: str) -> Page:
    """A browser page at Anna's seat."""
    return visit(address)


def serve_modules(page: Page, modules_build: Path, entry_point: str) -> None:
    """Answer all requests of a page with the files of that build, but with another `main.js`."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(PAGE_VARIABLE, str(modules_build))
        served = assemble_page({**read_build(), "main.js": entry_point.encode()})
    headers = {"Content-Security-Policy": f"{served.policy}; connect-src *"}

    def serve(route: Route) -> None:
        name = urlsplit(route.request.url).path.strip("/") or "index.html"
        route.fulfill(body=served.files[name], content_type=guess_type(name)[0], headers=headers)

    page.route("**", serve)


@pytest.fixture(scope="module")
def static_page(browser: Browser, modules_build: Path) -> Iterator[Page]:
    """A phone-sized page without a node, in which only the modules that a test imports run."""
    with browser.new_page(viewport=PHONE, reduced_motion="reduce") as page:
        serve_modules(page, modules_build, 'document.getElementById("advice").remove()')
        page.goto("http://table.example/#secret")  # The token makes this the owner's page.
        page.locator("#advice").wait_for(state="detached")
        page.evaluate('import("/texts/catalog.js").then((catalog) => catalog.useLanguage("en"))')
        yield page


@pytest.fixture
def start_app(tmp_path: Path) -> Iterator[Callable[..., App]]:
    """A function that starts the app of a new player with the given nickname and options."""
    with ExitStack() as stack:
        yield lambda name, *options: stack.enter_context(running_app(tmp_path / name, *options))
