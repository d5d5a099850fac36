"""Choose the nodes that each fault hits, and record which faults really happen at a table.

All simulation tiers use this module. A tier gets one `Injection` for each fault of the scenario,
and starts a `Span` on each node where it applies the fault. A fault without a span did not happen.
Some faults need an opportunity: a full disk matters only if the node writes. Such a fault counts
only if its span shows an effect.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from consensus.protocol.effects import CertificateLogged, Committed, Persist, SnapshotLogged
from consensus.protocol.messages import VoteKind
from netsim.checkers.custom import ActiveFault
from netsim.model.trace import Trace
from netsim.scenario import schema as s
from netsim.tiers.outcome import FaultRecord
from node.replica.effects import BlockExecuted, StateSyncCompleted
from node.replica.replica import Replica

CRASH_WAIT_MS = 500
"""Longest time for which a `crash` fault waits for its node to perform a set number of effects.

Effects are outputs such as disk writes and sent messages. An idle node performs none, so without
this limit it would not crash.
"""
VERSION_RESTART_MS = 300
"""Time that a node needs to restart as another protocol version."""
VERSION_SEED_LABEL = "dialect"
"""A label in the seed of the random generator that a `VersionChange` fault uses.

That fault makes a node act like another protocol version. Changing this label would change the
random choices of every run with that fault.
"""
WHOLE_TABLE = -1
"""The node number of a fault that affects no particular node. The trace uses the same value."""


@dataclass(slots=True)
class Injection:
    """A fault, and its index among the faults of the scenario as drawn for one seed.

    `FaultLog.aim` chooses the nodes that the fault hits.
    """

    index: int
    fault: s.AnyFault


@dataclass(slots=True, eq=False)
class Span:
    """The period during which an injected fault affects one node. See `FaultLog.start`."""

    injection: Injection
    node: int
    start_ms: int
    ends_at: Collection[str]
    has_happened: Callable[[], bool]
    is_replaced: bool = False


class FaultLog:
    """Tracks one table's injected faults: their triggers, their nodes, and when they applied."""

    def __init__(
        self,
        scenario: s.Scenario,
        table: int,
        trace: Trace,
        now_ms: Callable[[], int],
        find_node: Callable[[s.Role], int | None],
    ) -> None:
        """Create the fault log of table number `table`.

        It watches `trace` for the events that end a fault, such as a node's boot or the healing of
        all faults. `find_node` returns the node that has a role now, or None.
        """
        self.injections = [
            Injection(index, fault)
            for index, fault in enumerate(scenario.fault)
            if not fault.tables or table in fault.tables
        ]
        self._scenario, self._table, self.trace = scenario, table, trace
        self._now_ms, self._find_node = now_ms, find_node
        self._open: list[Span] = []
        self._replaceable: dict[object, Span] = {}
        self._nodes: dict[tuple[int, str, int, int], list[int]] = {}  # by index, kind and times
        self._events: Counter[str] = Counter()
        self._waiting: dict[tuple[str, int], list[Callable[[], None]]] = {}
        self._newest: dict[tuple[bytes, str], tuple[int, ...]] = {}
        self._is_healed = False
        trace.on_note = self._on_note

    # Aiming.

    def wait_for_event(self, fault: s.AnyFault, callback: Callable[[], None]) -> None:
        """Call `callback` when the event `fault.on` has happened `fault.nth` more times.

        `callback` may run while a node is partway through its effects (writes and sends).
        """
        self.wait_for_count(fault.on, fault.nth, callback)

    def wait_for_count(self, name: str, count: int, callback: Callable[[], None]) -> None:
        """Call `callback` when the event `name` has happened `count` more times."""
        self._waiting.setdefault((name, self._events[name] + count), []).append(callback)

    def on_event(self, name: str, count: int = 1) -> None:
        """Record that the event `name` has happened `count` more times.

        This runs each `wait_for_event` callback whose number of occurrences is now reached.
        """
        before = self._events[name]
        self._events[name] += count
        for key in [key for key in self._waiting if key[0] == name and key[1] <= before + count]:
            for callback in self._waiting.pop(key):
                callback()

    def count(self, name: str) -> None:
        """Record an event that has a coverage counter of the same name."""
        self.trace.count(name)
        self.on_event(name)

    def observe(self, effect: object, chain_id: bytes = b"") -> None:
        """Count the events that can trigger a fault, such as rolls and view changes (`EVENTS`).

        `effect` must be the output of a non-faulty node. An event counts once, even if several
        nodes report it. `chain_id` tells tables apart, if the nodes move from one to the next.
        """
        is_new = partial(self._is_new, chain_id)
        match effect:
            case BlockExecuted(height, result) if is_new("height", height):
                self.on_event("betting_closes", len(result.closed))
                self.on_event("rolls", len(result.rolls))
            case Committed(header=header) if header.epoch and is_new("epoch", header.epoch):
                self.on_event("epochs")
            case StateSyncCompleted():
                self.trace.count("state_syncs")
            case Persist(records):
                for record in records:
                    if isinstance(record, CertificateLogged) and record.kind == VoteKind.NULLIFY:
                        self.on_event("view_changes", is_new("view", record.epoch, record.view))
                    elif isinstance(record, SnapshotLogged):
                        self.trace.count("snapshots")
            case _:
                pass

    def _is_new(self, chain_id: bytes, name: str, *position: int) -> bool:
        newest = self._newest.get((chain_id, name), ())
        self._newest[chain_id, name] = max(newest, position)
        return position > newest

    def aim(self, injection: Injection) -> bool:
        """Choose the target of a fault that starts now, and note its start in the trace.

        If the fault names a role, the target is the node that has this role now. Return False if
        the fault cannot start: no node has the role, or the event that triggers the fault came
        after the simulator had ended all faults.
        """
        fault = injection.fault
        if fault.on and self._is_healed:
            return False
        if role := s.role_of(fault):
            if (node := self._find_node(role)) is None:
                return False
            fault = replace(fault, nodes=(node,))
        nodes = s.listed_nodes(fault)
        if nodes and isinstance(fault, s.Partition):
            hosts = range(self._scenario.table_size + self._scenario.nodes.newcomers)
            fault = replace(fault, groups=(nodes, tuple(h for h in hosts if h not in nodes)))
        injection.fault = fault
        host = nodes[0] if len(nodes) == 1 else WHOLE_TABLE
        self.trace.note(self._now_ms(), host, "fault", _describe_fault(fault))
        return True

    # Recording.

    def start(
        self,
        injection: Injection,
        node: int = WHOLE_TABLE,
        *,
        ends_at: Collection[str] = ("heal",),
        evidence: Callable[[], int] | None = None,
        replaces: bool = False,
    ) -> Span:
        """Record that a fault is in force on a node, from now until `stop`.

        Args:
            injection: The fault.
            node: The affected node.
            ends_at: The trace events that also end the fault: the "boot" or the "crash" of the
                node, or "heal".
            evidence: Returns how often the fault has had an effect, for a fault that may have none.
                The fault counts as having happened only if this number rises. Without `evidence`,
                it counts if it crashes the node or lasts for some time.
            replaces: If True, this ends the previous fault of the same kind and target that was
                also started with `replaces`.
        """
        start_ms, before = self._now_ms(), evidence() if evidence else 0

        def has_happened() -> bool:
            if evidence:
                return evidence() > before
            return "boot" in ends_at or self._now_ms() > start_ms

        span = Span(injection, node, start_ms, ends_at, has_happened)
        if replaces:
            key = type(injection.fault), node, getattr(injection.fault, "relay", None)
            if previous := self._replaceable.get(key):
                self.stop(previous)
                previous.is_replaced = True
            self._replaceable[key] = span
        self._open.append(span)
        return span

    def stop(self, span: Span, undo: Callable[[], object] = lambda: None) -> None:
        """End the ongoing fault that `span` tracks on one node, and log it if it has taken effect.

        This method then calls `undo` to reverse the fault, unless a later fault has replaced it.
        """
        if span in self._open:
            self._open.remove(span)
            if span.has_happened():
                self.record(span.injection, span.node, span.start_ms)
        if not span.is_replaced:
            undo()

    def record(
        self, injection: Injection, node: int = WHOLE_TABLE, start_ms: int | None = None
    ) -> None:
        """Record that a fault has happened to a node just now, or from `start_ms` until now."""
        now_ms = self._now_ms()
        key = injection.index, injection.fault.tag, now_ms if start_ms is None else start_ms, now_ms
        self._nodes.setdefault(key, []).extend(() if node == WHOLE_TABLE else (node,))

    def _on_note(self, host: int, kind: str) -> None:
        self._is_healed |= kind == "heal"
        for span in [span for span in self._open if kind in span.ends_at]:
            if host in {span.node, WHOLE_TABLE}:
                self.stop(span)

    def active(self) -> list[ActiveFault]:
        """Return the faults that are in force now, oldest first."""
        nodes: dict[tuple[int, str, int], list[int]] = {}
        for span in self._open:
            key = span.injection.index, span.injection.fault.tag, span.start_ms
            nodes.setdefault(key, []).extend(() if span.node == WHOLE_TABLE else (span.node,))
        return [ActiveFault(kind, tuple(hit), ms) for (_, kind, ms), hit in nodes.items()]

    def records(self) -> Iterator[FaultRecord]:
        """Yield the faults and attacks that have happened.

        A fault that is still in force gets the current time as its end.
        """
        for (index, kind, start_ms, end_ms), hit in self._nodes.items():
            yield FaultRecord(self._table, index, kind, tuple(hit), start_ms, end_ms)
        for span in self._open:
            if span.has_happened():
                index, kind = span.injection.index, span.injection.fault.tag
                nodes = () if span.node == WHOLE_TABLE else (span.node,)
                yield FaultRecord(self._table, index, kind, nodes, span.start_ms, self._now_ms())
        for node, strategy in self._scenario.strategies_at(self._table).items():
            if times := self.trace.attacks.get(node):
                yield FaultRecord(self._table, None, strategy, (node,), *times)


