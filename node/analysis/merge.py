"""The moments of one or several nodes in one order: what was sent stands before what came of it.

Clocks of computers differ. By how much is estimated from the fastest messages each way, as if both ways
took the same time; where that is not enough, what came waits for what was sent.
"""

import heapq
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from msgspec.msgpack import decode

from node.analysis.run_cache import map_runs_cached
from node.analysis.sources import Recording, follow, play
from node.analysis.timeline import (
    Filter,
    RunMoments,
    TimelineBuilder,
    TimelineEvent,
    moments_of_run,
)
from node.errors import OperatorError


def moments_of(
    sources: Sequence[Recording], chosen: Filter, *, follows: bool = False
) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    """Yield the chosen moments, each with the names of the members.

    One recording may be followed, as a node writes it.

    Raises:
        OperatorError: The chosen peer is no member; while following, it may yet become one.
    """
    if follows:
        yield from _followed(sources[0], chosen)
        return
    nodes: dict[int, list[TimelineEvent]] = {}
    ends: dict[int, RunMoments] = {}
    names: tuple[str, ...] = ()
    runs = [[run.of for run in one.runs(chosen.since_ms, chosen.until_ms)] for one in sources]
    found = map_runs_cached(
        "moments", moments_of_run, [run for some in runs for run in some], plays=True
    )
    for at, some in enumerate(runs):
        slot, moments, last = -at - 1, list[TimelineEvent](), None
        for told in (decode(next(found), type=RunMoments) for _ in some):
            names = max(names, told.names, key=len)
            if told.slot is not None:
                slot = told.slot
            if len(sources) == 1:
                yield from ((one, names) for one in told.chosen(chosen))
            else:
                moments += told.chosen(chosen)
                last = told
        nodes[slot] = _united(nodes[slot], moments) if slot in nodes else moments
        if len(sources) > 1 and last is not None:
            ends[slot] = last
    if names and chosen.peer not in {"", *names}:
        raise OperatorError(f"nobody here is called {chosen.peer!r}; there are {', '.join(names)}")
    if len(sources) > 1:
        # All send votes to all, and often: some that all of them still had tell how their clocks go.
        view = min((end.last_view for end in ends.values()), default=0)
        votes = {slot: end.votes_about(view) for slot, end in ends.items()}
        for one in merge(nodes, clock_offsets(votes)):
            yield one, names


def _united(some: Sequence[TimelineEvent], more: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    """Return the moments of one seat in two folders, each once: it has moved, or one is a copy."""
    known = set(some)
    return [*heapq.merge(some, (one for one in more if one not in known), key=lambda one: one.ms)]


def _followed(source: Recording, chosen: Filter) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    narrator = TimelineBuilder()
    for told in play(follow(source)):
        for one in narrator.moments(told):
            if chosen.takes(one, narrator.names):
                yield one, narrator.names


Parcel = tuple[int, int, bytes]
"""Who sent what to whom: slots and the frame."""


def merge(
    nodes: Mapping[int, Sequence[TimelineEvent]], offsets: Mapping[int, int]
) -> Iterator[TimelineEvent]:
    """Yield moments of nodes, by slot, in causal order and by the clock of the first one."""
    waiting = {
        slot: deque(replace(one, ms=one.ms - offsets.get(slot, 0)) for one in moments)
        for slot, moments in nodes.items()
    }
    unsent = Counter(parcel for slot in nodes for parcel in _sent(slot, nodes[slot], nodes))
    under_way: Counter[Parcel] = Counter()
    while heads := [(moments[0].ms, slot) for slot, moments in waiting.items() if moments]:
        free = [
            (ms, slot)
            for ms, slot in heads
            if not unsent[parcel := _came(slot, waiting[slot][0])] or under_way[parcel] > 0
        ]
        _, slot = min(free or heads)
        moment = waiting[slot].popleft()
        for parcel in _sent(slot, (moment,), nodes):
            unsent[parcel] -= 1
            under_way[parcel] += 1
        under_way[_came(slot, moment)] -= 1
        yield moment


def _sent(
    slot: int, moments: Sequence[TimelineEvent], nodes: Mapping[int, object]
) -> Iterator[Parcel]:
    for one in moments:
        if one.way == ">":
            for peer in nodes if one.peer < 0 else (one.peer,):
                if peer != slot:
                    yield slot, peer, one.frame


def _came(slot: int, one: TimelineEvent) -> Parcel:
    return (one.peer, slot, one.frame) if one.way == "<" else (-1, -1, b"")


def clock_offsets(nodes: Mapping[int, Sequence[TimelineEvent]]) -> dict[int, int]:
    """Return by how many milliseconds each clock is ahead of the first node's, 0 where unknown."""
    sent: dict[Parcel, int] = {}
    for slot, moments in nodes.items():
        for one in moments:
            for parcel in _sent(slot, (one,), nodes):
                sent.setdefault(parcel, one.ms)
    fastest: dict[tuple[int, int], int] = {}
    for slot, moments in nodes.items():
        for one in moments:
            sent_ms = sent.pop(_came(slot, one), None)
            if sent_ms is not None:
                way = one.peer, slot
                fastest[way] = min(one.ms - sent_ms, fastest.get(way, one.ms - sent_ms))
    offsets = dict.fromkeys(nodes, 0)
    first, *others = nodes
    for slot in others:
        if (first, slot) in fastest and (slot, first) in fastest:
            offsets[slot] = (fastest[first, slot] - fastest[slot, first]) // 2
    return offsets
