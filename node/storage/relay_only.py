"""Whether the player hides their IP address from a group (PROTOCOL 15.2).

The choice outlives the group's games. It is the name of an empty file, `GROUP.hidden` or
`GROUP.direct`, so no damage to the contents can change it. If both exist, the address is hidden.
"""

from pathlib import Path

from node import system
from node.errors import trying_to
from node.storage.config import DataDir
from node.storage.files import exists, list_directory, write_file

_HIDDEN, _DIRECT = ".hidden", ".direct"


def load_relay_only(data_dir: DataDir, group: bytes) -> bool | None:
    """Return the stored choice, or None without one. Raises `OperatorError` if that is unknown."""
    if _is_marked(_path(data_dir, group, _HIDDEN)):
        return True
    return False if _is_marked(_path(data_dir, group, _DIRECT)) else None


def save_relay_only(data_dir: DataDir, group: bytes, *, is_hidden: bool) -> None:
    """Durably store the choice for a group. Raises `OperatorError`."""
    if load_relay_only(data_dir, group) != is_hidden:
        new, old = (_HIDDEN, _DIRECT) if is_hidden else (_DIRECT, _HIDDEN)
        write_file(_path(data_dir, group, new), b"", replace=True)
        _unmark(_path(data_dir, group, old))


def forget_direct(data_dir: DataDir, group: bytes) -> None:
    """Delete the choice for a group that has no table, unless it is to hide the address."""
    _unmark(_path(data_dir, group, _DIRECT))


def copy_hidden_groups(source: DataDir, target: DataDir) -> None:
    """Hide the address in `target` wherever `source` hides it. Raises `OperatorError`."""
    for path in list_directory(source.results):
        if path.suffix == _HIDDEN:
            write_file(target.results / path.name, b"", replace=True)


def _path(data_dir: DataDir, group: bytes, suffix: str) -> Path:
    return data_dir.results / f"{group.hex()}{suffix}"


def _is_marked(path: Path) -> bool:
    return exists(path, follow_symlinks=False)


def _unmark(path: Path) -> None:
    if _is_marked(path):
        with trying_to(f"delete {path}"):
            system.remove(path)
            system.sync_directory(path.parent)
