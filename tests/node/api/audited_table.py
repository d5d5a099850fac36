"""Child script: play at a local table, and print as JSON what the process has touched."""

import json
import os
import socket
import sys
from typing import Any

import psutil
import trio

from node.api import local_table
from node.network import upnp
from node.storage.internet import NO_PUBLIC_SERVERS_VARIABLE
from tests.node.processes import UNTIMED_RULES

destinations, sockets, files = set[str](), set[str](), set[str]()


def audit(event: str, arguments: tuple[Any, ...]) -> None:
    """Record where the process connects or sends to, and which files it opens."""
    match event, arguments:
        case "socket.connect", (own, (host, *_)) if own.type == socket.SOCK_STREAM:
            destinations.add(host)  # For UDP, `connect` only looks up a route.
        case "socket.sendto" | "socket.sendmsg", (_, (host, *_)):
            destinations.add(host)
        case "open" | "os.mkdir" | "os.scandir" | "os.listdir" | "sqlite3.connect", (path, *_):
            files.add(str(path))
        case _:
            pass


async def play() -> None:
    async with local_table(4, rules=UNTIMED_RULES) as players:
        session = await players[0].sit()
        await session.bet("pass 10")
        await session.roll()
        sockets.update(each.laddr[0] for each in psutil.Process().net_connections())


if __name__ == "__main__":
    for variable in upnp.DISABLE_VARIABLE, NO_PUBLIC_SERVERS_VARIABLE:  # No user sets these.
        del os.environ[variable]
    sys.addaudithook(audit)
    trio.run(play)
    modules = sys.modules.keys() & {"zeroconf", "bleak"}
    report = {"destinations": destinations, "sockets": sockets, "files": files, "modules": modules}
    print(json.dumps(report, default=sorted))
