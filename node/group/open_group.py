"""A node's state within a group of players, from the lobby through each table (PROTOCOL 15).

An `OpenGroup` lasts from when the node leaves the Home screen until it returns there. It owns the
roster (the devices that the player approved or removed), the queue of join requests and the links.

A `Place` is the node's current position in the group: first hosting a lobby or following an invite,
and then each table in turn. It runs the protocols of this package. Each of its steps reads the
peers' status messages (presences), answers join requests, advances the agreement on the next table,
and sends each peer this node's new status.
"""

import hmac
import logging
import math
import os
import time
from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from itertools import chain

import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.clock import monotonic_ms
from node.errors import ErrorCode, OperatorError, printable_line
from node.game.params import validate_params
from node.game.registry import validate_offered_params
from node.group.desk import (
    GUEST_SEATS_MAX,
    Approves,
    Desk,
    Request,
    Standing,
    Venue,
    verified_applicant,
)
from node.group.lobby import Lobby, Screen, Situation
from node.group.notices import Notices
from node.group.peers import STRANGER_SECONDS, Peer, Peers, Session
from node.group.presence import (
    REFUSAL_CHARS_MAX,
    Answer,
    Computer,
    Presence,
    SignedRequest,
    Terms,
)
from node.group.roster import Entry, Roster, load_roster, save_roster
from node.group.stored_tables import store_admitted, store_new_table
from node.network.address_book import AddressEntry
from node.network.invite import Invite, format_invite
from node.network.mdns import DiscoveredTable
from node.network.mesh import PAUSE_FACTOR, LocalLinkFactory
from node.network.site_link import site_link
from node.replica.genesis import NONCE_BYTES, RULES_VERSION, Join, MemberKeys, lobby_id_of
from node.replica.membership import JOIN_BYTES_MAX
from node.replica.names import normalize_name
from node.results.result_store import ResultStore
from node.runtime.events import EventDispatcher, GroupChanged
from node.storage import keystore
from node.storage.config import Config, DataDir
from node.storage.files import write_file
from node.storage.internet import NO_OPTIONS, InternetOptions, InternetSettings
from node.storage.keystore import Keys
from node.storage.store import STORE_FILE
from node.storage.table_file import Table, params_of, sign_join
from node.views.lobby import Agreement, JoinRequestView
from node.views.versions import OTHER_RULES_REFUSAL, versions_text
from node.watched import Watched
from transport.base import BROKER_PATH, Counters, LinkFault
from transport.link import NO_CHAIN

log = logging.getLogger(__name__)

STEP_SECONDS_MIN = 0.02
TICK_SECONDS = 1.0
"""The longest time between two calls of `Place.step`.

It affects only how promptly timers fire, because every change triggers a step without this wait.
"""
HANDOVER_SECONDS = 3.0
"""How long a node that has agreed on a new table waits for the other founders to store it.

The node keeps its links to them open during that time.
"""
FAREWELL_SECONDS = 1.0
"""How long a link to an unknown peer stays open if that peer has no pending join request.

The delay gives a refusal time to reach the peer.
"""
LINGER_MS = 5_000
"""How long the request of an uninvited computer stays listed after its link has closed.

Otherwise a flood of short connections would change the list faster than anyone can read it.
"""
PHONE_REQUEST_MS = 30_000
"""How long a phone's join request stays listed after it was last repeated.

A page repeats its request every second, so this leaves room for a short loss of the Wi-Fi.
"""
COPY_ADVICE = "because a BitCraps folder was copied: one of the two must start as a new player."
COPY_FOUND = f"Another computer is playing as you, {COPY_ADVICE}"


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalPlayer:
    """The player of this computer, and how they take part in a table.

    Attributes:
        config: The settings to use.
        votes: Whether the player wants their node to be a validator.
        approves: Whose join requests are approved without asking the player.
        confirms: Whether the node agrees to start a new table without asking the player.
        internet: Overrides the table's and the player's settings for internet play.
        bluetooth: Creates Bluetooth links, or is None without Bluetooth.
        json_log: Whether `node.log` is written as JSON lines.
    """

    data_dir: DataDir
    keys: Keys
    config: Config
    votes: bool = True
    approves: Approves = Approves.NOBODY
    confirms: bool = False
    internet: InternetOptions = NO_OPTIONS
    bluetooth: LocalLinkFactory | None = None
    json_log: bool = False


