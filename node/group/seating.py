"""Getting a seat: host a lobby, or follow an invite to a lobby or a running table.

The data directory keeps naming the previous table as its current one until the new table has been
stored.
"""

import math
import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager, suppress
from functools import partial

import msgspec
import trio
from msgspec.structs import replace
from typing_extensions import override

from consensus.protocol.validators import faults_tolerated
from node.errors import OperatorError, trying_to
from node.game.params import decode_params, encode_params
from node.group.auto_start import Occasion
from node.group.copy_warnings import COPY_FOUND
from node.group.desk import Venue
from node.group.lobby import (
    Situation,
    has_rules,
    hosting_situation,
    joining_situation,
    room_of,
    stack_notes,
    validate_terms,
)
from node.group.notices import Notices
from node.group.open_group import LocalPlayer, OpenGroup, Place
from node.group.own_history import has_final_block
from node.group.peers import Peer
from node.group.presence import Computer, Presence, Room, SignedRequest, Terms, presence_frame
from node.group.request_queue import DeskRequest, Standing
from node.group.roster import Entry
from node.group.signature_store import load_void_signatures
from node.group.signatures import Signatures
from node.network import mdns
from node.network.adapter import hosting_warning
from node.network.address_book import AddressEntry, load_address_book
from node.network.broker_links import open_rendezvous, watch_outage
from node.network.interfaces import announced_addresses, is_port_free, reserve_port
from node.network.invite import Invite
from node.network.invite_dialing import dial_inviter
from node.replica.genesis import MEMBERS_MAX, RULES_VERSION, Descriptor, chain_id_of, lobby_id_of
from node.replica.membership import Membership, new_member
from node.replica.names import TABLE_MARK, name_key, table_nickname, validate_name
from node.results.stored_games import hides_address, latest_game, list_games
from node.storage import keystore
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import Config, DataDir, load_internet
from node.storage.files import status_file
from node.storage.internet import (
    NO_OPTIONS,
    InternetOptions,
    InternetSettings,
    choose_internet,
    public_hosts,
    write_internet,
)
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, member_of
from node.texts import Text, Wording, as_clause
from node.views.lobby import LobbyPlayer, LobbyView
from node.views.versions import versions_text
from node.views.wording import fault_tolerance_text
from transport.base import Address, LinkClosed, LinkFault
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import LinkListener
from transport.link import NO_CHAIN, Link

REDIAL_SECONDS = 0.5
UNANSWERED_SECONDS = 2
"""The pause after which an unattended server dials an inviter again that it has never reached."""
ANSWER_SECONDS = 10
"""How long a joining node waits for the host's first status message, across all redials."""
ASLEEP_SECONDS = 600.0
"""How long a joining node redials an inviter that has stopped responding, and may be asleep."""
MOVING_SECONDS = 60.0
"""How long a joining node redials an inviter that closed the link while it had a table.

The inviter may be restarting, or moving to its next table. The same wait applies once this node has
signed the descriptor of a new table.
"""
REPORT_SECONDS = 3
"""How long a joining node tries to tell the inviter that their protocol versions differ.

Afterwards the joining node shows the error to its own player.
"""

_UNKNOWN_HOST = Text("warning_unknown_host")
_OWN_LINK = Text("own_link")
"""The error shown when an invite names this player as the host, and dialing that host fails.

Such an invite may be outdated or forged, or it may list only a relay. A different error is shown if
the dial reaches a computer that has a copy of this player's keys.
"""

Show = Callable[[LobbyView | None, Wording], None]
"""A callback that shows the progress toward a table.

It receives the lobby, or None outside one, and a sentence on what the node waits for, or "".
"""


