"""The other tables at which a node's group is playing.

The player may move to another table of the same game if `branches` allows that. If the node cannot
play with other computers at its own table, the player may also join another game (PROTOCOL 15.5).
"""

import logging
import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from weakref import WeakKeyDictionary

import msgspec
import trio
from msgspec.structs import replace

from consensus.encoding import digest, encode
from node.errors import OperatorError, trying_to
from node.group.branches import Branch, Meeting
from node.group.open_group import OpenGroup
from node.group.own_history import OwnHistory
from node.group.peers import Peer
from node.group.presence import Presence
from node.group.seat_request import SeatRequest
from node.group.stall_watch import StallWatch
from node.group.stored_tables import has_run
from node.network import mdns
from node.proofs.checkpoint import Checkpoint
from node.replica.genesis import MEMBERS_MAX
from node.results.report import ID_CHARS
from node.runtime.runtime import ProtocolRuntime
from node.storage.table_file import Table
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


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """A table that the player can move to.

    Attributes:
        inviter: The identity key of a computer at that table.
        meeting: How the table relates to the node's own, or None if it has another game.
        result: The id of the result of the node's own game that the move confirms, or empty.
    """

    inviter: bytes
    chain_id: bytes
    view: OfferView
    meeting: Meeting | None = None
    result: bytes = b""

    @property
    def id(self) -> bytes:
        """A hash of what the player agrees to. It is the same for every inviter."""
        terms = tuple(map(str, self.view.terms))
        return digest("offer", encode((self.chain_id, self.result, terms)))


