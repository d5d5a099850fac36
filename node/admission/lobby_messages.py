"""Messages for joining a lobby or table: a frame type byte, then a record (PROTOCOL 15)."""

import enum
from dataclasses import dataclass
from typing import Annotated

import msgspec

from consensus.encoding import Bytes32, Record, Uint, encode
from node.game.params import PLAYERS_MAX
from node.network.address_book import AddressEntry
from node.replica.genesis import ACCEPT_BYTES_MAX, MEMBERS_MAX, Addresses, Descriptor, Text
from node.storage.internet import InternetSettings

JOIN_TIMEOUT_SECONDS = 10
"""Timeout for the join request on a new link, and for the first response to that request."""
HANDOVER_TIMEOUT_SECONDS = 10
"""How long the host waits for joiners to save the table.

A joiner that has signed and lost its link redials for the same time.
"""
REQUEST_LINGER_SECONDS = 5
"""How long a nearby player's join request stays listed after the player disconnects.

Otherwise a flood of short connections would change the list faster than anyone can read it.
"""
REASON_CHARS_MAX = 200
LOBBY_GUESTS_MAX = 16
"""Most guests that can wait in a lobby. More can join once the table runs."""
LOBBY_FRAME_BYTES_MAX = 64 << 10
CONTACTS_PER_FRAME = 32
"""Members per `Contacts` message. With eight signed addresses each, they fit in one lobby frame."""


class LobbyFrameType(enum.IntEnum):
    """The first byte of every lobby frame.

    JOIN, ACCEPT and DESCRIPTOR have the same values as at a running table. WAITING and CONTACTS are
    used to join a running table (`node/admission/desk.py`).
    """

    JOIN = 6
    ACCEPT = 7
    DESCRIPTOR = 23
    ROOM = 32
    REFUSED = 33
    TABLE = 34
    SAVED = 35
    WAITING = 36
    CONTACTS = 37


class RoomMessage(Record, frozen=True):
    """Host to joiner: the number of seats and the seated players, in order of arrival.

    `guests` wait at the host's guest server, and join after the start. `preview` holds the
    descriptor that the host would sign alone, which shows the table's name and rules.
    """

    seats: Annotated[int, msgspec.Meta(ge=1, le=MEMBERS_MAX)]
    nicknames: Annotated[tuple[Text, ...], msgspec.Meta(max_length=MEMBERS_MAX)]
    guests: Annotated[tuple[Text, ...], msgspec.Meta(max_length=LOBBY_GUESTS_MAX)] = ()
    preview: Annotated[tuple[Descriptor, ...], msgspec.Meta(max_length=1)] = ()


class LobbyRefusal(Record, frozen=True):
    """Host to joiner: why the join request was refused, worded for the player. The link closes."""

    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)]


class TableMessage(Record, frozen=True):
    """Host to joiner: every member's signature of the table descriptor, and its addresses."""

    chain_id: Bytes32
    accepts: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=ACCEPT_BYTES_MAX)], ...],
        msgspec.Meta(max_length=MEMBERS_MAX),
    ]
    addresses: Annotated[tuple[Addresses, ...], msgspec.Meta(max_length=MEMBERS_MAX)]


class Saved(Record, frozen=True):
    """Joiner to host: confirms that the table with this chain ID is saved on the joiner's disk."""

    chain_id: Bytes32


class AwaitingApproval(Record, frozen=True):
    """Member to newcomer: how many validators have approved it, and how many are required."""

    approvals: Uint
    needed: Uint


class Contacts(Record, frozen=True):
    """Member to newcomer: one part of the member list.

    `entries` starts at slot `first`, and `count` is the length of the whole list.
    """

    count: Annotated[int, msgspec.Meta(ge=1, le=PLAYERS_MAX)]
    first: Annotated[int, msgspec.Meta(ge=0, lt=PLAYERS_MAX)]
    entries: Annotated[
        tuple[AddressEntry, ...], msgspec.Meta(min_length=1, max_length=CONTACTS_PER_FRAME)
    ]


@dataclass(frozen=True, slots=True)
class LobbyView:
    """The state of a lobby, for display to the host or a joiner.

    Attributes:
        invite: The invite text on the host's side; empty on a joiner's side.
        seats: The number of seats; 0 on a joiner's side while the host is not responding.
        nicknames: The seated players.
        awaiting_approval: Nearby players waiting for the host's approval. On a joiner's side it
            holds only the joiner itself, while it waits.
        version_text: A notice that players use different versions of BitCraps, or "".
        guests: The guests who wait at the host's guest server.
        preview: A descriptor with the table's name and parameters, or None if they are unknown.
        internet: This node's settings for internet play, or None.
        relay_warning: On the host's side, why no relay can be reached, or "".
    """

    invite: str
    seats: int
    nicknames: tuple[str, ...]
    awaiting_approval: tuple[str, ...] = ()
    version_text: str = ""
    guests: tuple[str, ...] = ()
    preview: Descriptor | None = None
    internet: InternetSettings | None = None
    relay_warning: str = ""


def lobby_frame(frame_type: LobbyFrameType, body: Record | bytes) -> bytes:
    """Encode a lobby frame. A `bytes` body, such as a signed envelope, is included unchanged."""
    return bytes((frame_type,)) + (body if isinstance(body, bytes) else encode(body))
