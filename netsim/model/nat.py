"""Model of NAT routers for simulated UDP traffic: address translation and inbound filtering."""

from collections.abc import Sequence
from itertools import count
from typing import Literal, TypeAlias

from transport.udp.sockets import SocketAddress

NatKind: TypeAlias = Literal["none", "cone", "symmetric"]
"""The type of NAT in front of a host.

A cone NAT maps each internal address to one external port. A symmetric NAT uses a different
external port for each destination.
"""
FIRST_PORT = 30_000


class NatModel:
    """The NAT routers of all hosts.

    A router accepts inbound datagrams only from addresses to which the mapped port has sent.
    """

    def __init__(self, kinds: Sequence[NatKind]) -> None:
        """Put host i behind a NAT of type `kinds[i]`. Hosts beyond the list have no NAT."""
        self._kinds = kinds
        self._ports = count(FIRST_PORT)
        self._external: dict[tuple[SocketAddress, SocketAddress | None], SocketAddress] = {}
        self._internal: dict[SocketAddress, SocketAddress] = {}
        self._permitted: dict[tuple[SocketAddress, SocketAddress], None] = {}

    def restart(self) -> None:
        """Drop all mappings, as a router reboot does. Hosts then get new external ports."""
        self._external.clear()
        self._internal.clear()
        self._permitted.clear()

    def translate_outbound(
        self, host: int, source: SocketAddress, destination: SocketAddress
    ) -> SocketAddress:
        """Translate an outbound datagram, and return the source address that its receiver sees."""
        if self.kind(host) == "none":
            return source
        mapping_key = source, destination if self.kind(host) == "symmetric" else None
        if mapping_key not in self._external:
            # The external address keeps the last two octets, which identify the host.
            external = "192.0." + source[0].split(".", 2)[2], next(self._ports)
            self._external[mapping_key], self._internal[external] = external, source
        observed = self._external[mapping_key]
        self._permitted[observed, destination] = None
        return observed

    def translate_inbound(
        self, host: int, source: SocketAddress, destination: SocketAddress
    ) -> SocketAddress | None:
        """Return the internal destination of an inbound datagram, or None if it is filtered."""
        if self.kind(host) == "none":
            return destination
        return self._internal.get(destination) if (destination, source) in self._permitted else None

    def kind(self, host: int) -> NatKind:
        """Return the type of the NAT in front of `host`."""
        return self._kinds[host] if host < len(self._kinds) else "none"
