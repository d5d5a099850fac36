"""Unattended servers as processes, and visitors who come, play one match and leave."""

import re
import secrets
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import trio

from netsim.tiers.node.browser import Json
from netsim.tiers.node.live_protocol import RefusedError
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Ready, Roll
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir, write_config
from tests.harness.crowd_phones import Code, Guest
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_ports

ROOT = Path(__file__).parents[2]
SHORT_MATCH = ("--preset", "match", "--rule", "hands=1", "--rule", "betting_min_ms=0")
NO_COUNTDOWN = {"phone_start.COUNTDOWN_MS": 0}
RETRY_SECONDS = 0.05


class UnattendedServer:
    """A running `bitcraps host --unattended`, or `join`.

    Attributes:
        code: The loopback address of its guest server, and the secret in its link.
        link: The link that leads there.
    """

    def __init__(self, process: subprocess.Popen[str], data_dir: DataDir) -> None:
        """Wait until the process has printed its link."""
        self.process = process
        secret = self.next_secret()
        self.code: Code = f"127.0.0.1:{load_app_settings(data_dir).guest_port}", secret
        self.link = "http://{}/#invite={}".format(*self.code)

    def next_secret(self) -> str:
        """Wait for the next link that the process prints, and return its secret."""
        assert self.process.stdout is not None
        watchdog = threading.Timer(TIMEOUT_SECONDS, self.process.kill)
        watchdog.start()
        line = self.process.stdout.readline()
        watchdog.cancel()
        assert "#invite=" in line, f"the server has exited with {self.process.wait()}"
        return line.strip().rpartition("=")[2]


@contextmanager
def unattended_server(
    root: Path, *options: str, waits_ms: Mapping[str, int] = NO_COUNTDOWN, invite: str = ""
) -> Iterator[UnattendedServer]:
    """Run a server in the data directory `root`, and kill it on exit. Its log is `root.log`.

    `waits_ms` replaces constants of `abandonment`, `phone_start` and `situation`.
    With an `invite`, the server joins a cluster.
    """
    data_dir = DataDir(root)
    if not root.exists():
        write_config(data_dir, root.name if invite else "Club", "127.0.0.1:0")
        update_app_settings(data_dir, guest_port=free_ports(1)[0])
    imports = (
        "from node.group.autopilot import abandonment, phone_start",
        "from node.group.next_table import situation",
    )
    changes = (f"{name} = {value}" for name, value in waits_ms.items())
    program = "\n".join((*imports, *changes, "from node.__main__ import main", "main()"))
    role = ("join", invite) if invite else ("host",)
    command = *role, "--unattended", "--exit-on-eof", "--data", str(root), *options
    with (
        root.with_suffix(".log").open("a") as log,
        subprocess.Popen(
            [sys.executable, "-P", "-c", program, *command], cwd=ROOT, encoding="utf-8",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
        ) as process,
    ):  # fmt: skip
        try:
            yield UnattendedServer(process, data_dir)
        finally:
            process.kill()


