"""The evening as a picture: trace events for ui.perfetto.dev, a process for each node.

Blocks are bars from their proposal to the moment at which they are final; arrows follow the messages.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b

from node.analysis.timeline import TimelineEvent

TRACKS: Mapping[str, int] = {"block": 1, "message": 2, "event": 3}
MESSAGE_US = 200
"""How wide a message is drawn."""
_ARROWS = frozenset({"proposal", "vote", "certificate", "reveal"})


def trace_events(
    moments: Iterable[tuple[TimelineEvent, Sequence[str]]],
) -> Iterator[dict[str, object]]:
    """Yield the events; their times are microseconds."""
    processes: dict[str, int] = {}
    proposed: dict[tuple[int, int], int] = {}
    for one, names in moments:
        process = processes.get(one.node)
        if process is None:
            process = processes[one.node] = len(processes) + 1
            yield _meta("process_name", process, 0, one.node)
            for track, number in TRACKS.items():
                yield _meta("thread_name", process, number, track)
        now_us = one.ms * 1_000
        if one.kind == "proposal":
            proposed.setdefault((process, one.block), now_us)
        if one.kind == "final":
            since_us = proposed.get((process, one.block), now_us)
            name, width_us = f"block {one.block}", max(now_us - since_us, 1)
            yield _bar(name, process, TRACKS["block"], since_us, width_us, one.text)
        elif not one.way:
            if one.kind != "deadline":
                yield _bar(one.kind, process, TRACKS["event"], now_us, MESSAGE_US, one.text)
        elif one.kind in _ARROWS:
            whom = "all" if one.peer < 0 else names[one.peer]
            text = f"{one.way} {whom}: {one.text}"
            yield _bar(one.kind, process, TRACKS["message"], now_us, MESSAGE_US, text)
            yield from _arrow(one, names, process, now_us)


def _arrow(
    one: TimelineEvent, names: Sequence[str], process: int, now_us: int
) -> Iterator[dict[str, object]]:
    """Yield the beginnings of a message's arrows, one to each peer, or the end of one."""
    here = names.index(one.node)
    peers = [peer for peer in range(len(names)) if peer != here] if one.peer < 0 else [one.peer]
    name = blake2b(one.frame, digest_size=6).hexdigest()
    for to in peers if one.way == ">" else [here]:
        yield {
            "ph": "s" if one.way == ">" else "f", "bp": "e", "cat": "message", "name": one.kind,
            "id": f"{name}-{to}", "pid": process, "tid": TRACKS["message"], "ts": now_us,
        }  # fmt: skip


def _meta(what: str, process: int, track: int, name: str) -> dict[str, object]:
    return {"ph": "M", "name": what, "pid": process, "tid": track, "args": {"name": name}}


def _bar(  # noqa: PLR0917  (what, where, when)
    name: str, process: int, track: int, since_us: int, width_us: int, text: str
) -> dict[str, object]:
    return {
        "ph": "X", "name": name, "pid": process, "tid": track, "ts": since_us, "dur": width_us,
        "args": {"text": text},
    }  # fmt: skip