class NewTable(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a lobby.

    Attributes:
        params: The encoded `GameParams`.
        seats: The game starts by itself once this many computers are in the lobby.
        advertises: Whether nearby players can find the lobby, and ask for a seat.
        internet: Overrides the node's options for internet play.
        group: The id of the group whose next game this is, or None for a new group.
        previous: The chain id of the group's last game, whose internet settings are inherited.
        keeps_stacks: Whether players start with their last closing stacks.
        is_table: Whether the host's computer starts out as the table, and not as a player.
    """

    name: str
    params: bytes
    seats: int = MEMBERS_MAX
    advertises: bool = False
    internet: InternetOptions = NO_OPTIONS
    group: bytes | None = None
    previous: bytes = b""
    keeps_stacks: bool = False
    is_table: bool = False


class HostedLobby(Place):
    """The host's side of the lobby in which players gather for a new table.

    By starting the game, the host approves all players that the lobby lists.
    """

    def __init__(
        self,
        group: OpenGroup,
        plan: NewTable,
        own: Computer,
        internet: InternetSettings | None,
        show: Show,
    ) -> None:
        """Create the lobby. `serve` lets computers reach it."""
        super().__init__(group, NO_CHAIN, internet, internet, own=own, checked_params=[plan.params])
        self._plan, self._show = plan, show
        self._terms = Terms(plan.name, plan.params, int(plan.keeps_stacks))
        self._set_name(self._own_name(is_table=plan.is_table))
        self._room: Room | None = None
        self._arrivals: list[DeskRequest] = []
        self._uninvited: list[DeskRequest] = []
        self._relay_warning: Text | None = None
        self._has_internet = trio.Event()
        if internet is not None:
            self._has_internet.set()

    def use_as_table(self, *, is_table: bool) -> None:
        """Make this computer the table, which frees its owner's name for a phone, or a player.

        The app's later lobbies start with the same choice. Raises `OperatorError` if the game is
        starting, if an arrival has the name that it needs, or if the choice cannot be stored.
        """
        name = self._own_name(is_table=is_table)
        if self._lobby.click is not None:
            raise OperatorError(Text("game_is_starting"))
        if any(name_key(other.applicant.nickname) == name_key(name) for other in self._arrivals):
            raise OperatorError(Text("here_on_other_device", {"name": name}))
        update_app_settings(self.group.player.data_dir, is_table=is_table)
        self._set_name(name)
        self.step()

    def _own_name(self, *, is_table: bool) -> str:
        owner = self.group.player.config.nickname.removesuffix(TABLE_MARK)
        return table_nickname(owner) if is_table else owner

    def _set_name(self, name: str) -> None:
        own = self._own = replace(self._own, member=replace(self._own.member, nickname=name))
        self._membership = Membership.genesis([new_member(own.member, votes=True)], [0])
        if decode_params(self._plan.params).hall:
            self._membership.open_hall()

    @override
    def venue(self) -> Venue:
        """Return the data needed to decide on requests to join this lobby.

        A lobby has no chain yet, so the result has a stand-in membership that lists only the host.
        """
        group = self.group
        return Venue(
            chain_id=lobby_id_of(group.id), membership=self._membership, me=0,
            params=decode_params(self._plan.params), roster=group.roster,
            closing_stacks=group.results.closing_stacks(group.id),
            keeps_stacks=self._plan.keeps_stacks, seats=self._plan.seats,
        )  # fmt: skip

    @override
    async def _open_hall(self) -> None:
        """Add the rule `hall`. The other computers agree to it as to any change of the rules."""
        if self.next_table is not None:
            raise OperatorError(Text("game_just_started"))
        params = encode_params(replace(decode_params(self._plan.params), hall=1))
        self._rules_check.trust(params)
        self._plan = replace(self._plan, params=params)
        self._terms = replace(self._terms, params=params)
        self._membership.open_hall()

    async def serve(self, listen: Address, task_status: "trio.TaskStatus[None]") -> None:
        """Accept incoming links over the network, relays and Bluetooth, until cancelled.

        Each of these is used only if it is enabled. Raises `OperatorError` if listening fails.
        """
        group, is_hidden, player = self.group, self.group.is_hidden, self.group.player
        if is_advertised := self._plan.advertises and not is_hidden:
            self.reception.open_to_nearby()
        advertise = partial(self.advertisement, self._plan.name)

        async def serve_link(link: Link) -> None:
            await group.peers.serve(link)

        listener = LinkListener(
            credentials_of(player.keys), group.id, lambda _: True, self._counters, serve_link,
            is_member=group.peers.knows,
        )  # fmt: skip
        async with trio.open_nursery() as nursery:
            if not is_hidden:
                with trying_to(f"listen on {listen}"):
                    await nursery.start(listener.serve, listen)
            nursery.start_soon(self._accept_brokered, listener)
            if player.bluetooth is not None:
                local_links = player.bluetooth(group.id, NO_CHAIN)
                if is_advertised:
                    local_links.advertise(listen, advertise)
                nursery.start_soon(local_links.receive, listener)
            if is_advertised:
                nursery.start_soon(mdns.advertise_table, listen, advertise)
            task_status.started()

    def internet_offer(self) -> InternetSettings:
        """Return the lobby's settings for internet play, or those that it would get if enabled.

        Raises:
            OperatorError: There is no relay, or the player wants to hide their address.
        """
        if self.internet is not None:
            return self.internet
        plan = replace(self._plan, internet=InternetOptions(enabled=True))
        internet = _host_internet(self.group.player, plan)
        assert internet is not None, "it was asked for"
        if internet.relay_only:
            raise OperatorError(Text("table_shows_address"))
        return internet

    def switch_to_internet(self) -> None:
        """Let players also join through internet relays, and list these in the invite.

        Open links and old invites stay valid (PROTOCOL 15.2). Raises `OperatorError` if the game
        has already started, or if `internet_offer` raises it.
        """
        if self.next_table is not None:
            raise OperatorError(Text("game_already_started"))
        self.internet = self._inherited = self.internet_offer()
        self.group.notices.tell_once(self.internet.notice)
        self._has_internet.set()
        self.step()

    async def _accept_brokered(self, listener: LinkListener) -> None:
        await self._has_internet.wait()
        internet, credentials = self.internet_offer(), credentials_of(self.group.player.keys)
        rendezvous = Rendezvous(
            internet.brokers, internet.secret, credentials, is_member=self.group.peers.knows
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(rendezvous.run, listener.accept_brokered)
            await watch_outage(rendezvous, partial(setattr, self, "_relay_warning"))

    @override
    def _observe(self) -> None:
        """Sort the requests, in order of arrival. Start approves all but the uninvited ones."""
        group, click = self.group, self._lobby.click
        if click is not None and click.consent.terms != self._terms:
            self._lobby.cancel()  # The lobby has become a hall.
        listed = {request.applicant.identity for request in group.desk.requests(self.venue())}
        self._arrivals, self._uninvited = [], []
        for request in group.desk.waiting:
            if request.applicant.identity in listed:
                is_uninvited = request.standing(group.roster) == Standing.UNINVITED
                (self._uninvited if is_uninvited else self._arrivals).append(request)

    @override
    def _situation(self) -> Situation:
        group = self.group
        return hosting_situation(
            self._own, group.roster, self._terms, [r.applicant for r in self._arrivals],
            group.peers.presences(), closing_stacks=group.results.closing_stacks(group.id),
        )  # fmt: skip

    @override
    def _update(self, situation: Situation) -> None:
        group, venue, screen = self.group, self.venue(), self._screen()
        # A player who has named no number of seats has not agreed to whoever fills the lobby.
        starts_when_full = self._plan.seats < MEMBERS_MAX or group.player.confirms
        is_full = self._lobby.click is None and len(screen.computers) >= self._plan.seats
        must_confirm = group.player.confirms and self.agreement.must_confirm
        if (is_full and starts_when_full) or must_confirm:
            computers = screen.computers
            without = [c.identity for c in computers if c.member.nickname in self.agreement.without]
            self._press(screen, self._terms, without, is_proposal=True)
        phone_start = self._start_for_phones(self._occasion(venue), self._terms)
        self._room = room_of(screen, situation, self._terms, self._plan.seats)
        arrivals = [group.desk.view(venue, request) for request in self._arrivals]
        players = (
            LobbyPlayer(view.name, "phone" if view.guest else "computer", view.id, view.note)
            for view in arrivals
        )
        bluetooth_warning = hosting_warning() if group.player.bluetooth else ""
        lobby = LobbyView(
            table=self._plan.name, params=self._plan.params, seats=self._plan.seats,
            keeps_stacks=self._plan.keeps_stacks,
            players=(LobbyPlayer(self._own.member.nickname, "computer"), *players),
            agreement=self.agreement, invite=self.link, removed_names=group.roster.removed_names,
            requests=tuple(group.desk.view(venue, request) for request in self._uninvited),
            addresses=self.reception.addresses(), asks_for_hall=self.reception.asks_for_hall(),
            warning=self._relay_warning or self.reception.version_text or bluetooth_warning,
            phone_start=phone_start,
        )  # fmt: skip
        self._show(lobby, "")

    def _occasion(self, venue: Venue) -> Occasion | None:
        """Return the phones that could start this lobby's game, or None if only the host can."""
        is_automatic = self.group.player.unattended is not None
        has_only_phones = all(request.applicant.guest for request in self._arrivals)
        if not (is_automatic or (has_only_phones and self._is_party_table(venue))):
            return None
        phones = (request for request in self._arrivals if request.applicant.guest)
        approved = (r for r in phones if self.group.desk.approves_unasked(venue, r))
        return Occasion(
            phones=[Entry.of(request.applicant) for request in approved], is_podium=False,
            is_automatic=is_automatic, is_wanted=True,
            due_in_ms=None if has_only_phones else 0,  # The other nodes of a cluster have no lobby.
        )  # fmt: skip

    @override
    def _presence_for(self, peer: Peer, presence: Presence) -> Presence:
        room = self._room
        if room is None or all(computer.identity != peer.link.peer for computer in room.computers):
            return replace(presence, consent=())
        return replace(presence, room=(room,))


class Joiner(Place):
    """Follows an invite to the lobby or the table at which its sender is now."""

    def __init__(
        self,
        group: OpenGroup,
        invite: Invite,
        own: Computer,
        internet: InternetSettings | None,
        show: Show,
    ) -> None:
        """Prepare to join the lobby or table that `invite` leads to. `follow` does the joining."""
        super().__init__(group, NO_CHAIN, internet, internet, own=own)
        self._invite, self._show = invite, show
        self._host: Presence | None = None  # The latest, even if its link has closed.
        self._shown_terms: Terms | None = None  # Those of the last lobby.

    async def follow(self, rendezvous: Rendezvous | None) -> Table:
        """Dial the inviter, ask for a seat, and return the table at which this node will play.

        If the inviter cannot be reached, and this node has an unfinished game with the same group
        of players, return that game's table instead.

        Raises:
            OperatorError: The inviter is unreachable, refuses, or sends invalid data.
        """
        group = self.group
        if group.roster.is_removed(self._invite.host):
            raise OperatorError(Text("link_of_removed_player"))

        async def dial() -> Link:
            player = group.player
            return await dial_inviter(
                player.keys, self._invite, player.bluetooth, rendezvous, self._counters
            )

        try:
            link = await self._dial_until_answered(dial)
        except OperatorError:
            if self._has_met_copy:
                group.notices.warn_of_copy(COPY_FOUND)
                raise OperatorError(Text("join_own_keys")) from None
            if (table := self._unfinished_table()) is not None:
                return self._return_to(table)
            if self._invite.host == group.identity:
                raise OperatorError(_OWN_LINK) from None
            raise
        host = self._invite.host
        if group.results.results(group.id) and not self.knows(host):
            group.notices.warn_about("unknown host", _UNKNOWN_HOST)
        self._seat_request.begin(host, self._invite.secret)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._seat_request.wait_for_seat)
            nursery.start_soon(self._keep_linked, link, dial)
            nursery.start_soon(self._require_answer)
            if rendezvous is not None:
                nursery.start_soon(watch_outage, rendezvous, group.notices.warn_of_outage)
            if group.player.confirms:
                nursery.start_soon(self._confirm)
            table = await self.run()
            nursery.cancel_scope.cancel()
        if self._lobby.click is not None and not group.player.confirms:
            group.notices.warn_about("unknown host", "")  # The player has pressed Ready anyway.
        return table

    async def _dial_until_answered(self, dial: Callable[[], Awaitable[Link]]) -> Link:
        """Dial once, or without end for an unattended server, which may start before its host."""
        while True:
            try:
                return await self._dial_here_or_nearby(dial)
            except OperatorError as error:
                is_own = self._has_met_copy or self._invite.host == self.group.identity
                if self.group.player.unattended is None or is_own:
                    raise
                self._show(None, error.wording)
            await trio.sleep(UNANSWERED_SECONDS)

    async def _dial_here_or_nearby(self, dial: Callable[[], Awaitable[Link]]) -> Link:
        """Dial the inviter at the invite's addresses, and search the LAN if that fails.

        The search looks for the inviter and for other known computers of the group. It is needed
        because the addresses in an old invite may be outdated, and a different player of the group
        may be hosting this time.
        """
        try:
            return await dial()
        except OperatorError:
            original = self._invite
            for found in await self._nearby_invites():
                secret = original.secret if found.host == original.host else b""
                self._invite = replace(
                    original, host=found.host, addresses=found.addresses, secret=secret
                )
                with suppress(OperatorError):
                    return await dial()
            self._invite = original
            raise

    async def _nearby_invites(self) -> list[Invite]:
        is_hidden = self.internet is not None and self.internet.relay_only
        if not is_hidden and mdns.lan_address(self.group.player.config.listen) is not None:
            with suppress(OperatorError):
                return [
                    invite
                    for invite in await mdns.browse_invites(self.group.id)
                    if invite.host == self._invite.host or self.knows(invite.host)
                ]
        return []

    async def _keep_linked(self, link: Link, dial: Callable[[], Awaitable[Link]]) -> None:
        """Serve the link to the inviter, and redial whenever it closes.

        Failed dials are repeated for `ASLEEP_SECONDS` or `MOVING_SECONDS` if the inviter may be
        asleep or moving to another table. Raises `OperatorError` on giving up.
        """
        while True:
            async with aclosing(link):
                fault = await self.group.peers.serve(link)
            click, host = self._lobby.click, self._host
            has_table = host is not None and host.chain_id != NO_CHAIN
            seconds = MOVING_SECONDS if has_table or (click and click.consent.accept) else 0
            deadline = trio.current_time() + (
                ASLEEP_SECONDS if fault is LinkFault.IDLE_TIMEOUT else seconds
            )
            while True:
                await trio.sleep(REDIAL_SECONDS if self.next_table is None else math.inf)
                try:
                    link = await dial()
                    break
                except OperatorError:
                    if trio.current_time() >= deadline and self.next_table is None:
                        raise OperatorError(Text("host_left")) from None

    async def _require_answer(self) -> None:
        await trio.sleep(ANSWER_SECONDS)
        if self._host is None and self.next_table is None:
            raise OperatorError(Text("join_unanswered"))

    async def _confirm(self) -> None:
        """Agree automatically to each table that the host proposes, for bots and scripts."""
        while True:
            await self.stepped.changed.wait()
            agreement, screen = self.agreement, self._screen()
            is_asked = not agreement.has_agreed or (agreement.must_confirm and screen.shows_draft)
            if is_asked and screen.terms is not None and self.next_table is None:
                self._observe()
                for note in stack_notes(screen, self._situation()):
                    self.group.notices.warn(f"Warning: {as_clause(note)}.")
                await self.press(screen.id)

    @override
    def _observe(self) -> None:
        heard = self.group.peers.heard().get(self._invite.host)
        if heard is not None:
            self._host = heard[1]
        for room in heard[1].room if heard else ():
            if problem := validate_terms(room.terms):
                raise OperatorError(f"cannot play with these rules: {problem}")
            self._shown_terms = room.terms

    @override
    def _situation(self) -> Situation:
        group = self.group
        return joining_situation(
            self._own, group.roster, self._invite.host, group.peers.presences(),
            closing_stacks=group.results.closing_stacks(group.id),
        )  # fmt: skip

    @override
    def _update(self, situation: Situation) -> None:
        heard = self.group.peers.heard().get(self._invite.host)
        if heard is None:
            self._show(None, Text("progress_reconnecting") if self._host else "")
            return
        peer, host = heard
        if not host.room:
            self._show(None, self._rules_check.progress or _waiting_text(host))
            return
        (room,) = host.room
        computers = [computer.member.nickname for computer in room.computers]
        removed = [
            c.member.nickname for c in room.computers if situation.roster.is_removed(c.identity)
        ]
        notes = (
            *self.agreement.notes,
            *(Text("note_you_removed", {"name": name}) for name in removed),
        )
        own_name = self._own.member.nickname
        versions = (own_name, keystore.VERSION), (Text("versions_host"), peer.link.peer_version)
        lobby = LobbyView(
            table=room.terms.name, params=room.terms.params, seats=room.seats,
            keeps_stacks=bool(room.terms.keeps_stacks),
            players=tuple(
                LobbyPlayer(name, "computer" if name in computers else "phone")
                for name in dict.fromkeys((*room.people, *computers))  # The host can hide nobody.
            ),
            agreement=replace(self.agreement, notes=notes), warning=versions_text(versions),
            removed_names=situation.roster.removed_names,
        )  # fmt: skip
        self._show(lobby, self._rules_check.progress)

    @override
    async def _take_seat(self, presence: Presence, members: Sequence[AddressEntry]) -> None:
        """Move to the table at which the inviter says that this node is a member.

        If the node has a table of the same game, it resumes the one that it used last. Only there
        can it check another table against its history, and ask its player.
        """
        data_dir = self.group.player.data_dir
        games = list_games(data_dir, self.group.results)
        for signed in presence.table if self.next_table is None else ():
            chain_id = chain_id_of(signed.descriptor)
            game_id = self.group.id, signed.descriptor.continues or chain_id
            attended = [game for game in games if game.game == game_id]
            last = latest_game(game for game in attended if game.is_current or not game.is_left)
            is_over = last is not None and last.has_ended and last.chain_id != chain_id
            if last is not None and last.table is not None:
                self._adopt_relays(last.table)
                self._return_to(last.table)
            elif is_over or self._is_closed_to_me(signed.descriptor):
                raise OperatorError(Text("link_to_left_table"))
            elif self._shown_terms and not has_rules(signed.descriptor, self._shown_terms):
                raise OperatorError(Text("started_with_other_rules"))
            else:
                await super()._take_seat(presence, members)

    def _is_closed_to_me(self, descriptor: Descriptor) -> bool:
        """Return True if this node has left a table, or knows that it is void (PROTOCOL 15.6)."""
        group, chain_id = self.group, chain_id_of(descriptor)
        void = load_void_signatures(group.player.data_dir, descriptor.continues or chain_id)
        is_void = Signatures(identity=group.identity, void=void).is_void(descriptor)
        is_superseded = group.player.data_dir.table_dir(chain_id).superseded.exists()
        return is_superseded or (is_void and not has_final_block(group.results, descriptor))

    def _unfinished_table(self) -> Table | None:
        games = list_games(self.group.player.data_dir, self.group.results)
        last = latest_game(game for game in games if game.group == self.group.id)
        return None if last is None else last.unfinished_table

    def _return_to(self, table: Table) -> Table:
        """Rejoin a table that is already stored in the data directory, and return it.

        The inviter's addresses from the invite will be dialed before its other known addresses.
        """
        table_dir, invite = self.group.player.data_dir.table_dir(table.chain_id), self._invite
        if invite.host != self.group.identity:
            book = load_address_book(table_dir.address_book, table)
            book.prefer_addresses(invite.host, invite.addresses)
        make_current(self.group.player.data_dir, table)
        self._move_to(table)
        return table

    def _adopt_relays(self, table: Table) -> None:
        """Save the invite's internet settings for `table`, if this player knows the inviter.

        `Place.knows` decides that. If internet settings are already stored for `table`, they are
        replaced except for `site` and `relay_only`.
        """
        table_dir = self.group.player.data_dir.table_dir(table.chain_id)
        if (internet := self._invite.internet) is None or not self.knows(self._invite.host):
            return
        if (own := load_internet(table_dir)) is not None:
            internet = replace(internet, site=own.site, relay_only=own.relay_only)
        write_internet(table_dir.internet, internet)


