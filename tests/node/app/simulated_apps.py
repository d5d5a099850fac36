"""Apps in the test's process, which a test drives through their web servers as a page does."""

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import h11
import pytest
import trio

from netsim.tiers.node.browser import Browser
from node.app.servers import Servers
from node.lifecycle.node import Node, NodeOptions
from node.replica.genesis import Join
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir, write_config
from node.storage.internet import NO_OPTIONS, InternetOptions
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.web.state.patches import Json
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address, free_ports, on_host_of
from tests.node.processes import UNTIMED_RULES
from tests.node.web.guest_host import Socket
from transport.base import parse_address
from transport.http import http_connection


async def fetch(
    address: str, target: str, body: bytes | None = None, **headers: str
) -> tuple[int, bytes]:
    """Return the status and the body of the response to a GET, or to a POST if there is a body."""
    client, status, content = http_connection(h11.CLIENT), 0, b""
    headers = {"Host": address, "Content-Length": str(len(body or b"")), **headers}
    method = "GET" if body is None else "POST"
    request = h11.Request(method=method, target=target, headers=[*headers.items()])
    async with await trio.open_tcp_stream(*parse_address(address)) as stream:
        await stream.send_all(client.send(request) + client.send(h11.Data(body or b"")))
        while not isinstance(event := client.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                content += event.data
            else:
                client.receive_data(await stream.receive_some())
    return status, content


async def ask_as_phone(link: str, chain: str, keys: Keys, name: str) -> None:
    """Ask for a seat at the guest server of a lobby's link."""
    url = urlsplit(link)
    (invite,) = parse_qs(url.fragment)["invite"]
    envelope = sign_join(keys, bytes.fromhex(chain), Join(member_of(keys, name), guest=1))
    async with Browser().open_live(url.netloc, {}) as live:
        reply = await Socket(live).call("join", chain=chain, invite=invite, envelope=envelope)
    assert reply["status"], reply


class SimulatedApp:
    """The app of a player who is named after their data directory, on a host of its own.

    Attributes:
        port: The port of its links, which identifies its host to `on_host_of`.
        address: Where its page is served on that host.
        token: The secret in the page's link.
        internet: The options with which `start` starts it.
        node: Its node, which `start` replaces.
        home: What answers the requests of its page, which `start` replaces too.
    """

    def __init__(self, root: Path, nursery: trio.Nursery, internet: InternetOptions) -> None:
        self.data_dir, self._nursery, self.internet = DataDir(root), nursery, internet
        host, self.port = free_address()
        write_config(self.data_dir, root.name, f"{host}:0")
        update_app_settings(self.data_dir, guest_port=free_ports(1)[0])

    def configure(self, lines: str) -> None:
        """Add these lines to the player's configuration file."""
        with self.data_dir.config.open("a", encoding="utf-8") as config:
            config.write(f"{lines}\n")

    async def start(self) -> None:
        """Start the app, or start it again after `stop`."""

        async def run(task_status: trio.TaskStatus[str]) -> None:
            with self._scope:
                async with self.node.running() as nursery:
                    self.home = await Servers(self.node, nursery).start_home(resumes=True)
                    task_status.started(await self.home.link(0, "--port"))
                    await trio.sleep_forever()
            self._stopped.set()

        self.node = Node(self.data_dir, NodeOptions(has_home=True, internet=self.internet))
        self._scope, self._stopped = trio.CancelScope(), trio.Event()
        with on_host_of(self.port):
            link = urlsplit(await self._nursery.start(run))
        self.address, self.token = link.netloc, link.fragment

    async def stop(self) -> None:
        """End the app as Ctrl-C does."""
        self._scope.cancel()
        await self._stopped.wait()

    async def fetch(
        self, target: str, body: bytes | None = None, **headers: str
    ) -> tuple[int, bytes]:
        """Make a request to the page's server, by default with the token."""
        headers.setdefault("Authorization", f"Bearer {self.token}")
        with on_host_of(self.port):
            return await fetch(self.address, target, body, **headers)

    async def call(self, path: str, body: object = None) -> Any:
        """Return the JSON reply to a GET, or to a POST if there is a body. It may be an error."""
        data = None if body is None else json.dumps(body).encode()
        return json.loads((await self.fetch(f"/api/v1/{path}", data))[1])

    @asynccontextmanager
    async def socket(self, token: str | None = None) -> AsyncIterator[Socket]:
        """Open a live socket, by default with the token. Fail if it is open for very long."""
        hello = {"token": self.token if token is None else token}
        with on_host_of(self.port), trio.fail_after(TIMEOUT_SECONDS):
            async with Browser().open_live(self.address, hello) as live:
                yield Socket(live)

    async def wait_for(self, condition: Callable[[Json], object]) -> Json:
        """Return the first state of the app that satisfies `condition`."""
        async with self.socket() as socket:
            while not condition(state := (await socket.next("app"))["state"]):
                pass
        return dict(state)

    async def wait_for_stage(self, stage: str) -> Json:
        return await self.wait_for(lambda state: state["stage"] == stage)

    async def wait_for_view(self, condition: Callable[[Json], object]) -> Json:
        """Return the first view of the table that satisfies `condition`."""
        async with self.socket() as socket:
            while not condition(view := await socket.next_view()):
                pass
        return dict(view)

    async def open_lobby(self, **settings: object) -> Json:
        """Create a table without timers, and return its lobby."""
        form = {"nickname": self.data_dir.root.name, "name": "Friday", "preset": "casino"}
        reply = await self.call("app/tables", form | {"rules": UNTIMED_RULES} | settings)
        assert not reply["error"], reply
        return dict((await self.wait_for_stage("lobby"))["lobby"])

    async def join(self, link: str, nickname: str = "") -> None:
        """Paste a link on Home."""
        form = {"nickname": nickname or self.data_dir.root.name, "link": link}
        assert not (reply := await self.call("app/join", form))["error"], reply

    async def start_game(self, *others: SimulatedApp) -> None:
        """Press Ready at the others and Start here, once all see each other. Wait for the table."""

        def is_complete(state: Json) -> object:
            return state["lobby"] and len(state["lobby"]["agreement"]["computers"]) > len(others)

        for app in *others, self:
            shown = (await app.wait_for(is_complete))["lobby"]["agreement"]["shown"]
            reply = await app.call("app/start" if app is self else "app/ready", {"shown": shown})
            assert not reply, reply
        for app in self, *others:
            await app.wait_for_stage("table")


async def start_table(host: SimulatedApp, *others: SimulatedApp, **settings: object) -> str:
    """Start a game of these apps, and return its link."""
    link = str((await host.open_lobby(**settings))["link"])
    for app in others:
        await app.join(link)
    await host.start_game(*others)
    return link


async def roll_once(*apps: SimulatedApp) -> None:
    """Let everyone bet on Pass, and play the first roll of a table."""
    for app in apps:
        await app.wait_for_view(lambda view: not view["quorum_shortfall"])
        bet = {"op": "bet", "bet": "pass", "amount": 5}
        _, result = await app.call("operations", [{"op": "sit"}, bet])
        assert not result["refused"], result
    # The shooter depends on who has a line bet, so every node must have seen the last one.
    views = [await app.wait_for_view(lambda v: v["height"] >= result["height"]) for app in apps]
    (shooter,) = (a for a, view in zip(apps, views, strict=True) if view["shooter"] == view["me"])
    with trio.fail_after(TIMEOUT_SECONDS):
        while (await shooter.call("operations", {"op": "roll"}))[0]["refused"]:  # noqa: ASYNC110
            await trio.sleep(0.1)  # The validators are still dealing.
    for app in apps:
        await app.wait_for_view(lambda view: view["rolls"])


class Apps:
    """Starts the apps of one test, whose data directories are in `root`."""

    def __init__(self, root: Path, nursery: trio.Nursery) -> None:
        self.root, self._nursery = root, nursery

    async def start(self, name: str, internet: InternetOptions = NO_OPTIONS) -> SimulatedApp:
        """Start the app in the directory `name`. A new player has no key yet."""
        app = SimulatedApp(self.root / name, self._nursery, internet)
        await app.start()
        return app


@pytest.fixture
def apps(tmp_path: Path, nursery: trio.Nursery) -> Apps:
    return Apps(tmp_path, nursery)
