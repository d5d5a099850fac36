"""Child script: a player hosts a table on a LAN, with or without a UPnP router.

Run `python -m tests.node.network.netns_upnp upnp|no-upnp DIR` in a new network namespace. It prints
the messages of `bitcraps host`, and then the addresses in its invite.
"""

import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import trio

from node.network.invite import parse_invite
from tests.node.network.test_upnp import FakeUpnpRouter, running_router

LAN_IP = "192.168.1.20"


async def main(mode: str, root: Path) -> None:
    for ip_args in (
        "link set lo up",
        "link add name near type veth peer name far",
        f"addr add {LAN_IP}/24 dev near",
        "link set near up",
        "link set far up",
        "route add default dev near",
    ):
        subprocess.run(["ip", *ip_args.split()], check=True)  # noqa: ASYNC221
    bitcraps, data_args = [sys.executable, "-m", "node"], ["--data", str(root / "anna")]
    init = [*bitcraps, "init", *data_args, "--nickname", "anna", "--listen", "0.0.0.0:7777"]
    subprocess.run(init, check=True, capture_output=True)  # noqa: ASYNC221
    async with AsyncExitStack() as stack:
        if mode == "upnp":
            await stack.enter_async_context(running_router(FakeUpnpRouter("8.8.4.4"), LAN_IP))
        host = [*bitcraps, "host", *data_args, "--name", "friday", "--seats", "2"]
        with subprocess.Popen(  # noqa: ASYNC220
            host,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            assert process.stdout is not None
            assert process.stderr is not None
            invite = await trio.to_thread.run_sync(process.stdout.readline)
            line = ""
            while "seats taken" not in line:
                line = process.stderr.readline()
                print(line.strip())
            process.kill()
        print(*parse_invite(invite).addresses)


if __name__ == "__main__":
    trio.run(main, sys.argv[1], Path(sys.argv[2]))
