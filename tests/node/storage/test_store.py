"""The store keeps every acknowledged record and reports corrupted data (PROTOCOL 9)."""

import os
import random
import shutil
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from hashlib import sha256
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import get_args

import pytest
from filelock import lock_descriptor, unlock_descriptor
from hypothesis import given, settings, strategies as st
from msgspec.structs import fields

from consensus.protocol.effects import (
    ActionLogged,
    BlockLogged,
    CertificateLogged,
    DealCertificateLogged,
    EpochKeysErased,
    EpochKeysLogged,
    EvidenceErased,
    EvidenceLogged,
    FetchedLogged,
    FetchEnded,
    FinalLogged,
    FloorLogged,
    LogRecord,
    Recovered,
    RollLogged,
    SealLogged,
    SharesLogged,
    SnapshotLogged,
    VoteLogged,
)
from node import system
from node.errors import OperatorError
from node.storage import store
from node.storage.files import LOCK_FILE, lock_data_dir
from node.storage.store import NodeStore, Store
from tests.node.storage.disk_errors import DISK_ERROR, hidden_by_disk_error
from tests.node.storage.records import final, read_everything, roll, snapshot, vote
from tests.node.storage.store_child import CHAIN_ID, OWNER, block_at


def certificate(view: int, kind: int = 1) -> CertificateLogged:
    return CertificateLogged(
        kind=kind, epoch=0, view=view, digest=bytes(32), certificate=b"certificate%d" % view
    )


def sample_records() -> list[LogRecord]:
    """Return records of every stored type, all of which `load` returns after a restart."""
    parent, block = block_at(1, 1), block_at(2, 3, (b"another's",))
    return [
        parent,
        final(parent, b""),
        block,
        final(block),
        snapshot(block),
        roll(1, 2),
        vote(4),
        vote(4, kind=2),
        certificate(4),
        block_at(3, 4),
        ActionLogged(seq=7, envelope=b"mine"),
        DealCertificateLogged(epoch=0, batch=1, item=b"certificate"),
        FloorLogged(epoch=0, view=7),
        SharesLogged(epoch=0, dealer=2, batch=1, deal=b"deal", shares=b"s" * 2048),
        EpochKeysLogged(epoch=1, vote_seed=b"v" * 32, box_secret=b"b" * 32),
        SealLogged(epoch=0, height=2, hash=block.hash, certificate=b"seal", step=b"step"),
        FetchedLogged(part=0, message=b"chunk"),
        EvidenceLogged(slot=3, proof=b"proof"),
    ]


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[NodeStore]:
    with closing(NodeStore(tmp_path / "node", CHAIN_ID, OWNER)) as node_store:
        yield node_store


def reopen(journal: NodeStore) -> NodeStore:
    """Close the store and open it again."""
    journal.close()
    return NodeStore(journal.path.parent, journal.chain_id, journal.owner)


def test_sample_records_and_erasures_cover_every_record_type() -> None:
    kinds = {*map(type, sample_records()), EpochKeysErased, FetchEnded, EvidenceErased}
    assert kinds == set(get_args(LogRecord))


def test_store_is_not_replaced_if_a_disk_error_hides_it(journal: NodeStore) -> None:
    journal.append(sample_records())
    stored = journal.load()
    with hidden_by_disk_error(journal.path), pytest.raises(OperatorError, match=DISK_ERROR):
        reopen(journal)
    with closing(reopen(journal)) as reopened:
        assert reopened.load() == stored


def test_erased_epoch_keys_and_shares_are_wiped_from_the_file(
    journal: NodeStore,
) -> None:
    old = EpochKeysLogged(epoch=1, vote_seed=b"old vote" * 4, box_secret=b"old box " * 4)
    new = EpochKeysLogged(epoch=2, vote_seed=b"new vote" * 4, box_secret=b"new box " * 4)
    shares = SharesLogged(epoch=1, dealer=2, batch=0, deal=b"deal", shares=b"old part" * 256)
    journal.append([old, new, shares])
    journal.append([EpochKeysErased(epoch=2, keys=1)])
    assert journal.load().epoch_keys == (old, new), (
        "a validator that announced no new keys still votes with those of epoch 1"
    )
    journal.append([EpochKeysErased(epoch=2, keys=2)])
    assert journal.load() == Recovered(epoch_keys=(new,))
    journal.check()
    journal = reopen(journal)
    assert journal.load() == Recovered(epoch_keys=(new,))
    journal.close()
    data = journal.path.read_bytes()
    assert old.vote_seed not in data
    assert old.box_secret not in data
    assert shares.shares not in data
    assert new.vote_seed in data