def _waiting_text(host: Presence) -> Wording:
    """Return the sentence that tells a joining player that their request awaits approval.

    `host` is the latest status message of the node that sent the invite. The result is "" if that
    message reports no missing approval.
    """
    if (answer := next((answer for answer in host.answer if answer.needed), None)) is None:
        return ""
    if answer.needed > 1:
        return Text("progress_approvals", {"approvals": answer.approvals, "count": answer.needed})
    if host.chain_id == NO_CHAIN:
        return Text("progress_host_admits")
    return Text("progress_admission")


def make_current(data_dir: DataDir, table: Table) -> None:
    """Record a stored table as the data directory's current table.

    Raises `OperatorError` if the table has been deleted meanwhile.
    """
    if not data_dir.table_dir(table.chain_id).table.exists():
        raise OperatorError(Text("table_deleted", {"table": repr(table.descriptor.name)}))
    if data_dir.current() != data_dir.table_dir(table.chain_id):
        data_dir.make_current(table.chain_id)


@contextmanager
def _with_status(data_dir: DataDir, show: Show) -> Iterator[Show]:
    """Yield a wrapper of `show` that also writes the lobby's status to a file.

    Other commands read that file to explain why there is no table yet.
    """
    with status_file(data_dir.lobby) as set_status:
        shown = ""

        def show_and_store(lobby: LobbyView | None, progress: Wording) -> None:
            nonlocal shown
            show(lobby, progress)
            if (status := lobby_status(lobby, progress)) != shown:
                set_status(shown := status)

        yield show_and_store


