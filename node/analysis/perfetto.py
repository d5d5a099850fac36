"""Export a timeline as trace events for ui.perfetto.dev, with one process per node.

Each block is a bar from its proposal to its finalization. Each action and each consensus message is
an arrow. The arguments of a bar are the fields that `log show --json` prints.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b

from node.analysis.timeline import TimelineEvent, event_to_dict
from node.views.wording import name_at

TRACKS: Mapping[str, int] = {"block": 1, "message": 2, "event": 3}
MESSAGE_US = 200
"""Width of the bar that represents a message, in microseconds."""
_ARROW_KINDS = frozenset({"proposal", "vote", "certificate", "reveal", "action", "guest_batch"})


def trace_events(
    events: Iterable[tuple[TimelineEvent, Sequence[str]]],
) -> Iterator[dict[str, object]]:
    """Convert timeline events to Perfetto trace events, whose times are in microseconds.

    Each item of `events` is a timeline event and the members' names by slot.
    """
    processes: dict[str, int] = {}
    proposed: dict[int, dict[int, int]] = {}
    for event, names in events:
        process = processes.get(event.node)
        if process is None:
            process = processes[event.node] = len(processes) + 1
            yield _meta("process_name", process, 0, event.node)
            for track, number in TRACKS.items():
                yield _meta("thread_name", process, number, track)
        now_us, fields = event.ms * 1_000, event_to_dict(event, names)
        if event.kind == "start" or process not in proposed:
            proposed[process] = {}  # The next table uses the same heights again.
        if event.kind == "proposal":
            proposed[process].setdefault(event.block, now_us)
        if event.kind == "final":
            since_us = proposed[process].get(event.block, now_us)
            name, width_us = f"block {event.block}", max(now_us - since_us, 1)
            yield _bar(name, process, TRACKS["block"], since_us, width_us, fields)
        elif not event.direction:
            if event.kind != "deadline":
                yield _bar(event.kind, process, TRACKS["event"], now_us, MESSAGE_US, fields)
        elif event.kind in _ARROW_KINDS:
            peer_name = "all" if event.peer < 0 else name_at(names, event.peer)
            fields["text"] = f"{event.direction} {peer_name}: {event.text}"
            yield _bar(event.kind, process, TRACKS["message"], now_us, MESSAGE_US, fields)
            if event.node in names:  # A node that is not yet a member has no slot.
                yield from _arrow(event, names, process, now_us)


def _arrow(
    event: TimelineEvent, names: Sequence[str], process: int, now_us: int
) -> Iterator[dict[str, object]]:
    """Yield the trace events that draw a message as an arrow between two nodes.

    A sent message starts one arrow for each recipient. A received message ends one arrow.
    """
    own_slot = names.index(event.node)
    peers = (
        [peer for peer in range(len(names)) if peer != own_slot] if event.peer < 0 else [event.peer]
    )
    frame_id = blake2b(event.frame_hash, digest_size=6).hexdigest()
    for receiver in peers if event.direction == ">" else [own_slot]:
        yield {
            "ph": "s" if event.direction == ">" else "f", "bp": "e", "cat": "message",
            "name": event.kind,
            "id": f"{frame_id}-{receiver}", "pid": process, "tid": TRACKS["message"], "ts": now_us,
        }  # fmt: skip


def _meta(metadata_name: str, process: int, track: int, name: str) -> dict[str, object]:
    return {"ph": "M", "name": metadata_name, "pid": process, "tid": track, "args": {"name": name}}


def _bar(  # noqa: PLR0917  (one argument per trace field)
    name: str, process: int, track: int, since_us: int, width_us: int, fields: Mapping[str, object]
) -> dict[str, object]:
    return {
        "ph": "X", "name": name, "pid": process, "tid": track, "ts": since_us, "dur": width_us,
        "args": fields,
    }  # fmt: skip
