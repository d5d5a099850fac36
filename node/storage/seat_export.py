"""Move a player's seat to another computer through a single archive file.

Two data directories with the same keys could sign conflicting votes. Export therefore disables the
old directory before the archive gets its final name, and import deletes the archive.
"""

import os
import re
import shutil
import tarfile
from pathlib import Path

from node.errors import OperatorError
from node.storage.config import DataDir
from node.storage.files import lock_data_dir
from node.storage.table_file import load_table
from node.storage.watermark import SigningWatermark

EXPORTED_FILES = re.compile(r"[\w.-]+\.(key|toml|bin|db|db-wal|mark|json)")
"""Matches the files to export: keys, configuration, table file, store, signing watermark and
personal limits. Logs and per-process files are excluded.
"""


def export_seat(data_dir: DataDir, file: Path) -> None:
    """Write a data directory's seat to a new archive, and disable the directory.

    Raises:
        OperatorError: A node is running there, the directory has no table, or the archive already
            exists or cannot be written.
    """
    if file.exists():
        raise OperatorError(f"{file} already exists and will not be overwritten")
    temp_path = file.with_name(f"{file.name}.part")
    with lock_data_dir(data_dir.root):
        load_table(data_dir.table)
        names = sorted(
            path.name for path in data_dir.root.iterdir() if EXPORTED_FILES.fullmatch(path.name)
        )
        try:
            with os.fdopen(os.open(temp_path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as stream:
                stream.truncate()
                with tarfile.open(fileobj=stream, mode="w") as archive:
                    for name in names:
                        archive.add(data_dir.root / name, name)
                stream.flush()
                os.fsync(stream.fileno())
            with data_dir.moved.open("w", encoding="utf-8") as marker:
                marker.write(str(file.absolute()))
                marker.flush()
                os.fsync(marker.fileno())
            temp_path.rename(file)
        except OSError as error:
            raise OperatorError(f"cannot write {file}: {error.strerror}") from None


def import_seat(data_dir: DataDir, file: Path) -> str:
    """Unpack an exported seat into a data directory, delete the archive, return the table name.

    Raises:
        OperatorError: The directory already has a seat, or the archive is incomplete or was not
            written by `export_seat`.
    """
    with lock_data_dir(data_dir.root):
        if data_dir.identity.exists() and not data_dir.moved.exists():
            raise OperatorError(
                f"{data_dir.root} already has keys: import this seat into another data directory"
            )
        staging = DataDir(data_dir.root / ".arriving")
        try:
            staging.root.mkdir(mode=0o700, exist_ok=True)
            _unpack(file, staging.root)
            table = load_table(staging.table)
            # an old store or log must not be mixed with the imported files
            for path in data_dir.root.iterdir():
                if EXPORTED_FILES.fullmatch(path.name):
                    path.unlink()
            for path in staging.root.iterdir():
                path.rename(data_dir.root / path.name)
            watermark = SigningWatermark(data_dir.root, table.chain_id)
            watermark.raise_to(*watermark.position)
            data_dir.moved.unlink(missing_ok=True)
            file.unlink()
        except (OSError, tarfile.TarError, EOFError) as error:
            raise OperatorError(f"cannot import the seat from {file}: {error}") from None
        finally:
            shutil.rmtree(staging.root, ignore_errors=True)
    return table.descriptor.name


def _unpack(file: Path, directory: Path) -> None:
    with tarfile.open(file) as archive:
        for member in archive:
            if not (member.isfile() and EXPORTED_FILES.fullmatch(member.name)):
                raise OperatorError(f"{file} is not an exported seat: it contains {member.name!r}")
            content = archive.extractfile(member)
            assert content is not None, "a regular file has contents"
            _write(directory / member.name, content.read())


def _write(path: Path, data: bytes) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as stream:
        stream.write(data)
        stream.flush()
        os.fsync(stream.fileno())
