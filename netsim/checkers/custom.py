"""The base class of a tester's own invariants, and the monitor that calls them."""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from node.game.receipts import BlockResult
from node.replica.effects import BlockExecuted
from node.replica.replica import Replica

TICK_MS = 1_000
"""Interval, in virtual time, at which `Invariant.on_tick` is called."""


class ActiveFault(msgspec.Struct, frozen=True):
    """A fault that is in force now, although it may have had no effect yet.

    Attributes:
        kind: The fault's `kind` in the scenario, such as "partition".
        nodes: The nodes that it applies to. Empty if it applies to the whole table.
        start_ms: When it began, in milliseconds since the start of the run.
    """

    kind: str
    nodes: tuple[int, ...]
    start_ms: int


class TableView:
    """The state of one simulated table, as an invariant sees it."""

    def __init__(
        self,
        now_ms: Callable[[], int],
        replicas: Callable[[], Mapping[int, Replica]],
        faults: Callable[[], Sequence[ActiveFault]],
        node_of_slot: Callable[[int], int] = lambda slot: slot,
    ) -> None:
        """Create the view from functions that return the current state. Only `netsim` does this."""
        self._now_ms, self._replicas, self._faults = now_ms, replicas, faults
        self._node_of_slot = node_of_slot

    @property
    def now_ms(self) -> int:
        """The virtual time since the start of the run."""
        return self._now_ms()

    @property
    def nodes(self) -> Sequence[int]:
        """The numbers of the running nodes that are not faulty."""
        return sorted(self._replicas())

    @property
    def active_faults(self) -> Sequence[ActiveFault]:
        """The faults that are in force now, oldest first.

        A crash lasts until its node has restarted. Faults that are a single action, such as
        `end-game` and `remove`, are never listed, and neither are Byzantine strategies.
        """
        return self._faults()

    def has_evidence(self, node: int) -> bool:
        """Return True if `node`, one of `nodes`, holds proof of conflicting votes in its epoch."""
        return bool(self._replicas()[node].coordinator.evidence)

    def convicted(self, node: int) -> Sequence[int]:
        """Return the nodes that the final blocks of `node`, one of `nodes`, have convicted."""
        members = self._replicas()[node].final.membership.members
        return [self._node_of_slot(slot) for slot, member in enumerate(members) if member.offence]

    @property
    def replicas(self) -> Mapping[int, Replica]:
        """The replicas of `nodes`, by node number. Only read them.

        A replica's attributes are internal, and may change in any release.
        """
        return self._replicas()


class Invariant:
    """A rule that must hold throughout a run. Override any of the hooks, and use `assert` in them.

    Each table gets its own instance. The first failed assertion ends the table's run. Faulty nodes
    are not observed: those that are Byzantine, or whose disk loses data.
    """

    def on_block(self, table: TableView, node: int, result: BlockResult) -> None:
        """Check a finalized block that `node` has executed. Its replica may be further ahead.

        A node skips heights here if it restarts or catches up from a snapshot, and repeats them if
        it crashed before it stored them.
        """

    def on_effect(self, table: TableView, node: int, effect: object) -> None:
        """Check any effect of the replica of `node`, such as a `Send` or a `Persist`."""

    def on_tick(self, table: TableView) -> None:
        """Check the table once per simulated second."""

    def on_end(self, table: TableView) -> None:
        """Check the table at the end of the run, once all faults have ended and it is idle."""


class InvariantMonitor:
    """Calls the hooks of one table's invariants."""

    def __init__(self, kinds: Mapping[str, type[Invariant]], table: TableView) -> None:
        """Prepare to check `table`. No hook is called before `start`."""
        self._kinds, self._table = kinds, table
        self._invariants: list[Invariant] = []

    def start(self) -> None:
        """Create an instance of each invariant class that the plug-ins define.

        If a constructor raises an exception, the caller must report it as a violation.
        """
        self._invariants = [kind() for kind in self._kinds.values()]

    def observe(self, node: int, effect: object) -> None:
        """Pass an effect that an honest node has emitted to each plug-in invariant."""
        for invariant in self._invariants:
            invariant.on_effect(self._table, node, effect)
            if isinstance(effect, BlockExecuted):
                invariant.on_block(self._table, node, effect.result)

    def tick(self) -> None:
        """Run the periodic checks. Call this every `TICK_MS`."""
        for invariant in self._invariants:
            invariant.on_tick(self._table)

    def end(self) -> None:
        """Run the final checks."""
        for invariant in self._invariants:
            invariant.on_end(self._table)