async def host_table(group: OpenGroup, plan: NewTable, show: Show) -> Table:
    """Host a lobby until the game starts, and return the table, which is stored and current.

    Raises:
        OperatorError: A setting is invalid, listening fails, or a file cannot be written.
    """
    player, notices = group.player, group.notices
    data_dir, config = player.data_dir, player.config
    if problem := validate_name("table name", plan.name):
        raise OperatorError(problem)
    if not 1 <= plan.seats <= MEMBERS_MAX:
        raise OperatorError(f"a table needs 1 to {MEMBERS_MAX} seats, not {plan.seats}")
    internet = _host_internet(player, plan)
    with reserve_port(config.listen, _saved_port(data_dir)) as address:
        pass
    if internet is not None:
        notices.tell_once(internet.notice)
    own = _own_computer(player, announced_addresses(address, public_hosts(config.public, internet)))
    with _with_status(data_dir, show) as show_lobby:
        lobby = HostedLobby(group, plan, own, internet, show_lobby)
        async with trio.open_nursery() as nursery:
            await nursery.start(lobby.serve, address)
            table = await lobby.run()
            nursery.cancel_scope.cancel()
    _save_port(data_dir, config, address)
    if player.unattended is None:
        _describe(table.descriptor, notices)
    return table


async def join_table(group: OpenGroup, invite: Invite, show: Show) -> Table:
    """Join the table that an invite leads to, store it as the current table, and return it.

    Raises:
        OperatorError: The inviter is unreachable or refuses. The error may be wrapped in an
            exception group.
    """
    player = group.player
    data_dir, config = player.data_dir, player.config
    stored = data_dir.table_ids()
    if (internet := _joiner_internet(invite, group)) is not None:
        group.notices.tell_once(internet.notice)
    meeting = internet if invite.relays else None
    with (
        _with_status(data_dir, show) as show_lobby,
        reserve_port(config.listen, _saved_port(data_dir)) as address,
    ):
        addresses = announced_addresses(address, public_hosts(config.public, internet))
        own = _own_computer(player, addresses)
        joiner = Joiner(group, invite.with_internet(meeting), own, internet, show_lobby)
        async with open_rendezvous(meeting, credentials_of(player.keys)) as rendezvous:
            table = await joiner.follow(rendezvous)
    if table.chain_id not in stored:
        _save_port(data_dir, config, address)
        if table.slot_of(group.identity) is not None and player.unattended is None:
            _describe(table.descriptor, group.notices)
    return table


