"""What a power cut leaves of a real node's files: what was written and not synced may be lost or torn.

strace writes down each call by which the node changes its files, and each by which it says something.
From these follows what the disk may hold at any moment, and that nothing was said too early.
"""

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from random import Random

from netsim.checkers.invariants import InvariantViolationError
from node.recording.ring_buffer import RING_FOLDER
from node.storage.journal import NodeJournal
from node.storage.store import STORE_FILE, Store
from node.storage.wal import SECTOR_BYTES, STEPS_FILE
from node.storage.watermark import MARK_FILE

CALLS = "pwrite64,write,ftruncate,fsync,fdatasync,sendto,sendmsg"
STORED = (STORE_FILE, f"{STORE_FILE}-wal", STEPS_FILE, MARK_FILE)
"""What has to be durable before a word of it leaves the node."""
_STRING_BYTES_MAX = 1 << 24
_CALL = re.compile(r'\d+ +(\w+)\(\d+<([^>]*)>(?:, "([^"]*)"[^,]*)?(?:, (.*))?\) += (\d+)')
"""Name, file or socket, the bytes, the other values, what it returned."""


def traced_into(trace: Path) -> tuple[str, ...]:
    """Return the words before a command that let strace write down its calls."""
    return (
        *("strace", "-D", "-f", "-z", "--seccomp-bpf", "-qq", "-y", "-xx"),
        *("-s", str(_STRING_BYTES_MAX), "-e", f"trace={CALLS}", "-o", str(trace)),
    )


@dataclass(frozen=True, slots=True)
class _Write:
    """Bytes at a place, or the end of the file there."""

    at: int
    data: bytes | None


@dataclass(slots=True)
class _File:
    """What is on the disk for sure, and what was written since, in order."""

    synced: bytes
    size: int
    waiting: list[_Write] = field(default_factory=list)

    def write(self, one: _Write) -> None:
        self.waiting.append(one)
        self.size = one.at if one.data is None else max(self.size, one.at + len(one.data))

    def sync(self) -> None:
        self.synced, self.waiting = _written(self.synced, self.waiting), []


def _written(content: bytes, writes: list[_Write]) -> bytes:
    file = bytearray(content)
    for one in writes:
        file.extend(bytes(max(0, one.at - len(file))))
        if one.data is None:
            del file[one.at :]
        else:
            file[one.at : one.at + len(one.data)] = one.data
    return bytes(file)


class TracedDisk:
    """The files of a node's folder, followed through the calls of its process."""

    def __init__(self, folder: Path) -> None:
        """Take what is there before the process starts for synced."""
        self._folder = folder
        paths = (*(folder / name for name in STORED), *(folder / RING_FOLDER).glob("*.rec"))
        self._files = {
            str(path.relative_to(folder)): _File(path.read_bytes(), path.stat().st_size)
            for path in paths
            if path.exists()
        }

    def follow(self, trace: Path) -> Iterator[None]:
        """Take one call after the other; yield at each that writes or syncs a file of the store.

        Raises:
            InvariantViolationError: The node said something while a part of its store was not durable.
        """
        with trace.open(encoding="ascii") as lines:
            for call in filter(None, map(_CALL.match, lines)):
                name, place, data, values, result = call.groups()
                content = _bytes_of(data or "")[: int(result)]
                if name.startswith("send"):
                    if self.waits and len(content) > 1:  # one byte wakes the node's own event loop
                        raise InvariantViolationError(
                            f"early: {len(content)} bytes left with writes unsynced"
                        )
                    continue
                path = Path(_bytes_of(place).decode(errors="replace"))
                if not path.is_relative_to(self._folder):
                    continue
                file = str(path.relative_to(self._folder))
                if file in STORED or path.suffix == ".rec":
                    self._take(name, file, content, values)
                if file in STORED:
                    yield

    def _take(self, call: str, name: str, content: bytes, values: str) -> None:
        file = self._files.setdefault(name, _File(b"", 0))
        match call:
            case "pwrite64":
                file.write(_Write(int(values.rpartition(", ")[2]), content))
            case "write":  # such files are written from end to end
                file.write(_Write(file.size, content))
            case "ftruncate":
                file.write(_Write(int(values), None))
            case _:
                file.sync()

    @property
    def waits(self) -> bool:
        """Whether a part of the store was written and not synced."""
        return any(
            one.data is not None
            for name in STORED
            if name in self._files
            for one in self._files[name].waiting
        )

    def contents(self, rng: Random | None = None) -> dict[str, bytes]:
        """Return the files as the process sees them; with chance, as a power cut may leave them."""
        return {
            name: _written(file.synced, file.waiting if rng is None else _survivors(file, rng))
            for name, file in self._files.items()
        }

    def put(self, folder: Path, rng: Random | None = None) -> None:
        """Write what `contents` returns into a folder."""
        (folder / RING_FOLDER).mkdir(exist_ok=True)
        for name, content in self.contents(rng).items():
            (folder / name).write_bytes(content)


def try_writes(disk: TracedDisk, trace: Path, scratch: Path, rng: Random, one_in: int = 1) -> int:
    """Start from what a kill and what a power cut at each write would leave; return how often.

    With `one_in` only at the writes of one commit in so many.

    Raises:
        InvariantViolationError: Something is gone that was durable, or was said before it was.
        OperatorError: The store does not open, though no disk is at fault.
    """
    durable = found = ((0, 0), 0)
    tried, is_chosen, commits = 0, False, count()
    for _ in disk.follow(trace):
        if not disk.waits:  # one commit is over, another one begins
            was_chosen, is_chosen = is_chosen, next(commits) % one_in == 0
            if not (was_chosen or is_chosen):
                continue
        elif not is_chosen:
            continue
        for chance in (None, rng) if disk.waits else (None,):
            found = _found_from(disk, scratch, chance)
            if found < durable:
                raise InvariantViolationError(f"lost: {durable} was durable, a start finds {found}")
            tried += 1
        if not disk.waits:
            durable = found
    return tried


def _found_from(disk: TracedDisk, scratch: Path, rng: Random | None) -> tuple[tuple[int, int], int]:
    """Return the newest vote and the newest final block that a start finds."""
    disk.put(scratch, rng)
    with closing(Store(scratch)) as store:
        table, owner = store.chain_id, store.owner
    with closing(NodeJournal(scratch, table, owner)) as journal:
        journal.check()
        return journal.newest_vote(), journal.final_height()


def _survivors(file: _File, rng: Random) -> list[_Write]:
    """Return what reaches the disk of the writes that wait: any of them, each whole or torn."""
    kept: list[_Write] = []
    for one in file.waiting:
        match rng.randrange(3):
            case 0:
                kept.append(one)
            case 1 if one.data is not None:
                sectors = -(-len(one.data) // SECTOR_BYTES)
                kept.append(_Write(one.at, one.data[: rng.randrange(sectors) * SECTOR_BYTES]))
            case _:
                pass
    return kept


def _bytes_of(text: str) -> bytes:
    return bytes.fromhex(text.replace("\\x", ""))
