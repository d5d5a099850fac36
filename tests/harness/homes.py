"""An emulated internet: homes behind NAT routers, with `bitcraps` processes in them (Linux only).

The caller runs in a new network namespace, which becomes the public network and holds the servers.
Each home has two more namespaces, one for its router and one for its computer. The routers use
Linux masquerading and drop unsolicited packets. Every packet to a home is delayed, so a round trip
takes `DELAY_SECONDS` between a home and a server, and twice as long between two homes.
"""

import re
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Literal, TypeAlias

import trio

from node.control.commands import Play, parse_line
from node.control.control_socket import ControlClient, open_control
from node.control.requests import GetStatus
from node.errors import OperatorError
from node.game.craps.board import POINT
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.receipts import ReceiptCode
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from node.views.table import TableView
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.netem import delay_device

SERVER_IPS = ("11.0.0.1", "11.0.0.2")
DELAY_SECONDS = 0.02
POLL_SECONDS = 0.02
LOG_TAIL_CHARS = 4_000

Nat: TypeAlias = Literal["cone", "symmetric", "no-udp"]
"""A cone NAT maps a local port to one public port, and a symmetric NAT to one for each destination.

A `no-udp` router forwards only TCP.
"""
_NAT_RULES = """
table ip home {{
  chain out {{ type nat hook postrouting priority srcnat; oifname "out" masquerade {flags}; }}
  chain in {{ type filter hook input priority filter; iifname "out" ct state new drop; }}
  chain through {{ type filter hook forward priority filter; {forward} }}
}}
"""
_DELAYED_TABLE = 100
"""The routing table for packets that have passed through the delay."""


def run_in_namespace(pid: int, command: str, stdin: str | None = None) -> None:
    """Run a command in the network namespace of process `pid`, or in this one if `pid` is 0."""
    enter = ["nsenter", "-t", str(pid), "-n"] if pid else []
    subprocess.run([*enter, *command.split()], check=True, input=stdin, text=True)


def ip(*commands: str, pid: int = 0) -> None:
    """Run commands of `ip` in the network namespace of process `pid`, or in this one."""
    run_in_namespace(pid, "ip -batch -", "\n".join(commands))


@contextmanager
def new_namespace() -> Iterator[int]:
    """Create a network namespace and yield the ID of the process that keeps it alive."""
    command = ["unshare", "-n", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        try:
            holder.stdout.readline()
            yield holder.pid
        finally:
            holder.kill()


def wait_for[T](condition: Callable[[], T | None], description: str) -> T:
    """Poll until `condition` returns a true value, and return it. Raises `TimeoutError`."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {TIMEOUT_SECONDS} s for {description}")
        time.sleep(POLL_SECONDS)
    return result


class Home:
    """A computer behind a NAT router. `prefix` runs a command on the computer."""

    def __init__(self, internet: Internet, nat: Nat) -> None:
        """Create the computer and connect it. Use `Internet.add_home` instead."""
        self._internet, self._nat = internet, nat
        self._computer = internet.stack.enter_context(new_namespace())
        self.prefix = ("nsenter", "-t", str(self._computer), "-n")
        self._connect()

    def move(self) -> None:
        """Connect the computer to a new router, which changes its LAN and public addresses."""
        ip("link delete out", pid=self._computer)
        self._connect()

    def _connect(self) -> None:
        number = self._internet.routers = self._internet.routers + 1
        router = self._internet.stack.enter_context(new_namespace())
        self.public_ip, self.lan_ip = f"12.0.0.{number}", f"192.168.{number}.2"
        ip(
            f"link add name home{number} up type veth peer name out netns {router}",
            f"addr add {SERVER_IPS[0]} dev home{number}",
            f"route add {self.public_ip} dev home{number} table {_DELAYED_TABLE}",
        )
        ip(
            f"link add name in up type veth peer name out netns {self._computer}",
            f"addr add 192.168.{number}.1/24 dev in",
            f"addr add {self.public_ip} peer {SERVER_IPS[0]} dev out",
            "link set out up",
            f"route add default via {SERVER_IPS[0]}",
            pid=router,
        )
        run_in_namespace(router, "sysctl -qw net.ipv4.ip_forward=1")
        rules = _NAT_RULES.format(
            flags="fully-random" if self._nat == "symmetric" else "",
            forward="ip protocol udp drop;" if self._nat == "no-udp" else "",
        )
        run_in_namespace(router, "nft -f -", rules)
        ip(
            "link set lo up",
            f"addr add {self.lan_ip}/24 dev out",
            "link set out up",
            f"route add default via 192.168.{number}.1",
            pid=self._computer,
        )


class Player:
    """A player's data directory in a home, and the `bitcraps` process that uses it."""

    def __init__(self, data_dir: Path, prefix: Sequence[str]) -> None:
        """Create the data directory, whose name is the nickname. `prefix` precedes commands."""
        self.name, self.data_dir = data_dir.name, data_dir
        write_config(DataDir(data_dir), self.name, "0.0.0.0:0")
        self.keys = create_keys(DataDir(data_dir).identity)
        self._command = [*prefix, sys.executable, "-P", "-m", "node"]
        self._output = data_dir.with_suffix(".txt")
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, *args: str) -> None:
        """Start a command that runs a node, such as `host` or `join`."""
        with self._output.open("wb") as output:
            self._process = subprocess.Popen(
                [*self._command, *args, "--data", str(self.data_dir), "--exit-on-eof"],
                stdin=subprocess.PIPE, stdout=output, stderr=output,
            )  # fmt: skip

    def kill(self) -> None:
        """Kill the node, if it is running."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None

    def run(self, *args: str) -> str:
        """Run a command to its end, and return its standard output."""
        command = [*self._command, *args, "--data", str(self.data_dir)]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout

    def wait_for_output(self, pattern: str) -> str:
        """Wait until the node has printed text that matches `pattern`, and return that text."""

        def search() -> re.Match[str] | None:
            assert self._process is not None, f"{self.name} was not started"
            assert self._process.poll() is None, f"{self.name} has exited"
            return re.search(pattern, self._output.read_text("utf-8"))

        return wait_for(search, f"{pattern!r} in the output of {self.name}")[0]

    def call[T](self, request: Callable[[ControlClient], Awaitable[T]]) -> T:
        """Send a request through the node's control socket, and return the reply."""

        async def send() -> T:
            with trio.fail_after(TIMEOUT_SECONDS):
                async with await open_control(self.data_dir) as client:
                    return await request(client)

        return trio.run(send)

    def wait_for_view(self, condition: Callable[[TableView], bool]) -> TableView:
        """Wait until the table satisfies `condition`, and return it."""
        return self.call(lambda client: client.wait_for_view(condition))

    def parse(self, line: str) -> Play:
        """Return the operations of a terminal command, such as `pass 10`."""
        command = parse_line(line, self.call(ControlClient.view), CrapsRules(CrapsParams()))
        assert isinstance(command, Play), command
        return command

    def play(self, line: str) -> None:
        """Carry out a terminal command, and wait until it is final."""
        command = self.parse(line)
        for result in self.call(lambda client: client.submit(command.operations)):
            assert result.receipt.code == ReceiptCode.DONE, (self.name, line, result)

    def links(self) -> dict[str, dict[str, Any]]:
        """Return the `PeerStatus` of each connected peer by name, or {} if the node is not up."""
        with suppress(OperatorError):
            peers = self.call(lambda client: client.call(GetStatus()))["peers"]
            return {peer["name"]: peer for peer in peers if peer["transport"]}
        return {}

    def wait_for_link(self, other: Player, *transports: str) -> dict[str, Any]:
        """Wait for a link to `other` over one of `transports`, or over any, and return it."""

        def find() -> dict[str, Any] | None:
            link = self.links().get(other.name)
            return link if link and (not transports or link["transport"] in transports) else None

        return wait_for(find, f"a link from {self.name} to {other.name} {transports}")

    def logs(self) -> str:
        """Return the end of the node's output and of its log."""
        paths = filter(Path.exists, (self._output, self.data_dir / "node.log"))
        return "".join(f"--- {path}\n{path.read_text('utf-8')[-LOG_TAIL_CHARS:]}" for path in paths)


