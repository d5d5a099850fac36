"""Change a laptop's IP address while a UDP link is open, using two network namespaces.

`python -m tests.transport.udp.roaming dial` ends when a link that the laptop has dialed carries a
reply after the address change. With `accept`, the peer dials the laptop.
"""

import subprocess
import sys

import trio

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.namespaces import disable_link_timeouts
from tests.transport.links import TABLE, A, B, accept_any, credentials
from transport.base import Address, Counters
from transport.endpoint import LinkListener, dial
from transport.link import Link

PORT = 7777
FIRST_IP, SECOND_IP, FRIEND = "10.1.0.2", "10.2.0.2", "10.9.0.1"


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


async def echo(link: Link) -> None:
    while True:
        await link.send(await link.receive())


async def run_peer(role: str) -> None:
    """Run the peer whose address stays the same, and echo every frame."""
    print("here", flush=True)  # the namespace exists, so the laptop can add the veth pair
    sys.stdin.readline()
    ip(f"addr add {FRIEND}/32 dev wire")
    ip("link set wire up")
    if role == "dial":  # its default source address differs from the dialed one
        for address in ("10.1.0.1/24", "10.2.0.1/24"):
            ip(f"addr add {address} dev wire")
    else:
        for address in (FIRST_IP, SECOND_IP):
            ip(f"route add {address} dev wire")
    if role == "dial":
        listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), echo)
        async with trio.open_nursery() as nursery:
            await nursery.start(listener.serve, Address("0.0.0.0", PORT))
            print("ready", flush=True)
    print("ready", flush=True)
    await echo(await dial(Address(FIRST_IP, PORT), credentials(B), TABLE, accept_any, Counters()))


async def roam(link: Link) -> None:
    """Exchange a frame, change the local address, and exchange another."""
    assert link.path.name == "udp"
    await link.send([b"old address"])
    await link.receive()
    ip(f"addr del {FIRST_IP}/24 dev wire")
    await trio.sleep(0.2)
    ip(f"addr add {SECOND_IP}/24 dev wire")
    ip(f"route add {FRIEND} dev wire")
    await link.send([b"new address"])
    assert await link.receive() == [b"new address"]


async def run_laptop(role: str) -> None:
    """Run the host that changes its address. It starts the peer as a child process."""
    argv = ["unshare", "-n", sys.executable, "-m", "tests.transport.udp.roaming", role, "peer"]
    # The peer's namespace is identified by its PID, so start it before creating the veth pair.
    with subprocess.Popen(  # noqa: ASYNC220
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as peer:
        assert peer.stdin is not None
        assert peer.stdout is not None
        try:
            peer.stdout.readline()
            ip(f"link add wire type veth peer name wire netns {peer.pid}")
            ip(f"addr add {FIRST_IP}/24 dev wire")
            ip("link set wire up")
            ip(f"route add {FRIEND} dev wire")
            listener = LinkListener(credentials(A), TABLE, accept_any, Counters(), roam_and_finish)
            with trio.fail_after(TIMEOUT_SECONDS):
                async with trio.open_nursery() as nursery:
                    if role == "accept":
                        await nursery.start(listener.serve, Address("0.0.0.0", PORT))
                    print("go", file=peer.stdin, flush=True)
                    await trio.to_thread.run_sync(peer.stdout.readline)
                    if role == "dial":
                        address = Address(FRIEND, PORT)
                        await roam_and_finish(
                            await dial(address, credentials(A), TABLE, accept_any, Counters())
                        )
                    await finished.wait()
                    nursery.cancel_scope.cancel()
        finally:
            peer.kill()


finished = trio.Event()


async def roam_and_finish(link: Link) -> None:
    await roam(link)
    finished.set()


if __name__ == "__main__":
    disable_link_timeouts()
    trio.run(run_peer if sys.argv[-1] == "peer" else run_laptop, sys.argv[1])
