"""No repeating activity leaves a thread, a file descriptor, a task or a child process behind."""

import json
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import median_low
from typing import Any, override
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address
from tests.harness.servers import LOOPBACK, Server, running_mosquitto
from tests.node.processes import ROOT
from tests.node.web.apps import App, State, create_player
from tests.node.web.live_client import LiveClient

POLL_SECONDS = 0.07
SAMPLES = 5
REPETITIONS = 3
Rounds = Generator[None]
"""An activity sets up its apps, and then yields after each round, always in the same state."""


class CountedApp(App):
    """An app that reports its resources. See `counted_app.py`."""

    @override
    def spawn(self, *options: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-m", "tests.e2e.counted_app", "app", *options],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
        )

    def report(self) -> Any:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        print(file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def wait_for_search(self) -> None:
        """Wait until the app, which is at Home, starts its next search for nearby tables."""
        before = self.report()["mdns_starts"]
        wait_until(lambda: self.report()["mdns_starts"] > before)

    def count_resources(self) -> Counter[str]:
        """Return the median of several samples, because periodic work briefly holds resources."""
        samples = []
        for _ in range(SAMPLES):
            time.sleep(POLL_SECONDS)
            samples.append(self.report()["resources"])
        return Counter({name: median_low(s[name] for s in samples) for name in samples[0]})


class Players:
    """Starts the apps of one test, and everything else that has to be stopped with them."""

    def __init__(self, directory: Path, request: pytest.FixtureRequest, stack: ExitStack) -> None:
        self._directory, self.request, self.stack = directory, request, stack
        self.apps: list[CountedApp] = []

    def start(self, nickname: str, *options: str) -> CountedApp:
        create_player(self._directory / nickname, nickname)
        app = self.stack.enter_context(CountedApp(self._directory / nickname, *options))
        self.apps.append(app)
        return app

    def start_table_of_two(self) -> tuple[CountedApp, CountedApp]:
        anna, ben = self.start("Anna"), self.start("Ben")
        ben.join_lobby("Ben", anna.open_lobby()["lobby"]["link"])
        anna.start_game()
        ben.wait_for_stage("table")
        ben.call("guests?serves=false", {})  # Otherwise his guest server may open after a count.
        return anna, ben


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"nothing happened for {TIMEOUT_SECONDS} s"
        time.sleep(POLL_SECONDS)


def wait_for_client(broker: Server) -> None:
    wait_until(lambda: "New client connected" in broker.log.read_text())


def is_playing_after(previous_chain: str, view: State) -> bool:
    return view["chain"] != previous_chain and not view["quorum_shortfall"]


def go_home(app: App) -> None:
    assert app.call("app/home", {})["stage"] == "home"


def discovery(players: Players) -> Rounds:
    app = players.start("Anna")
    while True:
        app.wait_for_search()
        yield


def opening_lobbies(players: Players) -> Rounds:
    app = players.start("Anna")
    while True:
        app.open_lobby()
        go_home(app)
        yield


def opening_pages(players: Players) -> Rounds:
    """The host and a guest load the page, and close it while its live socket is open."""
    app = players.start("Anna")
    guest_port = urlsplit(app.open_lobby()["lobby"]["link"]).port
    app.start_game()
    guest_page = f"http://{LOOPBACK}:{guest_port}/"
    while True:
        with ExitStack() as connections:
            for page in (app.link, guest_page):
                connections.enter_context(urlopen(page, timeout=TIMEOUT_SECONDS))
                connections.enter_context(LiveClient(page)).next("table")
        yield


def reconnecting_to_a_peer(players: Players) -> Rounds:
    anna, ben = players.start_table_of_two()
    chain = anna.call("table")["chain"]
    while True:
        go_home(ben)
        anna.wait_for_view(lambda view: view["quorum_shortfall"])
        ben.call("app/resume", {"id": chain})
        ben.wait_for_stage("table")
        for app in (anna, ben):
            app.wait_for_view(lambda view: not view["quorum_shortfall"])
        yield


def reconnecting_to_a_broker(players: Players) -> Rounds:
    authority, port = players.request.getfixturevalue("authority"), free_address().port
    app = players.start("Anna", "--relay", f"wss://{LOOPBACK}:{port}/mqtt")
    app.open_lobby(internet=True)
    app.start_game()
    while True:
        with running_mosquitto(authority, port=port) as broker:
            wait_for_client(broker)
            yield


def practice(players: Players) -> Rounds:
    app = players.start("Anna")
    while True:
        app.call("app/practice", {"nickname": "Anna"})
        app.wait_for_stage("table")
        go_home(app)
        yield


def next_game(players: Players) -> Rounds:
    apps = players.start_table_of_two()
    while True:
        previous = apps[0].call("table")["chain"]
        for app in apps:
            app.call("operations", {"op": "end_game"})
        for app in apps:
            app.wait_for_view(lambda view: view["ended"])
            app.call("next-game", {})
        for app in apps:
            app.wait_for_view(partial(is_playing_after, previous))
        yield


@pytest.mark.parametrize(
    "activity",
    [
        pytest.param(discovery, marks=pytest.mark.smoke),
        opening_lobbies,
        opening_pages,
        reconnecting_to_a_peer,
        pytest.param(reconnecting_to_a_broker, marks=pytest.mark.needs("servers")),
        practice,
        next_game,
    ],
)
@pytest.mark.posix("counting file descriptors")
@pytest.mark.process
@pytest.mark.slow
def test_resources_return_to_their_first_count(
    activity: Callable[[Players], Rounds],
    tmp_path: Path,
    request: pytest.FixtureRequest,
) -> None:
    with ExitStack() as stack:
        players = Players(tmp_path, request, stack)
        rounds = stack.enter_context(closing(activity(players)))
        first_counts = defaultdict[CountedApp, Counter[str]](Counter)
        # On a busy machine, one count can precede the opening of something that stays open.
        for _ in range(2):
            next(rounds)
            for app in players.apps:
                first_counts[app] |= app.count_resources()
        for _ in range(REPETITIONS):
            next(rounds)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        for app, first in first_counts.items():
            while leaked := app.count_resources() - first:
                assert time.monotonic() < deadline, f"{app.data_dir.name} leaks {dict(leaked)}"
