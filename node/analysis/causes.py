"""Find the causes of a table's problems by combining the detectors for each kind of fault.

One fault has several symptoms: a slow node's frames also arrive with gaps, and a node that is down
also misses its views. Each detector therefore discounts what a more direct one accounts for. A
stall that no incident accounts for becomes an incident of unknown cause.

What the nodes have logged outranks an inference. If it explains the same symptoms, the inferred
cause is only called possible, or is left out.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from msgspec.structs import replace

from consensus.protocol.messages import VoteKind
from node.analysis.clock_skew import find_clock_skew
from node.analysis.computer_faults import find_network_changes, find_recording_failures
from node.analysis.incidents import CONNECT_MS, Incident, Kind, Table, account_for
from node.analysis.leaders import find_byzantine_leaders
from node.analysis.network_faults import find_network_faults
from node.analysis.node_faults import find_node_faults, running_periods
from node.analysis.own_warnings import logged_causes
from node.analysis.packet_loss import find_packet_loss
from node.analysis.periods import Period, merge_periods, overlap_ms
from node.analysis.phones import find_absent_phones
from node.analysis.slow_nodes import find_slow_disks, find_slow_links
from node.analysis.stalls import SharedStall
from node.analysis.traffic import ViewId
from node.recording.entries import TIME_MS_MAX
from node.recording.run_summary import SLOW_ROUND_MS, STALL_MS

_ABSENCES = frozenset({Kind.CRASH, Kind.STOP, Kind.MOVE, Kind.PAUSE})
_SEEN_IN_TRAFFIC = frozenset({Kind.PARTITION, Kind.ONE_WAY_LOSS, Kind.PACKET_LOSS, Kind.SLOW_LINK})
"""The network faults that are inferred only from messages that were missing or late."""


def find_incidents(table: Table, stalls: Sequence[SharedStall]) -> list[Incident]:
    """Return a table's incidents, sorted by lost time (longest first) and then by start time."""
    skews = [*find_clock_skew(table)]
    losses = [*find_packet_loss(table)]
    slow = [*find_slow_disks(table), *find_network_changes(table), *losses]
    slow += [link for link in find_slow_links(table) if not _is_due_to(link, losses)]
    slow += [*find_byzantine_leaders(table, [*slow, *skews])]
    incidents = [*find_node_faults(table), *find_network_faults(table, slow), *slow, *skews]
    # A series of pauses also looks like a slow link. That link is dropped only now, so that its
    # late votes are not blamed on a leader or an outage instead.
    series = [
        each for each in incidents if each.kind is Kind.PAUSE and each.wait_ms_max < TIME_MS_MAX
    ]
    incidents = [
        each for each in incidents if not (each.kind is Kind.SLOW_LINK and _is_due_to(each, series))
    ]
    incidents = [*_weigh_against_logs(table, incidents)]
    unexplained = [stall for stall in stalls if not is_explained(table, stall, incidents)]
    incidents += [_unknown_cause(table, stall) for stall in unexplained]
    phones = [*find_absent_phones(table)]
    timed = (_with_phones_time(each, phones) for each in _with_lost_time(table, incidents))
    described = _with_ranges(table, [*timed, *find_recording_failures(table), *phones])
    return sorted(described, key=lambda incident: (-incident.lost_ms, incident.start_ms))


def _weigh_against_logs(table: Table, incidents: Iterable[Incident]) -> Iterator[Incident]:
    """Yield the incidents, with any logged cause that fits their symptoms too."""
    logged = [*logged_causes(table)]
    for incident in incidents:
        start_ms, end_ms = incident.start_ms, incident.end_ms or TIME_MS_MAX
        rivals = (
            cause.text
            for cause in logged
            if cause.slot in incident.affected and cause.overlaps(start_ms, end_ms)
        )
        if incident.kind not in _SEEN_IN_TRAFFIC or (rival := next(rivals, None)) is None:
            yield incident
        else:
            text = f"{incident.text}; it is possible that the network worked, because {rival}"
            yield replace(incident, text=text, is_possible=True)


def _is_due_to(slow_link: Incident, causes: Sequence[Incident]) -> bool:
    """Return True if other delays at one of its ends explain why a link seemed slow."""
    period = slow_link.start_ms, slow_link.end_ms or TIME_MS_MAX
    covered = merge_periods(
        (cause.start_ms, cause.end_ms or TIME_MS_MAX)
        for cause in causes
        if {*cause.affected} & {*slow_link.nodes} and cause.wait_ms_max >= slow_link.wait_ms_max
    )
    return 2 * overlap_ms(period, covered) >= period[1] - period[0]


def _with_phones_time(incident: Incident, phones: Sequence[Incident]) -> Incident:
    """Charge a computer's outage with the absences of its phones that began with it."""
    if incident.kind not in {*_ABSENCES, Kind.NETWORK_CHANGE}:
        return incident
    lost_ms = [
        away.lost_ms
        for away in phones
        if incident.nodes in away.sides and abs(away.start_ms - incident.start_ms) <= CONNECT_MS
    ]
    return replace(incident, lost_ms=max([incident.lost_ms, *lost_ms]))


def is_explained(table: Table, stall: SharedStall, incidents: Sequence[Incident]) -> bool:
    """Return True if some of `incidents` account for a stall."""
    wait = stall.start_ms, stall.end_ms or table.end_ms
    return account_for(_suspects(table, wait, incidents), wait)