FETCHED = tuple(FetchedLogged(part=part, message=b"answer%d" % part) for part in range(3))
PROOFS = tuple(EvidenceLogged(slot=slot, proof=b"proof%d" % slot) for slot in range(2))


@pytest.mark.parametrize(
    ("first", "erasure", "remaining"),
    [
        (FETCHED, [FetchEnded(), FETCHED[0]], Recovered(fetched=FETCHED[:1])),
        (PROOFS, [EvidenceErased(slot=0)], Recovered(evidence=PROOFS[1:])),
    ],
    ids=["state sync chunks", "evidence"],
)
def test_temporary_records_survive_restarts_until_they_are_erased(
    journal: NodeStore,
    first: Sequence[LogRecord],
    erasure: Sequence[LogRecord],
    remaining: Recovered,
) -> None:
    journal.append(first)
    journal = reopen(journal)
    assert journal.load() == Recovered.of(first)
    journal.append(erasure)
    journal.check()
    journal = reopen(journal)
    assert journal.load() == remaining
    journal.close()


def test_every_record_type_is_loaded_unchanged(tmp_path: Path) -> None:
    records = sample_records()
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as journal:
        journal.append(records)
        assert journal.load() == expected_recovery(records)
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as journal:
        assert journal.load() == expected_recovery(records)
        assert [
            field.name
            for field in fields(Recovered)
            if not getattr(expected_recovery(records), field.name)
        ] == []
        journal.check()


def test_blocks_and_rolls_can_be_looked_up_by_hash_height_and_number(journal: NodeStore) -> None:
    journal.append(sample_records())
    first, second = block_at(1, 1), block_at(2, 3, (b"another's",))
    assert journal.block(first.hash) == (first.header, first.body, b"")
    assert journal.block(second.hash) == (second.header, second.body, b"proof")
    assert journal.block(bytes(32)) is None
    assert journal.final(1) == (first.hash, first.header, first.body, b"")
    assert journal.final(2) == (second.hash, second.header, second.body, b"proof")
    assert journal.final(3) is None
    assert journal.final_height() == 2
    assert journal.snapshot() == snapshot(second)
    assert journal.roll(1, 1) == roll(1, 2)
    assert journal.roll(1, 2) is None
    journal.append([roll(1, 2, session=5), roll(2, 2), roll(10, 2)])
    assert [(record.session, record.number) for record in journal.rolls()] == [
        (1, 1), (1, 2), (1, 10), (5, 1),
    ]  # fmt: skip
    assert journal.newest_roll() == roll(1, 2, session=5)
    journal.append([roll(11, 3)])
    assert journal.newest_roll() == roll(11, 3)


def test_schema_changes_only_together_with_its_version() -> None:
    digest = sha256("\n".join(sorted(store._SCHEMA)).encode()).hexdigest()[:16]
    assert (store.WAL_SCHEMA_VERSION, digest) == (7, "1ec70ec910078279")


def test_new_store_is_empty_and_accessible_only_to_its_owner(journal: NodeStore) -> None:
    assert journal.load() == Recovered()
    assert journal.final_height() == 0
    assert journal.snapshot() is None
    assert journal.newest_roll() is None
    journal.append([vote(1)])
    for path in (journal.path.parent, *journal.path.parent.iterdir()):
        # On Windows, SQLite's files inherit the directory's list, which Wine does not implement.
        if not (system.IS_WINDOWS and path.name.endswith(("-wal", "-shm"))):
            assert system.is_private(path)


def test_record_appended_twice_is_stored_once(journal: NodeStore) -> None:
    records = sample_records()
    journal.append(records)
    journal.append(records[1:4] + records[5:])
    assert journal.load() == expected_recovery(records)
    journal.check()


