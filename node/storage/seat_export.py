"""Move a player's seat to another computer through a single archive file.

Two data directories with the same keys could sign conflicting votes. Export therefore disables the
old directory before the archive gets its final name, and import deletes the archive.
"""

import os
import zipfile
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from node.errors import OperatorError
from node.storage.archive import ArchiveError, extract
from node.storage.config import LOCAL_FILES, SEAT_FILES, DataDir, read_config, require_unused
from node.storage.files import (
    atomic_file,
    lock_data_dir,
    require_absent,
    require_regular,
    sync_directory,
    write_file,
)
from node.storage.journal import RECOVERY_FILES
from node.storage.keystore import is_encrypted
from node.storage.store import STORE_FILE, Store
from node.storage.table_file import Table, load_table
from node.storage.wal import read_entries
from node.storage.watermark import SigningWatermark


def export_seat(data_dir: DataDir, file: Path) -> None:
    """Write a data directory's seat to a new archive, and disable the directory.

    Raises:
        OperatorError: A node is running there, the directory has no intact seat, or the archive
            already exists or cannot be written.
    """
    require_absent(file)
    load_table(data_dir.table)  # Do not create a lock file in somebody's unrelated directory.
    if file.name in (*SEAT_FILES, *LOCAL_FILES, *RECOVERY_FILES):
        raise OperatorError(f"a node uses the name {file.name} itself: choose another file name")
    # A link could put any of the user's files into the archive, unless the content is verified.
    verified = {data_dir.identity, data_dir.config, data_dir.table}
    for path in (data_dir.root / name for name in (*SEAT_FILES, *RECOVERY_FILES)):
        if path not in verified:
            require_regular(path)
    with lock_data_dir(data_dir.root):
        _check_seat(data_dir)  # Do not disable the directory for an archive that `import` refuses.
        with atomic_file(file, replace=False) as stream:
            with zipfile.ZipFile(stream, "w", strict_timestamps=False) as archive:
                for name in SEAT_FILES:
                    if (data_dir.root / name).exists():
                        archive.write(data_dir.root / name, name)
            stream.flush()
            os.fsync(stream.fileno())
            write_file(data_dir.moved, bytes(file.absolute()), replace=True)


def import_seat(data_dir: DataDir, file: Path) -> str:
    """Unpack an exported seat into a data directory, delete the archive, return the table name.

    Nothing changes until the whole archive has been verified. An interrupted import leaves the
    directory disabled, and can be repeated.

    Raises:
        OperatorError: The directory has another seat or a file that the import would overwrite, or
            the archive is damaged or was not written by `export_seat`.
    """
    _require_no_active_seat(data_dir)
    root = data_dir.root.absolute()
    try:
        # Unpack on the destination's file system, so that the files can be renamed into place.
        nearest = next(path for path in (root, *root.parents) if path.exists())
        with TemporaryDirectory(prefix=".bitcraps-import-", dir=nearest) as staging:
            seat = DataDir(Path(staging))
            extract(file, seat.root, SEAT_FILES.__contains__)
            try:
                table = _check_seat(seat)
            except OperatorError as error:
                raise ArchiveError(str(error).replace(f"{staging}/", "its ")) from None
            _check_destination(data_dir, seat, file)
            with lock_data_dir(data_dir.root):
                _check_destination(data_dir, seat, file)  # Another command may have been faster.
                _move_seat(seat, data_dir, table, file)
    except (OSError, ArchiveError) as error:
        raise OperatorError(f"cannot import the seat from {file}: {error}") from None
    try:
        file.resolve().unlink()  # Deleting only a link to it would leave a second copy of the keys.
        file.unlink(missing_ok=True)
    except OSError as error:
        raise OperatorError(
            f"the seat was imported, but {file} cannot be deleted ({error.strerror}): delete it "
            "yourself, and never import it again"
        ) from None
    return table.descriptor.name


def _check_seat(seat: DataDir) -> Table:
    """Verify a seat's table, key file, settings and store. Raises `OperatorError`."""
    table = load_table(seat.table)
    is_encrypted(seat.identity)  # This verifies the key file without asking for its passphrase.
    read_config(seat)
    if (seat.root / STORE_FILE).exists():
        with closing(Store(seat.root)) as store:
            if store.chain_id != table.chain_id:
                raise OperatorError(f"{store.path} belongs to another table")
            store.check()
            list(read_entries(seat.root, store.position))  # This verifies the write-ahead log.
    return table


def _require_no_active_seat(data_dir: DataDir) -> None:
    if data_dir.identity.exists() and not data_dir.moved.exists():
        raise OperatorError(
            f"{data_dir.root} already has keys: import this seat into another data directory"
        )


def _check_destination(data_dir: DataDir, seat: DataDir, file: Path) -> None:
    """Raise `OperatorError` unless the directory is unused or holds a disabled copy of `seat`."""
    _require_no_active_seat(data_dir)
    if data_dir.identity.exists():
        if data_dir.identity.read_bytes() != seat.identity.read_bytes():
            raise OperatorError(
                f"{data_dir.root} has the keys of another seat: choose another data directory"
            )
    # An import that was interrupted before it moved the key has written only this marker.
    elif not (data_dir.moved.is_file() and data_dir.moved.read_bytes() == bytes(file.absolute())):
        require_unused(data_dir)
    if any(file.resolve() == (data_dir.root / name).resolve() for name in SEAT_FILES):
        raise OperatorError(f"the import would overwrite {file} itself: rename that file")


def _move_seat(seat: DataDir, data_dir: DataDir, table: Table, file: Path) -> None:
    write_file(data_dir.moved, bytes(file.absolute()), replace=True)
    for name in (*SEAT_FILES, f"{STORE_FILE}-shm"):
        source = seat.root / name  # Verifying the store may have left an empty log and its index.
        if name in SEAT_FILES and source.exists() and source.stat().st_size:
            source.replace(data_dir.root / name)
        else:  # An old log must not be applied to the imported store.
            (data_dir.root / name).unlink(missing_ok=True)
    watermark = SigningWatermark(data_dir.root, table.chain_id)
    watermark.raise_to(*watermark.position)
    sync_directory(data_dir.root)
    data_dir.moved.unlink()
    sync_directory(data_dir.root)
