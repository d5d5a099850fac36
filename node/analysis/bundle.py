"""Pack the recordings of several nodes into one ZIP file for a bug report.

A recording contains no secrets. It shows what the players saw at the table, with pseudonyms unless
the user asks for real names.
"""

import atexit
import re
import shutil
import tempfile
import zipfile
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from node.errors import OperatorError
from node.recording.ring_buffer import RING_DIR, Gap, build_ring_files
from node.storage.archive import ArchiveError, add_compressed, extract
from node.storage.files import atomic_file, is_system_file

MEMORY_BYTES_MIN, MEMORY_BYTES_MAX = 256 << 20, 2 << 30
"""The lower and upper bound on the memory limit for analyzing a bundle (ZIP) of recordings.

The upper bound is what a small laptop can spare.
"""
MEMORY_PER_BYTE = 16
"""Bytes by which the memory limit of an analysis grows for each byte of the bundle file.

The limit must grow, because the timeline of the bundle's recordings is held in memory.
"""
RECORDINGS_MAX = 256
"""Limit on the recordings in a bundle, which has one for each node at each table.

The analysis compares the recordings of a table in pairs.
"""
RUNNING_FILE = "running.txt"
"""Marks a recording whose node was running when the bundle was made."""
OMISSIONS_ENTRY = "left-out.txt"
"""Tells the recipient of a bundle what it lacks."""
_ENTRY_NAME = re.compile(rf"(|.*/)({RING_DIR}/(?:[0-9]{{8}}\.rec|{re.escape(RUNNING_FILE)}))")


def write_bundle(
    path: Path,
    recordings: Sequence[tuple[Iterable[bytes | Gap], bool]],
    describe_omissions: Callable[[], str] = str,
) -> None:
    """Write a new bundle file, given each recording's segments and whether its node is running.

    `describe_omissions` is called after the last segment has been read.

    Raises:
        OperatorError: The file exists or cannot be written, or there are too many recordings.
    """
    if len(recordings) > RECORDINGS_MAX:
        raise OperatorError(
            f"a bundle holds {RECORDINGS_MAX} recordings, not {len(recordings):,}: choose fewer "
            "nodes or a shorter time"
        )
    with atomic_file(path, replace=False) as stream, zipfile.ZipFile(stream, "w") as bundle:
        for number, (segments, is_running) in enumerate(recordings):
            for name, content in build_ring_files(segments):
                add_compressed(bundle, f"{number}/{RING_DIR}/{name}", content)
            if is_running:
                note = b"The node was running when this recording was copied.\n"
                add_compressed(bundle, f"{number}/{RING_DIR}/{RUNNING_FILE}", note)
        if omissions := describe_omissions():
            add_compressed(bundle, OMISSIONS_ENTRY, f"{omissions}\n".encode())


def memory_allowance(bundles: Iterable[Path]) -> int:
    """Return the memory in bytes that a process may use to analyze these bundle files."""
    size = sum(path.stat().st_size for path in bundles)
    return min(MEMORY_BYTES_MIN + MEMORY_PER_BYTE * size, MEMORY_BYTES_MAX)


def open_bundle(path: Path) -> Path:
    """Extract a bundle into a temporary directory, which is deleted when the program exits.

    The bundle may have been repacked, so recordings can be in any folder, among other files.

    Raises:
        OperatorError: The file is unreadable, not a bundle, or exceeds a limit for archives.
    """
    numbers: dict[str, int] = {}

    def target_of(name: str) -> str | None:
        # Windows PowerShell separates folders with backslashes.
        if (match := _ENTRY_NAME.fullmatch(name.replace("\\", "/"))) is None:
            return None
        folder, file = match.groups()
        if any(map(is_system_file, folder.split("/"))):
            return None
        if numbers.setdefault(folder, len(numbers)) >= RECORDINGS_MAX:
            raise ArchiveError(f"it has more than {RECORDINGS_MAX} recordings")
        return f"{numbers[folder]:03}/{file}"

    def refusal(reason: object) -> OperatorError:
        return OperatorError(
            f"{path} is not a bundle of recordings: {reason}; if it was repacked by somebody you "
            "trust, unpack it and pass its contents"
        )

    try:
        directory = Path(tempfile.mkdtemp(prefix="bitcraps-"))
        atexit.register(shutil.rmtree, directory, ignore_errors=True)
        extract(path, directory, target_of)
    except ArchiveError as error:
        raise refusal(error) from None
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None
    if not numbers:
        raise refusal("it contains no recording")
    return directory
