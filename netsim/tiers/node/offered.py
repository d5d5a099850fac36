"""The invariant `offered`: after healing, a member who is elsewhere is shown the way to the group.

The others wait for such a member (`Party.awaited`). They would otherwise move on, or the member
would open a second table, long before the time is up.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from netsim.checkers.consent import person_of
from netsim.checkers.invariants import InvariantViolationError
from netsim.tiers.node import home
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.party import Party
from netsim.tiers.node.places import Place
from netsim.tiers.node.screens import OwnerScreen
from node.texts import Text

OFFER_MS_MAX = 60_000
"""The time within which a screen must offer the group's only lobby or table."""


class OfferWatch:
    """Times each member who is not at the only lobby or table of their group."""

    def __init__(self, party: Party, screens: Sequence[OwnerScreen]) -> None:
        """Watch the screen of each of the party's computers."""
        self._party, self._screens = party, screens
        # By node, start of its app, and place. It is None once the place has been offered.
        self._since_ms: dict[tuple[int, int, str], int | None] = {}

    def look(self) -> None:
        """Look at all screens. Raises `InvariantViolationError`."""
        party, earlier, now_ms = self._party, self._since_ms, self._party.tables.now_ms()
        self._since_ms = {}
        for computer, place in (
            self._absent_members() if party.is_healed and party.has_owners else ()
        ):
            key = computer.index, computer.boots, place.name
            since_ms = earlier.get(key, now_ms)
            if since_ms is not None and self._is_offered(computer, place):
                text = f"is offered {place.name} after {now_ms - since_ms} ms"
                party.tables.trace.note(now_ms, computer.index, "table", text)
                party.tables.trace.count("offers_checked")
                since_ms = None
            if since_ms is not None and now_ms > since_ms + OFFER_MS_MAX:
                raise InvariantViolationError(
                    f"offered: node {computer.index} {self._describe(computer)}, and is not "
                    f"offered {place.name} for {now_ms - since_ms} ms"
                )
            self._since_ms[key] = since_ms
        party.awaited = [key[0] for key, since_ms in self._since_ms.items() if since_ms is not None]

    def _absent_members(self) -> Iterator[tuple[Computer, Place]]:
        party, places = self._party, self._party.places()
        counts = Counter(place.group for place in places)
        for place in (each for each in places if counts[each.group] == 1):
            for computer in party.expected_computers:
                is_absent = computer not in place.present and party.belongs_at(computer, place)
                if is_absent and not self._is_smaller_finished_branch(computer, place):
                    yield computer, place

    def _is_smaller_finished_branch(self, computer: Computer, place: Place) -> bool:
        """Return True if `place` is a smaller, finished branch that lacks a block of `computer`.

        Such a table is not offered (PROTOCOL 15.5). The size of the computer's own table is the
        number of its founders that have never been at `place`, even if they are absent.
        """
        if computer.runtime is None or place.table is None or not place.table.has_ended:
            return False
        own, height = self._party.tables.of(computer.runtime), computer.runtime.replica.final.height
        origins = place.table.table.descriptor.origins
        lacks_block = any(o.chain_id == own.table.chain_id and o.height < height for o in origins)
        stayers = sum(own.hosts[slot] not in place.table.visitors for slot in own.founders)
        return lacks_block and len(place.present) < stayers

    def _is_offered(self, computer: Computer, place: Place) -> bool:
        if computer.screen is not None and computer.screen.stage != "table":
            has_ended = place.table is not None and place.table.has_ended
            is_waiting = has_ended and computer.screen.progress == Text("progress_next_game")
            return is_waiting or home.leads_to(computer.screen, place)
        if computer.runtime is None or not (view := self._screens[computer.index].view):
            return False
        names = [*view["next_game"]["declined"], *(view.get("offer") or {}).get("names", ())]
        is_over = view["ended"] or view["next_game"]["is_over"]
        if is_over and place.table and place.table.has_ended:  # Play again unites them.
            names += view["next_game"]["computers"]
        return any(each.name in map(person_of, names) for each in place.present)

    def _describe(self, computer: Computer) -> str:
        if computer.runtime is not None:
            return f"is at table {self._party.tables.of(computer.runtime).number}"
        return f"shows {computer.screen.stage if computer.screen else 'nothing'}"
