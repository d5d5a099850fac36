"""What the operating system of a simulated host says about its local network.

That is the host's interface, its free TCP ports, and the tables that are advertised by mDNS.
"""

import errno
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import patch

import psutil
import trio

from netsim.model.virtual_sockets import HOST, WILDCARD, VirtualNetwork
from node.network import interfaces, mdns
from node.network.mdns import DiscoveredTable
from transport.base import Address

INTERFACE = "wlan0"


class VirtualLan:
    """The one local network of all hosts without a NAT. A host behind a NAT is alone on its own."""

    def __init__(self, network: VirtualNetwork) -> None:
        """Create the local network of the hosts of `network`."""
        self._network = network
        self._advertised: list[tuple[int, DiscoveredTable]] = []

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Answer the nodes' questions in place of the real machine, within this context."""
        with (
            patch.multiple(psutil, net_if_addrs=self._list_addresses, net_if_stats=dict),
            patch.multiple(
                interfaces,
                hold_port=self._hold_port,
                local_address_for=lambda *_: self._network.current_address(HOST.get()),
            ),
            patch.multiple(mdns, register_service=self._advertise, browse_tables=self._browse),
        ):
            yield

    def is_shared_by(self, *hosts: int) -> bool:
        """Return True if all of `hosts` are on the same local network."""
        network = self._network
        return all(
            network.routers.kind(host) == "none" and network.current_address(host) for host in hosts
        )

    def _list_addresses(self) -> dict[str, list[SimpleNamespace]]:
        host = HOST.get()
        netmask = "255.255.0.0" if self.is_shared_by(host) else "255.255.255.255"
        address = self._network.current_address(host)
        entry = SimpleNamespace(family=socket.AF_INET, address=address, netmask=netmask)
        return {INTERFACE: [entry] if address else []}

    @contextmanager
    def _hold_port(self, address: Address, *, was_used: bool) -> Iterator[None]:
        del was_used  # A simulated connection leaves nothing behind.
        own_hosts = WILDCARD, "::", self._network.current_address(HOST.get())
        if not (address.is_loopback or address.host in own_hosts):
            raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")
        if (HOST.get(), address.port) in self._network.listeners:
            raise OSError(errno.EADDRINUSE, "Address already in use")
        yield

    async def _advertise(self, _address: Address, table: DiscoveredTable, _warn: object) -> None:
        self._advertised.append(entry := (HOST.get(), table))
        try:
            await trio.sleep_forever()
        finally:
            self._advertised.remove(entry)

    async def _browse(self) -> tuple[DiscoveredTable, ...]:
        await trio.sleep(mdns.BROWSE_SECONDS)
        own, cut = HOST.get(), self._network.model.blocked
        return tuple(
            table
            for host, table in self._advertised
            if self.is_shared_by(own, host) and (own, host) not in cut and (host, own) not in cut
        )
