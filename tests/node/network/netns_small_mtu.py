"""Child script: links over a path that silently drops packets of more than 576 bytes.

Run `python -m tests.node.network.netns_small_mtu` in a new network namespace. It echoes a large
frame, first with TCP blocked and then with UDP blocked, and prints the transport of each link.
"""

import subprocess

import trio

from node.storage.keystore import Keys, credentials_of
from tests.harness.hangs import TIMEOUT_SECONDS
from transport.base import Address, Counters
from transport.endpoint import LinkListener, dial
from transport.link import Link

HOST = "10.9.0.1"
# Without segmentation offload, the firewall sees TCP packets as they would be on a wire.
SETUP = f"""
ip link set lo up mtu 1500 gso_max_segs 1
ip address add {HOST}/32 dev lo
nft add table ip t
nft add chain ip t in '{{ type filter hook input priority filter; }}'
nft add chain ip t only '{{ type filter hook input priority filter; }}'
nft add rule ip t in meta length gt 576 drop
"""
FRAME = bytes(range(256)) * 100


async def echo(link: Link) -> None:
    while True:
        await link.send(await link.receive())


async def print_transport_of_echo() -> None:
    server, client = (credentials_of(Keys(bytes([number]) * 32)) for number in (1, 2))
    listener = LinkListener(server, b"table", lambda _: True, Counters(), echo)
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            [bound] = await nursery.start(listener.serve, Address(HOST, 0))
            link = await dial(bound, client, b"table", lambda _: True, Counters())
            await link.send([FRAME])
            assert await link.receive() == [FRAME]
            print(link.path.name)
            await link.aclose()
            nursery.cancel_scope.cancel()


if __name__ == "__main__":
    subprocess.run(["sh", "-ec", SETUP], check=True)
    for blocked in ("tcp", "udp"):
        rules = f"flush chain ip t only; add rule ip t only ip protocol {blocked} drop"
        subprocess.run(["nft", rules], check=True)
        trio.run(print_transport_of_echo)
