"""A simulated machine: its disk, its clocks and its processing speed."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from consensus.protocol.effects import (
    BlockLogged,
    DealCertificateLogged,
    EpochKeysErased,
    EpochKeysLogged,
    EvidenceErased,
    EvidenceLogged,
    FetchedLogged,
    FetchEnded,
    FinalLogged,
    FloorLogged,
    LogRecord,
    Now,
    Recovered,
    SharesLogged,
    VoteLogged,
)
from consensus.simplex.double_sign_guard import NO_SIGNING_FLOOR, SigningFloor
from netsim.model.distributions import US_PER_MS
from netsim.model.inbox import Inbox
from netsim.model.processor import Processor
from node.replica.effects import PeerId
from node.storage.watermark import RESERVED_VIEWS, newest_vote

WALL_MS_START = 1_700_000_000_000
"""The true wall-clock time at virtual time 0, in Unix milliseconds."""
PPM = 1_000_000


class SimulatedNode(Protocol):
    """The interface through which the simulator drives a replica or a stand-in for one.

    Every input method returns the effects that the simulator must perform.
    """

    @property
    def deadline_ms(self) -> int | None:
        """The monotonic time at which `handle_deadline` must be called, or None."""
        ...

    def start(self, now: Now) -> Sequence[object]:
        """Start the node after a boot."""
        ...

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> Sequence[object]:
        """Handle a newly established link to `peer`."""
        ...

    def peer_down(self, peer: PeerId, now: Now) -> Sequence[object]:
        """Handle the loss of the link to `peer`."""
        ...

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> Sequence[object]:
        """Process a batch of (sender, frame) pairs in order."""
        ...

    def entropy(self, data: bytes, now: Now) -> Sequence[object]:
        """Accept the random bytes that a `RequestEntropy` effect requested."""
        ...

    def handle_deadline(self, now: Now) -> Sequence[object]:
        """Fire the timers that have expired."""
        ...


class DiskError(Exception):
    """A simulated disk is full, failed to sync, or holds corrupt data."""


class Disk:
    """Simulated durable storage, to which groups of log records are appended atomically.

    Faults can be injected. A lying disk acknowledges a write but only caches it until the next
    honest write, so a power cut can lose it. A misdirected write loses one group while later groups
    survive.

    Like the real store, the disk tracks the expected number of records and the signing watermark.
    Both are updated together with the records.
    """

    def __init__(self) -> None:
        self.records: list[LogRecord] = []
        self.lying = False
        self.tears_writes = False
        """True if a power cut leaves the cached writes partly written.

        The next startup detects that as corruption.
        """
        self.write_error = ""
        """The error with which every write currently fails, or "" if writes succeed."""
        self.is_corrupt = False
        """True if a sector is corrupt. `check` and every read of a block then fail."""
        self.is_copy = False
        """True if the signing watermark is missing or from another disk, as after a restore.

        The watermark bounds the views in which the node may have voted. Without it, the node must
        run the recovery check with its peers before it votes (PROTOCOL 9.2).
        """
        self.writes = self.failed_writes = self.misdirected_writes = 0
        self.watermark = (0, 0)
        """The signing watermark: the epoch and view up to which the node may have signed votes."""
        self._expected_records = 0
        self._misdirect_rng: random.Random | None = None
        self._overwrites = False
        self._misdirected: tuple[LogRecord, ...] = ()  # the last group, if it was misdirected
        self._cached: list[int] = []  # sizes of the groups that a power cut can lose
        self._blocks: dict[bytes, tuple[bytes, bytes]] = {}
        self._certificates: dict[bytes, bytes] = {}  # finalizations by block hash
        self._unreadable: dict[bytes, None] = {}  # hashes of blocks lost to a misdirected write

    def append(self, records: Sequence[LogRecord]) -> None:
        """Append a group of records atomically. Raises `DiskError` if the write fails."""
        if self.write_error:
            self.failed_writes += 1
            raise DiskError(self.write_error)
        self.writes += 1
        if self._misdirected:
            self._lose_misdirected_write()
        if self.lying:
            self._cached.append(len(records))
        elif self._cached:
            self._cached.clear()
        elif self._misdirect_rng is not None:
            self._misdirected = tuple(records)
        self.records.extend(records)
        self._expected_records += len(records)
        for record in records:
            match record:
                case FinalLogged():
                    self._certificates[record.hash] = record.certificate
                case VoteLogged() | FloorLogged() if record.view:
                    self.is_copy = False
                    if (record.epoch, record.view) > self.watermark:
                        self.watermark = (record.epoch, record.view + RESERVED_VIEWS)
                case BlockLogged():
                    self._blocks[record.hash] = (record.header, record.body)
                case EpochKeysErased() | FetchEnded() | EvidenceErased() if not self._cached:
                    self._erase(record)
                case _:
                    pass

    def misdirect(self, rng: random.Random, *, overwrites: bool) -> None:
        """Misdirect the next write: acknowledge it, then lose it when another write follows.

        If no write follows, nothing is lost. To lose the most recent writes instead, set the
        attribute `lying` and then cut the power.

        Args:
            rng: Selects the record that is overwritten.
            overwrites: If True, the misdirected write also destroys one older record.
        """
        self._misdirect_rng, self._overwrites = rng, overwrites

    def cancel_misdirection(self) -> None:
        """Cancel a pending misdirected write."""
        self._misdirect_rng = None
        self._misdirected = ()

    def load(self) -> Recovered:
        """Return the state that a node recovers from this disk at startup."""
        return Recovered.of(self.records)

    def check(self) -> None:
        """Run the startup integrity check. Raises `DiskError` for corrupt or missing records."""
        if self.is_corrupt:
            raise DiskError("its disk is damaged")
        if len(self.records) != self._expected_records:
            raise DiskError(f"its disk has {len(self.records)} records of {self._expected_records}")

    @property
    def signing_floor(self) -> SigningFloor:
        """The view up to which the node must not vote, because this disk may have lost its votes.

        The result's view is None, meaning unknown, if the disk is a copy of another. Otherwise it
        is the watermark, a separately stored upper bound on the views in which the node has voted
        (PROTOCOL 9.2). If the newest stored vote is within `RESERVED_VIEWS` of the watermark, no
        loss is assumed and the result is `NO_SIGNING_FLOOR`.
        """
        if self.is_copy:
            return SigningFloor(view=None)
        epoch, view = self.watermark
        has_recent_vote = newest_vote(self.records) >= (epoch, view - RESERVED_VIEWS)
        return NO_SIGNING_FLOOR if has_recent_vote else SigningFloor(epoch, view)

    def _lose_misdirected_write(self) -> None:
        """Discard the records written to the wrong place on disk, and any that they overwrote."""
        lost, rng = list(self._misdirected), self._misdirect_rng
        assert rng is not None, "only a disk that misdirects writes can have a misdirected group"
        self.cancel_misdirection()
        self.misdirected_writes += 1
        older = self.records[: len(self.records) - len(lost)]
        if self._overwrites and older:
            lost.append(older.pop(rng.randrange(len(older))))
        self.records = older
        for record in lost:
            if isinstance(record, BlockLogged):
                self._blocks.pop(record.hash, None)  # A block can be logged twice.
                self._unreadable[record.hash] = None

    def _erase(self, erasure: LogRecord) -> None:
        remaining = [record for record in self.records if not _is_erased(record, erasure)]
        self._expected_records -= len(self.records) - len(remaining)
        self.records = remaining

    def block(self, block_hash: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Return a stored block's header, body and finalization, or None if it is not stored.

        The finalization is empty if the block has none of its own.

        Raises:
            DiskError: The block is corrupt or was lost to a misdirected write.
        """
        if self.is_corrupt or block_hash in self._unreadable:
            raise DiskError("a stored block is damaged")
        stored = self._blocks.get(block_hash)
        return None if stored is None else (*stored, self._certificates.get(block_hash, b""))

    def power_cut(self, rng: random.Random) -> int:
        """Lose some of the newest unsynced writes, and return the number of records lost."""
        self.cancel_misdirection()
        if not self._cached:
            return 0
        surviving_groups = rng.randrange(len(self._cached))
        lost = sum(self._cached[surviving_groups:])
        self.is_corrupt = self.is_corrupt or self.tears_writes
        self.is_corrupt = self.is_corrupt or len(self.records) != self._expected_records
        self._replace_records(self.records[: len(self.records) - lost])
        return lost

    def copy(self, count: int) -> Disk:
        """Return a new disk that holds the first `count` records, as a backup would."""
        backup = Disk()
        backup._replace_records(self.records[:count])
        return backup

    def quarantine(self) -> int:
        """Discard all records of a damaged disk, and return the number of records lost.

        The signing watermark, which bounds the views in which the node may have voted, is kept.
        """
        lost, watermark = self._expected_records, self.watermark
        self.is_corrupt = False
        self._replace_records(())
        self.watermark = watermark
        return lost

    def restore(self, backup: Disk) -> None:
        """Replace the contents of this disk with those of `backup`."""
        self.is_corrupt = False
        self.is_copy = True
        self._replace_records(backup.records)

    def _replace_records(self, records: Sequence[LogRecord]) -> None:
        self.records = list(records)
        self._expected_records = len(self.records)
        self.watermark = (0, 0)
        self._cached.clear()
        self._unreadable.clear()
        self._blocks = {
            record.hash: (record.header, record.body)
            for record in records
            if isinstance(record, BlockLogged)
        }
        self._certificates = {
            record.hash: record.certificate for record in records if isinstance(record, FinalLogged)
        }


