"""Runs before the program, and lets the standalone file be moved or replaced while it runs.

PyInstaller opens the file by its path for each import, and the app starts its bots by that path.
Both use a copy among the unpacked files instead, which PyInstaller deletes at exit. It has no
public interface for this, so `make test-dist` moves a running file.
"""

import ctypes
import os
import shutil
import sys
from contextlib import suppress
from pathlib import Path

import pyimod02_importers


def keep_copy() -> None:
    """Switch to the copy. Raises `OSError` if there is no room for it."""
    copy = Path(sys.prefix, "running", Path(sys.executable).name)
    copy.parent.mkdir()  # In a child process, it exists.
    shutil.copy(sys.executable, copy)
    pyimod02_importers.pyz_archive._filename = str(copy)  # noqa: SLF001
    # With raised privileges, PyInstaller starts only children from the same path as their parent.
    if not (hasattr(ctypes, "windll") and ctypes.windll.shell32.IsUserAnAdmin()):
        # The variable lets the children share the unpacked files.
        sys.executable = os.environ["_PYI_ARCHIVE_FILE"] = str(copy.resolve())


with suppress(OSError):
    keep_copy()
