"""Summarize one run of a node: its stalls and their causes, and who delayed slow rounds.

`RunObserver` inspects the replica after each input, either in the running node or during a replay.
A table that is waiting for players is idle. A table that has pending work but finalizes no block
for a while is stalled, and `node/views/diagnosis.py` gives the reason.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, TypeAlias

import msgspec

from consensus.crypto.signing import Envelope, parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Committed, Halt, PeerFault
from consensus.protocol.messages import (
    Draft,
    FrameType,
    Header,
    Proposal,
    VoteKind,
    parse_frame,
    parse_vote,
)
from consensus.protocol.validators import ValidatorIndex
from node.recording.clock_log import CLOCK_JUMP_MS_MIN, ClockLog, ClockPeriod, OffsetMs
from node.recording.entries import InputKind, WallMs, is_late_note
from node.recording.notes import Suspended, decode_note
from node.recording.player_waits import PlayerWait, WaitObserver
from node.replica.effects import BlockExecuted, ReplicaEffect, StateSyncCompleted
from node.replica.names import validate_name
from node.replica.replica import Replica
from node.views.diagnosis import Cause, explain

STALL_MS = 5_000
"""Pending work without a final block for this long counts as a stall."""
SLOW_ROUND_MS = 1_000
"""A consensus round that takes at least this long is noticeable and counts as slow."""
STALL_SAMPLE_MS = 1_000
"""Interval at which the cause of a stall is sampled, because it may change."""
FREEZE_MS_MIN = 1_000
"""A timer that fires this late shows that the process did not run."""
BACKLOG_MS_MIN = 10_000
"""The shortest time without input that can show that this process was paused.

The process counts as paused if such a period ends with a burst of frames from several peers. After
a shorter period, the cause could also be a network outage. An outage this long would have closed
the links.
"""
SKIPPED_MS_MIN = 200
"""Smallest gain of the wall clock over the monotonic clock that counts as a pause of the process.

The gain is measured from one input to the next. It reveals a long pause, because the monotonic
clock does not count such pauses and the wall clock does.
"""
PLAY_SESSION_GAP_MS = 4 * 3_600_000
"""A pause of this length without any input starts a new play session."""
STOPPED = "stopped"
"""Value of `NodeRun.end` after a clean shutdown."""
LOST = "lost"
"""Value of `NodeRun.end` if the rest of the run was not written, or cannot be replayed."""
SLOW_ROUND_TRIP_MS = 300
"""A validator is slow if its round-trip time is at least this and far above the median."""
SLOW_ROUND_TRIP_FACTOR = 3
"""A slow validator's round-trip time is at least this many times the median."""
ROUND_TRIP_RESOLUTION_MS = 100
"""Bucket width of the report's histogram of each slow validator's round-trip times."""

ROUND_BYTES_MAX = 4 << 20
"""Limit on the bytes of received frames that are kept while waiting for one block to be final.

The frames show which validator delayed the block. A limit is needed because a peer can send a lot
during a stall.
"""

_RECEIVE, _END, _NOTE = int(InputKind.RECEIVE), int(InputKind.END), int(InputKind.NOTE)
_STATUS = bytes((FrameType.STATUS,))
_LINK_KINDS = frozenset(map(int, (InputKind.START, InputKind.PEER_UP, InputKind.PEER_DOWN)))
_OBSERVED_EFFECTS = frozenset({Committed, BlockExecuted, PeerFault, Halt, StateSyncCompleted})
_NEVER_MS = 1 << 63
_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=1, lt=1 << 32)]
_Slot: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
if TYPE_CHECKING:
    type _Counts[Key] = Counter[Key]
else:
    # msgspec would decode a `Counter` before it checks the keys, and arrays of integers with equal
    # hashes take quadratic time. So it decodes a dictionary, which `__post_init__` converts.
    type _Counts[Key] = dict[Key, _Count]
_Arrival: TypeAlias = tuple[int, Sequence[tuple[int, bytes]]]
"""A monotonic arrival time in ms, and the (sender, frame) pairs received at that time."""


