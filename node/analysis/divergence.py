"""Compare nodes' recordings to find where they first diverge, and the events that led up to it.

Nodes can diverge in their state or in a decision, which is a message that a node signed. Each
recording is replayed with this version of BitCraps, to find the first message that the node signed
but this version would not. A node that runs different rules is thus detected even before its state
differs.
"""

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing
from itertools import starmap
from typing import TypeAlias

import msgspec
from msgspec.msgpack import decode, encode

from consensus.crypto.signing import Domain
from consensus.encoding import INT_MAX, DecodeError
from consensus.protocol.effects import Committed
from consensus.protocol.messages import VoteKind, parse_vote
from node import __version__
from node.analysis.run_cache import RecordedRun, map_runs_cached
from node.analysis.sources import (
    Divergence,
    Recording,
    ReplayItem,
    RunStarted,
    Step,
    TimedRun,
    Transcribed,
    replay_entries,
)
from node.analysis.summary import gap_line
from node.analysis.timeline import TimelineBuilder, TimelineEvent, format_event
from node.analysis.transcript import SeenBlock
from node.errors import OperatorError
from node.recording.clock_log import SteadyClock
from node.recording.entries import TIME_MS_MAX
from node.recording.ring_buffer import Gap
from node.recording.tape import DivergenceError
from node.texts import join_names
from node.time_format import format_exact_time
from node.views.wording import name_at

CONTEXT_EVENTS = 8
"""Number of events shown before a divergence."""
OnProgress: TypeAlias = Callable[[int, int], None]
"""Receives the number of runs that have been replayed, and their total number."""


class _Decisions(msgspec.Struct, array_like=True):
    """The result of replaying one or more runs of a node, up to its first divergence.

    Attributes:
        blocks: Block hash and state root by height. Only a replay gives the root.
        inferred: The heights that only a transcript has given to own blocks. They prove no
            difference.
        gaps: The location and the reason of each `Gap`.
        divergence_ms: The time at which the current code first differs from the recording.
    """

    blocks: dict[int, tuple[bytes, bytes]] = {}
    inferred: set[int] = set()
    gaps: list[tuple[str, str]] = []
    divergence_ms: int | None = None

    def add(self, item: ReplayItem, *, is_same_release: bool) -> None:
        """Another release may decide differently without a fault, so that is only a gap."""
        if isinstance(item, Step):
            for effect in item.effects:
                if isinstance(effect, Committed):
                    self.blocks[effect.height] = effect.hash, effect.header.state_root
        elif isinstance(item, Divergence) and is_same_release:
            self.divergence_ms = item.entry.wall_ms
        elif isinstance(item, Gap):
            self.gaps.append((item.location, item.reason))
        elif isinstance(item, Transcribed):
            for block in item.findings:
                if isinstance(block, SeenBlock) and 0 < block.height <= INT_MAX:
                    self.blocks[block.height] = block.hash, b""
                    if block.body is None:
                        self.inferred.add(block.height)


class _NodeHistory(_Decisions, kw_only=True):
    """The decisions in one node's recording."""

    source: Recording
    name: str = "?"

    def extend(self, run: TimedRun, later: _Decisions) -> None:
        self.blocks |= later.blocks
        self.inferred |= later.inferred
        self.gaps += later.gaps
        if later.divergence_ms is not None:
            self.divergence_ms = run.clock.correct(later.divergence_ms)
        for report in (each.report for each in run.reports.run_reports):
            self.name = "?" if report.me is None else name_at(report.names, report.me)


class Comparison(msgspec.Struct, frozen=True):
    """Result of comparing nodes: whether they agree, and the report to print."""

    is_same: bool
    lines: tuple[str, ...]
    is_complete: bool = True
    """False if the nodes agree only as far as their recordings can be read and replayed."""


def compare(
    sources: Sequence[Recording], on_progress: OnProgress = lambda _done, _total: None
) -> Comparison:
    """Replay the recordings of two or more nodes of one table, and report the first divergence.

    If there is none, report the height up to which the nodes agree.

    Raises:
        OperatorError: No divergence was found, but agreement cannot be shown either: one recording
            has no block height in common with the recording that has the most blocks.
    """
    histories = _histories(sources, on_progress)
    diverged = [(ms, each) for each in histories if (ms := each.divergence_ms) is not None]
    if diverged:
        first_ms, first = min(diverged, key=lambda pair: pair[0])
        divergence, lines = _last_event_lines(first.source)
        for history in (each for each in histories if each is not first):
            lines += _last_event_lines(history.source, until_ms=first_ms)[1]
        return Comparison(False, (divergence, *lines))
    for height in sorted({height for history in histories for height in history.blocks}):
        with_block = [
            each for each in histories if height in each.blocks and height not in each.inferred
        ]
        if len({history.blocks[height][0] for history in with_block}) > 1:
            return Comparison(False, tuple(_difference_lines(height, with_block)))
    return Comparison(True, _agreement_lines(histories), not any(each.gaps for each in histories))


