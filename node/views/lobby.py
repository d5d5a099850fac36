"""What a player sees of a lobby, and of the requests to join (PROTOCOL 15.3, 15.4)."""

from typing import Literal, TypeAlias

import msgspec

from node.texts import Text, Wording

RELAY = "relay"
"""The one address of all phones that come through a relay, which hides their IP addresses."""
PROXY = "proxy"
"""The one address of all phones from outside for which no trusted proxy gives an IP address."""

AddressState: TypeAlias = Literal["limited", "allowed", "declined", "blocked"]
"""What an address gets beyond its first seats: a question to the player, more seats, or none.

A blocked address also loses the seats that it has.
"""


PlaceKind: TypeAlias = Literal["lobby", "game", "results"]


class GroupPlace(msgspec.Struct, frozen=True, kw_only=True):
    """A lobby or table of one of the player's groups, as a known computer on the LAN reports it.

    Attributes:
        id: Selects this place in a request to join.
        group: The group id in hexadecimal.
        name: The name of the table or of the group's last game, or "".
        host: The name under which the player knows that computer.
        kind: Whether it hosts a lobby, is in a game, or is on the results of one.
    """

    id: str
    group: str
    name: str
    host: str
    kind: PlaceKind


def address_text(address: str) -> str:
    """Return the words that say where a phone comes from, such as `from 192.0.2.7`."""
    return f"through the {address}" if address in {RELAY, PROXY} else f"from {address}"


class AddressView(msgspec.Struct, frozen=True, kw_only=True):
    """An address from which phones have joined at this computer. Only its owner sees it.

    Attributes:
        address: An IPv4 address, an IPv6 /56 prefix, or `relay`.
        names: The phones from there that have a seat in this lobby or at this table.
        keys: How many phones have joined from there in all games of the group.
        state: The owner's decision. `limited` means that there is none.
        is_asking: A further phone waits for that decision.
    """

    address: str
    names: tuple[str, ...] = ()
    keys: int = 0
    state: AddressState = "limited"
    is_asking: bool = False


class JoinRequestView(msgspec.Struct, frozen=True, kw_only=True):
    """A pending request to join a lobby or a table.

    Attributes:
        id: The id by which the request is approved or declined. It is a hash of the request, the
            applicant's opening stack and any seat that the applicant would take over.
        key: The applicant's identity key, in hexadecimal.
        guest: The applicant is a phone, which never votes.
        stack: The opening stack.
        approved: This node has approved the request, or does so without being asked.
        uninvited: The applicant is not known, and has not presented an invite.
        replaces: The index of the guest whose seat the applicant would take over, if any.
        note: Words to show after the name, such as "on a new device", or "".
    """

    id: str
    key: str
    name: str
    guest: bool = False
    stack: int
    approvals: int = 0
    needed: int = 1
    approved: bool = False
    uninvited: bool = False
    replaces: tuple[int, ...] = ()
    note: Wording = ""


class Agreement(msgspec.Struct, frozen=True, kw_only=True):
    """One computer's view of the players' agreement to start a table. Players are given by name.

    A player agrees with a click on a button such as Start now or Ready.

    Attributes:
        shown: An id of what the other fields show. The click passes it back, so the player agrees
            to exactly what they saw, even if the lobby has changed since.
        computers: The computers that would start the table.
        phones: The players on phones that the local player admits by agreeing.
        notes: Sentences that the player should read before agreeing, such as who is new to them.
        has_agreed: The local player has agreed.
        must_confirm: The table differs from what the player agreed to, so they must agree again.
        waiting_for: The players who hold up the agreement. Pressing Start would leave them out.
        disputed: Each player who refuses to play with another one, and each player so refused. The
            local player is not listed.
        without: The names in `disputed` that are left out by default when the player next agrees.
    """

    shown: str = ""
    computers: tuple[str, ...] = ()
    phones: tuple[str, ...] = ()
    notes: tuple[Text, ...] = ()
    has_agreed: bool = False
    must_confirm: bool = False
    waiting_for: tuple[str, ...] = ()
    disputed: tuple[str, ...] = ()
    without: tuple[str, ...] = ()


class PhoneStart(msgspec.Struct, frozen=True, kw_only=True):
    """How far the phones are from starting a table, in a lobby or on a podium (PROTOCOL 15.4).

    Attributes:
        id: What a tap names and signs, or "" if the owner does not let phones start.
        starter: In a lobby, the one player who can start, or "" while there is none.
        tapped: The connected players who have tapped. In a hall, it lists only 64 of them.
        missing: How many more must tap. With 0, the table is about to start.
        is_automatic: The server is unattended. Any phone that wants to play starts a countdown.
        seconds: What is left of that countdown, or None if it is not running.
    """

    id: str = ""
    starter: str = ""
    tapped: tuple[str, ...] = ()
    missing: int = 1
    is_automatic: bool = False
    seconds: int | None = None


class LobbyPlayer(msgspec.Struct, frozen=True):
    """A player in a lobby.

    Only the host gets `request`, the id with which it can decline the player's join request, and
    `note`, a warning such as "on a new device". `is_latecomer` marks a computer that has found the
    lobby full, and joins after the start.
    """

    name: str
    kind: Literal["computer", "phone"]
    request: str = ""
    note: Wording = ""
    is_latecomer: bool = False


class LobbyView(msgspec.Struct, frozen=True, kw_only=True):
    """The lobby of a new table.

    Attributes:
        table: The table's name.
        params: The encoded `GameParams`.
        keeps_stacks: True if players start with their last stacks instead of the buy-in.
        seats: The game starts automatically once this many computers are in the lobby.
        players: The host, and then the others in order of arrival. On the host's side, the
            computers that have found the lobby full come last.
        invite: On the host's side, the link for computers; otherwise "".
        requests: On the host's side, the uninvited players who wait to be let in.
        removed_names: The people that this player has removed from the group and not let back in.
        addresses: On the host's side, the addresses that phones share, or that it keeps out.
        asks_for_hall: A phone has found all seats taken, and the host should decide on a hall.
        warning: A problem with the relays, the players' versions or Bluetooth; or "".
        phone_start: None unless phones could start the game.
    """

    table: str
    params: bytes
    seats: int
    players: tuple[LobbyPlayer, ...]
    agreement: Agreement
    keeps_stacks: bool = False
    invite: str = ""
    requests: tuple[JoinRequestView, ...] = ()
    removed_names: tuple[str, ...] = ()
    addresses: tuple[AddressView, ...] = ()
    asks_for_hall: bool = False
    warning: Wording = ""
    phone_start: PhoneStart | None = None
