"""A seat that moves to another computer: all that it needs in one file, and an old folder that rests.

Two folders with one key would vote twice, so the old one is marked before the file has its name, and
the file is gone once it was unpacked.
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

KEPT = re.compile(r"[\w.-]+\.(key|toml|bin|db|db-wal|mark|json)")
"""Keys, settings, table, store, mark, own limits; neither logs nor what belongs to a process."""


def export_seat(folder: DataDir, file: Path) -> None:
    """Write the seat of a folder to a new `file`, and let the folder rest from then on.

    Raises:
        OperatorError: A node runs there, there is no table, or a file is there already or refused.
    """
    if file.exists():
        raise OperatorError(f"{file} exists already and is not overwritten")
    part = file.with_name(f"{file.name}.part")
    with lock_data_dir(folder.root):
        load_table(folder.table)
        names = sorted(path.name for path in folder.root.iterdir() if KEPT.fullmatch(path.name))
        try:
            with os.fdopen(os.open(part, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as stream:
                stream.truncate()
                with tarfile.open(fileobj=stream, mode="w") as archive:
                    for name in names:
                        archive.add(folder.root / name, name)
                stream.flush()
                os.fsync(stream.fileno())
            with folder.moved.open("w", encoding="utf-8") as mark:
                mark.write(str(file.absolute()))
                mark.flush()
                os.fsync(mark.fileno())
            part.rename(file)
        except OSError as error:
            raise OperatorError(f"cannot write {file}: {error.strerror}") from None


def import_seat(folder: DataDir, file: Path) -> str:
    """Unpack a seat into a folder without one, remove `file`, and return the table's name.

    Raises:
        OperatorError: The folder has a seat, or the file is none of `export_seat` or not whole.
    """
    with lock_data_dir(folder.root):
        if folder.identity.exists() and not folder.moved.exists():
            raise OperatorError(
                f"{folder.root} has keys already: take another folder for this seat"
            )
        arriving = DataDir(folder.root / ".arriving")
        try:
            arriving.root.mkdir(mode=0o700, exist_ok=True)
            _unpack(file, arriving.root)
            table = load_table(arriving.table)
            for path in folder.root.iterdir():  # a store and a log of another time are no store
                if KEPT.fullmatch(path.name):
                    path.unlink()
            for path in arriving.root.iterdir():
                path.rename(folder.root / path.name)
            mark = SigningWatermark(folder.root, table.chain_id)
            mark.cover(*mark.place)
            folder.moved.unlink(missing_ok=True)
            file.unlink()
        except (OSError, tarfile.TarError, EOFError) as error:
            raise OperatorError(f"cannot take the seat out of {file}: {error}") from None
        finally:
            shutil.rmtree(arriving.root, ignore_errors=True)
    return table.descriptor.name


def _unpack(file: Path, into: Path) -> None:
    with tarfile.open(file) as archive:
        for member in archive:
            if not (member.isfile() and KEPT.fullmatch(member.name)):
                raise OperatorError(f"{file} is no seat: {member.name!r} stands in it")
            content = archive.extractfile(member)
            assert content is not None, "it is a file"
            _write(into / member.name, content.read())


def _write(path: Path, data: bytes) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as stream:
        stream.write(data)
        stream.flush()
        os.fsync(stream.fileno())
