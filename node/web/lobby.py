"""The lobby as the web UI shows it, and the list of guests who wait in it.

A guest's join request is signed for a table id, which does not exist before the start. A waiting
guest therefore has only a name and a random ticket. When the table runs, the page sends the signed
request by itself (PROTOCOL 13.3). The host's approval carries over because an approved guest
receives the guest invite, exactly as if they had scanned the QR code. A remote guest receives an
invite for that one seat instead.
"""

import secrets
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Annotated, Literal, TypeAlias

import msgspec

from node.admission.guest_admission import REQUEST_SECONDS, UNINVITED_MAX
from node.errors import ErrorCode, OperatorError
from node.replica.names import name_key, validate_name

DeviceKind: TypeAlias = Literal["computer", "phone"]


@dataclass(frozen=True, slots=True)
class LobbyPlayer:
    """A player who has arrived in the lobby."""

    name: str
    kind: DeviceKind
    is_you: bool = False
    is_host: bool = False


@dataclass(frozen=True, slots=True)
class SeatRequest:
    """A player without an invite, whom the host has to approve or decline by `id`."""

    id: str
    name: str
    kind: DeviceKind


@dataclass(frozen=True, slots=True, kw_only=True)
class LobbyState:
    """Everything that the web UI needs to draw a lobby for one viewer.

    Attributes:
        table: The table's name.
        host: The host's nickname.
        is_host: Whether the viewer is the host. Only the host gets `link`, `address`, `qr`,
            `requests` and `notice`.
        terms: The table's main rules in one line.
        players: The computers and then the phones, each in order of arrival.
        tolerated: How many of the computers may go offline without pausing the game.
        link: The link for phones and computers, or only the invite if phones cannot join.
        address: The guest server's `host:port`, or "" if phones cannot join or use the site.
        qr: The QR code for phones as rows of "0" and "1", without a margin.
        requests: The players who wait for the host's approval.
        notice: A problem with the relays or versions, or why phones cannot join; otherwise "".
        internet_notice: On a computer, which servers internet play uses, or "" if it is off.
    """

    table: str
    host: str
    is_host: bool = False
    terms: str
    players: tuple[LobbyPlayer, ...]
    tolerated: int
    link: str = ""
    address: str = ""
    qr: tuple[str, ...] = ()
    requests: tuple[SeatRequest, ...] = ()
    notice: str = ""
    internet_notice: str = ""


@dataclass(frozen=True, slots=True)
class NearbyTable:
    """A table that is advertised on the local network. Anyone there can forge all of the fields.

    Attributes:
        id: Selects this advertisement in a request to join.
        table: The table's name.
        host: The nickname of the player who advertises it.
        address: The host name or IP address that joining would dial.
        started: Whether the game is already running.
    """

    id: str
    table: str
    host: str
    address: str
    started: bool


class LobbyVisit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The request that a guest's page repeats while the lobby is open.

    Attributes:
        ticket: A random secret that identifies the browser.
        name: The nickname for a seat, or "" to give up any seat and only see the lobby.
    """

    ticket: Annotated[str, msgspec.Meta(min_length=16, max_length=64)]
    name: Annotated[str, msgspec.Meta(max_length=256)] = ""


@dataclass(frozen=True, slots=True)
class LobbyVisitReply:
    """The reply to a `LobbyVisit`.

    Attributes:
        lobby: The lobby as this guest sees it.
        status: The state of the guest's request, or "" if there is none.
        refused: Why the guest cannot wait in the lobby, or "".
        invite: The guest invite if the guest has a seat, otherwise "".
    """

    lobby: LobbyState
    status: Literal["", "waiting", "seated", "declined"] = ""
    refused: str = ""
    invite: str = ""


@dataclass(slots=True)
class WaitingGuest:
    """A guest in the lobby. `seen_at` is the time of their page's last request, in seconds."""

    name: str
    address: str
    seen_at: float
    status: Literal["waiting", "seated", "declined"] = "waiting"
    id: str = field(default_factory=lambda: secrets.token_hex(8))


