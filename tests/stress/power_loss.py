"""Simulate power loss for a node process, in which unsynced writes may be lost or torn.

strace logs each system call with which the node changes a file or sends data. Replaying that log
gives every state in which a power cut could leave the files. It also shows whether the node sent
anything before its writes were durable.
"""

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from random import Random

from netsim.checkers.invariants import InvariantViolationError
from node.recording.ring_buffer import RING_DIR
from node.storage.journal import NodeJournal
from node.storage.store import STORE_FILE, Store
from node.storage.wal import SECTOR_BYTES, WAL_FILE
from node.storage.watermark import WATERMARK_FILE

TRACED_CALLS = "pwrite64,write,ftruncate,fsync,fdatasync,sendto,sendmsg"
STORE_FILES = (STORE_FILE, f"{STORE_FILE}-wal", WAL_FILE, WATERMARK_FILE)
"""Files whose writes must be synced before the node sends anything."""
_STRING_BYTES_MAX = 1 << 24
_CALL = re.compile(r'\d+ +(\w+)\(\d+<([^>]*)>(?:, "([^"]*)"[^,]*)?(?:, (.*))?\) += (\d+)')
"""Parses a line of strace output: call, file or socket, data, other arguments, return value."""


def build_strace_prefix(trace: Path) -> tuple[str, ...]:
    """Return the strace command prefix that logs a process's disk and send calls to `trace`."""
    return (
        *("strace", "-D", "-f", "-z", "--seccomp-bpf", "-qq", "-y", "-xx"),
        *("-s", str(_STRING_BYTES_MAX), "-e", f"trace={TRACED_CALLS}", "-o", str(trace)),
    )


@dataclass(frozen=True, slots=True)
class _Write:
    """A write of `data` at a file offset, or a truncation to that offset if `data` is None."""

    offset: int
    data: bytes | None


@dataclass(slots=True)
class _File:
    """A file's synced content, and the writes since its last sync in order."""

    synced: bytes
    size: int
    unsynced: list[_Write] = field(default_factory=list)

    def write(self, change: _Write) -> None:
        self.unsynced.append(change)
        self.size = (
            change.offset
            if change.data is None
            else max(self.size, change.offset + len(change.data))
        )

    def sync(self) -> None:
        self.synced, self.unsynced = _apply_writes(self.synced, self.unsynced), []


def _apply_writes(content: bytes, writes: list[_Write]) -> bytes:
    file = bytearray(content)
    for change in writes:
        file.extend(bytes(max(0, change.offset - len(file))))
        if change.data is None:
            del file[change.offset :]
        else:
            file[change.offset : change.offset + len(change.data)] = change.data
    return bytes(file)


class TracedDisk:
    """Model of a node's data directory, updated from the strace log of its process."""

    def __init__(self, directory: Path) -> None:
        """Read the current files as synced content. Call this before the traced process starts."""
        self._directory = directory
        paths = (
            *(directory / name for name in STORE_FILES),
            *(directory / RING_DIR).glob("*.rec"),
        )
        self._files = {
            str(path.relative_to(directory)): _File(path.read_bytes(), path.stat().st_size)
            for path in paths
            if path.exists()
        }

    def replay(self, trace: Path) -> Iterator[None]:
        """Apply the system calls in an strace log to this model of the disk, in order.

        Yield after each call that affects one of `STORE_FILES`.

        Raises:
            InvariantViolationError: The node sent data while its store had unsynced writes.
        """
        with trace.open(encoding="ascii") as lines:
            for call in filter(None, map(_CALL.match, lines)):
                name, target, data, arguments, result = call.groups()
                content = _decode_hex(data or "")[: int(result)]
                if name.startswith("send"):
                    # A one-byte send only wakes the node's own event loop.
                    if self.has_unsynced_writes and len(content) > 1:
                        raise InvariantViolationError(
                            f"early-send: the node sent {len(content)} bytes while writes "
                            "were unsynced"
                        )
                    continue
                path = Path(_decode_hex(target).decode(errors="replace"))
                if not path.is_relative_to(self._directory):
                    continue
                file = str(path.relative_to(self._directory))
                if file in STORE_FILES or path.suffix == ".rec":
                    self._apply_call(name, file, content, arguments)
                if file in STORE_FILES:
                    yield

    def _apply_call(self, call: str, name: str, content: bytes, values: str) -> None:
        file = self._files.setdefault(name, _File(b"", 0))
        match call:
            case "pwrite64":
                file.write(_Write(int(values.rpartition(", ")[2]), content))
            case "write":  # The node uses `write` only to append to files.
                file.write(_Write(file.size, content))
            case "ftruncate":
                file.write(_Write(int(values), None))
            case _:
                file.sync()

    @property
    def has_unsynced_writes(self) -> bool:
        """True if a store file has writes that have not been synced."""
        return any(
            change.data is not None
            for name in STORE_FILES
            if name in self._files
            for change in self._files[name].unsynced
        )

    def contents(self, rng: Random | None = None) -> dict[str, bytes]:
        """Return each file's content with all writes applied, by relative path.

        With `rng`, unsynced writes are randomly dropped or torn, as by a power cut.
        """
        return {
            name: _apply_writes(
                file.synced, file.unsynced if rng is None else _choose_surviving_writes(file, rng)
            )
            for name, file in self._files.items()
        }

    def write_to(self, directory: Path, rng: Random | None = None) -> None:
        """Write the files that `contents(rng)` returns into a directory."""
        (directory / RING_DIR).mkdir(exist_ok=True)
        for name, content in self.contents(rng).items():
            (directory / name).write_bytes(content)


