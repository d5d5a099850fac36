"""Recordings in one file, to send to whoever helps.

A recording has no secret. Who has it sees what the players of the table saw, with other names unless the true ones are
wanted.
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
from node.recording.ring_buffer import RING_BYTES_MAX, RING_FOLDER, Gap, ring_of

NODES_MAX = 16
_BAD = zipfile.BadZipFile, zlib.error, EOFError, RuntimeError  # the last one if it is encrypted
_NAME = re.compile(rf"\d{{1,2}}/{RING_FOLDER}/\d{{8}}\.rec")


def write_bundle(path: Path, nodes: Iterable[Iterable[bytes | Gap]]) -> None:
    """Write the pieces of each node's recording to a new file; raises `OperatorError`."""
    try:
        with zipfile.ZipFile(path, "x", zipfile.ZIP_DEFLATED) as bundle:
            for number, pieces in enumerate(nodes):
                for name, content in ring_of(pieces):
                    bundle.writestr(f"{number}/{RING_FOLDER}/{name}", content)
    except FileExistsError:
        raise OperatorError(f"{path} exists already and is not overwritten") from None
    except BaseException as error:
        path.unlink(missing_ok=True)  # half of it
        if isinstance(error, OSError):
            raise OperatorError(f"cannot write {path}: {error.strerror}") from None
        raise


def open_bundle(path: Path) -> Path:
    """Return a folder with what a bundle holds, which is gone when the program ends.

    Raises:
        OperatorError: It is no bundle, or holds more than nodes keep.
    """
    try:
        with zipfile.ZipFile(path) as bundle:
            files = bundle.infolist()
            size = sum(file.file_size for file in files)
            if size > NODES_MAX * RING_BYTES_MAX:
                raise OperatorError(
                    f"{path} holds {size:,} bytes, more than {NODES_MAX} nodes keep"
                )
            if not all(
                _NAME.fullmatch(file.filename) and file.file_size <= RING_BYTES_MAX
                for file in files
            ):
                raise OperatorError(f"{path} is no bundle of recordings")
            folder = Path(tempfile.mkdtemp(prefix="bitcraps-"))
            atexit.register(shutil.rmtree, folder, ignore_errors=True)
            bundle.extractall(folder)
    except _BAD:
        raise OperatorError(f"{path} is no bundle of recordings, or damaged") from None
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None
    return folder
