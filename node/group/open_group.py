"""A node's state within a group of players, from the lobby through each table (PROTOCOL 15).

An `OpenGroup` lasts from when the node leaves the Home screen until it returns there. It owns the
roster (the devices that the player approved or removed), the queue of join requests and the links.

A `Place` is the node's current position in the group: first hosting a lobby or following an invite,
and then each table in turn. It runs the protocols of this package. Each of its steps reads the
peers' status messages (presences), answers join requests, advances the agreement on the next table,
and sends each peer this node's new status.
"""

import logging
import math
import os
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import chain

import msgspec
import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id, verify
from node.clock import monotonic_ms, wall_clock_ms
from node.errors import ErrorCode, OperatorError
from node.game.registry import validate_params
from node.group.addresses import SEATS_PER_ADDRESS, load_addresses
from node.group.auto_start import AutoStart, Occasion
from node.group.cluster import Cluster
from node.group.copy_warnings import CopyWarnings
from node.group.credentials import Codes
from node.group.desk import Approves, Desk, Venue
from node.group.downloads import Downloads
from node.group.lobby import Lobby, Screen, Situation
from node.group.notices import Notices
from node.group.peers import STRANGER_SECONDS, Peer, Peers, Session
from node.group.presence import (
    AddressRule,
    Answer,
    ClusterStatus,
    Computer,
    Presence,
    SignedRequest,
    Terms,
)
from node.group.reception import Reception
from node.group.roster import NOTED_MAX, Entry, Roster, load_roster, save_roster
from node.group.rules_check import RulesCheck
from node.group.seat_request import SeatRequest
from node.group.stored_tables import store_admitted, store_new_table
from node.group.unattended import Unattended
from node.network.adapter import Adapter
from node.network.address_book import FOUNDING_MS, AddressEntry, load_address_book
from node.network.interfaces import is_address_group
from node.network.invite import Invite, format_invite
from node.network.mdns import DiscoveredTable
from node.network.mesh import PAUSE_FACTOR, LocalLinkFactory
from node.network.site_link import site_link
from node.proofs.certified_state import FalseStateError
from node.proofs.checkpoint import Checkpoint, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.genesis import NONCE_BYTES, Join, lobby_id_of
from node.replica.names import TABLE_MARK, normalize_name
from node.results.result_store import ResultStore
from node.runtime.events import EventDispatcher, GroupChanged
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import Config, DataDir
from node.storage.internet import (
    NO_OPTIONS,
    InternetOptions,
    InternetSettings,
    built_in_site,
    write_internet,
)
from node.storage.keystore import Keys
from node.storage.table_file import Table, params_of, sign_join
from node.texts import Text
from node.views.lobby import AddressState, Agreement, PhoneStart
from node.watched import Watched
from transport.base import Counters, LinkFault
from transport.link import NO_CHAIN
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

STEP_SECONDS_MIN = 0.02
HANDOVER_SECONDS = 3.0
"""How long a node that has agreed on a new table waits for the other founders to store it.

The node keeps its links to them open during that time.
"""
FAREWELL_SECONDS = 1.0
"""How long a link to an unknown peer stays open if that peer has no pending join request.

The delay gives a refusal time to reach the peer.
"""


class LocalPlayer(msgspec.Struct, frozen=True, kw_only=True):
    """The player of this computer, and how they take part in a table.

    Attributes:
        config: The settings to use.
        votes: Whether the player wants their node to be a validator.
        approves: Whose join requests are approved without asking the player.
        seats_per_address: How many new phones one address gets without a click, or 0 for any.
        confirms: Whether the node agrees to start a new table without asking the player.
        internet: Overrides the table's and the player's settings for internet play.
        adapter: The Bluetooth adapter, or None if the player does not want Bluetooth.
        json_log: Whether `node.log` is written as JSON lines.
        log_level: The lowest level in `node.log`, as a constant of `logging`.
        public_url: Overrides the group's stored public address, unless it is "".
        unattended: The settings of an unattended server, or None if the node has an owner.
    """

    data_dir: DataDir
    keys: Keys
    config: Config
    votes: bool = True
    approves: Approves = Approves.NOBODY
    seats_per_address: int = SEATS_PER_ADDRESS
    confirms: bool = False
    internet: InternetOptions = NO_OPTIONS
    adapter: Adapter | None = None
    json_log: bool = False
    log_level: int = logging.INFO
    public_url: str = ""
    unattended: Unattended | None = None

    @property
    def bluetooth(self) -> LocalLinkFactory | None:
        """Creates Bluetooth links, or is None without Bluetooth."""
        return None if self.adapter is None else self.adapter.links(self.keys)


