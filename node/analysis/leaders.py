"""Detect leaders that withhold, delay, corrupt or censor their blocks, or that equivocate.

A view also fails if an honest leader is offline, slow or behind. A leader is therefore accused only
if the other nodes show that its links were up and that it voted promptly in the neighboring views.
The leader's own recording is not needed, and can only count in its favor.
"""

import enum
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from consensus.protocol.messages import DRAFT_BYTES_MAX, VoteKind
from consensus.protocol.validators import faults_tolerated
from node.analysis.incidents import Incident, Kind, Table, account_for
from node.analysis.own_warnings import LoggedCause, logged_causes
from node.analysis.periods import split_where
from node.analysis.traffic import ReceivedBlock, Traffic, ViewId, ViewLog
from transport.link import IDLE_TIMEOUT_SECONDS, PING_SECONDS

PROMPT_MS = 250
"""A peer voted promptly if its vote arrived at most this long after the node's own vote.

A later vote also counts as prompt if the node's own slow disk accounts for the wait.
"""
LATE_BLOCK_MS = 100
"""The fixed part of the time by which a proposal may be overdue before it counts as late.

The other part is `LAG_FACTOR` times the leader's lag: how long after this node's own votes the
leader's votes arrived in the neighboring views.
"""
LAG_FACTOR = 3
"""A leader's proposal is not late if its delay is at most this multiple of its votes' delay.

A player's action must reach the leader, and the block with that action must come back. This round
trip takes about twice as long as the delivery of one vote.
"""
SILENT_MS = 1_000 * (IDLE_TIMEOUT_SECONDS + 2 * PING_SECONDS)
"""A leader counts as silent if its link stays up for this long without delivering a frame.

This is longer than a link's idle timeout. A link that stays up this long therefore shows that the
leader was running and that its pings arrived.
"""
FAILED_TURNS_MIN, RECENT_TURNS = 3, 5
"""A leader is accused only if it fails in three of five consecutive views that it leads.

One conclusive failure, an equivocation or an invalid block, is also enough.
"""
GOOD_TURNS_MAX = 4
"""An incident of a misbehaving leader ends once it has led this many views in a row correctly."""
EXCUSE_MS = 30_000
"""Margin around a known fault, such as clock skew, within which it excuses a leader's failures.

A fault can affect a node this long before and after the recordings show it. For example, a clock
that is corrected disturbs the node until it has measured its peers' clocks again.
"""
FAILED_VIEW_MS_MIN, FAILED_VIEW_MS_MAX = 1_000, 3_000
"""The shortest and longest delay that one failed consensus view is assumed to cause.

A known fault of the leader, such as a slow disk, excuses a failed view only if the fault is clock
skew or can delay a block by at least the minimum. When a node waits for a block, the part of the
wait that is blamed on a Byzantine leader is limited to the maximum.
"""
WITNESSES_MIN = 2
"""The number of nodes whose recordings must agree before a leader is reported as Byzantine.

One is not enough, because that recording may come from a dishonest node.
"""


class _Failure(enum.Enum):
    """What a leader did wrong in a view. The value describes it for a reader."""

    EQUIVOCATED = "signed two different blocks"
    SPLIT = "sent different blocks to different nodes"
    INVALID = "proposed an invalid block"
    SILENT = "sent nothing although its links were up"
    WITHHELD = "ignored pending actions or sent no block, although it voted promptly for others"
    DELAYED = "proposed late although it voted promptly for other blocks"
    CENSORED = "left out a pending action that the next leader included"


_CONCLUSIVE = frozenset({_Failure.EQUIVOCATED, _Failure.INVALID})
_TWINS = frozenset({_Failure.EQUIVOCATED, _Failure.SPLIT})
"""What two honest nodes do if they run copies of one data directory."""


class _Turn(NamedTuple):
    """A consensus view that one validator led, with what it did wrong there (`failure`), if any."""

    ms: int
    failure: _Failure | None
    witnesses: tuple[int, ...]


