"""The store under kills, corrupted SQLite logs, disk errors and live readers (PROTOCOL 9)."""

import random
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from io import BytesIO
from pathlib import Path

import pytest

from node.errors import OperatorError
from node.storage import store
from node.storage.files import lock_data_dir
from node.storage.sqlite_wal import has_lost_commits
from node.storage.store import NodeStore, Store
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.storage.crashed_stores import (
    FRAME_BYTES,
    batch_numbers,
    check_batches,
    crashed_store,
    recover_from,
    start_child,
)
from tests.node.storage.store_child import CHAIN_ID, FINAL_EVERY, OWNER, make_batch

__all__ = ["crashed_store"]

if sys.platform != "win32":
    import resource


@pytest.mark.process
@pytest.mark.slow
def test_no_acknowledged_batch_is_lost_in_15_kills(tmp_path: Path) -> None:
    rng = random.Random(3)
    last = 0
    for _ in range(15):
        with start_child(tmp_path, last + 1) as child:
            assert child.stdout is not None
            for _ in range(rng.randrange(60)):
                last = int(child.stdout.readline())
            child.kill()
            remaining = child.stdout.read().split()
        last = int(remaining[-1]) if remaining else last
        if (tmp_path / store.STORE_FILE).exists():
            with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as journal:
                acknowledged, last = last, check_batches(journal)
            assert last - acknowledged in {0, 1}  # a batch can be durable before it is printed
    assert last > 150


@pytest.mark.process
def test_sqlite_log_torn_at_any_offset_recovers_the_complete_batches(
    tmp_path: Path, crashed_store: tuple[bytes, bytes, int]
) -> None:
    database, log, acknowledged = crashed_store
    assert recover_from(tmp_path / "intact", database, log) >= acknowledged
    rng = random.Random(4)
    last_batch_by_cut = {}
    for cut in [*rng.sample(range(32, len(log)), 60), *range(32, len(log), FRAME_BYTES * 7)]:
        last_batch_by_cut[cut] = recover_from(tmp_path / "torn", database, log[:cut])
        noise = rng.randbytes(len(log) - cut)
        assert (
            recover_from(tmp_path / "torn", database, log[:cut] + noise) == last_batch_by_cut[cut]
        )
    ascending = [last_batch_by_cut[cut] for cut in sorted(last_batch_by_cut)]
    assert ascending == sorted(ascending)
    assert len(set(ascending)) > 10


@pytest.mark.process
def test_flipped_bit_in_sqlite_log_is_reported_or_loses_at_most_the_last_batch(
    tmp_path: Path, crashed_store: tuple[bytes, bytes, int]
) -> None:
    database, log, _ = crashed_store
    last = recover_from(tmp_path / "intact", database, log)
    rng = random.Random(5)
    refused = 0
    for _ in range(120):
        offset, bit = rng.randrange(len(log)), rng.randrange(8)
        try:
            flipped = log[:offset] + bytes((log[offset] ^ 1 << bit,)) + log[offset + 1 :]
            # Bit rot in the last batch is indistinguishable from a torn write.
            assert recover_from(tmp_path / "corrupted", database, flipped) >= last - 1
        except OperatorError as error:
            assert re.search(r"store\.db(-wal)? is damaged", str(error)), error  # noqa: PT017
            refused += 1
    assert refused > 60


@pytest.mark.process
def test_has_lost_commits_detects_corruption_but_accepts_intact_or_truncated_logs(
    crashed_store: tuple[bytes, bytes, int],
) -> None:
    _, log, _ = crashed_store
    assert not has_lost_commits(BytesIO(b""))
    assert not has_lost_commits(BytesIO(log))
    assert not has_lost_commits(BytesIO(log[:-100]))
    for offset in (20, 2000):  # The random salt in the header, and a page in the first frame.
        flipped = log[:offset] + bytes((log[offset] ^ 1,)) + log[offset + 1 :]
        assert has_lost_commits(BytesIO(flipped))