class Stall(msgspec.Struct, array_like=True):
    """A period with pending work but no final block, in wall-clock milliseconds."""

    since_ms: WallMs
    until_ms: WallMs | None = None
    reasons: _Counts[tuple[str, bool]] = msgspec.field(default_factory=Counter)
    """How often each explanation of the stall was sampled while the stall lasted.

    Each key is a pair: the explanation as players see it, and a flag that is True if the
    explanation names members that the table is waiting for.
    """

    def __post_init__(self) -> None:
        """Convert the decoded counts."""
        self.reasons = Counter(self.reasons)


class NodeRun(msgspec.Struct, array_like=True):
    """One period in which a node was running, in wall-clock milliseconds.

    `end` is the reason why it ended, or None if the recording has none.
    """

    since_ms: WallMs
    until_ms: WallMs
    end: str | None = None


class ClockLead(msgspec.Struct, array_like=True, frozen=True):
    """A period in which a member's clock was `lead_ms` ± `error_ms` ahead of the common time.

    The common time is the median of the validators' clocks.
    """

    slot: _Slot
    since_ms: WallMs
    until_ms: WallMs
    lead_ms: OffsetMs
    error_ms: OffsetMs = 0


class NodeReport(msgspec.Struct, array_like=True):
    """Summary of what one node observed during a play session.

    Members are identified by slot. Every point in time must have the type `WallMs`, so that
    `node/analysis/clocks.py` converts it from this node's clock to the common timeline.
    """

    me: _Slot | None = None
    names: tuple[str, ...] = ()
    validators: tuple[int, ...] = ()
    quorum: int = 0
    runs: list[NodeRun] = []
    stalls: list[Stall] = []
    freezes: list[tuple[WallMs, WallMs]] = []
    """The start and end of each period in which the process did not run.

    This includes pauses that are too short to be listed in `clock_jumps`.
    """
    clock_jumps: list[tuple[WallMs, OffsetMs]] = []
    """(time, jump in ms) for each time that this computer slept.

    Setting the clock forward also adds an entry, which `RunClock.correct_report` later removes.
    """
    clock_leads: list[ClockLead] = []
    """How far this node's clock and its peers' clocks were ahead of the validators' median clock.

    The list is empty until `RunClock.correct_report` has converted the report's times.
    """
    rolls: int = 0
    height: int = 0
    slow_rounds_by_slot: _Counts[int] = msgspec.field(default_factory=Counter)
    """The number of slow consensus rounds that each member delayed, by slot.

    A round is slow if it takes at least `SLOW_ROUND_MS`, but less than `STALL_MS`.
    """
    slow_rounds: int = 0
    late_ms: dict[int, _Counts[int]] = {}
    """A histogram of each slow validator's round-trip time, by slot.

    It maps a rounded round-trip time in ms to the number of blocks at which that was measured.
    """
    faults: _Counts[tuple[int, str]] = msgspec.field(default_factory=Counter)
    halt_reason: str = ""
    gaps: list[str] = []
    """Descriptions of the parts of the recording that could not be read or replayed."""
    leaders: dict[int, tuple[int, ...]] = {}
    """For each epoch, the slots of the leaders of views 0, 1 and so on. The order then repeats."""
    waits: list[PlayerWait] = []
    """The longest periods in which a roll waited for a player."""

    def __post_init__(self) -> None:
        """Convert the decoded counts."""
        self.slow_rounds_by_slot = Counter(self.slow_rounds_by_slot)
        self.late_ms = {slot: Counter(counts) for slot, counts in self.late_ms.items()}
        self.faults = Counter(self.faults)

    def extend(self, later: NodeReport, *, same_process: bool) -> None:
        """Merge the report of the same node's next run into this report.

        `same_process` is True if the node did not restart in between. The two runs then count as
        one.
        """
        until_ms = self.runs[-1].until_ms if self.runs else 0
        if same_process and self.runs and later.runs:
            run, *rest = later.runs
            self.runs[-1].until_ms, self.runs[-1].end = run.until_ms, run.end or self.runs[-1].end
            until_ms = run.since_ms
            self.runs += rest
        else:
            self.runs += later.runs
        if self.stalls and self.stalls[-1].until_ms is None and later.runs:
            self.stalls[-1].until_ms = until_ms
        self.freezes += later.freezes
        self.stalls += later.stalls
        self.waits += later.waits
        self.clock_jumps += later.clock_jumps
        self.clock_leads += later.clock_leads
        self.rolls += later.rolls
        self.height = max(self.height, later.height)
        self.slow_rounds_by_slot += later.slow_rounds_by_slot
        self.slow_rounds += later.slow_rounds
        for slot, late_ms in later.late_ms.items():
            self.late_ms[slot] = self.late_ms.get(slot, Counter()) + late_ms
        self.faults += later.faults
        self.gaps += later.gaps
        self.leaders = {**self.leaders, **later.leaders}
        self.halt_reason = later.halt_reason or self.halt_reason
        if later.names:
            self.me, self.names = later.me, later.names
            self.validators, self.quorum = later.validators, later.quorum


