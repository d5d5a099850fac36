"""Index a run without a replay: the times, views and blocks that each of its segments mentions.

Most messages are only sliced and looked up, so this is far faster than a replay.
"""

from collections.abc import Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from consensus.crypto.signing import (
    KID_BYTES,
    SIGNATURE_BYTES,
    Domain,
    Envelope,
    KeyId,
    build_envelope,
)
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.messages import (
    NO_DIGEST,
    Blocks,
    Body,
    Certificate,
    Draft,
    FrameType,
    GetCert,
    GuestBatch,
    Header,
    Proposal,
    Status,
    VotePayload,
    parse_frame,
    parse_vote,
)
from node.analysis.sources import TimedRun
from node.analysis.transcript import signed_messages
from node.recording.clock_log import SteadyClock
from node.recording.entries import TIME_MS_MAX, Input, InputKind
from node.recording.notes import SAMPLE_SECONDS, Logged, PhonesChanged, decode_note
from node.recording.ring_buffer import Gap

_VOTE, _ACTION = bytes((FrameType.VOTE,)), bytes((FrameType.ACTION,))
_REVEAL = bytes((FrameType.REVEAL,))
_RECEIVE, _FORWARD, _NOTE = map(int, (InputKind.RECEIVE, InputKind.FORWARD, InputKind.NOTE))
_MARKER = b"\xff"
_EMPTY_ENVELOPE = build_envelope(KeyId(bytes(KID_BYTES)), _MARKER, bytes(SIGNATURE_BYTES))
_STATEMENT = slice(len(_VOTE) + _EMPTY_ENVELOPE.index(_MARKER), -SIGNATURE_BYTES)
"""The part of a vote's frame that is the same for all validators who vote alike."""


class _Topics(NamedTuple):
    """The contribution of one message to the `Mentions` of a segment."""

    heights: tuple[int, ...] = ()
    views: tuple[int, ...] = ()
    subjects: tuple[Hashable, ...] = ()
    proposed: tuple[bytes, ...] = ()


@dataclass(slots=True)
class Mentions:
    """The things that the messages and notes in one segment of a run refer to.

    Attributes:
        earliest_ms: The earliest time of an input, or of an event that a note reports later.
        heights: The heights of blocks, and those that peers have reported as final.
        views: The views in any epoch.
        subjects: The (epoch, view) pairs, the hashes that votes name, and the signatures of the
            actions that the node has received or signed.
        proposed: The signatures of the actions in blocks.
    """

    earliest_ms: int = TIME_MS_MAX
    heights: set[int] = field(default_factory=set)
    views: set[int] = field(default_factory=set)
    subjects: set[Hashable] = field(default_factory=set)
    proposed: set[bytes] = field(default_factory=set)


class Outliner:
    """Indexes the runs of one table. Its nodes get the same messages, so each is decoded once."""

    def __init__(self) -> None:
        """Start without any known message or run."""
        self._topics: dict[int, _Topics] = {}  # By the hash of a message, to save memory.
        self._outlines: dict[Hashable, list[Mentions] | None] = {}

    def outline(self, run: TimedRun) -> list[Mentions] | None:
        """Return the mentions in each segment of a run, or None if one is unreadable."""
        if (key := run.recorded.parts[0]) not in self._outlines:
            self._outlines[key] = self._read(run)
        return self._outlines[key]

    def _read(self, run: TimedRun) -> list[Mentions] | None:
        outline, clock = [], SteadyClock()
        for segment in run.recorded.segments:
            topics, times_ms = list[_Topics](), []
            for entry in segment.read():
                if isinstance(entry, Gap):
                    return None
                if isinstance(entry, Input):
                    ms = clock.read(entry.mono_ms, entry.wall_ms)
                    times_ms.append(ms - _lateness_ms(entry) if entry.kind == _NOTE else ms)
                    self._add_topics(entry, topics)
            mentions = Mentions()
            if topics:
                heights, views, subjects, proposed = zip(*topics, strict=True)
                mentions.heights.update(*heights)
                mentions.views.update(*views)
                mentions.subjects.update(*subjects)
                mentions.proposed.update(*proposed)
            if times_ms:  # The correction changes if the clock was set in this segment.
                mentions.earliest_ms = min(map(run.clock.correct, (min(times_ms), max(times_ms))))
            outline.append(mentions)
        return outline

    def _add_topics(self, entry: Input, topics: list[_Topics]) -> None:
        if entry.kind == _RECEIVE:
            for _, frame in entry.arguments:
                first = frame[:1]
                if first == _ACTION:
                    topics.append(_Topics(subjects=(frame[-SIGNATURE_BYTES:],)))
                elif first != _REVEAL:
                    key = hash(frame[_STATEMENT] if first == _VOTE else frame)
                    topics.append(self._topics.get(key) or self._decode(key, frame))
        elif entry.kind == _FORWARD:
            topics.append(_Topics(subjects=_signatures(each for _, each in entry.arguments)))
        for signed in signed_messages(entry) if entry.results else ():
            if signed.domain == Domain.ACTION:
                topics.append(_Topics(subjects=(signed.signature,)))
            elif signed.domain == Domain.VOTE:
                key = hash(signed.payload)
                topics.append(self._topics.get(key) or self._decode_own_vote(key, signed.payload))

    def _decode(self, key: int, frame: bytes) -> _Topics:
        with suppress(DecodeError):  # A peer may send malformed frames.
            return self._topics.setdefault(key, _frame_topics(frame))
        return _Topics()

    def _decode_own_vote(self, key: int, payload: bytes) -> _Topics:
        with suppress(DecodeError):
            return self._topics.setdefault(key, _vote_topics(parse_vote(payload)))
        return _Topics()


def _lateness_ms(entry: Input) -> int:
    """Return how long before a note its event may have occurred."""
    note = decode_note(entry.arguments[0][1])
    if isinstance(note, Logged):
        return note.ago_ms
    return round(1_000 * SAMPLE_SECONDS) if isinstance(note, PhonesChanged) else 0


def _frame_topics(frame: bytes) -> _Topics:
    match parse_frame(frame):
        case FrameType.VOTE, Envelope() as vote:
            return _vote_topics(parse_vote(vote.payload))
        case _, Proposal(header, body) | Draft(header, body):
            return _block_topics([(header, body)])
        case _, Certificate() as certificate:
            return _vote_topics(certificate)
        case _, Status() as status:
            return _Topics(heights=(status.final_height,), views=(status.view,))
        case _, GetCert(epoch, view):
            return _Topics(views=(view,), subjects=((epoch, view),))
        case _, GuestBatch(actions):
            return _Topics(subjects=_signatures(actions))
        case _, Blocks(blocks=blocks):
            return _block_topics(blocks)
        case _:
            return _Topics()


def _vote_topics(vote: VotePayload | Certificate) -> _Topics:
    view = vote.epoch, vote.view
    subjects = (view,) if vote.digest == NO_DIGEST else (view, vote.digest)
    return _Topics(views=(vote.view,), subjects=subjects)


def _block_topics(blocks: Sequence[tuple[bytes, bytes]]) -> _Topics:
    headers = [decode_as(header, Header) for header, _ in blocks]
    bodies = [decode_as(body, Body) for _, body in blocks if body]
    return _Topics(
        heights=tuple(header.height for header in headers),
        views=tuple(header.view for header in headers),
        subjects=tuple((header.epoch, header.view) for header in headers),
        proposed=_signatures(action for body in bodies for action in body.actions),
    )


def _signatures(actions: Iterable[bytes]) -> tuple[bytes, ...]:
    return tuple(action[-SIGNATURE_BYTES:] for action in actions)
