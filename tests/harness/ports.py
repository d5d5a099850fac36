"""Loopback ports that no other test takes between the choice of a port and its use."""

import os
import secrets
import socket
from collections.abc import Iterator
from contextlib import suppress
from itertools import cycle, islice

from node.network.interfaces import PORTS
from transport.base import Address

FIRST_PORT = 10_081
"""Browsers refuse some ports, of which 10080 is the highest (Fetch standard, "Port blocking")."""


def _candidate_ports() -> Iterator[int]:
    """Cycle through this test process's ports, from a random one on.

    They are below the ephemeral range and the ports that a node picks by itself, and parallel
    workers have different ones. A port is therefore not taken before its test binds it.
    """
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ports = range(FIRST_PORT, PORTS.start)[worker % workers :: workers]
    return islice(cycle(ports), secrets.randbelow(len(ports)), None)


def _is_free(port: int) -> bool:
    with suppress(OSError), socket.socket() as probe:
        probe.bind(("", port))
        return True
    return False


_PORTS = _candidate_ports()


def free_ports(count: int) -> list[int]:
    """Return `count` free ports that no other test gets at the same time."""
    return list(islice(filter(_is_free, _PORTS), count))


def free_address() -> Address:
    """Return a loopback address that is free for both TCP and UDP.

    A link uses both protocols, and port 0 yields a port that is free for only one of them.
    """
    return Address("127.0.0.1", *free_ports(1))
