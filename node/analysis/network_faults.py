"""Find partitions and one-way loss by comparing what one node sent with what another received.

Nodes send nothing while the table is idle, so a period without frames proves nothing by itself.
The diagnosis has three steps:

1. Find the *gaps*: periods in which a running node received nothing from another, although the
   other signed a vote, which it sends to everyone, or although their link had closed.
2. Check whether frames still arrived in the opposite direction of each link with a gap.
3. Combine the links that failed at the same time into one incident.

A silent member without a recording may as well have crashed, so its incident has no known cause.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise

import msgspec

from node.analysis.incidents import CONNECT_MS, Incident, Kind, Table, account_for
from node.analysis.node_faults import absences, running_periods, suspensions
from node.analysis.periods import Period, group_overlapping, merge_periods, overlap_ms, subtract
from node.analysis.traffic import Traffic
from node.time_format import format_duration, format_time
from transport.link import IDLE_TIMEOUT_SECONDS, PING_SECONDS, TIMEOUT_POLL_SECONDS

GAP_MS_MIN = 2_000
"""The shortest time without frames from a peer that counts as a gap in the link's traffic.

A few retransmissions can explain a shorter silence.
"""
OVERDUE_MS_MIN = 900
"""How long an expected frame must be overdue for a gap in a link's traffic to be an outage."""
IN_FLIGHT_MS = 300
"""The longest normal transit time of a frame.

A vote that takes longer is late. Frames may still arrive for this long after a fault has begun.
"""
RECOVERY_MS = 1_000
"""When a fault ends, the links that stayed open resume within this time of each other."""
LINK_TIMEOUT_MS = 1_000 * (IDLE_TIMEOUT_SECONDS + TIMEOUT_POLL_SECONDS)
"""A link that delivers nothing at all closes within this time."""
OPEN_LINK_MS_MAX = LINK_TIMEOUT_MS + 1_000 * PING_SECONDS
"""The longest gap in a peer's frames that is blamed on the network if the link stayed open.

A link that delivers nothing closes within this time. If it stayed open during a longer gap, pings
were still arriving, so the network was working.
"""


