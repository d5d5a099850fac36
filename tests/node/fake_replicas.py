"""Stand-ins for the replica: small machines with its inputs and effects, for tests of its driver."""

from collections import deque
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, TypeAlias

from consensus.encoding import encode
from consensus.protocol.effects import LogRecord, Now
from node.game.params import GameParams
from node.replica.effects import PeerId, ReplicaEffect, Submission
from node.replica.inbound import MessageProcessor
from node.replica.replica import Replica
from node.runtime.startup import setup_of
from tests.node.tables import Seating, make_table

Effects: TypeAlias = list[ReplicaEffect]
Outputs: TypeAlias = Sequence[ReplicaEffect] | BaseException

NO_GAMES = SimpleNamespace(
    height=0,
    time_ms=0,
    root=b"",
    game=SimpleNamespace(sessions=()),
    membership=SimpleNamespace(members=(), voters=(), newcomers=()),
)


class ListJournal:
    """A journal in memory: one entry for each commit."""

    def __init__(self) -> None:
        self.commits: list[tuple[LogRecord, ...]] = []

    @property
    def records(self) -> list[LogRecord]:
        return [record for commit in self.commits for record in commit]

    def append(self, records: Sequence[LogRecord]) -> None:
        self.commits.append(tuple(records))

    def settle(self) -> None:
        """All is there at once."""


class FullDisk(ListJournal):
    """A journal on a disk that refuses."""

    def __init__(self, error: Exception) -> None:
        super().__init__()
        self.error = error

    def append(self, records: Sequence[LogRecord]) -> None:  # type: ignore[explicit-override]  # typing.override is 3.12
        raise self.error


class Scripted:
    """Notes every input, and answers it with the effects that the test has put in `outputs`.

    `outputs` maps the name of an input to the effects of its next calls, one list for each.
    """

    final = NO_GAMES
    engine = SimpleNamespace(
        view=1, own_key=SimpleNamespace(muted="", floor=0), timing=SimpleNamespace(lead_ms=None)
    )
    validators = SimpleNamespace(q=0, n=1)
    player = None
    is_done = False
    workload = SimpleNamespace(waiting=())

    def __init__(self, **outputs: Sequence[Outputs]) -> None:
        self.pipeline = MessageProcessor()
        self.deadline_ms: int | None = None
        self.inputs: list[tuple[Any, ...]] = []
        self.outputs = {name: deque(lists) for name, lists in outputs.items()}

    def _note(self, name: str, *values: object) -> Effects:
        self.inputs.append((name, *values))
        waiting = self.outputs.get(name)
        effects = waiting.popleft() if waiting else []
        if isinstance(effects, BaseException):
            raise effects
        return list(effects)

    def of(self, name: str) -> list[list[Any]]:
        """Return the values of each call of one input."""
        return [values for called, *values in self.inputs if called == name]

    def start(self, now: Now) -> Effects:
        return self._note("start", now)

    def peer_up(self, peer: PeerId, now: Now) -> Effects:
        return self._note("peer_up", peer)

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> Effects:
        return self._note("receive", list(batch))

    def submit(self, batch: Sequence[Submission], now: Now) -> Effects:
        return self._note("submit", list(batch))

    def entropy(self, data: bytes, now: Now) -> Effects:
        return self._note("entropy", data)

    def handle_deadline(self, now: Now) -> Effects:
        self.deadline_ms = None
        return self._note("handle_deadline", now)


Machine: TypeAlias = Scripted | Replica
"""What a runtime drives: the real thing or one that stands in for it."""


def lone_replica() -> tuple[Replica, ListJournal, Seating]:
    """Return a real replica of a table for one, its journal, and (table, keys, ports)."""
    table, keys, ports = make_table(1, params=encode(GameParams()))
    return Replica(setup_of(table, keys[0])), ListJournal(), (table, keys, ports)