class OpenGroup:
    """The state that a node keeps while it plays with one group, across all of its tables.

    Attributes:
        id: The group id.
        roster: The devices that the player has approved or removed. Change it with `set_roster`.
        desk: The queue of join requests.
        peers: The links to the other computers.
        place: The lobby or table that the node is at or is joining, or None at first.
        woken: Set to make `place` process the peers' messages and the join requests again.
        copy_reports: A warning for each peer that reports another computer using this node's keys.
        copied_peers: A warning for each peer whose keys this node sees on two computers.
    """

    def __init__(
        self,
        player: LocalPlayer,
        group_id: bytes,
        results: ResultStore,
        events: EventDispatcher,
        notices: Notices,
    ) -> None:
        """Load the group's roster, which lists the devices that the player approved or removed.

        Raises `OperatorError` if the roster file is damaged.
        """
        self.player, self.id = player, group_id
        self.results, self.events, self.notices = results, events, notices
        self.identity: bytes = player.keys.identity.public_key
        self.roster = load_roster(player.data_dir.roster(group_id))
        self.desk = Desk(player.approves)
        self.peers = Peers(self._may_stay_linked, self._open_session, self.wake)
        self.place: Place | None = None
        self.woken = trio.Event()
        self.copy_reports: dict[bytes, str] = {}
        self.copied_peers: dict[bytes, str] = {}

    @property
    def internet(self) -> InternetSettings | None:
        """The internet play settings of the lobby or table where this node is, or None."""
        return None if self.place is None else self.place.internet

    @property
    def may_open_guest_port(self) -> bool:
        """False if the player refuses connections from phones or hides this computer's address."""
        return not (self.roster.declines_phones or (self.internet and self.internet.relay_only))

    def is_removed(self, identity: bytes) -> bool:
        """Return True if the local player has removed the device with this key from the group."""
        return self.roster.is_removed(identity)

    def wake(self) -> None:
        """Schedule the next `Place.step`, which handles join requests and the lobby protocol."""
        self.woken.set()

    def set_roster(self, roster: Roster) -> None:
        """Save and apply a new list of approved and removed devices. Raises `OperatorError`."""
        if roster != self.roster:
            save_roster(self.player.data_dir.roster(self.id), roster)
            self.roster = roster
            self.wake()

    @property
    def secret(self) -> bytes:
        """The secret in this node's invite. Its holder may ask to join, but needs approval."""
        return self.player.keys.invite_secret(self.id, self.roster.invite_salt)

    def is_secret(self, secret: bytes) -> bool:
        """Return True if `secret` is that of this node's current invite."""
        return hmac.compare_digest(secret, self.secret)

    def reset_invite(self) -> None:
        """Replace the secret in the invite, which invalidates earlier invites.

        Computers that the player knows can still join without one. Raises `OperatorError`.
        """
        self.set_roster(replace(self.roster, invite_salt=os.urandom(NONCE_BYTES)))
        self.events.publish(GroupChanged())

    def set_guest_seats(self, seats: int) -> None:
        """Set the number of seats that this node offers to guests, who play on their phones.

        With 0, the node declines to serve any. Guests who are already at the table keep their
        seats.

        Raises:
            OperatorError: `seats` is out of range, or the roster cannot be saved.
        """
        if not 0 <= seats <= GUEST_SEATS_MAX:
            raise OperatorError(
                f"can't offer {seats} guest seats: choose a number from 0 to {GUEST_SEATS_MAX}",
                ErrorCode.INVALID,
            )
        self.set_roster(replace(self.roster, declines_phones=int(not seats)))
        self.desk.guest_seats = seats
        self.wake()

    def let_back(self, name: str) -> None:
        """Undo the removal of the person `name`, so that they can ask for a seat again.

        Raises `OperatorError` if the player has not removed anyone of that name.
        """
        if (roster := self.roster.let_back(normalize_name(name))) == self.roster:
            raise OperatorError(f"you have not removed anyone named {name!r}", ErrorCode.NOT_FOUND)
        self.set_roster(roster)

    def _may_stay_linked(self, identity: bytes) -> bool:
        is_known = self.place is not None and self.place.knows(identity)
        return is_known or self.roster.is_removed(identity)

    def _open_session(self, identity: bytes) -> Session | None:
        if self.place is None or not self._may_stay_linked(identity):
            return None
        return self.place.open_session(identity)


