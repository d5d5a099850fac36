"""Finds a group's lobby or table on the LAN, for a node that has no table (PROTOCOL 15.5).

Anyone can forge an advertisement, so it only tells the node where to dial. A place counts once a
known computer has completed the handshake there, and has sent its presence. The node sends nothing
else, and closes the link. To go there, it follows the place's invite like any other.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from functools import cache
from typing import Self

import msgspec
import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import DecodeError, digest, encode
from node.errors import OperatorError
from node.group.open_group import last_members
from node.group.presence import PRESENCE_BYTES_MAX, Presence, parse_presence
from node.group.renames import RosterWithPeople
from node.group.roster import Entry, Roster
from node.network.frames import ServiceFrame
from node.network.interfaces import is_neighbor
from node.network.invite import Invite
from node.network.invite_dialing import dial_inviter
from node.network.mdns import GROUP_INVITES_MAX, DiscoveredTable
from node.replica.names import validate_name
from node.results.result_store import ResultStore
from node.results.summary import Status
from node.storage.keystore import Keys
from node.views.lobby import GroupPlace, PlaceKind
from transport.base import LinkClosed
from transport.link import NO_CHAIN, Link

VISIT_SECONDS = 4.0
"""How long a computer on the LAN has for the handshake and its presence."""
REVISIT_SECONDS = 10.0
"""The pause before a computer is asked again. Its advertisement does not show every change."""


class KnownGroup(msgspec.Struct, frozen=True, kw_only=True):
    """What a player has stored about a group.

    Attributes:
        keys: The player's keys.
        names: The name of each other known computer, by identity key.
        games: The ids of the games that count, oldest first.
        is_over: The last of those games has ended.
        roster: Tells whether a computer may use a new name.
    """

    keys: Keys
    names: Mapping[bytes, str]
    games: Sequence[bytes]
    is_over: bool
    roster: Roster = msgspec.field(default_factory=Roster)

    @classmethod
    def read(cls, group: bytes, keys: Keys, roster: Roster, results: ResultStore) -> Self:
        """Collect the facts about the group with this id."""
        roster = RosterWithPeople.of(roster, results.people(group))
        entries = (*last_members(results, group, before=NO_CHAIN), *roster.entries)
        names = {
            e.identity: e.name for e in entries if not (e.guest or roster.is_removed(e.identity))
        }
        names.pop(keys.identity.public_key, None)
        games = [game[-1].summary for game in results.games(group)]
        return cls(
            keys=keys, names=names, games=[summary.game for summary in games],
            is_over=bool(games) and games[-1].status == Status.ENDED, roster=roster,
        )  # fmt: skip


class Place(msgspec.Struct, frozen=True, kw_only=True):
    """The lobby or table at which a known computer has said that it is.

    Attributes:
        invite: Leads to that computer.
        host: The name under which the player knows that computer.
        kind: What the player would find there.
        name: The table's name. It is "" for a lobby.
        chain_id: The table's id, or `NO_CHAIN` for a lobby.
        game: The id of the table's game, or empty for a lobby.
        playing: How many computers play there. It is 0 unless the table is live.
        recency: 0 for the player's last game, -1 for an earlier one, and 1 for any other.
    """

    invite: Invite
    host: str
    kind: PlaceKind
    name: str = ""
    chain_id: bytes = NO_CHAIN
    game: bytes = b""
    playing: int = 0
    recency: int = 1

    @property
    def id(self) -> str:
        """Identifies what the player was shown. It is the same for all computers of one table."""
        where = self.invite.host if self.kind == "lobby" else self.chain_id
        return digest("place", encode((self.invite.group, where)))[:16].hex()

    @property
    def is_busy(self) -> bool:
        """True if several computers play there, and the player knows of no later game."""
        return self.playing > 1 and self.recency >= 0

    @property
    def view(self) -> GroupPlace:
        """The place as a user interface shows it."""
        return GroupPlace(
            id=self.id, group=self.invite.group.hex(), name=self.name, host=self.host,
            kind=self.kind,
        )  # fmt: skip


def best_place(places: Iterable[Place]) -> Place | None:
    """Return the place of one group at which its players most likely are."""

    def preference(place: Place) -> tuple[object, ...]:
        is_lobby, is_over = place.kind == "lobby", place.kind == "results"
        return place.is_busy, is_lobby, place.recency, place.playing, is_over, place.invite.host

    return max(places, key=preference, default=None)


class Whereabouts:
    """Asks the known computers that are advertised on the LAN where they are."""

    def __init__(
        self, read_group: Callable[[bytes], KnownGroup | None], on_change: Callable[[], None]
    ) -> None:
        """Start without a place.

        Args:
            read_group: Returns None for the id of a group whose computers must not be dialed.
            on_change: Called when `places` may have changed.
        """
        self._read_group, self._on_change = read_group, on_change
        self._visited_at: dict[DiscoveredTable, float] = {}
        self._places: dict[DiscoveredTable, Place | None] = {}

    @property
    def places(self) -> list[Place]:
        """The place of each computer that has answered."""
        return [place for place in self._places.values() if place is not None]

    def clear(self) -> None:
        """Forget all places, so that the next `update` asks again."""
        self._visited_at, self._places = {}, {}
        self._on_change()

    async def update(self, advertised: Iterable[DiscoveredTable]) -> None:
        """Drop the places that are no longer `advertised`, and visit the computers that are due.

        Those that have waited longest come first, so forged advertisements cannot hide a real one.
        """
        self._visited_at = {table: self._visited_at.get(table, -math.inf) for table in advertised}
        self._places = {t: place for t, place in self._places.items() if t in self._visited_at}
        self._on_change()
        now, read_group, visits = trio.current_time(), cache(self._read_group), 0
        async with trio.open_nursery() as nursery:
            for table, visited_at in sorted(self._visited_at.items(), key=lambda item: item[1]):
                if visits == GROUP_INVITES_MAX or now < visited_at + REVISIT_SECONDS:
                    break
                self._visited_at[table] = now
                known = table.invite and read_group(table.invite.group)
                if known and table.require_invite().host in known.names:
                    nursery.start_soon(self._visit, table, known)
                    visits += 1
                else:
                    self._places.pop(table, None)

    async def _visit(self, table: DiscoveredTable, known: KnownGroup) -> None:
        place = await visit(table.require_invite(), known)
        if table in self._visited_at:
            self._places[table] = place
            self._on_change()


async def visit(invite: Invite, known: KnownGroup) -> Place | None:
    """Return the place of the known computer that `invite` names, or None if it offers none.

    No player has asked for this dial, so it goes only to addresses in this computer's subnets.
    """
    invite = replace(invite, addresses=tuple(filter(is_neighbor, invite.addresses)))
    with trio.move_on_after(VISIT_SECONDS), suppress(OperatorError, LinkClosed, DecodeError):
        async with aclosing(await dial_inviter(known.keys, invite, None, None)) as link:
            return _place_of(invite, link.peer_chain_id, await _first_presence(link), known)
    return None


async def _first_presence(link: Link) -> Presence:
    while True:
        for frame in await link.receive():
            if frame[0] == ServiceFrame.PRESENCE and len(frame) <= PRESENCE_BYTES_MAX:
                return parse_presence(frame, link.peer)


def _place_of(
    invite: Invite, chain_id: bytes, presence: Presence, known: KnownGroup
) -> Place | None:
    """Interpret a presence from a link whose handshake has named the table `chain_id`."""
    sender = Entry.of(presence.sender.member)
    host = sender.name if known.roster.knows(sender) else known.names[invite.host]
    if presence.chain_id != chain_id or key_id(known.keys.identity.public_key) in presence.removed:
        return None
    if chain_id == NO_CHAIN:  # Without a table, only a host accepts links.
        return Place(invite=invite, host=host, kind="lobby")
    if not (presence.table and (presence.dealers or presence.online)):
        return None
    descriptor = presence.table[0].descriptor
    game = descriptor.continues or chain_id
    recency = 1 if game not in known.games else 0 if game == known.games[-1] else -1
    # A stalled table admits nobody, and one of an earlier game has been abandoned.
    is_open = recency >= 0 and (presence.is_finished or presence.has_admitted)
    if not (presence.online or is_open) or validate_name("table name", descriptor.name):
        return None
    is_over = presence.is_finished or (recency == 0 and known.is_over)
    return Place(
        invite=invite, host=host, kind="results" if is_over else "game", name=descriptor.name,
        chain_id=chain_id, game=game, playing=len(presence.online), recency=recency,
    )  # fmt: skip