def _suspects(table: Table, wait: Period, incidents: Sequence[Incident]) -> list[Incident]:
    """Return the incidents that may explain part of `wait`, a node's wait for a block.

    A node that went down long before the wait is left out, unless the validators that were up
    during the wait are too few for a quorum.
    """
    suspects = [incident for incident in incidents if incident.accounted_ms(wait)]
    down = {slot for each in suspects if each.kind in _ABSENCES for slot in each.nodes}
    if len(set(table.validators) - down) < table.quorum:
        return suspects
    return [
        each
        for each in suspects
        if each.kind not in _ABSENCES or each.start_ms >= wait[0] - STALL_MS
    ]


def _with_lost_time(table: Table, incidents: Sequence[Incident]) -> Iterator[Incident]:
    """Yield each incident with `lost_ms` set to the most time that any one node lost to it.

    Lost time is time that a node spent waiting for a block. If incidents that involve the node
    itself explain a wait, the wait is charged only to those. Otherwise it is charged in full to
    every incident that could have caused it, so the `lost_ms` of overlapping incidents must not be
    added up. A mild incident is not charged with a wait that the others explain.
    """
    lost_ms: Counter[Incident] = Counter()
    for slot, waits in _waits(table):
        own = [incident for incident in incidents if slot in incident.affected]
        node_lost_ms: Counter[Incident] = Counter()
        for wait in waits:
            suspects = own if account_for(own, wait) else _suspects(table, wait, incidents)
            serious = [incident for incident in suspects if not incident.is_mild]
            for incident in serious if account_for(serious, wait) else suspects:
                during_ms = overlap_ms(wait, [(incident.start_ms, incident.end_ms or TIME_MS_MAX)])
                node_lost_ms[incident] += min(during_ms, incident.wait_ms_max)
        lost_ms |= node_lost_ms
    return (replace(incident, lost_ms=lost_ms[incident]) for incident in incidents)


def _waits(table: Table) -> Iterator[tuple[int, list[Period]]]:
    """Yield each member's slot, and the periods in which that member waited too long for a block.

    A wait lies between two consecutive finalize votes of the member. It begins only once some node
    has voted in a view after that of the first vote, so an idle table causes no wait.

    Stalls that the member's node recorded count as waits too, because a node that is cut off may
    see no view begin. The first `SLOW_ROUND_MS` of each wait are normal, and are left out.
    """
    began_ms: dict[ViewId, int] = {}
    for traffic in table.traffic.values():
        for view, log in traffic.views.items():
            for ms in log.own_votes.values():
                began_ms[view] = min(ms, began_ms.get(view, ms))
    next_began_ms = {view: began_ms[later] for view, later in pairwise(sorted(began_ms))}
    for slot in {*table.validators, *table.recorded}:
        report = table.recorded.get(slot)
        end_ms = report.runs[-1].until_ms if report else table.end_ms
        steps = sorted((ms, next_began_ms.get(view, end_ms)) for ms, view in _progress(table, slot))
        waits = [(max(last), ms) for last, (ms, _) in pairwise((*steps, (end_ms, end_ms)))]
        if report:
            waits += [(stall.since_ms, stall.until_ms or end_ms) for stall in report.stalls]
        overdue = ((since_ms + SLOW_ROUND_MS, until_ms) for since_ms, until_ms in waits)
        yield slot, merge_periods(wait for wait in overdue if wait[0] < wait[1])


def _progress(table: Table, slot: int) -> Iterator[tuple[int, ViewId]]:
    """Yield the times and views of a member's votes to finalize a block.

    If the member's own recording is missing, use the votes of any kind that other nodes received
    from that member.
    """
    own = table.traffic.get(slot)
    for traffic in [own] if own else table.traffic.values():
        for view, log in traffic.views.items():
            ms = log.own_votes.get(VoteKind.FINALIZE) if own else log.votes.get(slot)
            if ms is not None:
                yield ms, view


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
        else "every validator was recording, and no fault that they show accounts for half of it"
    )
    text = f"the recordings do not show the cause of this stall: {why}"
    return Incident(Kind.UNKNOWN, (), stall.start_ms, stall.end_ms, text)


def _with_ranges(table: Table, incidents: Iterable[Incident]) -> Iterator[Incident]:
    """Yield each incident with the ranges of heights and views that nodes voted in during it."""
    views, heights = [], []
    for traffic in table.traffic.values():
        for (_, view), log in traffic.views.items():
            views += [(ms, view) for ms in log.own_votes.values()]
            if VoteKind.NOTARIZE in log.own_votes and len(log.blocks) == 1:
                (block,) = log.blocks.values()
                heights.append((log.own_votes[VoteKind.NOTARIZE], block.height))
    views.sort()
    if heights:  # The only computer of a table receives no blocks that would date them.
        heights = sorted([*heights, (table.end_ms, max(table.newest.height, 1))])
    for incident in incidents:
        yield replace(incident, heights=_range(heights, incident), views=_range(views, incident))


def _range(timed: Sequence[tuple[int, int]], incident: Incident) -> tuple[int, int]:
    """Return the minimum and maximum of the values in `timed` during an incident.

    `timed` holds (time, value) pairs in order of time. The last pair before the incident and the
    first one after it are included.
    """
    first = bisect_left(timed, incident.start_ms, key=lambda pair: pair[0])
    last = bisect_right(timed, incident.end_ms or TIME_MS_MAX, key=lambda pair: pair[0])
    values = [value for _, value in timed[max(first - 1, 0) : last + 1]]
    return min(values, default=0), max(values, default=0)
