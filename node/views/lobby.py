"""What a player sees of a lobby, and of the requests to join (PROTOCOL 15.3, 15.4)."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRequestView:
    """A pending request to join a lobby or a table.

    Attributes:
        id: A hash of the request, its stack and the seat that it replaces. A decision names it.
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
    note: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Agreement:
    """The state of the agreement on a table, on one computer. Players are given by name.

    Attributes:
        shown: Identifies what the other fields show. A click passes it back, and so agrees to
            exactly that, whatever has changed since.
        computers: The computers that would found the table.
        phones: The phones that a click approves too.
        notes: Sentences that the player should read before a click, such as who is new to them.
        has_agreed: The local player has clicked.
        must_confirm: The table differs from what the player has agreed to, so it takes a new click.
        waiting_for: The players that hold up the agreement, and that Start would leave out.
        disputed: The players who have removed or left out one of the others, and those others.
        without: The names in `disputed` that the next click leaves out by default.
    """

    shown: str = ""
    computers: tuple[str, ...] = ()
    phones: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    has_agreed: bool = False
    must_confirm: bool = False
    waiting_for: tuple[str, ...] = ()
    disputed: tuple[str, ...] = ()
    without: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LobbyPlayer:
    """A player in a lobby.

    Only the host gets `request`, the id with which it can decline the player's join request, and
    `note`, a warning such as "on a new device".
    """

    name: str
    kind: Literal["computer", "phone"]
    request: str = ""
    note: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class LobbyView:
    """The lobby of a new table.

    Attributes:
        table: The table's name.
        params: The encoded `GameParams`.
        keeps_stacks: True if players start with their last stacks instead of the buy-in.
        seats: The number of computers with which the game starts by itself.
        players: The host, and then the others in order of arrival.
        invite: On the host's side, the link for computers; otherwise "".
        requests: On the host's side, the uninvited players who wait to be let in.
        removed_names: The names on this player's removed list.
        warning: A problem with the relays, the players' versions or Bluetooth; or "".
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
    warning: str = ""
