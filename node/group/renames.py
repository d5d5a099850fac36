"""An approval stays with a key that takes an unused name (PROTOCOL 15.1)."""

from collections.abc import Iterable
from functools import cached_property
from typing import Self, override

from msgspec.structs import astuple, fields, replace

from consensus.crypto.signing import key_id
from node.group.roster import Entry, Roster
from node.replica.names import TABLE_MARK, is_table_name, name_key, validate_name
from node.results.people import People

_STORED_FIELDS = len(fields(Roster))


class RosterWithPeople(Roster, frozen=True, kw_only=True):
    """A roster, together with the names that the group's results reserve. It is not stored."""

    people: People

    @classmethod
    def of(cls, stored: Roster, people: People) -> Self:
        """Return `stored`, with each renamed device under its newest name."""
        roster = cls(*astuple(without_people(stored)), people=people)
        if not people.renamed:
            return roster
        return replace(roster, entries=tuple(map(roster._with_newest_name, stored.entries)))

    def _with_newest_name(self, entry: Entry) -> Entry:
        name = self.people.renamed.get(entry.identity)
        # An approval under another person's name says more than the results.
        if name is None or not self.people.is_own(entry.identity, entry.name):
            return entry
        renamed = replace(entry, name=name)
        is_valid = validate_name("name", name) is None  # A forged result can have any name.
        return renamed if is_valid and self.knows(renamed) else entry

    @cached_property
    def _computers(self) -> dict[str, bytes]:
        return {name_key(entry.name): entry.identity for entry in self.entries if not entry.guest}

    @override
    def knows(self, entry: Entry) -> bool:
        """Return True if the player has approved this key in this role, and it may use the name."""
        known = self._by_key.get(entry.identity)
        if known is None or known.guest != entry.guest:
            return False
        # A table's name also stands for its owner.
        names = {entry.name, entry.name.removesuffix(TABLE_MARK)}
        return known.has_name(entry.name) or all(self._may_take(known, name) for name in names)

    def _may_take(self, known: Entry, name: str) -> bool:
        """Return True if a name is unused, or is only that of the device's own person."""
        key = name_key(name)
        if known.has_name(name):
            return True
        if any(removed.has_name(name) for removed in self.removed):
            return False
        if not self.people.has_name(name):
            return key not in self.names
        is_held = not known.guest and key in self._computers
        is_own_table = is_table_name(name) and self.people.owner_of(name) == known.identity
        return not is_held and (is_own_table or self.people.is_own(known.identity, name))

    @override
    def approve(self, approved: Iterable[Entry]) -> Self:
        """Also let a new computer replace one whose person has used its name at any time.

        A stolen computer could otherwise stay approved by taking another name.
        """
        approved = list(approved)
        new = [e for e in approved if not (e.guest or self.knows(e) or self.is_removed(e.identity))]
        replaced = {
            key_id(identity)
            for identity in self._computers.values()
            if any(self.people.is_own(identity, entry.name) for entry in new)
        }
        return Roster.approve(self.forget(replaced) if replaced else self, approved)

    @override
    def belongs_to(self, device: Entry, name: str) -> bool:
        """Return True if a device has this name, or its person has used it."""
        return device.has_name(name) or self.people.is_own(device.identity, name)

    @override
    def protects(self, name: str) -> bool:
        """Also protect the earlier names of a computer or a removed device."""
        return super().protects(name) or super().protects(self.people.newest_name(name))


def without_people(roster: Roster) -> Roster:
    """Return the part of a roster that is stored."""
    return Roster(*astuple(roster)[:_STORED_FIELDS])
