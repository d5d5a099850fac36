"""A disk that fails whenever somebody looks at one path."""

import errno
import io
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

DISK_ERROR = rf"cannot read .*: {os.strerror(errno.EIO)}"
"""Matches the message of the `OperatorError` that reports such a failure."""


@contextmanager
def hidden_by_disk_error(hidden: Path) -> Iterator[None]:
    """Make every attempt to find or list `hidden` fail with EIO, during a `with` block."""

    def failing(call: Callable[..., object], path: Path, *rest: object, **options: int) -> object:
        if str(path).rstrip(os.sep) != str(hidden):
            return call(path, *rest, **options)
        if call.__name__ == "access":  # It reports every error as False.
            return False
        raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))

    with pytest.MonkeyPatch.context() as patch:
        for name in "stat", "lstat", "access", "scandir":
            patch.setattr(os, name, partial(failing, getattr(os, name)))
        yield


@contextmanager
def unreadable_by_disk_error(unreadable: Path) -> Iterator[None]:
    """Let the file `unreadable` be found, but make opening it fail with EIO, in a `with` block."""

    def failing(call: Callable[..., object], path: Path, *rest: object, **options: int) -> object:
        if str(path) == str(unreadable):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return call(path, *rest, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(io, "open", partial(failing, io.open))
        yield