@pytest.mark.parametrize(
    "conflicting",
    [
        vote(4, digest=b"d" * 32),
        final(block_at(2, 99)),
        ActionLogged(seq=7, envelope=b"other"),
        DealCertificateLogged(epoch=0, batch=1, item=b"another"),
    ],
    ids=lambda record: type(record).__name__,
)
def test_conflicting_record_fails_the_whole_batch_and_all_later_writes(
    tmp_path: Path, conflicting: LogRecord
) -> None:
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as journal:
        journal.append(sample_records())
        with pytest.raises(AssertionError, match="conflicts with a stored row"):
            journal.append([vote(50), conflicting])
        with pytest.raises(OperatorError, match=r"an earlier write to .* failed"):
            journal.append([vote(51)])
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as journal:
        assert journal.load() == expected_recovery(sample_records())


def test_finalizing_a_block_that_was_never_stored_fails(journal: NodeStore) -> None:
    with pytest.raises(AssertionError, match="final block at height 1 was never stored"):
        journal.append([final(block_at(1, 1))])


def test_local_actions_are_deleted_once_a_final_block_contains_them(journal: NodeStore) -> None:
    actions = [ActionLogged(seq=n, envelope=b"mine%d" % n) for n in range(1, 5)]
    journal.append(actions)
    block = block_at(1, 1, (b"another's", actions[1].envelope))
    journal.append([block])
    journal = reopen(journal)
    journal.append([final(block)])
    # Action 1 is deleted too, because its sequence number has been passed.
    assert journal.load().actions == tuple(actions[2:])
    other = block_at(2, 2, tuple(action.envelope for action in actions))
    journal.append([other, final(other)])
    assert not journal.load().actions
    journal.close()


def count_rows(journal: Store, table: str) -> int:
    with closing(sqlite3.connect(journal.path)) as db:
        return int(db.execute(f"SELECT count(*) FROM {table}").fetchone()[0])


@pytest.mark.slow
def test_old_votes_and_certificates_are_pruned(journal: NodeStore) -> None:
    journal.append([certificate(1, kind=2), vote(1, kind=2)])
    for height in range(1, 3 * store.FINALS_PER_PRUNING + 1):
        block = block_at(height, height + 1)
        journal.append([block, vote(block.view), certificate(block.view), final(block)])
    assert count_rows(journal, "vote_log") == store.VIEWS_KEPT + 1
    assert count_rows(journal, "certificates") == store.VIEWS_KEPT + 1
    assert (
        count_rows(journal, "blocks")
        == count_rows(journal, "finals")
        == 3 * store.FINALS_PER_PRUNING
    )
    journal.check()


@pytest.mark.slow
def test_newest_vote_survives_pruning_after_the_node_stops_voting(journal: NodeStore) -> None:
    journal.append([vote(1), vote(2), vote(2, kind=3)])
    for height in range(1, 2 * store.FINALS_PER_PRUNING + 1):
        block = block_at(height, height + 2)
        journal.append([block, final(block)])
    assert journal.newest_vote() == (0, 2)
    assert count_rows(journal, "vote_log") == 2
    journal.check()


def test_higher_first_safe_view_for_voting_replaces_the_previous_one_of_its_epoch(
    journal: NodeStore,
) -> None:
    floors = [FloorLogged(epoch=0, view=7), FloorLogged(epoch=1, view=3)]
    journal.append([*floors, FloorLogged(epoch=0, view=40)])
    journal = reopen(journal)
    assert set(journal.load().floors) == {FloorLogged(epoch=0, view=40), floors[1]}
    journal.check()
    journal.close()


def test_new_epoch_votes_are_loaded_although_the_old_epoch_reached_a_higher_view(
    journal: NodeStore,
) -> None:
    seal = block_at(1, 500)
    journal.append([vote(499), vote(500), vote(501), vote(1, epoch=1), seal, final(seal)])
    assert journal.load().votes == (vote(501), vote(1, epoch=1))