def _is_erased(record: LogRecord, erasure: LogRecord) -> bool:
    """Return True if the real store deletes `record` when it writes `erasure`."""
    match erasure:
        case EpochKeysErased() if isinstance(record, DealCertificateLogged | SharesLogged):
            return record.epoch < erasure.epoch
        case EpochKeysErased():
            return isinstance(record, EpochKeysLogged) and record.epoch < erasure.keys
        case EvidenceErased():
            return isinstance(record, EvidenceLogged) and record.slot == erasure.slot
        case _:
            return isinstance(erasure, FetchEnded) and isinstance(record, FetchedLogged)


class HostClock:
    """A host's monotonic and wall clocks, as functions of virtual time.

    Both clocks drift. Only the wall clock can jump or freeze.
    """

    def __init__(self) -> None:
        """Create clocks without offset or drift."""
        self.offset_ms = 0
        """How far the wall clock is ahead of the true time, including all jumps."""
        self.drift_ppm = 0
        self.frozen_ms: int | None = None
        """The time that the wall clock shows while it is frozen, otherwise None."""
        self._frozen_at_ms = 0

    def now(self, now_ms: int) -> Now:
        """Return both clock readings at virtual time `now_ms`."""
        mono_ms = now_ms + now_ms * self.drift_ppm // PPM
        if self.frozen_ms is not None:
            return Now(mono_ms, self.frozen_ms)
        wall_ms = WALL_MS_START + mono_ms + self.offset_ms
        return Now(mono_ms, max(0, wall_ms))

    def virtual_time_at(self, mono_ms: int) -> int:
        """Return the earliest virtual time at which the monotonic clock reaches `mono_ms`."""
        at_ms = mono_ms * PPM // (PPM + self.drift_ppm)
        while at_ms + at_ms * self.drift_ppm // PPM < mono_ms:
            at_ms += 1
        return at_ms

    def disturb(self, step_ms: int, now_ms: Callable[[], int]) -> Callable[[], None]:
        """Shift the wall clock by `step_ms`, or freeze it if that is 0.

        Returns a function that ends the fault.
        """
        if step_ms:
            self.shift(step_ms)
            return lambda: self.shift(-step_ms)
        now = self.now(now_ms())
        self.frozen_ms, self._frozen_at_ms = now.wall_ms, now.mono_ms
        return lambda: self._thaw(now_ms())

    def shift(self, by_ms: int) -> None:
        """Set the wall clock forward, or back if `by_ms` is negative."""
        self.offset_ms += by_ms

    def _thaw(self, now_ms: int) -> None:
        """Resume the wall clock from its frozen reading, plus any jumps since it froze."""
        if self.frozen_ms is not None:
            self.frozen_ms = None
            self.offset_ms -= self.now(now_ms).mono_ms - self._frozen_at_ms


@dataclass(slots=True)
class Host:
    """A simulated machine and the node that runs on it. The disk survives crashes of the node."""

    disk: Disk = field(default_factory=Disk)
    clock: HostClock = field(default_factory=HostClock)
    node: SimulatedNode | None = None
    boots: int = 0
    booted_ms: int = 0
    """The virtual time of the last boot."""
    crash_after: int | None = None
    """If set, the host loses power after its node has performed this many more effects."""
    frozen_until_ms: int = 0
    """The virtual time until which the node is paused."""
    busy_until_us: int = 0
    """The virtual time at which the node's work so far ends."""
    processor: Processor | None = None
    """Gives the time that the node's work takes. Without one, it takes none."""
    inbox: Inbox = field(default_factory=Inbox)
    cost_us: int = 0
    """The processing time of each input, in addition to that of the work that it causes."""
    write_us: int = 0
    """The latency of a durable write. It delays the messages that are sent after the write."""
    timer_ms: int | None = None
    """The time of this host's earliest timer in the event queue."""

    @property
    def free_ms(self) -> int:
        """The virtual time until which the node is paused or busy. Its inputs wait until then."""
        return max(self.frozen_until_ms, self.busy_until_us // US_PER_MS)