class WaitingList:
    """The guests in a lobby, by ticket. It does no I/O and reads no clock.

    A seated guest keeps the seat while their phone sleeps, unless the lobby is full and another
    guest needs it. Requests without the invite have their own limit, and reserve no seat or name.
    """

    def __init__(self, seats: int, declines_per_address: int) -> None:
        """Create an empty list for `seats` guests.

        An IP address needs the invite after `declines_per_address` of its requests were declined.
        """
        self._seats = seats
        self._declines_per_address = declines_per_address
        self._guests: dict[str, WaitingGuest] = {}
        self._declines = Counter[str]()

    def with_status(self, status: str) -> list[WaitingGuest]:
        """Return the guests who have this status, in order of arrival."""
        return [guest for guest in self._guests.values() if guest.status == status]

    def receive(
        self, ticket: str, arrival: WaitingGuest, *, is_invited: bool, taken: Iterable[str]
    ) -> WaitingGuest:
        """Handle a request for a seat or its repetition, and return the ticket's entry.

        The name of an entry never changes, or it could change just before the host approves it.

        Args:
            ticket: The secret by which the guest's page identifies itself.
            arrival: The entry to add if the ticket has none.
            is_invited: Whether the guest presented the guest invite.
            taken: The nicknames of the computers in the lobby.

        Raises:
            OperatorError: The name is invalid or taken, or there is no room.
        """
        guest = self._guests.get(ticket, arrival)
        guest.seen_at = arrival.seen_at
        if is_invited and guest.status != "seated":
            self._seat(guest, taken, arrival.seen_at)
        elif guest is arrival:
            if self._is_blocked(guest):
                guest.status = "declined"
                return guest
            waiting = self.with_status("waiting")
            self._check_name(guest.name, [*taken, *(other.name for other in waiting)])
            if len(waiting) >= UNINVITED_MAX:
                raise OperatorError(
                    f"{UNINVITED_MAX} others are already waiting to join: scan the QR code instead"
                )
        self._guests[ticket] = guest
        return guest

    def decide(self, request_id: str, *, approve: bool, taken: Iterable[str], now: float) -> None:
        """Seat or decline a waiting guest.

        Raises:
            OperatorError: The request is gone, its name is taken by now, or there is no seat.
        """
        waiting = self.with_status("waiting")
        guest = next((guest for guest in waiting if guest.id == request_id), None)
        if guest is None:
            raise OperatorError("that player is no longer waiting to join", ErrorCode.NOT_FOUND)
        if approve:
            self._seat(guest, taken, now)
            return
        self._declines[guest.address] += 1
        for other in waiting:
            if other is guest or self._is_blocked(other):
                other.status = "declined"

    def leave(self, ticket: str) -> None:
        """Remove the entry of a ticket, if it has one."""
        self._guests.pop(ticket, None)

    def expire(self, now: float) -> None:
        """Drop the guests who have no seat and whose page has stopped asking."""
        self._guests = {
            ticket: guest
            for ticket, guest in self._guests.items()
            if guest.status == "seated" or now < guest.seen_at + REQUEST_SECONDS
        }

    def _is_blocked(self, guest: WaitingGuest) -> bool:
        return self._declines[guest.address] >= self._declines_per_address

    def _seat(self, guest: WaitingGuest, taken: Iterable[str], now: float) -> None:
        self._check_name(guest.name, taken)
        seated = {key: other for key, other in self._guests.items() if other.status == "seated"}
        if len(seated) >= self._seats:
            ticket = min(seated, key=lambda key: seated[key].seen_at)
            if now < seated[ticket].seen_at + REQUEST_SECONDS:
                raise OperatorError(f"the table is full: it has {self._seats} seats for phones")
            self.leave(ticket)
        guest.status = "seated"

    def _check_name(self, name: str, taken: Iterable[str]) -> None:
        if problem := validate_name("nickname", name):
            raise OperatorError(problem)
        names = [*taken, *(guest.name for guest in self.with_status("seated"))]
        if name_key(name) in map(name_key, names):
            raise OperatorError(f"another player is named {name}: choose another name")