@pytest.mark.parametrize(("size", "count"), [(100, 64), (300_000, 6)])
def test_store_keeps_earlier_snapshots_evenly_spread_within_its_limits(journal, size, count):
    for height in range(1, 10 + 3 * count):
        block = block_at(height, height)
        journal.append([block, final(block), *[snapshot(block, size)] * (height > 1)])
    journal.check()
    heights = [each.height for each in journal.all_records(SnapshotLogged)]
    assert len(heights) == count + store.SNAPSHOTS_KEPT
    assert heights[-2:] == [height - 1, height]
    assert max(high - low for low, high in pairwise([0, *heights])) <= 2 * height / count


def test_store_keeps_a_downloaded_snapshot_beyond_the_newest_two(journal, monkeypatch):
    monkeypatch.setattr(store, "WAYPOINTS_MAX", 0)
    for height in (1, 2, 7, 8, 9, 10):
        block = block_at(height, height)
        journal.append(
            [block, final(block), snapshot(block)] if height > 1 else [block, final(block)]
        )
    journal.check()
    assert [each.height for each in journal.all_records(SnapshotLogged)] == [7, 9, 10]


def test_store_keeps_two_snapshots_and_loads_from_the_newest(journal, monkeypatch):
    monkeypatch.setattr(store, "WAYPOINT_BYTES_MAX", 0)
    blocks = [block_at(height, height) for height in range(1, 11)]
    for block in blocks:
        journal.append([block, final(block), roll(block.height, block.height)])
        if block.height % 3 == 0:
            journal.append([snapshot(block)])
    assert count_rows(journal, "snapshots") == store.SNAPSHOTS_KEPT
    journal = reopen(journal)
    recovered = journal.load()
    assert recovered.snapshot == snapshot(blocks[8])
    for records in (recovered.blocks, recovered.finals, recovered.rolls):
        assert [record.height for record in records] == [9, 10]
    assert journal.final(1) is not None
    journal.check()
    journal.close()


