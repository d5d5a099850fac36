"""Where nodes part: the first decision or state that differs, and what led there at each.

A decision is what a node signed. This program plays each recording again, so it finds where a node signed
something else than it would have done here; that names a changed rule at once, before any state differs.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from consensus.crypto.signing import Domain
from consensus.encoding import DecodeError
from consensus.protocol.effects import Committed
from consensus.protocol.messages import VoteKind, parse_vote
from node.analysis.sources import Divergence, Recording, Step, play, within
from node.analysis.summary import listed
from node.analysis.time_format import clock
from node.analysis.timeline import TimelineBuilder, TimelineEvent, line_of
from node.errors import OperatorError
from node.recording.ring_buffer import Gap, read_entries
from node.recording.tape import DivergenceError

LED_THERE = 8
"""Moments before the parting that are shown."""


@dataclass(slots=True)
class _Path:
    """What one node's recording says of its way."""

    source: Recording
    name: str = "?"
    names: Sequence[str] = ()
    blocks: dict[int, tuple[str, str]] = field(default_factory=dict)
    """Block and state root by height."""
    parted: str = ""
    """Where it decided otherwise than this program, if it did."""
    parted_ms: int = 0
    last: list[TimelineEvent] = field(default_factory=list)
    """What led to that."""
    gaps: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Comparison:
    """Whether nodes went the same way, and the lines that say so or not."""

    is_same: bool
    lines: tuple[str, ...]


def compare(sources: Sequence[Recording]) -> Comparison:
    """Compare two or more nodes of one table.

    Raises:
        OperatorError: None differs, and one has no block in common with the longest.
    """
    ways = [_follow(source) for source in sources]
    if parted := [way for way in ways if way.parted]:
        first = min(parted, key=lambda way: way.parted_ms)
        others = [_follow(way.source, until_ms=first.parted_ms) for way in ways if way is not first]
        led = [line_of(one, way.names) for way in (first, *others) for one in way.last]
        return Comparison(False, (first.parted, *led))
    for height in sorted({height for way in ways for height in way.blocks}):
        there = [way for way in ways if height in way.blocks]
        if len({way.blocks[height] for way in there}) > 1:
            return Comparison(False, tuple(_differ(height, there)))
    return Comparison(True, _agreed(ways))


def _agreed(ways: Sequence[_Path]) -> tuple[str, ...]:
    """Say up to where all are known to agree: each with the one that has most blocks."""
    most = max(ways, key=lambda way: len(way.blocks))
    unread = [f"unread of {way.name}: {gap}" for way in ways for gap in way.gaps]
    heights = []
    for way in ways:
        both = way.blocks.keys() & most.blocks.keys()
        if not both:
            apart = f"{way.source.where} and {most.source.where} tell of no block in common"
            raise OperatorError("; ".join((apart, *unread)))
        heights.append(max(both))
    who = listed([way.name for way in ways])
    behind = "; ".join(f"{way.name} is at block {max(way.blocks)}" for way in ways)
    return f"{who} decided the same up to block {min(heights)}, to the byte", behind, *unread


def _follow(source: Recording, until: int | None = None, until_ms: int | None = None) -> _Path:
    """Play a recording again, up to a height or a time of the day if one is given."""
    way, narrator = _Path(source), TimelineBuilder()
    last: deque[TimelineEvent] = deque(maxlen=LED_THERE)
    for told in play(within(read_entries(source.files), None, until_ms)):
        last.extend(narrator.moments(told))
        if isinstance(told, Divergence):
            way.parted, way.parted_ms = _describe(told, narrator.name), told.given.wall_ms
            break
        if isinstance(told, Gap):
            way.gaps.append(f"{told.where}: {told.why}")
        if isinstance(told, Step):
            for effect in told.effects:
                if isinstance(effect, Committed):
                    way.blocks[effect.height] = effect.hash.hex(), effect.header.state_root.hex()
            if until in way.blocks:
                break
    way.name, way.names, way.last = narrator.name, narrator.names, list(last)
    return way


def _differ(height: int, ways: Sequence[_Path]) -> list[str]:
    """Return what each has at a height, and what led there."""
    lines = [f"the first block that differs is {height}"]
    for way in ways:
        name, root = way.blocks[height]
        lines.append(f"{way.name}: block {name[:16]}, state root {root[:16]}")
        lines += [line_of(one, way.names) for one in _follow(way.source, height).last]
    return lines


def _describe(parted: Divergence, name: str) -> str:
    when = f"{clock(parted.given.wall_ms)}.{parted.given.wall_ms % 1_000:03}"
    if not isinstance(parted.error, DivergenceError):
        return f"{when}: {name}'s node went on where this program fails: {parted.error}"
    then, here = signed_text(parted.error.then), signed_text(parted.error.here)
    return f"{when}: {name}'s node signed {then}; this program signs {here}"


def signed_text(data: bytes) -> str:
    """Return what somebody signs, given as a payload behind the number of its domain."""
    if not data:
        return "nothing"
    domain, payload = Domain(data[0]), data[1:]
    if domain is not Domain.VOTE:
        return f"a message of kind {domain.name}"
    try:
        vote = parse_vote(payload)
    except DecodeError:
        return "a malformed vote"
    about = "" if vote.kind == VoteKind.NULLIFY else f" for block {vote.digest.hex()[:8]}"
    return f"{VoteKind(vote.kind).name} in view {vote.view}{about}"