def find_byzantine_leaders(table: Table, faults: Sequence[Incident]) -> Iterator[Incident]:
    """Yield an incident for each period in which a validator broke the protocol while leading.

    `faults` holds the incidents already diagnosed with other causes. Some of them can make an
    honest leader fail: for example, a leader may propose nothing after its clock was set back.
    During such an incident, an affected leader is blamed only for equivocating or for an invalid
    block. A leader is not accused if what the nodes have logged explains each of its failures.
    """
    logged = [*logged_causes(table)]
    episodes = [
        (leader, failed)
        for leader, turns in _turns_by_leader(table, faults).items()
        for failed in _episodes([turn for turn in turns if not _is_excused(leader, turn, faults)])
        if not all(_has_logged_cause(leader, turn, logged) for turn in failed)
    ]
    for leader, failed in episodes:
        start_ms, end_ms = failed[0].ms, failed[-1].ms
        accused = {other for other, turns in episodes if _overlaps(turns, start_ms, end_ms)}
        is_conclusive = any(turn.failure in _CONCLUSIVE for turn in failed)
        # If more leaders fail than can be Byzantine, they share some other cause.
        if not is_conclusive and len(accused) > max(faults_tolerated(len(table.validators)), 1):
            continue
        witnesses = sorted({slot for turn in failed for slot in turn.witnesses})
        counts = Counter(turn.failure for turn in failed if turn.failure is not None)
        details = "; ".join(
            f"in {count:,} view{'s' * (count != 1)} it {failure.value}"
            for failure, count in counts.most_common()
        )
        if counts.keys() == {_Failure.WITHHELD} and leader not in table.traffic:
            details += "; its recording would show whether its clock was set back instead"
        name, seen_by = table.name(leader), table.join(witnesses)
        nodes: tuple[int, ...]
        if len(witnesses) >= WITNESSES_MIN:
            other = "a second computer with its keys" if counts.keys() & _TWINS else "a bug"
            text = (
                f"{name}'s node failed as leader, as recorded by {seen_by}: {details}; possible "
                f"causes: cheating, or {other}"
            )
            kind, nodes = Kind.BYZANTINE_LEADER, (leader,)
        else:
            text = (
                f"only the recording of {seen_by} shows that {name}'s node failed as leader "
                f"({details}); another player's recording is needed to confirm it"
            )
            kind, nodes = Kind.UNKNOWN, ()
        yield Incident(
            kind, nodes, start_ms, end_ms, text,
            wait_ms_max=FAILED_VIEW_MS_MAX, is_possible=bool(nodes),
        )  # fmt: skip


def _overlaps(failed: Sequence[_Turn], start_ms: int, end_ms: int) -> bool:
    """Return True if the span of one leader's `failed` views overlaps `start_ms` to `end_ms`.

    If the leader equivocated or proposed an invalid block in some of the views, the span covers
    only those, because the other views may have failed by chance.
    """
    turns = [turn for turn in failed if turn.failure in _CONCLUSIVE] or failed
    return turns[0].ms <= end_ms and turns[-1].ms >= start_ms


def _is_excused(leader: int, turn: _Turn, faults: Sequence[Incident]) -> bool:
    return turn.failure not in _CONCLUSIVE and any(
        leader in fault.affected
        and (fault.kind is Kind.CLOCK_SKEW or fault.wait_ms_max >= FAILED_VIEW_MS_MIN)
        and fault.start_ms - EXCUSE_MS <= turn.ms <= (fault.end_ms or turn.ms) + EXCUSE_MS
        for fault in faults
    )


def _has_logged_cause(leader: int, turn: _Turn, logged: Sequence[LoggedCause]) -> bool:
    """A cheater can provoke its own disconnection, so that must not excuse what it has signed."""
    return any(
        cause.slot == leader
        and cause.overlaps(turn.ms, turn.ms)
        and (cause.is_copy or turn.failure not in _CONCLUSIVE)
        for cause in logged
    )


def _episodes(turns: Sequence[_Turn]) -> Iterator[list[_Turn]]:
    """Group a leader's failed views into runs, and yield the runs that suggest misbehavior.

    A run qualifies if its failures are too frequent to be chance, or if one of them is conclusive,
    such as signing two different blocks.
    """
    failed = [index for index, turn in enumerate(turns) if turn.failure is not None]
    for indices in split_where(failed, lambda group, index: index - group[-1] > GOOD_TURNS_MAX):
        is_frequent = any(
            last - first < RECENT_TURNS
            for first, last in zip(indices, indices[FAILED_TURNS_MIN - 1 :], strict=False)
        )
        if is_frequent or any(turns[index].failure in _CONCLUSIVE for index in indices):
            yield [turns[index] for index in indices]


