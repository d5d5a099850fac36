"""Child script: a firewall rule suddenly drops all packets of a direct TCP link.

Run `python -m tests.node.network.netns_tcp_drop` in a new network namespace. It prints how many
seconds pass until frames arrive again, through a forwarder.
"""

import subprocess

import trio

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


async def measure_failover_seconds() -> float:
    async with running_meshes(3) as (peers, _):
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        link = channel_of(peers[0], 2).link
        assert link.path.name == "tcp"
        assert 0 < link.path.round_trip < 1
        local_port = link._carrier._stream.socket.getsockname()[1]  # type: ignore[attr-defined]
        port = {local_port, int(link.remote.rpartition(":")[2])}.difference(
            peer.address.port for peer in peers
        )
        rules = DROP_RULES.format(port=port.pop())
        subprocess.run(["nft", "-f", "-"], input=rules, check=True, text=True)  # noqa: ASYNC221
        start = trio.current_time()
        while not any(frame == b"after" for _, frame in peers[2].frames):
            peers[0].send(2, b"after")
            with trio.move_on_after(0.05):
                await peers[2].until_frames(len(peers[2].frames) + 1)
        return trio.current_time() - start


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    print(trio.run(measure_failover_seconds))
