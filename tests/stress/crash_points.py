"""Crash-point test: inject a fault at every disk write and sync of a node process.

Run it with `make crash-points`. The node of a one-player table is started repeatedly, and each time
the fault hits the next system call. The faults are a kill, a full disk and a failed sync. This
covers every call with which a node creates its store, recovers from a crash, and plays.

The checks are those of `tests/stress/crash_recovery.py`, which injects the same faults at random
points. `tests/stress/continue_crashes.py` covers the move to the next table.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import override

import trio

from netsim.checkers.invariants import InvariantViolationError
from netsim.tiers.process.run import ManagedNode
from node.storage.files import LOCK_FILE
from node.storage.store import STORE_FILE
from node.storage.wal import WAL_FILE
from node.storage.watermark import WATERMARK_FILE
from tests.stress.crash_recovery import (
    COMMIT_CALLS,
    SOLO_SCENARIO,
    CrashRecoveryRun,
    DiskCalls,
    FaultKind,
)

NEW_STORE_FILES = tuple(f"{STORE_FILE}.new{suffix}" for suffix in ("", "-journal", "-wal", "-shm"))
OPEN_STORE_FILES = STORE_FILE, f"{STORE_FILE}-shm"
_SMALL_FILE_WRITES = (
    DiskCalls("write", (LOCK_FILE,)),
    DiskCalls("pwrite64", (WATERMARK_FILE, WAL_FILE), 2),
)
SWEEPS: tuple[tuple[FaultKind, tuple[DiskCalls, ...]], ...] = (
    (
        "kill-at-write",
        (
            DiskCalls("pwrite64", NEW_STORE_FILES),
            DiskCalls("pwrite64", OPEN_STORE_FILES),
            DiskCalls("ftruncate", (LOCK_FILE, f"{STORE_FILE}-shm", f"{STORE_FILE}-wal")),
            *_SMALL_FILE_WRITES,
            COMMIT_CALLS["kill-at-write"],
        ),
    ),
    (
        "disk-full",
        (
            DiskCalls("pwrite64", NEW_STORE_FILES),
            DiskCalls("pwrite64", OPEN_STORE_FILES),
            *_SMALL_FILE_WRITES,
            COMMIT_CALLS["disk-full"],
        ),
    ),
    (
        "sync-error",
        (
            DiskCalls("fdatasync", (*NEW_STORE_FILES, ".")),
            DiskCalls("fdatasync", OPEN_STORE_FILES),
            DiskCalls("fdatasync", (".",)),
            DiskCalls("fsync", (WATERMARK_FILE, WAL_FILE, "."), 3),
            COMMIT_CALLS["sync-error"],
        ),
    ),
    ("sync-error", (DiskCalls("fsync", (".",)),)),
)
"""The disk fault tests. Each is a kind of fault, and the sets of system calls to inject it into.

Each test runs its own node, and goes through its sets in order. The faults of the first set are
injected before the node has ever finished starting.
"""

OnSweep = Callable[[str, Mapping[str, int]], None]
"""Callback for the end of each series of fault injections into one system call.

It receives the title of the series, and the number of injected faults per file.
"""


class CrashPointRun(CrashRecoveryRun):
    """A one-node test that injects a fault into each selected disk system call in turn."""

    def __init__(
        self,
        kind: FaultKind,
        sweeps: tuple[DiskCalls, ...],
        numbers: range,
        root: Path,
        on_sweep: OnSweep,
    ) -> None:
        """Create a run that injects faults into each set of disk calls in `sweeps`, in turn.

        The faults of the first set are injected before the node has ever finished starting.
        `numbers` selects the calls of each set.
        """
        super().__init__(0, root, (), SOLO_SCENARIO)
        self._kind, self._numbers = kind, numbers
        self._on_sweep = on_sweep
        self._first_sweep, *self._later_sweeps = sweeps

    @override
    async def _boot(self, node: ManagedNode) -> None:
        await self._sweep(node, self._first_sweep)
        await super()._boot(node)

    @override
    async def _inject_planned_faults(self) -> None:
        for calls in self._later_sweeps:
            await self._sweep(self._nodes[0], calls)

    async def _sweep(self, node: ManagedNode, calls: DiskCalls) -> None:
        counts: Counter[str] = Counter()
        for number in self._numbers:
            if calls.limit and number > calls.limit:
                break
            file = await self._inject_disk_fault(node, self._kind, calls, number)
            if not file:
                break
            counts["the table directory" if file == node.process.table_root.name else file] += 1
        self._on_sweep(f"{self._kind}: {calls.name}", counts)
        self.fault_counts += counts


async def run_play_sweeps(root: Path, numbers: range, on_sweep: OnSweep) -> int:
    """Run all entries of `SWEEPS` concurrently, and return the number of injected faults.

    `numbers` selects the system calls of each set.

    Raises:
        InvariantViolationError: A node lost data, contradicted itself or failed to recover.
    """
    runs = [
        CrashPointRun(kind, sweeps, numbers, root / f"{kind}-{index}", on_sweep)
        for index, (kind, sweeps) in enumerate(SWEEPS)
    ]
    async with trio.open_nursery() as nursery:
        for run in runs:
            nursery.start_soon(run.run, None, lambda _ms: None)
    failures = [str(run.violation or run.missing) for run in runs if run.violation or run.missing]
    if failures:
        raise InvariantViolationError("\n".join(failures))
    return sum(run.fault_counts.total() for run in runs)
