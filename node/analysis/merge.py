"""Merge the events of one or more nodes in causal order: each send precedes its receipt.

The times are on the common timeline of `node/analysis/clocks.py`, which is accurate to about half a
round trip. If they still place a receipt before its send, the receipt is held back.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial, reduce
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from msgspec.msgpack import decode
from msgspec.structs import replace

from node.analysis.clocks import RunClock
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
    nodes: dict[int, _NodeEvents] = {}
    names: tuple[str, ...] = ()
    runs = [list(source.runs(event_filter.since_ms, event_filter.until_ms)) for source in sources]
    recorded = [run.recorded for node_runs in runs for run in node_runs]
    encode_run = partial(encode_run_events, with_frames=event_filter.with_frames)
    result_name = "frames" if event_filter.with_frames else "events"
    encoded_runs = map_runs_cached(result_name, encode_run, recorded)
    with closing(encoded_runs):
        for index, node_runs in enumerate(runs):
            slot, selections = -index - 1, list[_Selection]()
            dice = StoredDice(sources[index])
            for run in node_runs:
                run_events = decode(next(encoded_runs), type=RunEvents)
                names = max(names, run_events.names, key=len)
                if run_events.slot is not None:
                    slot = run_events.slot
                for ms, text in run_events.gaps:
                    if run.clock.correct(ms) <= event_filter.until_ms:
                        on_gap(text)
                selection = _Selection(run_events, run.clock, event_filter, dice)
                if len(sources) == 1:
                    yield from ((event, names) for event in selection.events())
                else:
                    selections.append(selection)
            nodes.setdefault(slot, _NodeEvents()).recordings.append(selections)
    require_peer(event_filter, names)
    for event in merge(nodes):
        yield event, names


class _Selection(NamedTuple):
    """The events of one run that match a filter."""

    run_events: RunEvents
    clock: RunClock
    event_filter: EventFilter
    dice: StoredDice

    def events(self) -> Iterator[TimelineEvent]:
        return self.dice.added_to(self.run_events.select(self.event_filter, self.clock))


class _NodeEvents:
    """The selected events of one member. They stay compressed, and each iteration decodes them."""

    def __init__(self) -> None:
        self.recordings: list[list[_Selection]] = []

    def __iter__(self) -> Iterator[TimelineEvent]:
        each = (chain.from_iterable(map(_Selection.events, runs)) for runs in self.recordings)
        return reduce(_merge_duplicates, each)


def require_peer(event_filter: EventFilter, names: Sequence[str]) -> None:
    """Raise `UnknownPeerError` if the members are known, and the filter names somebody else."""
    if names and event_filter.peer and event_filter.peer not in names:
        raise UnknownPeerError(
            f"no player is named {event_filter.peer!r}; the players are {', '.join(names)}"
        )


def _merge_duplicates(
    events: Iterator[TimelineEvent], other_events: Iterator[TimelineEvent]
) -> Iterator[TimelineEvent]:
    """Merge two recordings of one member, dropping the events that appear in both.

    A member has two recordings if its data directory was moved or copied.
    """
    first = [*events]
    seen = set(map(_as_it_happened, first))
    new_events = (event for event in other_events if _as_it_happened(event) not in seen)
    return iter(heapq.merge(first, new_events, key=lambda event: event.ms))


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


def merge(nodes: Mapping[int, Iterable[TimelineEvent]]) -> Iterator[TimelineEvent]:
    """Yield the events of all nodes, which are keyed by slot, in causal order.

    Each node's events are iterated twice: first to count the messages that it sends.
    """
    messages = _Messages(nodes)
    queues = {slot: iter(events) for slot, events in nodes.items()}
    heads = [
        (event.ms, slot, event) for slot, events in queues.items() for event in islice(events, 1)
    ]
    while heads:
        heads.sort()
        for head in heads:
            if not messages.is_early(head[1], head[2]):
                break
        else:
            head = heads[0]
        heads.remove(head)
        _, slot, event = head
        messages.add(slot, event)
        yield event
        if (following := next(queues[slot], None)) is not None:
            heads.append((following.ms, slot, following))


class _Messages:
    """Tracks which of the recorded messages a merged timeline has sent and delivered so far."""

    def __init__(self, nodes: Mapping[int, Iterable[TimelineEvent]]) -> None:
        self._slots = [*nodes]
        self._unsent = Counter(  # A broadcast counts once, with the receiver -1.
            (slot, event.peer, event.frame_hash)
            for slot, events in nodes.items()
            for event in events
            if event.direction == ">"
        )
        self._in_flight = Counter[Transmission]()  # Only while further copies are unsent.

    def is_early(self, slot: int, event: TimelineEvent) -> bool:
        """Return True if an event receives a message whose send is still to come."""
        if event.direction != "<":
            return False
        transmission = event.peer, slot, event.frame_hash
        return self._is_unsent(transmission) and self._in_flight[transmission] <= 0

    def add(self, slot: int, event: TimelineEvent) -> None:
        """Count the next event of the merged timeline."""
        if event.direction == "<":
            if self._is_unsent(transmission := (event.peer, slot, event.frame_hash)):
                self._in_flight[transmission] -= 1
        elif event.direction == ">":
            sent = slot, event.peer, event.frame_hash
            if (copies := self._unsent.pop(sent)) > 1:
                self._unsent[sent] = copies - 1
            for peer in self._slots if event.peer < 0 else (event.peer,):
                if self._is_unsent(transmission := (slot, peer, event.frame_hash)):
                    self._in_flight[transmission] += 1

    def _is_unsent(self, transmission: Transmission) -> bool:
        sender, receiver, frame_hash = transmission
        return sender != receiver and (
            transmission in self._unsent or (sender, -1, frame_hash) in self._unsent
        )
