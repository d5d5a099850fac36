"""The browser app's lobby: connects the network lobby, the waiting guests and nearby tables."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import lru_cache

import segno
import trio

from consensus.encoding import DecodeError, digest, encode
from consensus.protocol.validators import faults_tolerated
from node.admission.lobby import DECLINES_PER_ADDRESS, OpenLobby
from node.admission.lobby_messages import LOBBY_GUESTS_MAX, LobbyView
from node.errors import OperatorError
from node.game.params import JoinRule, decode_params
from node.game.registry import rules_of_table
from node.network.invite import TABLE_INVITE, Invite
from node.network.mdns import DiscoveredTable, browse_tables
from node.network.site_link import internet_notice, site_link
from node.replica.names import normalize_name
from node.settings.new_table import table_summary
from node.terminal.status_text import as_sentence
from node.web.guests import GuestServer
from node.web.lobby import (
    LobbyPlayer,
    LobbyState,
    LobbyVisit,
    LobbyVisitReply,
    NearbyTable,
    SeatRequest,
    WaitingGuest,
    WaitingList,
)
from node.web.routes import guest_link
from transport.base import parse_address

REFRESH_SECONDS = 0.25
"""Interval at which the guests' changes reach the host and the joiners. It bounds the number of
updates that a flood of requests can cause.
"""
BROWSE_PAUSE_SECONDS = 1
"""Pause between two searches for nearby tables."""
NO_PHONES = "Phones cannot join, because this table allows no late arrivals."
NO_NETWORK = "This computer is not on a network, so phones cannot join."


class HostedLobby:
    """The lobby of a host who uses the browser app.

    Pass `attach` as `on_open` and `show` as `on_change` to `node.admission.lobby.host`, and keep
    `run` going until that returns.
    """

    def __init__(
        self, guest_server: GuestServer, identity: bytes, on_change: Callable[[], None]
    ) -> None:
        """Create the lobby of the host `identity`. `on_change` is called if `state` may differ."""
        self._identity = identity
        self._guest_server = guest_server
        self._on_change = on_change
        self._guests = WaitingList(LOBBY_GUESTS_MAX, DECLINES_PER_ADDRESS)
        self._lobby: OpenLobby | None = None
        self._view: LobbyView | None = None

    def attach(self, lobby: OpenLobby) -> None:
        """Take control of the network lobby."""
        self._lobby = lobby

    def show(self, view: LobbyView) -> None:
        """Store the network lobby's latest state."""
        self._view = view
        self._on_change()

    async def run(self) -> None:
        """Let guests wait at the guest server, until cancelled."""
        self._guest_server.lobby = self
        published = None
        try:
            while True:
                await trio.sleep(REFRESH_SECONDS)
                self._guests.expire(trio.current_time())
                if self._lobby is not None and self._view is not None:
                    self._lobby.set_guests(self._seated_names())
                if (state := self.state()) != published:
                    published = state
                    self._on_change()
        finally:
            self._guest_server.lobby = None

    def state(self) -> LobbyState | None:
        """Return the lobby as the host sees it, or None before it is open."""
        if self._lobby is None or (view := self._view) is None:
            return None
        address, phone_link, link = self._links(view)
        warning = view.relay_warning or view.version_text
        computers = self._lobby.requests().items()
        phones = self._guests.with_status("waiting")
        return replace(
            self._public_state(view.nicknames[0]),
            is_host=True,
            link=link,
            address=address,
            # Phones do not need the table's invite, and a smaller code scans from farther away.
            qr=_qr_rows(phone_link) if phone_link else (),
            requests=(
                *(SeatRequest(identity.hex(), name, "computer") for identity, name in computers),
                *(SeatRequest(guest.id, guest.name, "phone") for guest in phones),
            ),
            notice=(warning and as_sentence(warning))
            or ("" if phone_link else NO_PHONES if self._is_closed else NO_NETWORK),
            internet_notice=internet_notice(view.internet, is_host=not self._is_closed),
        )

    def _links(self, view: LobbyView) -> tuple[str, str, str]:
        """Return the address that phones can type, their link, and the link for everyone."""
        if self._is_closed:
            return "", "", view.invite
        if phone_link := site_link(view.internet, self._identity):
            return "", phone_link, site_link(view.internet, self._identity, view.invite)
        if not (address := self._guest_server.feed.guest_address):
            return "", "", view.invite
        invite = self._guest_invite
        return address, guest_link(address, invite), guest_link(address, invite, view.invite)

    def start(self) -> None:
        """Start the game with the players who have arrived. Raises `OperatorError` if too early."""
        lobby, _ = self._require_open()
        lobby.set_guests(self._seated_names())  # The joiners approve the guests that they saw.
        lobby.start()

    def decide(self, request_id: str, *, approve: bool) -> None:
        """Approve or decline one of `LobbyState.requests`.

        Raises:
            OperatorError: The request is gone, or the guest cannot be seated.
        """
        lobby, view = self._require_open()
        if request_id in {identity.hex() for identity in lobby.requests()}:
            lobby.decide(bytes.fromhex(request_id), approve=approve)
        else:
            now = trio.current_time()
            self._guests.decide(request_id, approve=approve, taken=view.nicknames, now=now)
            self._on_change()

    def visit(self, visit: LobbyVisit, address: str, *, is_invited: bool) -> LobbyVisitReply:
        """Handle a guest's request. See `GuestLobby`."""
        _, view = self._require_open()
        if not visit.name:
            self._guests.leave(visit.ticket)
            return LobbyVisitReply(self._public_state(""))
        if self._is_closed:
            return LobbyVisitReply(self._public_state(""), refused=NO_PHONES)
        arrival = WaitingGuest(normalize_name(visit.name), address, trio.current_time())
        try:
            guest = self._guests.receive(
                visit.ticket, arrival, is_invited=is_invited, taken=view.nicknames
            )
        except OperatorError as error:
            return LobbyVisitReply(self._public_state(""), refused=str(error))
        if guest.status != "seated":
            return LobbyVisitReply(self._public_state(""), guest.status)
        return LobbyVisitReply(self._public_state(guest.name), "seated", invite=self._guest_invite)

    @property
    def _is_closed(self) -> bool:
        """True if nobody can join after the start, which is when guests do."""
        return decode_params(self._require_open()[0].params).join_rule == JoinRule.CLOSED

    @property
    def _guest_invite(self) -> str:
        return self._guest_server.feed.guest_invite

    def _require_open(self) -> tuple[OpenLobby, LobbyView]:
        if self._lobby is None or self._view is None:
            raise OperatorError("the lobby is not open yet")
        return self._lobby, self._view

    def _seated_names(self) -> tuple[str, ...]:
        return tuple(guest.name for guest in self._guests.with_status("seated"))

    def _public_state(self, viewer: str) -> LobbyState:
        view = replace(self._require_open()[1], guests=self._seated_names(), internet=None)
        state = joined_lobby_state(view, viewer)
        assert state is not None, "the host's own view has its name and a preview"
        return state


