"""Combine the stalls that the nodes recorded, and decide which ones affected the whole table.

A node that is cut off waits for everyone else while the others keep playing. A stall therefore
counts as the table's only if the recordings show that no quorum of validators was left.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

import msgspec

from consensus.protocol.messages import VoteKind
from node.analysis.incidents import Table
from node.analysis.node_faults import absences
from node.analysis.periods import Period, overlap_ms
from node.recording.run_summary import STALL_MS, NodeReport, Stall
from node.time_format import format_duration

STALL_OVERLAP_MS = 1_000
"""Stalls of different nodes are reported as one if they overlap or are less than this far apart."""


class SharedStall(msgspec.Struct, frozen=True):
    """A period in which some nodes had pending work but finalized no block.

    Attributes:
        start_ms: The Unix time at which it began.
        end_ms: The Unix time at which it ended, or None if it outlasted the recordings.
        nodes: The slots of the nodes that recorded it.
        is_table_wide: True if the remaining validators were too few to finalize a block.
        text: A human-readable description of which nodes stalled and for how long.
        reason: The explanation that one node reported. It starts with that node's name, because
            other nodes may disagree. Empty once an incident gives the cause.
    """

    start_ms: int
    end_ms: int | None
    nodes: tuple[int, ...]
    is_table_wide: bool
    text: str
    reason: str


class _ObservedStall(msgspec.Struct, frozen=True):
    report: NodeReport
    stall: Stall

    @property
    def period(self) -> Period:
        return self.stall.since_ms, self.stall.until_ms or self.report.runs[-1].until_ms

    def overlap_ms(self, other: _ObservedStall) -> int:
        """Return how long two stalls overlap; negative for the gap between them."""
        return min(self.period[1], other.period[1]) - max(self.period[0], other.period[0])


def find_stalls(table: Table) -> list[SharedStall]:
    """Return each stall once, in order. A node that was itself paused does not count as stalled."""
    away = [absences(table, report) for report in table.reports]
    observed = (
        seen
        for report, absent in zip(table.reports, away, strict=True)
        for stall in report.stalls
        if not _is_mostly_within((seen := _ObservedStall(report, stall)).period, absent)
    )
    stalls = [_combine(table, group, away) for group in _group(observed)]
    return sorted(stalls, key=lambda stall: stall.start_ms)


def _is_mostly_within(period: Period, others: Sequence[Period]) -> bool:
    return 2 * overlap_ms(period, others) > period[1] - period[0]


def _group(stalls: Iterator[_ObservedStall]) -> list[list[_ObservedStall]]:
    """Group the stalls that different nodes recorded at the same time.

    Each stall joins the group that it overlaps most. Two stalls of one node never share a group,
    because the node finalized a block between them.
    """
    groups: list[list[_ObservedStall]] = []
    for seen in stalls:
        overlaps = [
            (max(map(seen.overlap_ms, group)), index)
            for index, group in enumerate(groups)
            if all(other.report is not seen.report for other in group)
        ]
        longest_ms, index = max(overlaps, default=(-STALL_OVERLAP_MS, 0))
        if longest_ms > -STALL_OVERLAP_MS:
            groups[index].append(seen)
        else:
            groups.append([seen])
    return groups


def _combine(
    table: Table, group: Sequence[_ObservedStall], away: Sequence[Sequence[Period]]
) -> SharedStall:
    """Merge the overlapping stalls of several nodes into one `SharedStall`.

    A stall is a period in which a node had pending work but finalized no block. The result counts
    as a stall of the whole table if, during one of these stalls, too few validators were working to
    form a quorum. It then has the times of the longest such stall. Otherwise it has the times of
    the longest stall of all.
    """
    by_length = sorted(group, key=lambda seen: seen.period[0] - seen.period[1])
    shown, is_table_wide = by_length[0], False
    for count, seen in enumerate(by_length, 1):
        blocked = {other.report.me for other in by_length[:count]} | {
            report.me
            for report, absent in zip(table.reports, away, strict=True)
            if _is_mostly_within(seen.period, absent)
        }
        if len(set(table.validators) - blocked) < table.quorum and not _has_progress(
            table, seen.period
        ):
            shown, is_table_wide = seen, True
            break
    nodes = sorted({seen.report.me for seen in group if seen.report.me is not None})
    stalled = table.join(nodes) if nodes else table.name(None)
    others = [
        slot
        for report, absent in zip(table.reports, away, strict=True)
        if (slot := report.me) is not None
        and slot not in nodes
        and report.runs[0].since_ms <= shown.period[0]
        and not _is_mostly_within(shown.period, absent)
    ]
    length = format_duration(shown.period[1] - shown.period[0])
    text = f"no block reached {stalled} for {length}"
    if is_table_wide:
        text = f"the table finalized no block for {length}"
    elif others:
        text += f", but {table.join(sorted(set(others)))} saw no stall"
    else:
        text += "; the others may have kept playing"
    witness = max(by_length, key=lambda seen: _main_reason(seen.stall)[1])
    reason = f"{table.name(witness.report.me)}'s node reported: {_main_reason(witness.stall)[0]}"
    return SharedStall(
        shown.stall.since_ms, shown.stall.until_ms, tuple(nodes), is_table_wide, text, reason
    )


def _has_progress(table: Table, period: Period) -> bool:
    """Return True if a recorded node voted to finalize a block in the middle of `period`.

    Such a vote shows that a quorum was working. The first and last `STALL_MS` / 2 do not count.
    """
    start_ms, end_ms = period[0] + STALL_MS // 2, period[1] - STALL_MS // 2
    return any(
        start_ms < view.own_votes.get(VoteKind.FINALIZE, 0) < end_ms
        for traffic in table.traffic.values()
        if traffic.has_voted(start_ms, end_ms)
        for view in traffic.views.values()
    )


def _main_reason(stall: Stall) -> tuple[str, bool]:
    """Return a node's main explanation of a stall, and whether it names members being waited for.

    The node sampled an explanation repeatedly during the stall, and the most frequent one is
    returned. If at least half of the samples name members, the choice is limited to those samples.
    Their wording changes as votes arrive and links close, so without this rule a vaguer explanation
    could outnumber each of them.
    """
    named = Counter({reason: count for reason, count in stall.reasons.items() if reason[1]})
    reasons = named if 2 * named.total() >= stall.reasons.total() else stall.reasons
    return max(reasons, key=reasons.__getitem__, default=("no reason", False))
