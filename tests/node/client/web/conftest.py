"""A real browser and a real node: who tests the page uses it as a player does."""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import Browser, Page, sync_playwright

from bench.browser import CHROMIUM, QUIET
from netsim.cluster.genesis import agreed_table
from node.game.params import GameParams, encode_params
from node.runtime.startup import begin_table
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from tests.node.tables import free_ports

ROOT = Path(__file__).parents[4]
SECONDS_MAX = 40


def run(*words: object) -> None:
    subprocess.run(
        [sys.executable, "-m", "node", *map(str, words)],
        cwd=ROOT, check=True, stdin=subprocess.DEVNULL, capture_output=True, timeout=SECONDS_MAX,
    )  # fmt: skip


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    if CHROMIUM is None:
        pytest.skip("no browser here: install Chromium, or name one in CHROMIUM")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        yield browser
        browser.close()


@contextmanager
def table_of_anna(folder: Path, *terms: str, comes_back: str = "play") -> Iterator[tuple[str, int]]:
    """Run the node of the only player of a table; yield her page's address and the process."""
    run("init", "--data", folder, "--nickname", "Anna")
    host = subprocess.Popen(
        [sys.executable, "-m", "node", "host", "--data", folder, "--name", "Friday", "--seats", "1",
         "--rule", "betting_min_ms=200", "--leash", *terms],
        cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )  # fmt: skip
    assert host.stdout is not None
    assert any("at the table" in line for line in host.stdout)
    host.communicate(timeout=SECONDS_MAX)  # lets go of the leash
    node = subprocess.Popen(
        [sys.executable, "-m", "node", comes_back, "--page", "--data", folder],
        cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    assert node.stderr is not None
    told = (re.search(r"http://\S+", line) for line in node.stderr)
    address = next(found[0] for found in told if found)
    wait_for_table(address)
    yield address, node.pid
    node.terminate()
    node.communicate(timeout=SECONDS_MAX)


def wait_for_table(address: str) -> None:
    """Return when the node answers behind a page."""
    base, _, secret = address.partition("#")
    headers = {"Authorization": f"Bearer {secret}", "Accept": "text/event-stream"}
    with urlopen(Request(f"{base}api/v1/table", headers=headers)) as events:
        assert any(line.startswith(b"data:") for line in events)


def rolls_at(address: str) -> int:
    """Return how many rolls of the game are settled, as the server behind a page has it."""
    base, _, secret = address.partition("#")
    asked = Request(f"{base}api/v1/table", headers={"Authorization": f"Bearer {secret}"})
    with urlopen(asked) as answer:
        return int(json.load(answer)["view"]["rolls"])


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Anna's page at a table where nobody has played before the first test of a module."""
    with table_of_anna(tmp_path_factory.mktemp("page") / "anna") as (address, _):
        yield address


class Party(NamedTuple):
    """A table with guests: the address of its host's page, and the one that guests type."""

    host: str
    entrance: str


@pytest.fixture(scope="session")
def party(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Party]:
    """Anna opens the door, which was none before."""
    folder = tmp_path_factory.mktemp("party") / "anna"
    with table_of_anna(folder, comes_back="join") as (address, process):
        before = ports_of(process)
        entrance = let_phones_in(address)
        port = int(entrance.strip("/").rpartition(":")[2])
        assert port not in before
        assert ports_of(process) == before | {port}
        yield Party(address, entrance)


def let_phones_in(address: str) -> str:
    """Open the door on somebody's page; return where guests come in."""
    base, _, secret = address.partition("#")
    asked = Request(f"{base}api/v1/guests", b"", {"Authorization": f"Bearer {secret}"})
    with urlopen(asked) as answer:
        port = json.load(answer)["entrance"].rpartition(":")[2]
    entrance = f"http://127.0.0.1:{port}/"
    wait_for_table(entrance)
    return entrance


def ports_of(process: int) -> set[int]:
    """Return the ports at which a process listens to every network (proc(5))."""
    held = set()
    for file in Path(f"/proc/{process}/fd").iterdir():
        with suppress(FileNotFoundError):  # it was closed just now
            held.add(str(file.readlink()))
    sockets = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return {
        int(row[1][-4:], 16)
        for row in sockets
        if row[1].startswith("00000000:") and row[3] == "0A" and f"socket:[{row[9]}]" in held
    }


class Friends(NamedTuple):
    """A table of four computers, of which the first two let guests in, by name."""

    folders: Mapping[str, Path]
    nodes: Mapping[str, subprocess.Popen[str]]
    doors: Mapping[str, str]


@pytest.fixture
def friends(tmp_path: Path) -> Iterator[Friends]:
    """Run four nodes whose players let everybody in and do not play."""
    names = ("Anna", "Carl", "Dora", "Emil")
    keys, ports = {}, free_ports(len(names))
    for name in names:
        write_config(DataDir(tmp_path / name), name, "127.0.0.1:0")
        keys[name] = create_keys(DataDir(tmp_path / name).identity)
    ordered = sorted(names, key=lambda name: keys[name].consensus.public_key)
    table = agreed_table(
        [keys[name] for name in ordered],
        encode_params(GameParams(betting_min_ms=200)),
        name="Friday",
        nicknames=ordered,
        addresses=[(f"127.0.0.1:{port}",) for port in ports],
    )
    nodes, doors = {}, {}
    for name in names:
        begin_table(DataDir(tmp_path / name), table)
        door = ("--guests", "1") if name in names[:2] else ()
        nodes[name] = subprocess.Popen(
            [sys.executable, "-m", "node", "run", "--data", tmp_path / name, "--leash", "--admit-all", *door],
            cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
        )  # fmt: skip
    for name in names[:2]:
        told = (re.search(r"phone: (http://\S+)", line) for line in nodes[name].stderr or ())
        doors[name] = next(f"{found[1]}/" for found in told if found)
        wait_for_table(doors[name])
    yield Friends({name: tmp_path / name for name in names}, nodes, doors)
    for node in nodes.values():
        node.communicate(timeout=SECONDS_MAX)  # lets go of the leash


Visit = Callable[[str], Page]


@pytest.fixture
def visit(browser: Browser) -> Iterator[Visit]:
    """Open a page on a phone of its own; whatever the page itself complains of fails the test."""
    complaints: list[str] = []
    phones = []

    def open_page(address: str) -> Page:
        phones.append(browser.new_context(viewport={"width": 390, "height": 760}))
        phones[-1].set_default_timeout(SECONDS_MAX * 1000)
        page = phones[-1].new_page()
        page.on("pageerror", lambda error: complaints.append(str(error)))
        page.on(
            "console",
            # That a connection failed is what some tests are about.
            lambda said: complaints.extend(
                [f"{said.text} {said.location}"]
                if said.type == "error" and "net::ERR_" not in said.text
                else []
            ),
        )
        page.goto(address)
        page.locator("#gold").wait_for()
        return page

    yield open_page
    for phone in phones:
        for opened in phone.pages:  # a handler that is at a request would fail in another test
            opened.unroute_all(behavior="wait")
        phone.close()
    assert complaints == []


ROUNDS_MAX = 600
"""So often everybody taps before the dice have to have come: for a minute and more."""


def throw(address: str, *players: Page) -> None:
    """Let each do what their golden button says until the dice have come, as the server here says."""
    before = rolls_at(address)
    for _ in range(ROUNDS_MAX):
        for one in players:
            one.locator("#gold").dispatch_event("click")
        players[0].wait_for_timeout(100)
        if rolls_at(address) != before:
            return
    pytest.fail(f"no dice came: {[one.locator('#gold').inner_text() for one in players]}")


@pytest.fixture
def page(visit: Visit, address: str) -> Page:
    """Anna's seat."""
    return visit(address)
