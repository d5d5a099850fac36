"""Tracks locally submitted operations until their results arrive.

The replica decides the result of an operation. This module holds the waiting callbacks and the
submission times.
"""

import time
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import TypeAlias

import trio

from node.errors import ErrorCode, OperatorError
from node.game.operations import has_bet
from node.replica.effects import Submission, SubmissionResult
from node.replica.mempool import AnyOperation
from node.runtime.statistics import RuntimeCounters
from node.texts import Text

PENDING_MAX = 65_536
"""Maximum number of operations submitted at this node that may await their results.

A table could not finalize more than this in the time that a player is willing to wait.
"""
RESULT_UNKNOWN = Text("outcome_unknown_after_download")

Callback: TypeAlias = Callable[[SubmissionResult | OperatorError | None], None]
"""Receives the result of one operation, why the node has withheld it, or None if it is lost."""


class PendingSubmissions:
    """Queues operations for the replica and returns their results to the submitting clients."""

    def __init__(self, wake: Callable[[], None], counters: RuntimeCounters) -> None:
        """Create an empty queue. `wake` is called when `take` has something to return."""
        self._wake = wake
        self._counters = counters
        self._pending: dict[int, tuple[Callback, int]] = {}
        self.queued: list[Submission] = []
        """Submissions that have not been passed to the replica yet."""
        self._last_ticket = self._batch_started_ns = 0
        self._make_error: Callable[[], OperatorError] | None = None

    def __len__(self) -> int:
        return len(self._pending)

    async def submit(self, operations: Sequence[AnyOperation]) -> list[SubmissionResult]:
        """Submit operations, and return their results in order once each is refused or final."""
        tickets: list[int] = []
        answers: dict[int, SubmissionResult] = {}
        refusals: list[OperatorError] = []
        done = trio.Event()

        def on_answer(answer: SubmissionResult | OperatorError | None) -> None:
            if isinstance(answer, SubmissionResult):
                answers[answer.ticket] = answer
            elif answer is not None:
                refusals.append(answer)
            if answer is None or len(answers) + len(refusals) == len(operations):
                done.set()

        try:
            tickets.extend(self.submit_nowait(operation, on_answer) for operation in operations)
            if tickets:
                await done.wait()
        finally:
            for ticket in tickets:
                self._pending.pop(ticket, None)
        if refusals:
            raise refusals[0]
        if len(answers) < len(tickets):
            raise self._make_error() if self._make_error else OperatorError(RESULT_UNKNOWN)
        return [answers[ticket] for ticket in tickets]

    def submit_nowait(self, operation: AnyOperation, callback: Callback) -> int:
        """Submit one operation without waiting, and return the ticket number of its result.

        `callback` is called with the result, which carries the same number in `ticket`.
        """
        if self._make_error is not None:
            raise self._make_error()
        if len(self._pending) >= PENDING_MAX:
            raise OperatorError(
                f"{len(self._pending)} operations are already pending; the limit is {PENDING_MAX}",
                ErrorCode.UNAVAILABLE,
            )
        self._last_ticket += 1
        self.queued.append(Submission(self._last_ticket, operation))
        if len(self.queued) == 1:  # The rest of the batch shares this timestamp and wakeup.
            self._batch_started_ns = time.perf_counter_ns()
            self._wake()
        self._pending[self._last_ticket] = (callback, self._batch_started_ns)
        return self._last_ticket

    def take(self) -> list[Submission]:
        """Remove and return the queued submissions, to be passed to the replica."""
        batch, self.queued = self.queued, []
        self._counters.counts.submitted += len(batch)
        return batch

    def refuse_bets(self, make_error: Callable[[], OperatorError]) -> None:
        """Drop the queued bets, and pass an error to their callbacks. Keep all else queued."""
        queued, self.queued = self.queued, []
        for submission in queued:
            if not has_bet([submission.operation]):
                self.queued.append(submission)
            elif entry := self._pending.pop(submission.ticket, None):
                callback, _ = entry
                callback(make_error())

    def answer(self, answers: Sequence[SubmissionResult]) -> None:
        """Pass results to the callbacks that are still waiting, and record the latencies."""
        now_ns, submit_times = time.perf_counter_ns(), list[int]()
        for answer in answers:
            if entry := self._pending.pop(answer.ticket, None):
                callback, submitted_ns = entry
                callback(answer)
                if answer.height:
                    submit_times.append(submitted_ns)
                else:
                    self._counters.counts.refused_here += 1
        for submitted_ns, group in groupby(submit_times):
            self._counters.latencies.add((now_ns - submitted_ns) // 1000, len([*group]))

    def fail_all(self) -> None:
        """Call every pending callback with None, because its result can no longer arrive."""
        pending, self._pending = self._pending, {}
        self.queued.clear()
        for callback, _ in pending.values():
            callback(None)

    def close(self, make_error: Callable[[], OperatorError]) -> None:
        """Fail all pending and future submissions, with an error that `make_error` creates.

        If this is called again, the `make_error` of the first call stays in use.
        """
        self._make_error = self._make_error or make_error
        self.fail_all()
