"""A lobby in the browser: connects the computers' lobby and the waiting guests."""

from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache

import segno
import trio

from consensus.encoding import DecodeError
from consensus.protocol.validators import faults_tolerated
from node.admission.lobby import DECLINES_PER_ADDRESS, OpenLobby
from node.admission.lobby_messages import LOBBY_GUESTS_MAX, LobbyView
from node.errors import OperatorError
from node.game.params import JoinRule, decode_params
from node.game.registry import rules_of_table
from node.lifecycle.node import Hosting
from node.network.site_link import internet_notice, site_link
from node.replica.names import normalize_name
from node.settings.new_table import table_summary
from node.terminal.status_text import as_sentence
from node.web.feed import TableFeed
from node.web.lobby import (
    LobbyPlayer,
    LobbyState,
    LobbyVisit,
    LobbyVisitReply,
    SeatRequest,
    WaitingGuest,
    WaitingList,
)
from node.web.routes import guest_link

REFRESH_SECONDS = 0.25
"""Interval at which the guests' changes reach the host and the joiners. It bounds the number of
updates that a flood of requests can cause.
"""
NO_PHONES = "Phones cannot join, because this table allows no late arrivals."
NO_GUEST_SERVER = "Phones cannot join, because this computer could not open their page."


class HostedLobby:
    """Adds the waiting guests to the lobby that a node hosts, and shows both to browsers."""

    def __init__(self, feed: TableFeed, on_change: Callable[[], None]) -> None:
        """Serve the lobby of the feed's node. `on_change` is called if the guests have changed."""
        self._feed, self._stage = feed, feed.node.stage
        self._on_change = on_change
        self._guests = WaitingList(LOBBY_GUESTS_MAX, DECLINES_PER_ADDRESS)

    @property
    def is_open(self) -> bool:
        """True while the node hosts a lobby."""
        return isinstance(self._stage.value, Hosting)

    async def run(self) -> None:
        """Pass the guests' changes on to the host and the joiners, until cancelled."""
        published = None
        while True:
            await self._stage.wait_for(lambda _: self.is_open)
            self._guests.expire(trio.current_time())
            lobby, view = self._require_open()
            if view.guests != lobby.guests:
                lobby.update()
            if (state := self.state()) != published:
                published = state
                self._on_change()
            await trio.sleep(REFRESH_SECONDS)

    def state(self) -> LobbyState:
        """Return the lobby as the host sees it. Raises `OperatorError` if none is open."""
        lobby, view = self._require_open()
        address, phone_link, link = self._links(view)
        warning = view.relay_warning or view.version_text
        computers = lobby.requests().items()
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
            or ("" if phone_link else NO_PHONES if self._is_closed else NO_GUEST_SERVER),
            internet_notice=internet_notice(view.internet, is_host=not self._is_closed),
        )

    def _links(self, view: LobbyView) -> tuple[str, str, str]:
        """Return the address that phones can type, their link, and the link for everyone."""
        if self._is_closed:
            return "", "", view.invite
        identity = self._feed.node.keys.identity.public_key
        if phone_link := site_link(view.internet, identity):
            return "", phone_link, site_link(view.internet, identity, view.invite)
        if not (address := self._feed.guest_address):
            return "", "", view.invite
        invite = self._guest_invite
        return address, guest_link(address, invite), guest_link(address, invite, view.invite)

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
            lobby.set_guests(self._seated_names())
            self._on_change()

    def visit(self, visit: LobbyVisit, address: str, *, is_invited: bool) -> LobbyVisitReply:
        """Handle a request from an IP address. Raises `OperatorError` if no lobby is open."""
        lobby, view = self._require_open()
        reply = self._answer(visit, address, view, is_invited=is_invited)
        lobby.set_guests(self._seated_names())
        return reply

    def _answer(
        self, visit: LobbyVisit, address: str, view: LobbyView, *, is_invited: bool
    ) -> LobbyVisitReply:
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
        return self._feed.guest_invite

    def _require_open(self) -> tuple[OpenLobby, LobbyView]:
        if not isinstance(stage := self._stage.value, Hosting):
            raise OperatorError("you are not hosting a lobby")
        return stage.controls, stage.lobby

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
