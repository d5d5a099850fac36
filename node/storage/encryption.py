"""What of a node's store nobody else may read, encrypted on its way in (PROTOCOL 9.2).

Later voting keys and opened shares lie in the store for as long as their epoch needs them. Their key
is derived from the master secret, so whoever copies the folder needs the passphrase for them too.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TypeAlias, TypeVar

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV

from consensus.encoding import encode
from consensus.protocol.effects import EpochKeysLogged, LogRecord, Recovered, SharesLogged
from node.errors import OperatorError
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys

SecretRecord: TypeAlias = EpochKeysLogged | SharesLogged
Secret = TypeVar("Secret", bound=SecretRecord)
_SECRETS: dict[type, tuple[str, ...]] = {
    EpochKeysLogged: ("vote_seed", "box_secret"),
    SharesLogged: ("shares",),
}


def readable(found: Recovered) -> Recovered:
    """Return what of a store can be read without its owner's keys."""
    return replace(found, epoch_keys=(), shares=())


class EncryptedJournal:
    """The journal of a folder's node: its store, with the secrets in it encrypted.

    AES-SIV (RFC 5297) makes the same of the same: the store compares what is logged twice, and there
    is no nonce that a restored copy could use again.
    """

    def __init__(self, store: NodeJournal, keys: Keys) -> None:
        """Write through `store`; what an earlier version left there in the clear is encrypted first.

        Raises:
            OperatorError: The disk refuses.
        """
        self._store = store
        self._cipher = AESSIV(keys.storage_secret)
        kept: list[SecretRecord] = [*store.every(EpochKeysLogged), *store.every(SharesLogged)]
        if any(map(self._is_clear, kept)):
            store.rewrite([self._encrypt(one) if self._is_clear(one) else one for one in kept])

    def append(self, records: Sequence[LogRecord]) -> None:
        """Make the records durable, all or none, like `NodeJournal.append`."""
        self._store.append(
            [self._encrypt(one) if isinstance(one, SecretRecord) else one for one in records]
        )

    def settle(self) -> None:
        """Bring all that is durable to where it is read, like `NodeJournal.settle`."""
        self._store.settle()

    def load(self) -> Recovered:
        """Return what a replica resumes from, like `NodeJournal.load`."""
        found = self._store.load()
        try:
            return replace(
                found,
                epoch_keys=tuple(map(self._decrypt, found.epoch_keys)),
                shares=tuple(map(self._decrypt, found.shares)),
            )
        except InvalidTag:
            raise OperatorError(
                f"the secrets in {self._store.path} do not open with the keys of this folder"
            ) from None

    def _is_clear(self, record: SecretRecord) -> bool:
        try:
            self._decrypt(record)
        except InvalidTag:
            return True
        return False

    def _encrypt(self, record: Secret) -> Secret:
        return _with_secrets(record, self._cipher.encrypt)

    def _decrypt(self, record: Secret) -> Secret:
        return _with_secrets(record, self._cipher.decrypt)


def _with_secrets(record: Secret, change: Callable[[bytes, list[bytes]], bytes]) -> Secret:
    """Return the record with changed secrets; each is bound to its column and to all that is public."""
    names = _SECRETS[type(record)]
    public = [getattr(record, name) for name in record.__struct_fields__ if name not in names]
    return msgspec.structs.replace(
        record,
        **{name: change(getattr(record, name), [name.encode(), encode(public)]) for name in names},
    )
