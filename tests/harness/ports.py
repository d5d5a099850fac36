"""Ports that no other test takes between the choice of a port and its use.

On the simulated operating system, each of these ports belongs to a host of its own.
"""

import os
import secrets
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import cycle, islice

import trio

from netsim.model.virtual_sockets import HOST, LOOPBACK, address_of
from node.network.interfaces import PORTS
from transport.base import Address

FIRST_PORT = 10_081
"""Browsers refuse some ports, of which 10080 is the highest (Fetch standard, "Port blocking")."""
SIMULATED_PORTS = range(9_000, 9_250)
"""The port of each simulated host, by its index. The test itself runs on host 0."""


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


_sources: list[Iterator[int]] = [filter(_is_free, _candidate_ports())]
"""The free ports of the real operating system, and those of a simulated one while it runs."""


@contextmanager
def simulated_ports() -> Iterator[None]:
    """Make `free_ports` return the ports of new simulated hosts, within this context."""
    _sources.append(iter(SIMULATED_PORTS[1:]))
    try:
        yield
    finally:
        _sources.pop()


def free_ports(count: int) -> list[int]:
    """Return `count` free ports that no other test gets at the same time."""
    return [next(_sources[-1]) for _ in range(count)]


def free_address() -> Address:
    """Return an address that is free for both TCP and UDP.

    A link uses both protocols, and port 0 yields a port that is free for only one of them.
    """
    return address_at(*free_ports(1))


def address_at(port: int) -> Address:
    """Return the address of the simulated host that has this port, or else that of loopback."""
    is_simulated = port in SIMULATED_PORTS
    return Address(address_of(SIMULATED_PORTS.index(port)) if is_simulated else LOOPBACK, port)


@contextmanager
def on_host_of(port: int) -> Iterator[None]:
    """Run the `with` body, and the tasks that it starts, on the simulated host that has this port.

    Any other port leaves them on the current host.
    """
    token = HOST.set(SIMULATED_PORTS.index(port) if port in SIMULATED_PORTS else HOST.get(0))
    try:
        yield
    finally:
        HOST.reset(token)


async def occupy(address: Address) -> trio.SocketListener:
    """Listen on a TCP address as another program would, until the result is closed."""
    with on_host_of(0 if address.is_loopback or address.is_wildcard else address.port):
        (listener,) = await trio.open_tcp_listeners(address.port, host=address.host)
    return listener
