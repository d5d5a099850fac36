"""A real node that is killed at each of its writes, finds the disk full at each, and fails at each sync.

    make strikes

It plays alone and runs again and again, each time as far as one call further; the next strike hits the start that
follows. So every call is struck by which a node makes its store, takes over what a crash has left, and plays.
What has to be true then is said in `netsim/stress/crash_recovery.py`, where nodes of a table meet such faults now and then.
"""

# mypy: disable-error-code="explicit-override"
# The decorator is of Python 3.12.

import shutil
import sys
import tempfile
import time
from collections import Counter
from itertools import count
from pathlib import Path

import trio

from netsim.stress.crash_recovery import ALONE, COMMITS, CrashRecoveryRun, DiskCalls, Kind, told
from netsim.tiers.process import _Node
from node.storage.files import LOCK_FILE
from node.storage.store import STORE_FILE
from node.storage.wal import STEPS_FILE
from node.storage.watermark import MARK_FILE

MADE = tuple(f"{STORE_FILE}.new{end}" for end in ("", "-journal", "-wal", "-shm"))
OPENED = STORE_FILE, f"{STORE_FILE}-shm"
_SMALL = DiskCalls("write", (LOCK_FILE,)), DiskCalls("pwrite64", (MARK_FILE, STEPS_FILE), 2)
SWEEPS: tuple[tuple[Kind, tuple[DiskCalls, ...]], ...] = (
    ("write", (
        DiskCalls("pwrite64", MADE), DiskCalls("pwrite64", OPENED),
        DiskCalls("ftruncate", (LOCK_FILE, f"{STORE_FILE}-shm", f"{STORE_FILE}-wal")),
        *_SMALL, COMMITS["write"],
    )),
    ("full", (DiskCalls("pwrite64", MADE), DiskCalls("pwrite64", OPENED), *_SMALL, COMMITS["full"])),
    ("sync", (
        DiskCalls("fdatasync", (*MADE, ".")), DiskCalls("fdatasync", OPENED), DiskCalls("fdatasync", (".",)),
        DiskCalls("fsync", (MARK_FILE, STEPS_FILE, "."), 3), COMMITS["sync"],
    )),
    ("sync", (DiskCalls("fsync", (".",)),)),
)  # fmt: skip
"""What is struck of one node each, from its very first start on."""


class CrashPointRun(CrashRecoveryRun):
    """A table of one node, of which one call after the other is struck."""

    def __init__(self, kind: Kind, sweeps: tuple[DiskCalls, ...], root: Path) -> None:
        """Make nothing yet."""
        super().__init__(0, root, (), ALONE)
        self._kind = kind
        self._first, *self._later = sweeps

    async def _boot(self, node: _Node) -> None:
        await self._sweep(node, self._first)
        await super()._boot(node)

    async def _torture(self) -> None:
        for calls in self._later:
            await self._sweep(self._nodes[0], calls)

    async def _sweep(self, node: _Node, calls: DiskCalls) -> None:
        struck: Counter[str] = Counter()
        for number in range(1, calls.most + 1) if calls.most else count(1):
            file = await self._let_fail(node, self._kind, calls, number)
            if not file:
                break
            struck["the folder" if file == node.process.folder.root.name else file] += 1
        print(f"{self._kind}: {calls.name} at {told(struck)}", flush=True)  # noqa: T201
        self.struck += struck


async def strike_each(root: Path) -> list[CrashPointRun]:
    """Go through all of it, side by side."""
    tables = [
        CrashPointRun(kind, sweeps, root / f"{kind}-{at}")
        for at, (kind, sweeps) in enumerate(SWEEPS)
    ]
    async with trio.open_nursery() as nursery:
        for table in tables:
            nursery.start_soon(table.run, None, lambda _ms: None)
    return tables


def main() -> None:
    """Strike each call once; exit 1 if something is lost or contradicts something else."""
    root, begun = Path(tempfile.mkdtemp(prefix="strikes-")), time.monotonic()
    tables = trio.run(strike_each, root)
    strikes = sum(table.struck.total() for table in tables)
    bets = sum(len(table.bets) for table in tables)
    print(f"{strikes} strikes, {bets} bets in {time.monotonic() - begun:,.0f} s")  # noqa: T201
    if wrong := [
        str(each.violation or each.missing) for each in tables if each.violation or each.missing
    ]:
        print("\n".join(wrong), f"the folders: {root}", sep="\n")  # noqa: T201
        sys.exit(1)
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
