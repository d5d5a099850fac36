"""Detect slow disks and slow links.

A node records its own slow writes. The delay of a link is the time from the signing of a vote in
one recording to its arrival in another, minus the time that either node waited for its disk. A
slow link therefore needs the recordings of both ends.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import permutations
from statistics import median_low
from typing import NamedTuple, TypeVar

from node.analysis.incidents import Incident, Kind, Table
from node.analysis.time_format import format_duration
from node.analysis.traffic import Traffic

EPISODE_GAP_MS = 30_000
"""Slow writes or late votes that are closer together belong to one incident.

A table writes and sends nothing while its players think.
"""
SLOW_SYNCS_MIN = 3
"""Fewer slow writes are not reported. A single one can be a pause of the whole process."""
SLOW_DISK_MS_MIN = 1_000
"""A disk is slow if its slow writes take this long in total within `SLOW_DISK_WINDOW_MS`."""
SLOW_DISK_WINDOW_MS = 10_000
LATE_MS_MIN = 150
"""A vote is late if its one-way delay is at least this, and far above the usual delay."""
LATE_FACTOR = 3
"""A late vote takes at least this many times the usual delay of the table's links."""
TIMELY_VOTES_MAX = 8
"""This many timely votes in a row end a period of late votes."""
LATE_BURSTS_MIN = 4
"""The late votes of a slow link arrive in at least this many separate bursts.

After an outage, a pause or a lost packet, all delayed votes arrive in one or two bursts.
"""
BURST_MS = 300
"""Votes that arrive within this time of a burst's first vote belong to that burst."""

_Item = TypeVar("_Item")
_Route = tuple[int, int]
"""The slots of a sender and a receiver."""


def split_where(
    items: Iterable[_Item], is_new: Callable[[list[_Item], _Item], bool]
) -> list[list[_Item]]:
    """Split items into groups. `is_new(group, item)` is True if `item` starts the next group."""
    groups: list[list[_Item]] = []
    for item in items:
        if not groups or is_new(groups[-1], item):
            groups.append([])
        groups[-1].append(item)
    return groups


def find_slow_disks(table: Table) -> Iterator[Incident]:
    """Yield the periods in which a node spent much of its time waiting for its disk."""
    for slot, traffic in table.traffic.items():
        for syncs in split_where(
            traffic.slow_syncs, lambda group, sync: sync[0] - group[-1][1] > EPISODE_GAP_MS
        ):
            if len(syncs) >= SLOW_SYNCS_MIN and any(
                traffic.blocked_ms(start_ms, start_ms + SLOW_DISK_WINDOW_MS) >= SLOW_DISK_MS_MIN
                for start_ms, _ in syncs
            ):
                durations = [end_ms - start_ms for start_ms, end_ms in syncs]
                text = (
                    f"{table.name(slot)}'s disk was slow: {len(syncs):,} writes blocked the node "
                    f"for {_typical(durations)}"
                )
                yield Incident(Kind.SLOW_DISK, (slot,), syncs[0][0], syncs[-1][1], text)


def _typical(durations_ms: Sequence[int]) -> str:
    return (
        f"a median of {format_duration(median_low(durations_ms))} "
        f"and at most {format_duration(max(durations_ms))}"
    )


class _Transit(NamedTuple):
    """One vote on one link. `delay_ms` excludes slow writes at both ends."""

    sent_ms: int
    arrived_ms: int
    delay_ms: int


@dataclass(frozen=True, slots=True)
class _SlowRoute:
    """A period in which most votes from one node to another were late."""

    route: _Route
    late: Sequence[_Transit]

    @property
    def start_ms(self) -> int:
        return self.late[0].sent_ms

    @property
    def end_ms(self) -> int:
        return max(transit.arrived_ms for transit in self.late)


