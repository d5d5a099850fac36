"""Encryption at rest for the secrets in a node's journal (PROTOCOL 9.2).

The journal keeps the keys of later epochs and the decrypted shares for as long as their epoch needs
them. The encryption key is derived from the master secret, so the key file's passphrase also
protects these secrets in a copy of the data directory.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV
from msgspec.structs import replace

from consensus.encoding import encode
from consensus.protocol.effects import (
    EpochKeysLogged,
    LogRecord,
    Recovered,
    SealLogged,
    SharesLogged,
)
from node.errors import OperatorError
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys
from node.storage.store import Store

_SECRET_FIELDS: dict[type, tuple[str, ...]] = {
    EpochKeysLogged: ("vote_seed", "box_secret"),
    SharesLogged: ("shares",),
}


def without_secrets(recovered: Recovered) -> Recovered:
    """Return the journal contents without the records that need the node's keys to decrypt."""
    return replace(recovered, epoch_keys=(), shares=())


def read_own_shares(directory: Path, keys: Keys) -> Recovered:
    """Return this node's decrypted dice shares, and its records of each epoch's last block.

    They are read from the table's store in `directory`, which a running node may be using.

    Raises:
        OperatorError: The store is missing or corrupted, or belongs to other keys.
    """
    with closing(Store(directory)) as store:
        seals, shares = store.all_records(SealLogged), store.all_records(SharesLogged)
    return _decrypted(Recovered.of((*seals, *shares)), AESSIV(keys.storage_secret), store.path)


class EncryptedJournal:
    """Wraps a node's journal to encrypt private keys and shares before they are stored.

    AES-SIV (RFC 5297) is deterministic. The store can therefore compare a record that is written
    twice, and there is no nonce that a restored backup could reuse.
    """

    def __init__(self, store: NodeJournal, keys: Keys) -> None:
        self._store = store
        self._cipher = AESSIV(keys.storage_secret)

    def append(self, records: Sequence[LogRecord]) -> None:
        """Encrypt the secrets in `records`, and write all records atomically and durably."""
        self._store.append([_transform_secrets(record, self._cipher.encrypt) for record in records])

    def checkpoint(self) -> None:
        """Move all write-ahead log entries into the database, like `NodeJournal.checkpoint`."""
        self._store.checkpoint()

    def load(self) -> Recovered:
        """Return the journal contents that a replica needs to restart, with secrets decrypted."""
        return _decrypted(self._store.load(), self._cipher, self._store.path)


def _decrypted(recovered: Recovered, cipher: AESSIV, path: Path) -> Recovered:
    try:
        keys = tuple(_transform_secrets(record, cipher.decrypt) for record in recovered.epoch_keys)
        shares = tuple(_transform_secrets(record, cipher.decrypt) for record in recovered.shares)
    except InvalidTag:
        message = f"cannot decrypt the secrets in {path} with the keys in this data directory"
        raise OperatorError(message) from None
    return replace(recovered, epoch_keys=keys, shares=shares)


def _transform_secrets[Logged: LogRecord](
    record: Logged, transform: Callable[[bytes, list[bytes]], bytes]
) -> Logged:
    """Return `record` with `transform` applied to each of its secret fields, if it has any.

    The field name and all public fields are passed as associated data, which binds each ciphertext
    to its row and column.
    """
    names = _SECRET_FIELDS.get(type(record), ())
    public = [getattr(record, name) for name in record.__struct_fields__ if name not in names]
    for name in names:
        value = transform(getattr(record, name), [name.encode(), encode(public)])
        record = replace(record, **{name: value})
    return record