def _turns_by_leader(table: Table, faults: Sequence[Incident]) -> dict[int, list[_Turn]]:
    """Return a verdict on the leader's conduct in each view, grouped by the leader's slot.

    A view is judged only if a node other than its leader has a recording and voted in it. In its
    first `EXCUSE_MS` as a leader, a validator that joined the table late is blamed only for a
    conclusive failure. Its node may have just caught up, and then it must wait before it closes
    betting (PROTOCOL 12.5).
    """
    orders = {epoch: order for report in table.reports for epoch, order in report.leaders.items()}
    rejected = {
        (slot, peer)
        for slot, report in table.recorded.items()
        for peer, fault in report.faults
        if "proposal" in fault
    }
    disks = {
        slot: [fault for fault in faults if (fault.kind, fault.nodes) == (Kind.SLOW_DISK, (slot,))]
        for slot in table.traffic
    }
    turns = defaultdict[int, list[_Turn]](list)
    for view_id in sorted({view_id for node in table.traffic.values() for view_id in node.views}):
        epoch, view = view_id
        if not (order := orders.get(epoch)):
            continue
        leader = order[view % len(order)]
        witnesses = {
            slot: _Witness(
                node, view_id, leader, len(order), (slot, leader) in rejected, disks[slot]
            )
            for slot, node in table.traffic.items()
            if slot != leader and view_id in node.views and node.views[view_id].own_votes
        }
        if witnesses:
            turn = _judge(witnesses)
            first = turns[leader][0] if turns[leader] else turn
            is_new = leader not in orders[min(orders)] and turn.ms <= first.ms + EXCUSE_MS
            if is_new and turn.failure not in _CONCLUSIVE:
                turn = turn._replace(failure=None)
            if turn.failure is not _Failure.SILENT or not _was_cut_off(table, leader, turn):
                turns[leader].append(turn)
    return turns


def _was_cut_off(table: Table, leader: int, turn: _Turn) -> bool:
    """Return True if `leader` was cut off from the other nodes during the view `turn` that it led.

    That is so if, around the time of the view, it received no frame from any of `turn.witnesses`.
    The result is False if there is no recording of the leader.
    """
    return leader in table.traffic and not any(
        table.traffic[leader].has_frames_from(slot, turn.ms - PROMPT_MS, turn.ms + PROMPT_MS)
        for slot in turn.witnesses
    )


def _judge(witnesses: Mapping[int, _Witness]) -> _Turn:
    """Decide whether the leader of one view misbehaved, from what the other nodes recorded.

    `witnesses` holds the observations of those nodes, by slot. The leader has misbehaved if the
    nodes received different blocks, or if most of them rejected its block. Censorship counts if at
    most one node did not observe it. Any other misbehavior counts only if every node observed it.
    """
    ms = min(witness.voted_ms for witness in witnesses.values())
    blocks = {slot: witness.block for slot, witness in witnesses.items() if witness.block}
    headers = [header for block in blocks.values() for header in block.headers.items()]
    if len({header for header, is_signed in headers if is_signed}) > 1:
        return _Turn(ms, _Failure.EQUIVOCATED, tuple(blocks))
    if len({header for header, _ in headers}) > 1:  # An honest leader can crash after a draft.
        return _Turn(ms, _Failure.SPLIT, tuple(blocks))
    rejected_by = tuple(slot for slot, witness in witnesses.items() if witness.has_rejected_block)
    if 2 * len(rejected_by) > len(witnesses):
        return _Turn(ms, _Failure.INVALID, rejected_by)
    failures = {slot: witness.failure() for slot, witness in witnesses.items()}
    failure = Counter(failures.values()).most_common(1)[0][0]
    agreeing = tuple(slot for slot in failures if failures[slot] is failure)
    # The next leader does not receive its own block, which would show it the omission.
    is_agreed = len(witnesses) - len(agreeing) <= (failure is _Failure.CENSORED)
    return _Turn(ms, failure if is_agreed else None, agreeing)