def find_slow_links(table: Table) -> Iterator[Incident]:
    """Yield the periods in which the messages to or from a node took far longer than usual."""
    transits = _transits(table.traffic)
    delays = sorted(transit.delay_ms for route in transits.values() for transit in route)
    if not delays:
        return
    # One slow node affects up to two thirds of the routes, at a table of three.
    usual_ms = max(delays[len(delays) // 4], 0)
    late_ms = max(LATE_MS_MIN, LATE_FACTOR * usual_ms)
    slow = sorted(
        (
            _SlowRoute(route, late)
            for route, route_transits in transits.items()
            for late in _late_periods(route_transits, late_ms)
        ),
        key=lambda slow_route: slow_route.start_ms,
    )
    for together in split_where(
        slow, lambda group, item: item.start_ms > max(other.end_ms for other in group)
    ):
        yield from _attribute(table, together, usual_ms)


def _transits(nodes: Mapping[int, Traffic]) -> dict[_Route, list[_Transit]]:
    """Return the votes that crossed each route on one link, in the order of their signing.

    The clock offset of two nodes comes from the fastest vote in each direction.
    """
    fastest: dict[tuple[int, int, int, int], int] = {}
    matches = defaultdict(list)
    for sender, receiver in permutations(nodes, 2):
        received = nodes[receiver].received.get(sender, {})
        for signature, sent in nodes[sender].signed.items():
            if (arrived := received.get(signature)) is not None:
                clocks, ms = (sender, sent.clock, receiver, arrived.clock), arrived.ms - sent.ms
                fastest[clocks] = min(ms, fastest.get(clocks, ms))
                matches[sender, receiver].append((sent, arrived))
    transits = defaultdict(list)
    for (sender, receiver), stamps in matches.items():
        for sent, arrived in stamps:
            back_ms = fastest.get((receiver, arrived.clock, sender, sent.clock))
            if back_ms is None:
                continue
            lead_ms = (fastest[sender, sent.clock, receiver, arrived.clock] - back_ms) // 2
            delay_ms = arrived.ms - lead_ms - sent.ms
            if nodes[receiver].is_linked(sender, arrived.ms - delay_ms, arrived.ms):
                delay_ms -= nodes[sender].blocked_ms(sent.ms, sent.ms + delay_ms)
                delay_ms -= nodes[receiver].blocked_ms(sent.ms + lead_ms, arrived.ms)
                transits[sender, receiver].append(_Transit(sent.ms, arrived.ms - lead_ms, delay_ms))
    return transits


def _late_periods(transits: Sequence[_Transit], late_ms: int) -> Iterator[list[_Transit]]:
    """Yield the late votes of each period in which one route was slow."""
    late = [index for index, transit in enumerate(transits) if transit.delay_ms >= late_ms]
    for indices in split_where(late, lambda group, index: index - group[-1] > TIMELY_VOTES_MAX):
        votes = [transits[index] for index in indices]
        bursts = split_where(
            sorted(vote.arrived_ms for vote in votes), lambda burst, ms: ms - burst[0] > BURST_MS
        )
        if len(bursts) >= LATE_BURSTS_MIN and 2 * len(votes) > indices[-1] - indices[0]:
            yield votes


def _attribute(table: Table, slow: Sequence[_SlowRoute], usual_ms: int) -> Iterator[Incident]:
    """Explain routes that were slow at the same time with as few nodes as possible."""
    while slow:
        peers = defaultdict(set)
        for sender, receiver in (slow_route.route for slow_route in slow):
            peers[sender].add(receiver)
            peers[receiver].add(sender)
        node = max(sorted(peers), key=lambda slot: len(peers[slot]))
        own = [slow_route for slow_route in slow if node in slow_route.route]
        slow = [slow_route for slow_route in slow if node not in slow_route.route]
        receivers = sorted({item.route[1] for item in own} - {node})
        senders = sorted({item.route[0] for item in own} - {node})
        name, nodes = table.name(node), (node, *peers[node])
        if len(peers[node]) == 1:
            subject = f"the link between {table.join(nodes)} was slow, at either end"
        else:
            part = "link" if senders and receivers else "uplink" if receivers else "downlink"
            subject, nodes = f"{name}'s {part} was slow", (node,)
        directions = [f"from {name} to {table.join(receivers)}"] * bool(receivers)
        directions += [f"from {table.join(senders)} to {name}"] * bool(senders)
        delays = [transit.delay_ms for item in own for transit in item.late]
        yield Incident(
            Kind.SLOW_LINK,
            nodes,
            min(item.start_ms for item in own),
            max(item.end_ms for item in own),
            f"{subject}: votes {' and '.join(directions)} took {_typical(delays)}, "
            f"instead of the usual {format_duration(usual_ms)}",
        )
