"""Pack the recordings of several nodes into one ZIP file for a bug report.

A recording contains no secrets. It shows what the players saw at the table, with pseudonyms unless
the user asks for real names.
"""

import atexit
import re
import shutil
import tempfile
import zipfile
from collections.abc import Iterable
from pathlib import Path

from node.errors import OperatorError
from node.recording.ring_buffer import RING_DIR, Gap, build_ring_files
from node.storage.archive import ArchiveError, add_compressed, extract
from node.storage.files import atomic_file

MEMORY_BYTES_MIN, MEMORY_BYTES_MAX = 256 << 20, 2 << 30
"""The lower and upper bound on the memory limit for analyzing a bundle (ZIP) of recordings.

The upper bound is what a small laptop can spare.
"""
MEMORY_PER_BYTE = 16
"""Bytes by which the memory limit of an analysis grows for each byte of the bundle file.

The limit must grow, because the timeline of the bundle's recordings is held in memory.
"""
_ENTRY_NAME = re.compile(rf"\d{{1,2}}/{RING_DIR}/\d{{8}}\.rec")


def write_bundle(path: Path, nodes: Iterable[Iterable[bytes | Gap]]) -> None:
    """Write the segments of each node's recording to a new bundle file.

    Raises:
        OperatorError: The file already exists or cannot be written.
    """
    with atomic_file(path, replace=False) as stream, zipfile.ZipFile(stream, "w") as bundle:
        for number, segments in enumerate(nodes):
            for name, content in build_ring_files(segments):
                add_compressed(bundle, f"{number}/{RING_DIR}/{name}", content)


def memory_allowance(bundles: Iterable[Path]) -> int:
    """Return the memory in bytes that a process may use to analyze these bundle files."""
    size = sum(path.stat().st_size for path in bundles)
    return min(MEMORY_BYTES_MIN + MEMORY_PER_BYTE * size, MEMORY_BYTES_MAX)


def open_bundle(path: Path) -> Path:
    """Extract a bundle into a temporary directory, which is deleted when the program exits.

    Raises:
        OperatorError: The file is unreadable, not a bundle, or exceeds a limit for archives.
    """
    try:
        directory = Path(tempfile.mkdtemp(prefix="bitcraps-"))
        atexit.register(shutil.rmtree, directory, ignore_errors=True)
        extract(path, directory, _ENTRY_NAME.fullmatch)
    except ArchiveError as error:
        raise OperatorError(f"{path} is not a bundle of recordings: {error}") from None
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None
    return directory
