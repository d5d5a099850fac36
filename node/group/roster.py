"""One player's list of approved and removed devices in one group (PROTOCOL 15.1).

A node trusts a key only because its own player approved it. No key is added merely because it
appears in an invite, a game result or a table's state. Rosters are private and need not agree,
because a missing entry only means that the player is asked to approve that device.
"""

import os
from collections.abc import Collection, Iterable
from functools import cached_property
from pathlib import Path
from typing import Annotated, Self

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import Bytes32, Record, encode
from node.errors import DiskError, OperatorError
from node.game.options import Bit
from node.game.params import PLAYERS_MAX, BarredId
from node.replica.genesis import SECRET_BYTES, MemberKeys, Text as Name
from node.replica.membership import Member
from node.replica.names import name_key
from node.storage.files import exists, make_directory, read_record, write_atomic
from node.texts import Text, Wording

ENTRIES_MAX = PLAYERS_MAX
"""The most approved devices on a roster.

Beyond it, the phone that was approved least recently is dropped, or the oldest computer if there is
no phone.
"""
REMOVED_MAX = 32
"""The number of removed keys that are remembered. The oldest is dropped first."""
NOTED_MAX = 3 * PLAYERS_MAX
"""The most entries of `Roster.noted_removals`. A removal takes up to three for each source."""
_FILE_BYTES_MAX = 2 << 20
_TAG = "roster"


class Entry(Record, frozen=True):
    """One device of a person: its identity key, its name, and 1 if it is a phone."""

    identity: Bytes32
    name: Name
    guest: Bit = 0

    @classmethod
    def of(cls, member: Member | MemberKeys) -> Self:
        """Return the roster entry for the device that `member` describes."""
        guest = member.guest if isinstance(member, Member) else 0
        return cls(member.identity, member.nickname, guest)

    def has_name(self, name: str) -> bool:
        """Return True if `name` is this entry's, or is easily mistaken for it."""
        return name_key(self.name) == name_key(name)

    def replaces(self, old: Entry) -> bool:
        """Return True if this entry supersedes `old` in the roster.

        It does if both have the same key, or if both are computers with the same player name.
        """
        are_computers = not (self.guest or old.guest)
        return self.identity == old.identity or (are_computers and old.has_name(self.name))


