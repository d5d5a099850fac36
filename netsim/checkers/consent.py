"""Check that a node plays only at tables to which its player has agreed (PROTOCOL 15.4, 15.5)."""

from collections.abc import Collection, Sequence
from typing import override

import msgspec

from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.nicknames import first_name
from node.replica.genesis import Descriptor


def person_of(nickname: str) -> str:
    """Return a player's first name, without the ending of a computer that is used as the table."""
    return first_name(nickname).removesuffix(" (table)")


class Founding(msgspec.Struct, frozen=True):
    """A click that agrees to found a table: Start, Ready, Play again or Continue.

    Attributes:
        computers: The names on the screen. The table must seat them, unless a click left them out.
        without: The names that the click left out.
        continues: True for the same game, and False for a new one.
        phones: The names of the phones on the screen.
        warns: The screen said that final bets may be lost.
        keeps_stacks: The player chose that a new game keeps the stacks, or the screen said so.
        latecomers: The computers that join after the start, or replace those who are left out.
    """

    computers: Collection[str]
    without: Collection[str] = ()
    continues: bool = False
    phones: Collection[str] = ()
    warns: bool = False
    keeps_stacks: bool = False
    latecomers: Collection[str] = ()


class Consents:
    """The clicks with which one player has agreed to tables.

    Attributes:
        signed: The click with which the node has signed each table that continues a game.
        may_discard: A click since the node's last table has accepted that its rolls are discarded.
        onlookers: The guests who have long been looking at this computer's podium.
    """

    def __init__(self, name: str) -> None:
        """Start with no click by the player `name`."""
        self._name = name
        self._foundings: list[Founding] = []
        self._first_unused = 0
        self._followed: list[str] = []
        self._unsigned: list[Founding] = []
        self.signed: dict[Descriptor, Founding] = {}
        self.may_discard = False
        self.onlookers: set[str] = set()
        self._taps: dict[str, bool] = {}  # By guest: whether the next game keeps the stacks.

    def found(self, click: Founding) -> None:
        """Record that the player agrees to found a table."""
        self._foundings.append(click)
        self._unsigned.append(click)

    def tap(self, guest: str, *, keeps_stacks: bool = False) -> None:
        """Record that a guest's phone offers Start or Again, and that the guest taps it."""
        self._taps[guest] = keeps_stacks

    def _is_asked_by_phones(self, descriptor: Descriptor) -> bool:
        """Return True if guests can have started this table for a computer that is their table."""
        is_sole_table = [first_name(member.nickname) for member in descriptor.members] == [
            f"{self._name} (table)"
        ]
        in_favor = {name for name, keeps in self._taps.items() if keeps == descriptor.keeps_stacks}
        is_majority = len(in_favor) > len(self.onlookers - in_favor)
        return is_sole_table and is_majority and not descriptor.continues

    def sign(self, descriptor: Descriptor) -> None:
        """Use up the click for a table that continues a game, or raise `InvariantViolationError`.

        Its screen must have shown exactly the founders. A click that leaves somebody out can also
        refer to the screen of an earlier click, and a removal has no screen.
        """
        signers = {member.nickname for member in descriptor.members}
        recent = self._foundings[self._first_unused :]
        left_out = {name for click in recent for name in click.without}
        for click in reversed(self._unsigned):
            screens = [{*each.computers} for each in (recent if click.without else [click])]
            stand_ins = {*click.latecomers} if click.without else set()
            is_shown = any(
                shown - left_out <= signers <= (shown or signers) | stand_ins for shown in screens
            )
            if click.continues and is_shown and signers.isdisjoint(click.without):
                self._unsigned.remove(click)
                self.signed[descriptor] = click
                return
        raise InvariantViolationError(
            f"consent: {self._name} has no unused click to continue with {sorted(signers)}"
        )

    def follow(self, names: Collection[str]) -> None:
        """Record that the player asks for a seat with these people, by a link or an offer."""
        self._followed += map(person_of, names)

    def use(
        self, descriptor: Descriptor, present: Collection[str], *, is_return: bool = False
    ) -> bool:
        """Return True if the clicks since the node's last new table cover this new table.

        `present` are the people whose nodes have been at the table. The clicks are then used up. A
        founder who arrives by a link or an offer must also have agreed to found it, at any time.
        `is_return` is True if the node has been at the table before.
        """
        founders = [member.nickname for member in descriptor.members]
        unused = self._foundings[self._first_unused :]
        is_invited = any(name in present for name in self._followed)
        is_asked, self._taps = self._is_asked_by_phones(descriptor), {}
        self._first_unused, self._followed = len(self._foundings), []
        self._unsigned, self.may_discard = [], False
        if is_return or self._name not in map(person_of, founders):
            return is_invited
        clicks = self._foundings if is_invited else unused
        return is_asked or _covers(clicks, descriptor)


class OperatorConsents(Consents):
    """An unattended server needs a click only to continue a game (PROTOCOL 15.9)."""

    @override
    def use(
        self, descriptor: Descriptor, present: Collection[str], *, is_return: bool = False
    ) -> bool:
        """Use up the clicks, and return True. The server accepts every offer of its cluster."""
        super().use(descriptor, present, is_return=is_return)
        self.may_discard = True
        return True


def _covers(clicks: Sequence[Founding], descriptor: Descriptor) -> bool:
    founders = [person_of(member.nickname) for member in descriptor.members]
    left_out = [person_of(name) for click in clicks for name in click.without]
    return any(
        click.continues == bool(descriptor.continues)
        and (click.continues or click.keeps_stacks == bool(descriptor.keeps_stacks))
        and all(name in founders or name in left_out for name in map(person_of, click.computers))
        and not any(name in founders for name in map(person_of, click.without))
        for click in clicks
    )
