"""Read the store of another release without changing any of its files.

Even a read-only SQLite connection creates files, and the recovery after a crash rewrites the store.
Both therefore happen in a temporary copy.
"""

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import override

from consensus.protocol.effects import RollLogged
from node.errors import OperatorError, trying_to
from node.storage.files import LOCK_FILE, exists, is_locked, require_regular
from node.storage.journal import RECOVERY_FILES, open_for_reading
from node.storage.store import STORE_FILE, Store


class _StoreCopy(Store):
    """A copy of a store, whose error messages name the original."""

    def __init__(self, copy: Path, original: Path) -> None:
        super().__init__(copy)
        self.path = original / STORE_FILE

    @override
    def rolls(self) -> Iterator[RollLogged]:
        return iter([*self._verified_rolls()])  # The base class would open `path`.


@contextmanager
def open_copy(directory: Path) -> Iterator[Store]:
    """Like `open_for_reading`, but nothing in `directory` changes. Raises `OperatorError`."""
    if is_locked(directory):  # A copy could be torn, and the running node has no need of recovery.
        with closing(open_for_reading(directory)) as live:
            yield live
        return
    with trying_to("create a temporary directory"):
        temporary = TemporaryDirectory(prefix="bitcraps-")
    with temporary as copy:
        for source in (directory / name for name in RECOVERY_FILES if name != LOCK_FILE):
            require_regular(source)
            with trying_to(f"copy {source} to {copy}"):
                if exists(source):
                    shutil.copyfile(source, Path(copy, source.name))
        try:
            open_for_reading(Path(copy)).close()
        except OperatorError as error:
            raise OperatorError(str(error).replace(copy, str(directory))) from None
        with closing(_StoreCopy(Path(copy), directory)) as store:
            yield store
