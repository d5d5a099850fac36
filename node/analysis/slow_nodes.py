"""Detect slow disks and slow links.

A node records its own slow writes. The delay of a link is the time from the signing of a vote in
one recording to its arrival in another, minus the time that either node waited for its disk. A
slow link therefore needs the recordings of both ends. One recording gives only a hint: the others
keep skipping the blocks that the node proposes.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby, permutations
from statistics import median_low
from typing import NamedTuple

import msgspec

from consensus.protocol.messages import VoteKind
from node.analysis.incidents import Incident, Kind, Table
from node.analysis.periods import Period, group_overlapping, overlap_ms, split_where
from node.analysis.traffic import Traffic
from node.recording.entries import TIME_MS_MAX
from node.recording.run_summary import SLOW_ROUND_MS
from node.time_format import format_duration

EPISODE_GAP_MS = 30_000
"""Slow disk writes that are at most this far apart belong to one incident.

The interval is long because a table writes and sends nothing while its players think.
"""
SLOW_SYNCS_MIN = 3
"""The number of slow writes that it takes to report a disk as slow.

A single slow write can also mean that the whole process was paused.
"""
SLOW_DISK_MS_MIN = 1_000
"""A disk is slow if its slow writes take this long in total within `SLOW_DISK_WINDOW_MS`."""
SLOW_DISK_WINDOW_MS = 10_000
DELAYS_PER_WAIT = 5
"""A slow disk or link can lengthen one wait for a block by this many times its own delay.

A block takes about this many writes or messages in a row.
"""
WRITES_PER_VOTE = 3
"""The most disk writes that can delay one vote, at its sender and its receiver together.

Any further writes while the vote is in transit are not counted as a cause of its delay.
"""
LATE_MS_MIN = 150
"""A vote is late if its one-way delay is at least this, and far above the usual delay."""
LATE_FACTOR = 3
"""A vote counts as late only if it takes this many times the usual delay of the table's links.

The same factor separates disk incidents. In a series of slow writes, those that take more than this
many times as long as a typical one are reported as a separate incident.
"""
TIMELY_VOTES_MAX = 8
"""This many timely votes in a row end a period of late votes."""
LATE_BURSTS_MIN = 4
"""A link counts as steadily slow only if its late votes arrive in at least this many bursts.

After a single outage, in contrast, all delayed votes arrive together.
"""
BURST_MS = 300
"""Late votes count as one burst if they arrive within this time of the first of them."""
RECOVERY_MS = 2_000
"""After an outage, a pause or a lost packet, all delayed frames arrive within this time.

A slow link keeps delivering late frames for longer.
"""
SKIPPED_PROPOSALS_MIN = 5
"""How many of a node's proposals in a row its peers must skip before that is reported.

A short outage can cause fewer skips than this.
"""

_STARVED = "a process that got too little CPU time"
_Route = tuple[int, int]
"""The slots of a sender and a receiver."""
_Clocks = tuple[int, int, int, int]
"""Identifies the clocks that timed the signing and the arrival of a vote.

