"""Fake replicas and journals for testing the runtime without running consensus."""

from collections import deque
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, TypeAlias, override

from consensus.protocol.effects import LogRecord, Now
from node.replica.effects import PeerId, ReplicaEffect, Submission
from node.replica.inbound import MessageProcessor
from node.replica.replica import Replica

Effects: TypeAlias = list[ReplicaEffect]
Outputs: TypeAlias = Sequence[ReplicaEffect] | BaseException

EMPTY_STATE = SimpleNamespace(
    height=0,
    time_ms=0,
    root=b"",
    game=SimpleNamespace(sessions=(), pause=SimpleNamespace(is_paused=False, paused_by=None)),
    membership=SimpleNamespace(
        members=(), validator_slots=(), join_requests=(), has_ended=False, is_locked=False
    ),
)


class ListJournal:
    """In-memory journal that keeps the records of each commit as one list entry."""

    def __init__(self) -> None:
        self.commits: list[tuple[LogRecord, ...]] = []

    @property
    def records(self) -> list[LogRecord]:
        return [record for commit in self.commits for record in commit]

    def append(self, records: Sequence[LogRecord]) -> None:
        self.commits.append(tuple(records))

    def checkpoint(self) -> None:
        """Do nothing, because there is no write-ahead log to checkpoint."""


class FailingJournal(ListJournal):
    """Journal that raises the given error on every append."""

    def __init__(self, error: Exception) -> None:
        super().__init__()
        self.error = error

    @override
    def append(self, records: Sequence[LogRecord]) -> None:
        raise self.error


class ScriptedReplica:
    """Fake replica that records each call and returns effects scripted by the test.

    Each keyword argument names a replica method and lists the results of its successive calls. A
    result is a list of effects to return or an exception to raise. When the results are used up,
    the method returns no effects.
    """

    final = EMPTY_STATE
    coordinator = SimpleNamespace(
        view=1,
        sign_guard=SimpleNamespace(disabled_reason="", floor=0),
        timing=SimpleNamespace(clock_lead_ms=None, clocks_compared=0),
    )
    validators = SimpleNamespace(q=0, n=1)
    player = 0
    is_done = is_record_false = False
    budget = SimpleNamespace(postponed=())

    def __init__(self, **outputs: Sequence[Outputs]) -> None:
        self.processor = MessageProcessor()
        self.deadline_ms: int | None = None
        self.inputs: list[tuple[Any, ...]] = []
        self.outputs = {name: deque(results) for name, results in outputs.items()}

    def _record_call(self, name: str, *values: object) -> Effects:
        self.inputs.append((name, *values))
        queue = self.outputs.get(name)
        effects = queue.popleft() if queue else []
        if isinstance(effects, BaseException):
            raise effects
        return list(effects)

    def calls_of(self, name: str) -> list[list[Any]]:
        """Return the arguments of each recorded call of the method `name`."""
        return [values for method, *values in self.inputs if method == name]

    def start(self, now: Now) -> Effects:
        return self._record_call("start", now)

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> Effects:
        return self._record_call("peer_up", peer)

    def peer_down(self, peer: PeerId, now: Now) -> Effects:
        return self._record_call("peer_down", peer)

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> Effects:
        return self._record_call("receive", list(batch))

    def submit(self, batch: Sequence[Submission], now: Now) -> Effects:
        return self._record_call("submit", list(batch))

    def entropy(self, data: bytes, now: Now) -> Effects:
        return self._record_call("entropy", data)

    def handle_deadline(self, now: Now) -> Effects:
        self.deadline_ms = None
        return self._record_call("handle_deadline", now)


AnyReplica: TypeAlias = ScriptedReplica | Replica
"""A real or scripted replica that a runtime can drive."""
