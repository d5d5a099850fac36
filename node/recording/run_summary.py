"""What a node went through in a run: when it stood still and why, and whom its rounds waited for.

Everything is read off the replica as it is at each moment, while the node runs or when its recording is played
again. A table that waits for players is at rest; one that has work and makes no block for a while is not, and
`node/views/diagnosis.py` says why.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TypeAlias, TypeVar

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
from node.recording.entries import Kind
from node.replica.effects import Played, Rebased, ReplicaEffect
from node.replica.names import validate_name
from node.replica.replica import Replica
from node.views.diagnosis import Cause, clock_text, explain

STALL_MS = 5_000
"""So long without a block, though there is work, is what people call hanging."""
SLOW_MS = 1_000
"""A round that takes so long is noticed."""
LOOK_MS = 1_000
"""How often a stall is looked at: its reason may change."""
STILL_MS = 2_000
"""By how much more the time of the day has to move than the node ran."""
EVENINGS_APART_MS = 4 * 3_600_000
"""After so long without any message another evening begins."""
STOPPED = "stopped"
"""How a run ends in good order."""
TRIP_MS_MIN = 300
"""A voter that answers so late is slow, if others answer much faster."""
MUCH = 3
"""By so many times."""
LATE_STEP_MS = 100
"""How exactly it is kept how late somebody was."""

TIME_MS_MAX = 253_402_300_800_000
"""The year 10,000, which no calendar here reaches."""
ROUND_BYTES_MAX = 4 << 20
"""Of what came in a round: a peer may say a lot while a table stands still."""

_RECEIVE, _END = int(Kind.RECEIVE), int(Kind.END)
_LINKS = frozenset(map(int, (Kind.START, Kind.PEER_UP, Kind.PEER_DOWN)))
_TOLD = frozenset({Committed, Played, PeerFault, Halt, Rebased})
_NEVER_MS = 1 << 63
_Told = TypeVar("_Told")
_Heard: TypeAlias = tuple[int, Sequence[tuple[int, bytes]]]
"""When frames came, and those."""


class Stall(msgspec.Struct, array_like=True):
    """A time without a block, though there was work; by the clock of the day."""

    since_ms: int
    until_ms: int | None = None
    reasons: Counter[tuple[str, bool]] = msgspec.field(default_factory=Counter)
    """Why, for a person, and whether members are named; each as often as that was so."""


class NodeRun(msgspec.Struct, array_like=True):
    """From a start to an end; `end` says why it ended, None if the node was killed or still runs."""

    since_ms: int
    until_ms: int
    end: str | None = None


class NodeReport(msgspec.Struct, array_like=True):
    """What a node says of its evening. Members are slots, times of the day milliseconds."""

    me: int | None = None
    names: tuple[str, ...] = ()
    voters: tuple[int, ...] = ()
    needed: int = 0
    runs: list[NodeRun] = []
    stalls: list[Stall] = []
    away: dict[int, list[tuple[int, int | None]]] = {}
    """When there was no link to a member that had had one."""
    linked_ms: dict[int, int] = {}
    """When a member was linked first."""
    still: list[tuple[int, int]] = []
    """When this computer slept or its clock was set, and by how much."""
    clock: str = ""
    rolls: int = 0
    height: int = 0
    slow: Counter[int] = msgspec.field(default_factory=Counter)
    """Rounds of more than a second, by whom they waited for."""
    slow_rounds: int = 0
    late_ms: dict[int, Counter[int]] = {}
    """After how long voters answered that were much slower than others: at how many blocks."""
    faults: Counter[tuple[int, str]] = msgspec.field(default_factory=Counter)
    halted: str = ""
    gaps: list[str] = []
    """What could not be read or played again."""

    def go_on(self, later: "NodeReport", *, same_process: bool) -> None:
        """Add what the same node went through in its next run."""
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
        for peer, gone in self.away.items():
            if gone and gone[-1][1] is None and peer in later.linked_ms:
                gone[-1] = gone[-1][0], later.linked_ms[peer]
        for peer, gone in later.away.items():
            self.away.setdefault(peer, []).extend(gone)
        self.linked_ms = {**later.linked_ms, **self.linked_ms}
        self.stalls += later.stalls
        self.still += later.still
        self.rolls += later.rolls
        self.height = max(self.height, later.height)
        self.slow += later.slow
        self.slow_rounds += later.slow_rounds
        for slot, late_ms in later.late_ms.items():
            self.late_ms[slot] = self.late_ms.get(slot, Counter()) + late_ms
        self.faults += later.faults
        self.gaps += later.gaps
        self.clock, self.halted = later.clock or self.clock, later.halted or self.halted
        if later.names:
            self.me, self.names = later.me, later.names
            self.voters, self.needed = later.voters, later.needed


class RunReport(msgspec.Struct, array_like=True):
    """What a run says of one evening, from its first to its last input by both clocks."""

    account: NodeReport
    goes_on: bool
    """Whether what was before is of the same process."""
    first: tuple[int, int]
    last: tuple[int, int]


def decode_account(data: bytes, kind: type[_Told]) -> _Told:
    """Return accounts that msgpack encoded; raises `msgspec.DecodeError`."""
    return msgspec.msgpack.decode(data, type=kind, dec_hook=lambda _, value: Counter(value))


def is_sound(account: NodeReport) -> bool:
    """Say whether an account can be told: it has names, slots and times that there may be."""
    slots = {
        *account.voters, *account.away, *account.linked_ms, *account.slow, *account.late_ms,
        *(slot for slot, _ in account.faults),
    }  # fmt: skip
    spans = [
        *((run.since_ms, run.until_ms) for run in account.runs),
        *((stall.since_ms, stall.until_ms) for stall in account.stalls),
        *account.still,
        *(span for gone in account.away.values() for span in gone),
    ]
    return (
        all(validate_name("nickname", name) is None for name in account.names)
        and all(0 <= slot < len(account.names) for slot in slots)
        and all(abs(ms or 0) < TIME_MS_MAX for span in spans for ms in span)
    )


class Observer:
    """Goes along with one run of a node, and writes an account of each evening."""

    def __init__(self, replica: Replica, *, goes_on: bool) -> None:
        """Begin before the first input; a run that `goes_on` is of the same process as the one before."""
        self.account = NodeReport()
        self.look_ms = _NEVER_MS
        """When to look next why nothing moves, before an input is taken."""
        self._replica = replica
        self._goes_on = goes_on
        self._linked: dict[int, None] = {}
        self._past: list[RunReport] = []
        self._first: tuple[int, int] | None = None
        self._last = (0, 0)  # both clocks at the last input
        self._voters: tuple[int, ...] = ()
        self._are_few = True  # too few of them are linked
        self._moved_ms: int | None = None  # since when there is work and no block
        self._has_slept = False  # since the last block
        self._stall: Stall | None = None
        # What came of late, block by block: only a slow round asks for it.
        self._round: list[_Heard] = []
        self._round_bytes = 0
        self._round_before: list[_Heard] = []

    def forget(self) -> None:
        """Let the account begin now, in a run that may have begun before."""
        self.account, self._first = NodeReport(), None
        self._stall = None

    def look(self, now_ms: int) -> None:
        """See why nothing moves, at `look_ms` or later."""
        assert self._moved_ms is not None, "there is work"
        self.look_ms = now_ms + LOOK_MS
        self._round.clear()  # it is no slow round any more
        replica, (mono_ms, wall_ms) = self._replica, self._last
        why = explain(
            replica.situation(lambda slot: slot in self._linked or slot == replica.player)
        )
        if why.cause is Cause.PLAYERS:
            return
        if self._stall is None:
            self._stall = Stall(wall_ms - (mono_ms - self._moved_ms))
            self.account.stalls.append(self._stall)
        self._stall.reasons[why.player, bool(why.slots)] += 1

    def take(  # noqa: PLR0917  (an input as it is recorded, and what came of it)
        self,
        kind: int,
        mono_ms: int,
        wall_ms: int,
        given: Sequence[tuple[int, bytes]],
        effects: Sequence[ReplicaEffect],
        error: str = "",
    ) -> None:
        """Take an input, behind which the replica stands; a node that runs has little time for it."""
        last_mono_ms, last_wall_ms = self._last
        later_ms = wall_ms - last_wall_ms
        jump_ms = later_ms - mono_ms + last_mono_ms
        if later_ms > EVENINGS_APART_MS or not -STILL_MS < jump_ms < STILL_MS or not self._first:
            self._see_clocks(mono_ms, wall_ms, jump_ms)
        self._last = mono_ms, wall_ms
        if kind == _RECEIVE:
            self._round.append((mono_ms, given))
            for _, frame in given:
                self._round_bytes += len(frame)
            if self._round_bytes > ROUND_BYTES_MAX:  # then nobody is named for it
                self._round, self._round_bytes = [], 0
        elif kind in _LINKS:
            self._link(kind, given, wall_ms)
        if kind == _END or error:
            self.account.runs[-1].end = self.account.runs[-1].end or error or STOPPED
        for effect in effects:
            if type(effect) in _TOLD:
                self._note(effect, mono_ms, wall_ms)
        if self._are_few or self._replica.engine.awake or self._replica.final.closed:
            if self._moved_ms is None:
                self._moved_ms, self.look_ms = mono_ms, mono_ms + STALL_MS
        else:
            self._moved_ms, self.look_ms = None, _NEVER_MS
            self._round.clear()
            self._end_stall(wall_ms)

    def _see_clocks(self, mono_ms: int, wall_ms: int, jump_ms: int) -> None:
        """Begin an evening, or note that the time of the day moved otherwise than the node ran."""
        last_wall_ms = self._last[1]
        if self._first is not None and wall_ms > last_wall_ms + EVENINGS_APART_MS:
            self._past, self._goes_on = self.end(), True
            self.forget()
        if self._first is None:
            self._first = mono_ms, wall_ms
            self.account.runs.append(NodeRun(wall_ms, wall_ms))
        else:
            # A table may have been quiet for long before, while who wakes up hears news at once.
            began_ms = max(last_wall_ms, wall_ms - jump_ms - STILL_MS)
            self.account.still.append((began_ms, jump_ms))
            self._has_slept = True

    def _link(self, kind: int, given: Sequence[tuple[int, bytes]], wall_ms: int) -> None:
        if kind != Kind.START:
            ((peer, _),) = given
            gone = self.account.away.setdefault(peer, [])
            if kind == Kind.PEER_UP:
                self._linked[peer] = None
                self.account.linked_ms.setdefault(peer, wall_ms)
                if gone and gone[-1][1] is None:
                    gone[-1] = (gone[-1][0], wall_ms)
            elif peer in self._linked:
                del self._linked[peer]
                gone.append((wall_ms, None))
        self._count_linked()

    def _count_linked(self) -> None:
        replica = self._replica
        self._voters = replica.final.membership.voters
        linked = sum(slot in self._linked or slot == replica.player for slot in self._voters)
        self._are_few = linked < replica.validators.q

    def _note(self, effect: ReplicaEffect, mono_ms: int, wall_ms: int) -> None:
        account = self.account
        match effect:
            case Committed():
                self._finish(effect, mono_ms)
                self._end_stall(wall_ms)
            case Played():
                account.rolls += len(effect.result.rolls)
            case PeerFault(peer, fault):
                account.faults[peer, fault] += 1
            case Halt(reason):
                account.halted = reason
            case Rebased():
                self._count_linked()
            case _:
                pass

    def _end_stall(self, wall_ms: int) -> None:
        if self._stall is not None:
            self._stall.until_ms = wall_ms
            self._stall = None

    def _finish(self, block: Committed, now_ms: int) -> None:
        """Take a block that is final: how long it took, and whom it waited for."""
        account, replica = self.account, self._replica
        voters = replica.final.membership.voters
        # A round that this node slept through was slow by nobody else.
        began_ms = now_ms if self._moved_ms is None or self._has_slept else self._moved_ms
        self._has_slept = False
        if SLOW_MS <= now_ms - began_ms < STALL_MS:
            account.slow_rounds += 1
            heard = (*self._round_before, *self._round)
            who = _waited_for(heard, block.header.view, began_ms, now_ms, replica)
            if who is not None:
                account.slow[voters[who]] += 1
        self._round_before, self._round, self._round_bytes = self._round, [], 0
        timing = replica.engine.timing
        account.clock = clock_text(timing.lead_ms or 0) or account.clock
        if timing.longest_trip_ms >= TRIP_MS_MIN:
            self._note_late(voters, timing.trips_ms())
        self._moved_ms, self.look_ms = now_ms, now_ms + STALL_MS
        if voters is not self._voters:
            self._count_linked()

    def _note_late(self, voters: Sequence[int], trips: Sequence[int | None]) -> None:
        known = sorted(trip_ms for trip_ms in trips if trip_ms is not None)
        usual_ms = known[(len(known) - 1) // 2] if known else 0
        for slot, trip_ms in zip(voters, trips, strict=False):  # a seal may change the voters
            if trip_ms is not None and trip_ms >= max(TRIP_MS_MIN, MUCH * usual_ms):
                late_ms = self.account.late_ms.setdefault(slot, Counter())
                late_ms[(trip_ms + LATE_STEP_MS // 2) // LATE_STEP_MS * LATE_STEP_MS] += 1

    def end(self) -> list[RunReport]:
        """Return the accounts as they are by now, with who is who."""
        if self._first is None:
            return self._past
        account, replica = self.account, self._replica
        membership = replica.final.membership
        account.me, account.height = replica.player, replica.final.height
        account.names = tuple(member.nickname for member in membership.members)
        account.voters, account.needed = membership.voters, replica.validators.q
        account.runs[-1].until_ms = self._last[1]
        return [*self._past, RunReport(account, self._goes_on, self._first, self._last)]


def _waited_for(
    heard: Iterable[_Heard], view: int, began_ms: int, done_ms: int, replica: Replica
) -> ValidatorIndex | None:
    """Return the validator behind most of the time of a round, None if it was nobody alone.

    The node here has no part in it: it does what it has to as soon as it hears of it.
    """
    validators, others = replica.validators, replica.validators.q - 1
    blocks_ms, votes = [done_ms], defaultdict[int, dict[ValidatorIndex, int]](dict)
    for now_ms, frames in heard:
        for _, frame in frames:
            with suppress(DecodeError):  # a peer may say anything
                header, vote = _header_and_vote(frame)
                if header and decode_as(header, Header).view == view:
                    blocks_ms.append(now_ms)
                if vote and (who := validators.index_of_kid.get(vote.kid)) is not None:
                    said = parse_vote(vote.payload)
                    if said.view == view:
                        votes[said.kind].setdefault(who, now_ms)
    leader = validators.leader(view)
    steps = [] if leader == replica.engine.me else [(min(blocks_ms), leader)]
    for kind in (VoteKind.NOTARIZE, VoteKind.FINALIZE):
        cast = sorted((ms, who) for who, ms in votes[kind].items())
        steps += cast[others - 1 : others] if others else []
    before_ms, waits = began_ms, [(0, leader)]
    for ms, who in steps:
        waits.append((ms - before_ms, who))
        before_ms = max(ms, before_ms)
    longest_ms, who = max(waits)
    return who if 2 * longest_ms >= done_ms - began_ms else None


def _header_and_vote(frame: bytes) -> tuple[bytes, Envelope | None]:
    """Return those that a frame has of them; raises `DecodeError`."""
    match parse_frame(frame):
        case _, Proposal(header, _, vote):
            return header, parse_envelope(vote)
        case _, Draft(header):
            return header, None
        case FrameType.VOTE, Envelope() as vote:
            return b"", vote
        case _:
            return b"", None
