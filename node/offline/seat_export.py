"""Move a player's seat (their keys, tables and results) to another computer in one archive file.

Two data directories with the same keys could sign conflicting votes. Export therefore disables the
old directory before the archive is complete, and import deletes the archive. Export disables a
directory by writing a marker file with two lines: the path of the archive, and how far the node had
got at each table (`_Progress`).
"""

import os
import re
import shutil
import sys
import zipfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, TypeAlias

import msgspec

from node import system
from node.errors import OperatorError
from node.network.address_book import load_address_book
from node.runtime.personal_limits import PersonalLimits
from node.storage.archive import ArchiveError, check_index_size, extract
from node.storage.config import (
    APP_FILES,
    CHAIN_ID_HEX,
    LOCAL_FILES,
    LOCAL_TABLE_FILES,
    MARKER_BYTES_MAX,
    SEAT_DIRS,
    SEAT_FILES,
    TABLE_FILES,
    DataDir,
    read_config,
    require_no_links,
    require_not_exported,
    require_unused,
)
from node.storage.files import (
    LOCK_FILE,
    lock_data_dir,
    make_directory,
    open_regular,
    require_absent,
    write_file,
)
from node.storage.keystore import is_encrypted
from node.storage.sqlite_wal import check_log
from node.storage.store import STORE_FILE, Store
from node.storage.table_file import OtherVersionError, load_table
from node.storage.wal import read_entries
from node.storage.watermark import WATERMARK_FILE, SigningWatermark

_SEAT_NAME = re.compile(
    "|".join((
        *map(re.escape, SEAT_FILES),
        *(f"tables/{CHAIN_ID_HEX.pattern}/{re.escape(name)}" for name in TABLE_FILES),
        # Windows treats names such as `nul` and `com1.x` as devices, and drops a final period.
        r"results(/(?!(?i:con|prn|aux|nul|com\d|lpt\d)\b)\w[\w.-]*(?<!\.)){1,2}",
    )),
    re.ASCII,
)  # fmt: skip
"""Matches the relative path of each file that is exported when a player changes computers."""


class _Progress(NamedTuple):
    """How far one table's signing watermark, database and write-ahead log have advanced.

    If a player's data exists in two copies, the more recent copy has the greater `_Progress`.
    """

    watermark: tuple[int, int]
    store_position: int
    log_entries: int


_SeatProgress: TypeAlias = dict[str, _Progress]
"""How far a copy of a player's data has advanced at each table, by hexadecimal chain id."""


def export_seat(data_dir: DataDir, file: Path) -> None:
    """Write the keys, tables and results to a new archive, and disable the data directory.

    Raises:
        OperatorError: A node is running there, the directory has no intact seat or is already
            disabled, or the archive already exists or cannot be written.
    """
    require_absent(file)
    read_config(data_dir)  # Do not create a lock file in an unrelated directory.
    if _is_node_path(data_dir, file):
        raise OperatorError(f"a node uses the name {file} itself: choose another file name")
    # A link could put any of the user's files into the archive, unless the content is verified.
    require_no_links(data_dir)
    with lock_data_dir(data_dir.root):
        require_not_exported(data_dir)
        for chain_id in data_dir.table_ids():
            watermark = SigningWatermark(data_dir.table_dir(chain_id).root, chain_id)
            if not watermark.is_original:  # A restored backup still needs the recovery check.
                watermark.mark_as_copy()
        # Do not disable the directory for an archive that `import` refuses.
        progress = _check_seat(data_dir)
        try:
            check_index_size(_seat_names(data_dir))
            _write_archive(data_dir, file, progress)
        except ArchiveError as error:
            raise OperatorError(f"cannot write {file}: {error}") from None
        except OSError as error:
            raise OperatorError(f"cannot write {file}: {error.strerror}") from None


def _is_node_path(data_dir: DataDir, file: Path) -> bool:
    """Return True if a node in the data directory may write or delete `file`.

    Case is ignored, as in the default file systems of macOS and Windows.
    """
    names = (*SEAT_FILES, *SEAT_DIRS, *LOCAL_FILES, *APP_FILES, LOCK_FILE)
    paths = (data_dir.root / name for name in names)
    target = Path(str(file.resolve()).casefold())
    return any(target.is_relative_to(str(path.resolve()).casefold()) for path in paths)


