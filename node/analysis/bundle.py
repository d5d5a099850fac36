"""Pack the recordings of several nodes into one ZIP file for a bug report.

A recording contains no secrets. It shows what the players saw at the table, with pseudonyms unless
the user asks for real names.
"""

import atexit
import re
import shutil
import tempfile
import zipfile
import zlib
from collections.abc import Iterable
from pathlib import Path

from node.errors import OperatorError
from node.recording.ring_buffer import RING_BYTES_MAX, RING_DIR, Gap, build_ring_files

NODES_MAX = 16
# `zipfile` raises `RuntimeError` for an encrypted archive.
_ZIP_ERRORS = zipfile.BadZipFile, zlib.error, EOFError, RuntimeError
_ENTRY_NAME = re.compile(rf"\d{{1,2}}/{RING_DIR}/\d{{8}}\.rec")


def write_bundle(path: Path, nodes: Iterable[Iterable[bytes | Gap]]) -> None:
    """Write the segments of each node's recording to a new bundle file.

    Raises:
        OperatorError: The file already exists or cannot be written.
    """
    try:
        with zipfile.ZipFile(path, "x", zipfile.ZIP_DEFLATED) as bundle:
            for number, segments in enumerate(nodes):
                for name, content in build_ring_files(segments):
                    bundle.writestr(f"{number}/{RING_DIR}/{name}", content)
    except FileExistsError:
        raise OperatorError(f"{path} already exists; choose another file name") from None
    except BaseException as error:
        path.unlink(missing_ok=True)  # Do not leave a partial file.
        if isinstance(error, OSError):
            raise OperatorError(f"cannot write {path}: {error.strerror}") from None
        raise


def open_bundle(path: Path) -> Path:
    """Extract a bundle into a temporary directory, which is deleted when the program exits.

    Raises:
        OperatorError: The file is unreadable, not a bundle, or larger than real recordings can be.
    """
    try:
        with zipfile.ZipFile(path) as bundle:
            files = bundle.infolist()
            size = sum(file.file_size for file in files)
            if size > NODES_MAX * RING_BYTES_MAX:
                raise OperatorError(
                    f"{path} expands to {size:,} bytes, more than the recordings of "
                    f"{NODES_MAX} nodes"
                )
            if not all(
                _ENTRY_NAME.fullmatch(file.filename) and file.file_size <= RING_BYTES_MAX
                for file in files
            ):
                raise OperatorError(f"{path} is not a bundle of recordings")
            directory = Path(tempfile.mkdtemp(prefix="bitcraps-"))
            atexit.register(shutil.rmtree, directory, ignore_errors=True)
            bundle.extractall(directory)
    except _ZIP_ERRORS:
        raise OperatorError(f"{path} is not a bundle of recordings, or it is corrupt") from None
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None
    return directory
