"""Plug-in files, which add a tester's own code to a scenario. This module never runs one."""

import re
from hashlib import blake2b
from os import PathLike
from pathlib import Path
from typing import override

from node.errors import OperatorError
from node.text_input import read_text

SOURCE_BYTES_MAX = 1 << 20
"""Size limit of a plug-in, whose source is sent along with every task of a Dask sweep."""
NAME_PATTERN = r"[\w.-]{1,60}\.py"
"""The names of plug-in files. They appear in replay tokens, so they must be safe in a shell."""


class PluginError(OperatorError):
    """A plug-in is missing, has changed, or cannot be loaded."""


class PluginFile:
    """A plug-in's file name and source code.

    A scenario file or a token can only name a plug-in, which leaves `source` None. Code comes from
    `read_plugin` alone, so that opening a stranger's scenario or token never executes anything.
    """

    def __init__(self, name: str, source: str | None = None) -> None:
        """Store the name and source. Raises `ValueError` unless `name` is a plain `.py` name."""
        if not re.fullmatch(NAME_PATTERN, name, re.ASCII):
            raise ValueError(
                f"{name[:80]!r} is not a plug-in name; use at most 60 ASCII letters, digits, "
                "dots, hyphens and underscores, followed by .py"
            )
        self.name, self.source = name, source

    @property
    def digest(self) -> str:
        """A short hash of the source code."""
        return blake2b((self.source or "").encode(), digest_size=6).hexdigest()

    @override
    def __str__(self) -> str:
        return self.name

    @override
    def __eq__(self, other: object) -> bool:
        return isinstance(other, PluginFile) and self.name == other.name

    @override
    def __hash__(self) -> int:
        return hash(self.name)


def read_plugin(path: str | PathLike[str]) -> PluginFile:
    """Read a plug-in file. Line endings are normalized, so its digest is the same on every system.

    Raises:
        PluginError: The file is unreadable, too long, or has an unsuitable name.
    """
    try:
        return PluginFile(Path(path).name, read_text(Path(path), SOURCE_BYTES_MAX))
    except (OSError, ValueError) as error:
        raise PluginError(f"cannot read the plug-in {path}: {error}") from None