class Cluster:
    """The nodes of one operator, numbered from the host on. Leave `stack` to kill them all.

    Attributes:
        nodes: Those that have been started, by number. Some may have been killed since.
    """

    def __init__(
        self,
        stack: ExitStack,
        root: Path,
        url: str,
        table_options: Sequence[str] = SHORT_MATCH,
        waits_ms: Mapping[str, int] = NO_COUNTDOWN,
    ) -> None:
        """Write a secret into the directory `root`, and start no node yet."""
        self.nodes: dict[int, UnattendedServer] = {}
        self.secret = root / "secret"
        self.secret.write_text(secrets.token_hex(32))
        self._stack, self._root, self._url = stack, root, url
        self._table_options, self._waits_ms = table_options, waits_ms
        self._ports: defaultdict[int, list[int]] = defaultdict(partial(free_ports, 2))

    def data_dir(self, number: int) -> DataDir:
        """Return the data directory of a node."""
        return DataDir(self._root / f"Node{number}")

    def health_port(self, number: int) -> int:
        """Return the loopback port of a node's `/health`."""
        return self._ports[number][0]

    @property
    def invite(self) -> str:
        """The invite in the host's log, once it is there."""
        log, deadline = (
            self.data_dir(0).root.with_suffix(".log"),
            time.monotonic() + TIMEOUT_SECONDS,
        )
        while not (found := re.search(r"with this invite: (\S+)", log.read_text("utf-8"))):
            assert time.monotonic() < deadline, "the host has logged no invite"
            time.sleep(RETRY_SECONDS)
        return found[1]

    def start(self, number: int, *options: str) -> UnattendedServer:
        """Start a node, or kill and restart it. Return once it has printed the phones' link."""
        if number in self.nodes:
            self.kill(number)
        health, listen = self._ports[number]
        server = unattended_server(
            self.data_dir(number).root, "--public-url", self._url, "--metrics", str(health),
            "--listen", f"127.0.0.1:{listen}", "--cluster-secret", str(self.secret),
            *(() if number else self._table_options), *options,
            waits_ms=self._waits_ms, invite=self.invite if number else "",
        )  # fmt: skip
        self.nodes[number] = self._stack.enter_context(server)
        return self.nodes[number]

    def kill(self, number: int) -> None:
        """End a node without warning."""
        self.nodes[number].process.kill()
        self.nodes[number].process.wait()

    def health(self, number: int) -> str:
        """Return a node's verdict, which is "healthy" or a problem."""
        with closing(HTTPConnection("127.0.0.1", self.health_port(number))) as connection:
            connection.request("GET", "/health")
            return connection.getresponse().read().decode().strip()


async def take_seat(guest: Guest) -> Json:
    """Ask for the next game if the last has ended, and return the view in a seat.

    Like the page, the phone asks once for each id of the podium. A node that loses its quorum
    forgets the taps, and shows a new id when the quorum is back.
    """
    asked: set[str] = set()

    def has_news(view: Json) -> bool:
        start = view["next_game"].get("phone_start")
        return not view["ended"] or bool(start and start["id"] not in asked)

    while (view := await guest.see(has_news))["ended"]:
        asked.add(start_id := view["next_game"]["phone_start"]["id"])
        with suppress(RefusedError):  # The game has started, or the node has lost its quorum.
            await guest.phone.tap_start(start_id)
    await guest.sit()
    return await guest.see()


async def play_to_the_end(guest: Guest) -> Json:
    """Play a match with `betting_min_ms=0` as fast as possible, and return the last view."""
    chain = (await guest.see())["chain"]
    while not (view := await guest.see())["ended"] and view["chain"] == chain:
        roll, own = view["rolls"] + 1, view["players"][str(view["me"])]
        taps: list[Operation] = [Ready(0, 0, roll)]
        if not own["bets"]:
            kind = CrapsBet.FIELD if guest.phone.document["point"] else CrapsBet.PASS
            taps.insert(0, PlaceBet(0, kind, 0, view["match"]["stake"], roll))
        if view["shooter"] == view["me"]:
            taps.append(Roll(0, roll))
        with suppress(RefusedError):  # The roll has come first.
            await guest.phone.submit(taps)
        with trio.move_on_after(RETRY_SECONDS):
            await guest.see(partial(_has_rolled, roll))
    return view


def _has_rolled(roll: int, view: Json) -> bool:
    return bool(view["rolls"] >= roll or view["ended"])


async def visit(guests: Sequence[Guest]) -> float:
    """Let phones come, play one match and leave. Return the seconds until all had a seat."""
    start = trio.current_time()
    async with trio.open_nursery() as phones:
        for guest in guests:
            phones.start_soon(guest.phone.run)
        async with trio.open_nursery() as seating:
            for guest in guests:
                seating.start_soon(take_seat, guest)
        seconds = trio.current_time() - start
        async with trio.open_nursery() as playing:
            for guest in guests:
                playing.start_soon(play_to_the_end, guest)
        await guests[0].fetch_podium()
        guests[0].phone.browser.close_idle()
        phones.cancel_scope.cancel()
    return seconds
