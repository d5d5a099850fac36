"""Merge the events of one or more nodes in causal order: each send precedes its receipt.

The times are on the common timeline of `node/analysis/clocks.py`, which is accurate to about half a
round trip. If they still place a receipt before its send, the receipt is held back.
"""

import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from zlib import decompress

from msgspec.msgpack import decode
from msgspec.structs import replace

from node.analysis.run_cache import map_runs_cached
from node.analysis.sources import Recording
from node.analysis.stored_dice import StoredDice
from node.analysis.tables import RecordedTable, tail_replays
from node.analysis.timeline import (
    EventFilter,
    RunEvents,
    TimelineBuilder,
    TimelineEvent,
    encode_run_events,
)
from node.errors import OperatorError


class UnknownPeerError(OperatorError):
    """An event filter names a player who is not at the table."""


def _ignore(_gap: str) -> None:
    pass


def events_of_tables(
    tables: Sequence[RecordedTable], event_filter: EventFilter, on_gap: Callable[[str], None]
) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    """Yield the `merged_events` of one table after another.

    Raises:
        UnknownPeerError: The filter's peer is a member of none of the tables.
    """
    misses = 0
    for table in tables:
        try:
            yield from merged_events(table.sources, event_filter, on_gap)
        except UnknownPeerError:
            misses += 1
            if misses == len(tables):
                raise


def merged_events(
    sources: Sequence[Recording], event_filter: EventFilter, on_gap: Callable[[str], None] = _ignore
) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    """Yield the events that match a filter, each with the members' names by slot.

    `on_gap` receives the text of each part in the filter's period that cannot be read or replayed.

    Raises:
        UnknownPeerError: The filter's peer is not a member.
    """
    nodes: dict[int, list[TimelineEvent]] = {}
    names: tuple[str, ...] = ()
    runs = [list(source.runs(event_filter.since_ms, event_filter.until_ms)) for source in sources]
    recorded = [run.recorded for node_runs in runs for run in node_runs]
    encode_run = partial(encode_run_events, with_frames=event_filter.with_frames)
    result_name = "frames" if event_filter.with_frames else "events"
    encoded_runs = map_runs_cached(result_name, encode_run, recorded)
    with closing(encoded_runs):
        for index, node_runs in enumerate(runs):
            slot, events = -index - 1, list[TimelineEvent]()
            with_stored_dice = StoredDice(sources[index]).added_to
            for run in node_runs:
                run_events = decode(decompress(next(encoded_runs)), type=RunEvents)
                names = max(names, run_events.names, key=len)
                if run_events.slot is not None:
                    slot = run_events.slot
                for ms, text in run_events.gaps:
                    if run.clock.correct(ms) <= event_filter.until_ms:
                        on_gap(text)
                selected = with_stored_dice(run_events.select(event_filter, run.clock))
                if len(sources) == 1:
                    yield from ((event, names) for event in selected)
                else:
                    events += selected
            nodes[slot] = _merge_duplicates(nodes[slot], events) if slot in nodes else events
    require_peer(event_filter, names)
    for event in merge(nodes):
        yield event, names


def require_peer(event_filter: EventFilter, names: Sequence[str]) -> None:
    """Raise `UnknownPeerError` if the members are known, and the filter names somebody else."""
    if names and event_filter.peer and event_filter.peer not in names:
        raise UnknownPeerError(
            f"no player is named {event_filter.peer!r}; the players are {', '.join(names)}"
        )


def _merge_duplicates(
    events: Sequence[TimelineEvent], other_events: Sequence[TimelineEvent]
) -> list[TimelineEvent]:
    """Merge two recordings of one member, dropping the events that appear in both.

    A member has two recordings if its data directory was moved or copied.
    """
    seen = set(map(_as_it_happened, events))
    return [
        *heapq.merge(
            events,
            (event for event in other_events if _as_it_happened(event) not in seen),
            key=lambda event: event.ms,
        )
    ]


def _as_it_happened(event: TimelineEvent) -> TimelineEvent:
    """Leave out what the node learned later, which the shorter of two copies may lack."""
    return replace(event, operations=(), block=0) if event.operations else event


def tail_events(
    path: Path, event_filter: EventFilter
) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    """Yield the matching events of the node in a directory, and wait for new ones indefinitely."""
    new_builder = partial(TimelineBuilder, with_frames=event_filter.with_frames)
    builders = defaultdict[Path, TimelineBuilder](new_builder)
    for directory, item in tail_replays(path, event_filter.since_ms):
        builder = builders[directory]
        for event in builder.events(item):
            if event_filter.matches(event, builder.names):
                yield event, builder.names


Transmission = tuple[int, int, bytes]
"""One message between two nodes: (sender slot, receiver slot, frame hash)."""


def merge(nodes: Mapping[int, Sequence[TimelineEvent]]) -> Iterator[TimelineEvent]:
    """Yield the events of all nodes, which are keyed by slot, in causal order."""
    queues = {slot: deque(events) for slot, events in nodes.items()}
    unsent = Counter(
        transmission for slot in nodes for transmission in _sent_by(slot, nodes[slot], nodes)
    )
    in_flight: Counter[Transmission] = Counter()
    while heads := [(events[0].ms, slot) for slot, events in queues.items() if events]:
        ready = [
            (ms, slot)
            for ms, slot in heads
            if not unsent[transmission := _received_by(slot, queues[slot][0])]
            or in_flight[transmission] > 0
        ]
        _, slot = min(ready or heads)
        next_event = queues[slot].popleft()
        for transmission in _sent_by(slot, (next_event,), nodes):
            unsent[transmission] -= 1
            in_flight[transmission] += 1
        in_flight[_received_by(slot, next_event)] -= 1
        yield next_event


def _sent_by(
    slot: int, events: Sequence[TimelineEvent], nodes: Mapping[int, object]
) -> Iterator[Transmission]:
    for event in events:
        if event.direction == ">":
            for peer in nodes if event.peer < 0 else (event.peer,):
                if peer != slot:
                    yield slot, peer, event.frame_hash


def _received_by(slot: int, event: TimelineEvent) -> Transmission:
    return (event.peer, slot, event.frame_hash) if event.direction == "<" else (-1, -1, b"")
