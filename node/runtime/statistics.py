"""Runtime statistics: counters updated by the event loop, and an immutable snapshot of them.

Counting costs a few additions on the hot path. Rates and averages are computed only when a snapshot
is requested. `node/runtime/saved_statistics.py` persists the counts across restarts.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from node.game.receipts import BlockResult, RollResult
from node.game.session import GameSession
from node.game.treasury import BANK, LAYOUT
from node.views.fairness import FairnessMeter, MeterState
from node.views.history import GameHistory

_SUB_BUCKET_BITS = 4
"""The bits of precision in a `LatencyHistogram`.

Each power of two is split into 16 buckets, so a quantile is at most 6% too high.
"""
_BUCKETS = 64 << _SUB_BUCKET_BITS
FAULT_NAMES_MAX = 64
"""Maximum number of kinds of peer fault that get their own counter. The rest count as `other`."""
FORMAT_VERSION = 1
SESSION_SCAN_INTERVAL_MS = 1_000
"""Minimum block time between two scans for game sessions that have opened or ended.

Scanning after every block would be costly, because a table may have a thousand sessions. A snapshot
always scans.
"""


class LatencyHistogram:
    """Bounded logarithmic histogram of durations in microseconds."""

    def __init__(self, saved: Mapping[int, int] | None = None) -> None:
        """Start with the `buckets` of an earlier histogram, ignoring invalid entries."""
        self.buckets = Counter[int]()
        """The count of each non-empty bucket, by index."""
        for index, count in (saved or {}).items():
            if 0 <= index < _BUCKETS and count > 0:
                self.buckets[index] = count

    def add(self, us: int, times: int = 1) -> None:
        """Add a non-negative duration of `us` microseconds, `times` times."""
        shift = us.bit_length() - _SUB_BUCKET_BITS - 1
        index = us if shift < 0 else (shift << _SUB_BUCKET_BITS) + (us >> shift)
        self.buckets[min(index, _BUCKETS - 1)] += times

    def quantile_us(self, per_mille: int) -> int:
        """Return the `per_mille` quantile in microseconds, at most 6% too high; 0 if empty."""
        rank = -(-self.buckets.total() * per_mille // 1000)
        for index, count in sorted(self.buckets.items()):
            rank -= count
            if rank <= 0:
                shift = max(0, (index >> _SUB_BUCKET_BITS) - 1)
                return ((index - (shift << _SUB_BUCKET_BITS) + 1) << shift) - 1
        return 0


class RuntimeStatistics(msgspec.Struct, frozen=True, kw_only=True):
    """Snapshot of a node's statistics. Amounts are in chips.

    Counts of sessions, operations, latencies and peer faults cover all runs in this data directory.
    Rates, steps, commits and link traffic cover only the current run. The `game` fields describe
    sessions. Latency is the time from submitting an operation until its block is finalized.

    Attributes:
        uptime_ms: The duration of the current run.
        total_uptime_ms: The duration of all runs together.
        outcomes: The number of rolls for each sum of the dice.
        volume: The chips that rolls have taken off the layout.
        house_profit: The bank's net winnings; negative if it has paid out more than it won.
        operations_pending: Operations submitted at this node that have no result yet.
        refused_locally: Operations that this node refused before sending them to peers.
        frames_dropped: Outgoing frames dropped because a peer's send queue was full.
        frames_dropped_no_link: Outgoing frames dropped because the peer had no link.
    """

    uptime_ms: int
    total_uptime_ms: int
    height: int
    blocks: int
    blocks_per_s: float
    actions: int
    operations: int
    operations_per_s: float
    games_total: int
    games_active: int
    games_ended_per_s: float
    game_mean_ms: int
    rolls: int
    rolls_per_s: float
    outcomes: Mapping[int, int]
    volume: int
    house_profit: int
    submitted: int
    operations_pending: int
    refused_locally: int
    latency_p50_us: int
    latency_p90_us: int
    latency_p99_us: int
    latency_p999_us: int
    steps: int
    commits: int
    records: int
    frames_received: int
    frames_received_per_s: float
    frames_sent: int
    frames_sent_per_s: float
    bytes_received: int
    bytes_sent: int
    writes: int
    frames_dropped: int
    frames_dropped_no_link: int
    frames_by_type: Mapping[str, int]
    """Received frames by message type, plus the number of `malformed` frames."""
    link_faults: Mapping[str, int]
    peer_faults: Mapping[str, int]
    subscribers: int
    events_lost: int


class LifetimeCounts(msgspec.Struct, kw_only=True):
    """Counts over all runs in a data directory. The field names are keys in `statistics.json`."""

    ran_ms: int = 0
    blocks: int = 0
    actions: int = 0
    operations: int = 0
    submitted: int = 0
    refused_here: int = 0
    rolls: int = 0
    volume: int = 0
    house_profit: int = 0
    games_total: int = 0
    games_ended: int = 0
    games_ended_ms: int = 0
    outcomes: dict[int, int] = {}
    faults: dict[str, int] = {}
    games: dict[int, int] = {}
    """The block time at which each open game session was first seen, by its serial number."""


@dataclass(slots=True)
class RuntimeCounters:
    """The mutable counters behind `RuntimeStatistics`, updated by the event loop.

    `baseline` holds the lifetime counts at the start of the current run.
    """

    counts: LifetimeCounts = field(default_factory=LifetimeCounts)
    latencies: LatencyHistogram = field(default_factory=LatencyHistogram)
    fairness: FairnessMeter | None = None
    history: GameHistory = field(default_factory=GameHistory)
    baseline: LifetimeCounts = field(default_factory=LifetimeCounts)
    started_ms: int = 0
    steps: int = 0
    commits: int = 0
    records: int = 0
    _scanned_ms: int = -SESSION_SCAN_INTERVAL_MS

    def count_result(self, result: BlockResult) -> None:
        """Count an executed block with its actions, operations, rolls and chip movements."""
        counts = self.counts
        counts.blocks += 1
        counts.actions += len(result.actions)
        for _player, _seq, receipts in result.actions:
            counts.operations += len(receipts)
        for roll in result.rolls:
            counts.rolls += 1
            total = sum(roll.dice)
            counts.outcomes[total] = counts.outcomes.get(total, 0) + 1
            if self.fairness is not None:
                self.fairness.add(roll.outcome)
            for posting in roll.postings:
                if posting.debit == LAYOUT:
                    counts.volume += posting.amount
                if posting.credit == BANK:
                    counts.house_profit += posting.amount
                elif posting.debit == BANK:
                    counts.house_profit -= posting.amount

    def is_scan_due(self, time_ms: int) -> bool:
        """Return True if the block with this timestamp should be followed by `scan_sessions`."""
        return time_ms - self._scanned_ms >= SESSION_SCAN_INTERVAL_MS

    def scan_sessions(self, sessions: Sequence[GameSession | None], time_ms: int) -> None:
        """Count the sessions that have opened or ended since the last scan."""
        self._scanned_ms = time_ms
        counts, opened = self.counts, self.counts.games
        serials = {session.serial for session in sessions if session is not None}
        for serial in serials - opened.keys():
            opened[serial] = time_ms
            counts.games_total += 1
        for serial in opened.keys() - serials:
            counts.games_ended += 1
            counts.games_ended_ms += time_ms - opened.pop(serial)

    def count_fault(self, fault: str) -> None:
        """Count a peer's fault by its description, or as `other` if there are too many kinds."""
        faults = self.counts.faults
        if fault not in faults and len(faults) >= FAULT_NAMES_MAX:
            fault = "other"
        faults[fault] = faults.get(fault, 0) + 1

    def saved(self, chain_id: bytes, height: int, rolls: Iterable[RollResult]) -> SavedStatistics:
        """Return what to save of these counters and of the recent `rolls`, as of block `height`."""
        return SavedStatistics(
            chain_id=chain_id.hex(),
            height=height,
            counts=self.counts,
            latencies=self.latencies.buckets,
            fairness=None if self.fairness is None else self.fairness.state(),
            rolls=list(rolls),
            history=self.history,
        )


class SavedStatistics(msgspec.Struct, kw_only=True):
    """Contents of `statistics.json`: the statistics as of the finalized block at `height`."""

    version: int = FORMAT_VERSION
    chain_id: str
    height: int
    counts: LifetimeCounts
    latencies: dict[int, int]
    fairness: MeterState | None
    rolls: list[RollResult]
    """The most recent settled rolls of all sessions, oldest first."""
    history: GameHistory = msgspec.field(default_factory=GameHistory)