async def report_version(nickname: str, invite: Invite) -> None:
    """Try to tell the sender of an invite that this node has another protocol version.

    This sends a join request. That is certain to be refused, so it uses temporary keys, which need
    no passphrase. It is sent directly, so a relay-only player must not call this.
    """
    keys = Keys(os.urandom(32))
    own = Computer(member_of(keys, nickname))
    presence = Presence(own, requests=(SignedRequest(b""),), secret=invite.secret)
    with trio.move_on_after(REPORT_SECONDS), suppress(OperatorError, LinkClosed):
        async with aclosing(await dial_inviter(keys, invite, None, None)) as link:
            if link.peer_version[0] != RULES_VERSION:
                await link.send([presence_frame(presence)])
                while True:  # The inviter closes the link once it has answered.
                    await link.receive()


def _own_computer(player: LocalPlayer, addresses: Sequence[Address]) -> Computer:
    name = player.config.nickname
    if player.unattended is not None:
        name = table_nickname(name.removesuffix(TABLE_MARK))
    member = member_of(player.keys, name)
    return Computer(member, tuple(map(str, addresses)), int(player.votes))


def _host_internet(player: LocalPlayer, plan: NewTable) -> InternetSettings | None:
    """Return the internet settings for a new lobby, or None without internet play.

    Raises `OperatorError` as `choose_internet` does.
    """
    options = plan.internet.over(player.internet)
    inherits = plan.previous and options.enabled is not False
    known = load_internet(player.data_dir.table_dir(plan.previous)) if inherits else None
    return choose_internet(options, player.config.internet, known, is_new_table=True)


