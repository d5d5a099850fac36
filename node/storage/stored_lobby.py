"""The lobby that a node hosts, stored so that its invite still works after a restart.

An invite consists of a group id, a secret that follows from that id and the roster, a port, and the
settings for internet play. The roster and the port have files of their own.
"""

from typing import Annotated

from msgspec import Meta

from consensus.encoding import Record, encode
from node import system
from node.errors import DiskError, OperatorError, trying_to
from node.game.registry import missing_package_in
from node.game.versions import KNOWN_RULES, NEWEST_RULES
from node.storage.config import DataDir
from node.storage.files import exists, read_choices, write_atomic
from node.storage.internet import InternetSettings

FILE_BYTES_MAX = 64 << 10
"""Several times the size of the longest rules and settings for internet play."""
_TAG = "lobby"


class StoredLobby(Record, frozen=True):
    """A lobby that has neither started its game nor been closed.

    The fields that are not listed here are those of `NewTable`.

    Attributes:
        group: The id of its group.
        is_first: True if the group was created for this lobby.
        in_app: True if the app hosts it, and so reopens it when it starts.
        last_table: The result of `last_table_id` when the lobby was opened.
        internet: Its settings for internet play, if it has any.
        rules_version: The version that can read `params` and the invite.
    """

    group: bytes
    is_first: bool
    in_app: bool
    last_table: str
    name: str
    params: bytes
    previous: bytes
    keeps_stacks: bool
    internet: Annotated[tuple[InternetSettings, ...], Meta(max_length=1)] = ()
    rules_version: int = NEWEST_RULES

    def can_reopen(self, data_dir: DataDir) -> bool:
        """Return False if this program lacks its rules, or if another table has become current.

        That is the lobby's own table if the node crashed just after it had started the game.
        Raises `DiskError`.
        """
        if self.rules_version not in KNOWN_RULES or missing_package_in(self.params):
            return False
        return self.last_table == last_table_id(data_dir)


def last_table_id(data_dir: DataDir) -> str:
    """Return the hexadecimal id of the table that was last made current, or "" if it is unknown.

    Raises `DiskError` if the disk fails to read the file that names the table.
    """
    try:
        table_dir = data_dir.last_used()
    except DiskError:
        raise
    except OperatorError:
        return ""
    return "" if table_dir is None else table_dir.root.name


def load_lobby(data_dir: DataDir) -> StoredLobby | None:
    """Return the stored lobby, if there is one. Raises `OperatorError` if it cannot be read.

    A new lobby in its place would end the old invite, and might show a hidden IP address.
    """
    remedy = "open the table again with the settings that you want, and send its new invite"
    return read_choices(data_dir.stored_lobby, _TAG, FILE_BYTES_MAX, StoredLobby, remedy)


def save_lobby(data_dir: DataDir, lobby: StoredLobby) -> None:
    """Replace the stored lobby atomically. Raises `OperatorError`."""
    write_atomic(data_dir.stored_lobby, _TAG, encode(lobby), replace=True)


def delete_lobby(data_dir: DataDir) -> None:
    """Durably delete the stored lobby, if there is one. Raises `OperatorError`."""
    if exists(data_dir.stored_lobby):
        with trying_to(f"delete {data_dir.stored_lobby}"):
            system.remove(data_dir.stored_lobby)
            system.sync_directory(data_dir.root)
