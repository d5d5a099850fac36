"""An independent model of who joins and leaves a table, and of when it locks or ends (PROTOCOL 13).

A locked table admits no new players. The model does not track which validators are convicted of
cheating, so it is correct only if convicted validators submit no approvals.
"""

from collections.abc import Sequence
from typing import Any

from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.operation_tags import Tag

VALIDATOR_OPERATIONS = (
    Tag.ADMIT,
    Tag.REMOVE,
    Tag.END_GAME,
    Tag.SET_LOCKED,
    Tag.REPORT_ABSENT,
    Tag.RENEW_EPOCH,
)
APPROVAL_MS = 5 * 60_000
VALIDATORS_MIN = 2


class LifecycleChecker:
    """Reference model that counts the validators' approvals of admissions, removals and ending.

    It is given the table's successful operations. Its methods raise `InvariantViolationError` if
    the table makes a change that the validators have not approved.
    """

    def __init__(self, founders: int, guests: Sequence[int]) -> None:
        """Start with `founders` validators. The caller adds each guest's slot to `guests`."""
        self._guests = guests
        self._validators_min = min(VALIDATORS_MIN, founders)
        self._validators: Sequence[int] = range(founders)
        self._epoch = 0
        self._approvals: dict[tuple[int, ...], dict[int, int]] = {}  # motion -> approver -> time
        # (request, stack, the slot that it replaces) -> approvers
        self._admissions: dict[tuple[bytes, int, tuple[int, ...]], list[int]] = {}
        self._removed: dict[int, None] = {}
        self._without_vote: dict[int, None] = {}
        self._is_locked = self.must_end = False

    def on_block(self, epoch: int, validators: Sequence[int], *, closes_betting: bool) -> None:
        """Record the start of a block, and check that the table may still be running.

        Args:
            epoch: The block's epoch.
            validators: The member slots of that epoch's validators.
            closes_betting: True if the block closes betting for a roll.

        Raises:
            InvariantViolationError: The block closes betting or starts an epoch although the table
                must end, or the epoch has too few validators.
        """
        if self.must_end and (closes_betting or epoch != self._epoch):
            raise InvariantViolationError(
                "lifecycle: the table is still open after a majority or its clock ended it"
            )
        if len(validators) < self._validators_min:
            raise InvariantViolationError(
                f"lifecycle: epoch {epoch} has only the validators {list(validators)}"
            )
        if epoch != self._epoch:
            self._approvals, self._admissions = {}, {}
        self._epoch, self._validators = epoch, validators
        self._validators_min = min(VALIDATORS_MIN, len(validators))

    def on_move(self, validators: Sequence[int], barred: Sequence[int]) -> None:
        """Record a move to a new table, which drops all open votes and removes the barred slots."""
        self._epoch, self._validators = 0, validators
        self._validators_min = min(VALIDATORS_MIN, len(validators))
        self._approvals, self._admissions = {}, {}
        self._removed |= dict.fromkeys(barred)
        self._without_vote = dict(self._removed)

    def on_operation(self, player: int, operation: Sequence[Any], time_ms: int) -> int | None:
        """Record a successful operation. Return the slot of the member that it removes, if any."""
        tag = operation[0]
        if player in self._removed:
            raise InvariantViolationError(f"lifecycle: the removed player {player} acted")
        if tag in VALIDATOR_OPERATIONS and player not in self._validators:
            raise InvariantViolationError(f"lifecycle: follower {player} made operation {tag}")
        if tag == Tag.ADMIT and self._is_locked and not operation[3]:
            raise InvariantViolationError("lifecycle: a locked table accepted an approval")
        if tag == Tag.SET_LOCKED:
            self._is_locked = bool(operation[1])
            if self._is_locked:
                self._admissions = {key: each for key, each in self._admissions.items() if key[2]}
        elif tag == Tag.SET_VOTE and operation[1]:
            self._without_vote.pop(player, None)
        elif tag == Tag.SET_VOTE:
            self._without_vote[player] = None
        elif tag in {Tag.REMOVE, Tag.END_GAME} and self._passes(player, tuple(operation), time_ms):
            if tag == Tag.REMOVE:
                self._removed[operation[1]] = self._without_vote[operation[1]] = None
                return int(operation[1])
            self.must_end = True
        return None

    def admits(
        self, player: int, request_id: bytes, stack: int, replaces: Sequence[int], *, is_guest: bool
    ) -> bool:
        """Count an approval of a join request. Return True if that admits the applicant.

        The guest whom the applicant `replaces`, if any, is then removed.
        """
        if any(not is_guest or old not in self._guests or old in self._removed for old in replaces):
            raise InvariantViolationError(f"lifecycle: the seat of {replaces} cannot be restored")
        key = request_id, 0 if replaces else stack, tuple(replaces)
        approvers = self._admissions.setdefault(key, [])
        if player not in approvers:
            approvers.append(player)
        count = sum(slot not in self._removed for slot in approvers)
        if is_enough := self._is_enough(count, needs_quorum=not is_guest):
            self._removed |= dict.fromkeys(replaces)
        return is_enough

    def _passes(self, player: int, motion: tuple[int, ...], time_ms: int) -> bool:
        approvals = self._approvals.setdefault(motion, {})
        approvals[player] = time_ms
        count = sum(
            slot not in self._removed and time_ms < at_ms + APPROVAL_MS
            for slot, at_ms in approvals.items()
        )
        removes_computer = motion[0] == Tag.REMOVE and motion[1] not in self._guests
        return self._is_enough(count, needs_quorum=removes_computer)

    def _is_enough(self, approvals: int, *, needs_quorum: bool) -> bool:
        n = len(self._validators)
        return 3 * approvals > 2 * n if needs_quorum else 2 * approvals > n

    @property
    def has_one_validator(self) -> bool:
        """True if the current epoch has a single validator."""
        return len(self._validators) == 1

    def is_removed(self, player: int) -> bool:
        """Return True if the validators have removed this player."""
        return player in self._removed

    def compare(self, host: int, removed: Sequence[int], *, is_locked: bool, ended: bool) -> None:
        """Check a host's state after a block against the checker's own model of the table.

        The host must agree on which members are `removed` and on whether the table is locked
        against new players. It must not have `ended` the game without a reason.
        """
        if (list(removed), is_locked) != (sorted(self._removed), self._is_locked):
            raise InvariantViolationError(
                f"lifecycle: host {host} has removed {list(removed)} and lock {is_locked}, but "
                f"the checker has {sorted(self._removed)} and {self._is_locked}"
            )
        staying = [slot for slot in self._validators if slot not in self._without_vote]
        # Up to f of the staying validators may have been convicted or dropped as inactive.
        tolerated = (len(self._validators) - 1) // 3
        if ended and not self.must_end and len(staying) - tolerated >= self._validators_min:
            raise InvariantViolationError(
                f"lifecycle: host {host} ended the table, although validators {staying} stay"
            )