@pytest.mark.process
@pytest.mark.needs("mount-namespaces")
def test_full_disk_stops_the_writer_with_an_error_message_and_loses_nothing(tmp_path: Path) -> None:
    full_dir, saved_dir = tmp_path / "full", tmp_path / "saved"
    full_dir.mkdir()
    saved_dir.mkdir()
    output_file = saved_dir / "output"
    writer = f"{sys.executable} -m tests.node.storage.store_child {full_dir}"
    script = f"""
        mount -t tmpfs -o size=1M tmpfs {full_dir}
        head -c 300000 /dev/zero > {full_dir}/ballast
        {writer} 1 > {output_file}
        rm {full_dir}/ballast
        next=$(($(tail -n 2 {output_file} | head -n 1) + 1))
        {writer} $next | head -n 9 >> {output_file}
        cp {full_dir}/store.db* {saved_dir}/
    """
    subprocess.run(["unshare", "-rm", "sh", "-c", script], capture_output=True, check=True)
    output = output_file.read_text().splitlines()
    assert output[-10] == (
        f"the disk is full: cannot write {full_dir}/store.db, so the node is stopping"
    )
    assert [int(line) for line in output[:-10] + output[-9:]] == list(range(1, len(output)))
    assert len(output) > 30
    with closing(NodeStore(saved_dir, CHAIN_ID, OWNER)) as journal:
        assert check_batches(journal) >= int(output[-1])


def test_opening_a_new_store_does_not_write_to_it(tmp_path: Path) -> None:
    # A kill during such a write would leave a rollback journal, which blocks all readers.
    path = tmp_path / store.STORE_FILE
    store._create(path, CHAIN_ID, OWNER)
    created = path.read_bytes()
    NodeStore(tmp_path, CHAIN_ID, OWNER).close()
    assert path.read_bytes() == created
    assert [database.name for database in tmp_path.glob("store.db*")] == ["store.db"]


@pytest.mark.process
@pytest.mark.needs("strace")
def test_store_creation_on_a_full_disk_leaves_no_store_file(tmp_path: Path) -> None:
    journal = tmp_path / f"{store.STORE_FILE}.new-journal"
    injection = "pwrite64:error=ENOSPC:when=7+"  # the last write, whose failure SQLite ignores
    child = subprocess.run(
        ["strace", "-f", "-qq", "-o", "/dev/null", "-P", str(journal), "-e", f"inject={injection}",
         sys.executable, "-m", "tests.node.storage.store_child", str(tmp_path), "1"],
        capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    assert "OperatorError: the disk is full" in child.stderr
    assert not (tmp_path / store.STORE_FILE).exists()
    NodeStore(tmp_path, CHAIN_ID, OWNER).close()


@contextmanager
def file_size_limit(size: int) -> Iterator[None]:
    """Make every write fail that would extend a file beyond `size` bytes."""
    if sys.platform != "win32":
        old_limits, old_handler = (
            resource.getrlimit(resource.RLIMIT_FSIZE),
            signal.getsignal(signal.SIGXFSZ),
        )
        try:
            signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
            resource.setrlimit(resource.RLIMIT_FSIZE, (size, old_limits[1]))
            yield
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, old_limits)
            signal.signal(signal.SIGXFSZ, old_handler)
    else:
        raise NotImplementedError


@pytest.mark.posix("limits the size of files")
def test_unwritable_lock_file_is_reported_by_name(tmp_path: Path) -> None:
    with file_size_limit(0), pytest.raises(OperatorError, match=r"^cannot write .*store\.lock: "):
        lock_data_dir(tmp_path)
    lock_data_dir(tmp_path).close()


@pytest.mark.posix("limits the size of files")
def test_store_rejects_all_appends_after_a_disk_error(tmp_path: Path) -> None:
    journal = NodeStore(tmp_path, CHAIN_ID, OWNER)
    journal.append(make_batch(1))
    with file_size_limit(64 << 10), pytest.raises(OperatorError, match="disk error on"):
        journal.append([record for n in range(2, 400) for record in make_batch(n)])
    with pytest.raises(OperatorError, match="disk error on"):
        journal.append(make_batch(2))
    journal.close()
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as journal:
        assert check_batches(journal) == 1


@pytest.mark.process
def test_reader_sees_only_complete_and_increasing_batches_while_a_node_writes(
    tmp_path: Path,
) -> None:
    with start_child(tmp_path, 1) as child:
        assert child.stdout is not None
        previous = int(child.stdout.readline())
        with closing(Store(tmp_path)) as reader:
            for _ in range(100):
                acknowledged = int(child.stdout.readline())
                batches = batch_numbers(reader.load())
                newest = max(batches, default=0) or reader.final_height() * FINAL_EVERY
                assert newest >= acknowledged
                assert newest >= previous
                previous = newest
        child.kill()
    assert previous > 100