The fields are the sender's slot and clock period, then the receiver's slot and clock period. A
period (`Stamp.clock`) is a numbered span of time in which a node's clock did not jump.
"""


def find_slow_disks(table: Table) -> Iterator[Incident]:
    """Yield the periods in which a node spent much of its time waiting for its disk."""
    for slot, traffic in table.traffic.items():
        yield from slow_disk_periods(table, slot, traffic.slow_syncs)


def slow_disk_periods(table: Table, slot: int, writes: Sequence[Period]) -> Iterator[Incident]:
    """Yield an incident for each period in which the slow `writes` of a node show a slow disk.

    `writes` must be in order. Writes that took far longer than the others form their own incidents.
    """
    for episode in split_where(
        writes, lambda group, write: write[0] - group[-1][1] > EPISODE_GAP_MS
    ):
        limit_ms = LATE_FACTOR * sorted(end - start for start, end in episode)[len(episode) // 4]
        usual = [(start, end) for start, end in episode if end - start <= limit_ms]
        if len(usual) >= SLOW_SYNCS_MIN and any(
            overlap_ms((start_ms, start_ms + SLOW_DISK_WINDOW_MS), usual) >= SLOW_DISK_MS_MIN
            for start_ms, _ in usual
        ):
            yield _slow_disk(table, slot, usual)
        longer = [(start, end) for start, end in episode if end - start > limit_ms]
        yield from slow_disk_periods(table, slot, longer)


def _slow_disk(table: Table, slot: int, writes: Sequence[Period]) -> Incident:
    """Return the incident for a series of slow writes.

    A write is timed by the process, so a slow disk is never more than a possible cause.
    """
    durations = [end_ms - start_ms for start_ms, end_ms in writes]
    text = (
        f"{len(writes):,} writes blocked {table.name(slot)}'s node for {_typical(durations)}; "
        f"possible causes: a slow disk, or {_STARVED}"
    )
    return Incident(
        Kind.SLOW_DISK, (slot,), writes[0][0], writes[-1][1], text,
        wait_ms_max=DELAYS_PER_WAIT * max(durations), is_possible=True,
        is_mild=DELAYS_PER_WAIT * median_low(durations) < SLOW_ROUND_MS,
    )  # fmt: skip


def skipped_proposals(table: Table, slot: int) -> int:
    """Return the longest run of proposals by the node in `slot` that its peers skipped.

    A proposal counts as skipped if the node never voted to finalize it, although it received votes
    from enough peers for a quorum in that view. Those votes show that its incoming links worked.
    """
    leaders = table.recorded[slot].leaders
    skipped = [
        VoteKind.FINALIZE not in log.own_votes and len(log.votes) + 1 >= table.quorum
        for (epoch, view), log in sorted(table.traffic[slot].views.items())
        if (order := leaders.get(epoch))
        and order[view % len(order)] == slot
        and VoteKind.NOTARIZE in log.own_votes
    ]
    return max((sum(run) for _, run in groupby(skipped)), default=0)


def _typical(durations_ms: Sequence[int]) -> str:
    median, longest = _format_delay(median_low(durations_ms)), _format_delay(max(durations_ms))
    return median if median == longest else f"a median of {median} and at most {longest}"


def _format_delay(ms: int) -> str:
    return f"{ms} ms" if ms < 1_000 else format_duration(ms)


class _Transit(NamedTuple):
    """The timing of one vote on its way from one node to another.

    Attributes:
        sent_ms: When the vote was signed, on the sender's clock.
        arrived_ms: When this vote or a later one arrived, on the receiver's clock. If neither did,
            it is when the link closed. A later vote counts because a link delivers in order, so the
            link cannot be delaying this vote any longer.
        delay_ms: The time from `sent_ms` to `arrived_ms`, minus any slow disk writes that can have
            delayed the vote.
        is_in_order: True if the vote itself arrived, and no later one did before it.
    """

    sent_ms: int
    arrived_ms: int
    delay_ms: int
    is_in_order: bool


class _SlowRoute(msgspec.Struct, frozen=True):
    """A period in which most votes from one node to another were late.

    Attributes:
        route: The sender and the receiver.
        late: The late votes, in the order of their signing.
        is_steady: True if the late votes arrived in at least `LATE_BURSTS_MIN` bursts, spread over
            `RECOVERY_MS` or more.
        is_congested: True if one of them was queued for `RECOVERY_MS` behind a late frame.
    """

    route: _Route
    late: Sequence[_Transit]
    is_steady: bool
    is_congested: bool

    @property
    def start_ms(self) -> int:
        return self.late[0].sent_ms

    @property
    def end_ms(self) -> int:
        return self.late[-1].arrived_ms

    @property
    def delay_ms(self) -> int:
        """The median delay of the late votes that arrived in order.

        Votes that were lost or overtaken by a later one are left out, because an outage may have
        delayed them.
        """
        return median_low(vote.delay_ms for vote in self.late if vote.is_in_order)


def find_slow_links(table: Table) -> Iterator[Incident]:
    """Yield the periods in which the messages to or from a node took far longer than usual."""
    nodes = table.traffic
    fastest_ms = _fastest_votes(nodes)
    transits = {route: _transits(nodes, route, fastest_ms) for route in permutations(nodes, 2)}
    delays = sorted(
        median_low(transit.delay_ms for transit in route) for route in transits.values() if route
    )
    if not delays:
        return
    # One slow node affects up to two thirds of the routes, at a table of three.
    usual_ms = max(delays[len(delays) // 4], 0)
    late_ms = max(LATE_MS_MIN, LATE_FACTOR * usual_ms)
    slow = [
        period
        for route, route_transits in transits.items()
        for period in _late_periods(route, route_transits, nodes[route[1]], late_ms)
        if (period.is_steady or period.is_congested) and not _is_due_to_disk(table, period)
    ]
    for together in group_overlapping(slow, lambda period: (period.start_ms, period.end_ms)):
        yield from _attribute(table, together, usual_ms)


def _fastest_votes(nodes: Mapping[int, Traffic]) -> dict[_Clocks, int]:
    """Return the shortest transit time of a vote, for each pair of sender and receiver clocks.

    The time is the arrival minus the signing, so it includes the offset between the two clocks.
    """
    fastest_ms: dict[_Clocks, int] = {}
    for sender, receiver in permutations(nodes, 2):
        signed = nodes[sender].signed
        for signature, arrived in nodes[receiver].received.get(sender, {}).items():
            if (sent := signed.get(signature)) is not None:
                clocks, ms = (sender, sent.clock, receiver, arrived.clock), arrived.ms - sent.ms
                fastest_ms[clocks] = min(ms, fastest_ms.get(clocks, ms))
    return fastest_ms


def _transits(
    nodes: Mapping[int, Traffic], route: _Route, fastest_ms: Mapping[_Clocks, int]
) -> list[_Transit]:
    """Return the travel time of each vote that one node sent to another, oldest first.

    Only votes that were signed while the link between the two was up are included.

    The offset between two clocks comes from the fastest vote in each direction, as in NTP.
    """
    sender, receiver = route
    source, target = nodes[sender], nodes[receiver]
    received = target.received.get(sender, {})
    transits = []
    lead_ms, next_ms = 0, TIME_MS_MAX
    for signature, sent in reversed(source.signed.items()):
        if (arrived := received.get(signature)) is not None:
            next_ms = min(next_ms, arrived.ms)
            back_ms = fastest_ms.get((receiver, arrived.clock, sender, sent.clock))
            if back_ms is None:
                continue
            lead_ms = (fastest_ms[sender, sent.clock, receiver, arrived.clock] - back_ms) // 2
        sent_ms = sent.ms + lead_ms
        source_end_ms = source.link_end_ms(receiver, sent.ms) + lead_ms
        target_end_ms = target.link_end_ms(sender, sent_ms)
        if min(source_end_ms, target_end_ms) > sent_ms:
            arrived_ms = min(next_ms, target_end_ms)
            if source_end_ms < arrived_ms:  # Queued frames still arrive after the sender gave up.
                arrived_ms = max(source_end_ms, target.last_frame_ms(sender, arrived_ms))
            ends = (source, (sent.ms, arrived_ms - lead_ms)), (target, (sent_ms, arrived_ms))
            delay_ms = arrived_ms - sent_ms - _disk_ms(ends)
            is_in_order = arrived is not None and arrived.ms == arrived_ms
            transits.append(_Transit(sent.ms, arrived_ms, delay_ms, is_in_order))
    return transits[::-1]


def _disk_ms(ends: Sequence[tuple[Traffic, Period]]) -> int:
    """Return how long slow writes can have delayed a vote, given its transit at each end."""
    longest_ms = max(
        [node.longest_write_ms(*period) for node, period in ends if node.slow_syncs], default=0
    )
    return longest_ms and min(
        sum(node.blocked_ms(*period) for node, period in ends), WRITES_PER_VOTE * longest_ms
    )


def _late_periods(
    route: _Route, transits: Sequence[_Transit], receiver: Traffic, late_ms: int
) -> Iterator[_SlowRoute]:
    """Yield each period in which most votes from one node to another were late, for any reason.

    A vote is late if its delay is `late_ms` or more.
    """
    late = [index for index, transit in enumerate(transits) if transit.delay_ms >= late_ms]
    for indices in split_where(late, lambda group, index: index - group[-1] > TIMELY_VOTES_MAX):
        votes = [transits[index] for index in indices]
        arrivals_ms = [vote.arrived_ms for vote in votes if vote.is_in_order]
        # If no late vote arrived in order, the sender may have withheld them.
        if not arrivals_ms or 2 * len(indices) <= indices[-1] - indices[0]:
            continue
        bursts = split_where(arrivals_ms, lambda burst, ms: ms - burst[0] > BURST_MS)
        is_congested = any(
            receiver.has_frames_from(route[0], ms - delay_ms + late_ms, ms - RECOVERY_MS)
            for _, ms, delay_ms, _ in votes
        )
        is_steady = len(bursts) >= LATE_BURSTS_MIN and bursts[-1][0] - bursts[0][0] >= RECOVERY_MS
        yield _SlowRoute(route, votes, is_steady, is_congested)


def _attribute(table: Table, slow: Sequence[_SlowRoute], usual_ms: int) -> Iterator[Incident]:
    """Yield incidents that blame as few nodes as possible for routes that were slow together.

    A route is the path from one node to another. The node with slow routes to or from the most
    peers is blamed first. A vote is dated when the process handles it, so a slow link is never more
    than a possible cause.
    """
    while slow:
        peers = defaultdict(set)
        for sender, receiver in (period.route for period in slow):
            peers[sender].add(receiver)
            peers[receiver].add(sender)
        node = max(sorted(peers), key=lambda slot: len(peers[slot]))
        own = [period for period in slow if node in period.route]
        slow = [period for period in slow if node not in period.route]
        directions = _describe_directions(table, node, own)
        if len(peers[node]) > 1:
            part = "link" if len(directions) > 1 else next(iter(directions))
            nodes, cause = [node], f"a slow {part} at {table.name(node)}'s computer"
        elif any(period.is_steady for period in own):
            nodes = sorted((node, *peers[node]))
            cause = "a slow link at either end"
        else:
            continue  # A few lost packets, or late acknowledgments, can congest one link.
        yield Incident(
            Kind.SLOW_LINK,
            tuple(nodes),
            min(period.start_ms for period in own),
            max(period.end_ms for period in own),
            f"{'; '.join(directions.values())}; the usual delay at this table is "
            f"{_format_delay(usual_ms)}; possible causes: {cause}, or {_STARVED}",
            wait_ms_max=DELAYS_PER_WAIT * max(period.delay_ms for period in own),
            is_possible=True,
        )


def _is_due_to_disk(table: Table, period: _SlowRoute) -> bool:
    """Return True if a slow disk can explain why votes between two nodes arrived late.

    The disks of both nodes are considered. `period.delay_ms` already excludes the time spent in
    writes. A slow disk can still cause that remaining delay, because a node that waits for its disk
    also falls behind with sending and receiving. It catches up within `RECOVERY_MS`, so at least
    half of the late votes must be that close to a long write.
    """
    ends, delay_ms = [table.traffic[slot] for slot in period.route], period.delay_ms
    writes_ms = (
        max(end.longest_write_ms(vote.sent_ms - RECOVERY_MS, vote.arrived_ms) for end in ends)
        for vote in period.late
    )
    return 2 * sum(WRITES_PER_VOTE * ms >= delay_ms for ms in writes_ms) >= len(period.late)


def _describe_directions(table: Table, node: int, slow: Sequence[_SlowRoute]) -> dict[str, str]:
    """Describe how slow the messages from a node ("uplink") and to it ("downlink") were.

    The result has a key for each direction that was slow. If one direction's delay is far smaller
    than the other's, it is taken for a side effect and left out.
    """
    texts, medians_ms = {}, {}
    for part, end in (("uplink", 0), ("downlink", 1)):
        if periods := [period for period in slow if period.route[end] == node]:
            senders, receivers = (
                table.join(sorted({period.route[side] for period in periods})) for side in (0, 1)
            )
            delays = [transit.delay_ms for period in periods for transit in period.late]
            texts[part] = f"votes from {senders} to {receivers} took {_typical(delays)}"
            medians_ms[part] = median_low(delays)
    longest_ms = max(medians_ms.values())
    return {part: texts[part] for part, ms in medians_ms.items() if LATE_FACTOR * ms > longest_ms}
