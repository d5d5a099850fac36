"""Three players in network namespaces: two at home behind a router each, one whom both can call.

`python -m tests.node.network.netns_nat invite FOLDER` plays how one of them gets the other to a table, with the
commands that people type, and prints the status there. `python -m tests.node.network.netns_nat symmetric` prints by which
road each of the two reaches the other in the end. The routers are Linux's own: an easy one gives a port one
address outside whomever it calls, a symmetric one another for everybody.
"""

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import IO, Any

import trio

from node.cli.status import road_text
from node.network import mesh as mesh_module
from node.network.invite import parse_invite
from tests.node.network.test_mesh import MeshPeer
from tests.node.processes import run
from tests.node.tables import make_table
from transport.base import Address
from transport.link import Link

PORT = 7777
PAUSE_SECONDS = 0.5
"""Between two commands that look whether something has happened: each takes as long."""
OPEN = "11.0.0.1"
HOMES = ("192.168.1.2", "192.168.2.2")
RULES = """
table ip home {{
  chain out {{ type nat hook postrouting priority srcnat; oifname "out" masquerade {how}; }}
  chain in {{ type filter hook input priority filter; iifname "out" ct state new drop; }}
}}
"""
HOW = {"easy": "", "symmetric": "random,fully-random"}


def within(host: int, words: str, said: str | None = None) -> None:
    """Run a command in the network of a process, 0 being this one."""
    enter = ["nsenter", "-t", str(host), "-n"] if host else []
    subprocess.run([*enter, *words.split()], check=True, input=said, text=True)


@contextlib.contextmanager
def another_network() -> Iterator[int]:
    """Yield a process that holds a network of its own."""
    words = ["unshare", "-n", "sh", "-c", "echo; exec sleep 60"]
    with subprocess.Popen(words, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        try:
            holder.stdout.readline()
            yield holder.pid
        finally:
            holder.kill()


def build(number: int, home: int, router: int, kind: str) -> None:
    """Wire a home to its router and the router to everybody."""
    within(0, f"ip link add name home{number} type veth peer name out netns {router}")
    within(0, f"ip addr add {OPEN} peer 10.0.0.{number} dev home{number}")
    within(0, f"ip link set home{number} up")
    within(router, f"ip link add name in type veth peer name out netns {home}")
    within(router, f"ip addr add 10.0.0.{number} peer {OPEN} dev out")
    within(router, f"ip addr add 192.168.{number}.1/24 dev in")
    within(home, f"ip addr add {HOMES[number - 1]}/24 dev out")
    for host, devices in ((router, ("in", "out")), (home, ("lo", "out"))):
        for device in devices:
            within(host, f"ip link set {device} up")
    within(router, f"ip route add default via {OPEN}")
    within(home, f"ip route add default via 192.168.{number}.1")
    within(router, "sysctl -qw net.ipv4.ip_forward=1")
    within(router, "nft -f -", RULES.format(how=HOW[kind]))


async def play(index: int) -> None:
    """Be one member; say the road to the other home once a better one was looked for."""
    table, keys, _ = make_table(3, [PORT] * 3)
    peer = MeshPeer(table, keys[index], index, PORT)
    peer.address = Address("0.0.0.0", PORT)
    for member, host in zip(table.descriptor.members, (OPEN, *HOMES), strict=True):
        peer.mesh._book._entries[member.identity].addresses = (f"{host}:{PORT}",)
    mesh_module.SECOND_DIAL_SECONDS = mesh_module.DIRECT_SECONDS = 0.5
    tries: list[object] = []
    call = peer.mesh._door.call

    async def watched(*args: Any) -> Link:
        try:
            return await call(*args)
        finally:
            tries.append(args)
            peer.happened.set()

    peer.mesh._door.call = watched  # type: ignore[assignment, method-assign]
    async with trio.open_nursery() as nursery:
        await nursery.start(peer.run)
        if not index:
            await trio.sleep_forever()
        other = 3 - index
        await peer.until_up(0, other)
        await peer.until(lambda: bool(tries))
        peer.send(other, b"hello")
        await peer.until(lambda: (other, b"hello") in peer.frames)
        print(road_text(asdict(peer.mesh.statistics()[other])), flush=True)
        await trio.sleep_forever()


@contextlib.contextmanager
def homes(kind: str) -> Iterator[list[list[str]]]:
    """Build two homes; yield what to put before a command to run it in the open, or in one of them."""
    within(0, "ip link set lo up")
    within(0, "sysctl -qw net.ipv4.ip_forward=1")
    with contextlib.ExitStack() as stack:
        enter: list[list[str]] = [[]]
        for number in (1, 2):
            home, router = (stack.enter_context(another_network()) for _ in range(2))
            build(number, home, router, kind)
            enter.append(["nsenter", "-t", str(home), "-n"])
        yield enter


def meet() -> None:
    """Let three members meet whose routers give nothing away, and say how."""
    with homes("symmetric") as enter, contextlib.ExitStack() as stack:
        members = []
        for index, words in enumerate(enter):
            command = [*words, sys.executable, "-m", "tests.node.network.netns_nat", str(index)]
            member = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            stack.callback(member.kill)
            members.append(member)
        for member in members[1:]:
            assert member.stdout is not None
            print(member.stdout.readline().decode().strip())


def invite(folder: Path) -> None:
    """Let somebody at home invite a friend at another home, once one player can be reached by all."""
    with homes("easy") as enter, contextlib.ExitStack() as stack:

        def begin(index: int, name: str, *words: str) -> IO[str]:
            """Make a folder and run a node on it; return what it prints."""
            data = ["--data", str(folder / name)]
            run("init", *data, "--nickname", name, "--listen", f"0.0.0.0:{PORT}")
            command = [*enter[index], sys.executable, "-m", "node", *words, *data]
            node = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                text=True,
            )  # fmt: skip
            stack.enter_context(node)
            stack.callback(node.kill)
            assert node.stdout is not None
            return node.stdout

        said = begin(0, "ben", "host", "--name", "friday", "--seats", "2", "--public", OPEN)
        first = next(line for line in said if line.startswith("bitcraps"))
        said = begin(1, "anna", "join", first.strip())
        next(line for line in said if "at the table" in line)
        anna, ben, carl = (folder / name for name in ("anna", "ben", "carl"))
        second = ""
        while not second or OPEN not in parse_invite(second).addresses[0]:
            second = run("invite", "--data", anna).stdout.strip()
        said = begin(2, "carl", "join", second)
        for member in (anna, ben):
            while run("admit", "--data", member, "carl").returncode:
                time.sleep(PAUSE_SECONDS)
        next(line for line in said if "at the table" in line)
        while "anna by UDP through the home routers" not in (
            told := run("status", "--data", carl).stdout
        ):
            time.sleep(PAUSE_SECONDS)
        print(told)


if __name__ == "__main__":
    if sys.argv[1] == "invite":
        invite(Path(sys.argv[2]))
    elif sys.argv[1] == "symmetric":
        meet()
    else:
        trio.run(play, int(sys.argv[1]))
