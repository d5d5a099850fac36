"""PROTOCOL 9.2: whoever copies a folder reads no key and no share in it without the passphrase."""

import shutil
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest

from consensus.crypto.signing import key_id
from consensus.protocol.effects import (
    EpochKeysErased,
    EpochKeysLogged,
    LogRecord,
    SharesLogged,
    VoteLogged,
)
from node.storage.encryption import EncryptedJournal
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, create_keys, is_sealed, load_keys
from tests.node.storage.store_child import CHAIN_ID

PASSPHRASE = "seven come eleven"


def secrets_of(records: Sequence[LogRecord]) -> list[bytes]:
    """Return every secret that records of a journal hold."""
    found: list[bytes] = []
    for record in records:
        match record:
            case EpochKeysLogged():
                found += [record.vote_seed, record.box_secret]
            case SharesLogged():
                found.append(record.shares)
            case _:
                pass
    return found


def lying_open(folder: Path, secrets: Sequence[bytes]) -> list[str]:
    """Return the files of a folder that hold a secret as it is, or either end of one."""
    parts = {part for secret in secrets for part in (secret[:32], secret[-32:])}
    files = {path.name: path.read_bytes() for path in folder.iterdir() if path.is_file()}
    return sorted(name for name, data in files.items() if any(part in data for part in parts))


def keys_of(epoch: int) -> EpochKeysLogged:
    return EpochKeysLogged(
        epoch=epoch, vote_seed=b"vote%04d" % epoch * 4, box_secret=b"box %04d" % epoch * 4
    )


def shares_of(epoch: int, dealer: int) -> SharesLogged:
    text = b"".join(b"share %03d %03d %017d" % (epoch, dealer, at) for at in range(60))
    return SharesLogged(epoch=epoch, dealer=dealer, batch=0, deal=b"deal", shares=text)


def vote(view: int) -> VoteLogged:
    return VoteLogged(kind=1, epoch=0, view=view, digest=bytes(32), envelope=bytes(100))


SECRETS: list[LogRecord] = [keys_of(1), *(shares_of(1, dealer) for dealer in range(12)), keys_of(2)]


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Keys:
    path = tmp_path_factory.mktemp("keys") / "identity.key"
    create_keys(path, PASSPHRASE)
    assert is_sealed(path)
    return load_keys(path, PASSPHRASE)


def opened(folder: Path, keys: Keys) -> NodeJournal:
    return NodeJournal(folder, CHAIN_ID, key_id(keys.identity.public_key))


def test_a_copy_of_a_running_nodes_folder_holds_no_secret_that_can_be_read(
    tmp_path: Path, keys: Keys
) -> None:
    with closing(opened(tmp_path / "node", keys)) as store:
        journal = EncryptedJournal(store, keys)
        for view, record in enumerate(SECRETS):
            journal.append([record, vote(view)])
        journal.append([keys_of(1)])  # logged twice it is there once
        shutil.copytree(tmp_path / "node", tmp_path / "copy")
        found = journal.load()
        assert {*found.epoch_keys, *found.shares} == {*SECRETS}
        store.check()
    assert (tmp_path / "copy" / "store.db-wal").stat().st_size > 0, "the log was looked at too"
    assert lying_open(tmp_path / "copy", secrets_of(SECRETS)) == []


def test_an_old_folder_is_encrypted_at_its_next_start_and_keeps_no_trace(
    tmp_path: Path, keys: Keys
) -> None:
    """Rows that went and came have left copies in pages that SQLite has moved or freed."""
    with closing(opened(tmp_path, keys)) as store:
        for epoch in range(1, 20):
            store.append([keys_of(epoch), *(shares_of(epoch, dealer) for dealer in range(12))])
            store.append([vote(view) for view in range(20 * epoch, 20 * epoch + 20)])
        store.append([EpochKeysErased(epoch=15, keys=15)])
        before = store.load()
    ever: list[LogRecord] = [keys_of(epoch) for epoch in range(1, 20)]
    ever += [shares_of(epoch, dealer) for epoch in range(1, 20) for dealer in range(12)]
    assert lying_open(tmp_path, secrets_of(ever)) == ["store.db"], "this search does find them"
    for _ in range(2):  # the second start has nothing to do
        with closing(opened(tmp_path, keys)) as store:
            journal = EncryptedJournal(store, keys)
            assert lying_open(tmp_path, secrets_of(ever)) == []
            assert journal.load() == before
            store.check()
    assert lying_open(tmp_path, secrets_of(ever)) == []
