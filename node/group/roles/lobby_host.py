"""The role of a node that hosts the lobby of a new table (PROTOCOL 15.4)."""

from collections.abc import Sequence
from functools import partial

import msgspec
import trio
from msgspec.structs import replace

from node.errors import ErrorCode, OperatorError, trying_to
from node.game.params import decode_params, encode_params
from node.group.admission.policy import AdmissionFacts
from node.group.admission.refusals import refusal_answer
from node.group.admission.request_queue import PendingRequest
from node.group.driver import Driver
from node.group.next_table.facts import HostFacts, PeerLink
from node.group.next_table.situation import Situation
from node.group.next_table.states import Moved, Stopped
from node.group.open_group import LocalPlayer, OpenGroup
from node.group.presence import Computer, Terms
from node.group.presence_sender import FAREWELL_SECONDS
from node.group.roles.elsewhere import Elsewhere
from node.group.roles.first_table import (
    Show,
    describe_table,
    follow_addresses,
    own_computer,
    save_port,
    saved_port,
    with_status,
)
from node.group.whereabouts import Place
from node.network import mdns
from node.network.adapter import hosting_warning
from node.network.broker_links import watch_outage
from node.network.interfaces import announced_addresses, reserve_port
from node.network.invite import Invite
from node.replica.genesis import MEMBERS_MAX, lobby_id_of
from node.replica.membership import Membership, new_member
from node.replica.names import TABLE_MARK, name_key, table_nickname, validate_name
from node.storage.app_settings import update_app_settings
from node.storage.config import load_internet
from node.storage.internet import (
    NO_OPTIONS,
    InternetOptions,
    InternetSettings,
    choose_internet,
    public_hosts,
)
from node.storage.keystore import credentials_of
from node.storage.stored_lobby import StoredLobby, last_table_id, save_lobby
from node.storage.table_file import Table
from node.texts import Text
from node.views.lobby import LobbyPlayer, LobbyView
from transport.base import Address
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import LinkListener
from transport.link import NO_CHAIN, Link

GIVE_WAY_SECONDS = 3.0
"""How long the host with the greater key waits for the other to stay, if both want to leave."""
GIVE_WAY_PAUSE_SECONDS = 0.3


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

    def reopens(self, stored: StoredLobby) -> bool:
        """Return True if this is the stored lobby, whose rules may have changed.

        Until a group has played, only the table's name identifies it.
        """
        if self.group is None:
            return stored.is_first and name_key(stored.name) == name_key(self.name)
        return stored.group == self.group