class _Witness(NamedTuple):
    """What one node recorded about a consensus view in which it voted and another node led."""

    traffic: Traffic
    view_id: ViewId
    leader: int
    validators: int
    has_rejected_leader: bool
    """True if the node reported an invalid proposal from this leader at any time."""
    slow_disks: Sequence[Incident]
    """The periods in which this node's own disk was slow, so that every peer seemed slow to it."""

    @property
    def block(self) -> ReceivedBlock | None:
        return self._log().blocks.get(self.leader)

    @property
    def voted_ms(self) -> int:
        return min(self._log().own_votes.values())

    @property
    def has_only_nullified(self) -> bool:
        return self._log().own_votes.keys() == {VoteKind.NULLIFY}

    @property
    def has_rejected_block(self) -> bool:
        """True if this node seems to have rejected the leader's block as invalid.

        That is so if it received the block before it voted, still voted only to skip (nullify) the
        view, and at some time reported an invalid proposal from this leader.
        """
        has_block = self.block is not None and self.block.ms <= self.voted_ms
        return has_block and self.has_only_nullified and self.has_rejected_leader

    def failure(self) -> _Failure | None:
        """Return what the leader did wrong in this view according to this node, or None."""
        block = self.block
        if block is None and self._is_leader_silent():
            return _Failure.SILENT
        lag_ms = self._prompt_lag_ms()
        if lag_ms is None:
            return None
        if block is None:
            return _Failure.WITHHELD if self.has_only_nullified else None
        if block.size > DRAFT_BYTES_MAX:  # It may be full, and it takes long to send.
            return None
        return self._failure_of_block(block, LATE_BLOCK_MS + LAG_FACTOR * lag_ms)

    def _failure_of_block(self, block: ReceivedBlock, allowed_ms: int) -> _Failure | None:
        # A node enters a view when it votes to finalize the previous one.
        entered_ms = self._log(-1).own_votes.get(VoteKind.FINALIZE)
        due_ms = self._log().own_votes.get(VoteKind.NULLIFY, block.ms)
        # If the view did not time out, the block's actions may have been rate limited.
        if due_ms < block.ms and entered_ms is not None and block.action_ms is not None:
            due_ms = min(due_ms, max(entered_ms, block.action_ms))
        if block.ms - due_ms > allowed_ms:
            return _Failure.DELAYED
        if block.omitted_ms is not None and (
            block.is_empty or block.ms - block.omitted_ms > allowed_ms
        ):
            return _Failure.CENSORED
        return None

    def _log(self, offset: int = 0) -> ViewLog:
        epoch, view = self.view_id
        return self.traffic.views.get((epoch, view + offset)) or ViewLog()

    def _is_leader_silent(self) -> bool:
        ms = self.voted_ms
        return any(
            self.traffic.link_end_ms(self.leader, start_ms) >= start_ms + SILENT_MS
            and not self.traffic.has_frames_from(self.leader, start_ms, start_ms + SILENT_MS)
            for start_ms in (ms - SILENT_MS, ms)
        )

    def _prompt_lag_ms(self) -> int | None:
        """Return how far this view's leader lagged behind this node in voting for other blocks.

        The blocks compared are the one before and the one after this view, and the result is the
        longer lag. It is None if the leader did not vote promptly: a vote is missing, or was over
        `PROMPT_MS` late without a slow disk to explain it.
        """
        lags_ms = [0]
        for direction in (-1, 1):
            logs = (self._log(direction * distance) for distance in range(1, self.validators))
            log = next((log for log in logs if VoteKind.NOTARIZE in log.own_votes), None)
            if log is None or self.leader not in log.votes:
                return None
            wait = own_ms, leader_ms = log.own_votes[VoteKind.NOTARIZE], log.votes[self.leader]
            if leader_ms - own_ms > PROMPT_MS and not account_for(self.slow_disks, wait):
                return None
            lags_ms.append(leader_ms - own_ms)
        return max(lags_ms)
