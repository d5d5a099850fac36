"""Decides whether this computer's mDNS advertisement of its table has names (PROTOCOL 15.2).

A newcomer must find only one computer of a table, so one on each network *lists* it. The others
advertise only their keys. Computers are ordered as their players' colors are, with the host first.
"""

from contextlib import suppress

import msgspec
import trio

from node.errors import OperatorError
from node.lifecycle.open_table import OpenTable
from node.network import mdns
from node.network.channel import PathRank
from node.network.interfaces import ADDRESS_POLL_SECONDS, is_neighbor
from node.network.peer import PeerState
from node.replica.genesis import colors_of
from transport.wakeup import wait_for_tick

TAKEOVER_SECONDS = 15
"""How long a computer waits before it lists the table in place of an earlier one.

Computers that have just started, woken or changed networks find each other within this time.
"""
SEARCHES_PER_COMPUTER = 2
"""The searches for each earlier computer on the network. The earliest thus decides first."""


class _Place(msgspec.Struct, frozen=True):
    """This computer's place among those of its table.

    Attributes:
        is_first: No earlier computer votes or is connected.
        may_stand_in: Another computer is or was on this network, but the host is not there now.
        earlier: The identity keys of the earlier computers that are connected on this network.
    """

    is_first: bool = False
    may_stand_in: bool = False
    earlier: frozenset[bytes] = frozenset()


class Listing:
    """Removes the names from a table's advertisement, unless this computer lists the table."""

    def __init__(self, table: OpenTable, advertise: mdns.Advertise) -> None:
        """`advertise` describes the table with its names."""
        self._table, self._advertise = table, advertise
        self._is_listing = self._place().is_first

    def advertisement(self, *addresses: str) -> mdns.DiscoveredTable | None:
        """Return what to advertise now."""
        table = self._advertise(*addresses)
        if table is None or self._is_listing:
            return table
        return msgspec.structs.replace(table, name="", member="")

    async def run(self) -> None:
        """Decide again whenever this computer's place changes, until cancelled."""
        while True:
            place = self._place()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._decide, place)
                while self._place() == place:
                    await wait_for_tick(ADDRESS_POLL_SECONDS)
                nursery.cancel_scope.cancel()

    async def _decide(self, place: _Place) -> None:
        if place.is_first or not place.may_stand_in:
            self._is_listing = place.is_first
            return
        await trio.sleep(TAKEOVER_SECONDS)
        # Only a search shows whether an earlier computer lists the table. A bot never does.
        for _ in range(SEARCHES_PER_COMPUTER * len(place.earlier)):
            with suppress(OperatorError):
                for found in await mdns.browse_tables():
                    if found.name and found.invite and found.invite.host in place.earlier:
                        self._is_listing = False
                        return
        self._is_listing = True

    def _place(self) -> _Place:
        runtime = self._table.runtime
        descriptor, membership = runtime.table.descriptor, runtime.replica.final.membership
        me, members = runtime.replica.player, membership.members
        is_server = self._table.group.player.unattended is not None  # It admits no computer nearby.
        if me is None or is_server or membership.admission_refusal():
            return _Place()
        peers = runtime.mesh.peers_by_identity
        slots = [me, *(slot for slot, member in enumerate(members) if member.identity in peers)]
        colors = colors_of(descriptor, [members[slot].nickname for slot in slots])
        order = [slot for _, slot in sorted(zip(colors, slots, strict=True))]
        before = {slot: peers[members[slot].identity] for slot in order[: order.index(me)]}
        linked = {slot: peer for slot, peer in before.items() if peer.channel is not None}
        near = [members[slot] for slot, peer in linked.items() if self._is_near(peer)]
        has_host = any((member.nickname,) == descriptor.people[:1] for member in near)
        return _Place(
            is_first=not (linked or any(map(membership.may_approve, before))),
            may_stand_in=not has_host and any(map(self._is_near, runtime.mesh.other_peers)),
            earlier=frozenset(member.identity for member in near),
        )

    def _is_near(self, peer: PeerState) -> bool:
        """Return True if a peer's link is on this network.

        Its last address counts while it has no link, or only one through another member, as it
        often has just after it has returned.
        """
        if peer.channel is None or peer.channel.rank is PathRank.FORWARDED:
            return any(map(is_neighbor, self._table.runtime.book.addresses_of(peer.identity)))
        try:
            return is_neighbor(peer.channel.link.remote)
        except ValueError:  # The link leads through a relay or Bluetooth.
            return False
