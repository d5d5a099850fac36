"""Somebody who opens a table at home, in a network namespace.

`python -m tests.node.network.netns_upnp upnp FOLDER` prints what `bitcraps host` says, and last the addresses of
its invite, where a router speaks UPnP; `deaf` where none does.
"""

import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import trio

from node.network.invite import parse_invite
from tests.node.network.test_upnp import UpnpRouter, running

HOME = "192.168.1.20"


async def main(kind: str, folder: Path) -> None:
    for words in (
        "link set lo up",
        "link add name near type veth peer name far",
        f"addr add {HOME}/24 dev near",
        "link set near up",
        "link set far up",
        "route add default dev near",
    ):
        subprocess.run(["ip", *words.split()], check=True)  # noqa: ASYNC221
    bitcraps, data = [sys.executable, "-m", "node"], ["--data", str(folder / "anna")]
    init = [*bitcraps, "init", *data, "--nickname", "anna", "--listen", "0.0.0.0:7777"]
    subprocess.run(init, check=True, capture_output=True)  # noqa: ASYNC221
    async with AsyncExitStack() as stack:
        if kind == "upnp":
            await stack.enter_async_context(running(UpnpRouter("8.8.4.4"), HOME))
        host = [*bitcraps, "host", *data, "--name", "friday", "--seats", "2"]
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
            said = ""
            while "seats taken" not in said:
                said = process.stderr.readline()
                print(said.strip())
            process.kill()
        print(*parse_invite(invite).addresses)


if __name__ == "__main__":
    trio.run(main, sys.argv[1], Path(sys.argv[2]))
