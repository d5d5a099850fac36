"""Where each group of a node-tier run is, as the simulator knows it."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from netsim.checkers.consent import person_of
from netsim.checkers.invariants import quorum_of
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.tables import ObservedTable, ObservedTables


class Place(NamedTuple):
    """A lobby or a table.

    Attributes:
        group: The id of its group, in hexadecimal.
        table: None for a lobby.
        present: The computers that are there. In a lobby, the host is the first.
    """

    group: str
    table: ObservedTable | None
    present: Sequence[Computer]

    @property
    def name(self) -> str:
        """The words for it in a message."""
        if self.table is None:
            return f"the lobby of node {self.present[0].index}"
        return f"table {self.table.number}"

    @property
    def contacts(self) -> Sequence[Computer]:
        """The computers that can let somebody in."""
        return self.present if self.table else self.present[:1]


def find_places(tables: ObservedTables, computers: Sequence[Computer]) -> list[Place]:
    """Return the open lobbies, and the tables in use that their players have not left behind."""
    places = [*_lobbies(computers)]
    hosts = [lobby.present[0].index for lobby in places]
    sizes = Counter(tables.of(each.runtime) for each in computers if each.runtime)
    for table in tables:
        present = [each for each in computers if each.runtime and tables.of(each.runtime) is table]
        has_moved_on = any(
            host in hosts or _replaces(tables.latest[host], table, sizes) for host in table.visitors
        )
        if present and (_can_play(table, present) or not has_moved_on):
            places.append(Place(table.group, table, present))
    return places


def _replaces(other: ObservedTable, table: ObservedTable, sizes: Counter[ObservedTable]) -> bool:
    """Return True if `other` is newer, and not a smaller branch of the game (PROTOCOL 15.5)."""
    is_branch = other.game == table.game and not _descends_from(other, table)
    return other.number > table.number and not (is_branch and 0 < sizes[other] < sizes[table])


def _descends_from(table: ObservedTable | None, ancestor: ObservedTable) -> bool:
    while table is not None and table is not ancestor:
        table = table.earlier
    return table is ancestor


def _lobbies(computers: Sequence[Computer]) -> Iterator[Place]:
    shown = {each: each.screen.lobby for each in computers if each.screen and each.screen.lobby}
    for host, lobby in shown.items():
        if lobby.is_host:
            others = (
                computer
                for computer, other in shown.items()
                if not other.is_host and person_of(other.host) == person_of(lobby.host)
            )
            yield Place(lobby.group, None, (host, *others))


def _can_play(table: ObservedTable, present: Sequence[Computer]) -> bool:
    """Return True if the game has not ended, and a quorum of its validators is present."""
    runtimes = {each.index: each.runtime for each in present if each.runtime}
    newest = max((each.replica.final for each in runtimes.values()), key=lambda each: each.height)
    validators = [table.hosts[slot] for slot in newest.membership.validator_slots]
    voting = sum(host in runtimes and not runtimes[host].is_suspended for host in validators)
    return not newest.membership.has_ended and voting >= quorum_of(len(validators))
