"""Repeats the local player's approvals of motions in each new epoch.

An epoch starts without approvals. If the player had to give them again, a member could fend off its
own removal by causing changes of epoch.
"""

from collections.abc import Iterable

from node.replica.membership import (
    APPROVAL_MS,
    APPROVALS_PER_VALIDATOR,
    Membership,
    Motion,
    OpenHall,
    Removal,
)


class OwnApprovals:
    """The motions that the player has approved since this replica started.

    They are taken from the player's submissions, because a downloaded state may have others.
    """

    def __init__(self) -> None:
        self._given_ms: dict[Motion, int] = {}  # Oldest first.

    def note(
        self, operations: Iterable[object], membership: Membership, me: int, time_ms: int
    ) -> None:
        """Note the valid motions among the operations that the player submits at this time."""
        motions = (each for each in operations if isinstance(each, Motion))
        for motion in (each for each in motions if _is_undecided(each, membership, me)):
            self._given_ms.pop(motion, None)
            self._given_ms[motion] = time_ms
            if len(self._given_ms) > APPROVALS_PER_VALIDATOR:
                del self._given_ms[next(iter(self._given_ms))]

    def to_repeat(self, membership: Membership, me: int | None, time_ms: int) -> list[Motion]:
        """Return the unexpired approvals of undecided motions, for an epoch that starts now."""
        if me is None or membership.has_ended or not membership.may_approve(me):
            return []
        return [
            motion
            for motion, given_ms in self._given_ms.items()
            if time_ms < given_ms + APPROVAL_MS and _is_undecided(motion, membership, me)
        ]


def _is_undecided(motion: Motion, membership: Membership, me: int) -> bool:
    if isinstance(motion, Removal):
        return membership.validate_removal(me, motion) is None
    return not (isinstance(motion, OpenHall) and membership.is_hall)