class _Gap(msgspec.Struct, frozen=True):
    """A period in which `receiver` got nothing from `sender`, although neither is known to be down.

    Attributes:
        sender: The slot of the silent member.
        receiver: The slot of the member whose recording shows the gap.
        start_ms: The earliest time at which the fault can have begun.
        due_ms: The time at which the first frame was missed or the link closed.
        end_ms: The time of the next frame, or at which either node stopped.
        has_closed: True if the link was down at some time during the gap.
    """

    sender: int
    receiver: int
    start_ms: int
    due_ms: int
    end_ms: int
    has_closed: bool

    @property
    def period(self) -> Period:
        return self.due_ms, self.end_ms

    @property
    def overdue_ms(self) -> int:
        return self.end_ms - self.due_ms

    @property
    def lasted_ms(self) -> int:
        """The latest time at which the network fault that caused this gap was surely still present.

        This is shortly before the end of the gap, because a link can stay silent for a while after
        the network has recovered.
        """
        return self.end_ms - min(RECOVERY_MS, self.overdue_ms // 3)

    @property
    def link(self) -> frozenset[int]:
        return frozenset((self.sender, self.receiver))


def find_network_faults(table: Table, slow: Sequence[Incident]) -> Iterator[Incident]:
    """Yield partitions, one-way loss, and members that were unreachable for an unknown reason.

    `slow` holds the incidents that other detectors have found. A gap in a link's
    traffic that one of them explains is not reported as a network fault.
    """
    away = {
        slot: [*absences(table, report), *suspensions(table, report)]
        for slot, report in table.recorded.items()
    }
    gaps: list[_Gap] = []
    unverified: list[_Gap] = []
    for receiver, traffic in table.traffic.items():
        recorded = running_periods(table.recorded[receiver])
        unobserved = [*away[receiver], *subtract((recorded[0][0], recorded[-1][1]), recorded)]
        for sender in range(len(table.names)):
            if sender != receiver and (sender in traffic.links or sender in table.validators):
                absent = merge_periods([*unobserved, *away.get(sender, ())])
                for gap, is_verified in _gaps(table, sender, receiver, absent):
                    (gaps if is_verified else unverified).append(gap)
    explained = [gap for gap in gaps if _is_explained(gap, slow)]
    gaps = [gap for gap in gaps if not _is_explained(gap, slow)]
    unknown = [gap for gap in unverified if not _is_explained(gap, slow)]
    overdue = (gap for gap in gaps if gap.overdue_ms >= OVERDUE_MS_MIN)
    for outages in group_overlapping(overdue, lambda gap: gap.period):
        for incident in _incidents(table, outages, gaps, unverified + explained):
            unknown = [gap for gap in unknown if not _is_between_sides(gap, incident)]
            yield incident
    yield from _unreachable(table, unknown)


def _is_explained(gap: _Gap, slow: Sequence[Incident]) -> bool:
    """Return True if slow or Byzantine nodes explain a period of silence between two nodes.

    Only the incidents in `slow` that involve one of the two nodes count. If the link between the
    nodes closed, the period to explain includes the earlier silence that made the link time out.
    """
    return account_for(
        (incident for incident in slow if not gap.link.isdisjoint(incident.affected)),
        (gap.start_ms, gap.end_ms) if gap.has_closed else gap.period,
    )


def _gaps(
    table: Table, sender: int, receiver: int, absent: Sequence[Period]
) -> Iterator[tuple[_Gap, bool]]:
    """Yield the periods in which `receiver` got no frames from `sender` although it should have.

    The `absent` periods, in which either node was down, paused or suspended, are left out. Each gap
    is paired with a flag that is True if the sender's own recording shows that it was running then.
    """
    traffic, runs = table.traffic[receiver], table.recorded[receiver].runs
    links = merge_periods(traffic.links.get(sender, ()))
    recorded = running_periods(table.recorded[sender]) if sender in table.traffic else []
    late_ms, lost_ms = _missed_votes(table, sender, receiver)
    awaited_ms = _unanswered_votes(traffic, sender) if sender in table.validators else []
    first_ms = runs[0].since_ms
    for silence in pairwise((first_ms, *traffic.frames_ms.get(sender, ()), runs[-1].until_ms)):
        if silence[1] - silence[0] < GAP_MS_MIN:
            continue
        started = [(0, recorded[0][0])] if recorded and silence[0] == first_ms else []
        for start_ms, end_ms in subtract(silence, merge_periods([*absent, *started])):
            is_verified = 2 * overlap_ms((start_ms, end_ms), recorded) >= end_ms - start_ms
            closed_ms, opened_ms = next(subtract((start_ms, end_ms), links), (end_ms, end_ms))
            has_closed = closed_ms < end_ms
            due_ms = _next_after(late_ms if is_verified else awaited_ms, start_ms, closed_ms)
            # If an open link skips just one vote, that vote was probably never sent.
            lost = bisect_right(lost_ms, end_ms - IN_FLIGHT_MS) - bisect_right(lost_ms, start_ms)
            if is_verified and (has_closed or lost > 1):
                due_ms = _next_after(lost_ms, start_ms, due_ms)
            is_resuming = start_ms > silence[0] or start_ms == first_ms
            if is_resuming and closed_ms < start_ms + GAP_MS_MIN:
                is_gap = opened_ms - start_ms >= CONNECT_MS and (is_verified or start_ms > first_ms)
            else:
                is_overdue = has_closed or end_ms - due_ms > IN_FLIGHT_MS
                is_gap = end_ms - start_ms >= GAP_MS_MIN and is_overdue
            if is_gap:
                # At an idle table, the last frame may be much older than the fault.
                began_ms = min(max(start_ms, closed_ms - LINK_TIMEOUT_MS), due_ms)
                yield _Gap(sender, receiver, began_ms, due_ms, end_ms, has_closed), is_verified


def _next_after(times_ms: Sequence[int], after_ms: int, latest_ms: int) -> int:
    """Return the first time in the sorted `times_ms` after `after_ms`, capped at `latest_ms`."""
    index = bisect_right(times_ms, after_ms)
    return min((latest_ms, *times_ms[index : index + 1]))


def _missed_votes(table: Table, sender: int, receiver: int) -> tuple[list[int], list[int]]:
    """Return the signing times of `sender`'s votes to `receiver`: (late votes, lost votes).

    Both lists are sorted. A vote that seems to arrive before it was signed is in neither, because
    that shows only an error of the clocks.
    """
    received = table.traffic[receiver].received.get(sender, {})
    late_ms, lost_ms = [], []
    for signature, signed in table.traffic.get(sender, Traffic()).signed.items():
        if (arrived := received.get(signature)) is None:
            lost_ms.append(signed.ms)
        elif arrived.ms - signed.ms > IN_FLIGHT_MS:
            late_ms.append(signed.ms)
    return sorted(late_ms), sorted(lost_ms)


def _unanswered_votes(traffic: Traffic, peer: int) -> list[int]:
    """Return the sorted times at which the recording node was waiting for a vote from `peer`.

    Each is the time of the node's first vote in a view, if no vote of `peer` in that view had
    arrived by then.
    """
    return sorted(
        own_ms
        for view in traffic.views.values()
        if view.own_votes
        and (own_ms := min(view.own_votes.values())) < view.votes.get(peer, own_ms + 1)
    )


def _incidents(
    table: Table, outages: Sequence[_Gap], gaps: Sequence[_Gap], doubtful: Sequence[_Gap]
) -> Iterator[Incident]:
    """Yield the network faults that explain `outages`: a one-way loss, a partition or both.

    A gap is a period in which one node received nothing from another. `outages` are the gaps to
    explain, and overlap in time. The other two lists help to find the extent of the fault:
    `doubtful` has the gaps that slow nodes explain or whose sender has no recording, and `gaps` has
    all the gaps that are not doubtful.
    """
    by_link: dict[frozenset[int], list[_Gap]] = defaultdict(list)
    for gap in outages:
        by_link[gap.link].append(gap)
    one_way: list[_Gap] = []
    two_way: list[_Gap] = []
    for link_gaps in by_link.values():
        for group in group_overlapping(link_gaps, lambda gap: gap.period):
            first = group[0]
            if first.has_closed or first.overdue_ms <= OPEN_LINK_MS_MAX:
                (one_way if _is_one_way(table, first, group) else two_way).append(first)
    if one_way:
        senders = {gap.sender for gap in one_way}
        receivers = {gap.receiver for gap in one_way}
        one_way += [
            gap
            for gap in (*gaps, *doubtful)
            if gap.sender in table.traffic
            and _is_simultaneous(gap, one_way[0])
            and gap.sender not in receivers
            and gap.receiver not in senders
            and (gap.sender in senders or gap.receiver in receivers)
        ]
        covered = {gap.link for gap in one_way}
        two_way = [gap for gap in two_way if gap.link not in covered]
        yield _one_way_loss(table, one_way)
    if two_way:
        yield _partition(table, two_way, gaps, doubtful)


def _is_one_way(table: Table, lost: _Gap, gaps: Sequence[_Gap]) -> bool:
    """Return True if frames still arrived in the opposite direction during the gap `lost`.

    `gaps` holds the gaps of the same link in both directions. Frames near the end of `lost` do not
    count, because one direction may have recovered earlier.
    """
    since_ms = lost.due_ms + IN_FLIGHT_MS
    if any(gap.sender == lost.receiver and gap.start_ms <= since_ms for gap in gaps):
        return False
    return table.traffic[lost.sender].has_frames_from(lost.receiver, since_ms, lost.lasted_ms)


def _is_simultaneous(gap: _Gap, other: _Gap) -> bool:
    """Return True if the network fault that silenced one link (`other`) can also explain `gap`.

    The two silences must have begun at about the same time, and `gap` must not end much earlier
    than `other`.
    """
    slack_ms = CONNECT_MS if gap.has_closed and other.has_closed else RECOVERY_MS
    return max(gap.start_ms, other.start_ms) <= min(
        gap.due_ms, other.due_ms
    ) + IN_FLIGHT_MS and gap.end_ms >= max(other.due_ms, other.end_ms - slack_ms)


def _period_of(table: Table, gaps: Sequence[_Gap]) -> tuple[int, int | None]:
    """Estimate when a network fault began and ended from the silences (`gaps`) it caused.

    The fault began after the last frame that got through. It ended when the first link recovered
    permanently, because the other links may merely have needed longer to reconnect.
    """
    first_due_ms = min(gap.due_ms for gap in gaps)
    start_ms = max(gap.start_ms for gap in gaps if gap.start_ms <= first_due_ms + IN_FLIGHT_MS)
    last_ms = max(gap.end_ms for gap in gaps)
    recovered_ms = [
        gap.end_ms
        for gap in gaps
        if last_ms - CONNECT_MS <= gap.end_ms < table.recorded[gap.receiver].runs[-1].until_ms
        and table.traffic[gap.receiver].has_frames_from(gap.sender, gap.end_ms, gap.end_ms)
    ]
    if not recovered_ms and last_ms < table.end_ms - CONNECT_MS:  # The nodes stopped first.
        return start_ms, last_ms
    return start_ms, min(recovered_ms, default=None)


def _one_way_loss(table: Table, gaps: Sequence[_Gap]) -> Incident:
    senders = tuple(sorted({gap.sender for gap in gaps}))
    receivers = tuple(sorted({gap.receiver for gap in gaps}))
    if len(senders) == len(receivers):
        nodes = tuple(sorted({*senders, *receivers}))
    else:
        nodes = min(senders, receivers, key=len)
    text = (
        f"messages from {table.join(senders)} did not reach {table.join(receivers)}, but messages "
        "in the other direction arrived"
    )
    start_ms, end_ms = _period_of(table, gaps)
    return Incident(Kind.ONE_WAY_LOSS, nodes, start_ms, end_ms, text, sides=(senders, receivers))


def _partition(
    table: Table, outages: Sequence[_Gap], gaps: Sequence[_Gap], doubtful: Sequence[_Gap]
) -> Incident:
    """Return the incident that reports a network partition and the members on each side of it.

    Two nodes are on different sides if the traffic between them had a gap: one of `outages`, or one
    of `gaps` that coincides with the longest outage. A validator without such a gap is added to a
    side if it reached only that side. `doubtful` has the gaps that slow nodes explain or whose
    sender has no recording. They only serve to rule out that a validator reached a side.
    """
    longest = max(outages, key=lambda gap: gap.overdue_ms)
    sides = _sides([*outages, *(gap for gap in gaps if _is_simultaneous(gap, longest))])
    witnesses = [tuple(side) for side in sides]
    bridging, unplaced = [], []
    for slot in sorted(set(table.validators).difference(*witnesses)):
        match _reached_sides(table, slot, witnesses, longest, doubtful):
            case []:
                unplaced.append(slot)
            case [index]:
                sides[index].append(slot)
            case _:
                bridging.append(slot)
    ordered = sorted((tuple(sorted(side)) for side in sides), key=lambda side: (len(side), side))
    first, *others = map(table.join, ordered)
    text = f"the network separated {first} from {', and from '.join(others)}"
    if bridging:
        text += f"; {table.join(bridging)} still reached more than one side"
    if unplaced:
        text += f"; the recordings do not show the side of {table.join(unplaced)}"
    # A vote that was signed after the link had closed was never sent, so it tested no direction.
    closed_ms = table.traffic[longest.receiver].link_end_ms(longest.sender, longest.start_ms)
    tested = longest.start_ms, min(longest.lasted_ms, closed_ms)
    if not all(any(table.traffic[slot].has_voted(*tested) for slot in side) for side in witnesses):
        doubt = "; a side sent no vote meanwhile, so only one direction may have failed"
    elif bridging and longest.has_closed:
        doubt = "; a link can also close because only one direction failed"
    else:
        doubt = ""
    # Name only the sides that cannot be the largest, wherever the unplaced validators were.
    nodes = sorted(
        slot
        for side in ordered
        if any(len(side) + len(unplaced) <= len(other) for other in ordered if other != side)
        for slot in side
    )
    start_ms, end_ms = _period_of(table, outages)
    return Incident(
        Kind.PARTITION, tuple(nodes), start_ms, end_ms, text + doubt,
        sides=tuple(ordered), is_possible=bool(doubt),
    )  # fmt: skip


def _sides(gaps: Sequence[_Gap]) -> list[list[int]]:
    """Divide the senders and receivers of `gaps` into the sides of a network partition.

    A gap is a period in which one member's frames did not reach another, so those two members are
    put on different sides. A greedy choice keeps the sides few.
    """
    cut: dict[int, set[int]] = defaultdict(set)
    for gap in gaps:
        cut[gap.sender].add(gap.receiver)
        cut[gap.receiver].add(gap.sender)
    sides: list[list[int]] = []
    for slot in sorted(cut, key=lambda slot: (-len(cut[slot]), slot)):
        if side := next((side for side in sides if cut[slot].isdisjoint(side)), None):
            side.append(slot)
        else:
            sides.append([slot])
    return sides


def _reached_sides(
    table: Table, slot: int, sides: Sequence[Sequence[int]], outage: _Gap, doubtful: Sequence[_Gap]
) -> list[int]:
    """Return the indexes of the partition's `sides` that the member in `slot` could reach.

    A side counts if frames from the member arrived there during `outage`. If no frames arrived on
    any side, as happens at an idle table, the links decide instead: a side counts if the member's
    link to it stayed open although the outage lasted long enough to close other links.
    A side never counts if one of the `doubtful` gaps shows that the member's link to it had closed.
    """
    disconnected = _ends_of_closed_links(slot, doubtful, at_ms=sum(outage.period) // 2)
    candidates = [index for index, side in enumerate(sides) if disconnected.isdisjoint(side)]

    def has_received_frames(peer: int) -> bool:
        since_ms = outage.due_ms + IN_FLIGHT_MS
        return table.traffic[peer].has_frames_from(slot, since_ms, outage.lasted_ms)

    def has_kept_link_open(peer: int) -> bool:
        return table.traffic[peer].link_end_ms(slot, outage.start_ms) >= outage.end_ms

    reached = [index for index in candidates if any(map(has_received_frames, sides[index]))]
    if not reached and outage.has_closed:
        reached = [index for index in candidates if any(map(has_kept_link_open, sides[index]))]
    return reached


def _ends_of_closed_links(slot: int, gaps: Sequence[_Gap], at_ms: int) -> set[int]:
    """Return both ends of each link of `slot` that closed during a gap which includes `at_ms`."""
    return {
        end
        for gap in gaps
        if gap.has_closed and slot in gap.link and gap.start_ms <= at_ms <= gap.end_ms
        for end in gap.link
    }


def _is_between_sides(gap: _Gap, incident: Incident) -> bool:
    """Return True if a partition or one-way loss (`incident`) explains a silence on a link.

    That is so if the link's two nodes are on different sides of the incident, and `gap` overlaps
    the incident in time.
    """
    return (
        sum(not gap.link.isdisjoint(side) for side in incident.sides) == len(gap.link)
        and incident.start_ms <= gap.end_ms
        and gap.start_ms <= (incident.end_ms or gap.end_ms)
    )


def _unreachable(table: Table, gaps: Sequence[_Gap]) -> Iterator[Incident]:
    """Yield an incident for each period of silence that the senders' recordings do not cover."""
    # Links also close when everyone stops at the end of the play session.
    gaps = [gap for gap in gaps if gap.overdue_ms >= GAP_MS_MIN]
    by_sender = [
        group
        for sender in sorted({gap.sender for gap in gaps})
        for group in group_overlapping(
            (gap for gap in gaps if gap.sender == sender), lambda gap: gap.period
        )
    ]
    for groups in group_overlapping(
        by_sender, lambda group: (group[0].due_ms, group[0].due_ms + GAP_MS_MIN)
    ):
        together = [gap for group in groups for gap in group]
        senders = sorted({gap.sender for gap in together})
        receivers = table.join(sorted({gap.receiver for gap in together}))
        start_ms, end_ms = _period_of(table, together)
        length = "any more" if end_ms is None else f"for {format_duration(end_ms - start_ms)}"
        doubts = "; ".join(_doubts(table, senders, end_ms or table.end_ms))
        text = f"{receivers} received nothing from {table.join(senders)} {length}; {doubts}"
        yield Incident(Kind.UNKNOWN, (), start_ms, end_ms, text)


def _doubts(table: Table, senders: Sequence[int], end_ms: int) -> Iterator[str]:
    """Say what the recordings lack about members that were silent until `end_ms`."""
    causes = "this may be a stop, a crash, a pause or a network fault at either end"
    if unrecorded := [slot for slot in senders if slot not in table.recorded]:
        yield f"without a recording from {table.join(unrecorded)}, {causes}"
    for report, is_running in zip(table.reports, table.live, strict=True):
        if report.me not in senders or report not in table.recorded.values():
            continue
        name, last_ms = table.name(report.me), report.runs[-1].until_ms
        if is_running and last_ms < end_ms:
            yield (
                f"{name}'s node was still running, but its recording has nothing after "
                f"{format_time(last_ms)}: it may have hung or been paused, or the recording is "
                "incomplete; see its node.log"
            )
        else:
            yield f"{name}'s recording does not cover this time, so {causes}"
