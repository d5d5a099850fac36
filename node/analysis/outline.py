"""Index a run without a replay: the times, views and blocks that each of its segments mentions.

Most messages are only sliced and looked up, so this is far faster than a replay.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import NamedTuple

from consensus.crypto.signing import (
    KID_BYTES,
    SIGNATURE_BYTES,
    Domain,
    KeyId,
    build_envelope,
)
from consensus.encoding import DIGEST_BYTES, DecodeError, decode_as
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
    VoteKind,
    VotePayload,
    block_hash,
    parse_frame,
    parse_vote,
    vote_payload,
)
from node.analysis.sources import TimedRun
from node.analysis.transcript import signed_messages
from node.recording.clock_log import SteadyClock
from node.recording.entries import RUN_REPORT, TIME_MS_MAX, BareInput, Input, InputKind
from node.recording.notes import SAMPLE_SECONDS, Logged, PhonesChanged, decode_note

_VOTE, _ACTION = bytes((FrameType.VOTE,)), bytes((FrameType.ACTION,))
_NOT_DECODED = frozenset({_VOTE, _ACTION, bytes((FrameType.REVEAL,))})
_VOTE_DOMAIN, _ACTION_DOMAIN = int(Domain.VOTE), int(Domain.ACTION)
_RECEIVE, _FORWARD, _NOTE = map(int, (InputKind.RECEIVE, InputKind.FORWARD, InputKind.NOTE))
_SAMPLE_PAYLOAD = vote_payload(VoteKind.NULLIFY, 1, 1, NO_DIGEST)
_BEFORE, _, _AFTER = build_envelope(
    KeyId(bytes(KID_BYTES)), _SAMPLE_PAYLOAD, bytes(SIGNATURE_BYTES)
).partition(_SAMPLE_PAYLOAD)
_VOTE_PAYLOAD = slice(len(_VOTE + _BEFORE), -len(_AFTER))
"""The payload in a vote's frame. Its length always takes one byte, so its position is fixed."""
_VOTE_DIGEST = slice(-len(_AFTER) - DIGEST_BYTES, -len(_AFTER))
CURRENT_BLOCKS_MAX = 64
"""The most hashes that are searched for in a message. A peer can send votes for any number."""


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
        self._outlines: dict[Hashable, tuple[int, list[Mentions] | None]] = {}

    def outline(self, run: TimedRun, detailed: int) -> list[Mentions] | None:
        """Return the mentions in each segment of a run, or None if one is unreadable.

        After the first `detailed` segments, they only show whether an old block is mentioned.
        """
        key = run.recorded.parts[0]
        if key not in self._outlines:
            self._outlines[key] = detailed, self._read(run, detailed)
        done, outline = self._outlines[key]
        if outline is not None and done < detailed:
            for index, segment in enumerate(run.recorded.segments[done:detailed], done):
                mentions = self._mentions_in(segment.stored_inputs() or ())
                outline[index] = replace(mentions, earliest_ms=outline[index].earliest_ms)
            self._outlines[key] = detailed, outline
        return outline

    def _read(self, run: TimedRun, detailed: int) -> list[Mentions] | None:
        outline, clock, digests = [], SteadyClock(), set[bytes]()
        for index, segment in enumerate(run.recorded.segments):
            if segment.kind == RUN_REPORT:
                outline.append(Mentions())
                continue
            if (inputs := segment.stored_inputs()) is None:
                return None
            if index < detailed:
                mentions = self._mentions_in(inputs)
            else:
                mentions, digests = self._old_mentions_in(inputs, digests)
            if times_ms := [clock.read(each.mono_ms, each.wall_ms) for each in inputs]:
                pairs = zip(inputs, times_ms, strict=True)
                times_ms += [ms - _lateness_ms(each) for each, ms in pairs if each.kind == _NOTE]
                # The correction changes if the clock was set in this segment.
                mentions.earliest_ms = min(map(run.clock.correct, (min(times_ms), max(times_ms))))
            outline.append(mentions)
        return outline

    def _old_mentions_in(
        self, inputs: Sequence[Input | BareInput], previous: set[bytes]
    ) -> tuple[Mentions, set[bytes]]:
        """Return a segment's mentions of old blocks, and the hashes in its votes.

        A message that contains one of those hashes, or of the `previous` segment's, is not
        decoded. If its block is old, then so is
        that hash, which is among the subjects.
        """
        frames = [frame for each in inputs if each.kind == _RECEIVE for _, frame in each.arguments]
        digests = {frame[_VOTE_DIGEST] for frame in frames if frame[:1] == _VOTE} - {NO_DIGEST}
        current = [*islice(chain(digests, previous), CURRENT_BLOCKS_MAX)]
        actions = [frame for frame in frames if frame[:1] == _ACTION]
        actions += [data for each in inputs if each.kind == _FORWARD for _, data in each.arguments]
        mentions = Mentions(subjects={*digests, *previous, *_signatures(actions)})
        for frame in frames:
            if frame[:1] not in _NOT_DECODED and not any(map(frame.__contains__, current)):
                topics = self._topics.get(hash(frame)) or self._learn(frame, _frame_topics)
                mentions.heights.update(topics.heights)
                mentions.subjects.update(topics.subjects)
        return mentions, digests

    def _mentions_in(self, inputs: Sequence[Input | BareInput]) -> Mentions:
        """Comprehensions over a whole segment keep the cost per frame low (`bench.commands`)."""
        frames = [frame for each in inputs if each.kind == _RECEIVE for _, frame in each.arguments]
        actions = [frame for frame in frames if frame[:1] == _ACTION]
        actions += [data for each in inputs if each.kind == _FORWARD for _, data in each.arguments]
        topics = [
            self._topics.get(hash(frame)) or self._learn(frame, _frame_topics)
            for frame in frames
            if frame[:1] not in _NOT_DECODED
        ]
        payloads = {frame[_VOTE_PAYLOAD] for frame in frames if frame[:1] == _VOTE}
        for entry in inputs:
            for signed in signed_messages(entry) if isinstance(entry, Input) else ():
                if signed.domain == _ACTION_DOMAIN:
                    actions.append(signed.signature)
                elif signed.domain == _VOTE_DOMAIN:
                    payloads.add(signed.payload)
        topics += [
            self._topics.get(hash(payload)) or self._learn(payload, _payload_topics)
            for payload in payloads
        ]
        heights, views, subjects, proposed = zip(_Topics(), *topics, strict=True)
        return Mentions(
            heights={*chain(*heights)},
            views={*chain(*views)},
            subjects={*chain(*subjects, _signatures(actions))},
            proposed={*chain(*proposed)},
        )

    def _learn(self, data: bytes, decode: Callable[[bytes], _Topics]) -> _Topics:
        with suppress(DecodeError):  # A peer may send malformed frames.
            return self._topics.setdefault(hash(data), decode(data))
        return _Topics()


def _lateness_ms(entry: Input | BareInput) -> int:
    """Return how long before a note its event may have occurred."""
    note = decode_note(entry.arguments[0][1]) if entry.arguments else None
    if isinstance(note, Logged):
        return note.ago_ms
    return round(1_000 * SAMPLE_SECONDS) if isinstance(note, PhonesChanged) else 0


def _payload_topics(payload: bytes) -> _Topics:
    return _vote_topics(parse_vote(payload))


def _frame_topics(frame: bytes) -> _Topics:
    match parse_frame(frame):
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
        subjects=tuple(block_hash(header) for header, _ in blocks),
        proposed=_signatures(action for body in bodies for action in body.actions),
    )


def _signatures(actions: Iterable[bytes]) -> tuple[bytes, ...]:
    return tuple(action[-SIGNATURE_BYTES:] for action in actions)
