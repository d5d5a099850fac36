"""What the removal of a person from the group means for a running table."""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import islice

import trio
from msgspec.structs import replace

from consensus.crypto.signing import KeyId, key_id
from consensus.protocol.validators import faults_tolerated
from node.errors import ErrorCode, OperatorError
from node.game.receipts import receipt_text
from node.group.notices import Notices
from node.group.presence import Presence
from node.group.roster import NOTED_MAX, REMOVED_MAX, Entry, Roster
from node.replica.membership import Membership, Remove, RemoveGuests
from node.replica.names import normalize_name
from node.runtime.runtime import ProtocolRuntime
from node.texts import Text

PENDING_ROLL_SECONDS = 10.0
"""The longest time that a node waits for a pending roll to settle before it stops voting.

A node stops voting if its player has removed another validator from the group, and the table is too
small to vote that validator out.
"""
REPORTS_PER_MEMBER = 2 * REMOVED_MAX
"""A member that has reported this many removals at a table is ignored: it can invent them."""


class Removals:
    """Applies the player's removals to one table, and decides whether the node stops voting.

    Attributes:
        removers: The identity keys of the peers that last said that they have removed this player.
        is_suspended: The node must not vote, because its player has removed a needed validator.
    """

    def __init__(
        self,
        runtime: ProtocolRuntime,
        notices: Notices,
        roster: Callable[[], Roster],
        set_roster: Callable[[Roster], None],
    ) -> None:
        """`roster` and `set_roster` read and store the group's roster."""
        self._runtime, self._notices = runtime, notices
        self._roster, self._set_roster = roster, set_roster
        self.removers: set[bytes] = set()
        self.is_suspended = False
        self._suspends_at = math.inf
        self._known_unwelcome: set[bytes] = set()  # Removed keys that need no further warning.
        self._reported: dict[bytes, set[bytes]] = {}  # The key ids that each member has removed.
        self._voted_out: set[int] = set()  # The slots that `vote_out_blocked` has named.

    @property
    def _membership(self) -> Membership:
        return self._runtime.replica.final.membership

    def remove(self, name: str, earlier_members: Iterable[Entry]) -> list[int]:
        """Remove all devices of a person from the group, and return their slots at this table.

        Raises `OperatorError` if nobody else at this table, in the roster or in `earlier_members`
        has that name.
        """
        membership, me = self._membership, self._runtime.replica.player
        name = normalize_name(name)
        slots = [
            slot
            for slot, member in enumerate(membership.members)
            if not member.removed and Entry.of(member).has_name(name)
        ]
        # A member may have left its earlier name to another device, as a table does to a phone.
        seated = {m.identity for m in membership.members if m.is_table or not m.removed}
        roster = self._roster()
        devices = [
            entry if entry.has_name(name) else replace(entry, name=name)  # One person is listed.
            for entry in (*earlier_members, *roster.entries)
            if entry.identity not in seated and roster.belongs_to(entry, name)
        ]
        devices += (Entry.of(membership.members[slot]) for slot in slots)
        if me in slots:
            raise OperatorError(Text("cannot_remove_self"))
        if not devices:
            raise OperatorError(Text("nobody_named", {"name": repr(name)}), ErrorCode.NOT_FOUND)
        self._set_roster(self._roster().remove(devices))
        self.withdraw_warnings(keep=self._known_unwelcome - {d.identity for d in devices})
        self._known_unwelcome.update(device.identity for device in devices)
        return slots

    async def vote_out(self, slots: Sequence[int]) -> None:
        """Vote to remove the person in `slots`, if this node may. Raises `OperatorError`."""
        membership, me = self._membership, self._runtime.replica.player
        if slots and me is not None and membership.may_approve(me):
            (result,) = await self._runtime.submit((Remove(slots[0]),))
            if result.receipt.code:
                raise OperatorError(receipt_text(result.receipt))

    async def vote_out_blocked(self, is_blocked: Callable[[bytes], bool]) -> None:
        """Vote to remove the phones of blocked addresses, in one motion. Raises `OperatorError`.

        Each phone is named once, so that a phone that is seated late does not change a motion that
        others are approving. `forget_votes` lets a motion that has expired be made again.
        """
        membership, me = self._membership, self._runtime.replica.player
        if me is None or not membership.may_approve(me) or membership.has_ended:
            return
        members = enumerate(membership.members)
        blocked = {
            slot for slot, m in members if m.guest and not m.removed and is_blocked(m.identity)
        }
        if slots := blocked - self._voted_out:
            await self._runtime.submit((RemoveGuests.of(slots),))
            self._voted_out |= slots

    def forget_votes(self) -> None:
        """Let the next `vote_out_blocked` name all phones of blocked addresses again."""
        self._voted_out.clear()

    def known(self, members: Iterable[Presence], earlier: Iterable[Entry]) -> dict[bytes, bool]:
        """Return the removals that this node knows of, as `OpenGroup.note_removals` takes them.

        `members` are the presences of the other members, and `earlier` the last table's members.
        A removal counts once for each source, so that a false report cannot hide a later true one.
        """
        membership, roster, chain = self._membership, self._roster(), self._runtime.table.chain_id
        for presence in members:
            reported = self._reported.setdefault(presence.sender.identity, set())
            if len(reported) < REPORTS_PER_MEMBER:
                reported.update(presence.removed)
        sources: dict[bytes, Iterable[bytes]] = {
            b"": self._runtime.replica.setup.params.barred,
            b"player": roster.removed_ids,
            b"table": map(key_id, map(membership.identity_of, membership.removed_guests)),
            **self._reported,
        }
        seated = (Entry.of(membership.members[slot]) for slot in membership.computer_slots)
        no_phones = {
            key_id(e.identity) for e in (*seated, *earlier, *roster.removed) if not e.guest
        }
        known: dict[bytes, bool] = {}
        for source, removed in sources.items():
            for kid in removed:
                # The next table bars the key, and at a later one it may have been let back in.
                has_seat = membership.slot_of(KeyId(kid)) is not None
                for prefix in b"", source, source + chain if has_seat else b"":
                    known[key_id(prefix + kid)] = kid not in no_phones
        return dict(islice(known.items(), NOTED_MAX))

    def unwelcome(self) -> list[int]:
        """Return the slots of people still at the table although this player removed them."""
        slots = (self._membership.slot_of(key_id(e.identity)) for e in self._roster().removed)
        return [
            slot for slot in slots if slot is not None and not self._membership.is_removed(slot)
        ]

    @property
    def must_suspend(self) -> bool:
        """True if this node must stop playing, because its player has removed another validator.

        This applies if this node is a validator at a table that needs every validator's vote. Such
        a table cannot vote a validator out without that validator's help.
        """
        membership, validators = self._membership, self._membership.validator_slots
        if membership.has_ended or self._runtime.replica.player not in validators:
            return False
        is_needed = not faults_tolerated(len(validators))
        return is_needed and any(slot in validators for slot in self.unwelcome())

    def enforce(self) -> None:
        """Warn the local player if this table has a member that they have removed from the group.

        If that person is a validator, and the table is too small to vote them out, this node also
        stops voting. It first waits up to `PENDING_ROLL_SECONDS` for a roll in progress to settle.
        """
        runtime, now = self._runtime, trio.current_time()
        deadline = now + PENDING_ROLL_SECONDS
        self._suspends_at = min(self._suspends_at, deadline) if self.must_suspend else math.inf
        is_due = now >= self._suspends_at or not runtime.replica.final.closed
        self.is_suspended = self.must_suspend and (is_due or self.is_suspended)
        unwelcome = [self._membership.members[slot] for slot in self.unwelcome()]
        self.withdraw_warnings(keep={member.identity for member in unwelcome})
        for member in unwelcome:
            if member.identity not in self._known_unwelcome:
                self._known_unwelcome.add(member.identity)
                text = Text("warning_removed_present", {"name": member.nickname})
                self._notices.warn_about(("unwelcome", member.identity), text)

    def warn_if_removed(
        self, own_id: bytes, heard: Mapping[bytes, Presence], known_name: Callable[[bytes], str]
    ) -> None:
        """Warn the local player about each known peer that has removed this player from the group.

        A warning stays in place while the link to that peer is down.
        """
        for identity, presence in heard.items():
            if name := known_name(identity):
                text = Text("warning_removed_you", {"name": name})
                is_removed = own_id in presence.removed
                (self.removers.add if is_removed else self.removers.discard)(identity)
                self._notices.warn_about(("removed by", identity), text if is_removed else "")

    def withdraw_warnings(self, keep: Collection[bytes] = ()) -> None:
        """Withdraw the warnings about removed members, except for the identity keys in `keep`."""
        for identity in self._known_unwelcome.difference(keep):
            self._known_unwelcome.remove(identity)
            self._notices.warn_about(("unwelcome", identity), "")