class OtherTables:
    """Finds the group's other tables, offers them to the player, and joins the chosen one."""

    def __init__(
        self,
        group: OpenGroup,
        runtime: ProtocolRuntime,
        stall: StallWatch,
        seat_request: SeatRequest,
        known_name: Callable[[bytes], str],
        *,
        history: OwnHistory,
    ) -> None:
        """`known_name` takes an identity key."""
        self._group, self._runtime, self._peers = group, runtime, group.peers
        self._stall, self._seat_request, self._known_name = stall, seat_request, known_name
        self._history = history
        self._first_members = runtime.table.first_members()
        self._tables = WeakKeyDictionary[Peer, Table | None]()  # Verified once for each link.
        self._bound_for: dict[bytes, bytes] = {}  # A moving computer has no link for a while.
        self._offers: list[Offer] = []
        self._accepted: Offer | None = None
        self._ignored_until: dict[bytes, float] = {}
        self._declined_until: dict[bytes, float] = {}
        self._declined: set[str] = set()
        self._failure: Wording = ""

    @property
    def failure(self) -> Wording:
        """A sentence on why an attempt to join another table has just failed, or ""."""
        has_failed = trio.current_time() < max(self._ignored_until.values(), default=-math.inf)
        return self._failure if has_failed and not self._stall.has_company else ""

    def decline(self) -> None:
        """Ignore the current offers for `DECLINED_OFFER_SECONDS`."""
        until = trio.current_time() + DECLINED_OFFER_SECONDS
        self._declined_until |= {offer.inviter: until for offer in self.offers()}
        self._failure = ""

    def reconsider(self) -> None:
        """Undo `decline`."""
        self._declined_until.clear()

    @property
    def declined(self) -> tuple[str, ...]:
        """The players whose tables would be offered, had the player not declined them."""
        return tuple(sorted(self._declined))

    def offers(self) -> list[Offer]:
        """Return the tables that the player could move to at the last `observe`, the best first."""
        return self._offers

    @property
    def view(self) -> OfferView | None:
        """The table that the node is asking to join, or else the best offer."""
        if chosen := self._chosen:
            return replace(chosen.view, is_asking=True)
        return next((offer.view for offer in self.offers()), None)

    @property
    def _chosen(self) -> Offer | None:
        return self._accepted if self._seat_request.inviter else None

    @property
    def _joins(self) -> bytes:
        return self._chosen.chain_id if self._chosen else b""

    # Offers.

    def observe(self) -> None:
        """Update the offers and the notice of a split, and withdraw a request that is moot."""
        heard, own = self._peers.presences(), self._own_branch()
        if self._joins > own.chain_id and any(
            (p.chain_id, p.joins) == (self._joins, own.chain_id) and self._known_name(identity)
            for identity, p in heard.items()
        ):
            self._seat_request.withdraw()  # The two would swap tables, so the lower id stays.
        locations, offers, rivals = self._locate(heard), list[Offer](), set[str]()
        for identity, other in self._other_branches():
            # The sender can list any names, so add its own, which Remove needs.
            there = (key for key, p in heard.items() if p.chain_id == other.chain_id)
            names = {*heard[identity].online, *map(self._known_name, (identity, *there))} - {""}
            view = OfferView(tuple(sorted(names)))
            offer = Offer(inviter=identity, chain_id=other.chain_id, view=view)
            is_wanted = trio.current_time() >= self._ignored_until.get(identity, -math.inf)
            if other.game == own.game:
                meeting = self._meeting(own, other, locations)
                if is_wanted and meeting.is_offered and self._history.may_enter(other):
                    offers.append(self._for_same_game(offer, meeting))
                elif meeting.is_rival:
                    rivals.add(self._known_name(identity))
            elif is_wanted and other.is_live and self._may_change_game(other):
                offers.append(self._for_other_game(offer, own, other))
        now = trio.current_time()
        declined = [o for o in offers if now < self._declined_until.get(o.inviter, -math.inf)]
        self._declined = {self._known_name(offer.inviter) for offer in declined}
        rivals |= {self._known_name(offer.inviter) for offer in declined if offer.meeting}
        wanted = (offer for offer in offers if offer not in declined)
        self._offers = sorted(wanted, key=_preference, reverse=True)
        split = Text("warning_split", {"names": tuple(sorted(rivals)), "count": len(rivals)})
        self._group.notices.warn_about("split", split if rivals else "")
        if (chosen := self._chosen) and not self._is_still_offered(chosen):
            is_away = chosen.inviter not in heard and self._known_name(chosen.inviter)
            if not is_away or self._stall.has_company:
                self._seat_request.withdraw()

    def withdraw_warning(self) -> None:
        """Withdraw the notice of a split, because the node leaves this table."""
        self._group.notices.warn_about("split", "")

    def _may_change_game(self, other: Branch) -> bool:
        """A game that this node has played can be checked only from its own table of that game."""
        return not (self._stall.has_company or self._history.has_played(other))

    def _is_still_offered(self, chosen: Offer) -> bool:
        """Return True if the inviter offers the same table, and it discards no more than shown."""
        return any(
            (offer.inviter, offer.chain_id) == (chosen.inviter, chosen.chain_id)
            and (offer.meeting is None or offer.view.discards <= chosen.view.discards)
            for offer in self.offers()
        )

    def _own_branch(self) -> Branch:
        table, membership = self._runtime.table, self._runtime.replica.final.membership
        names = sorted(membership.members[slot].nickname for slot in membership.validator_slots)
        return Branch(
            chain_id=table.chain_id, descriptor=table.descriptor,
            dealers=tuple(names[:MEMBERS_MAX]),
            is_live=self._stall.is_live and self._stall.has_heard_quorum,
            is_finished=membership.has_ended and not membership.lacks_validators,
        )  # fmt: skip

    def _other_branches(self) -> Iterator[tuple[bytes, Branch]]:
        """Yield each known computer that is at another table that is not void, with that table."""
        for identity, (peer, presence) in self._peers.heard().items():
            is_at_table = presence.table and (presence.dealers or presence.online)
            if peer.is_member or not (is_at_table and self._known_name(identity)):
                continue
            if peer not in self._tables:
                (signed,) = presence.table
                sent = Table(signed.descriptor, signed.accepts, signed.addresses)
                is_valid = sent.chain_id != self._runtime.table.chain_id and not sent.validate()
                self._tables[peer] = sent if is_valid else None
            if (table := self._tables[peer]) is None or self._history.is_void(table):
                continue
            if not presence.is_finished or self._history.has_ended(table.chain_id):
                yield identity, Branch(
                    chain_id=table.chain_id, descriptor=table.descriptor, dealers=presence.dealers,
                    is_live=bool(presence.online), is_finished=bool(presence.is_finished),
                )  # fmt: skip

    def _locate(self, heard: dict[bytes, Presence]) -> dict[bytes, bytes]:
        """Return the value of `Meeting.locations`."""
        own = self._runtime.table.chain_id
        for identity, presence in heard.items():
            is_turned_away = presence.joins == own and self._chosen is not None
            if presence.joins and not is_turned_away and self._known_name(identity):
                self._bound_for[identity] = presence.joins
            elif self._bound_for.get(identity) != presence.chain_id:
                self._bound_for.pop(identity, None)
        locations = {identity: presence.chain_id for identity, presence in heard.items()}
        return locations | self._bound_for | {self._group.identity: own}

    def _meeting(self, own: Branch, other: Branch, locations: dict[bytes, bytes]) -> Meeting:
        final = self._runtime.replica.final
        members = final.membership.members if other.origin_in(own) else self._first_members
        computers = {m.identity: m.nickname for m in members if not (m.guest or m.removed)}
        return Meeting(
            own=own, other=other, height=final.height, computers=computers, locations=locations
        )

    def _terms_of(self, meeting: Meeting) -> tuple[Text, ...]:
        is_unchecked = self._runtime.replica.has_lost_records
        return meeting.sentences() + ((Text("offer_unchecked"),) if is_unchecked else ())

    def _for_same_game(self, offer: Offer, meeting: Meeting) -> Offer:
        view = replace(
            offer.view, terms=self._terms_of(meeting), is_finished=meeting.other.is_finished,
            discards=meeting.discards, is_smaller=meeting.lead < 0,
        )  # fmt: skip
        return replace(offer, view=view, meeting=meeting)

    def _for_other_game(self, offer: Offer, own: Branch, other: Branch) -> Offer:
        terms = [Text("offer_other_game")]
        if len(other.dealers) == 1:
            terms.append(Text("offer_house", {"name": other.dealers[0]}))
        missed = None if own.is_finished else self._history.missed_result(own.game, offer.inviter)
        if missed is not None:
            meeting = self._meeting(own, replace(missed[1], is_finished=True), {})
            if meeting.is_offered:
                terms += Text("offer_missed_result"), *self._terms_of(meeting)
                offer = replace(offer, result=missed[0].id)
        return replace(offer, view=replace(offer.view, terms=tuple(terms)))

    def describe(self, peer: Peer, presence: Presence) -> Presence:
        """Add to `presence` what a peer needs to compare its table with this node's."""
        presence = replace(presence, joins=self._joins)
        if peer.is_member:
            return presence
        runtime, own, online = self._runtime, self._own_branch(), list[str]()
        # A table that has never started may wait for this very founder.
        has_started = runtime.progress[0] > runtime.table.descriptor.start_height
        is_awaited = not has_started and runtime.table.slot_of(peer.link.peer) is not None
        is_awaited |= self._group.enrolls(peer.presence) and self._completes_quorum(peer)
        if own.is_live or (is_awaited and not runtime.is_suspended):
            members = enumerate(runtime.replica.final.membership.members)
            online = sorted(member.nickname for slot, member in members if runtime.mesh.is_up(slot))
        is_leaving = self._chosen is not None or any(
            other.is_member and theirs.joins == peer.link.peer_chain_id
            for other, theirs in self._peers.heard().values()
        )
        is_coming = peer.presence is not None and peer.presence.joins == own.chain_id
        return replace(
            presence, table=(runtime.table.record,), online=tuple(online[:MEMBERS_MAX]),
            dealers=() if runtime.halted or runtime.replica.player is None else own.dealers,
            is_finished=int(own.is_finished), welcomes=int(is_coming and not is_leaving),
        )  # fmt: skip

    def _completes_quorum(self, peer: Peer) -> bool:
        """Return True if this table could play if the peer came to it."""
        runtime, membership = self._runtime, self._runtime.replica.final.membership
        voting = sum(
            runtime.mesh.is_up(slot) or membership.identity_of(slot) == peer.link.peer
            for slot in membership.validator_slots
        )
        return not membership.has_ended and voting >= runtime.replica.validators.q

    # The move.

    def accept(self, offer_id: bytes) -> None:
        """Ask for a seat at an offered table. Raises `OperatorError` if the offer has changed."""
        offer = next((offer for offer in self.offers() if offer.id == offer_id), None)
        if offer is None:
            raise OperatorError(Text("offer_changed"))
        if self._chosen is None:
            self._accepted = offer
            self._seat_request.begin(offer.inviter)

    @property
    def is_welcome(self) -> bool:
        """False while a computer of the chosen table could be moving to this one."""
        chosen = self._chosen
        if chosen is None or chosen.meeting is None or chosen.meeting.is_return:
            return True
        return all(
            presence.welcomes
            for identity, presence in self._peers.presences().items()
            if presence.chain_id == chosen.chain_id and presence.dealers
            if self._known_name(identity)
        )

    def prepare(self, table: Table, checkpoint: Checkpoint | None) -> None:
        """Check the table that the node is about to store. Raises `OperatorError`."""
        chosen, data_dir = self._chosen, self._group.player.data_dir
        if chosen is None or table.chain_id != chosen.chain_id or self._history.is_void(table):
            raise OperatorError(Text("offer_changed"))
        if chosen.meeting is not None:
            if checkpoint is not None and not has_run(data_dir, table.chain_id):
                self._history.check_start(table.descriptor, checkpoint)
            with trying_to(f"delete {(marker := data_dir.table_dir(table.chain_id).superseded)}"):
                marker.unlink(missing_ok=True)
        elif checkpoint is not None:
            self._history.check_new_game(checkpoint)

    def conclude(self) -> bool:
        """Count the result that was offered. Return True if this table's game counts elsewhere."""
        offer = self._accepted
        assert offer is not None, "the node has stored an offered table"
        if offer.result:
            with suppress(OperatorError):  # A later result has replaced it, and awaits a click.
                self._group.results.decide(offer.result.hex()[:ID_CHARS], counts=True)
        return offer.meeting is not None or bool(offer.result)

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
            if self._stall.has_company:  # A running table has no dialog that could show it.
                self._group.notices.warn(self._failure)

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


def _preference(offer: Offer) -> tuple[bool, int, int]:
    """Prefer a table that is not stalled, then one with more computers, then a later one."""
    if offer.meeting is None:
        return True, len(offer.view.names), 0
    other = offer.meeting.other
    return other.is_live or other.is_finished, len(offer.view.names), len(other.lineage)
