"""Compare nodes' recordings to find where they first diverge, and the events that led up to it.

Nodes can diverge in their state or in a decision, which is a message that a node signed. Each
recording is replayed with this version of BitCraps, to find the first message that the node signed
but this version would not. A node that runs different rules is thus detected even before its state
differs.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from consensus.crypto.signing import Domain
from consensus.encoding import DecodeError
from consensus.protocol.effects import Committed
from consensus.protocol.messages import VoteKind, parse_vote
from node import __version__
from node.analysis.sources import Divergence, Recording, RunStarted, Step, Transcribed
from node.analysis.summary import gap_line
from node.analysis.timeline import TimelineBuilder, TimelineEvent, format_event
from node.analysis.transcript import SeenBlock
from node.errors import OperatorError
from node.recording.entries import TIME_MS_MAX
from node.recording.ring_buffer import Gap
from node.recording.tape import DivergenceError
from node.texts import join_names
from node.time_format import format_exact_time

CONTEXT_EVENTS = 8
"""Number of events shown before a divergence."""


@dataclass(slots=True)
class _NodeHistory:
    """The result of replaying one node's recording."""

    source: Recording
    name: str = "?"
    names: Sequence[str] = ()
    blocks: dict[int, tuple[str, str]] = field(default_factory=dict)
    """Block hash and state root by height, in hexadecimal. Only a replay gives the root."""
    inferred: set[int] = field(default_factory=set)
    """The heights that only a transcript has given to own blocks. They prove no difference."""
    divergence: str = ""
    """Describes where the replay with the current code first differs from the recording, or ""."""
    divergence_ms: int = 0
    last_events: deque[TimelineEvent] = field(default_factory=lambda: deque(maxlen=CONTEXT_EVENTS))
    """The last events before the replay stopped."""
    gaps: list[Gap] = field(default_factory=list)

    def event_lines(self) -> list[str]:
        return [format_event(event, self.names) for event in self.last_events]


class Comparison(msgspec.Struct, frozen=True):
    """Result of comparing nodes: whether they agree, and the report to print."""

    is_same: bool
    lines: tuple[str, ...]
    is_complete: bool = True
    """False if the nodes agree only as far as their recordings can be read and replayed."""


def compare(sources: Sequence[Recording]) -> Comparison:
    """Replay the recordings of two or more nodes of one table, and report the first divergence.

    If there is none, report the height up to which the nodes agree.

    Raises:
        OperatorError: No divergence was found, but agreement cannot be shown either: one recording
            has no block height in common with the recording that has the most blocks.
    """
    histories = [_replay_history(source) for source in sources]
    if diverged := [history for history in histories if history.divergence]:
        first = min(diverged, key=lambda history: history.divergence_ms)
        others = [
            _replay_history(history.source, until_ms=first.divergence_ms)
            for history in histories
            if history is not first
        ]
        event_lines = [line for history in (first, *others) for line in history.event_lines()]
        return Comparison(False, (first.divergence, *event_lines))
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
        for gap in history.gaps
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


def _replay_history(
    source: Recording, until_height: int | None = None, until_ms: int = TIME_MS_MAX
) -> _NodeHistory:
    """Replay a recording, stopping at a divergence or at the given height or time.

    Another release may decide differently without a fault, so its divergence is only a gap.
    """
    history, builder, is_same_release = _NodeHistory(source), TimelineBuilder(), True
    for item in source.replay(until_ms):
        history.last_events.extend(builder.events(item))
        if isinstance(item, RunStarted):
            is_same_release = item.start.version == __version__
        if isinstance(item, Divergence) and is_same_release:
            history.divergence = _describe_divergence(item, builder.name)
            history.divergence_ms = item.entry.wall_ms
            break
        if isinstance(item, Gap):
            history.gaps.append(item)
        if isinstance(item, Step):
            for effect in item.effects:
                if isinstance(effect, Committed):
                    root = effect.header.state_root
                    history.blocks[effect.height] = effect.hash.hex(), root.hex()
        for block in item.findings if isinstance(item, Transcribed) else ():
            if isinstance(block, SeenBlock) and block.height:
                history.blocks[block.height] = block.hash.hex(), ""
                if block.body is None:
                    history.inferred.add(block.height)
        if until_height in history.blocks:
            break
    history.name, history.names = builder.name, builder.names
    return history


def _difference_lines(height: int, histories: Sequence[_NodeHistory]) -> list[str]:
    """Report each node's block at `height` and the events that led to it."""
    lines = [f"the first block that differs is {height}"]
    for history in histories:
        block_hash, root = history.blocks[height]
        state = f", state root {root[:16]}" * bool(root)
        lines.append(f"{history.name}: block {block_hash[:16]}{state}")
        lines += _replay_history(history.source, height).event_lines()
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