@pytest.mark.process
def test_second_node_in_the_same_data_dir_is_refused(journal: NodeStore) -> None:
    data_dir = journal.path.parent
    with pytest.raises(OperatorError, match=r"another node is already running in .* \(process \d"):
        NodeStore(data_dir, CHAIN_ID, OWNER)
    child = subprocess.run(
        [sys.executable, "-m", "tests.node.storage.store_child", str(data_dir), "1"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert "another node is already running in" in child.stderr
    journal.append([vote(1)])
    reopen(journal).close()


def test_checking_the_lock_does_not_prevent_a_node_from_starting(tmp_path: Path) -> None:
    lock_data_dir(tmp_path).close()
    with (tmp_path / LOCK_FILE).open() as observer:
        lock_descriptor(observer.fileno())  # as `is_locked` does
        unlock_timer = threading.Timer(0.03, unlock_descriptor, (observer.fileno(),))
        unlock_timer.start()
        lock_data_dir(tmp_path).close()
        unlock_timer.join()


@pytest.mark.posix("an open file cannot be deleted on Windows")
def test_lock_stays_exclusive_if_its_file_is_deleted_while_it_is_acquired(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[int] = []

    def delete_and_lock(fd: int, *, blocking: bool) -> bool:
        if not calls:
            (tmp_path / LOCK_FILE).unlink()
        calls.append(fd)
        return lock_descriptor(fd, blocking=blocking)

    monkeypatch.setattr("node.storage.files.lock_descriptor", delete_and_lock)
    with lock_data_dir(tmp_path), pytest.raises(OperatorError, match="another node"):
        lock_data_dir(tmp_path)


@pytest.mark.parametrize(("chain_id", "owner"), [(bytes(32), OWNER), (CHAIN_ID, b"somebody")])
def test_store_of_another_table_or_identity_is_refused(
    journal: NodeStore, chain_id: bytes, owner: bytes
) -> None:
    journal.close()
    with pytest.raises(
        OperatorError, match=f"key {OWNER.hex()} of table {CHAIN_ID.hex()}, not to key"
    ):
        NodeStore(journal.path.parent, chain_id, owner)
    reopen(journal).close()


@pytest.mark.parametrize(
    ("pragma", "message"),
    [
        (
            "user_version = 8",
            "written by a newer version of BitCraps: "
            "it has schema version 8, but this program uses 7",
        ),
        ("user_version = 0", "written by another version of BitCraps: it has schema version 0"),
        ("application_id = 5", "is not a BitCraps store"),
    ],
)
def test_store_with_unknown_version_or_format_is_refused_and_left_unchanged(
    journal: NodeStore, pragma: str, message: str
) -> None:
    journal.append(sample_records())
    journal.close()
    with closing(sqlite3.connect(journal.path)) as db:
        db.execute(f"PRAGMA {pragma}")
        db.commit()
    before = journal.path.read_bytes()
    openers: tuple[Callable[[], object], ...] = (
        lambda: reopen(journal),
        lambda: Store(journal.path.parent),
    )
    for opener in openers:
        with pytest.raises(OperatorError, match=message):
            opener()
    assert journal.path.read_bytes() == before


def test_reader_reports_a_missing_store_file(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match=r"has no store\.db"):
        Store(tmp_path)


@pytest.mark.posix("a directory has no mode on Windows")
def test_store_in_read_only_directory_can_be_read() -> None:
    """A stopped node leaves no SQLite log, and SQLite normally creates one in order to read."""
    if sys.platform == "win32":
        raise NotImplementedError
    with TemporaryDirectory() as name:
        data_dir = Path(name)
        with closing(NodeStore(data_dir, CHAIN_ID, OWNER)) as journal:
            journal.append([vote(1)])
        assert not (data_dir / "store.db-wal").exists()
        (data_dir / "store.db").chmod(0o444)
        data_dir.chmod(0o555)
        user = os.geteuid()
        os.seteuid(user or 65_534)  # root ignores file permissions
        try:
            with closing(Store(data_dir)) as reader:
                assert reader.load() == Recovered(votes=(vote(1),))
        finally:
            os.seteuid(user)
            data_dir.chmod(0o755)


def test_store_is_created_despite_files_left_by_an_interrupted_creation(tmp_path: Path) -> None:
    for leftover in ("store.db.new", "store.db.new-journal"):
        (tmp_path / leftover).write_bytes(b"half")
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as journal:
        journal.append([vote(1)])
    with closing(Store(tmp_path)) as reader:
        assert reader.load() == Recovered(votes=(vote(1),))


def test_unwritable_data_dir_is_reported_with_the_cause(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(OperatorError, match=r"cannot write .*Not a directory"):
        NodeStore(tmp_path / "file" / "node", CHAIN_ID, OWNER)


# Model-based test: `load` must match a plain list of records, such as the simulator's disk.


def expected_recovery(records: list[LogRecord]) -> Recovered:
    """Return what the specification requires `load` to return after these appends."""
    snapshots = [r for r in records if isinstance(r, SnapshotLogged)]
    finals = [r for r in records if isinstance(r, FinalLogged)]
    bodies = {r.hash: r.body for r in records if isinstance(r, BlockLogged)}
    base = max((r.height for r in snapshots), default=0)
    view = max((r.view for r in finals), default=-1)
    final_bodies = b"".join(bodies[r.hash] for r in finals)
    actions = [r for r in records if isinstance(r, ActionLogged)]
    last_final_seq = max((r.seq for r in actions if r.envelope in final_bodies), default=0)
    live_records: list[LogRecord] = [*[r for r in snapshots if r.height == base][:1]]
    for record in records:
        match record:
            case BlockLogged() | FinalLogged() | RollLogged():
                is_live = record.height >= base
            case VoteLogged() | CertificateLogged():
                is_live = record.view > view
            case ActionLogged():
                is_live = record.seq > last_final_seq
            case SnapshotLogged():
                is_live = False
            case _:
                is_live = True
        if is_live and record not in live_records:
            live_records.append(record)
    return Recovered.of(live_records)


class History:
    """Generator that maps random integers to a valid sequence of a node's records."""

    def __init__(self) -> None:
        self.unfinalized: list[BlockLogged] = []
        self.final = block_at(0, 0)
        self.view = self.seq = self.number = self.base = 0

    def next(self, choice: int, size: int) -> list[LogRecord]:
        """Return the next records, with `choice` selecting their type and `size` their content."""
        self.view += 1
        tip = self.unfinalized[-1] if self.unfinalized else self.final
        match choice:
            case 0:
                actions = tuple(
                    b"<%d>" % n for n in range(self.seq - size % 4, self.seq + 1) if n > 0
                )
                self.unfinalized.append(block_at(tip.height + 1, self.view, actions))
                return [self.unfinalized[-1], vote(self.view, digest=self.unfinalized[-1].hash)]
            case 1 if self.unfinalized:
                self.final = self.unfinalized.pop(0)
                return [final(self.final, b"p" * (size % 3))]
            case 2 if self.final.height > self.base:
                self.base = self.final.height
                return [snapshot(self.final, size * 50)]
            case 3:
                self.seq += 1
                return [ActionLogged(seq=self.seq, envelope=b"<%d>" % self.seq)]
            case 4:
                self.number += 1
                return [roll(self.number, self.final.height)]
            case 5:
                return [certificate(self.view, kind=2), vote(self.view, kind=2)]
            case 6:
                return [
                    DealCertificateLogged(epoch=0, batch=self.view, item=b"e" * 32),
                    SharesLogged(
                        epoch=0, dealer=size, batch=self.view, deal=b"d", shares=b"s" * size
                    ),
                ]
            case _:
                return [vote(self.view, kind=3)]


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(
    steps=st.lists(
        st.tuples(st.integers(0, 7), st.integers(0, 90), st.sampled_from("...:!")), max_size=60
    )
)
def test_load_matches_the_reference_model_after_any_sequence_of_appends(
    steps: list[tuple[int, int, str]], tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Each step buffers its records ("."), appends them (":") or appends and reopens ("!")."""
    data_dir = tmp_path_factory.mktemp("history")
    history, appended, pending = History(), list[LogRecord](), list[LogRecord]()
    journal = NodeStore(data_dir, CHAIN_ID, OWNER)
    for choice, size, follow_up in steps:
        pending += history.next(choice, size)
        if follow_up == ".":
            continue
        journal.append(pending)
        appended += pending
        pending = []
        if follow_up == "!":
            journal = reopen(journal)
        assert journal.load() == expected_recovery(appended)
    journal.check()
    journal.close()
    shutil.rmtree(data_dir)


# Corruption.


def populated_data_dir(tmp_path: Path) -> Path:
    """Return a data directory whose closed store has several pages of data for tests to corrupt."""
    data_dir = tmp_path / "intact"
    with closing(NodeStore(data_dir, CHAIN_ID, OWNER)) as journal:
        for height in range(1, 31):
            block = block_at(height, height, (b"x" * 50 * height,))
            journal.append([block, final(block), roll(height, height), vote(height)])
        journal.append([snapshot(block_at(20, 20), 9_000)])
        journal.append([vote(view, kind) for view in range(31, 60) for kind in (1, 2)])
        journal.append([certificate(view, kind) for view in range(31, 60) for kind in (1, 2)])
        journal.append([ActionLogged(seq=n, envelope=b"mine%d" % n) for n in range(1, 20)])
        journal.append([DealCertificateLogged(epoch=0, batch=n, item=b"e" * 32) for n in range(9)])
        for n in range(9):
            shares = bytes(1_500 + n)
            journal.append([SharesLogged(epoch=0, dealer=n, batch=1, deal=b"d", shares=shares)])
    return data_dir


@pytest.mark.slow
def test_flipped_bit_anywhere_in_the_store_is_reported_or_harmless(tmp_path: Path) -> None:
    data_dir = populated_data_dir(tmp_path)
    with closing(Store(data_dir)) as reader:
        intact = read_everything(reader)
    data = (data_dir / store.STORE_FILE).read_bytes()
    rng, broken = random.Random(1), tmp_path / "broken"
    messages = []
    for _ in range(200):
        offset, bit = rng.randrange(len(data)), rng.randrange(8)
        broken.mkdir()
        flipped = data[:offset] + bytes((data[offset] ^ 1 << bit,)) + data[offset + 1 :]
        (broken / store.STORE_FILE).write_bytes(flipped)
        try:
            with closing(NodeStore(broken, CHAIN_ID, OWNER)) as journal:
                assert read_everything(journal) == intact, f"byte {offset} bit {bit}"
                journal.append([vote(1_000)])
            with closing(Store(broken)) as reader:
                assert reader.load().votes == (*intact[1].votes, vote(1_000))
        except OperatorError as error:
            messages.append(str(error))
        shutil.rmtree(broken)
    assert all(str(broken) in message for message in messages)
    assert len(messages) > 40  # most bytes of the file are unused, so most flips are harmless


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        "DELETE FROM vote_log WHERE view = 40 AND kind = 1",
        "DELETE FROM own_actions WHERE seq = 5",
        "DELETE FROM finals WHERE height = 25",
        "DELETE FROM snapshots WHERE height = 20",
        "UPDATE vote_log SET view = 100 WHERE view = 40 AND kind = 1",
        "UPDATE deal_certificates SET item = zeroblob(32) WHERE batch = 3",
        "UPDATE deal_certificates SET batch = batch + 100, position = position",
        "UPDATE meta SET value = zeroblob(64) WHERE name = 'seal'",
        "DELETE FROM meta WHERE name = 'seal'",
        "INSERT INTO own_actions SELECT seq + 50, envelope, position, row_hash FROM own_actions",
        "UPDATE rolls SET proof = (SELECT proof FROM rolls WHERE number = 29) WHERE number = 28",
    ],
)
def test_deleted_inserted_or_modified_rows_are_detected_at_startup(
    tmp_path: Path, change: str
) -> None:
    data_dir = populated_data_dir(tmp_path)
    with closing(sqlite3.connect(data_dir / store.STORE_FILE)) as db:
        db.execute(change)
        db.commit()
    with pytest.raises(OperatorError, match="is damaged"):
        NodeStore(data_dir, CHAIN_ID, OWNER)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "read", "message"),
    [
        (
            "DELETE FROM finals WHERE height = 4",
            lambda s: s.final(4),
            "the final block at height 4 is",
        ),
        (
            "DELETE FROM blocks WHERE height = 4",
            lambda s: s.final(4),
            "the final block at height 4 is",
        ),
        (
            "UPDATE blocks SET body = x'00' WHERE height = 4",
            lambda s: s.final(4),
            "a row of blocks",
        ),
        (
            "DELETE FROM rolls WHERE number = 3",
            lambda s: list(s.rolls()),
            "the rows of rolls do not",
        ),
        ("DELETE FROM rolls WHERE number = 3", Store.check, "the rows of rolls do not"),
        ("DELETE FROM blocks WHERE height = 4", Store.check, "the rows of blocks do not"),
    ],
)
def test_damage_to_rows_older_than_the_snapshot_is_detected_when_they_are_read(
    tmp_path: Path, change: str, read: Callable[[Store], object], message: str
) -> None:
    data_dir = populated_data_dir(tmp_path)
    with closing(sqlite3.connect(data_dir / store.STORE_FILE)) as db:
        db.execute(change)
        db.commit()
    with closing(Store(data_dir)) as reader:
        reader.load()
        assert reader.final(5) is not None
        with pytest.raises(OperatorError, match=f"is damaged: {message}"):
            read(reader)


@pytest.mark.parametrize(
    ("original", "damaged"), [(b"blocks_by_hash", b"blocks\xdfby_hash"), (b"envelope", b"envelopf")]
)
def test_flipped_bit_in_the_schema_is_reported_as_damage(
    tmp_path: Path, original: bytes, damaged: bytes
) -> None:
    data_dir = populated_data_dir(tmp_path)
    path = data_dir / store.STORE_FILE
    path.write_bytes(path.read_bytes().replace(original, damaged))
    with pytest.raises(OperatorError, match="is damaged"):
        NodeStore(data_dir, CHAIN_ID, OWNER)


def test_store_with_a_missing_index_is_refused(journal: NodeStore) -> None:
    journal.close()
    with closing(sqlite3.connect(journal.path)) as db:
        db.execute("DROP INDEX rolls_by_height")
    with pytest.raises(OperatorError, match="its schema does not match its schema version"):
        reopen(journal)
