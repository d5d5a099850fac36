"""Tells a player who waits for a table that the group is somewhere else (PROTOCOL 15.5)."""

from collections.abc import Callable
from contextlib import suppress

import trio

from node.errors import ErrorCode, OperatorError
from node.group.open_group import OpenGroup
from node.group.whereabouts import KnownGroup, Place, Whereabouts, best_place, visit
from node.network import mdns
from node.runtime.events import GroupChanged
from node.texts import Text

SEARCH_PAUSE_SECONDS = 4.0
"""The pause between searches of the LAN for the group's other lobbies and tables."""


class Elsewhere:
    """The other place of the group that a host or a joiner offers to its player.

    Attributes:
        place: That place, or None.
    """

    def __init__(self, group: OpenGroup, is_wanted: Callable[[Place], bool]) -> None:
        """`is_wanted` returns True for a place that is worth leaving the node's own for."""
        self.place: Place | None = None
        self._group, self._is_wanted = group, is_wanted
        self._whereabouts = Whereabouts(self._read_group, self._choose)

    async def search(self, is_due: Callable[[], bool] = lambda: True) -> None:
        """Search the LAN whenever `is_due` returns True, until cancelled."""
        group, player = self._group, self._group.player
        is_hidden = group.is_hidden or player.internet.over(player.config.internet).relay_only
        if is_hidden or player.unattended is not None or not self._known().names:
            return
        while True:
            advertised: tuple[mdns.DiscoveredTable, ...] = ()
            if is_due() and mdns.lan_address(player.config.listen) is not None:
                with suppress(OperatorError):
                    advertised = await mdns.browse_tables()
            await self._whereabouts.update(advertised)
            await trio.sleep(SEARCH_PAUSE_SECONDS)

    def shown(self, place_id: str) -> Place:
        """Return `place` if it has this id, or if the id is "". Raises `OperatorError`."""
        if self.place is None or place_id not in {"", self.place.id}:
            raise OperatorError(Text("group_not_found"), ErrorCode.NOT_FOUND)
        return self.place

    async def is_open(self, place: Place) -> bool:
        """Ask the computer of `place` whether it still has a lobby or table to offer."""
        known = self._known()
        found = await visit(place.invite, known) if place.invite.host in known.names else None
        return found is not None and self._is_wanted(found)

    def _known(self) -> KnownGroup:
        group = self._group
        return KnownGroup.read(group.id, group.player.keys, group.roster, group.results)

    def _read_group(self, group_id: bytes) -> KnownGroup | None:
        return self._known() if group_id == self._group.id else None

    def _choose(self) -> None:
        old, group = self.place, self._group
        self.place = best_place(filter(self._is_wanted, self._whereabouts.places))
        if self.place == old:
            return
        group.events.publish(GroupChanged())
        is_news = old is None or self.place is None or old.id != self.place.id
        if self.place is not None and is_news and not group.player.has_home:
            is_lobby = self.place.kind == "lobby"
            where = "hosts another lobby" if is_lobby else "is at a table"
            group.notices.tell(f"{self.place.host} {where} of this group: type `join` to go there.")