class OpenGroup:
    """The state that a node keeps while it plays with one group, across all of its tables.

    Attributes:
        id: The group id.
        roster: The devices that the player has approved or removed. Change it with `set_roster`.
        desk: The queue of join requests.
        serves_phones: Whether phones can join through this node. See `serve_phones`.
        connected_phones: Returns the identity keys of the phones that have a live socket here.
        phones_may_start: Whether the player lets phones start a game. See `let_phones_start`.
        peers: The links to the other computers.
        place: The lobby or table that the node is at or is joining, or None at first.
        copy_warnings: The warnings that two computers have the same keys.
        cluster: What this node shares with its operator's other nodes, or None.
        quorum_lost_ms: Since when, on the monotonic clock, a node of a cluster has lacked a quorum.
            It is None while it has one, and minus infinity until its first.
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

        Raises `OperatorError` if the file of the roster or of the addresses is damaged, or if a
        change of the public address cannot be stored.
        """
        self.player, self.id = player, group_id
        self.results, self.events, self.notices = results, events, notices
        self.identity: bytes = player.keys.identity.public_key
        self.roster = load_roster(player.data_dir.roster(group_id))
        addresses = load_addresses(player.data_dir.addresses(group_id), player.seats_per_address)
        self.desk = Desk(player.approves, addresses, is_unattended=player.unattended is not None)
        self.serves_phones = False
        self.connected_phones: Callable[[], Collection[bytes]] = tuple
        self.phones_may_start = load_app_settings(player.data_dir).phones_may_start
        self.peers = Peers(self._may_stay_linked, self._open_session, self.wake)
        self.place: Place | None = None
        self._place_secret = b""  # The `phone_secret` at the start of `place`, if it is known.
        self._woken = trio.Event()
        self.copy_warnings = CopyWarnings(self.peers, self.desk, notices)
        url = player.public_url or self.roster.public_url
        self.cluster: Cluster | None = None
        self.quorum_lost_ms: float | None = None
        self.set_roster(self.roster.serve_at(url, os.urandom(NONCE_BYTES)))
        if player.unattended is not None and player.unattended.cluster_secret:
            self._enter_cluster(player.unattended)

    def _enter_cluster(self, settings: Unattended) -> None:
        path = self.player.data_dir.cluster(self.id)
        cluster = Cluster(settings.cluster_secret, self.id, self.public_url, path)
        if settings.terms is not None:
            cluster.set_host_choices(self.phone_secret, settings.terms, wall_clock_ms())
        self.cluster, self.quorum_lost_ms = cluster, -math.inf
        self._apply_decisions(cluster)

    def enrolls(self, presence: Presence | None) -> bool:
        """Return True if a presence is that of a node of this node's cluster."""
        if self.cluster is None or presence is None:
            return False
        return self.cluster.enrolls(presence) and not self.is_removed(presence.sender.identity)

    def hear_cluster(self) -> None:
        """Apply what the operator has decided at other nodes. Raises `OperatorError`."""
        enrolled = filter(self.enrolls, self.peers.presences().values())
        heard = (
            d for presence in enrolled for status in presence.cluster for d in status.decisions
        )
        if self.cluster is not None and self.cluster.merge(heard):
            self._apply_decisions(self.cluster)

    def _apply_decisions(self, cluster: Cluster) -> None:
        for rule in cluster.choices(AddressRule):
            self.desk.addresses.set_state(rule.address, rule.state)
        roster = cluster.with_removals(self.roster, self.identity)
        if cluster.code not in {b"", roster.public_salt, self._own_phone_secret}:
            roster = roster.reset_links(cluster.code)  # The invite admits phones too.
        self._set_links(roster)

    def note_quorum(self, *, has_quorum: bool) -> None:
        """Update `quorum_lost_ms`."""
        if has_quorum:
            self.quorum_lost_ms = None
        elif self.cluster is not None and self.quorum_lost_ms is None:
            self.quorum_lost_ms = monotonic_ms()

    def enter(self, place: "Place") -> None:
        """Make `place` the node's current one, and drop the join requests for the previous one.

        An unattended server frees what the phones hold that have left since the last game. After a
        reset of its link, it frees what all of them hold. It also does after a restart, because it
        does not know which link the phones of a resumed game have.
        """
        guests = {guest.identity for guest in self.place.phones()} if self.place else set[bytes]()
        is_resumed = self.place is None and place.has_table
        if self.player.unattended and not is_resumed:
            staying = self.connected_phones() if self._place_secret == self.phone_secret else ()
            guests.intersection_update(staying)
            self.desk.addresses.release(staying)
        self.place, self._place_secret = place, b"" if is_resumed else self.phone_secret
        self.desk.clear(self.roster, guests, monotonic_ms())

    @property
    def internet(self) -> InternetSettings | None:
        """The internet play settings of the lobby or table where this node is, or None."""
        return None if self.place is None else self.place.internet

    @property
    def is_hidden(self) -> bool:
        """True if the player hides this computer's IP address."""
        return bool(self.internet and self.internet.relay_only)

    @property
    def may_open_guest_port(self) -> bool:
        """False if the player refuses connections from phones or hides this computer's address."""
        return not (self.roster.declines_phones or self.is_hidden)

    def is_removed(self, identity: bytes) -> bool:
        """Return True if the local player has removed the device with this key from the group."""
        return self.roster.is_removed(identity)

    def wake(self) -> None:
        """Schedule the next `Place.step`, which handles join requests and the lobby protocol."""
        self._woken.set()

    def next_wake(self) -> trio.Event:
        """Return an event that the next `wake` sets, in place of the one returned before."""
        self._woken = trio.Event()
        return self._woken

    def set_roster(self, roster: Roster) -> None:
        """Save and apply a new list of approved and removed devices. Raises `OperatorError`."""
        if roster != self.roster:
            if self.cluster is not None:  # After a crash, the roster follows from the decisions.
                self.cluster.decide(self.cluster.changes(self.roster, roster), wall_clock_ms())
            save_roster(self.player.data_dir.roster(self.id), roster)
            self.roster = roster
            self.wake()

    def decide_address(self, address: str, state: AddressState) -> None:
        """Set what the phones of an address get, at all nodes of a cluster."""
        if self.cluster is not None:
            self.cluster.decide([AddressRule(address, state)], wall_clock_ms())
        self.desk.addresses.set_state(address, state)

    def save_addresses(self) -> None:
        """Store the desk's addresses if they have changed. Raises `OperatorError`."""
        self.desk.addresses.save(self.player.data_dir.addresses(self.id))

    @property
    def secret(self) -> bytes:
        """The secret in this node's invite (PROTOCOL 15.2)."""
        return self.player.keys.invite_secret(self.id, self.roster.invite_salt)

    @property
    def phone_secret(self) -> bytes:
        """The secret in the QR code.

        A public address has its own, which invites no computer and outlasts a removal.
        """
        if not self.public_url:
            return self.secret
        if self.cluster is not None and self.cluster.code:
            return self.cluster.code
        return self._own_phone_secret

    @property
    def _own_phone_secret(self) -> bytes:
        return self.player.keys.invite_secret(self.id, b"public" + self.roster.public_salt)

    @property
    def remote_link(self) -> str:
        """The link with which phones reach this node through a relay, or "" without a site."""
        return site_link(self.internet, self.identity, self.secret)

    def codes(self) -> Codes:
        """Return the secrets that the desk accepts now."""
        return Codes(self.secret, self.phone_secret)

    @property
    def public_url(self) -> str:
        """The https address at which a proxy serves this node's phones, or ""."""
        return self.roster.served_url

    def set_public_url(self, url: str) -> None:
        """Store and use a public address, or none if `url` is "". Raises `OperatorError`."""
        if self.cluster is not None:
            raise OperatorError(
                "all nodes of a cluster have one address", hint="change --public-url at each"
            )
        entered = replace(self.roster, public_url=url)
        self._set_links(entered.serve_at(url, os.urandom(NONCE_BYTES)))

    def reset_links(self) -> None:
        """Replace the invite and the public link. Raises `OperatorError`."""
        self._set_links(self.roster.reset_links(os.urandom(NONCE_BYTES)))

    def _set_links(self, roster: Roster) -> None:
        """Store an address and its salts in one write, so that a crash cannot separate them."""
        ends_public_code = self.public_url and roster.public_salt != self.roster.public_salt
        self.set_roster(roster)
        if ends_public_code and self.place and (venue := self.place.venue()):
            self.desk.retire_code(venue)  # From outside, an uninvited phone cannot see its lobby.
        self.events.publish(GroupChanged())

    def reset_invite(self) -> None:
        """Replace the secret in the invite, which invalidates earlier invites.

        Computers that the player knows can still join without one. Raises `OperatorError`.
        """
        self.set_roster(replace(self.roster, invite_salt=os.urandom(NONCE_BYTES)))
        self.events.publish(GroupChanged())

    def note_removals(self, removals: Mapping[bytes, bool]) -> None:
        """Reset the invite if a phone's removal is new to this node. Raises `OperatorError`.

        `removals` maps the 8-byte id of each removal to whether it may be that of a phone.
        """
        if new := removals.keys() - self.roster.noted_removals:
            if any(removals[removal] for removal in new):
                self.reset_invite()
                self.desk.end_invites()
            earlier = (old for old in self.roster.noted_removals if old not in removals)
            noted = (*earlier, *sorted(removals))[-NOTED_MAX:]
            self.set_roster(replace(self.roster, noted_removals=noted))

    def serve_phones(self, *, serves: bool) -> None:
        """Offer or decline to serve this group's phones. Raises `OperatorError`."""
        self.allow_phones(allows=serves)
        self.serves_phones = serves
        self.wake()

    def allow_phones(self, *, allows: bool) -> None:
        """Choose whether the guest server may open by itself. Raises `OperatorError`."""
        self.set_roster(replace(self.roster, declines_phones=int(not allows)))
        self.serves_phones &= allows
        self.events.publish(GroupChanged())

    def let_phones_start(self, *, allows: bool) -> None:
        """Store whether phones may start a game at this computer. Raises `OperatorError`."""
        update_app_settings(self.player.data_dir, phones_may_start=allows)
        self.phones_may_start = allows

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
        reception: Receives the join requests.
        stepped: Counts the calls of `step`, so that tasks can wait for the next one.
    """

    def __init__(
        self,
        group: OpenGroup,
        chain_id: bytes,
        internet: InternetSettings | None,
        inherited: InternetSettings | None,
        *,
        own: Computer,
        checked_params: Collection[bytes] = (),
    ) -> None:
        """Make this lobby or table the node's current one.

        `internet` holds the settings for internet play that are in use now. `inherited` holds the
        settings that will be stored with the group's next table. `checked_params` holds encoded
        game parameters that are known to be sound.
        """
        self.group = group
        self.internet = internet
        self._own = own
        self.next_table: Table | None = None
        self.agreement = Agreement()
        self.reception = Reception(
            group.desk, own.member.nickname, venue=self.venue, is_invited=self._may_watch,
            codes=group.codes, introduce=self._introduce, wake=group.wake,
        )  # fmt: skip
        self.stepped = Watched(0)
        self._chain_id, self._inherited = chain_id, inherited
        self._lobby = Lobby(group.player.keys, group.id, lambda: group.results.people(group.id))
        self._seat_request = SeatRequest(
            group.peers,
            self.stepped,
            group.wake,
            self._take_seat,
            lambda: self.next_table is not None,
        )
        self._auto_start: AutoStart | None = None
        self._downloads = Downloads()
        self._rules_check = RulesCheck(checked_params, self.step)
        self._counters = Counters()  # Those of the place's link handshakes.
        self._earlier_members = _last_members(group.results, group.id, before=chain_id)
        players = (p for result in group.results.results(group.id) for p in result.summary.players)
        group.desk.set_history(
            last_phones=(entry.identity for entry in self._earlier_members if entry.guest),
            revoked=(player.identity for player in players if player.removed),
        )
        group.enter(self)

    # What differs between places.

    @property
    def own(self) -> Computer:
        """The record that describes this computer to its peers."""
        return self._own

    @property
    def has_table(self) -> bool:
        """False in a lobby, and while the node follows an invite."""
        return self._chain_id != NO_CHAIN

    @abstractmethod
    def _observe(self) -> None:
        """React to what has changed since the last `step`, before `_situation` is read."""

    @abstractmethod
    def _situation(self) -> Situation:
        """Return the lobby protocol's input: what this node now knows of itself and its peers."""

    @abstractmethod
    def _update(self, situation: Situation) -> None:
        """React to one `step` of the lobby protocol, and update what the player sees."""

    def venue(self) -> Venue | None:
        """Return the lobby or table that applicants would join, or None if nobody can join now."""
        return None

    def phones(self) -> tuple[Entry, ...]:
        """Return the phones at this table that the player has neither removed nor blocked."""
        return ()

    async def _open_hall(self) -> None:
        """Give the player's approval to making this lobby or table a hall."""
        raise OperatorError(Text("only_host_opens_hall"))

    def knows(self, identity: bytes) -> bool:
        """Return True if the player knows the computer with this identity key.

        That is a computer that the player has approved, or that was at the last table that the
        player shared with another computer, unless the player has removed it since.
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

    def _introduce(self, _newcomer: Computer) -> tuple[AddressEntry, ...]:
        """Connect to an admitted computer. Return the members' addresses; none without a table."""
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

    def set_site(self, site: str) -> None:
        """Make the invite lead to `site`, a valid address or "", here and at later tables.

        Raises:
            OperatorError: Internet play is off, an option fixes the site, or writing fails.
        """
        player = self.group.player
        if self.internet is None or self.next_table is not None:
            raise OperatorError(Text("site_needs_internet"))
        if player.internet.over(player.config.internet).site:
            raise OperatorError(
                "change your site where you set it: in bitcraps.toml or on the command line"
            )
        internet = replace(self.internet, site=site or built_in_site())
        if self.has_table:
            write_internet(player.data_dir.table_dir(self._chain_id).internet, internet)
        self.internet = self._inherited = internet
        self.group.serves_phones |= bool(internet.site) and not self.group.roster.declines_phones
        self.step()
        self.group.events.publish(GroupChanged())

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

    def decide(self, request_id: str, *, approves: bool) -> None:
        """Approve or decline a join request, and raise `OperatorError` if it is gone."""
        group, venue = self.group, self.venue()
        requests = () if venue is None else group.desk.requests(venue)
        request = next((request for request in requests if request.id == request_id), None)
        if venue is None or request is None:
            raise OperatorError(Text("no_longer_waiting"), ErrorCode.NOT_FOUND)
        if approves and not venue.may_approve:
            raise OperatorError(Text("only_voters_admit"))
        if approves:
            group.set_roster(group.roster.approve([Entry.of(request.applicant)]))
        is_vouched_for = request.applicant.replaces or venue.claims_owner(request.applicant)
        if approves and (is_vouched_for or not request.applicant.guest):
            self._recognize([Entry.of(request.applicant)], self._chain_id)
        if venue.seats and not approves and request.applicant.guest and request.is_invited:
            self._end_invite(venue)  # This removes a phone from the lobby.
        group.desk.decide(request, approves=approves)
        self.step()

    def _end_invite(self, venue: Venue) -> None:
        """Replace the invite. Those who are in a lobby stay invited."""
        self.group.desk.retire_code(venue)
        self.group.reset_invite()

    async def decide_hall(self, *, approves: bool) -> None:
        """Approve or decline letting a whole hall in. Raises `OperatorError`."""
        if approves:
            await self._open_hall()
        self.group.desk.declines_hall = not approves
        self.step()

    def decide_address(self, address: str, state: AddressState) -> None:
        """Set what the phones of an address get. Raises `OperatorError` if it is unknown.

        Blocking it also replaces the invite, which those phones could use from another address.
        """
        group, shown = self.group, (view.address for view in self.reception.addresses())
        may_be_elsewhere = group.cluster and (is_address_group(address) or address in shown)
        if not (may_be_elsewhere or group.desk.addresses.knows(address)):
            raise OperatorError(f"no phone has joined from {address!r}", ErrorCode.NOT_FOUND)
        group.decide_address(address, state)
        if state == "blocked" and (venue := self.venue()) is not None:
            self._end_invite(venue)
        self.step()

    def _recognize(self, devices: Sequence[Entry], table: bytes = b"") -> None:
        pairs = [(device.identity, device.name) for device in devices]
        self.group.results.recognize(self.group.id, pairs, wall_clock_ms(), table)

    def _may_watch(self, peer: Peer) -> bool:
        """Return True if a peer may receive this node's status.

        The peer must be a member of the table, be known to the player, or hold a valid invite.
        An unattended server tells only the nodes of its cluster.
        """
        group, identity = self.group, peer.link.peer
        if group.player.unattended is not None:
            return group.enrolls(peer.presence)
        if peer.is_member or self.knows(identity):
            return True
        secret = b"" if peer.presence is None else peer.presence.secret
        return group.desk.invites_computer(group.roster, group.codes(), identity, secret)

    # Asking for a seat at a peer's table.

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
            await self._rules_check.require_sound(table.descriptor.params)
            if problem := validate_params(params_of(table), len(table.descriptor.members)):
                raise OperatorError(f"cannot play with these rules: {problem}")
            if self._seat_request.inviter != presence.sender.identity or self.next_table:
                return
            checkpoint = None
            if table.descriptor.continues:
                if (started := self._with_start(table, presence)) is None:
                    return
                table, checkpoint = started
            self._store_admitted(table, checkpoint, members)

    def _store_admitted(
        self, table: Table, _checkpoint: Checkpoint | None, members: Sequence[AddressEntry]
    ) -> None:
        """Store a verified table that has admitted this node, and move to it."""
        data_dir = self.group.player.data_dir
        store_admitted(data_dir, table, members, self.own, internet=self._inherited)
        self._announce_addresses(table, wall_clock_ms())
        self._move_to(table)

    def _with_start(self, table: Table, presence: Presence) -> tuple[Table, Checkpoint] | None:
        """Return `table` with its start, and the proof of that, or None during the download."""
        asked = self._downloads.request(presence.sender.identity)
        if (data := self._downloads.fetch(presence, table.chain_id)) is None:
            if asked != self._downloads.request(presence.sender.identity):
                self.group.wake()
            return None
        self._downloads.clear()
        try:
            checkpoint = verify_checkpoint(data, verify)
            return checkpoint.complete(table), checkpoint
        except FalseStateError as error:
            log.warning("refusing a table table=%s reason=%s", table.chain_id.hex(), error)
            raise OperatorError(Text("record_false")) from None
        except RefutedError as error:
            raise OperatorError(f"the other computer sent an invalid table: {error}") from None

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
            raise OperatorError(Text("offer_changed"))
        left_out = [self._lobby.others_named(screen, normalize_name(name)) for name in without]
        if not all(left_out):
            raise OperatorError(
                f"no other computer here is named {' or '.join(without)}", ErrorCode.NOT_FOUND
            )
        await self._rules_check.require_sound(terms.params)
        self._press(screen, terms, [*chain(*left_out)], is_proposal=is_proposal)
        self.step()

    def _press(
        self, screen: Screen, terms: Terms, without: Sequence[bytes] = (), *, is_proposal: bool
    ) -> None:
        if self.group.player.unattended is not None:  # It stores nothing about its visitors.
            screen = replace(screen, phones=(), new=())
        nonce = os.urandom(NONCE_BYTES)
        self._lobby.press(screen, terms, nonce, without=without, is_proposal=is_proposal)
        self.group.wake()

    def cancel(self) -> None:
        """Withdraw the player's agreement to start a table."""
        self._lobby.cancel()
        self.step()

    def _screen(self, shown: str = "") -> Screen:
        if (screen := self._lobby.screen(shown)) is None:
            raise OperatorError(Text("players_changed"))
        return screen

    def _move_to(self, table: Table) -> None:
        log.info("moving to another table id=%s", table.chain_id.hex())
        self.next_table = table
        self.group.wake()

    # Starting a game from the phones.

    def tap_start(self, start_id: str, key: bytes, signature: bytes) -> PhoneStart:
        """Count a phone's tap on Start or Again. Raises `OperatorError` as `AutoStart.tap` does."""
        if self._auto_start is None or self.next_table is not None:
            raise OperatorError(Text("offer_changed"))
        if self._auto_start.tap(start_id, key, signature):
            self.group.wake()
        return self._auto_start.view

    def _is_party_table(self, venue: Venue) -> bool:
        """Return True if this computer is the table of a party that only its Wi-Fi can reach."""
        is_public = self.group.public_url or self.group.remote_link
        is_table = self._own.member.nickname.endswith(TABLE_MARK)
        return is_table and not (is_public or venue.membership.is_hall)

    def _start_for_phones(self, occasion: Occasion | None, terms: Terms) -> PhoneStart | None:
        """Click for the owner if the phones have asked for that. Return what the screens show.

        Call this in each step, with None if no phone could start a table now.
        """
        group, now_ms = self.group, monotonic_ms()
        is_allowed = group.phones_may_start or group.player.unattended
        if occasion is None or self._lobby.click is not None or not is_allowed:
            self._auto_start = None
            return None if occasion is None or self._lobby.click else PhoneStart()
        start = self._auto_start or AutoStart(os.urandom(NONCE_BYTES), occasion, now_ms)
        start.observe(occasion, group.connected_phones(), now_ms)
        self._auto_start = start
        if start.is_due(now_ms):
            self._click_for_owner(occasion, terms)
        return start.view

    def _click_for_owner(self, occasion: Occasion, terms: Terms) -> None:
        """Start a table. Nobody has seen the screen, so only the occasion's phones are approved."""
        phones = tuple(occasion.phones)
        self._press(replace(self._screen(), phones=phones, new=()), terms, is_proposal=True)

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
        woken = self.group.next_wake()
        started = time.thread_time()
        self.step()
        pause = max(STEP_SECONDS_MIN, PAUSE_FACTOR * (time.thread_time() - started))
        resumes_at = trio.current_time() + pause
        await wait_for_tick(unless=woken)  # Only timers need the tick: each change sets `woken`.
        await trio.sleep_until(resumes_at)

    def step(self) -> None:
        """Answer join requests, advance the lobby protocol, and update the status for each peer."""
        group, now_ms = self.group, monotonic_ms()
        group.hear_cluster()
        venue = self.venue() if self.next_table is None else None
        answers = {peer: self.reception.answer(peer, venue) for peer in group.peers}
        if venue is not None:
            self.reception.drop_departed(venue, answers, now_ms)
            group.set_roster(group.roster.approve(group.desk.approved_by_option(venue)))
        group.save_addresses()
        if self.next_table is None:
            self._observe()
            situation = self._situation()
            if (table := self._lobby.step(situation, now_ms)) is not None:
                self._move_to(self._store_founded(table))
            else:
                self.agreement = self._lobby.view(situation, now_ms)
                self._update(situation)
        presence, copied = self._presence(), group.peers.check_copies()
        status = () if group.cluster is None else (self._cluster_status(group.cluster),)
        for peer, answer in answers.items():
            addressed = self._address(presence, peer, answer)
            addressed = replace(addressed, cluster=self._status_for(peer, status))
            peer.outgoing.set(replace(addressed, sees_copy=int(peer.link.peer in copied)))
            self._set_link_deadline(peer, answer)
        group.copy_warnings.update(
            copied, self._known_name, self._seat_request.inviter, has_met_copy=self._has_met_copy
        )
        self.stepped.set(self.stepped.value + 1)

    def _store_founded(self, table: Table) -> Table:
        """Store and return a table that the lobby has agreed on, and approve its founders."""
        group = self.group
        group.set_roster(self._lobby.roster_after(table, group.roster))
        self._recognize(self._lobby.last_click.screen.new)
        self._announce_addresses(table, FOUNDING_MS)
        store_new_table(group.player.data_dir, table, internet=self._inherited)
        return table

    def _announce_addresses(self, table: Table, time_ms: int) -> None:
        """Sign this node's addresses, which the others may know only from the host or inviter."""
        player = self.group.player
        book = load_address_book(player.data_dir.table_dir(table.chain_id).address_book, table)
        book.announce(player.keys.identity, self.own.addresses, time_ms)

    def _is_asked(self, peer: Peer) -> bool:
        return self._seat_request.inviter == peer.link.peer and not peer.is_member

    def _set_link_deadline(self, peer: Peer, answer: Answer | None) -> None:
        """Make the link to a stranger close soon, unless a join request is in progress."""
        is_asked = self._is_asked(peer)
        if is_asked or self.group.peers.knows(peer.link.peer) or (answer and not answer.refusal):
            peer.scope.deadline = math.inf
        elif self.next_table is None:
            seconds = STRANGER_SECONDS if peer.presence is None else FAREWELL_SECONDS
            peer.scope.deadline = min(peer.scope.deadline, trio.current_time() + seconds)

    def _presence(self) -> Presence:
        """Return this node's status message, which `_address` then tailors to each recipient."""
        click, table = self._lobby.click, self.next_table
        removed = self.group.roster.removed_ids
        if table is not None:
            return Presence(self.own, table.chain_id, (table.record,), removed=removed)
        consent = () if click is None else (click.consent,)
        return Presence(self.own, self._chain_id, removed=removed, consent=consent)

    def _cluster_status(self, cluster: Cluster) -> ClusterStatus:
        """Return what this node tells the other nodes of its cluster."""
        return ClusterStatus(cluster.proof(self.group.identity), cluster.decisions)

    def _status_for(
        self, peer: Peer, status: tuple[ClusterStatus, ...]
    ) -> tuple[ClusterStatus, ...]:
        """Return the part of `status` that a peer may see. Of two nodes, one must prove first."""
        if self.group.enrolls(peer.presence):
            return status
        is_expected = self._is_asked(peer) or self.knows(peer.link.peer)
        return tuple(ClusterStatus(each.proof) for each in status if is_expected)

    def _address(self, presence: Presence, peer: Peer, answer: Answer | None) -> Presence:
        """Return this node's status message `presence`, reduced to the parts that `peer` may see.

        If this node is asking the peer for a seat, its join request is added. `answer`, the reply
        to the peer's own join request, is added too.
        """
        is_asked, secret = self._is_asked(peer), self._seat_request.secret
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
        presence = replace(presence, fetch=self._downloads.request(peer.link.peer))
        return presence if answer is None else replace(presence, answer=(answer,))


def _last_members(results: ResultStore, group: bytes, *, before: bytes) -> list[Entry]:
    """Return the members of the player's last table of a group, other than the table `before`.

    The computers are those of the last table that had several, so that a node that has played
    alone in the meantime can still find the others.
    """
    counted = (result.summary.chain_id for result in reversed(results.results(group)))
    own = filter(None, (results.own(table) for table in counted if table != before))
    tables = [held.summary.players for held in own]
    phones = [player for player in next(iter(tables), ()) if player.guest]
    computers = ([player for player in players if not player.guest] for players in tables)
    company = next((found for found in computers if len(found) > 1), [])
    return [Entry(p.identity, p.name, int(p.guest)) for p in (*company, *phones) if not p.removed]