def check_crash_states(
    disk: TracedDisk, trace: Path, scratch: Path, rng: Random, sample_interval: int = 1
) -> int:
    """Check that the store recovers from a kill and from a power cut after each write.

    Args:
        disk: The node's files before the traced process started.
        trace: The strace log of the process.
        scratch: A directory in which each crash state is recreated.
        rng: Decides which unsynced writes survive a power cut.
        sample_interval: Test only the writes of one commit in this many.

    Returns:
        The number of crash states that were tested.

    Raises:
        InvariantViolationError: Synced data was lost, or the node sent data while it had unsynced
            writes.
        OperatorError: The store cannot be opened, although the disk behaved correctly.
    """
    durable = recovered = ((0, 0), 0)
    tried, is_chosen, commits = 0, False, count()
    for _ in disk.replay(trace):
        # This call completed a commit, so decide whether to test the next one.
        if not disk.has_unsynced_writes:
            was_chosen, is_chosen = is_chosen, next(commits) % sample_interval == 0
            if not (was_chosen or is_chosen):
                continue
        elif not is_chosen:
            continue
        for power_cut_rng in (None, rng) if disk.has_unsynced_writes else (None,):
            recovered = _recover(disk, scratch, power_cut_rng)
            if recovered < durable:
                raise InvariantViolationError(
                    f"data-loss: (vote, height) {durable} was durable, "
                    f"but recovery found {recovered}"
                )
            tried += 1
        if not disk.has_unsynced_writes:
            durable = recovered
    return tried


def _recover(disk: TracedDisk, scratch: Path, rng: Random | None) -> tuple[tuple[int, int], int]:
    """Copy the files that a crash would leave on `disk` to `scratch`, and recover the store.

    With `rng`, unsynced writes are randomly lost or torn. Returns the epoch and view of the store's
    newest vote, and its finalized height.
    """
    disk.write_to(scratch, rng)
    with closing(Store(scratch)) as store:
        chain_id, owner = store.chain_id, store.owner
    with closing(NodeJournal(scratch, chain_id, owner)) as journal:
        journal.check()
        return journal.newest_vote(), journal.final_height()


def _choose_surviving_writes(file: _File, rng: Random) -> list[_Write]:
    """Return the unsynced writes that survive a power cut: each is kept, torn or lost."""
    survivors: list[_Write] = []
    for change in file.unsynced:
        match rng.randrange(3):
            case 0:
                survivors.append(change)
            case 1 if change.data is not None:
                sectors = -(-len(change.data) // SECTOR_BYTES)
                survivors.append(
                    _Write(change.offset, change.data[: rng.randrange(sectors) * SECTOR_BYTES])
                )
            case _:
                pass
    return survivors


def _decode_hex(text: str) -> bytes:
    return bytes.fromhex(text.replace("\\x", ""))