class Internet:
    """The public network, with the addresses `SERVER_IPS`. Use `emulated_internet` to get one."""

    def __init__(self, root: Path, stack: ExitStack) -> None:
        """Keep the players' files in `root`. Closing `stack` ends all processes."""
        self.root, self.stack = root, stack
        self.routers = 0
        self.homes: dict[Player, Home] = {}

    def add_home(self, nat: Nat) -> Home:
        """Connect a new home."""
        return Home(self, nat)

    def add_player(self, name: str, nat: Nat) -> Player:
        """Connect a new home with a player, whose node is not running yet."""
        home = self.add_home(nat)
        player = Player(self.root / name, home.prefix)
        self.stack.callback(player.kill)
        self.homes[player] = home
        return player


@contextmanager
def emulated_internet(root: Path) -> Iterator[Internet]:
    """Turn this network namespace into the public network. An error prints the players' logs."""
    # Delayed packets return to the kernel through a device that is not the route to their source.
    settings = ("ip_forward=1", "conf.all.accept_local=1", "conf.all.rp_filter=0",
                "conf.default.rp_filter=0")  # fmt: skip
    run_in_namespace(0, "sysctl -qw " + " ".join(f"net.ipv4.{setting}" for setting in settings))
    with delay_device("delay", DELAY_SECONDS), ExitStack() as stack:
        ip(
            "link set lo up",
            *(f"addr add {address} dev lo" for address in SERVER_IPS),
            "route add 12.0.0.0/24 dev delay",
            f"rule add iif delay lookup {_DELAYED_TABLE}",
        )
        internet = Internet(root, stack)
        try:
            yield internet
        except Exception:
            print(*(player.logs() for player in internet.homes), sep="\n", file=sys.stderr)
            raise


def roll(players: Sequence[Player]) -> None:
    """Have the shooter roll, and wait until all players have settled the same dice."""
    shooter, number = place_bets(players)
    shooter.play("roll")
    wait_for_roll(players, number)


def place_bets(players: Sequence[Player]) -> tuple[Player, int]:
    """Have every player bet. Return the shooter and the number of the next roll."""
    for player in players:
        if not player.call(ControlClient.view).own.seated:
            player.play("sit")
        view = player.wait_for_view(lambda view: view.betting)
        player.play("field 5" if view.board[POINT] else "pass 5")
    last = players[-1].wait_for_view(lambda view: view.shooter >= 0)
    shooter = next(player for player in players if player.name == last.players[last.shooter].name)
    shooter.wait_for_view(lambda view: view.height >= last.height)
    return shooter, last.rolls + 1


def wait_for_roll(players: Sequence[Player], number: int) -> None:
    """Wait until all players have settled roll `number`, and check that they agree on it."""
    views = [player.wait_for_view(lambda view: view.rolls >= number) for player in players]
    assert len({view.recent_rolls for view in views}) == 1, views
