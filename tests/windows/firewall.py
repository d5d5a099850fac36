"""Run `bitcraps` with one protocol blocked, on any system and without privileges.

Usage: `python -P firewall.py tcp|udp PORT,PORT,... ARGUMENT...`. Connecting or sending
to one of the ports over that protocol fails, as it does behind a local firewall.
"""

import errno
import runpy
import socket
import sys
from collections.abc import Container
from typing import Any

SOCKET_TYPES = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def block(socket_type: int, ports: Container[int]) -> None:
    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("socket.connect", "socket.sendto", "socket.sendmsg"):
            sock, address = arguments
            if sock.type == socket_type and isinstance(address, tuple) and address[1] in ports:
                raise PermissionError(errno.EACCES, "blocked by the test's firewall")

    sys.addaudithook(audit)


if __name__ == "__main__":
    block(SOCKET_TYPES[sys.argv.pop(1)], set(map(int, sys.argv.pop(1).split(","))))
    runpy.run_module("node", run_name="__main__")
