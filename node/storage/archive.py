"""Write and extract the ZIP archives in which users exchange recordings.

An archive is untrusted input. The memory needed to extract it is constant, and the time and disk
space are proportional to the size of the archive itself.
"""

import io
import os
import shutil
import zipfile
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import override

from node import system
from node.storage.files import open_regular

EXPANSION_MAX = 4
"""Limit on the ratio of extracted bytes to archive bytes. For a recording, the ratio is about 1.5.
"""
PROBE_BYTES = 64 << 10
"""The step in which a file is compressed on trial."""
SMALL_CONTENT_BYTES = 4 << 20
"""Any archive may expand to this size, because a short recording can be very repetitive."""
INDEX_BYTES_MAX = 1 << 20
"""Limit on an archive's list of files, which is held in memory. It fits over 10,000 names."""
_COPY_BYTES = 1 << 16
_ENCRYPTED_FLAG = 1
_METHODS = zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED
"""The ZIP compression methods that are accepted in an archive.

`zipfile` decompresses any other method without a memory limit, whatever size a file claims.
"""


class ArchiveError(Exception):
    """The archive is corrupt or exceeds a limit.

    The message gives only the reason, worded so that the caller can put it into a longer sentence.
    """


class _LimitedReader(io.BufferedReader):
    """A file reader that refuses any single read of more than `INDEX_BYTES_MAX` bytes.

    `zipfile` reads an archive's list of files with a single call, so this limits the memory that
    the list can take.
    """

    @override
    def read(self, size: int | None = -1, /) -> bytes:
        if size is not None and size > INDEX_BYTES_MAX:
            raise ArchiveError(
                f"its list of files has {size:,} bytes, but the limit is {INDEX_BYTES_MAX:,}"
            )
        return super().read(size)


def add_compressed(archive: zipfile.ZipFile, name: str, content: bytes) -> None:
    """Add a file to an archive, compressed if the compression ratio is at most `EXPANSION_MAX`.

    A file that would shrink more than that is stored uncompressed. Every file gets the same date,
    because the format holds only the years 1980 to 2107, and the clock may be outside them.
    """
    method = zipfile.ZIP_DEFLATED if _is_within_expansion(content) else zipfile.ZIP_STORED
    archive.writestr(zipfile.ZipInfo(name), content, method)


def _is_within_expansion(content: bytes) -> bool:
    """Compress only as much of `content` as it takes to tell that it does not shrink too much."""
    compressor, size = zlib.compressobj(), 0
    for start in range(0, len(content), PROBE_BYTES):
        size += len(compressor.compress(content[start : start + PROBE_BYTES]))
        if len(content) <= EXPANSION_MAX * size:
            return True
    return len(content) <= EXPANSION_MAX * (size + len(compressor.flush()))


def extract(path: Path, directory: Path, target_of: Callable[[str], str | None]) -> None:
    """Extract an archive into an empty directory. The files are private and synced.

    Args:
        path: The archive.
        directory: The destination. After an error it may hold some of the files.
        target_of: Maps a name in the archive to a safe path within `directory`, or to None if the
            file is to be skipped.

    Raises:
        ArchiveError: The archive is corrupt or exceeds a limit.
        OSError: A file cannot be read or written.
    """
    try:
        with _LimitedReader(open_regular(path).detach()) as stream, zipfile.ZipFile(stream) as zip_:
            targets = {
                member: directory / name
                for member in sorted(zip_.infolist(), key=lambda member: member.filename)
                if (name := target_of(member.filename))
            }
            _check_index([*targets], os.fstat(stream.fileno()).st_size)
            for member, target in targets.items():
                target.parent.mkdir(parents=True, exist_ok=True)
                with zip_.open(member) as source, system.create_private(target) as copy:
                    shutil.copyfileobj(source, copy, _COPY_BYTES)
                    copy.flush()
                    system.sync(copy.fileno())
    # `RuntimeError` means an unsupported feature, and `ValueError` a bad name or offset.
    except zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError, OverflowError:
        raise ArchiveError("it is corrupt or not a ZIP file") from None


def _check_index(members: list[zipfile.ZipInfo], archive_bytes: int) -> None:
    for member in members:
        if member.flag_bits & _ENCRYPTED_FLAG:
            raise ArchiveError("it is protected by a password")
        if member.compress_type not in _METHODS:
            raise ArchiveError(f"it uses the unsupported compression method {member.compress_type}")
    size = sum(member.file_size for member in members)
    if size > max(EXPANSION_MAX * archive_bytes, SMALL_CONTENT_BYTES):
        raise ArchiveError(
            f"its {archive_bytes:,} bytes expand to {size:,}, but the limit is {EXPANSION_MAX} "
            "times its size"
        )