class Place(ABC):
    """Base class for what a node is doing: hosting a lobby, joining one, or playing a game.

    An instance handles join requests and the agreement on the next table, and is replaced when the
    node moves to that table.

    Attributes:
        internet: The settings for internet play that are in use, or None.
        next_table: The next table, once it is stored. No other table may then become current.
        agreement: The state of the agreement on the next table, as of the last call of `step`.
        progress: A status message while unusual house rules are being validated, otherwise "".
        version_text: A notice that an invited player was refused for their version, or "".
        is_advertised: Whether nearby computers may ask to join without an invite.
        stepped: Counts the calls of `step`, so that tasks can wait for the next one.
    """

    def __init__(
        self,
        group: OpenGroup,
        chain_id: bytes,
        internet: InternetSettings | None,
        inherited: InternetSettings | None,
    ) -> None:
        """Make this lobby or table the node's current one, by storing it in `group.place`.

        `internet` holds the settings for internet play that are in use now. `inherited` holds the
        settings that will be stored with the group's next table.
        """
        self.group, self.internet = group, internet
        self.next_table: Table | None = None
        self.agreement = Agreement()
        self.progress = self.version_text = ""
        self.is_advertised = False
        self.stepped = Watched(0)
        self._chain_id, self._inherited = chain_id, inherited
        self._lobby = Lobby(group.player.keys, group.id)
        self._asking: tuple[bytes, bytes] | None = None  # A peer, and the secret of its invite.
        self._checked_params: set[bytes] = set()
        self._checking = trio.Lock()
        self._counters = Counters()  # Those of the place's link handshakes.
        self._earlier_members = _last_computers(group.results, group.id, before=chain_id)
        group.place = self
        group.desk.clear()

    # What differs between places.

    @property
    @abstractmethod
    def own(self) -> Computer:
        """The record that describes this computer to its peers."""

    @abstractmethod
    def _situation(self) -> Situation:
        """Return the lobby protocol's input: what this node now knows of itself and its peers."""

    @abstractmethod
    def _update(self, situation: Situation) -> None:
        """React to one `step` of the lobby protocol, and update what the player sees."""

    def venue(self) -> Venue | None:
        """Return the lobby or table that applicants would join, or None if nobody can join now."""
        return None

    def knows(self, identity: bytes) -> bool:
        """Return True if the player knows the computer with this identity key.

        That is a computer that the player has approved, or that was at the player's last table of
        the group, unless the player has removed it since.
        """
        return bool(self._known_name(identity))

    def _known_name(self, identity: bytes) -> str:
        """Return the name under which the player knows the computer with this identity key.

        Return "" if the key is unknown, was removed by the player, or belongs to a guest.
        """
        roster = self.group.roster
        entries = () if roster.is_removed(identity) else (*roster.entries, *self._earlier_members)
        return next((e.name for e in entries if e.identity == identity and not e.guest), "")

    def open_session(self, _identity: bytes) -> Session | None:
        """Return a session that exchanges game results with a newly linked peer, or None.

        This base class exchanges no results, and always returns None.
        """
        return None

    def _members_for(self, _newcomer: Computer) -> tuple[AddressEntry, ...]:
        """Return the members' addresses to send to an admitted computer; none without a table."""
        return ()

    @property
    def _has_met_copy(self) -> bool:
        """True if another running node has signed with this node's key, and so has a copy of it."""
        return self._counters.faults[LinkFault.COPY] > 0

    def _presence_for(self, _peer: Peer, presence: Presence) -> Presence:
        """Return this node's status message for one peer. Subclasses add fields to `presence`.

        The caller, `_address`, removes any fields that the peer is not allowed to see.
        """
        return presence

    # The invite.

    def invite(self) -> Invite:
        """Return this node's invite to the group."""
        group = self.group
        invite = Invite(group.id, group.identity, group.secret, self.own.addresses)
        return invite.with_internet(self.internet)

    @property
    def link(self) -> str:
        """The invite as text, embedded in a URL of the group's website for phones if it has one."""
        group = self.group
        return site_link(self.internet, group.identity, group.secret, format_invite(self.invite()))

    def advertisement(self, name: str, address: str) -> DiscoveredTable | None:
        """Return what nearby players see of the table `name`, or None if it admits nobody."""
        venue = self.venue()
        if venue is None or venue.me is None or venue.membership.admission_refusal():
            return None
        if not (venue.seats or venue.params.join_rule):
            return None
        invite = Invite(self.group.id, self.group.identity, b"", (address,))
        return DiscoveredTable(name, self.own.member.nickname, invite, not venue.seats)

    # Requests.

    def join_requests(self) -> tuple[JoinRequestView, ...]:
        """Return the join requests that wait for approval at this lobby or table."""
        desk, venue = self.group.desk, self.venue()
        if venue is None or venue.membership.has_ended:
            return ()
        return tuple(desk.view(venue, request) for request in desk.requests(venue))

    def decide(self, request_id: str, *, approves: bool) -> None:
        """Approve or decline one of `join_requests`, and raise `OperatorError` if it is gone."""
        group, venue = self.group, self.venue()
        requests = () if venue is None else group.desk.requests(venue)
        request = next((request for request in requests if request.id == request_id), None)
        if venue is None or request is None:
            raise OperatorError(
                "that player is no longer waiting to join: check the list of players",
                ErrorCode.NOT_FOUND,
            )
        if approves and (venue.me is None or not venue.membership.may_approve(venue.me)):
            raise OperatorError("only a player whose computer votes can let someone in")
        if approves:
            group.set_roster(group.roster.approve([Entry.of(request.applicant)]))
        group.desk.decide(request, approves=approves)
        self.step()

    def receive_phone(
        self, envelope: bytes, source: str, secret: bytes, *, withdraws: bool
    ) -> Request | str | None:
        """Handle a phone's new or repeated join request, from the IP address `source`.

        The phone counts as invited if `secret` matches this node's current invite. If `withdraws`
        is True, the phone cancels its request instead.

        Returns:
            The request if it awaits approval, the reason if it is refused, and otherwise None.
        """
        group, venue = self.group, self.venue()
        assert venue is not None, "the caller has checked for which table the request is signed"
        if len(envelope) > JOIN_BYTES_MAX:
            return f"the join request has {len(envelope)} bytes; the limit is {JOIN_BYTES_MAX}"
        applicant = verified_applicant(envelope, venue.chain_id)
        if isinstance(applicant, str):
            return applicant
        if not applicant.guest:
            return "only a phone can ask here: a computer joins with the table's link"
        group.wake()
        if withdraws:
            group.desk.withdraw(applicant.identity)
            return None
        signed = SignedRequest(envelope, int(group.is_secret(secret)))
        answer = group.desk.receive(venue, signed, source, monotonic_ms(), PHONE_REQUEST_MS)
        if answer is None or answer.refusal:
            return None if answer is None else answer.refusal
        return next(request for request in group.desk.waiting if request.envelope == envelope)

    def _answer(self, peer: Peer, venue: Venue | None) -> Answer | None:
        """Return the answer to a peer's join request, or None if no request needs an answer.

        A peer that is already a member of this node's table gets no answer, because it only
        forwards the requests of others.
        """
        presence = peer.presence
        if venue is None or peer.is_member or presence is None or not presence.requests:
            peer.refusal = ""
            return None
        if not peer.refusal:
            answer = self._receive_computer(peer, presence, venue)
            if not answer.refusal:
                return answer
            log.info("newcomer refused peer=%s reason=%s", peer.link.remote, answer.refusal)
            peer.refusal = answer.refusal[:REFUSAL_CHARS_MAX]
        return Answer(refusal=peer.refusal)

    def _receive_computer(self, peer: Peer, presence: Presence, venue: Venue) -> Answer:
        group, link, sender = self.group, peer.link, presence.sender.member
        envelope, is_invited = presence.requests[0].envelope, self._may_watch(peer)
        if is_invited and link.peer_version != keystore.VERSION:
            own_name = self.own.member.nickname
            self.version_text = versions_text(
                {sender.nickname: link.peer_version, own_name: keystore.VERSION}
            )
        if link.peer_version[0] != RULES_VERSION:
            return Answer(refusal=OTHER_RULES_REFUSAL)
        is_nearby = self.is_advertised and not presence.secret and link.path.name != BROKER_PATH
        if not (is_invited or is_nearby or group.roster.is_removed(link.peer)):
            return Answer(refusal="this link is no longer valid: ask for the new one")
        if not _is_own_request(envelope, presence.sender, venue.chain_id):
            return Answer(refusal="the join request is not that of this computer")
        signed, source = SignedRequest(envelope, int(is_invited)), link.remote.rpartition(":")[0]
        answer = group.desk.receive(venue, signed, source, monotonic_ms(), LINGER_MS)
        if answer is not None:
            return answer
        members = self._members_for(presence.sender)
        return Answer(members=members) if members else Answer(refusal="this key has a phone's seat")

    def _may_watch(self, peer: Peer) -> bool:
        """Return True if a peer may receive this node's status.

        The peer must be a member of the table, be known to the player, or hold a valid invite.
        """
        if peer.is_member or self.knows(peer.link.peer):
            return True
        has_invite = peer.presence is not None and self.group.is_secret(peer.presence.secret)
        return has_invite and not self.group.roster.is_removed(peer.link.peer)

    # Asking for a seat at a peer's table.

    async def _ask(self) -> None:
        """Ask a peer to admit this node to its table, and wait for the answer.

        `_asking` identifies the peer. The wait ends when this node has received the table, or when
        `_asking` is changed.

        Raises:
            OperatorError: The peer refuses, or sends an invalid table.
        """
        asking = self._asking
        assert asking is not None, "the caller has chosen the peer"
        try:
            self.group.wake()
            while self.next_table is None and self._asking is asking:
                changed, heard = self.stepped.changed, self.group.peers.heard().get(asking[0])
                for answer in heard[1].answer if heard else ():
                    assert heard is not None, "it has an answer"
                    if answer.refusal:
                        name = heard[1].sender.member.nickname
                        refusal = printable_line(answer.refusal)
                        raise OperatorError(f"{name}'s computer refused: {refusal}")
                    if answer.members:
                        await self._take_seat(heard[1], answer.members)
                await changed.wait()
        finally:
            if self._asking is asking:
                self._asking = None
            self.group.wake()

    async def _take_seat(self, presence: Presence, members: Sequence[AddressEntry]) -> None:
        """Move to the table in `presence`, the status message of a peer that admitted this node.

        The table is first verified, and stored together with the addresses of its `members`.
        """
        for signed in presence.table:
            table = Table(signed.descriptor, signed.accepts, signed.addresses)
            if problem := table.validate():
                raise OperatorError(f"the other computer sent an invalid table: {problem}")
            if table.descriptor.group != self.group.id:
                raise OperatorError("the other computer sent a table of another group")
            data_dir = self.group.player.data_dir
            if self.next_table is None and self._has_run(table.chain_id):
                raise OperatorError("the other computer sent a table that you have left")
            await self._check_params(table.descriptor.params)
            if problem := validate_params(params_of(table), len(table.descriptor.members)):
                raise OperatorError(f"cannot play with these rules: {problem}")
            is_wanted = self._asking is not None and self._asking[0] == presence.sender.identity
            if self.next_table is None and is_wanted:
                store_admitted(data_dir, table, members, self.own, internet=self._inherited)
                self._move_to(table)

    def _has_run(self, chain_id: bytes) -> bool:
        """Return True if this node has run the table `chain_id` before, and so has its database.

        The table file would not prove that, because a crash can leave a table file without a
        database.
        """
        return (self.group.player.data_dir.table_dir(chain_id).root / STORE_FILE).exists()

    # The lobby protocol.

    async def press(
        self,
        shown: str,
        terms: Terms | None = None,
        *,
        without: Collection[str] = (),
        is_proposal: bool = False,
    ) -> None:
        """Record that the player agrees to start the table that the lobby showed them.

        Args:
            shown: The id of the lobby `Screen` that the player saw, or "" for the current one.
            terms: The table's name and rules. The default is the terms on that screen.
            without: The names of the computers to leave out.
            is_proposal: True if the player chose the terms, False if they agree to an offer.

        Raises:
            OperatorError: The screen is outdated, a name is not in it, or the rules are unsound.
        """
        self.step()
        screen = self._screen(shown)
        if (terms := terms or screen.terms) is None:
            raise OperatorError("that offer has changed: look at the table and decide again")
        left_out = [self._lobby.others_named(screen, normalize_name(name)) for name in without]
        if not all(left_out):
            raise OperatorError(
                f"no other computer here is named {' or '.join(without)}", ErrorCode.NOT_FOUND
            )
        await self._check_params(terms.params)
        self._press(screen, terms, [*chain(*left_out)], is_proposal=is_proposal)
        self.step()

    def _press(
        self, screen: Screen, terms: Terms, without: Sequence[bytes] = (), *, is_proposal: bool
    ) -> None:
        nonce = os.urandom(NONCE_BYTES)
        self._lobby.press(screen, terms, nonce, without=without, is_proposal=is_proposal)
        self.group.wake()

    def cancel(self) -> None:
        """Withdraw the player's agreement to start a table."""
        self._lobby.cancel()
        self.step()

    def _screen(self, shown: str = "") -> Screen:
        if (screen := self._lobby.screen(shown)) is None:
            raise OperatorError("the list of players has changed: look at it and decide again")
        return screen

    async def _check_params(self, params: bytes) -> None:
        """Raise `OperatorError` if this node must reject the encoded game parameters `params`.

        They are rejected if they are invalid, or if a bet's house edge is out of bounds (see
        `validate_offered_params`). The check runs in a worker thread, because it can take seconds.
        """

        def show(text: str) -> None:
            self.progress = text
            self.step()

        async with self._checking:
            if params not in self._checked_params:
                if problem := await trio.to_thread.run_sync(
                    validate_offered_params,
                    params,
                    lambda text: trio.from_thread.run_sync(show, text),
                ):
                    raise OperatorError(f"cannot play with these rules: {problem}")
                self._checked_params.add(params)

    def _move_to(self, table: Table) -> None:
        log.info("moving to another table id=%s", table.chain_id.hex())
        self.next_table = table
        self.group.wake()

    # Steps.

    async def run(self) -> Table:
        """Call `step` until this node has stored the group's next table, and return that table.

        Before returning, wait up to `HANDOVER_SECONDS` for the other computers that start the table
        to store it too.

        Raises:
            OperatorError: The group's list of known devices, or the table, cannot be stored.
        """
        while self.next_table is None:
            await self._step_and_wait()
        with trio.move_on_after(HANDOVER_SECONDS):
            while self._lobby.click is not None and self._is_awaited(self.next_table):
                await self._step_and_wait()
        return self.next_table

    def _is_awaited(self, table: Table) -> bool:
        """Return True if a connected founding member of `table` does not yet report being at it."""
        return any(
            table.slot_of(identity) is not None and presence.chain_id != table.chain_id
            for identity, (_, presence) in self.group.peers.heard().items()
        )

    async def _step_and_wait(self) -> None:
        woken = self.group.woken = trio.Event()
        started = time.thread_time()
        self.step()
        await trio.sleep(max(STEP_SECONDS_MIN, PAUSE_FACTOR * (time.thread_time() - started)))
        with trio.move_on_after(TICK_SECONDS):
            await woken.wait()

    def step(self) -> None:
        """Answer join requests, advance the lobby protocol, and update the status for each peer."""
        group, now_ms = self.group, monotonic_ms()
        venue = self.venue() if self.next_table is None else None
        answers = {peer: self._answer(peer, venue) for peer in group.peers}
        if venue is not None:
            self._tidy_desk(venue, answers, now_ms)
        if self.next_table is None:
            situation = self._situation()
            if (table := self._lobby.step(situation, now_ms)) is not None:
                group.set_roster(self._lobby.roster_after(table, group.roster))
                store_new_table(group.player.data_dir, table, internet=self._inherited)
                if table.descriptor.continues:
                    marker = group.player.data_dir.table_dir(self._chain_id).superseded
                    write_file(marker, f"{table.chain_id.hex()}\n".encode(), replace=True)
                self._move_to(table)
            else:
                self.agreement = self._lobby.view(situation, now_ms)
                self._update(situation)
        presence, copied = self._presence(), group.peers.check_copies()
        for peer, answer in answers.items():
            addressed = self._address(presence, peer, answer)
            peer.outgoing.set(replace(addressed, sees_copy=int(peer.link.peer in copied)))
        self._warn_of_copies(copied)
        self.stepped.set(self.stepped.value + 1)

    def _warn_of_copies(self, copied: Collection[bytes]) -> None:
        """Warn the player if two computers share the player's own keys, or those of a peer.

        `copied` holds the identity keys of the peers that this node has seen on two computers. A
        peer may also report that this player's keys were copied. That cannot be checked, so it only
        causes a warning that names the reporting peer.

        Warnings remain while a link is down, because two computers with the same keys keep
        displacing each other's links. An unknown peer in `copied` is reported only if it has an
        invite and is waiting to join, because any stranger could otherwise claim a player's name.
        """
        group, notices = self.group, self.group.notices
        group.copied_peers = {k: text for k, text in group.copied_peers.items() if k in copied}
        invited = {r.applicant.identity for r in group.desk.waiting if r.is_invited}
        for identity, presence in group.peers.presences().items():
            name = self._known_name(identity) or presence.sender.member.nickname
            is_trusted = self.knows(identity) or identity in (self._asking or ())[:1]
            if presence.sees_copy and is_trusted:
                report = f"{name}'s computer sees two computers playing as you, {COPY_ADVICE}"
                group.copy_reports[identity] = report
            else:
                group.copy_reports.pop(identity, None)
            if identity in copied and (identity in invited or self.knows(identity)):
                text = f"Two computers are playing as {name}, {COPY_ADVICE}"
                group.copied_peers.setdefault(identity, text)
        notices.warn_about("copied peer", next(iter(group.copied_peers.values()), ""))
        report = next(iter(group.copy_reports.values()), "")
        notices.warn_of_copy(COPY_FOUND if self._has_met_copy else report)

    def _tidy_desk(self, venue: Venue, answers: dict[Peer, Answer | None], now_ms: int) -> None:
        """Drop the join requests of applicants who have left, and add automatic approvals.

        Applicants that the setting `Desk.approves` admits without asking are added to the roster,
        the player's list of approved devices.
        """
        group, desk = self.group, self.group.desk
        asking = {peer.link.peer for peer, answer in answers.items() if answer is not None}
        for request in desk.waiting:
            has_gone = not (request.applicant.guest or request.applicant.identity in asking)
            if has_gone and request.standing(group.roster) != Standing.UNINVITED:
                desk.withdraw(request.applicant.identity)
        desk.expire(venue, now_ms)
        group.set_roster(group.roster.approve(desk.unattended(venue)))

    def _presence(self) -> Presence:
        """Return this node's status message, which `_address` then tailors to each recipient."""
        click, table = self._lobby.click, self.next_table
        removed = self.group.roster.removed_ids
        if table is not None:
            return Presence(self.own, table.chain_id, (table.record,), removed=removed)
        consent = () if click is None else (click.consent,)
        return Presence(self.own, self._chain_id, removed=removed, consent=consent)

    def _address(self, presence: Presence, peer: Peer, answer: Answer | None) -> Presence:
        """Return this node's status message `presence`, reduced to the parts that `peer` may see.

        If this node is asking the peer for a seat, its join request is added. `answer`, the reply
        to the peer's own join request, is added too. If the peer is a stranger and no join request
        is in progress, this also sets a deadline for closing the link.
        """
        identity, secret = self._asking or (b"", b"")
        is_asked = identity == peer.link.peer and not peer.is_member
        if self.next_table is None:
            presence = self._presence_for(peer, presence)
        if not (self.knows(peer.link.peer) or (answer and answer.members)):
            presence = replace(presence, table=())  # It has the addresses of the founders.
            if not (is_asked or self._may_watch(peer)):
                removed = tuple({key_id(peer.link.peer)}.intersection(presence.removed))
                presence = Presence(replace(self.own, addresses=()), removed=removed)
        if is_asked:
            chain_id = peer.link.peer_chain_id
            signed_for = lobby_id_of(self.group.id) if chain_id == NO_CHAIN else chain_id
            envelope = sign_join(self.group.player.keys, signed_for, Join(self.own.member))
            presence = replace(presence, requests=(SignedRequest(envelope),), secret=secret)
        if is_asked or self.group.peers.knows(peer.link.peer) or (answer and not answer.refusal):
            peer.scope.deadline = math.inf
        elif self.next_table is None:
            seconds = STRANGER_SECONDS if peer.presence is None else FAREWELL_SECONDS
            peer.scope.deadline = min(peer.scope.deadline, trio.current_time() + seconds)
        return presence if answer is None else replace(presence, answer=(answer,))


def _is_own_request(envelope: bytes, sender: Computer, chain_id: bytes) -> bool:
    """Return True if the join request in `envelope` asks to seat the computer that sent it.

    Return False if it is for a phone, or has other keys or another name than `sender`. An invalid
    request also gives True, so that it reaches `Desk.receive`, which refuses it with the reason.
    """
    applicant = verified_applicant(envelope, chain_id)
    if isinstance(applicant, str):
        return True  # The desk says what is wrong with it.
    keys = applicant.identity, applicant.consensus_key, applicant.dealing_key
    return not applicant.guest and MemberKeys(*keys, applicant.nickname) == sender.member


def _last_computers(results: ResultStore, group: bytes, *, before: bytes) -> list[Entry]:
    """Return the computers at the player's last table of a group, other than the table `before`."""
    tables = (result.summary.chain_id for result in reversed(results.results(group)))
    last = next(filter(None, (results.own(table) for table in tables if table != before)), None)
    players = () if last is None else last.summary.players
    return [Entry(p.identity, p.name) for p in players if not (p.guest or p.removed)]