def _joiner_internet(invite: Invite, group: OpenGroup) -> InternetSettings | None:
    """Return the internet settings with which to follow an invite, or None without internet play.

    A player who hid their address at the group's last table keeps hiding it. Raises `OperatorError`
    if the settings rule out reaching the host.
    """
    player, saved = group.player, group.player.config.internet
    games = list_games(player.data_dir, group.results)
    if hides_address(player.data_dir, games, group.id, player.internet, saved):
        saved = replace(saved, relay_only=True)
    options = player.internet.over(saved)
    if options.relay_only and not invite.relays:
        raise OperatorError(Text("invite_reveals_address"), hint="or add --direct")
    if options.enabled is False and not invite.addresses:
        raise OperatorError(Text("invite_needs_internet"), hint="add --internet")
    return choose_internet(player.internet, saved, invite.internet)


def lobby_status(lobby: LobbyView | None, progress: Wording = "") -> str:
    """Return a message that explains why the node has no table yet, such as missing players.

    Commands in other processes show this message.
    """
    if lobby is None:
        waiting = f": {as_clause(progress).removesuffix('…')}" if progress else ""
        return f"this node has no seat yet{waiting}"
    if lobby.phone_start and lobby.phone_start.is_automatic:
        return "the table has not started: it starts once a phone has joined"
    names = lobby.agreement.computers
    joined, missing = f"joined so far: {', '.join(names)}", lobby.seats - len(names)
    if not missing:
        status = "the table is about to start: all seats are filled and the players are agreeing"
    elif lobby.seats == MEMBERS_MAX:
        status = f"the table has not started: the host must start it; {joined}"
    else:
        needed = "1 more player needs" if missing == 1 else f"{missing} more players need"
        status = f"the table has not started: {needed} to join with the invite; {joined}"
    return f"{status}; {as_clause(lobby.warning)}" if lobby.warning else status


def _describe(descriptor: Descriptor, notices: Notices) -> None:
    """Tell the player a new table's carried-over stacks, and how many nodes may go offline."""
    if descriptor.keeps_stacks:
        stacks = zip(descriptor.members, descriptor.stacks, strict=True)
        texts = sorted(f"{member.nickname} {stack:,}" for member, stack in stacks)
        notices.tell(f"Stacks: {', '.join(texts)}.")
    members, validators = len(descriptor.members), len(descriptor.validators)
    notices.tell(fault_tolerance_text(members, faults_tolerated(validators), validators))


def _saved_port(data_dir: DataDir) -> int:
    """Return the port on which this node listened at its last table, or 0 if none or in use."""
    port = load_app_settings(data_dir).table_port
    return port if is_port_free(port) else 0


def _save_port(data_dir: DataDir, config: Config, address: Address) -> None:
    """Save the listening port for the next table to reuse, unless `config` specifies a port."""
    if not config.listen.port:
        update_app_settings(data_dir, table_port=address.port)