class LobbyHost:
    """The host's side of the lobby in which players gather for a new table.

    By starting the game, the host approves all players that the lobby lists.

    Attributes:
        own: The record that describes this computer to its peers.
        driver: Runs the lobby.
        elsewhere: Offers another lobby of the group, or a table at which it is playing.
    """

    def __init__(
        self,
        group: OpenGroup,
        plan: NewTable,
        own: Computer,
        internet: InternetSettings | None,
        show: Show,
    ) -> None:
        """Make this lobby the group's current role. `serve` lets computers reach it."""
        self._group, self._plan, self._show = group, plan, show
        self.own = own
        self._set_name(self._own_name(is_table=plan.is_table))
        self._arrivals: list[PendingRequest] = []
        self._uninvited: list[PendingRequest] = []
        self._relay_warning: Text | None = None
        self._stored: StoredLobby | None = None
        self._last_table = last_table_id(group.player.data_dir)
        self._until_closed = trio.CancelScope()
        self.elsewhere = Elsewhere(group, _competes_with_lobby)
        self._leaves_for: Place | None = None
        self._has_internet = trio.Event()
        if internet is not None:
            self._has_internet.set()
        group.enter(self, internet, internet)
        self.driver = Driver(group, self, sound_params=[plan.params])

    async def run(self) -> Table | Invite | None:
        """Return the table that the lobby founds. Raises as `Driver.run`.

        After `join_elsewhere`, the result is the invite to follow. After `close`, it is None.
        """
        with self._until_closed:
            return await self.driver.run()
        if self.driver.next_table is not None:
            return None
        if (place := self._leaves_for) is None:
            await self._dismiss_joiners(Text("host_left"))
            return None
        notice = Text("host_moved_on", {"host": self.own.member.nickname, "name": place.host})
        await self._dismiss_joiners(notice)
        return place.invite

    def close(self) -> None:
        """End `run`, which tells the computers in the lobby not to wait for a restart."""
        self._leaves_for = None
        self._until_closed.cancel()

    async def join_elsewhere(self, place_id: str) -> None:
        """End `run` in order to join the place that `elsewhere` offers, if that is still open.

        This lobby accepts no link while it asks there. Of two hosts who click at once, at most one
        therefore finds the other's lobby open.

        Raises:
            OperatorError: That place has closed or is closing, or this lobby's game has started.
        """
        if self._leaves_for is not None:
            return
        place = self._leaves_for = self.elsewhere.shown(place_id)
        try:
            if not await self._stays_open(place):
                raise OperatorError(Text("group_not_found"), ErrorCode.NOT_FOUND)
            if self.driver.next_table is not None:
                raise OperatorError(Text("game_already_started"))
            self._until_closed.cancel()
        finally:
            if not self._until_closed.cancel_called:
                self._leaves_for = None

    async def _stays_open(self, place: Place) -> bool:
        gives_way = place.invite.host < self._group.identity
        deadline = trio.current_time() + (GIVE_WAY_SECONDS if gives_way else 0)
        while not await self.elsewhere.is_open(place):
            if trio.current_time() >= deadline:
                return False
            await trio.sleep(GIVE_WAY_PAUSE_SECONDS)
        return True

    async def _dismiss_joiners(self, reason: Text) -> None:
        peers, answer = self._group.peers, refusal_answer(reason)
        joiners = [peer for peer in peers if peer.presence and peer.presence.requests]
        for peer in joiners:
            if (presence := peer.outgoing.value) is not None:
                peer.outgoing.set(replace(presence, answer=(answer,)))
        with trio.move_on_after(FAREWELL_SECONDS):
            for peer in joiners:
                await peers.wait_closed(peer.link.peer)

    # The role.

    def admission_facts(self) -> AdmissionFacts:
        """Return the data needed to decide on requests to join this lobby.

        A lobby has no chain yet, so the result has a stand-in membership that lists only the host.
        """
        group = self._group
        return AdmissionFacts(
            chain_id=lobby_id_of(group.id), membership=self._membership, me=0,
            params=decode_params(self._plan.params), roster=group.roster,
            closing_stacks=group.results.closing_stacks(group.id),
            keeps_stacks=self._plan.keeps_stacks, seats=self._plan.seats,
            people=group.results.people(group.id),
        )  # fmt: skip

    async def open_hall(self) -> None:
        """Add the rule `hall`. The other computers agree to it as to any change of the rules."""
        if self.driver.next_table is not None:
            raise OperatorError(Text("game_just_started"))
        params = encode_params(replace(decode_params(self._plan.params), hall=1))
        self.driver.rules_check.trust(params)
        self._plan = replace(self._plan, params=params)
        self._membership.open_hall()

    def read_facts(self, _links: Sequence[PeerLink], /) -> HostFacts:
        """Return the proposed table, and those who would play there."""
        plan, facts = self._plan, self.admission_facts()
        self._arrivals, self._uninvited = self._group.admission.listed(facts)
        return HostFacts(
            terms=Terms(plan.name, plan.params, int(plan.keeps_stacks)), seats=plan.seats,
            applicants=[request.applicant for request in self._arrivals],
            latecomers=[request.applicant for request in self._group.admission.latecomers(facts)],
            closing_stacks=facts.closing_stacks,
        )  # fmt: skip

    def show(self, now: Situation) -> None:
        """Store the lobby and show it. It stays as it is once the table is founded."""
        if isinstance(now.state, Moved):
            return
        self._store()
        group, facts, requests = self._group, self.admission_facts(), self.driver.requests
        arrivals = [group.admission.view(facts, request) for request in self._arrivals]
        players = (
            LobbyPlayer(view.name, "phone" if view.guest else "computer", view.id, view.note)
            for view in arrivals
        )
        latecomers = (
            LobbyPlayer(request.applicant.nickname, "computer", request.id, is_latecomer=True)
            for request in group.admission.latecomers(facts)
        )
        bluetooth_warning = hosting_warning() if group.player.bluetooth else ""
        lobby = LobbyView(
            table=self._plan.name, params=self._plan.params, seats=self._plan.seats,
            keeps_stacks=self._plan.keeps_stacks,
            players=(LobbyPlayer(self.own.member.nickname, "computer"), *players, *latecomers),
            agreement=now.agreement, invite=group.link, removed_names=group.roster.removed_names,
            requests=tuple(group.admission.view(facts, request) for request in self._uninvited),
            addresses=requests.addresses(), asks_for_hall=requests.asks_for_hall(),
            warning=self._relay_warning or requests.version_text or bluetooth_warning,
            phone_start=self.driver.autopilot.phone_start,
        )  # fmt: skip
        self._show(lobby, "")

    def _store(self) -> None:
        group, plan = self._group, self._plan
        lobby = StoredLobby(
            group=group.id, is_first=plan.group is None, in_app=group.player.has_home,
            last_table=self._last_table, name=plan.name, params=plan.params,
            previous=plan.previous, keeps_stacks=plan.keeps_stacks,
            internet=() if group.internet is None else (group.internet,),
        )  # fmt: skip
        if lobby != self._stored:
            save_lobby(group.player.data_dir, lobby)
            self._stored = lobby

    # The host's name.

    def use_as_table(self, *, is_table: bool) -> None:
        """Make this computer the table, which frees its owner's name for a phone, or a player.

        The app's later lobbies start with the same choice. Raises `OperatorError` if the game is
        starting, if an arrival has the name that it needs, or if the choice cannot be stored.
        """
        name = self._own_name(is_table=is_table)
        if not isinstance(self.driver.machine.state, Stopped):
            raise OperatorError(Text("game_is_starting"))
        if any(name_key(other.applicant.nickname) == name_key(name) for other in self._arrivals):
            raise OperatorError(Text("here_on_other_device", {"name": name}))
        update_app_settings(self._group.player.data_dir, is_table=is_table)
        self._set_name(name)
        self.driver.step()

    def _own_name(self, *, is_table: bool) -> str:
        owner = self._group.player.config.nickname.removesuffix(TABLE_MARK)
        return table_nickname(owner) if is_table else owner

    def _set_name(self, name: str) -> None:
        own = self.own = replace(self.own, member=replace(self.own.member, nickname=name))
        self._membership = Membership.genesis([new_member(own.member, votes=True)], [0])
        if decode_params(self._plan.params).hall:
            self._membership.open_hall()

    # Links.

    async def serve(self, listen: Address, task_status: trio.TaskStatus[None]) -> None:
        """Accept incoming links over the network, relays and Bluetooth, until cancelled.

        Each of these is used only if it is enabled. Raises `OperatorError` if listening fails.
        """
        group, is_hidden, player = self._group, self._group.is_hidden, self._group.player
        if is_advertised := self._plan.advertises and not is_hidden:
            self.driver.requests.open_to_nearby()
        advertise = partial(self.driver.requests.advertisement, self._plan.name)

        async def serve_link(link: Link) -> None:
            if self._leaves_for is None:
                await group.peers.serve(link)

        listener = LinkListener(
            credentials_of(player.keys), group.id, lambda _: True, self.driver.counters, serve_link,
            is_member=group.peers.knows,
        )  # fmt: skip
        async with trio.open_nursery() as nursery:
            if not is_hidden:
                with trying_to(f"listen on {listen}"):
                    await nursery.start(listener.serve, listen)
            nursery.start_soon(self._accept_brokered, listener)
            nursery.start_soon(follow_addresses, group, self, listen)
            if player.bluetooth is not None:
                local_links = player.bluetooth(group.id, NO_CHAIN)
                if is_advertised:
                    local_links.advertise(listen, advertise)
                nursery.start_soon(local_links.receive, listener)
            if is_advertised:
                warn = group.notices.warn_of_discovery
                nursery.start_soon(mdns.advertise_table, listen, advertise, warn)
                nursery.start_soon(self.elsewhere.search)
            task_status.started()

    def internet_offer(self) -> InternetSettings:
        """Return the lobby's settings for internet play, or those that it would get if enabled.

        Raises:
            OperatorError: There is no relay, or the player wants to hide their address.
        """
        if self._group.internet is not None:
            return self._group.internet
        plan = replace(self._plan, internet=InternetOptions(enabled=True))
        internet = _host_internet(self._group.player, plan)
        assert internet is not None, "it was asked for"
        if internet.relay_only:
            raise OperatorError(Text("table_shows_address"))
        return internet

    def switch_to_internet(self) -> None:
        """Let players also join through internet relays, and list these in the invite.

        PROTOCOL 15.2 allows this in an open lobby. Open links and old invites stay valid. Raises
        `OperatorError` if the game has already started, or if `internet_offer` raises it.
        """
        if self.driver.next_table is not None:
            raise OperatorError(Text("game_already_started"))
        internet = self._group.internet = self._group.next_internet = self.internet_offer()
        self._group.notices.tell_once(internet.notice)
        self._has_internet.set()
        self.driver.step()

    async def _accept_brokered(self, listener: LinkListener) -> None:
        await self._has_internet.wait()
        internet, credentials = self.internet_offer(), credentials_of(self._group.player.keys)
        rendezvous = Rendezvous(
            internet.brokers, internet.secret, credentials, is_member=self._group.peers.knows
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(rendezvous.run, listener.accept_brokered)
            await watch_outage(rendezvous, partial(setattr, self, "_relay_warning"))


async def host_table(
    group: OpenGroup, plan: NewTable, show: Show, stored: StoredLobby | None = None
) -> Table | Invite | None:
    """Host a lobby until the game starts, and return the table, which is stored and current.

    The result is None if the player closes the lobby, and an invite if they leave it for another
    place of the group. `stored` is this lobby before a restart.

    Raises:
        OperatorError: A setting is invalid, listening fails, or a file cannot be written.
    """
    player, notices = group.player, group.notices
    data_dir, config = player.data_dir, player.config
    if problem := validate_name("table name", plan.name):
        raise OperatorError(problem)
    if not 1 <= plan.seats <= MEMBERS_MAX:
        raise OperatorError(f"a table needs 1 to {MEMBERS_MAX} seats, not {plan.seats}")
    internet = _host_internet(player, plan, stored)
    with reserve_port(config.listen, saved_port(data_dir)) as address:
        save_port(data_dir, config, address)
    if internet is not None:
        notices.tell_once(internet.notice)
    own = own_computer(player, announced_addresses(address, public_hosts(config.public, internet)))
    with with_status(data_dir, show) as show_lobby:
        lobby = LobbyHost(group, plan, own, internet, show_lobby)
        async with trio.open_nursery() as nursery:
            await nursery.start(lobby.serve, address)
            table = await lobby.run()
            nursery.cancel_scope.cancel()
    if isinstance(table, Table) and player.unattended is None:
        describe_table(table.descriptor, notices)
    return table


def _competes_with_lobby(place: Place) -> bool:
    """Return True for another lobby, and for a game that is more than one player's leftover."""
    is_new_game = place.playing > 0 and place.recency > 0  # One computer may serve many phones.
    return place.kind == "lobby" or place.is_busy or is_new_game


def _host_internet(
    player: LocalPlayer, plan: NewTable, stored: StoredLobby | None = None
) -> InternetSettings | None:
    """Return the internet settings for a new lobby, or None without internet play.

    Raises `OperatorError` as `choose_internet` does.
    """
    options = plan.internet.over(player.internet)
    inherits = plan.previous and options.enabled is not False
    known = stored.internet[0] if stored and stored.internet else None
    if known is None and inherits:
        known = load_internet(player.data_dir.table_dir(plan.previous))
    return choose_internet(options, player.config.internet, known, is_new_table=True)
