"""Find packet loss in the counts that nodes record for their links, and whose connection it is.

Loss on one link can arise at either end. A computer is named only if all lossy links are its own,
and another link shows that the rest of the network worked.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from node.analysis.incidents import Incident, Kind, Table
from node.analysis.periods import Period, group_overlapping, split_where
from node.recording.notes import LOSS_MEMORY_SECONDS, SAMPLE_SECONDS, Packets

LOSSY_SAMPLES_MIN = 3
"""An outage causes retransmissions too, but only its first and last sample also deliver packets."""
LOST_PACKETS_MIN = 6
LOSS_MIN = 0.05
"""Less loss than this is usual on Wi-Fi, and delays no game."""
HEAVY_LOSS = 0.2
WAIT_MS_MAX, HEAVY_WAIT_MS_MAX = 2_000, 15_000
"""The most that loss adds to one wait. With `HEAVY_LOSS`, TCP backs off until its link closes."""


class _Sample(NamedTuple):
    ms: int
    packets: int
    lost: int


class _Loss(NamedTuple):
    """A period of loss in one direction of a link."""

    link: frozenset[int]
    period: Period
    packets: int
    lost: int


def find_packet_loss(table: Table) -> Iterator[Incident]:
    """Yield an incident for each period in which links lost a part of their packets."""
    routes = _samples_by_route(table)
    losses = [loss for route in routes for loss in _losses(frozenset(route), routes[route])]
    for group in group_overlapping(losses, lambda loss: loss.period):
        period = group[0].period[0], max(loss.period[1] for loss in group)
        lossy = {loss.link for loss in group}
        doubtful = {frozenset(route) for route in routes if _has_loss(routes[route], period)}
        clean = (
            {link for link in map(frozenset, routes) if _was_used(table, link, period)}
            - lossy
            - doubtful
        )
        nodes, subject = _attribute(table, lossy, clean)
        packets, lost = sum(each.packets for each in group), sum(each.lost for each in group)
        text = f"{subject}; {lost / packets:.0%} of {packets:,} packets were lost or sent again"
        wait_ms = HEAVY_WAIT_MS_MAX if lost >= HEAVY_LOSS * packets else WAIT_MS_MAX
        sides = () if nodes else (tuple(sorted(frozenset().union(*lossy))),)
        is_possible = all(_has_only_udp_retransmissions(table, link) for link in lossy)
        if is_possible:
            text += "; possible causes: the network, or a receiver that got too little CPU time"
        yield Incident(
            Kind.PACKET_LOSS, nodes, *period, text,
            sides=sides, wait_ms_max=wait_ms, is_possible=is_possible,
        )  # fmt: skip


def _has_only_udp_retransmissions(table: Table, link: frozenset[int]) -> bool:
    """Return True if only one end of a UDP link was recorded, and it missed no packet itself.

    Over UDP the receiving process sends the acknowledgments, so its delays cause retransmissions.
    """
    notes = [
        note
        for slot in link & table.traffic.keys()
        for _, note in table.traffic[slot].notes_of(Packets)
        if note.peer in link
    ]
    is_udp, has_missed = any(n.expected for n in notes), any(n.expected_lost for n in notes)
    return is_udp and not has_missed


def _samples_by_route(table: Table) -> dict[tuple[int, int], list[_Sample]]:
    """Return the samples by sender and receiver. Over UDP, those of the receiver are exact."""
    routes = defaultdict[tuple[int, int], list[_Sample]](list)
    for slot, traffic in table.traffic.items():
        for ms, note in traffic.notes_of(Packets):
            if note.peer == slot:
                continue
            if note.expected:
                routes[note.peer, slot].append(_Sample(ms, note.expected, note.expected_lost))
            if note.sent and not (note.expected and note.peer in table.traffic):
                routes[slot, note.peer].append(_Sample(ms, note.sent, note.sent_lost))
    return {route: sorted(samples) for route, samples in routes.items()}


def _losses(link: frozenset[int], samples: Sequence[_Sample]) -> Iterator[_Loss]:
    lossy = (each for each in samples if 0 < LOSS_MIN * each.packets <= each.lost < each.packets)
    gap_ms = 1_000 * LOSS_MEMORY_SECONDS
    for episode in split_where(lossy, lambda group, each: each.ms - group[-1].ms > gap_ms):
        if len(episode) >= LOSSY_SAMPLES_MIN:
            first_ms, last_ms = episode[0].ms, episode[-1].ms
            packets, lost = _totals(samples, (first_ms, last_ms))
            if lost >= max(LOST_PACKETS_MIN, LOSS_MIN * packets):
                period = max(0, first_ms - 1_000 * SAMPLE_SECONDS), last_ms
                yield _Loss(link, period, packets, lost)


def _totals(samples: Sequence[_Sample], period: Period) -> tuple[int, int]:
    within = [each for each in samples if period[0] <= each.ms <= period[1]]
    return sum(each.packets for each in within), sum(each.lost for each in within)


def _has_loss(samples: Sequence[_Sample], period: Period) -> bool:
    packets, lost = _totals(samples, period)
    return lost > max(1, LOSS_MIN / 2 * packets)


def _was_used(table: Table, link: frozenset[int], period: Period) -> bool:
    return any(
        table.traffic[slot].has_frames_from(peer, *period)
        for slot in link & table.traffic.keys()
        for peer in link - {slot}
    )


def _attribute(
    table: Table, lossy: set[frozenset[int]], clean: set[frozenset[int]]
) -> tuple[tuple[int, ...], str]:
    """Return the members whose connections may be at fault, and what can be said about them."""
    ends = tuple(sorted(frozenset().union(*lossy)))
    suspects = frozenset.intersection(*lossy).difference(*clean)
    if len(suspects) == 1:
        (slot,) = suspects
        peers = table.join([end for end in ends if end != slot])
        name, links = table.name(slot), f"link{'s' * (len(lossy) > 1)} to {peers}"
        if clean:
            return (slot,), (
                f"{name}'s connection lost packets, on its {links}, while the link between "
                f"{table.join(min(map(sorted, clean)))} worked"
            )
        return (), (
            f"{name}'s {links} lost packets; the recordings do not show whether {name}'s "
            "connection or the whole network was at fault"
        )
    if len(lossy) == 1:
        verdict = (
            "the recordings do not show at which end" if suspects else "their other links worked"
        )
        return ends, f"the link between {table.join(ends)} lost packets; {verdict}"
    return ends, (
        f"{len(lossy)} links between {table.join(ends)} lost packets; no single computer's "
        "connection explains that"
    )
