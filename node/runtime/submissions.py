"""What was submitted at this node and has no answer yet: one owner, from the asking to the answer.

The replica decides what becomes of an operation; who waits for that, and since when, is known here.
"""

import time
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import TypeAlias

import trio

from node.errors import OperatorError
from node.replica.effects import Answer, Submission
from node.replica.mempool import AnyOperation
from node.runtime.statistics import RuntimeCounters

SUBMITTED_MAX = 65_536
"""Operations without an answer yet; more than any table settles in the time that a person waits."""
UNKNOWN_END = "this node was far behind and has fetched the table as it stands: look there for what became of it"

Callback: TypeAlias = Callable[[Answer | None], None]
"""Takes the answer to one operation, or None when there will be none."""


class PendingSubmissions:
    """Operations between a player and the replica."""

    def __init__(self, wake: Callable[[], None], tally: RuntimeCounters) -> None:
        """Begin without any; `wake` is called when there is something to `take`."""
        self._wake = wake
        self._tally = tally
        self._asked: dict[int, tuple[Callback, int]] = {}
        self.untaken: list[Submission] = []
        """What there is to `take`."""
        self._last_ticket = self._since_ns = 0
        self._end: Callable[[], OperatorError] | None = None

    def __len__(self) -> int:
        return len(self._asked)

    async def submit(self, operations: Sequence[AnyOperation]) -> list[Answer]:
        """Submit operations and wait for the answers, as `ProtocolRuntime.submit` says."""
        tickets: list[int] = []
        answers: dict[int, Answer] = {}
        done = trio.Event()

        def take(answer: Answer | None) -> None:
            if answer is not None:
                answers[answer.ticket] = answer
            if answer is None or len(answers) == len(operations):
                done.set()

        try:
            tickets.extend(self.submit_nowait(operation, take) for operation in operations)
            if tickets:
                await done.wait()
        finally:
            for ticket in tickets:
                self._asked.pop(ticket, None)
        if len(answers) < len(tickets):
            raise OperatorError(UNKNOWN_END) if self._end is None else self._end()
        return [answers[ticket] for ticket in tickets]

    def submit_nowait(self, operation: AnyOperation, callback: Callback) -> int:
        """Submit an operation, as `ProtocolRuntime.submit_nowait` says."""
        if self._end is not None:
            raise self._end()
        if len(self._asked) >= SUBMITTED_MAX:
            raise OperatorError(
                f"{len(self._asked)} operations have no answer yet; the limit is {SUBMITTED_MAX}"
            )
        self._last_ticket += 1
        self.untaken.append(Submission(self._last_ticket, operation))
        if len(self.untaken) == 1:  # the others come in the same moment
            self._since_ns = time.perf_counter_ns()
            self._wake()
        self._asked[self._last_ticket] = (callback, self._since_ns)
        return self._last_ticket

    def take(self) -> list[Submission]:
        """Return what was submitted since the last call, for the replica."""
        taken, self.untaken = self.untaken, []
        return taken

    def answer(self, answers: Sequence[Answer]) -> None:
        """Hand answers to those who still wait, and count for how long they did."""
        now_ns, since = time.perf_counter_ns(), list[int]()
        for answer in answers:
            if asked := self._asked.pop(answer.ticket, None):
                callback, since_ns = asked
                callback(answer)
                if answer.height:
                    since.append(since_ns)
                else:
                    self._tally.counts.refused_here += 1
        for since_ns, alike in groupby(since):
            self._tally.latencies.add((now_ns - since_ns) // 1000, len([*alike]))

    def drop(self) -> None:
        """Let nobody wait for an answer that cannot come."""
        asked, self._asked = self._asked, {}
        self.untaken.clear()
        for callback, _ in asked.values():
            callback(None)

    def end(self, why: Callable[[], OperatorError]) -> None:
        """Take no more; the first reason counts."""
        self._end = self._end or why
        self.drop()
