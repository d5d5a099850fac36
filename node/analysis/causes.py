"""Find the causes of a table's problems by combining the detectors for each kind of fault.

One fault has several symptoms: a slow node's frames also arrive with gaps, and a node that is down
also misses its views. Each detector therefore discounts what a more direct one can explain. A stall
that no detector explains becomes an incident of unknown cause.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from consensus.protocol.messages import VoteKind
from node.analysis.clock_skew import find_clock_skew
from node.analysis.incidents import Incident, Kind, Table
from node.analysis.leaders import find_byzantine_leaders
from node.analysis.network_faults import find_network_faults
from node.analysis.node_faults import find_node_faults, running_periods
from node.analysis.periods import overlap_ms
from node.analysis.slow_nodes import find_slow_disks, find_slow_links
from node.analysis.stalls import SharedStall, is_explained
from node.recording.entries import TIME_MS_MAX


def find_incidents(table: Table, stalls: Sequence[SharedStall]) -> list[Incident]:
    """Return the incidents of a table in the order in which they began."""
    skews = [*find_clock_skew(table)]
    slow = [*find_slow_disks(table), *find_slow_links(table)]
    slow += [*find_byzantine_leaders(table, [*slow, *skews])]
    incidents = [*find_node_faults(table), *find_network_faults(table, slow), *slow]
    unexplained = [stall for stall in stalls if not is_explained(table, stall, incidents)]
    incidents += [_unknown_cause(table, stall) for stall in unexplained]
    incidents += skews
    return sorted(_with_ranges(table, incidents), key=lambda incident: incident.start_ms)


def _unknown_cause(table: Table, stall: SharedStall) -> Incident:
    start_ms, end_ms = period = stall.start_ms, stall.end_ms or table.end_ms
    missing = [
        slot
        for slot in table.validators
        if slot not in table.recorded
        or 2 * overlap_ms(period, running_periods(table.recorded[slot])) < end_ms - start_ms
    ]
    why = (
        f"there is no recording from {table.join(missing)} for this time"
        if missing
        else "every validator was running, and no link or disk was seen to fail"
    )
    text = f"the recordings do not show the cause of this stall: {why}"
    return Incident(Kind.UNKNOWN, (), stall.start_ms, stall.end_ms, text)


def _with_ranges(table: Table, incidents: Iterable[Incident]) -> Iterator[Incident]:
    """Add the heights and views in which the recorded nodes voted during each incident."""
    views, heights = [], []
    for traffic in table.traffic.values():
        for (_, view), log in traffic.views.items():
            views += [(ms, view) for ms in log.own_votes.values()]
            if VoteKind.NOTARIZE in log.own_votes and len(log.blocks) == 1:
                (block,) = log.blocks.values()
                heights.append((log.own_votes[VoteKind.NOTARIZE], block.height))
    views.sort()
    heights = sorted([*heights, (table.end_ms, max(table.newest.height, 1))])
    for incident in incidents:
        yield replace(incident, heights=_range(heights, incident), views=_range(views, incident))


def _range(timed: Sequence[tuple[int, int]], incident: Incident) -> tuple[int, int]:
    """Return the range of the values from the last before an incident to the first after it."""
    first = bisect_left(timed, incident.start_ms, key=lambda pair: pair[0])
    last = bisect_right(timed, incident.end_ms or TIME_MS_MAX, key=lambda pair: pair[0])
    values = [value for _, value in timed[max(first - 1, 0) : last + 1]]
    return min(values, default=0), max(values, default=0)
