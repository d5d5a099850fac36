"""Read from a recording when a node signed and received each vote, block and action.

The detectors of slow nodes and of Byzantine leaders compare these times between nodes. Reading them
needs no replay, because a recording contains every received frame and every signed message.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple, TypeAlias

from consensus.crypto.signing import SIGNATURE_BYTES, Domain, parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.messages import (
    Body,
    Draft,
    FrameType,
    Header,
    Proposal,
    gossiped_actions,
    parse_frame,
    parse_vote,
)
from consensus.protocol.timing import CLOCK_STEP_MS_MAX
from node.analysis.periods import Period, overlap_ms
from node.analysis.sources import Recording
from node.analysis.transcript import Signed, signed_messages
from node.recording.clock_log import SteadyClock
from node.recording.entries import TIME_MS_MAX, Input, InputKind, RunStart, is_late_note
from node.recording.notes import Note, PhonesChanged, Suspended, decode_note
from node.recording.ring_buffer import LayoutGap

CLOCK_PERIOD_MS = 600_000
"""The longest period for which the analysis treats the offset between two clocks as constant.

The offset is estimated again for each such period. The clocks of two computers drift apart by up to
60 ms in this time.
"""

ViewId: TypeAlias = tuple[int, int]
"""An epoch and a view in it."""

_SKIP_MALFORMED = suppress(DecodeError)
_VOTE = int(FrameType.VOTE)
_LINK_KINDS = frozenset({InputKind.PEER_UP, InputKind.PEER_DOWN})
_BLOCK_TYPES = frozenset({int(FrameType.DRAFT), int(FrameType.PROPOSAL)})


class Stamp(NamedTuple):
    """A time in Unix ms, together with the number of the clock period in which it was read.

    A node's clock does not jump within one period. If two stamps of one node have the same period
    number (`clock`), their difference is therefore the time that really elapsed.
    """

    ms: int
    clock: int


@dataclass(slots=True)
class ReceivedBlock:
    """The proposals that one node received from one peer for one view.

    Attributes:
        ms: When the first of them arrived.
        height: The height in its header.
        size: The size of its body in bytes.
        authors: The key ids of the players that have an action in it.
        is_empty: True if it has no actions and no system items.
        action_ms: When the node first held any of the block's actions, or None if it held none.
        headers: Each distinct header, and whether it came with the sender's vote.
        omitted_ms: When the node received an action that this block omitted and the next block
            included, or None.
    """

    ms: int
    height: int
    size: int
    authors: frozenset[bytes]
    is_empty: bool
    action_ms: int | None
    headers: dict[bytes, bool] = field(default_factory=dict)
    omitted_ms: int | None = None


@dataclass(slots=True)
class ViewLog:
    """What one node signed and received in one view.

    Attributes:
        own_votes: When the node signed each `VoteKind`.
        votes: When the first vote arrived from each peer, by slot.
        blocks: The proposals from each peer, by slot.
    """

    own_votes: dict[int, int] = field(default_factory=dict)
    votes: dict[int, int] = field(default_factory=dict)
    blocks: dict[int, ReceivedBlock] = field(default_factory=dict)


@dataclass
class Traffic:
    """The timing of one node's messages and disk writes. Peers are identified by slot.

    Attributes:
        signed: When the node signed each of its votes, by signature, oldest first.
        received: When each vote first arrived from each peer, by signature.
        views: The votes and proposals of each view.
        frames_ms: The arrival times of all frames from each peer.
        links: The periods in which the link to each peer was up.
        slow_syncs: The periods in which a write to the disk blocked the node.
        notes: The node's notes, with their times.
        unreadable_notes: The number of further notes, which this version cannot decode.
        gaps: The texts of the parts whose layout this version does not know.
        cuts: The time and the error of each failure of the recording.
        empty_starts_ms: The times at which the node started without any stored record.
    """

    signed: dict[bytes, Stamp] = field(default_factory=dict)
    received: dict[int, dict[bytes, Stamp]] = field(default_factory=lambda: defaultdict(dict))
    views: dict[ViewId, ViewLog] = field(default_factory=lambda: defaultdict(ViewLog))
    frames_ms: dict[int, list[int]] = field(default_factory=lambda: defaultdict(list))
    links: dict[int, list[Period]] = field(default_factory=lambda: defaultdict(list))
    slow_syncs: list[Period] = field(default_factory=list)
    notes: list[tuple[int, Note]] = field(default_factory=list)
    unreadable_notes: int = 0
    gaps: list[str] = field(default_factory=list)
    cuts: list[tuple[int, str]] = field(default_factory=list)
    empty_starts_ms: list[int] = field(default_factory=list)

    def notes_of[NoteT: Note](self, kind: type[NoteT]) -> list[tuple[int, NoteT]]:
        """Return the notes of one type, with their times."""
        return [(ms, note) for ms, note in self.notes if isinstance(note, kind)]

    def link_end_ms(self, peer: int, ms: int) -> int:
        """Return when the link to `peer` that was up at `ms` closed; `ms` if there was none."""
        periods = self.links.get(peer, [])
        index = bisect_right(periods, (ms, TIME_MS_MAX))
        return max(periods[index - 1][1], ms) if index else ms

    def last_frame_ms(self, peer: int, ms: int) -> int:
        """Return when the last frame from `peer` arrived before `ms`, or 0 if none did."""
        times = self.frames_ms.get(peer, [])
        index = bisect_left(times, ms)
        return times[index - 1] if index else 0

    def has_frames_from(self, peer: int, start_ms: int, end_ms: int) -> bool:
        """Return True if any frame arrived from `peer` in the period."""
        times = self.frames_ms.get(peer, [])
        return bisect_left(times, start_ms) < bisect_right(times, end_ms)

    @cached_property
    def signed_ms(self) -> list[int]:
        """The times at which the node signed votes, in order.

        The list is cached, so use it only after the whole recording has been read.
        """
        return sorted(stamp.ms for stamp in self.signed.values())

    def has_voted(self, start_ms: int, end_ms: int) -> bool:
        """Return True if the node signed a vote in the period."""
        return bisect_left(self.signed_ms, start_ms) < bisect_right(self.signed_ms, end_ms)

    def blocked_ms(self, start_ms: int, end_ms: int) -> int:
        """Return for how much of the period the node waited for slow writes."""
        return overlap_ms((start_ms, end_ms), self.slow_syncs)

    def longest_write_ms(self, start_ms: int, end_ms: int) -> int:
        """Return the duration of the longest slow write that overlaps the period, or 0."""
        first = bisect_right(self.slow_syncs, start_ms, key=lambda write: write[1])
        writes = self.slow_syncs[first : bisect_left(self.slow_syncs, (end_ms, 0))]
        return max((end - start for start, end in writes), default=0)


def read_traffic(source: Recording, since_ms: int = 0, until_ms: int = TIME_MS_MAX) -> Traffic:
    """Return the traffic in a recording for a range of times on the common timeline."""
    reader = _TrafficReader()
    for run in source.runs(since_ms, until_ms):
        clock, is_empty = SteadyClock(), False
        for entry in run.read(until_ms):
            if isinstance(entry, Input):
                ms = run.clock.correct(clock.read(entry.mono_ms, entry.wall_ms))
                if ms >= since_ms or _changes_connections(entry):
                    reader.add(entry, ms)
                if is_empty and entry.kind == InputKind.START:
                    reader.traffic.empty_starts_ms.append(ms)
            elif isinstance(entry, LayoutGap):
                reader.traffic.gaps.append(entry.text)
            elif not (isinstance(entry, RunStart) and entry.same_process):
                is_empty = isinstance(entry, RunStart) and not entry.recovered
                reader.close_links()
    reader.close_links()
    return reader.traffic


def _changes_connections(entry: Input) -> bool:
    if entry.kind == InputKind.NOTE:
        return isinstance(decode_note(entry.arguments[0][1]), PhonesChanged | Suspended)
    return entry.kind in _LINK_KINDS


class _TrafficReader:
    """Builds a `Traffic` from inputs. Malformed frames are skipped."""

    def __init__(self) -> None:
        self.traffic = Traffic()
        self._now = Stamp(0, 0)
        self._clock_start_ms = self._mono_offset_ms = 0
        self._linked_ms: dict[int, int] = {}
        self._action_ms: dict[bytes, int] = {}  # By signature; dropped when it is in a block.
        self._last_blocks: list[ReceivedBlock] = []  # The last two, oldest first.

    def add(self, entry: Input, ms: int) -> None:
        """Add the next input, whose time on the common timeline is `ms`."""
        if not is_late_note(entry.kind, entry.arguments):
            self._advance(entry.mono_ms, ms)
        for value, frame in entry.arguments:
            if entry.kind == InputKind.RECEIVE:
                self.traffic.frames_ms[value].append(self._now.ms)
                with _SKIP_MALFORMED:
                    self._on_frame(value, frame)
            elif entry.kind == InputKind.PEER_UP:
                self._close_link(value)  # A new link can replace one that was still open.
                self._linked_ms[value] = self._now.ms
            elif entry.kind == InputKind.PEER_DOWN:
                self._close_link(value)
            elif entry.kind == InputKind.SLOW_SYNC:
                self._on_slow_sync(value)
            elif entry.kind == InputKind.NOTE:
                self._on_note(ms, decode_note(frame))
        if entry.kind == InputKind.CUT:
            self.traffic.cuts.append((ms, entry.error))
        for signed in signed_messages(entry):
            with _SKIP_MALFORMED:
                self._on_signed(signed)

    def close_links(self) -> None:
        for peer in [*self._linked_ms]:
            self._close_link(peer)

    def _close_link(self, peer: int) -> None:
        if peer in self._linked_ms:
            self.traffic.links[peer].append((self._linked_ms.pop(peer), self._now.ms))

    def _advance(self, mono_ms: int, ms: int) -> None:
        """Set the current time (a `Stamp`) to that of the next recorded input.

        `mono_ms` is the input's time on the node's monotonic clock, and `ms` is its time on the
        common timeline of all nodes' recordings. The stamp's time is `mono_ms` plus an offset. The
        offset is recomputed from `ms` when the stamp has drifted too far from `ms`, and also every
        `CLOCK_PERIOD_MS`. `Stamp.clock` counts these recomputations.
        """
        clock = self._now.clock
        if (
            abs(mono_ms + self._mono_offset_ms - ms) > CLOCK_STEP_MS_MAX
            or ms - self._clock_start_ms > CLOCK_PERIOD_MS
        ):
            clock, self._clock_start_ms, self._mono_offset_ms = clock + 1, ms, ms - mono_ms
        if (now := (mono_ms + self._mono_offset_ms, clock)) != self._now:
            self._now = Stamp(*now)  # Many inputs share a millisecond, and so one stamp in memory.

    def _on_note(self, wall_ms: int, note: Note | None) -> None:
        if note is None:
            self.traffic.unreadable_notes += 1
        else:
            self.traffic.notes.append((wall_ms, note))

    def _on_slow_sync(self, duration_ms: int) -> None:
        syncs = self.traffic.slow_syncs
        # All writes of one step are dated at the start of that step.
        start_ms = max(self._now.ms, syncs[-1][1]) if syncs else self._now.ms
        syncs.append((start_ms, min(start_ms + duration_ms, TIME_MS_MAX)))

    def _on_signed(self, signed: Signed) -> None:
        if signed.domain == Domain.VOTE:
            vote = parse_vote(signed.payload)
            self.traffic.signed[signed.signature] = self._now
            self.traffic.views[vote.epoch, vote.view].own_votes[vote.kind] = self._now.ms
        elif signed.domain == Domain.ACTION:
            self._action_ms[signed.signature] = self._now.ms

    def _on_frame(self, peer: int, frame: bytes) -> None:
        frame_type = frame[0] if frame else 0
        if frame_type == _VOTE:
            self._on_vote(peer, frame[1:])
        elif actions := gossiped_actions(frame):
            for envelope in actions:
                self._action_ms.setdefault(envelope[-SIGNATURE_BYTES:], self._now.ms)
        elif frame_type in _BLOCK_TYPES:
            _, proposal = parse_frame(frame)
            assert isinstance(proposal, Proposal | Draft), "the frame type was checked"
            self._on_proposal(peer, proposal)

    def _on_vote(self, peer: int, data: bytes) -> None:
        envelope = parse_envelope(data)
        vote = parse_vote(envelope.payload)
        self.traffic.received[peer].setdefault(envelope.signature, self._now)
        self.traffic.views[vote.epoch, vote.view].votes.setdefault(peer, self._now.ms)

    def _on_proposal(self, peer: int, proposal: Proposal | Draft) -> None:
        header = decode_as(proposal.header, Header)
        blocks = self.traffic.views[header.epoch, header.view].blocks
        if peer not in blocks:
            blocks[peer] = self._read_block(header.height, proposal.body)
        if isinstance(proposal, Proposal):
            self.traffic.received[peer].setdefault(proposal.vote[-SIGNATURE_BYTES:], self._now)
        headers = blocks[peer].headers
        headers[proposal.header] = isinstance(proposal, Proposal) or headers.get(
            proposal.header, False
        )

    def _read_block(self, height: int, encoded_body: bytes) -> ReceivedBlock:
        """Return the `ReceivedBlock` for a new proposal, and note what the previous block left out.

        An action in the new block counts as left out if it reached this node between the two
        preceding proposals, and the previous block had no action by the same author. The action's
        arrival time is then stored in the previous block's `omitted_ms`.
        """
        body = decode_as(encoded_body, Body)
        authors, waiting_ms = set(), []
        for envelope in body.actions:
            with _SKIP_MALFORMED:
                action = parse_envelope(envelope)
                authors.add(action.kid)
                if (ms := self._action_ms.pop(action.signature, None)) is not None:
                    waiting_ms.append(ms)
                    self._mark_omission(action.kid, ms, height)
        block = ReceivedBlock(
            self._now.ms,
            height,
            len(encoded_body),
            frozenset(authors),
            not body.actions and not body.system,
            min(waiting_ms, default=None),
        )
        self._last_blocks = [*self._last_blocks[-1:], block]
        return block

    def _mark_omission(self, author: bytes, action_ms: int, height: int) -> None:
        # If two leaders in a row left the action out, its author was probably rate limited. And a
        # late block of an earlier view can hold actions that were final before the last block.
        match self._last_blocks:
            case [earlier, last] if earlier.ms < action_ms <= last.ms and height > last.height:
                if author not in last.authors and last.omitted_ms is None:
                    last.omitted_ms = action_ms
            case _:
                pass
