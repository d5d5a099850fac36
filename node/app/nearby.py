"""The list of nearby tables on Home."""

from collections.abc import Callable, Iterable

import trio

from consensus.encoding import digest, encode
from node.errors import ErrorCode, OperatorError
from node.network.invite import Invite
from node.network.mdns import DiscoveredTable, browse_tables
from node.web.lobby import (
    NearbyTable,
)
from transport.base import parse_address

BROWSE_PAUSE_SECONDS = 1
"""Pause between two searches for nearby tables."""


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
                started=table.has_started,
            )
            for key, table in self._tables.items()
        )  # fmt: skip
        return tuple(sorted(entries, key=lambda entry: (entry.table, entry.host, entry.id)))

    def invite(self, table_id: str) -> Invite:
        """Return the open invite of a listed table. Raises `OperatorError` if it is gone."""
        if table_id not in self._tables:
            raise OperatorError(
                "that table is no longer nearby: pick another, or paste its link",
                ErrorCode.NOT_FOUND,
            )
        return self._tables[table_id].invite
