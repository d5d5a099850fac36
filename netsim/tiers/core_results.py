"""Result reporting for the core tier: violations, stall diagnostics and final counters."""

import traceback
from collections.abc import Sequence

from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.house_edge import table_sums
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.tiers.outcome import FaultRecord, TableResult, Violation, rule_of
from node.replica.replica import Replica


class ResultReporter:
    """Converts the state of one core-tier table into violations, status text and a result."""

    def __init__(
        self,
        table: int,
        cluster: CrapsCluster,
        ledger: AccountingChecker,
        strategies: Sequence[str],
    ) -> None:
        """Create the reporter of one table.

        Args:
            table: The index of the table in its scenario.
            cluster: The table's replicas and network.
            ledger: The independent ledger, which holds the dice and bet statistics.
            strategies: Sorted names of the Byzantine strategies at this table.
        """
        self._table = table
        self._cluster = cluster
        self._network = cluster.network
        self._ledger = ledger
        self._strategies = strategies

    def record_violation(self, error: Exception) -> Violation:
        """Add an exception that ended the run to the trace, and return it as a violation.

        Any exception other than `InvariantViolationError` violates the rule `raised`.
        """
        if isinstance(error, InvariantViolationError):
            rule, text = rule_of(error), str(error)
        else:
            frame = traceback.extract_tb(error.__traceback__)[-1]
            rule = "raised"
            text = f"raised {type(error).__name__}: {error} ({frame.name}:{frame.lineno})"
        self._network.trace.note(self._network.now_ms, -1, "violation", text)
        return Violation(rule, text, self._table, self._network.now_ms)

    def describe_nodes(self) -> str:
        """Return one line with each honest node's progress, for a liveness violation."""
        replicas = self._cluster.replicas
        return "; ".join(
            f"{slot}: {_describe_replica(replicas[slot]) if self._network.is_up(slot) else 'down'}"
            for slot in self._cluster.honest
        )

    def _totals(self) -> dict[str, int]:
        """Return the coverage counters that the ledger and the network keep."""
        tally = self._ledger.tally
        return {
            "rolls": tally.rolls,
            "points_made": tally.points_made,
            "seven_outs": tally.seven_outs,
            "refusals": tally.refusals,
            "dealings": tally.dealings,
            "bets_settled": tally.settled,
            "rebuys": tally.rebuys,
            "table_pauses": tally.table_pauses,
            "locks": tally.locks,
            "provisional_stacks": tally.provisional_stacks,
            "guests": sum(self._ledger.seqs[slot] > 0 for slot in self._ledger.guests),
            "guest_bets": tally.guest_bets,
            "guest_rolls": tally.guest_rolls,
            "crashes": self._network.counts.crashes,
            "mtu_drops": self._network.model.counters.mtu_drops,
        }

    def build_result(
        self, violation: Violation | None, faults: tuple[FaultRecord, ...], *, done: bool
    ) -> TableResult:
        """Return the table's result so far. `done` is False if the run was stopped early."""
        tally, trace = self._ledger.tally, self._network.trace
        return TableResult(
            table=self._table,
            digest=trace.digest,
            events=trace.events,
            now_ms=self._network.now_ms,
            counters=trace.counters | self._totals(),
            violation=violation,
            done=done,
            dice=table_sums(self._strategies, tally.outcome_counts, tally.bet_sums),
            traces=trace.retained_events(),
            traffic=trace.traffic,
            faults=faults,
        )


def _describe_replica(replica: Replica) -> str:
    final = replica.final
    notarized = replica.engine.tip.height - final.height
    return (
        f"height {final.height} epoch {final.membership.epoch} view {replica.engine.view}"
        f"{' active' if replica.engine.is_active else ''}"
        f"{f' {len(replica.pending)} pending' if replica.pending else ''}"
        f"{f' {notarized} not final' if notarized else ''}"
        f"{f' rolls {sorted(final.closed)} unsettled' if final.closed else ''}"
    )
