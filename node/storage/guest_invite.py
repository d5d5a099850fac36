"""The guest invite: the secret in the QR code that lets a guest join without approval."""

import secrets

from node.storage.config import DataDir
from node.storage.files import read_checksummed, write_atomic

INVITE_BYTES = 12
"""Far too many to guess over the network, and few enough for a QR code that fits a terminal."""
_TAG = "guest-invite"


def load_guest_invite(data_dir: DataDir) -> str:
    """Return the guest invite as URL-safe text. The first call creates and stores it.

    Raises:
        OperatorError: The file is damaged, or cannot be read or written.
    """
    path = data_dir.guest_invite
    if not path.exists():
        write_atomic(path, _TAG, secrets.token_urlsafe(INVITE_BYTES).encode(), replace=False)
    return read_checksummed(path, _TAG, 2 * INVITE_BYTES).decode()
