"""Runs `bitcraps app` as a process, and calls its HTTP API."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir, write_config
from node.storage.keystore import Keys, create_keys
from tests.fork_server import QuickPopen
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.node.processes import UNTIMED_RULES, messages, wait_until
from tests.node.web.live_client import LiveClient

BITCRAPS = (sys.executable, "-m", "node")
LISTEN = "127.0.0.1:0"
State = dict[str, Any]


class App:
    """An app process. `link` is the URL of its page, with the token."""

    def __init__(self, data_dir: Path, *options: str) -> None:
        self.data_dir, self._options = data_dir, options
        self.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start the process, or start it again after `kill`."""
        self.process = self.spawn("--no-browser", "--data", str(self.data_dir), *self._options)
        output = ""
        for line in self.process.stdout or ():
            output += line
            if match := re.search(r"http://\S+", line):
                self.link = match[0]
                return
        raise AssertionError(output + self.process.communicate()[1])

    def spawn(self, *options: str) -> subprocess.Popen[str]:
        """Start `bitcraps app` with pipes as its standard output and error."""
        return QuickPopen(
            [*BITCRAPS, "app", *options],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
        )

    def kill(self) -> None:
        self.process.kill()
        self.process.communicate(timeout=TIMEOUT_SECONDS)

    def stop(self) -> None:
        if self.process.returncode is None:
            self.process.terminate()
            _, errors = self.process.communicate(timeout=TIMEOUT_SECONDS)
            print(f"--- {self.data_dir}\n{errors}")  # pytest shows this after a failure.
            assert "Traceback" not in messages(errors), errors

    def request(self, path: str, body: object = None, **headers: str) -> Request:
        base, _, token = self.link.partition("#")
        data = None if body is None else json.dumps(body).encode()
        return Request(
            f"{base}api/v1/{path}", data, {"Authorization": f"Bearer {token}", **headers}
        )

    def call(self, path: str, body: object = None) -> Any:
        """Return the JSON reply to a GET, or to a POST if there is a body. It may be an error."""
        try:
            with urlopen(self.request(path, body), timeout=TIMEOUT_SECONDS) as response:
                return json.load(response)
        except HTTPError as error:
            with error:
                return json.load(error)

    def wait_for(self, condition: Callable[[State], object]) -> State:
        """Return the first state of the app that satisfies `condition`."""
        state: State = {}
        with LiveClient(self.link) as client:
            for message in client.messages(TIMEOUT_SECONDS):
                if message["type"] == "app" and condition(state := message["state"]):
                    return state
        raise AssertionError(f"the app stays in the state {state}")

    def wait_for_stage(self, stage: str) -> State:
        return self.wait_for(lambda state: state["stage"] == stage)

    def wait_for_view(self, condition: Callable[[State], object]) -> State:
        """Return the first view of the table that satisfies `condition`."""
        view: State = {}
        with LiveClient(self.link) as client:
            for message in client.messages(TIMEOUT_SECONDS):
                if message["type"] == "table" and condition(view := client.state["view"]):
                    return view
        raise AssertionError(f"the table stays in the state {view}")

    def open_lobby(self, nickname: str = "Anna", **settings: object) -> State:
        """Create a table, and return the app's state once its lobby is open."""
        form = {"nickname": nickname, "name": "Friday", "preset": "casino", **settings}
        reply = self.call("app/tables", form)
        assert not reply["error"], reply
        return self.wait_for_stage("lobby")

    def join_lobby(self, nickname: str, link: str) -> None:
        """Follow a link to a lobby, and press Ready."""
        self.call("app/join", {"nickname": nickname, "link": link})
        shown = self.wait_for_stage("lobby")["lobby"]["agreement"]["shown"]
        assert not (reply := self.call("app/ready", {"shown": shown})), reply

    def start_game(self) -> None:
        """Start the game of the hosted lobby, and wait until the app is at the table."""
        reply = self.call("app/start", {})
        assert reply is None, reply
        self.wait_for_stage("table")


