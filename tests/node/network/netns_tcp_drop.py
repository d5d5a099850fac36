"""Child script: a firewall rule suddenly drops all packets of a direct TCP link.

Run `python -m tests.node.network.netns_tcp_drop` in a new network namespace. No link times out,
and the script ends when frames arrive again, through a forwarder.
"""

import subprocess

import trio

from tests.namespaces import disable_link_timeouts
from tests.node.network.meshes import channel_of, running_meshes

DROP_RULES = """
table ip t {{
  chain in {{
    type filter hook input priority filter
    tcp sport {port} drop
    tcp dport {port} drop
  }}
}}
"""


async def fail_over() -> None:
    async with running_meshes(3) as (peers, _):
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        link = channel_of(peers[0], 2).link
        assert link.path.name == "tcp"
        assert link.path.round_trip > 0
        local_port = link._carrier._stream.socket.getsockname()[1]  # type: ignore[attr-defined]
        port = {local_port, int(link.remote.rpartition(":")[2])}.difference(
            peer.address.port for peer in peers
        )
        rules = DROP_RULES.format(port=port.pop())
        subprocess.run(["nft", "-f", "-"], input=rules, check=True, text=True)  # noqa: ASYNC221
        while not any(frame == b"after" for _, frame in peers[2].frames):
            peers[0].send(2, b"after")
            with trio.move_on_after(0.05):
                await peers[2].until_frames(len(peers[2].frames) + 1)
        assert channel_of(peers[0], 2).link.path.name == "forwarded"


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    disable_link_timeouts()
    trio.run(fail_over)