class RunReport(msgspec.Struct, array_like=True):
    """Report for the part of one run that falls within one play session.

    `first` and `last` are the (monotonic, wall-clock) times of its first and last input, in ms.
    """

    report: NodeReport
    same_process: bool
    """True if the node did not restart between the previous report and this one."""
    first: tuple[int, WallMs]
    last: tuple[int, WallMs]
    clock: list[ClockPeriod] = []
    """The clock measurements of the whole run, if this is its last report. Otherwise empty."""


def is_valid_report(report: NodeReport) -> bool:
    """Return True if a report is well-formed, so that it is safe to analyze.

    It must cover at least one run of the node, and no leader order may be empty. All nicknames must
    be valid, and every member slot that it uses must have a nickname.
    """
    if not report.runs or not all(report.leaders.values()):
        return False
    slots = {
        *report.validators, *report.slow_rounds_by_slot,
        *report.late_ms, *(slot for slot, _ in report.faults),
        *(slot for order in report.leaders.values() for slot in order),
        *(wait.slot for wait in report.waits),
    }  # fmt: skip
    return all(validate_name("nickname", name) is None for name in report.names) and all(
        0 <= slot < len(report.names) for slot in slots
    )


class RunObserver:
    """Watches a replica during one run of a node, and builds a report for each play session.

    A new play session starts after `PLAY_SESSION_GAP_MS` without any input.
    """

    def __init__(self, replica: Replica, *, same_process: bool) -> None:
        """Start an empty summary of one run of `replica`.

        `same_process` is True if the node did not restart between the previous run and this one.
        """
        self.report = NodeReport()
        self.next_sample_ms = _NEVER_MS
        """Monotonic time from which the caller should call `sample_stall` before an input."""
        self._replica = replica
        self._waits = WaitObserver(self.report.waits)
        self._clock = ClockLog()
        self._same_process = same_process
        self._linked: set[int] = set()
        self._earlier_reports: list[RunReport] = []
        self._first: tuple[int, int] | None = None
        self._last = (0, 0)  # Monotonic and wall-clock time of the last input.
        self._deadline_ms: int | None = None  # The replica's next timer after the last input.
        self._validators: tuple[int, ...] = ()
        self._lacks_quorum = True  # Fewer than a quorum of validators are connected.
        self.waiting_since_ms: int | None = None
        """The monotonic time since which pending work has waited for a block, or None if idle."""
        self._has_slept = False  # True if the clock jumped since the last block.
        self._is_suspended = False  # Timers are then overdue although the process runs.
        self._stall: Stall | None = None
        # Frames received for the current and the previous block. They are parsed only if the round
        # turns out to be slow.
        self._round_frames: list[_Arrival] = []
        self._round_bytes = 0
        self._previous_round_frames: list[_Arrival] = []

    def reset(self) -> None:
        """Discard the current report and start a new one, possibly in the middle of a run."""
        self.report, self._first = NodeReport(), None
        self._stall, self._waits = None, WaitObserver(self.report.waits)

    def sample_stall(self, now_ms: int) -> None:
        """Record why the table is making no progress. Call this at or after `next_sample_ms`."""
        assert self.waiting_since_ms is not None, "stalls are sampled only while work is pending"
        self.next_sample_ms = now_ms + STALL_SAMPLE_MS
        self._round_frames.clear()  # This is now a stall rather than a slow round.
        replica, (mono_ms, wall_ms) = self._replica, self._last
        diagnosis = explain(
            replica.status(lambda slot: slot in self._linked or slot == replica.player)
        )
        if diagnosis.cause is Cause.PLAYERS:
            return
        if self._stall is None:
            self._stall = Stall(max(0, wall_ms - (mono_ms - self.waiting_since_ms)))
            self.report.stalls.append(self._stall)
        self._stall.reasons[diagnosis.player, bool(diagnosis.slots)] += 1

    def observe(  # noqa: PLR0917  (the fields of an input, and its effects)
        self,
        kind: int,
        mono_ms: int,
        wall_ms: int,
        arguments: Sequence[tuple[int, bytes]],
        effects: Sequence[ReplicaEffect],
        error: str = "",
    ) -> None:
        """Update the report with an input that the replica has just processed.

        A running node calls this for every input, so it must be fast.
        """
        if not mono_ms and is_late_note(kind, arguments):
            return
        wall_ms = self._clock.read(mono_ms, wall_ms)
        if self._first and (kind == InputKind.CUT or self.report.runs[-1].end == LOST):
            self._observe_cut(kind, mono_ms, wall_ms, error)
            return
        if self._clock.jump_ms or not self._first or wall_ms > self._last[1] + PLAY_SESSION_GAP_MS:
            self._on_clock_change(mono_ms, wall_ms, self._clock.jump_ms)
        elif mono_ms - self._last[0] >= FREEZE_MS_MIN:
            self._check_for_freeze(mono_ms, wall_ms, arguments if kind == _RECEIVE else ())
        self._last, self._deadline_ms = (mono_ms, wall_ms), self._replica.deadline_ms
        if kind == _RECEIVE:
            self._round_frames.append((mono_ms, arguments))
            for sender, frame in arguments:
                self._round_bytes += len(frame)
                if frame[:1] == _STATUS:
                    self._clock.on_status(sender, frame, wall_ms, self._validators)
            if self._round_bytes > ROUND_BYTES_MAX:  # No member will be blamed for this round.
                self._round_frames, self._round_bytes = [], 0
        elif kind in _LINK_KINDS:
            self._on_link_change(kind, arguments)
        elif kind == _NOTE and isinstance(note := decode_note(arguments[0][1]), Suspended):
            self._is_suspended = note.is_suspended
            self._waits = WaitObserver(self.report.waits)  # A suspended node sees no moves.
        if kind == _END or error:
            self.report.runs[-1].end = self.report.runs[-1].end or error or STOPPED
        for effect in effects:
            if type(effect) in _OBSERVED_EFFECTS:
                self._on_effect(effect, mono_ms, wall_ms)
        if not self._is_suspended:
            self._waits.observe(self._replica.final, wall_ms)
        if self._lacks_quorum or self._replica.coordinator.is_active or self._replica.final.closed:
            if self.waiting_since_ms is None:
                self.waiting_since_ms, self.next_sample_ms = mono_ms, mono_ms + STALL_MS
        else:
            self.waiting_since_ms, self.next_sample_ms = None, _NEVER_MS
            self._round_frames.clear()
            self._end_stall(wall_ms)

    def _observe_cut(self, kind: int, mono_ms: int, wall_ms: int, error: str) -> None:
        """Handle a failure of the recording, or the `END` after it. The time between is unknown."""
        runs = self.report.runs
        if kind == InputKind.CUT:
            runs[-1].until_ms, runs[-1].end = wall_ms, LOST
        else:
            runs.append(NodeRun(wall_ms, wall_ms, error or STOPPED))
        self._last, self.next_sample_ms = (mono_ms, wall_ms), _NEVER_MS
        self._end_stall(wall_ms)

    def _on_clock_change(self, mono_ms: int, wall_ms: int, jump_ms: int) -> None:
        """Handle a recorded change of the node's wall clock.

        After a gap of over `PLAY_SESSION_GAP_MS`, this starts a new report, because the players
        have come back to play another time. A shorter forward jump is noted in the current report.
        """
        last_wall_ms = self._last[1]
        self._clock.begin_period(wall_ms)
        if self._first is not None and wall_ms > last_wall_ms + PLAY_SESSION_GAP_MS:
            self._earlier_reports, self._same_process = self.reports(), True
            self._earlier_reports[-1].clock = []
            self.reset()
        if self._first is None:
            self._first = mono_ms, wall_ms
            self.report.runs.append(NodeRun(wall_ms, wall_ms))
        elif jump_ms > 0:
            # Date the jump from its end: the table may have been idle long before the sleep, but a
            # node that wakes up receives messages immediately.
            began_ms = max(last_wall_ms, wall_ms - jump_ms - CLOCK_JUMP_MS_MIN)
            self.report.clock_jumps.append((began_ms, jump_ms))
            self._has_slept = True

    def _check_for_freeze(
        self, mono_ms: int, wall_ms: int, frames: Sequence[tuple[int, bytes]]
    ) -> None:
        """Record a freeze if the process seems not to have run since its previous input.

        The signs are a wall clock that advanced more than the monotonic clock, an overdue timer, or
        frames from several peers that arrive at once after a long silence.
        """
        last_mono_ms, last_wall_ms = self._last
        skipped_ms = (wall_ms - last_wall_ms) - (mono_ms - last_mono_ms)
        deadline_ms = None if self._is_suspended else self._deadline_ms
        if skipped_ms >= SKIPPED_MS_MIN:
            since_ms = max(last_wall_ms, wall_ms - skipped_ms - CLOCK_JUMP_MS_MIN)
            self.report.freezes.append((since_ms, wall_ms))
        elif (deadline_ms is not None and mono_ms - deadline_ms >= FREEZE_MS_MIN) or (
            mono_ms - last_mono_ms >= BACKLOG_MS_MIN and len(dict(frames)) > 1
        ):
            self.report.freezes.append((last_wall_ms, wall_ms))

    def _on_link_change(self, kind: int, arguments: Sequence[tuple[int, bytes]]) -> None:
        if kind == InputKind.PEER_UP:
            self._linked.add(arguments[0][0])
        elif kind == InputKind.PEER_DOWN:
            self._linked.discard(arguments[0][0])
        self._update_quorum()

    def _update_quorum(self) -> None:
        replica = self._replica
        self._validators = replica.final.membership.validator_slots
        linked = sum(slot in self._linked or slot == replica.player for slot in self._validators)
        self._lacks_quorum = linked < replica.validators.q

    def _on_effect(self, effect: ReplicaEffect, mono_ms: int, wall_ms: int) -> None:
        report = self.report
        match effect:
            case Committed():
                self._clock.on_block(effect.header.time_ms, wall_ms)
                self._on_finalized(effect, mono_ms)
                self._end_stall(wall_ms)
            case BlockExecuted():
                report.rolls += len(effect.result.rolls)
            case PeerFault(peer, fault):
                report.faults[peer, fault] += 1
            case Halt(reason):
                report.halt_reason = reason
            case StateSyncCompleted():
                self._update_quorum()
            case _:
                pass

    def _end_stall(self, wall_ms: int) -> None:
        if self._stall is not None:
            self._stall.until_ms = wall_ms
            self._stall = None

    def _on_finalized(self, block: Committed, now_ms: int) -> None:
        """Record how long a finalized block took, and which validator delayed it."""
        report, replica = self.report, self._replica
        validators = replica.final.membership.validator_slots
        # Do not blame other members for a round during which this node slept.
        began_ms = (
            now_ms if self.waiting_since_ms is None or self._has_slept else self.waiting_since_ms
        )
        self._has_slept = False
        if SLOW_ROUND_MS <= now_ms - began_ms < STALL_MS:
            report.slow_rounds += 1
            arrivals = (*self._previous_round_frames, *self._round_frames)
            culprit = _find_slow_validator(arrivals, block.header.view, began_ms, now_ms, replica)
            if culprit is not None:
                report.slow_rounds_by_slot[validators[culprit]] += 1
        self._previous_round_frames = self._round_frames
        self._round_frames, self._round_bytes = [], 0
        if (epoch := replica.final.membership.epoch) not in report.leaders:
            leader = replica.validators.leader
            report.leaders[epoch] = tuple(
                validators[leader(view)] for view in range(len(validators))
            )
        timing = replica.coordinator.timing
        if timing.longest_round_trip_ms >= SLOW_ROUND_TRIP_MS:
            self._record_slow_validators(validators, timing.round_trips_ms())
        self.waiting_since_ms, self.next_sample_ms = now_ms, now_ms + STALL_MS
        if validators is not self._validators:
            self._update_quorum()

    def _record_slow_validators(
        self, validators: Sequence[int], trips: Sequence[int | None]
    ) -> None:
        measured_ms = sorted(trip_ms for trip_ms in trips if trip_ms is not None)
        median_ms = measured_ms[(len(measured_ms) - 1) // 2] if measured_ms else 0
        # A seal may change the validator set.
        for slot, trip_ms in zip(validators, trips, strict=False):
            if trip_ms is not None and trip_ms >= max(
                SLOW_ROUND_TRIP_MS, SLOW_ROUND_TRIP_FACTOR * median_ms
            ):
                steps = (trip_ms + ROUND_TRIP_RESOLUTION_MS // 2) // ROUND_TRIP_RESOLUTION_MS
                late_ms = self.report.late_ms.setdefault(slot, Counter())
                late_ms[steps * ROUND_TRIP_RESOLUTION_MS] += 1

    def reports(self) -> list[RunReport]:
        """Return the run's reports so far, updated with the current members and height."""
        if self._first is None:
            return self._earlier_reports
        report, replica = self.report, self._replica
        membership = replica.final.membership
        report.me, report.height = replica.player, replica.final.height
        report.names = tuple(member.nickname for member in membership.members)
        report.validators, report.quorum = membership.validator_slots, replica.validators.q
        report.runs[-1].until_ms = self._last[1]
        return [
            *self._earlier_reports,
            RunReport(report, self._same_process, self._first, self._last, self._clock.periods),
        ]


def _find_slow_validator(
    arrivals: Iterable[_Arrival], view: int, began_ms: int, done_ms: int, replica: Replica
) -> ValidatorIndex | None:
    """Return the validator that caused at least half of the wait for one block, or None.

    The local node is never blamed, because it reacts to each message as soon as it arrives.
    """
    validators, peer_votes_needed = replica.validators, replica.validators.q - 1
    blocks_ms, votes = [done_ms], defaultdict[int, dict[ValidatorIndex, int]](dict)
    for now_ms, frames in arrivals:
        for _, frame in frames:
            with suppress(DecodeError):  # A peer may send malformed frames.
                header, vote = _header_and_vote(frame)
                if header and decode_as(header, Header).view == view:
                    blocks_ms.append(now_ms)
                if vote and (validator := validators.index_of_kid.get(vote.kid)) is not None:
                    payload = parse_vote(vote.payload)
                    if payload.view == view:
                        votes[payload.kind].setdefault(validator, now_ms)
    leader = validators.leader(view)
    milestones = [] if leader == replica.coordinator.me else [(min(blocks_ms), leader)]
    for kind in (VoteKind.NOTARIZE, VoteKind.FINALIZE):
        vote_times = sorted((ms, validator) for validator, ms in votes[kind].items())
        milestones += (
            vote_times[peer_votes_needed - 1 : peer_votes_needed] if peer_votes_needed else []
        )
    previous_ms, waits = began_ms, [(0, leader)]
    for ms, validator in milestones:
        waits.append((ms - previous_ms, validator))
        previous_ms = max(ms, previous_ms)
    longest_ms, validator = max(waits)
    return validator if 2 * longest_ms >= done_ms - began_ms else None


def _header_and_vote(frame: bytes) -> tuple[bytes, Envelope | None]:
    """Extract the block header and the vote from a frame; b"" and None if they are absent.

    Raises:
        DecodeError: The frame is malformed.
    """
    match parse_frame(frame):
        case _, Proposal(header, _, vote):
            return header, parse_envelope(vote)
        case _, Draft(header):
            return header, None
        case FrameType.VOTE, Envelope() as vote:
            return b"", vote
        case _:
            return b"", None