def roll_once(bets: Mapping[App, Mapping[str, int]]) -> None:
    """Play one roll at a table with `UNTIMED_RULES`. On a come-out, all also bet 5 on Pass."""
    for app, stakes in bets.items():
        before = app.wait_for_view(lambda view: not view["quorum_shortfall"])
        line = {} if any(before["board"][:1]) else {"pass": 5}
        app.call("operations", {"op": "sit"})  # An open page may have done that.
        placed = [{"bet": bet, "amount": chips} for bet, chips in {**line, **stakes}.items()]
        (result,) = app.call("operations", {"op": "bets", "bets": placed})
        assert not result["refused"], result
    # The shooter depends on who has a line bet, so every node must have seen the last one.
    views = {
        app: app.wait_for_view(lambda view: view["height"] >= result["height"]) for app in bets
    }
    (shooter,) = (app for app, view in views.items() if view["shooter"] == view["me"])
    wait_until(lambda: not shooter.call("operations", {"op": "roll"})[0]["refused"])
    for app in bets:
        app.wait_for_view(lambda view: view["rolls"] > before["rolls"])


def create_player(data_dir: Path, nickname: str, listen: str = LISTEN) -> Keys:
    """Create a data directory whose node listens on loopback, and has its own port for guests.

    If the node used the default port and was killed, a node of another test could take that port.
    The first test's pages would then reconnect to the wrong table.
    """
    write_config(DataDir(data_dir), nickname, listen)
    update_app_settings(DataDir(data_dir), guest_port=free_ports(1)[0])
    return create_keys(DataDir(data_dir).identity)


@contextmanager
def running_app(data_dir: Path, *options: str, has_key: bool = True) -> Iterator[App]:
    """Run the app of a new player. Without `has_key`, this is the app's first run."""
    if has_key:
        create_player(data_dir, data_dir.name)
    else:
        write_config(DataDir(data_dir), data_dir.name, LISTEN)
    with App(data_dir, *options) as app:
        yield app


@contextmanager
def double_click(
    tmp_path: Path, data_dir: Path, command: Sequence[str] = BITCRAPS
) -> Iterator[tuple[subprocess.Popen[str], Callable[[], str]]]:
    """Run plain `bitcraps`. Yield it, and a function that returns the next link that it opens."""
    browser, opened = tmp_path / "browser", tmp_path / "opened"
    browser.write_text(f'#!/bin/sh\necho "$1" > {opened}.new && mv {opened}.new {opened}\n')
    browser.chmod(0o700)

    def next_link() -> str:
        wait_until(opened.exists)
        link = opened.read_text().strip()
        opened.unlink()
        return link

    variables = {"BITCRAPS_HOME": str(data_dir), "BROWSER": str(browser), "DISPLAY": ":99"}
    environment = {**os.environ, **variables}
    environment.pop("SSH_CONNECTION", None)
    with QuickPopen(
        command, env=environment, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process, next_link
        finally:
            process.kill()


def fetch(url: str, data: bytes | None = None, **headers: str) -> tuple[int, Any]:
    try:
        with urlopen(Request(url, data, headers)) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        with error:
            return error.code, error.read()


def start_together(host: App, *others: App) -> str:
    """Start a game of these apps, and return its link."""
    link = str(host.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"])
    for app in others:
        app.call("app/join", {"nickname": app.data_dir.name, "link": link})
    for app in others:
        app.wait_for(lambda state: state["lobby"] and len(state["lobby"]["players"]) > len(others))
        app.call("app/ready", {})
    host.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
    host.start_game()
    for app in others:
        app.wait_for_stage("table")
    return link


def phone_link(state: State) -> str:
    """Return the link for phones in the app's lobby, with the loopback address."""
    return re.sub(r"//.*?:(\d+)/", r"//127.0.0.1:\1/", state["lobby"]["link"], count=1)
