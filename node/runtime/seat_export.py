"""Move a player's seat to another computer through a single archive file.

Two data directories with the same keys could sign conflicting votes. Export therefore disables the
old directory before the archive is complete, and import deletes the archive. The marker file of a
disabled directory has two lines: the path of the archive, and the `_Progress` of the seat in it.
"""

import os
import zipfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from node.errors import OperatorError
from node.network.address_book import load_address_book
from node.runtime.personal_limits import PersonalLimits
from node.storage.archive import ArchiveError, extract
from node.storage.config import (
    LOCAL_FILES,
    MARKER_BYTES_MAX,
    SEAT_FILES,
    DataDir,
    read_config,
    require_not_exported,
    require_unused,
)
from node.storage.files import (
    LOCK_FILE,
    lock_data_dir,
    open_regular,
    require_absent,
    require_regular,
    sync_directory,
    write_file,
)
from node.storage.journal import RECOVERY_FILES
from node.storage.keystore import is_encrypted
from node.storage.sqlite_wal import check_log
from node.storage.store import STORE_FILE, Store
from node.storage.table_file import Table, load_table
from node.storage.wal import read_entries
from node.storage.watermark import WATERMARK_FILE, SigningWatermark


class _Progress(NamedTuple):
    """How much a seat has signed and stored. A later copy of the same seat compares greater."""

    watermark: tuple[int, int]
    store_position: int
    log_entries: int


def export_seat(data_dir: DataDir, file: Path) -> None:
    """Write a data directory's seat to a new archive, and disable the directory.

    Raises:
        OperatorError: A node is running there, the directory has no intact seat or is already
            disabled, or the archive already exists or cannot be written.
    """
    require_absent(file)
    table = load_table(data_dir.table)  # Do not create a lock file in an unrelated directory.
    if file.name in (*SEAT_FILES, *LOCAL_FILES, *RECOVERY_FILES):
        raise OperatorError(f"a node uses the name {file.name} itself: choose another file name")
    # A link could put any of the user's files into the archive, unless the content is verified.
    verified = {data_dir.identity, data_dir.config, data_dir.table}
    for path in (data_dir.root / name for name in (*SEAT_FILES, *RECOVERY_FILES)):
        if path not in verified:
            require_regular(path)
    with lock_data_dir(data_dir.root):
        require_not_exported(data_dir)
        watermark = SigningWatermark(data_dir.root, table.chain_id)
        if not watermark.is_original:  # A restored backup still needs the recovery check.
            watermark.mark_as_copy()
        # Do not disable the directory for an archive that `import` refuses.
        _, progress = _check_seat(data_dir)
        try:
            _write_archive(data_dir, file, progress)
        except OSError as error:
            raise OperatorError(f"cannot write {file}: {error.strerror}") from None


def _write_archive(data_dir: DataDir, file: Path, progress: _Progress) -> None:
    # A killed process would leave the keys in a temporary file that the user does not know about.
    # None is needed, because a ZIP file is invalid until closing it appends the list of files.
    fd = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(fd, "wb") as stream:
            with zipfile.ZipFile(stream, "w", strict_timestamps=False) as archive:
                for name in SEAT_FILES:
                    if (data_dir.root / name).exists():
                        archive.write(data_dir.root / name, name)
                stream.flush()
                os.fsync(fd)
                _disable(data_dir, file, progress)
            stream.flush()
            os.fsync(fd)
        sync_directory(file.parent)
    except BaseException:
        file.unlink()
        data_dir.moved.unlink(missing_ok=True)
        raise


def import_seat(data_dir: DataDir, file: Path) -> str:
    """Unpack an exported seat into a data directory, delete the archive, return the table name.

    Nothing changes until the whole archive has been verified. An interrupted import leaves the
    directory disabled, and can be repeated.

    Raises:
        OperatorError: The directory has another seat or a file that the import would overwrite, or
            the archive is damaged, older than the directory, or not written by `export_seat`.
    """
    _require_no_active_seat(data_dir)
    try:
        with _staging_dir(data_dir) as seat:
            extract(file, seat.root, SEAT_FILES.__contains__)
            try:
                table, progress = _check_seat(seat)
            except OperatorError as error:
                raise ArchiveError(str(error).replace(f"{seat.root}/", "its ")) from None
            _check_destination(data_dir, seat, file, progress)
            with lock_data_dir(data_dir.root):
                # Another command may have been faster.
                _check_destination(data_dir, seat, file, progress)
                _disable(data_dir, file, progress)
                _move_seat(seat, data_dir, table)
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


