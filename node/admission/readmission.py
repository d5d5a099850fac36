"""Automatic approval of players who return to their group, with their stack (PROTOCOL 13.3).

Each validator decides from its own results. A wrong opening stack cannot change anyone's net
result, because it counts as a buy-in.
"""

import contextlib
import math
from collections.abc import Awaitable, Callable, Sequence

import trio

from node.admission.desk import admission_refusal
from node.errors import OperatorError
from node.game.params import OPENING_STACK_MAX
from node.group.result_store import ResultStore
from node.group.summary import PlayerResult
from node.replica.membership import Admit, Member, Membership
from node.replica.names import name_key
from node.replica.replica import Replica
from node.storage.table_file import Table, params_of
from node.views.table import JoinRequestView

RETRY_SECONDS = 1.0
"""Interval between rounds of approvals while a returning player waits."""
OWN_STACK_SECONDS = 5.0
"""How long a validator approves only the stack in its own results, before also a smaller one.

Validators whose results differ then still agree. Without the delay, one validator could have a
rival admitted with no chips by proposing that first.
"""


def known_entry(results: ResultStore | None, table: Table, identity: bytes) -> PlayerResult | None:
    """Return a player's result in their last other game of the group, unless they were removed."""
    if results is None:
        return None
    entry = results.last_entry(table.descriptor.group, identity, before=table.chain_id)
    return None if entry is None or entry.removed else entry


def opening_stack(table: Table, entry: PlayerResult) -> int:
    """Return the stack with which a player whose last result is `entry` starts at `table`."""
    if table.descriptor.keeps_stacks:
        return min(entry.stack, OPENING_STACK_MAX)
    return params_of(table).buy_in


def returning_stack(
    results: ResultStore | None, table: Table, membership: Membership, applicant: Member
) -> int | None:
    """Return the opening stack with which this node approves an applicant automatically, or None.

    The applicant must be in the group's counted results, must not have been removed from their last
    game, and must have the same name and role. Otherwise a guest's key could return as a validator,
    or a player could take the name of an absent friend.
    """
    entry = known_entry(results, table, applicant.identity)
    if entry is None or entry.guest != applicant.guest or applicant.replaces:
        return None
    if name_key(entry.name) != name_key(applicant.nickname):
        return None
    if admission_refusal(table, membership) or membership.validate_applicant(applicant):
        return None
    return opening_stack(table, entry)


class Readmission:
    """Submits this validator's approvals of returning players."""

    def __init__(
        self,
        replica: Callable[[], Replica],
        requests: Callable[[int | None], Sequence[JoinRequestView]],
        submit: Callable[[Sequence[Admit]], Awaitable[object]],
    ) -> None:
        """Create the approver of one node.

        Args:
            replica: Returns the node's current replica, which is only read.
            requests: Returns the pending join requests, as the member in a slot sees them.
            submit: Submits operations of the local player.
        """
        self._replica, self._requests, self._submit = replica, requests, submit
        self._changed = trio.Event()
        self._waiting_since: dict[bytes, float] = {}

    def wake(self) -> None:
        """Look at the join requests again, because they or the members have changed."""
        self._changed.set()

    async def run(self) -> None:
        """Approve returning players until cancelled."""
        while True:
            self._changed = trio.Event()
            if approvals := self._due_approvals():
                with contextlib.suppress(OperatorError):
                    await self._submit(approvals)
                await trio.sleep(RETRY_SECONDS)
                continue
            # A request can also become a returning player's when a result arrives.
            is_waiting = bool(self._requests(None))
            with trio.move_on_after(RETRY_SECONDS if is_waiting else math.inf):
                await self._changed.wait()

    def _due_approvals(self) -> list[Admit]:
        """Return the approvals of returning players that this validator has not given yet."""
        me, now = self._replica().player, trio.current_time()
        if me is None or not self._replica().final.membership.may_approve(me):
            return []
        requests = self._requests(me)
        # An approval by identity key could count for any of the applicant's stored requests.
        unsafe = {request.join for request in requests if request.returning_stack is None}
        requests = [request for request in requests if request.join not in unsafe]
        allowed = {r.join: r.returning_stack for r in requests if r.returning_stack is not None}
        self._waiting_since = {join: self._waiting_since.get(join, now) for join in allowed}
        approvals = []
        for join, stack in allowed.items():
            proposals = [request for request in requests if request.join == join]
            stacks = {stack}
            if now >= self._waiting_since[join] + OWN_STACK_SECONDS:
                smaller = (request.stack for request in proposals if request.stack < stack)
                stacks.add(max(smaller, default=stack))
            stacks -= {request.stack for request in proposals if request.approved}
            approvals += [Admit(join, due, ()) for due in sorted(stacks, reverse=True)]
        return approvals