class Roster(Record, frozen=True, dict=True, gc=True):
    """The devices that a player has approved for a group or removed from it, oldest first.

    The secret in the player's invites is derived from `invite_salt`, so a new salt invalidates all
    earlier invites. `declines_phones` is 1 if the player has declined to let the group's phones
    connect to this computer. `noted_removals` identifies the removals, by any player, that the
    node has learned of, so that each replaces the salt only once. `public_url` is the public
    address that the player has entered, and `served_url` is the one in use, which an option may
    have set instead. `public_salt` is the salt of the secret in its link.
    """

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()
    removed: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=REMOVED_MAX)] = ()
    invite_salt: bytes = b""
    declines_phones: Bit = 0
    noted_removals: Annotated[tuple[BarredId, ...], msgspec.Meta(max_length=NOTED_MAX)] = ()
    public_url: str = ""
    public_salt: bytes = b""
    served_url: str = ""

    @cached_property
    def _by_key(self) -> dict[bytes, Entry]:
        return {entry.identity: entry for entry in self.entries}

    @cached_property
    def names(self) -> frozenset[str]:
        """The `name_key` of each approved device."""
        return frozenset(name_key(entry.name) for entry in self.entries)

    @cached_property
    def _protected_names(self) -> frozenset[str]:
        computers = (entry for entry in self.entries if not entry.guest)
        return frozenset(name_key(entry.name) for entry in (*self.removed, *computers))

    def protects(self, name: str) -> bool:
        """Return True if a new phone needs a click for a name: a computer's, or a removed one."""
        return name_key(name) in self._protected_names

    def knows(self, entry: Entry) -> bool:
        """Return True if the player has approved this key under this name and in this role."""
        known = self._by_key.get(entry.identity)
        return known is not None and known.guest == entry.guest and known.has_name(entry.name)

    def belongs_to(self, device: Entry, name: str) -> bool:
        """Return True if a device is that of the person `name`."""
        return device.has_name(name)

    def has_phone(self, identity: bytes) -> bool:
        """Return True if the player has approved a phone with this key."""
        return identity in self._by_key and bool(self._by_key[identity].guest)

    def is_removed(self, identity: bytes) -> bool:
        """Return True if the player has removed this key, and has not let it back in."""
        return any(entry.identity == identity for entry in self.removed)

    @property
    def removed_names(self) -> tuple[str, ...]:
        """The player names of the devices that were removed from the group, without duplicates."""
        return tuple(dict.fromkeys(entry.name for entry in self.removed))

    @property
    def removed_ids(self) -> tuple[bytes, ...]:
        """The key ids of the removed devices."""
        return tuple(key_id(entry.identity) for entry in self.removed)

    def approve(self, approved: Iterable[Entry]) -> Self:
        """Return the roster with these devices added, except those that the player has removed.

        A new computer replaces any listed computer of the same name.
        """
        entries = dict(self._by_key)
        computers = {name_key(entry.name): entry for entry in self.entries if not entry.guest}
        for new in (entry for entry in approved if not self.is_removed(entry.identity)):
            if not new.guest:
                namesake = computers.get(name_key(new.name))
                if namesake is not None and entries.get(namesake.identity) == namesake:
                    del entries[namesake.identity]
                computers[name_key(new.name)] = new
            entries.pop(new.identity, None)
            entries[new.identity] = new
        while len(entries) > ENTRIES_MAX:
            del entries[
                next((k for k, entry in entries.items() if entry.guest), next(iter(entries)))
            ]
        return replace(self, entries=tuple(entries.values()))

    def forget(self, key_ids: Collection[bytes]) -> Self:
        """Return a roster in which the devices with these key ids are no longer approved."""
        kept = (entry for entry in self.entries if key_id(entry.identity) not in key_ids)
        return replace(self, entries=tuple(kept))

    def remove(self, devices: Iterable[Entry]) -> Self:
        """Mark keys as removed, and drop their entries."""
        new = {entry.identity: entry for entry in devices}
        removed = {e.identity: e for e in self.removed if e.identity not in new} | new
        marked = replace(self, removed=tuple(removed.values())[-REMOVED_MAX:])
        return marked.forget({*map(key_id, removed)})

    def reset_links(self, salt: bytes) -> Self:
        """Return a roster whose invite and public link both come from a new, random `salt`."""
        return replace(self, invite_salt=salt, public_salt=salt)

    def serve_at(self, url: str, salt: bytes) -> Self:
        """Return the roster for the public address `url` or "", given a new, random `salt`.

        A proxy sees the codes that phones present, so none outlasts its address (PROTOCOL 15.2).
        """
        if url == self.served_url:
            return self
        renewed = self.reset_links(salt) if self.served_url else replace(self, public_salt=salt)
        return replace(renewed, served_url=url)

    def cancel_removal(self, identity: bytes) -> Self:
        """Take one key off the removed list."""
        return replace(self, removed=tuple(e for e in self.removed if e.identity != identity))

    def let_back(self, name: str) -> Self:
        """Take a person's keys off the removed list. To join, the person still needs approval."""
        return replace(self, removed=tuple(e for e in self.removed if not e.has_name(name)))


def stranger_note(entry: Entry, roster: Roster, names: Collection[str]) -> Wording:
    """Return a warning if an applicant uses a known person's name with a new key, otherwise "".

    `entry` is the applicant. A person is known if they are in `roster`, as approved or removed, or
    if their normalized name (`name_key`) is in `names`, which comes from the group's standings.
    """
    if roster.knows(entry):
        return ""
    if any(removed.has_name(entry.name) for removed in roster.removed):
        return Text("applicant_removed")
    is_taken = name_key(entry.name) in names or name_key(entry.name) in roster.names
    return Text("applicant_new_device") if is_taken else ""


def load_roster(path: Path) -> Roster:
    """Return a stored roster, or an empty one. Raises `OperatorError` if the file is damaged."""
    if not exists(path):
        return Roster()
    try:
        return read_record(path, _TAG, _FILE_BYTES_MAX, Roster)
    except DiskError:
        raise
    except OperatorError:
        raise OperatorError(
            f"the list of this group's people is damaged: delete {path}, then approve or remove "
            "them again"
        ) from None


def save_roster(path: Path, roster: Roster) -> None:
    """Store a roster atomically. Raises `OperatorError`."""
    make_directory(path.parent)
    write_atomic(path, _TAG, encode(roster), replace=True)


def clear_roster(path: Path) -> None:
    """Empty a group's list of approved people, and invalidate every invite to the group.

    The file is rewritten with a new random salt for invites. It is not deleted, because that would
    restore the default salt and so make the group's first invite valid again. Raises
    `OperatorError`.
    """
    if exists(path):
        salt = os.urandom(SECRET_BYTES)
        save_roster(path, Roster(invite_salt=salt, public_salt=salt))
