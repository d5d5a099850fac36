"""Rejoining a group that now plays at another table, without an invite (PROTOCOL 14.5).

Both ends of a group link exchange results, and an end whose table is live offers it. A node shows
an offer only if it has never been at the offered table, and cannot play with other computers at its
own. Two live tables of one group therefore do not take each other's players.
"""

import contextlib
import logging
import math
import os
from collections.abc import Callable
from dataclasses import dataclass

import trio

from consensus.crypto.signing import key_id
from node.admission.desk import admission_refusal
from node.admission.join import Admitted, join_running_table
from node.admission.readmission import known_entry, opening_stack
from node.errors import OperatorError
from node.lifecycle.succession import Succession
from node.lifecycle.table_offer import TableOffer, offer_text
from node.network import mdns
from node.network.address_book import AddressEntry
from node.network.invite import EXPIRES_S_MAX, TABLE_INVITE, Invite
from node.network.mesh import LocalLinkFactory
from node.replica.genesis import ADDRESSES_MAX, MEMBERS_MAX, SECRET_BYTES
from node.replica.membership import Member
from node.runtime.events import OfferChanged
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.views.next_game import OfferView
from transport.base import parse_address

log = logging.getLogger(__name__)

POLL_SECONDS = 0.5
"""Interval at which offers are checked for changes, while there are any."""
OFFER_SECONDS = 15.0
"""How long an offer outlives its group link. The next link opens sooner than this."""
JOIN_SECONDS = 45.0
"""How long a node that has accepted an offer waits to be admitted."""
FAILED_OFFER_SECONDS = 30.0
"""How long a member's offers are ignored after one fails, so that it cannot block `continue`."""
BOT_DELAY_SECONDS = 2.0
"""How long a bot's table must be without a quorum before the bot accepts an offer.

A node that has just started needs a moment to open its links.
"""
SEARCH_DELAY_SECONDS = 6.0
"""The delay before the first search of the LAN for the group, and between two without a quorum."""
SEARCH_SECONDS = 30.0
"""The pause between searches for a node whose table has ended, or that plays alone."""


@dataclass(slots=True)
class _HeldOffer:
    """The latest offer of one member. It does not expire while its link is open."""

    chain_id: bytes
    offer: TableOffer
    expires_at: float = math.inf


