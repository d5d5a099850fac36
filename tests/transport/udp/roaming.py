"""A laptop that changes its network while a link is open: two hosts in network namespaces of their own.

`python -m tests.transport.udp.roaming calls` prints how many seconds the first answer took after the laptop
had another address, with a link that the laptop had dialled; `called` with one that it had accepted.
"""

import subprocess
import sys

import trio

from tests.transport.links import TABLE, A, B, anybody, credentials
from transport.base import Address, Counters
from transport.endpoint import LinkListener, dial
from transport.link import Link

PORT = 7777
AT_HOME, ON_THE_WAY, FRIEND = "10.1.0.2", "10.2.0.2", "10.9.0.1"


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


async def echo(link: Link) -> None:
    while True:
        await link.send(await link.receive())


async def be_friend(how: str) -> None:
    """Be the host that stays where it is, and answer."""
    print("here", flush=True)  # a namespace that the other can put a wire into
    sys.stdin.readline()
    ip(f"addr add {FRIEND}/32 dev wire")
    ip("link set wire up")
    if how == "calls":  # it answers by other addresses than the one that is called
        for place in ("10.1.0.1/24", "10.2.0.1/24"):
            ip(f"addr add {place} dev wire")
    else:
        for place in (AT_HOME, ON_THE_WAY):
            ip(f"route add {place} dev wire")
    if how == "calls":
        door = LinkListener(credentials(B), TABLE, anybody, Counters(), echo)
        async with trio.open_nursery() as nursery:
            await nursery.start(door.serve, Address("0.0.0.0", PORT))
            print("ready", flush=True)
    print("ready", flush=True)
    await echo(await dial(Address(AT_HOME, PORT), credentials(B), TABLE, anybody, Counters()))


async def roam(link: Link) -> None:
    """Talk, change the network, and say how soon the talk goes on."""
    assert link.road.name == "udp"
    await link.send([b"at home"])
    await link.receive()
    ip(f"addr del {AT_HOME}/24 dev wire")
    await trio.sleep(0.2)
    ip(f"addr add {ON_THE_WAY}/24 dev wire")
    ip(f"route add {FRIEND} dev wire")
    began = trio.current_time()
    await link.send([b"on the way"])
    assert await link.receive() == [b"on the way"]
    print(trio.current_time() - began)


async def be_laptop(how: str) -> None:
    """Be the host that moves."""
    words = ["unshare", "-n", sys.executable, "-m", "tests.transport.udp.roaming", how, "friend"]
    # Its namespace is that of a process, which has to be there before the wire.
    with subprocess.Popen(  # noqa: ASYNC220
        words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as friend:
        assert friend.stdin is not None
        assert friend.stdout is not None
        try:
            friend.stdout.readline()
            ip(f"link add wire type veth peer name wire netns {friend.pid}")
            ip(f"addr add {AT_HOME}/24 dev wire")
            ip("link set wire up")
            ip(f"route add {FRIEND} dev wire")
            door = LinkListener(credentials(A), TABLE, anybody, Counters(), meet)
            with trio.fail_after(15):
                async with trio.open_nursery() as nursery:
                    if how == "called":
                        await nursery.start(door.serve, Address("0.0.0.0", PORT))
                    print("go", file=friend.stdin, flush=True)
                    await trio.to_thread.run_sync(friend.stdout.readline)
                    if how == "calls":
                        place = Address(FRIEND, PORT)
                        await meet(await dial(place, credentials(A), TABLE, anybody, Counters()))
                    await met.wait()
                    nursery.cancel_scope.cancel()
        finally:
            friend.kill()


met = trio.Event()


async def meet(link: Link) -> None:
    await roam(link)
    met.set()


if __name__ == "__main__":
    trio.run(be_friend if sys.argv[-1] == "friend" else be_laptop, sys.argv[1])