def _seat_names(seat: DataDir) -> list[str]:
    """Return the relative paths of the files in `seat` that are exported, the key file first."""
    paths = [seat.root / name for name in SEAT_FILES]
    paths += sorted(path for name in SEAT_DIRS for path in (seat.root / name).rglob("*"))
    names = (path.relative_to(seat.root).as_posix() for path in paths if path.is_file())
    return [name for name in names if _SEAT_NAME.fullmatch(name)]


def _write_archive(data_dir: DataDir, file: Path, progress: _SeatProgress) -> None:
    # A killed process would leave the keys in a temporary file that the user does not know about.
    # None is needed, because a ZIP file is invalid until closing it appends the list of files.
    stream = system.create_private(file)
    try:
        with stream:
            with zipfile.ZipFile(stream, "w", strict_timestamps=False) as archive:
                for name in _seat_names(data_dir):
                    archive.write(data_dir.root / name, name)
                stream.flush()
                system.sync(stream.fileno())
                _disable(data_dir, file, progress)
            stream.flush()
            system.sync(stream.fileno())
        system.sync_directory(file.parent)
    except BaseException:
        system.remove(file)
        system.remove(data_dir.moved)
        raise


def import_seat(data_dir: DataDir, file: Path) -> None:
    """Unpack an exported seat into a data directory, and delete the archive.

    Nothing changes until the whole archive has been verified. An interrupted import leaves the
    directory disabled, and can be repeated.

    Raises:
        OperatorError: The directory has another seat or a file that the import would overwrite, or
            the archive is damaged, older than the directory, or not written by `export_seat`.
    """
    _require_no_active_seat(data_dir)
    try:
        with _staging_dir(data_dir) as seat:
            extract(file, seat.root, _SEAT_NAME.fullmatch)
            try:
                progress = _check_seat(seat)
            except OperatorError as error:
                raise ArchiveError(str(error).replace(f"{seat.root}{os.sep}", "its ")) from None
            _check_destination(data_dir, seat, file, progress)
            with lock_data_dir(data_dir.root):
                # Another command may have been faster.
                _check_destination(data_dir, seat, file, progress)
                _disable(data_dir, file, progress)
                _move_seat(seat, data_dir)
    except (OSError, ArchiveError) as error:
        raise OperatorError(f"cannot import the seat from {file}: {error}") from None
    try:
        system.remove(file.resolve())  # Deleting only a link would leave a second copy of the keys.
        system.remove(file)
    except OSError as error:
        raise OperatorError(
            f"the seat was imported, but {file} cannot be deleted ({error.strerror}): delete it "
            "yourself, and never import it again"
        ) from None


@contextmanager
def _staging_dir(data_dir: DataDir) -> Iterator[DataDir]:
    """Lock and yield an empty directory into which to unpack a player's exported files.

    Files that a killed import has left there are deleted first. Afterwards the directory is
    removed, with any parent that was created for it and is still empty.
    """
    staging = data_dir.import_staging
    if system.is_link(staging) or (staging.exists() and not system.is_own(staging)):
        raise OperatorError(f"{staging} is a link or belongs to another user: rename it")
    created = [path for path in staging.absolute().parents if not path.exists()]

    def delete_seat_files() -> None:
        for name in SEAT_FILES:
            system.remove(staging / name)
        for name in SEAT_DIRS:
            shutil.rmtree(staging / name, ignore_errors=True)

    with lock_data_dir(staging) as lock:
        try:
            delete_seat_files()
            yield DataDir(staging)
        finally:
            delete_seat_files()
            system.remove_locked(lock, staging / LOCK_FILE)
            with suppress(OSError):
                for directory in (staging, *created):
                    directory.rmdir()


def _check_seat(seat: DataDir) -> _SeatProgress:
    """Verify a player's files for an export or import, and return the progress at each table.

    Statistics and results are skipped, because damage to them cannot stop a node.

    Raises:
        OperatorError: A file is missing or damaged.
    """
    is_encrypted(seat.identity)  # This verifies the key file without asking for its passphrase.
    read_config(seat)
    PersonalLimits(seat.root, lambda _chain_id: None)
    seat.current()
    return {chain_id.hex(): _check_table(seat, chain_id) for chain_id in seat.table_ids()}


