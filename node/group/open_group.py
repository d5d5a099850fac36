"""What a node keeps while it plays with one group, from the lobby through each table.

An `OpenGroup` lasts from when the node leaves the Home screen until it returns there. It owns the
roster (the devices that the player approved or removed), the queue of join requests and the links.
"""

import logging
import math
import os
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Protocol

import msgspec
import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.clock import monotonic_ms, wall_clock_ms
from node.errors import ErrorCode, OperatorError
from node.group.admission.addresses import SEATS_PER_ADDRESS, load_addresses
from node.group.admission.credentials import Codes
from node.group.admission.policy import Admission, AdmissionFacts, Approves
from node.group.autopilot.settings import Unattended
from node.group.cluster import Cluster
from node.group.copy_warnings import CopyWarnings
from node.group.next_table.facts import HostFacts, JoinerFacts, PeerLink, TableFacts, member_with
from node.group.next_table.situation import Situation
from node.group.notices import Notices
from node.group.peers import Peers, Session
from node.group.presence import AddressRule, Computer, Presence, Terms
from node.group.renames import RosterWithPeople, without_people
from node.group.roster import NOTED_MAX, Entry, Roster, load_roster, save_roster
from node.network.adapter import Adapter
from node.network.invite import Invite, format_invite
from node.network.mesh import LocalLinkFactory
from node.network.site_link import site_link
from node.replica.genesis import NONCE_BYTES
from node.replica.names import normalize_name
from node.results.result_exchange import ResultExchange
from node.results.result_store import ResultStore
from node.runtime.events import EventDispatcher, GroupChanged
from node.runtime.runtime import ProtocolRuntime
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
from node.texts import Text
from node.views.lobby import AddressState
from transport.link import NO_CHAIN


class LocalPlayer(msgspec.Struct, frozen=True, kw_only=True):
    """The player of this computer, and how they take part in a table.

    Attributes:
        config: The settings to use.
        votes: Whether the player wants their node to be a validator.
        approves: Whose join requests are approved without asking the player.
        seats_per_address: How many new phones one address gets without a click, or 0 for any.
        confirms: Whether the node agrees to start a new table without asking the player.
        has_home: Whether the node is the app, which has a Home screen.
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
    has_home: bool = False
    internet: InternetOptions = NO_OPTIONS
    adapter: Adapter | None = None
    json_log: bool = False
    log_level: int = logging.INFO
    public_url: str = ""
    unattended: Unattended | None = None

    @property
    def approves_every_member(self) -> bool:
        """True if the node takes bets whichever computers are at its table."""
        return self.approves >= Approves.INVITED or self.unattended is not None

    @property
    def bluetooth(self) -> LocalLinkFactory | None:
        """Creates Bluetooth links, or is None without Bluetooth."""
        return None if self.adapter is None else self.adapter.links(self.keys)


class Role(Protocol):
    """A node's current part in its group: the host of a lobby, a joiner, or a table's member."""

    @property
    def own(self) -> Computer:
        """The record that describes this computer to its peers."""
        ...

    def admission_facts(self) -> AdmissionFacts | None:
        """Return the lobby or table that applicants would join, or None if there is none."""
        ...

    async def open_hall(self) -> None:
        """Give the player's approval to making that a hall. Raises `OperatorError`."""
        ...

    def read_facts(self, links: Sequence[PeerLink], /) -> HostFacts | JoinerFacts | TableFacts:
        """Return the role's part of a step's snapshot. Raises `OperatorError`."""
        ...

    def show(self, now: Situation) -> None:
        """Show the outcome of a step to the player."""
        ...


