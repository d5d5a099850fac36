"""Child script: runs `bitcraps` on a computer without a network, and lets a browser reach its page.

Run `python -m tests.node.web.netns_app FD ARGUMENTS...` in a new network namespace. `FD` is a
listening socket from outside. Its connections are passed to the same port inside.
"""

import socket
import subprocess
import sys
import threading
from contextlib import suppress

from node.__main__ import main
from node.app import nearby


def copy(source: socket.socket, target: socket.socket) -> None:
    with source, suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def forward(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as outer, suppress(OSError):
            inner = socket.create_connection(listener.getsockname())
            for pair in (outer.dup(), inner.dup()), (inner, outer.dup()):
                threading.Thread(target=copy, args=pair, daemon=True).start()


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    outside = socket.socket(fileno=int(sys.argv.pop(1)))
    threading.Thread(target=forward, args=(outside,), daemon=True).start()
    with suppress(ImportError):  # A test may hide the packages for Bluetooth.
        from transport.ble import adapter

        # The fake daemons answer at once, so the app can scan five times as often.
        adapter.SCAN_SECONDS //= 5
        nearby.BROWSE_PAUSE_SECONDS /= 5  # type: ignore[assignment]
    main()
