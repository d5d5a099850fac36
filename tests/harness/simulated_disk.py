"""A directory whose power a test can cut."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from netsim.model.file_system import FILE_SYSTEM, FileSystem, simulated_syncs


@contextmanager
def simulated_disk(root: Path, seed: int) -> Iterator[FileSystem]:
    """Yield a disk that holds the existing directory `root`. `seed` decides what a cut loses."""
    token = FILE_SYSTEM.set(disk := FileSystem(root, str(seed), lambda: None))
    try:
        with simulated_syncs(), disk.mounted():
            yield disk
    finally:
        FILE_SYSTEM.reset(token)