class OpenGroup:
    """The state that a node keeps while it plays with one group, across all of its tables.

    Attributes:
        id: The group id.
        admission: Holds the join requests, and decides on them.
        serves_phones: Whether phones can join through this node. See `serve_phones`.
        connected_phones: Returns the identity keys of the phones that have a live socket here.
        let_taps_pass: Waits until the taps that a crowd has sent here are with the replica. It is
            None without a guest server.
        phones_may_start: Whether the player lets phones start a game. See `let_phones_start`.
        peers: The links to the other computers.
        role: The node's current role, or None at first. Change it with `enter`.
        runtime: The event loop of the node's table, or None before its first table.
        internet: The settings for internet play that are in use, or None.
        next_internet: Those that will be stored with the group's next table.
        earlier_members: The members of the player's last table before the current one.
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
        self._stored_roster = load_roster(player.data_dir.roster(group_id))
        self._roster = RosterWithPeople.of(self._stored_roster, results.people(group_id))
        addresses = load_addresses(player.data_dir.addresses(group_id), player.seats_per_address)
        self.admission = Admission(
            player.approves, addresses, is_unattended=player.unattended is not None
        )
        self.serves_phones = False
        self.connected_phones: Callable[[], Collection[bytes]] = tuple
        self.let_taps_pass: Callable[[], Awaitable[None]] | None = None
        self.phones_may_start = load_app_settings(player.data_dir).phones_may_start
        self.peers = Peers(self._may_stay_linked, self._open_session, self.wake)
        self.role: Role | None = None
        self.runtime: ProtocolRuntime | None = None
        self.internet: InternetSettings | None = None
        self.next_internet: InternetSettings | None = None
        self.earlier_members: list[Entry] = []
        self._exchange: ResultExchange | None = None
        self._entered_secret = b""  # The `phone_secret` at the start of `role`, if it is known.
        self._woken = trio.Event()
        self.copy_warnings = CopyWarnings(self.peers, self.admission, notices)
        url = player.public_url or self.roster.public_url
        self.cluster: Cluster | None = None
        self.quorum_lost_ms: float | None = None
        self.set_roster(self.roster.serve_at(url, os.urandom(NONCE_BYTES)))
        if player.unattended is not None and player.unattended.cluster_secret:
            self._enter_cluster(player.unattended)

    @property
    def roster(self) -> RosterWithPeople:
        """The devices that the player has approved or removed. Change it with `set_roster`."""
        if (people := self.results.people(self.id)) is not self._roster.people:
            self._roster = RosterWithPeople.of(self._stored_roster, people)
        return self._roster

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

    def enrolled(self) -> set[bytes]:
        """Return the identity keys of the linked nodes of this node's cluster."""
        return {key for key, presence in self.peers.presences().items() if self.enrolls(presence)}

    @property
    def server_terms(self) -> Terms | None:
        """The terms of an unattended server's games, or None if it has not heard of any."""
        settings = self.player.unattended
        return (self.cluster and self.cluster.terms) or (settings.terms if settings else None)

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
            self.admission.addresses.set_state(rule.address, rule.state)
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

    def enter(
        self,
        role: Role,
        internet: InternetSettings | None,
        next_internet: InternetSettings | None,
        runtime: ProtocolRuntime | None = None,
        exchange: ResultExchange | None = None,
    ) -> None:
        """Make `role` the node's current one, and drop the join requests for the previous one.

        At a table, `exchange` trades game results with the group's computers at other tables.

        An unattended server frees what the phones hold that have left since the last game. After a
        reset of its link, it frees what all of them hold. It also does after a restart, because it
        does not know which link the phones of a resumed game have.
        """
        guests = {guest.identity for guest in self.phones()}
        is_resumed = self.role is None and runtime is not None
        if self.player.unattended and not is_resumed:
            staying = self.connected_phones() if self._entered_secret == self.phone_secret else ()
            guests.intersection_update(staying)
            self.admission.addresses.release(staying)
        self.role, self.runtime, self._exchange = role, runtime, exchange
        self.internet, self.next_internet = internet, next_internet
        self._entered_secret = b"" if is_resumed else self.phone_secret
        self.earlier_members = last_members(self.results, self.id, before=self.chain_id)
        players = (p for result in self.results.results(self.id) for p in result.summary.players)
        self.admission.set_history(
            last_phones=(entry.identity for entry in self.earlier_members if entry.guest),
            revoked=(player.identity for player in players if player.removed),
        )
        self.admission.clear(self.roster, guests, monotonic_ms())

    @property
    def chain_id(self) -> bytes:
        """The id of the node's table, or `NO_CHAIN` before its first."""
        return NO_CHAIN if self.runtime is None else self.runtime.table.chain_id

    def admission_facts(self) -> AdmissionFacts | None:
        """Return the lobby or table that applicants would join, or None if there is none."""
        return None if self.role is None else self.role.admission_facts()

    def phones(self) -> tuple[Entry, ...]:
        """Return the phones at the table that the player has neither removed nor blocked."""
        guests = () if self.runtime is None else self.runtime.replica.final.membership.guests()
        kept = (each for each in guests if not self.admission.keeps_out(self.roster, each.identity))
        return tuple(map(Entry.of, kept))

    @property
    def is_hidden(self) -> bool:
        """True if the player hides this computer's IP address."""
        return bool(self.internet and self.internet.relay_only)

    @property
    def may_open_guest_port(self) -> bool:
        """False if the player refuses connections from phones or hides this computer's address."""
        return not (self.roster.declines_phones or self.is_hidden)

    def known_name(self, identity: bytes) -> str:
        """Return the name under which the player knows a computer, or "" for an unknown one.

        The player knows the members of their table, and the computers that they have approved or
        that were at the last table that they shared with another computer. A removal by the player
        or by the table ends that.
        """
        if self.roster.is_removed(identity):
            return ""
        if (runtime := self.runtime) is not None:
            if member := member_with(runtime.replica.final.membership, identity):
                return "" if member.guest or member.removed else member.nickname
            if key_id(identity) in runtime.replica.setup.params.barred:
                return ""
        entries = (*self.roster.entries, *self.earlier_members)
        return next((e.name for e in entries if e.identity == identity and not e.guest), "")

    def knows(self, identity: bytes) -> bool:
        """Return True if the computer with this identity key has a `known_name`."""
        return bool(self.known_name(identity))

    def trusts(self, presence: Presence) -> bool:
        """Return True if the sender is known, and at an unattended server also enrolled."""
        is_enrolled = self.player.unattended is None or self.enrolls(presence)
        return is_enrolled and self.knows(presence.sender.identity)

    def recognize(self, devices: Sequence[Entry], table: bytes = b"") -> None:
        """Store that devices belong to the people whose names they have. See `ResultStore`."""
        pairs = [(device.identity, device.name) for device in devices]
        self.results.recognize(self.id, pairs, wall_clock_ms(), table)

    def is_removed(self, identity: bytes) -> bool:
        """Return True if the local player has removed the device with this key from the group."""
        return self.roster.is_removed(identity)

    def wake(self) -> None:
        """Schedule the next `Driver.step`."""
        self._woken.set()

    def next_wake(self) -> trio.Event:
        """Return an event that the next `wake` sets, in place of the one returned before."""
        self._woken = trio.Event()
        return self._woken

    def set_roster(self, roster: Roster) -> None:
        """Save and apply a new list of approved and removed devices. Raises `OperatorError`."""
        if (stored := without_people(roster)) != without_people(self.roster):
            if self.cluster is not None:  # After a crash, the roster follows from the decisions.
                self.cluster.decide(self.cluster.changes(self.roster, roster), wall_clock_ms())
            save_roster(self.player.data_dir.roster(self.id), stored)
            self._stored_roster = stored
            self._roster = RosterWithPeople.of(stored, self._roster.people)
            self.wake()

    def decide_address(self, address: str, state: AddressState) -> None:
        """Set what the phones of an address get, at all nodes of a cluster."""
        if self.cluster is not None:
            self.cluster.decide([AddressRule(address, state)], wall_clock_ms())
        self.admission.addresses.set_state(address, state)

    def save_addresses(self) -> None:
        """Store the phones' addresses if they have changed. Raises `OperatorError`."""
        self.admission.addresses.save(self.player.data_dir.addresses(self.id))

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
        """Return the secrets with which a device counts as invited now."""
        return Codes(self.secret, self.phone_secret)

    def invite(self) -> Invite:
        """Return this node's invite to the group."""
        assert self.role is not None, "a node invites only to a lobby or a table"
        invite = Invite(self.id, self.identity, self.secret, self.role.own.addresses)
        return invite.with_internet(self.internet)

    @property
    def link(self) -> str:
        """The invite as text, embedded in a URL of the group's website for phones if it has one."""
        return site_link(self.internet, self.identity, self.secret, format_invite(self.invite()))

    def set_site(self, site: str) -> None:
        """Make the invite lead to `site`, a valid address or "", here and at later tables.

        Raises:
            OperatorError: Internet play is off, an option fixes the site, or writing fails.
        """
        player = self.player
        if self.internet is None:
            raise OperatorError(Text("site_needs_internet"))
        if player.internet.over(player.config.internet).site:
            raise OperatorError(
                "change your site where you set it: in bitcraps.toml or on the command line"
            )
        internet = replace(self.internet, site=site or built_in_site())
        if self.runtime is not None:
            write_internet(player.data_dir.table_dir(self.chain_id).internet, internet)
        self.internet = self.next_internet = internet
        self.serves_phones |= bool(internet.site) and not self.roster.declines_phones
        self.events.publish(GroupChanged())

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
        # From outside, an uninvited phone cannot see its lobby.
        if ends_public_code and (facts := self.admission_facts()):
            self.admission.retire_code(facts)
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
                self.admission.end_invites()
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
        return self.knows(identity) or self.roster.is_removed(identity)

    def _open_session(self, identity: bytes) -> Session | None:
        if self._exchange is None or not self._may_stay_linked(identity):
            return None
        return self._exchange.open(identity)


def last_members(results: ResultStore, group: bytes, *, before: bytes) -> list[Entry]:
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