def joined_lobby_state(view: LobbyView, nickname: str) -> LobbyState | None:
    """Return the lobby as the player `nickname` sees it, or None while they have no seat."""
    if view.preview is None or not view.nicknames:
        return None
    computers = (
        LobbyPlayer(name, "computer", is_you=name == nickname, is_host=index == 0)
        for index, name in enumerate(view.nicknames)
    )
    phones = (LobbyPlayer(name, "phone", is_you=name == nickname) for name in view.guests)
    return LobbyState(
        table=view.preview.name,
        host=view.nicknames[0],
        terms=_terms(view.preview.params),
        players=(*computers, *phones),
        tolerated=faults_tolerated(len(view.nicknames)),
        internet_notice=internet_notice(view.internet, is_host=False),
    )


def joining_progress(view: LobbyView) -> str:
    """Return one sentence for a joiner for whom `joined_lobby_state` is None."""
    if view.awaiting_approval:
        return "Waiting for the host to let you in…"
    return "Waiting for the host to start…" if view.seats else "Reconnecting to the host…"


@lru_cache(maxsize=1)
def _terms(encoded_params: bytes) -> str:
    """Return a summary of the rules, or "" if they are invalid. No joiner signs such rules."""
    try:
        params = decode_params(encoded_params)
    except DecodeError:
        return ""
    rules = rules_of_table(params.rules)
    return "" if isinstance(rules, str) else table_summary(params, rules)


@lru_cache(maxsize=1)
def _qr_rows(link: str) -> tuple[str, ...]:
    return tuple("".join(map(str, row)) for row in segno.make_qr(link).matrix)


class NearbyTables:
    """The tables that are advertised on the local network.

    An advertisement is not authenticated. Each id is therefore a hash of the whole invite, so that
    a click joins the entry that the player saw, even if a forged one appears at that moment.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Create an empty list. `on_change` is called whenever `listing` has changed."""
        self._on_change = on_change
        self._tables: dict[str, DiscoveredTable] = {}
        self._latest: dict[str, DiscoveredTable] = {}

    async def run(self) -> None:
        """Search again and again, until cancelled. The list starts empty."""
        self._tables, self._latest = {}, {}
        while True:
            try:
                self.update(await browse_tables())
            except OperatorError:  # There is no network now, or a firewall blocks the search.
                self.update(())
            await trio.sleep(BROWSE_PAUSE_SECONDS)

    def update(self, found: Iterable[DiscoveredTable]) -> None:
        """List the results of this search and of the previous one, since a reply can get lost."""
        latest = {digest("nearby", encode(table.invite))[:16].hex(): table for table in found}
        tables, self._latest = self._latest | latest, latest
        if tables != self._tables:
            self._tables = tables
            self._on_change()

    def listing(self) -> tuple[NearbyTable, ...]:
        """Return the tables, sorted by name."""
        entries = (
            NearbyTable(
                key, table.name, table.member, parse_address(table.invite.addresses[0]).host,
                started=table.invite.version == TABLE_INVITE,
            )
            for key, table in self._tables.items()
        )  # fmt: skip
        return tuple(sorted(entries, key=lambda entry: (entry.table, entry.host, entry.id)))

    def invite(self, table_id: str) -> Invite:
        """Return the open invite of a listed table. Raises `OperatorError` if it is gone."""
        if table_id not in self._tables:
            raise OperatorError("that table is no longer nearby: pick another, or paste its link")
        return self._tables[table_id].invite
