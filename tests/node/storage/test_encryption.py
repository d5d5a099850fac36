"""A copied data directory reveals no key or share without the passphrase (PROTOCOL 9.2)."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from consensus.crypto.signing import key_id
from consensus.protocol.effects import (
    EpochKeysLogged,
    LogRecord,
    SharesLogged,
    VoteLogged,
)
from node.errors import OperatorError
from node.storage.encryption import EncryptedJournal
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, create_keys, is_encrypted, load_keys
from tests.node.storage.directories import files_with_plaintext, secrets_of
from tests.node.storage.store_child import CHAIN_ID

PASSPHRASE = "seven come eleven"


def epoch_keys(epoch: int) -> EpochKeysLogged:
    return EpochKeysLogged(
        epoch=epoch, vote_seed=b"vote%04d" % epoch * 4, box_secret=b"box %04d" % epoch * 4
    )


def dealer_shares(epoch: int, dealer: int) -> SharesLogged:
    shares = b"".join(b"share %03d %03d %017d" % (epoch, dealer, index) for index in range(60))
    return SharesLogged(epoch=epoch, dealer=dealer, batch=0, deal=b"deal", shares=shares)


def vote(view: int) -> VoteLogged:
    return VoteLogged(kind=1, epoch=0, view=view, digest=bytes(32), envelope=bytes(100))


SECRETS: list[LogRecord] = [
    epoch_keys(1),
    *(dealer_shares(1, dealer) for dealer in range(12)),
    epoch_keys(2),
]


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Keys:
    path = tmp_path_factory.mktemp("keys") / "identity.key"
    create_keys(path, PASSPHRASE)
    assert is_encrypted(path)
    return load_keys(path, PASSPHRASE)


def open_journal(data_dir: Path, keys: Keys) -> NodeJournal:
    return NodeJournal(data_dir, CHAIN_ID, key_id(keys.identity.public_key))


@pytest.mark.slow
def test_copy_of_live_data_dir_contains_no_plaintext_secret(tmp_path: Path, keys: Keys) -> None:
    with closing(open_journal(tmp_path / "node", keys)) as store:
        journal = EncryptedJournal(store, keys)
        for view, record in enumerate(SECRETS):
            journal.append([record, vote(view)])
        journal.append([epoch_keys(1)])  # a record that is appended twice is stored once
        shutil.copytree(tmp_path / "node", tmp_path / "copy")
        recovered = journal.load()
        assert {*recovered.epoch_keys, *recovered.shares} == {*SECRETS}
        store.check()
    assert (tmp_path / "copy" / "store.db-wal").stat().st_size > 0, (
        "the search must cover SQLite's log too"
    )
    assert files_with_plaintext(tmp_path / "copy", secrets_of(SECRETS)) == []


@pytest.mark.slow
def test_unencrypted_secret_is_found_by_the_search_and_refused_by_the_journal(
    tmp_path: Path, keys: Keys
) -> None:
    with closing(open_journal(tmp_path, keys)) as store:
        store.append(SECRETS)
        with pytest.raises(OperatorError, match="cannot decrypt the secrets"):
            EncryptedJournal(store, keys).load()
    assert "store.db" in files_with_plaintext(tmp_path, secrets_of(SECRETS))