def _check_table(seat: DataDir, chain_id: bytes) -> _Progress:
    table_dir = seat.table_dir(chain_id)
    watermark = SigningWatermark(table_dir.root, chain_id)
    if not watermark.exists:
        raise OperatorError(f"{table_dir.root / WATERMARK_FILE} is missing or damaged")
    if not table_dir.table.exists():
        return _Progress(watermark.position, 0, 0)
    try:
        table = load_table(table_dir.table)
    except OtherVersionError:
        # This version can neither read the store nor sign anything at that table.
        return _Progress(watermark.position, sys.maxsize, 0)
    if table.chain_id != chain_id:
        raise OperatorError(f"{table_dir.table} belongs to another table")
    load_address_book(table_dir.address_book, table)
    if not (table_dir.root / STORE_FILE).exists():
        return _Progress(watermark.position, 0, 0)
    check_log(table_dir.root / STORE_FILE)
    with closing(Store(table_dir.root)) as store:
        if store.chain_id != chain_id:
            raise OperatorError(f"{store.path} belongs to another table")
        store.check()
        entries = list(read_entries(table_dir.root, store.position))
        return _Progress(watermark.position, store.position, len(entries))


def _disable(data_dir: DataDir, file: Path, progress: _SeatProgress) -> None:
    marker = bytes(file.absolute()) + b"\n" + msgspec.json.encode(progress)
    write_file(data_dir.moved, marker, replace=True)


def _read_marker(data_dir: DataDir) -> tuple[Path, _SeatProgress] | None:
    """Return the archive path and the progress that an export wrote into its marker file.

    Return None if the data directory has no readable marker file.
    """
    try:
        with open_regular(data_dir.moved) as stream:
            file, _, progress = stream.read(MARKER_BYTES_MAX).rpartition(b"\n")
        return Path(os.fsdecode(file)), msgspec.json.decode(progress, type=_SeatProgress)
    except (OSError, UnicodeDecodeError, msgspec.DecodeError):
        return None


def _require_no_active_seat(data_dir: DataDir) -> None:
    if data_dir.identity.exists() and not data_dir.moved.exists():
        raise OperatorError(
            f"{data_dir.root} already has keys: import this seat into another data directory"
        )


def _check_destination(
    data_dir: DataDir, seat: DataDir, file: Path, progress: _SeatProgress
) -> None:
    """Raise `OperatorError` unless the exported files in `seat` can be imported into `data_dir`.

    `data_dir` must be unused, or be a disabled copy of the same player's data that is no newer than
    `seat`.
    """
    _require_no_active_seat(data_dir)
    marker = _read_marker(data_dir)
    if data_dir.identity.exists():
        if data_dir.identity.read_bytes() != seat.identity.read_bytes():
            raise OperatorError(
                f"{data_dir.root} has the keys of another seat: choose another data directory"
            )
        if marker is not None and any(
            name not in progress or progress[name] < earlier for name, earlier in marker[1].items()
        ):
            raise OperatorError(
                f"{file} is older than the seat in {data_dir.root}, so the node could sign "
                "conflicting votes: delete it, and import the file that you exported last"
            )
    # An import that was interrupted before it moved the key has written only this marker.
    elif marker != (file.absolute(), progress):
        require_unused(data_dir, ignore=seat.root)
    require_no_links(data_dir)
    if _is_node_path(data_dir, file):
        raise OperatorError(f"the import would overwrite {file} itself: rename that file")


def _move_seat(seat: DataDir, data_dir: DataDir) -> None:
    # Verifying a store may have left an empty log.
    names = [name for name in _seat_names(seat) if (seat.root / name).stat().st_size]
    targets = [data_dir.root / name for name in names]
    for name, target in zip(names, targets, strict=True):
        make_directory(target.parent)
        system.replace(seat.root / name, target)
    # An old log must not be applied to an imported store, and deleted files must not return.
    old_paths = {data_dir.root / name for name in _seat_names(data_dir)}
    for chain_id in seat.table_ids():
        table_root = data_dir.table_dir(chain_id).root
        old_paths |= {table_root / name for name in LOCAL_TABLE_FILES}
        SigningWatermark(table_root, chain_id).mark_as_moved()
    for path in old_paths.difference(targets):
        system.remove(path)
    for directory in {path.parent for path in old_paths}:
        system.sync_directory(directory)
    system.remove(data_dir.moved)
    system.sync_directory(data_dir.root)
