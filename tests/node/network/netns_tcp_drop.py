"""A direct way over TCP that swallows everything from one moment on, in a network of its own.

`python -m tests.node.network.netns_tcp_drop` prints how long a member then hears nothing of another.
"""

import subprocess

import trio

from tests.node.network.test_mesh import channel_of, meshes

DROPS = """
table ip t {{
  chain in {{
    type filter hook input priority filter
    tcp sport {port} drop
    tcp dport {port} drop
  }}
}}
"""


async def passed_by_in() -> float:
    async with meshes(3) as (peers, _):
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        link = channel_of(peers[0], 2).link
        assert link.road.name == "tcp"
        assert 0 < link.road.round_trip < 1
        own = link._carrier._stream.socket.getsockname()[1]  # type: ignore[attr-defined]
        port = {own, int(link.remote.rpartition(":")[2])}.difference(
            peer.address.port for peer in peers
        )
        rules = DROPS.format(port=port.pop())
        subprocess.run(["nft", "-f", "-"], input=rules, check=True, text=True)  # noqa: ASYNC221
        began = trio.current_time()
        while not any(frame == b"on" for _, frame in peers[2].frames):
            peers[0].send(2, b"on")
            with trio.move_on_after(0.05):
                await peers[2].until_frames(len(peers[2].frames) + 1)
        return trio.current_time() - began


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    print(trio.run(passed_by_in))
