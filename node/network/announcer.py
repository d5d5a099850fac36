"""Announce changes of this node's addresses to its peers (PROTOCOL 14)."""

import logging
from collections.abc import Sequence

import trio

from consensus.crypto.signing import Signer
from node.clock import wall_clock_ms
from node.network.address_book import AddressBook
from node.network.interfaces import ADDRESS_POLL_SECONDS, current_addresses, listing_failure
from node.network.mesh import Mesh
from transport.base import Address
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

OUTAGE_MS_MIN = 3 * ADDRESS_POLL_SECONDS * 1000
"""If no poll has found a network for this much wall-clock time, the computer was offline or asleep.
"""


class AddressAnnouncer:
    """Watches this node's addresses and sends a signed announcement to all peers on a change."""

    def __init__(self, book: AddressBook, mesh: Mesh) -> None:
        """Store announcements in `book` and broadcast them over `mesh`."""
        self._book = book
        self._mesh = mesh
        self.local_hosts: frozenset[str] = frozenset()
        """The addresses at the last poll. IPv6 ones rotate, so they count only without others."""
        self._external_address: Address | None = None
        self._changed = trio.Event()

    def set_guest_address(self, address: str) -> None:
        """Announce the address of this node's web server for guests, who play in a browser.

        Guests of other members can then fail over to this server.
        """
        self._book.guest_address = "" if self._mesh.is_relay_only else address
        self._changed.set()

    def set_external_address(self, address: Address | None) -> None:
        """Announce the external address of the UPnP port mapping; None if there is no mapping."""
        if address != self._external_address:
            self._external_address = address
            self._changed.set()

    async def run(self, signer: Signer, listen: Address, public: Sequence[str]) -> None:
        """Broadcast an announcement whenever this node's addresses change, until cancelled.

        Peers are redialed when the local IP addresses change, when the network comes back, and when
        the computer wakes up. Each poll also accepts the peers' announcements that had to wait.

        Args:
            signer: This node's identity key.
            listen: The address on which this node listens.
            public: The configured public hosts.
        """
        known = current_addresses(listen, ())
        previous = set(known)
        online_ms = wall_clock_ms()
        while True:
            if local := current_addresses(listen, ()):
                has_moved = set(local) != previous
                if has_moved or wall_clock_ms() - online_ms > OUTAGE_MS_MIN:
                    self._mesh.redial_all(has_moved=has_moved)
                previous, online_ms = set(local), wall_clock_ms()
            elif error := listing_failure():  # That says nothing about the network.
                log.warning("cannot list the network addresses reason=%s", error.strerror)
                local = known
            known = local
            hosts = frozenset(address.host for address in local if not address.is_loopback)
            self.local_hosts = frozenset(host for host in hosts if ":" not in host) or hosts
            external = (self._external_address,) if self._external_address is not None else ()
            own = current_addresses(listen, public) if public else local
            addresses = tuple(map(str, (*own, *external)))
            for member, delayed in self._book.accept_delayed(trio.current_time()).items():
                self._mesh.spread_announcement(member, delayed)
            if frame := self._book.update_own_addresses(signer, addresses, wall_clock_ms()):
                log.info(
                    "addresses changed addresses=%s guest_address=%s",
                    ",".join(addresses),
                    self._book.guest_address,
                )
                self._mesh.send(None, frame)
                self._mesh.flush()
            self._changed = trio.Event()
            await wait_for_tick(ADDRESS_POLL_SECONDS, unless=self._changed)
