"""The other tables at which a node's group is playing.

If a node cannot play with other computers at its own table, its player may instead join a table
that a known computer is playing at. The node cannot return in this way to a table at which it has
been before (PROTOCOL 15.5).
"""

import logging
import math
from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.encoding import DecodeError
from node.errors import OperatorError
from node.group.peers import Peers
from node.group.seat_request import SeatRequest
from node.group.stall_watch import StallWatch
from node.network import mdns
from node.replica.genesis import Descriptor
from node.runtime.runtime import ProtocolRuntime
from node.texts import Text, Wording
from node.views.next_game import OfferView
from node.views.wording import as_sentence
from transport.base import parse_address

log = logging.getLogger(__name__)

JOIN_SECONDS = 45.0
"""How long a node that has asked to join another table of its group waits to be admitted."""
FAILED_OFFER_SECONDS = 30.0
"""How long a peer's table is not offered to the player after an attempt to join it has failed.

Otherwise `continue` would keep trying to join that table instead of starting a new one.
"""
DECLINED_OFFER_SECONDS = 300.0
"""How long a peer's table is not offered to the player again after they have declined to join it.

That is long enough to agree on a next game without that peer.
"""
SEARCH_DELAY_SECONDS = 6.0
"""The delay before a node first searches the LAN for other tables of its group.

It is also the pause between searches while the node's table has no quorum.
"""
SEARCH_SECONDS = 30.0
"""The pause between searches of the LAN for the group's other tables.

It applies if the node's own table has ended, or if the node plays there alone.
"""


class OtherTables:
    """Finds the group's other tables, offers them to the player, and joins the chosen one."""

    def __init__(
        self,
        runtime: ProtocolRuntime,
        peers: Peers,
        stall: StallWatch,
        seat_request: SeatRequest,
        *,
        known_name: Callable[[bytes], str],
        has_attended: Callable[[bytes], bool],
        own_stack: Callable[[Descriptor, bytes], int],
    ) -> None:
        """`known_name` takes an identity key, and the other two functions take a chain id."""
        self._runtime, self._peers = runtime, peers
        self._stall, self._seat_request = stall, seat_request
        self._known_name, self._has_attended, self._own_stack = known_name, has_attended, own_stack
        self._ignored_until: dict[bytes, float] = {}
        self._failure: Wording = ""

    @property
    def failure(self) -> Wording:
        """A sentence on why an attempt to join another table has just failed, or ""."""
        has_failed = trio.current_time() < max(self._ignored_until.values(), default=-math.inf)
        return self._failure if has_failed and not self._stall.has_company else ""

    def decline(self) -> None:
        """Ignore the current offers for `DECLINED_OFFER_SECONDS`."""
        until = trio.current_time() + DECLINED_OFFER_SECONDS
        self._ignored_until |= {identity: until for identity, _ in self.offers()}
        self._failure = ""

    def offers(self) -> list[tuple[bytes, OfferView]]:
        """Return the group's other tables that the player can join, those with most players first.

        Each is paired with the identity key of a peer at that table.
        """
        offers = []
        for identity, (peer, presence) in self._peers.heard().items():
            if peer.is_member or not (
                presence.online and presence.table and self._known_name(identity)
            ):
                continue
            is_ignored = trio.current_time() < self._ignored_until.get(identity, -math.inf)
            if is_ignored or self._stall.has_company or self._has_attended(peer.link.peer_chain_id):
                continue
            descriptor, is_asking = presence.table[0].descriptor, bool(self._seat_request.inviter)
            with suppress(DecodeError):
                stack = self._own_stack(descriptor, peer.link.peer_chain_id)
                # The sender can list any names, so add its own, which Remove needs.
                names = tuple(sorted({*presence.online, self._known_name(identity)}))
                house = "".join(presence.house)
                offers.append((identity, OfferView(names, stack, house, is_asking)))
        return sorted(offers, key=lambda pair: -len(pair[1].names))

    async def join(self) -> None:
        """Follow each request to join another table, until the node has its next table."""
        while identity := await self._seat_request.wait_for_inviter():
            try:
                with trio.move_on_after(JOIN_SECONDS):
                    await self._seat_request.wait_for_seat()
                    continue
                reason: Wording = Text("rejoin_not_admitted")
            except OperatorError as error:
                reason = error.wording
            log.warning("cannot join the group's other table reason=%s", reason)
            self._ignored_until[identity] = trio.current_time() + FAILED_OFFER_SECONDS
            detail = as_sentence(reason) if isinstance(reason, str) else reason
            self._failure = Text("rejoin_failed", {"detail": detail})

    async def search_lan(self, nursery: trio.Nursery, own_identity: bytes) -> None:
        """Look for the group's known computers on the LAN by mDNS, and dial those without a link.

        The search repeats until cancelled, but is skipped while the table is running and another
        member is connected.
        """
        runtime = self._runtime
        await trio.sleep(SEARCH_DELAY_SECONDS)
        while True:
            if (
                not self._stall.has_company
                and mdns.lan_address(runtime.bound_addresses[0]) is not None
            ):
                with suppress(OperatorError):
                    for invite in await mdns.browse_invites(runtime.table.descriptor.group):
                        is_linked = invite.host in {own_identity, *self._peers.heard()}
                        if self._known_name(invite.host) and not is_linked:
                            address = parse_address(invite.addresses[0])
                            nursery.start_soon(runtime.mesh.dial_group_member, invite.host, address)
            is_stalled = not (
                self._stall.is_live or self._runtime.replica.final.membership.has_ended
            )
            await trio.sleep(SEARCH_DELAY_SECONDS if is_stalled else SEARCH_SECONDS)