class Rejoining:
    """Makes offers to the group's other computers, and holds and accepts theirs."""

    def __init__(
        self,
        runtime: ProtocolRuntime,
        data_dir: DataDir,
        keys: Keys,
        save: Callable[[Admitted], None],
        bluetooth: LocalLinkFactory | None = None,
        *,
        succession: Succession,
    ) -> None:
        """Serve the table of `runtime`. `save` stores another table and makes it current."""
        self.runtime, self._succession = runtime, succession
        self._data_dir, self._keys, self._save, self._bluetooth = data_dir, keys, save, bluetooth
        self._held: dict[bytes, _HeldOffer] = {}
        self._ignored_until: dict[bytes, float] = {}
        self._received = trio.Event()
        self._is_joining = False
        self._failure = ""

    # Called for group links.

    def knows(self, identity: bytes) -> bool:
        """Return True for a computer of this table, or one that the group's results list."""
        if (member := self._member(identity)) is not None:
            return not member.guest
        entry = known_entry(self.runtime.results, self.runtime.table, identity)
        return entry is not None and not entry.guest

    def offer_to(self, identity: bytes) -> TableOffer | None:
        """Return this node's offer to a known computer, or None if it has none to make."""
        runtime, member = self.runtime, self._member(identity)
        final, table = runtime.replica.final, runtime.table
        addresses = runtime.book.addresses_of(self._keys.identity.public_key)
        if not (addresses and self.is_live):
            return None
        if member is not None:
            # Only a node that was admitted and has never started may get the table again.
            if member.removed or not runtime.admission.expects(identity):
                return None
            stack, is_open = member.opening_stack, True
        elif (entry := known_entry(runtime.results, table, identity)) is not None:
            stack = opening_stack(table, entry)
            is_open = not admission_refusal(table, final.membership)
        else:
            return None
        members, validators = final.membership.members, final.membership.validator_slots
        names = sorted(m.nickname for slot, m in enumerate(members) if runtime.mesh.is_up(slot))
        house = members[validators[0]].nickname if len(validators) == 1 else ""
        return TableOffer(tuple(names[:MEMBERS_MAX]), house, stack, int(is_open), addresses)

    def receive_offer(self, sender: bytes, chain_id: bytes, offer: TableOffer | None) -> None:
        """Store or withdraw a member's offer of the table with this chain id."""
        if offer is None or self._has_attended(chain_id):
            self._held.pop(sender, None)
        else:
            self._held[sender] = _HeldOffer(chain_id, offer)
        self._received.set()

    def on_link_closed(self, sender: bytes) -> None:
        """Let a member's offer expire, unless another link renews it."""
        if (held := self._held.get(sender)) is not None:
            held.expires_at = min(held.expires_at, trio.current_time() + OFFER_SECONDS)

    # Called for the player.

    @property
    def is_live(self) -> bool:
        """True if this node's player is at a table that has not ended and has a quorum online."""
        runtime = self.runtime
        membership, me = runtime.replica.final.membership, runtime.replica.player
        if runtime.halted or me is None or membership.is_removed(me) or membership.has_ended:
            return False
        online = sum(map(runtime.mesh.is_up, membership.validator_slots))
        return online >= runtime.replica.validators.q

    @property
    def offers(self) -> tuple[OfferView, ...]:
        """The offers that the player can accept, best first."""
        offers = (held.offer for _, held in self._shown() if held.offer.is_open)
        return tuple(OfferView(offer.names, offer.stack, offer.house) for offer in offers)

    @property
    def text(self) -> str:
        """The sentences that describe the best offer, or else why one has just failed, or ""."""
        has_failed = trio.current_time() < max(self._ignored_until.values(), default=-math.inf)
        failure = self._failure if has_failed and not self._has_company else ""
        return next((offer_text(held.offer) for _, held in self._shown()), failure)

    async def accept(self) -> None:
        """Join the table of the best offer, store it, and move the node there.

        Raises:
            OperatorError: There is no offer, or the table refused or did not answer in time.
        """
        if self._is_joining:
            raise OperatorError("this node is already asking to rejoin; wait a moment")
        best = next((pair for pair in self._shown() if pair[1].offer.is_open), None)
        if best is None:
            raise OperatorError("the other game is no longer available; try again")
        saved: list[Admitted] = []
        self._is_joining = True
        try:
            await self._join(*best, saved)
        except OperatorError as error:
            self._ignored_until[best[0]] = trio.current_time() + FAILED_OFFER_SECONDS
            self._failure = f"You could not rejoin the others: {error}."
            self._received.set()
            raise OperatorError(f"cannot rejoin: {error}") from None
        finally:
            self._is_joining = False
            if saved:  # Also if the caller was cancelled, because the table is now the current one.
                self.runtime.stop()

    async def _join(self, sender: bytes, held: _HeldOffer, saved: list[Admitted]) -> None:
        runtime, identity = self.runtime, self._keys.identity.public_key
        candidates = filter(None, (runtime.book.verified_address_of(sender), *held.offer.addresses))
        # The sender recognizes this node by its key, so any secret but a guest's will do.
        invite = Invite(
            TABLE_INVITE, held.chain_id, sender, os.urandom(SECRET_BYTES),
            tuple(dict.fromkeys(candidates))[:ADDRESSES_MAX], EXPIRES_S_MAX,
            runtime.table.descriptor.group,
        ).with_internet(runtime.mesh.internet)  # fmt: skip
        broker_links = runtime.mesh.broker_links
        own = AddressEntry(
            identity, dict(runtime.book.members)[identity], runtime.book.addresses_of(identity)
        )

        def save(admitted: Admitted) -> None:
            if self._succession.table is not None:
                raise OperatorError("this node has moved to another game meanwhile")
            # This node will listen on the port of its own address, and cannot start without one.
            entries = (own if entry.identity == identity else entry for entry in admitted.entries)
            self._save(Admitted(admitted.table, tuple(entries)))
            self._succession.choose(admitted.table)
            saved.append(admitted)

        with trio.move_on_after(JOIN_SECONDS):
            await join_running_table(
                self._keys, own.nickname, invite, own.addresses, on_wait=lambda _: None, save=save,
                validate_params=self._succession.validate_params, bluetooth=self._bluetooth,
                rendezvous=broker_links.rendezvous if broker_links else None,
            )  # fmt: skip
        if not saved:
            raise OperatorError(
                "the other table has not let you in yet; ask its players to admit you"
            )

    async def run(self) -> None:
        """Publish changes of the offer, and search the LAN for the group, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._search_lan, nursery)
            published = ""
            while True:
                now = trio.current_time()
                self._held = {
                    key: held for key, held in self._held.items() if now < held.expires_at
                }
                if (text := self.text) != published:
                    published = text
                    self.runtime.events.publish(OfferChanged(text))
                self._received = trio.Event()
                with trio.move_on_after(POLL_SECONDS if self._held or text else math.inf):
                    await self._received.wait()

    async def accept_for_bot(self) -> None:
        """Accept an offer whenever this node's table is not live, until the node stops."""
        last_live_at = trio.current_time()
        while not self.runtime.ended.is_set() and self._succession.table is None:
            if self.is_live:
                last_live_at = trio.current_time()
            elif self.offers and trio.current_time() >= last_live_at + BOT_DELAY_SECONDS:
                try:
                    await self.accept()
                except OperatorError as error:
                    log.warning("offer not accepted reason=%s", error)
            await trio.sleep(POLL_SECONDS)

    async def _search_lan(self, nursery: trio.Nursery) -> None:
        """Dial known computers that advertise a table of the group, whatever their address."""
        runtime = self.runtime
        await trio.sleep(SEARCH_DELAY_SECONDS)
        while True:
            if not self._has_company and mdns.lan_address(runtime.bound_addresses[0]) is not None:
                with contextlib.suppress(OperatorError):
                    for invite in (found.invite for found in await mdns.browse_tables()):
                        if invite.group == runtime.table.descriptor.group and self.knows(
                            invite.host
                        ):
                            address = parse_address(invite.addresses[0])
                            nursery.start_soon(runtime.mesh.dial_group_member, invite.host, address)
            is_stopped = not (self.is_live or runtime.replica.final.membership.has_ended)
            await trio.sleep(SEARCH_DELAY_SECONDS if is_stopped else SEARCH_SECONDS)

    @property
    def _has_company(self) -> bool:
        """True if this node's table is live, and another computer is at it."""
        return self.is_live and any(peer.channel for peer in self.runtime.mesh.other_peers)

    def _shown(self) -> list[tuple[bytes, _HeldOffer]]:
        """Return the offers for the player with their senders: open and large tables first."""
        if not self._held or self._has_company:
            return []
        now = trio.current_time()
        valid = [
            (sender, held)
            for sender, held in self._held.items()
            if self._ignored_until.get(sender, -math.inf) <= now < held.expires_at
            and not ((member := self._member(sender)) and member.removed)
        ]
        return sorted(valid, key=lambda pair: (-pair[1].offer.is_open, -len(pair[1].offer.names)))

    def _member(self, identity: bytes) -> Member | None:
        membership = self.runtime.replica.final.membership
        slot = membership.slot_of(key_id(identity))
        return None if slot is None else membership.members[slot]

    def _has_attended(self, chain_id: bytes) -> bool:
        """Return True if this node has been at a table, and thus left it for a later one."""
        if self.runtime.results is not None and self.runtime.results.own(chain_id):
            return True
        return self._data_dir.table_dir(chain_id).table.exists()
