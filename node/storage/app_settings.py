"""The app's stored settings, such as the ports and token that must survive a restart.

With them, open browser pages and peers can still reach the restarted node.
"""

from typing import Annotated

import msgspec

from consensus.encoding import Record, encode
from node.storage.config import DataDir
from node.storage.files import read_choices, write_atomic

SETTINGS_BYTES_MAX = 64 << 10
"""Far more than the longest settings, because a longer file would keep the app from starting."""
_TAG = "app-settings"
Port = Annotated[int, msgspec.Meta(ge=0, le=65_535)]


class AppSettings(Record, frozen=True):
    """The app's private settings.

    Attributes:
        port: The loopback port of the page, or 0 before the first start.
        token: The bearer token in the page's link.
        used_ms: When the app or a game was last started, in milliseconds since the Unix epoch.
        nickname: The name that the player last entered, or "".
        is_playing: True if the app was at the current table when it stopped.
        guest_group: The id of the group at whose table the app last served guests.
        guest_port: The guest server's port, or 0. A browser keeps a guest's key for each port.
        table_port: The port that the node picked for its last table, or 0.
        bluetooth: True if the player has turned on the app's Bluetooth switch.
        guest_network: The interface whose address the player has chosen for the QR code, or "".
        forgeable_url: The public address whose proxy lets clients choose their address, or "".
        is_table: True if the lobbies that the app opens use this computer as the table.
        phones_may_start: False if the player does not let phones start a game at that table.
    """

    port: Port = 0
    token: str = ""
    used_ms: int = 0
    nickname: str = ""
    is_playing: bool = False
    guest_group: bytes = b""
    guest_port: Port = 0
    table_port: Port = 0
    bluetooth: bool = False
    guest_network: str = ""
    forgeable_url: str = ""
    is_table: bool = False
    phones_may_start: bool = True


def load_app_settings(data_dir: DataDir) -> AppSettings:
    """Return the stored settings, or the defaults if there are none.

    Raises `OperatorError` if the file cannot be read, because the defaults may allow more than the
    player has chosen.
    """
    remedy = "check the app's settings, such as whether phones may start a game"
    stored = read_choices(data_dir.app_settings, _TAG, SETTINGS_BYTES_MAX, AppSettings, remedy)
    return AppSettings() if stored is None else stored


def update_app_settings(data_dir: DataDir, **changes: object) -> None:
    """Change fields of the stored `AppSettings`, atomically. Raises `OperatorError`."""
    stored = load_app_settings(data_dir)
    if (settings := msgspec.structs.replace(stored, **changes)) != stored:
        write_atomic(data_dir.app_settings, _TAG, encode(settings), replace=True)
