"""Puts a node's approvals of join requests, and its removals of blocked phones, on the chain."""

from collections.abc import Callable
from contextlib import suppress

import trio

from node.errors import NoTableError, unless_results_are_lost
from node.group.admission.policy import AdmissionFacts
from node.group.open_group import OpenGroup
from node.group.roles.removals import Removals
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.runtime.runtime import ProtocolRuntime
from node.watched import Watched

RETRY_SECONDS = 1.0
"""Pause before this node resubmits its approval of a join request that the table has refused."""
BATCH_SECONDS = 0.1
"""Pause between two batches of approvals in a hall, where a batch costs a pass over all seats."""
FILL_SECONDS_PER_SEAT = 0.000_2
"""After a batch that was not full, the pause grows with the hall, so that the next one fills."""


class Approvals:
    """Submits removals of blocked phones, and approvals. One task orders the two."""

    def __init__(
        self,
        group: OpenGroup,
        runtime: ProtocolRuntime,
        removals: Removals,
        read_facts: Callable[[], AdmissionFacts],
    ) -> None:
        """`read_facts` returns the table after it has applied the newest removals."""
        self._group, self._runtime = group, runtime
        self._removals, self._read_facts = removals, read_facts

    async def run(self, stepped: Watched[int]) -> None:
        """Submit what is due after each step, until the table closes."""
        with suppress(NoTableError):
            while True:
                await stepped.changed.wait()
                # A step passes over all seats, so further batches do not wait for one.
                while not self._runtime.halted and await self.submit_batch():
                    self._group.wake()

    async def submit_batch(self) -> bool:
        """Submit what is due and fits into one block. Return False if no approval was due."""
        group = self._group
        with unless_results_are_lost():
            await self._removals.vote_out_blocked(group.admission.addresses.is_blocked)
        facts = self._read_facts()
        if not (due := group.admission.due_approvals(facts)):
            return False
        group.save_addresses()
        before = facts.membership.root()
        with unless_results_are_lost():
            await self._runtime.submit(due)
        if (membership := self._runtime.replica.final.membership).root() == before:
            await trio.sleep(RETRY_SECONDS)
        elif membership.is_hall:
            seats = membership.guest_count if len(due) < MEMBER_OPERATIONS_MAX else 0
            await trio.sleep(max(BATCH_SECONDS, seats * FILL_SECONDS_PER_SEAT))
        return True
