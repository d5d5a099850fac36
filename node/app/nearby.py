"""The list of nearby tables that the app's start screen shows."""

from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import TypeAlias

import trio

from consensus.encoding import digest, encode
from node.errors import ErrorCode, OperatorError
from node.network import mdns
from node.network.invite import Invite
from node.network.mdns import DiscoveredTable, distinct_games
from node.texts import Text, Wording
from node.watched import Watched
from node.web.state.lobby import NearbyTable
from transport.base import parse_address

BROWSE_PAUSE_SECONDS = 1
"""Pause between two searches for nearby tables."""

Search: TypeAlias = Callable[[], Awaitable[Iterable[DiscoveredTable]]]


class NearbyTables:
    """The tables that are advertised on the local network or in Bluetooth range.

    An advertisement is not authenticated. Each id is therefore a hash of the whole invite, so that
    a click joins the entry that the player saw, even if a forged one appears at that moment.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Create an empty list. `on_change` is called when `listing` or `problem` may change."""
        self._on_change = on_change
        self.problem: Wording = ""
        """Why the last search of the local network failed, or ""."""
        self.on_network = Watched[Collection[DiscoveredTable]](())
        """All advertisements on the local network, including those without names."""
        # The last two searches, by whether they used Bluetooth. A reply can get lost in one.
        self._searches: dict[bool, list[tuple[DiscoveredTable, ...]]] = {False: [], True: []}
        self._tables: dict[str, DiscoveredTable] = {}  # In the order in which they appeared.

    async def run(self, scan: Search, is_on: Watched[bool]) -> None:
        """Search the local network for tables until cancelled.

        While `is_on` is true, also search over Bluetooth by calling `scan`.
        """
        try:
            await self._search(scan, is_on)
        finally:
            self._searches, self._tables = {False: [], True: []}, {}
            self.on_network.set(())

    async def _search(self, scan: Search, is_on: Watched[bool]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._repeat, mdns.browse_tables, False)
            while True:
                await is_on.wait_for(bool)
                async with trio.open_nursery() as scanning:
                    scanning.start_soon(self._repeat, scan, True)
                    await is_on.wait_for(lambda value: not value)
                    scanning.cancel_scope.cancel()
                self._searches[True] = []
                self.update((), is_bluetooth=True)

    async def _repeat(self, search: Search, is_bluetooth: bool) -> None:
        while True:
            found: Iterable[DiscoveredTable] = ()
            problem: Wording = ""
            try:
                found = await search()
            except OperatorError as error:
                # Only a `Text` is translated. Being offline, for example, needs no message here.
                problem = error.wording if isinstance(error.wording, Text) else ""
            if not is_bluetooth:
                self.problem = problem
            self.update(found, is_bluetooth=is_bluetooth)
            await trio.sleep(BROWSE_PAUSE_SECONDS)

    def update(self, found: Iterable[DiscoveredTable], *, is_bluetooth: bool = False) -> None:
        """Update the list with the tables `found` by one search of the network or of Bluetooth.

        A table stays listed until two searches in a row have missed it.
        """
        self._searches[is_bluetooth] = [*self._searches[is_bluetooth][-1:], tuple(found)]
        tables = self._found(is_bluetooth=True) | self._found(is_bluetooth=False)
        self._tables = {key: tables[key] for key in (*self._tables, *tables) if key in tables}
        self.on_network.set(tuple(self._found(is_bluetooth=False).values()))
        self._on_change()

    def _found(self, *, is_bluetooth: bool) -> dict[str, DiscoveredTable]:
        searches = self._searches[is_bluetooth]
        return {_id_of(table): table for search in searches for table in search}

    def listing(self) -> tuple[NearbyTable, ...]:
        """Return the games that nearby computers advertise, each once, sorted by name.

        If several computers advertise one game, the oldest advertisement from the local network is
        used. One received over Bluetooth is used only if there is no other.
        """
        on_network = self._found(is_bluetooth=False)
        tables = sorted(self._tables.values(), key=lambda table: _id_of(table) not in on_network)
        entries = (
            NearbyTable(
                key := _id_of(table), table.name, table.member,
                parse_address(table.invite.addresses[0]).host
                if table.invite and key in on_network else "",
                started=table.has_started, version_text=table.version_text,
            )
            for table in distinct_games(tables)
        )  # fmt: skip
        return tuple(sorted(entries, key=lambda entry: (entry.table, entry.host, entry.id)))

    def invite(self, table_id: str) -> Invite:
        """Return the invite that a nearby table advertises. Raises `OperatorError` without one."""
        if table_id not in self._tables:
            raise OperatorError(Text("table_not_nearby"), ErrorCode.NOT_FOUND)
        return self._tables[table_id].require_invite()


def _id_of(table: DiscoveredTable) -> str:
    shown = table.invite or (table.name, table.member, str(table.version_text))
    return digest("nearby", encode(shown))[:16].hex()