def find_member(role: s.Role, replicas: Collection[Replica]) -> int | None:
    """Return the slot of the member that is now the shooter, the leader or the next leader.

    The answer comes from the one of a table's `replicas` that is furthest ahead. It is None if
    there is no such member.
    """
    if not replicas:
        return None
    if role == "shooter":
        game = max((each.final for each in replicas), key=lambda final: final.height).game
        slots = (slot for slot, session in enumerate(game.sessions) if session is not None)
        return next(map(game.shooter, slots), None)
    newest = max(replicas, key=lambda each: (each.final.membership.epoch, each.coordinator.view))
    view = newest.coordinator.view + (role == "next-leader")
    return newest.final.membership.validator_slots[newest.validators.leader(view)]


def node_of(host: int | None, scenario: s.Scenario) -> int | None:
    """Return `host` if it runs a node, and for a guest the node whose link the guest opened."""
    guests = enumerate(scenario.table.guests, scenario.computer_count)
    return next((node for guest, node in guests if guest == host), host)


def _describe_fault(fault: s.AnyFault) -> str:
    """Return a one-line description of a fault.

    The description is hashed into the trace, so changing it changes the digests of replay tokens.
    """
    fields = s.to_dict(fault)
    skipped = {"kind", "at", "tables", "every", "until", "on", "nth", "after"}
    settings = [
        f"{k} {v}" for k, v in fields.items() if k not in skipped and v not in (None, [], ())
    ]
    return f"{fields['kind']} {', '.join(settings)}"