def _agreement_lines(histories: Sequence[_NodeHistory]) -> tuple[str, ...]:
    """Report up to which height every node agrees with the node that has the most blocks."""
    longest = max(histories, key=lambda history: len(history.blocks))
    gap_lines = dict.fromkeys(
        f"gap in {history.name}'s recording: {gap.text}" if gap.location else gap_line(gap.text)
        for history in histories
        for gap in starmap(Gap, history.gaps)
    )
    heights = []
    for history in histories:
        common_heights = [
            height
            for height in history.blocks.keys() & longest.blocks.keys()
            if history.blocks[height][0] == longest.blocks[height][0]
        ]
        if not common_heights:
            problem = (
                f"{history.source.data_dir} and {longest.source.data_dir} have no block in common"
            )
            raise OperatorError("\n".join((problem, *gap_lines)))
        heights.append(max(common_heights))
    node_names = join_names([history.name for history in histories])
    heights_line = "; ".join(
        f"{history.name} is at block {max(history.blocks)}" for history in histories
    )
    is_replayed = all(root for history in histories for _, root in history.blocks.values())
    agreement = "made identical decisions" if is_replayed else "have the same final blocks"
    return (
        f"{node_names} {agreement} up to block {min(heights)}",
        heights_line,
        *gap_lines,
    )


def _histories(sources: Sequence[Recording], on_progress: OnProgress) -> list[_NodeHistory]:
    """Replay all runs of all nodes, in parallel and without describing their events."""
    histories = [_NodeHistory(source=source) for source in sources]
    runs = [(history, run) for history in histories for run in history.source.runs()]
    recorded = [run.recorded for _, run in runs]
    with closing(map_runs_cached("decisions", encode_decisions, recorded)) as results:
        on_progress(0, len(runs))
        for done, ((history, run), result) in enumerate(zip(runs, results, strict=True), 1):
            if history.divergence_ms is None:
                history.extend(run, decode(result, type=_Decisions))
            on_progress(done, len(runs))
    return histories


def encode_decisions(run: RecordedRun) -> bytes:
    """Replay a run, and return its encoded `_Decisions` with the node's own steady times."""
    decisions, is_same_release = _Decisions(), run.release == __version__
    clock = SteadyClock()
    for item in replay_entries(run.read(), get_saved=run.last_reports):
        decisions.add(item, is_same_release=is_same_release)
        if isinstance(item, Step | Divergence):
            steady_ms = clock.read(item.entry.mono_ms, item.entry.wall_ms)
            if decisions.divergence_ms is not None:
                decisions.divergence_ms = steady_ms
                break
    return encode(decisions)


def _last_event_lines(
    source: Recording, until_height: int | None = None, until_ms: int = TIME_MS_MAX
) -> tuple[str, list[str]]:
    """Replay a recording, stopping at a divergence or at the given height or time.

    Return the description of that divergence or "", and the last events.
    """
    decisions, builder, is_same_release = _Decisions(), TimelineBuilder(), True
    events, divergence = deque[TimelineEvent](maxlen=CONTEXT_EVENTS), ""
    for item in source.replay(until_ms):
        events.extend(builder.events(item))
        if isinstance(item, RunStarted):
            is_same_release = item.start.version == __version__
        decisions.add(item, is_same_release=is_same_release)
        if isinstance(item, Divergence) and is_same_release:
            divergence = _describe_divergence(item, builder.name)
        if divergence or until_height in decisions.blocks:
            break
    return divergence, [format_event(event, builder.names) for event in events]


def _difference_lines(height: int, histories: Sequence[_NodeHistory]) -> list[str]:
    """Report each node's block at `height` and the events that led to it."""
    lines = [f"the first block that differs is {height}"]
    for history in histories:
        block_hash, root = history.blocks[height]
        state = f", state root {root.hex()[:16]}" * bool(root)
        lines.append(f"{history.name}: block {block_hash.hex()[:16]}{state}")
        lines += _last_event_lines(history.source, height)[1]
    return lines


def _describe_divergence(divergence: Divergence, name: str) -> str:
    timestamp = format_exact_time(divergence.entry.wall_ms)
    if not isinstance(divergence.error, DivergenceError):
        return f"{timestamp}: {name}'s node continued where this version fails: {divergence.error}"
    recorded, replayed = map(signed_text, (divergence.error.recorded, divergence.error.replayed))
    return f"{timestamp}: {name}'s node signed {recorded}; this version signs {replayed}"


def signed_text(data: bytes) -> str:
    """Describe a signed message, given as its domain number followed by its payload."""
    if not data:
        return "nothing"
    if data[0] not in {*Domain}:
        return "a message of an unknown kind"
    domain, payload = Domain(data[0]), data[1:]
    if domain is not Domain.VOTE:
        return f"a message of kind {domain.name}"
    try:
        vote = parse_vote(payload)
    except DecodeError:
        return "a malformed vote"
    subject = "" if vote.kind == VoteKind.NULLIFY else f" for block {vote.digest.hex()[:8]}"
    return f"{VoteKind(vote.kind).name} in view {vote.view}{subject}"
