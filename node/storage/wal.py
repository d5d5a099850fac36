"""The newest steps of a node, each made durable by one write and one sync (PROTOCOL 9.2).

The file has its size from the start and is written over again and again. Each step begins a sector of its own, so a write
that a power cut tears harms no step before it, and names what it was written behind, so nobody takes it for a newer one.
Peers have a say in what stands in a step: so its hash begins with a secret of the file, and no part of it passes for another.
"""

import os
import sys
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from struct import Struct

from node.errors import OperatorError
from node.storage.files import sync_folder

if sys.platform == "darwin":
    from fcntl import F_FULLFSYNC, fcntl

STEPS_FILE = "steps.bin"
STEPS_BYTES = 1 << 20
SECTOR_BYTES = 512
"""What a disk writes whole or not at all."""
_CHECK_BYTES = 16
_KEEP = "Keep a copy and stop using it on this disk"
_FILE_HEAD = Struct(f">8s{_CHECK_BYTES}s{_CHECK_BYTES}s")
"""Name, secret, and a hash over the secret; alone in the first sector."""
_FILE_NAME = b"BCstep1\0"
_HEAD = Struct(f">QII{_CHECK_BYTES}s")
"""What a step was written behind, its number there, its length, and a hash over these and the step."""


class WriteAheadLog:
    """The file of a folder that this process holds."""

    def __init__(self, folder: Path) -> None:
        """Open it, or make it if there is none that can be read; raises `OSError`."""
        self._file = os.open(folder / STEPS_FILE, os.O_RDWR | os.O_CREAT, 0o600)
        secret = _secret_in(os.pread(self._file, SECTOR_BYTES, 0))
        if secret is None or os.fstat(self._file).st_size < STEPS_BYTES:
            secret = os.urandom(_CHECK_BYTES)
            head = _FILE_HEAD.pack(_FILE_NAME, secret, _check_of_file(secret))
            os.pwrite(self._file, bytes(STEPS_BYTES), 0)
            os.pwrite(self._file, head, 0)
            os.fsync(self._file)
            sync_folder(folder)
        self._secret = secret
        self._behind, self._number, self._at = -1, 0, SECTOR_BYTES

    def append(self, behind: int, step: bytes) -> bool:
        """Make a step durable; say whether there was room for it. Raises `OSError`.

        `behind` grows whenever the steps before are not needed any more.
        """
        if behind != self._behind:
            self._behind, self._number, self._at = behind, 0, SECTOR_BYTES
        check = _check(self._secret, step, behind, self._number)
        data = _HEAD.pack(behind, self._number, len(step), check) + step
        size = _sectors(len(step))
        if self._at + size > STEPS_BYTES:
            return False
        os.pwrite(self._file, data.ljust(size, b"\0"), self._at)
        sync(self._file)
        self._number += 1
        self._at += size
        return True

    def close(self) -> None:
        """Let go of the file."""
        os.close(self._file)


def has_steps(folder: Path) -> bool:
    """Say whether there is a file that can be read: one that is gone may have held votes."""
    try:
        with (folder / STEPS_FILE).open("rb") as file:
            return _secret_in(file.read(SECTOR_BYTES)) is not None
    except OSError:
        return False


def steps_behind(folder: Path, behind: int) -> Iterator[bytes]:
    """Yield the steps that were written behind something, oldest first.

    Raises:
        OperatorError: One is damaged and whole ones lie behind it, or the file cannot be read.
    """
    path = folder / STEPS_FILE
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None
    if (secret := _secret_in(content)) is None:
        if any(content[: _FILE_HEAD.size]):
            raise OperatorError(f"{path} is damaged: its head cannot be read. {_KEEP}")
        return
    at, number = SECTOR_BYTES, 0
    while (found := _step_at(content, at, secret, behind)) is not None and found[0] == number:
        yield found[1]
        at += _sectors(len(found[1]))
        number += 1
    # A step is synced before the next is written, so what a power cut tore has none behind it.
    for later in range(at, len(content), SECTOR_BYTES):
        if (found := _step_at(content, later, secret, behind)) is not None and found[0] > number:
            raise OperatorError(f"{path} is damaged: whole steps lie behind a bad one. {_KEEP}")


def sync(file: int) -> None:
    """Wait until what was written to an open file is on the disk; raises `OSError`."""
    if sys.platform == "darwin":  # where the usual call does not reach it
        fcntl(file, F_FULLFSYNC)
    else:
        os.fdatasync(file)


def _secret_in(content: bytes) -> bytes | None:
    if len(content) < _FILE_HEAD.size:
        return None
    name, secret, check = _FILE_HEAD.unpack_from(content)
    return secret if name == _FILE_NAME and check == _check_of_file(secret) else None


def _sectors(size: int) -> int:
    """Return the bytes that a step of this size takes."""
    return -(-(_HEAD.size + size) // SECTOR_BYTES) * SECTOR_BYTES


def _check_of_file(secret: bytes) -> bytes:
    return sha256(secret + b"() ").digest()[:_CHECK_BYTES]


def _check(secret: bytes, step: bytes, behind: int, number: int) -> bytes:
    return sha256(b"%b(%d, %d) %b" % (secret, behind, number, step)).digest()[:_CHECK_BYTES]


def _step_at(content: bytes, at: int, secret: bytes, behind: int) -> tuple[int, bytes] | None:
    """Return number and content of the step behind something at a place, None if there is none."""
    if len(content) < at + _HEAD.size:
        return None
    after, number, size, check = _HEAD.unpack_from(content, at)
    if after != behind:
        return None
    step = content[at + _HEAD.size : at + _HEAD.size + size]
    return (number, step) if check == _check(secret, step, behind, number) else None