@contextmanager
def _staging_dir(data_dir: DataDir) -> Iterator[DataDir]:
    """Lock and yield the directory for unpacking, without the files of a killed import.

    Afterwards, remove it, and any directory that was created for it and is still empty.
    """
    staging = data_dir.import_staging
    if staging.is_symlink() or (staging.exists() and staging.stat().st_uid != os.geteuid()):
        raise OperatorError(f"{staging} is a link or belongs to another user: rename it")
    created = [path for path in staging.absolute().parents if not path.exists()]

    def delete_seat_files() -> None:
        for name in {*SEAT_FILES, *RECOVERY_FILES} - {LOCK_FILE}:
            (staging / name).unlink(missing_ok=True)

    data_dir.root.mkdir(mode=0o700, parents=True, exist_ok=True)
    with lock_data_dir(staging):
        try:
            delete_seat_files()
            yield DataDir(staging)
        finally:
            delete_seat_files()
            (staging / LOCK_FILE).unlink()
            with suppress(OSError):
                for directory in (staging, *created):
                    directory.rmdir()


def _check_seat(seat: DataDir) -> tuple[Table, _Progress]:
    """Verify a seat's files, except the statistics, which a node resets if they are damaged.

    Raises:
        OperatorError: A file is missing or damaged.
    """
    table = load_table(seat.table)
    is_encrypted(seat.identity)  # This verifies the key file without asking for its passphrase.
    read_config(seat)
    load_address_book(seat.address_book, table)
    PersonalLimits(seat.root)
    watermark = SigningWatermark(seat.root, table.chain_id)
    if not watermark.exists:
        raise OperatorError(f"{seat.root / WATERMARK_FILE} is missing or damaged")
    if not (seat.root / STORE_FILE).exists():
        return table, _Progress(watermark.position, 0, 0)
    check_log(seat.root / STORE_FILE)
    with closing(Store(seat.root)) as store:
        if store.chain_id != table.chain_id:
            raise OperatorError(f"{store.path} belongs to another table")
        store.check()
        entries = list(read_entries(seat.root, store.position))
        return table, _Progress(watermark.position, store.position, len(entries))


def _disable(data_dir: DataDir, file: Path, progress: _Progress) -> None:
    marker = bytes(file.absolute()) + b"\n" + msgspec.json.encode(progress)
    write_file(data_dir.moved, marker, replace=True)


def _read_marker(data_dir: DataDir) -> tuple[Path, _Progress] | None:
    """Return what `_disable` recorded, or None if there is no such marker."""
    try:
        with open_regular(data_dir.moved) as stream:
            file, _, progress = stream.read(MARKER_BYTES_MAX).rpartition(b"\n")
        return Path(os.fsdecode(file)), msgspec.json.decode(progress, type=_Progress)
    except (OSError, msgspec.DecodeError):
        return None


def _require_no_active_seat(data_dir: DataDir) -> None:
    if data_dir.identity.exists() and not data_dir.moved.exists():
        raise OperatorError(
            f"{data_dir.root} already has keys: import this seat into another data directory"
        )


def _check_destination(data_dir: DataDir, seat: DataDir, file: Path, progress: _Progress) -> None:
    """Raise `OperatorError` unless the directory is unused or `seat` can safely replace it."""
    _require_no_active_seat(data_dir)
    marker = _read_marker(data_dir)
    if data_dir.identity.exists():
        if data_dir.identity.read_bytes() != seat.identity.read_bytes():
            raise OperatorError(
                f"{data_dir.root} has the keys of another seat: choose another data directory"
            )
        if marker is not None and progress < marker[1]:
            raise OperatorError(
                f"{file} is older than the seat in {data_dir.root}, so the node could sign "
                "conflicting votes: delete it, and import the file that you exported last"
            )
    # An import that was interrupted before it moved the key has written only this marker.
    elif marker != (file.absolute(), progress):
        require_unused(data_dir, ignore=seat.root)
    if any(file.resolve() == (data_dir.root / name).resolve() for name in SEAT_FILES):
        raise OperatorError(f"the import would overwrite {file} itself: rename that file")


def _move_seat(seat: DataDir, data_dir: DataDir, table: Table) -> None:
    for name in (*SEAT_FILES, f"{STORE_FILE}-shm"):
        source = seat.root / name  # Verifying the store may have left an empty log and its index.
        if name in SEAT_FILES and source.exists() and source.stat().st_size:
            source.replace(data_dir.root / name)
        else:  # An old log must not be applied to the imported store.
            (data_dir.root / name).unlink(missing_ok=True)
    SigningWatermark(data_dir.root, table.chain_id).mark_as_moved()
    sync_directory(data_dir.root)
    data_dir.moved.unlink()
    sync_directory(data_dir.root)
