"""What the guest server keeps across restarts: its port and the guest invite.

The invite is the secret in the QR code that lets a guest join without approval.
"""

import secrets
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.storage.config import DataDir
from node.storage.files import open_regular, read_checksummed, write_atomic, write_file

INVITE_BYTES = 12
"""Far too many to guess over the network, and few enough for a QR code that fits a terminal."""
_TAG = "guest-invite"
_PORT_FILE_BYTES_MAX = 64


def load_guest_invite(data_dir: DataDir) -> str:
    """Return the guest invite as URL-safe text. The first call creates and stores it.

    Raises:
        OperatorError: The file is damaged, or cannot be read or written.
    """
    path = data_dir.guest_invite
    if not path.exists():
        write_atomic(path, _TAG, secrets.token_urlsafe(INVITE_BYTES).encode(), replace=False)
    return read_checksummed(path, _TAG, 2 * INVITE_BYTES).decode()


@dataclass(frozen=True, slots=True)
class PortFile:
    """A text file with the guest server's port."""

    path: Path

    def load(self) -> int:
        """Return the port, or 0 if the file is missing or holds no port."""
        with suppress(OSError, ValueError), open_regular(self.path) as stream:
            port = int(stream.read(_PORT_FILE_BYTES_MAX))
            return port if 0 < port < 1 << 16 else 0
        return 0

    def save(self, port: int) -> None:
        """Replace the file atomically. Raises `OperatorError`."""
        write_file(self.path, b"%d\n" % port, replace=True)
