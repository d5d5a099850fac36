"""Stores whose writer was killed, and checks of what they recover."""

import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from consensus.protocol.effects import Recovered
from node.storage import store
from node.storage.store import NodeStore, Store
from tests.node.storage.store_child import CHAIN_ID, FINAL_EVERY, OWNER, make_batch

FRAME_BYTES = 24 + 4096
"""Size of one frame, a header and a page, in SQLite's log. The log has a 32-byte header."""


def start_child(data_dir: Path, first: int, **options: Any) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "tests.node.storage.store_child", str(data_dir), str(first)],
        stdout=subprocess.PIPE, text=True, **options,
    )  # fmt: skip


def batch_numbers(recovered: Recovered) -> list[int]:
    """Return the numbers of the recovered batches, asserting that each has vote and action."""
    votes = [record.view for record in recovered.votes]
    actions = [record.seq for record in recovered.actions]
    assert votes == actions
    return votes


def check_batches(journal: Store) -> int:
    """Assert that the store holds complete batches from 1 without gaps; return the last one."""
    journal.check()
    unfinalized = batch_numbers(journal.load())
    final = journal.final_height() * FINAL_EVERY
    last = max(unfinalized, default=final)
    assert unfinalized == list(range(final + 1, last + 1))
    for height in range(1, journal.final_height() + 1):
        assert journal.final(height) is not None
    return last


@pytest.fixture(scope="module")
def crashed_store(tmp_path_factory: pytest.TempPathFactory) -> tuple[bytes, bytes, int]:
    """Return the database, SQLite log and acknowledged batch count of a killed writer."""
    data_dir = tmp_path_factory.mktemp("crashed")
    with start_child(data_dir, 1) as child:
        assert child.stdout is not None
        for _ in range(30):
            child.stdout.readline()
        child.kill()
        child.wait()
        database = (data_dir / store.STORE_FILE).read_bytes()
        log = (data_dir / f"{store.STORE_FILE}-wal").read_bytes()
    return database, log, 30


def recover_from(data_dir: Path, database: bytes, log: bytes) -> int:
    """Open and verify a store made of these files, and return the number of its last batch."""
    shutil.rmtree(data_dir, ignore_errors=True)
    data_dir.mkdir()
    (data_dir / store.STORE_FILE).write_bytes(database)
    (data_dir / f"{store.STORE_FILE}-wal").write_bytes(log)
    with closing(NodeStore(data_dir, CHAIN_ID, OWNER)) as journal:
        # The log must be emptied, so that frames from this crash cannot mix with later ones.
        assert (data_dir / f"{store.STORE_FILE}-wal").stat().st_size == 0
        last = check_batches(journal)
        journal.append(make_batch(last + 1))
        return last
