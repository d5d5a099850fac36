"""Finds the data directory, checks it at the start, and finds a spare folder if it is unusable.

Nothing can be written into a folder that has failed, so it cannot name its spare. The spare's name
is derived from the path of the failed folder instead.
"""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path

from node import system
from node.errors import FolderError, OperatorError, describe_error, trying_to
from node.storage import files
from node.storage.config import APP_LOG_FILE, DataDir
from node.text_input import decode_text

REDIRECT_FILE = "use-folder.txt"
"""A text file in a data directory with the path of another one to use instead."""
SPARE_FILE = "replaces-folder.txt"
"""Marks a spare folder that the player has chosen. For people, it names the folder that failed."""
REDIRECTS_MAX = 8
"""The most redirects that are followed, in case they form a loop."""
PATH_BYTES_MAX = 4096


def resolve_folder(given: str | os.PathLike[str]) -> Path:
    """Like `find_folder`, for a path as a user has given it, which may start with `~`."""
    if not (text := os.fspath(given)):
        raise OperatorError(f"{text!r} is not a directory")
    try:
        path = Path(text).expanduser()
    except RuntimeError:
        raise OperatorError(f"the home directory in {text!r} does not exist") from None
    return find_folder(path)


def find_folder(path: Path) -> Path:
    """Return the folder to use for `path`, after redirects and spares. Raises `OperatorError`."""
    for _ in range(REDIRECTS_MAX):
        if spare := next(filter(_is_chosen, _spares(path)), None):
            path = spare
        elif _has_redirect(path):
            file = path / REDIRECT_FILE
            data = files.read_if_present(file, PATH_BYTES_MAX) or b""
            try:
                text = decode_text(data).strip()
            except ValueError as error:
                raise OperatorError(
                    f"cannot read {file}: {error}. Write the folder's path into it again"
                ) from None
            path = Path(text.strip('"')).expanduser()  # Windows copies a path with quotes.
            if not (path.is_absolute() and str(path).isprintable()):
                raise OperatorError(f"{file} must hold the full path of a folder, as plain text")
        elif files.exists(path, skips_closed=True) and not path.is_dir():
            raise FolderError(path, f"{path} is not a directory")
        else:
            return path
    raise OperatorError(f"more than {REDIRECTS_MAX} files {REDIRECT_FILE} lead to {path}")


def _has_redirect(folder: Path) -> bool:
    try:
        return files.exists(folder / REDIRECT_FILE, skips_closed=True)
    except OperatorError as error:
        raise FolderError(folder, str(error)) from None


@contextmanager
def kept_or_temporary(keep: Path | None) -> Iterator[Path]:
    """Yield `keep` as an absolute path, or else a temporary directory, which is deleted on exit."""
    if keep is not None:
        yield keep.absolute()
        return
    with tempfile.TemporaryDirectory(prefix="bitcraps-", ignore_cleanup_errors=True) as root:
        yield Path(root)


def check_folder(data_dir: DataDir) -> None:
    """Create or repair a data directory for a node, unless one runs there. Raises `FolderError`."""
    if files.is_locked(data_dir.root):
        return
    try:
        files.require_usable_disk(data_dir.root)
        _repair_permissions(data_dir)
    except (OperatorError, OSError) as error:
        raise FolderError(data_dir.root, describe_error(error)) from None


def _repair_permissions(data_dir: DataDir) -> None:
    """Undo what a restored backup or a start as another user has done, or raise if that fails."""
    root = data_dir.root
    for path in (data_dir.identity, data_dir.tables_root, data_dir.results, root / files.LOCK_FILE):
        if _is_denied(path, os.R_OK if path == data_dir.identity else os.R_OK | os.W_OK):
            raise OperatorError(
                f"you have no permission to use {path}, perhaps because BitCraps was once started "
                "as an administrator"
            )
    # Unreadable settings or lobbies hold the player's choices, so their readers report them.
    private = [] if _is_denied(data_dir.app_settings, os.R_OK) else [data_dir.app_settings]
    replaceable = [root / APP_LOG_FILE]
    if files.exists(data_dir.identity):  # Otherwise, files with these names are not a node's.
        private += [data_dir.identity, data_dir.tables_root, data_dir.results]
        replaceable += [data_dir.current_marker, data_dir.lobby, root / "node.log"]
    for path in replaceable:
        if _is_denied(path, os.R_OK | os.W_OK):
            files.set_aside(path)
    for path in private:
        if files.exists(path) and not system.is_link(path):
            files.make_private(path)


def _is_denied(path: Path, mode: int) -> bool:
    return files.exists(path) and not os.access(path, mode)


def find_spare(folder: Path) -> Path | None:
    """Return a usable folder that can take the place of `folder`, if there is one."""
    for spare in _spares(folder):
        try:
            with suppress(OperatorError):
                _prepare(spare)
                return spare
        finally:
            with suppress(OSError):  # It has been used before, or could not be created.
                spare.rmdir()
    return None


def choose_spare(folder: Path, spare: Path) -> None:
    """Make `find_folder` lead from `folder` to its `spare`. Raises `OperatorError`."""
    _prepare(spare)
    files.write_file(spare / SPARE_FILE, os.fsencode(folder.absolute()), replace=True)


def _spares(folder: Path) -> list[Path]:
    with trying_to("find the current directory"):
        suffix = sha256(os.fsencode(folder.absolute())).hexdigest()[:8]
    return [parent / f"BitCraps-{suffix}" for parent in system.spare_parents()]


def _prepare(spare: Path) -> None:
    files.require_usable_disk(spare)
    if not system.is_own(spare):
        raise OperatorError(f"{spare} belongs to another user")


def _is_chosen(spare: Path) -> bool:
    try:
        # Another user can create a folder of this name, with a key that they know.
        return files.exists(spare / SPARE_FILE, skips_closed=True) and system.is_own(spare)
    except OperatorError:  # A failed home directory must not block the folders on other disks.
        return False
