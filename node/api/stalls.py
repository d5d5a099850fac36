"""End the API's waits with an explanation when the table cannot make progress."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from node.errors import ErrorCode, OperatorError
from node.runtime.reporting import absent_validators, diagnose_table
from node.runtime.runtime import ProtocolRuntime

STALL_SECONDS = 30
"""How long a call waits at a table that cannot go on. A validator can restart in less."""
CHECK_SECONDS = 1
"""The interval between checks. No event reports that nothing happens."""


@dataclass
class _Wait:
    since: float
    is_submission: bool
    problem: str = ""


class StallGuard:
    """Limits the waits of one `Player`. A table that only waits for its players is not stalled."""

    def __init__(self) -> None:
        self._waits: dict[trio.CancelScope, _Wait] = {}
        self._height = 0
        self._checked_at = trio.current_time()
        self._now = 0.0  # Seconds in which this node ran. All times below are on this clock.
        self._final_at = self._healthy_at = 0.0

    def check(self, runtime: ProtocolRuntime) -> None:
        """End the waits that are overdue. Call this at least once per `CHECK_SECONDS`."""
        elapsed = trio.current_time() - self._checked_at
        if elapsed < CHECK_SECONDS / 2:
            return
        self._checked_at += elapsed
        # If the program has blocked its event loop, the table has had no chance to answer.
        self._now += min(elapsed, 2 * CHECK_SECONDS)
        if (height := runtime.replica.final.height) != self._height:
            self._height, self._final_at = height, self._now
        if self._final_at == self._now or not (self._waits and _is_held_up(runtime)):
            self._healthy_at = self._now
        problem = ""
        for scope, wait in self._waits.items():
            stalled_at = self._final_at if wait.is_submission else self._healthy_at
            if self._now - max(wait.since, stalled_at) >= STALL_SECONDS:
                wait.problem = problem = problem or _explain(runtime)
                scope.cancel()

    @contextmanager
    def limit(self, *, is_submission: bool = False) -> Iterator[None]:
        """End a block with `OperatorError` once the table has been stalled for `STALL_SECONDS`.

        While a submission is pending, any time without a final block counts as a stall.
        """
        unchecked = min(trio.current_time() - self._checked_at, CHECK_SECONDS)
        with trio.CancelScope() as scope:
            wait = self._waits[scope] = _Wait(self._now + unchecked, is_submission)
            try:
                yield
            finally:
                del self._waits[scope]
        if scope.cancelled_caught:
            note = "; the action may still become final" if is_submission else ""
            raise OperatorError(wait.problem + note, ErrorCode.UNAVAILABLE)


def _is_held_up(runtime: ProtocolRuntime) -> bool:
    shortfall, _, _ = absent_validators(runtime)
    return shortfall > 0 or diagnose_table(runtime).stall is not None


def _explain(runtime: ProtocolRuntime) -> str:
    shortfall, offline, elsewhere = absent_validators(runtime)
    diagnosis = diagnose_table(runtime).player
    if not shortfall:
        return f"nothing has become final for {STALL_SECONDS} s: {diagnosis}"
    states = ("not connected", offline), ("not at this table", elsewhere)
    absent = "; ".join(f"{state}: {', '.join(names)}" for state, names in states if names)
    return f"the table has had no quorum for {STALL_SECONDS} s ({absent}): {diagnosis}"
