"""Child script: three players in network namespaces, one public and two behind separate NATs.

Run `python -m tests.node.network.netns_nat MODE` in a new network namespace. The modes are:

- `invite DIR`: two players behind cone NATs join a public host, using the real CLI.
  Prints the newcomer's status.

- `symmetric`: both NATs are symmetric. Prints the path by which each of the two players finally
  reaches the other.

`tests/harness/homes.py` describes the network.
"""

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

import msgspec
import trio
from msgspec.structs import replace

from node.cli.status import link_text
from node.network import backoff
from tests.harness.homes import SERVER_IPS, Nat, emulated_internet
from tests.node.network.meshes import MeshPeer
from tests.node.processes import run
from tests.node.tables import make_table
from transport.base import Address
from transport.link import Link

PORT = 7777
POLL_SECONDS = 0.5
"""Pause between polling commands; about as long as one command takes to run."""
PUBLIC_IP = SERVER_IPS[0]
LAN_IPS = ("192.168.1.2", "192.168.2.2")


async def run_member(index: int) -> None:
    """Run one member's mesh. Behind a NAT, print the path to the other NATed member.

    The path is printed after hole punching has been attempted.
    """
    table, keys, _ = make_table(3, [PORT] * 3)
    peer = MeshPeer(table, keys[index], index, PORT)
    peer.address = Address("0.0.0.0", PORT)
    for member, host in zip(table.descriptor.members, (PUBLIC_IP, *LAN_IPS), strict=True):
        peer.mesh._book._entries[member.identity].addresses = (f"{host}:{PORT}",)
    backoff.DIRECT_RETRY_SECONDS = 0.5
    backoff.DIRECT = replace(backoff.DIRECT, second_dial=0.5)
    backoff.FORWARDED = replace(backoff.FORWARDED, second_dial=0.8)
    backoff.PUNCHED = replace(backoff.PUNCHED, second_dial=0.5, pause_min=0.5)
    attempts: list[object] = []
    dial_through_nat = peer.mesh._listener.dial_through_nat

    async def record_attempt(*args: Any) -> Link:
        try:
            return await dial_through_nat(*args)
        finally:
            attempts.append(args)
            peer.changed.set()

    peer.mesh._listener.dial_through_nat = record_attempt  # type: ignore[assignment, method-assign]
    async with trio.open_nursery() as nursery:
        await nursery.start(peer.run)
        if not index:
            await trio.sleep_forever()
        other = 3 - index
        await peer.until_up(0, other)
        await peer.until(lambda: bool(attempts))
        peer.send(other, b"hello")
        await peer.until(lambda: (other, b"hello") in peer.frames)
        print(link_text(msgspec.to_builtins(peer.mesh.statistics()[other])), flush=True)
        await trio.sleep_forever()


@contextlib.contextmanager
def nat_topology(nat: Nat) -> Iterator[list[tuple[str, ...]]]:
    """Build two LANs behind NAT routers, and yield three command prefixes.

    The first prefix runs a command on the public host, and the others run it in one of the LANs.
    """
    with emulated_internet(Path()) as internet:
        yield [(), *(internet.add_home(nat).prefix for _ in LAN_IPS)]


def run_symmetric() -> None:
    """Run three members, two of them behind symmetric NATs, and print how those two connect."""
    with nat_topology("symmetric") as prefixes, contextlib.ExitStack() as stack:
        members = []
        for index, prefix in enumerate(prefixes):
            command = [*prefix, sys.executable, "-m", "tests.node.network.netns_nat", str(index)]
            member = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            stack.callback(member.kill)
            members.append(member)
        for member in members[1:]:
            assert member.stdout is not None
            print(member.stdout.readline().decode().strip())


def run_invite(root: Path) -> None:
    """Have a second NATed player join a running table with its public member's invite."""
    with nat_topology("cone") as prefixes, contextlib.ExitStack() as stack:

        def start_node(index: int, name: str, *args: str) -> IO[str]:
            """Create a data directory, run a node in namespace `index`, and return its output."""
            data_args = ["--data", str(root / name)]
            run("init", *data_args, "--nickname", name, "--listen", f"0.0.0.0:{PORT}")
            command = [*prefixes[index], sys.executable, "-m", "node", *args, *data_args]
            node = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                text=True,
            )  # fmt: skip
            stack.enter_context(node)
            stack.callback(node.kill)
            assert node.stdout is not None
            return node.stdout

        output = start_node(
            0, "ben", "host", "--name", "friday", "--seats", "2", "--public", PUBLIC_IP
        )
        invite = next(line for line in output if line.startswith("bitcraps")).strip()
        output = start_node(1, "anna", "join", invite)
        next(line for line in output if "at the table" in line)
        anna, ben, carl = (root / name for name in ("anna", "ben", "carl"))
        output = start_node(2, "carl", "join", invite)
        for member in (anna, ben):
            while run("play", "--data", member, "-c", "admit carl").returncode:
                time.sleep(POLL_SECONDS)
        next(line for line in output if "at the table" in line)
        while "anna via UDP (NAT hole punching)" not in (
            status := run("status", "--data", carl).stdout
        ):
            time.sleep(POLL_SECONDS)
        print(status)


if __name__ == "__main__":
    if sys.argv[1] == "invite":
        run_invite(Path(sys.argv[2]))
    elif sys.argv[1] == "symmetric":
        run_symmetric()
    else:
        trio.run(run_member, int(sys.argv[1]))
