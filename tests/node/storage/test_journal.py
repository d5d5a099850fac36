"""The write-ahead log in front of the store never loses a durable record (PROTOCOL 9.2)."""

import random
import re
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from consensus.protocol.effects import (
    ActionLogged,
    CertificateLogged,
    FinalLogged,
    FloorLogged,
    LogRecord,
    SealLogged,
    VoteLogged,
)
from node.errors import OperatorError
from node.storage.journal import NodeJournal, open_for_reading
from node.storage.store import SCHEMA_VERSION, NodeStore, Store
from node.storage.wal import SECTOR_BYTES, WAL_BYTES, WAL_FILE, WriteAheadLog, read_entries
from node.storage.watermark import SigningWatermark
from tests.node.storage.crashed_stores import check_batches
from tests.node.storage.store_child import CHAIN_ID, OWNER, block_at, make_batch


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[NodeJournal]:
    with closing(NodeJournal(tmp_path / "node", CHAIN_ID, OWNER)) as node_journal:
        yield node_journal


def copy_as_if_killed(journal: NodeJournal, name: str = "killed") -> Path:
    """Return a copy of the data directory as it would be if the node were killed now."""
    data_dir = journal.path.parent
    return shutil.copytree(data_dir, data_dir.with_name(name), ignore=lambda *_: ["store.lock"])


def last_batch(data_dir: Path) -> int:
    """Reopen the journal, verify it, and return the number of its last batch."""
    with closing(NodeJournal(data_dir, CHAIN_ID, OWNER)) as reopened:
        return check_batches(reopened)


def test_appended_records_survive_a_kill_and_reach_the_store_at_a_checkpoint(
    journal: NodeJournal,
) -> None:
    for number in range(1, 13):
        journal.append(make_batch(number))
    data_dir = copy_as_if_killed(journal)
    with closing(Store(data_dir)) as store:
        assert store.final_height() == 0
    with closing(open_for_reading(data_dir)) as store:
        assert check_batches(store) == 12
    # only the running node checkpoints its log
    with closing(open_for_reading(journal.path.parent)) as live:
        assert live.final_height() == 0
        journal.checkpoint()
        assert check_batches(live) == 12
    assert last_batch(copy_as_if_killed(journal, "checkpointed")) == 12


def test_journal_reads_include_records_that_are_not_checkpointed_yet(journal: NodeJournal) -> None:
    journal.append(make_batch(5))
    assert journal.final_height() == 1
    journal.append([VoteLogged(kind=1, epoch=0, view=9, digest=bytes(32), envelope=b"")])
    assert journal.newest_vote() == (0, 9)


@pytest.mark.slow
def test_appending_continues_after_crashes_and_checkpoints(tmp_path: Path) -> None:
    rng = random.Random(1)
    data_dir, last = tmp_path / "0", 0
    for number in range(1, 12):
        with closing(NodeJournal(data_dir, CHAIN_ID, OWNER)) as journal:
            assert check_batches(journal) == last
            # the numbering continues
            for last in range(last + 1, last + rng.randrange(2, 9)):  # noqa: B020
                journal.append(make_batch(last))
                if rng.random() < 0.2:
                    journal.checkpoint()
            data_dir = copy_as_if_killed(journal, str(number))
    assert last_batch(data_dir) == last > 30


def test_torn_log_entry_does_not_damage_earlier_entries(journal: NodeJournal) -> None:
    for number in range(1, 9):
        journal.append(make_batch(number))
    data_dir_copy = copy_as_if_killed(journal)
    content = (data_dir_copy / WAL_FILE).read_bytes()
    journal.append(make_batch(9))
    written = (journal.path.parent / WAL_FILE).read_bytes()
    changed_sectors = [
        offset
        for offset in range(0, WAL_BYTES, SECTOR_BYTES)
        if written[offset : offset + SECTOR_BYTES] != content[offset : offset + SECTOR_BYTES]
    ]
    for offset in (
        changed_sectors[0],
        changed_sectors[0] + 1,
        changed_sectors[0] + SECTOR_BYTES - 1,
    ):
        (data_dir_copy / WAL_FILE).write_bytes(written[:offset] + content[offset:])
        assert last_batch(
            shutil.copytree(data_dir_copy, data_dir_copy.with_name(f"torn-{offset}"))
        ) in {8, 9}


@pytest.mark.slow
def test_flipped_bit_in_log_is_reported_or_loses_at_most_the_last_entry(
    journal: NodeJournal,
) -> None:
    for number in range(1, 9):
        journal.append(make_batch(number))
    data_dir = copy_as_if_killed(journal)
    content = (data_dir / WAL_FILE).read_bytes()
    end = len(content.rstrip(b"\0"))
    rng, refused = random.Random(2), 0
    for number in range(150):
        offset = rng.randrange(end)
        flipped = (
            content[:offset]
            + bytes((content[offset] ^ 1 << rng.randrange(8),))
            + content[offset + 1 :]
        )
        damaged = shutil.copytree(data_dir, data_dir.with_name(f"flipped-{number}"))
        (damaged / WAL_FILE).write_bytes(flipped)
        try:
            assert last_batch(damaged) in {7, 8}
        except OperatorError as error:
            assert re.search(  # noqa: PT017
                r"steps\.bin is damaged: (valid entries follow|its header)", str(error)
            ), error
            refused += 1
        shutil.rmtree(damaged)
    assert refused > 30  # the other flips hit padding or the last entry


@pytest.mark.slow
def test_records_that_do_not_fit_in_the_log_are_written_to_the_store(journal: NodeJournal) -> None:
    vote = VoteLogged(kind=1, epoch=0, view=1, digest=bytes(32), envelope=bytes(WAL_BYTES // 3))
    votes = [
        VoteLogged(kind=1, epoch=0, view=view, digest=bytes(32), envelope=vote.envelope)
        for view in range(1, 9)
    ]
    for record in votes:
        journal.append([record])
    with closing(NodeJournal(copy_as_if_killed(journal), CHAIN_ID, OWNER)) as reopened:
        assert reopened.load().votes == tuple(votes)


def test_record_of_first_safe_view_bypasses_the_log_and_forces_a_checkpoint(
    journal: NodeJournal,
) -> None:
    journal.append(make_batch(1))
    journal.append([FloorLogged(epoch=0, view=77)])
    assert list(read_entries(journal.path.parent, journal.position)) == []
    with closing(Store(journal.path.parent)) as store:
        assert store.newest_vote() == (0, 77)
        assert store.load().votes[0].view == 1


def test_conflicting_vote_is_rejected_before_and_after_a_checkpoint(
    journal: NodeJournal,
) -> None:
    def vote(view: int, digest: bytes) -> list[LogRecord]:
        return [VoteLogged(kind=1, epoch=0, view=view, digest=digest, envelope=b"")]

    journal.append(vote(1, bytes(32)))
    journal.checkpoint()
    journal.append(vote(2, bytes(32)))
    journal.append(vote(2, bytes(32)))
    for view in (1, 2):
        with pytest.raises(AssertionError, match="conflicts with an earlier vote"):
            journal.append(vote(view, b"\1" * 32))


def test_local_action_is_kept_until_a_block_containing_it_is_final(journal: NodeJournal) -> None:
    actions = [ActionLogged(seq=seq, envelope=b"a%d" % seq) for seq in range(1, 6)]
    final, unfinalized = block_at(1, 1, (b"a1", b"a2", b"not a5")), block_at(2, 2, (b"a3", b"a4"))
    finalization = FinalLogged(height=1, view=1, hash=final.hash, certificate=b"")
    journal.append([*actions, final, unfinalized, finalization])
    assert journal.all_records(ActionLogged) == actions[2:]


@pytest.mark.slow
def test_checkpoint_drops_obsolete_votes_but_keeps_the_newest(
    journal: NodeJournal,
) -> None:
    for number in range(1, 101):
        journal.append(make_batch(number))
    certificate = CertificateLogged(kind=1, epoch=0, view=3, digest=bytes(32), certificate=b"")
    journal.append([certificate])
    journal.checkpoint()
    assert [vote.view for vote in journal.all_records(VoteLogged)] == list(range(85, 101))
    assert journal.all_records(CertificateLogged) == []
    journal.append([VoteLogged(kind=1, epoch=0, view=101, digest=bytes(32), envelope=b"")])
    for number in range(105, 205, 5):
        journal.append(make_batch(number)[1:])  # the node has stopped voting
    journal.checkpoint()
    assert journal.newest_vote() == (0, 101)


@pytest.mark.slow
@pytest.mark.parametrize(
    "log_content", [None, b"", bytes(WAL_BYTES)], ids=["missing", "empty", "zeros"]
)
def test_lost_write_ahead_log_makes_the_first_safe_view_for_voting_unknown(
    tmp_path: Path, log_content: bytes | None
) -> None:
    watermark = SigningWatermark(tmp_path, CHAIN_ID)
    watermark.initialize()
    with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER, watermark)) as journal:
        assert watermark.signing_floor(journal.newest_vote()).view == 0
        journal.append(make_batch(1))
    if log_content is None:
        (tmp_path / WAL_FILE).unlink()
    else:
        (tmp_path / WAL_FILE).write_bytes(log_content)
    for _ in range(2):  # it stays unknown if the node stops before the recovery check
        watermark = SigningWatermark(tmp_path, CHAIN_ID)
        with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER, watermark)) as journal:
            assert watermark.signing_floor(journal.newest_vote()).view is None


@pytest.mark.parametrize("has_watermark", [True, False])
def test_copy_of_a_running_node_is_still_a_copy_after_its_log_is_recovered(
    tmp_path: Path, has_watermark: bool
) -> None:
    watermark = SigningWatermark(tmp_path / "node", CHAIN_ID)
    with closing(NodeJournal(tmp_path / "node", CHAIN_ID, OWNER, watermark)) as journal:
        journal.append(make_batch(1))
        copy = copy_as_if_killed(journal)
    if not has_watermark:
        (copy / "sign.mark").unlink()
    watermark = SigningWatermark(copy, CHAIN_ID)
    with closing(NodeJournal(copy, CHAIN_ID, OWNER, watermark)) as journal:
        assert watermark.signing_floor(journal.newest_vote()).view is None
        journal.append(make_batch(2))
        assert watermark.is_original


def test_store_without_a_log_is_upgraded_to_a_schema_that_older_versions_refuse(
    tmp_path: Path,
) -> None:
    watermark = SigningWatermark(tmp_path, CHAIN_ID)
    watermark.initialize()
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as store:
        store.append(make_batch(1))
        assert store._writer.execute("PRAGMA user_version").fetchone() == (SCHEMA_VERSION,)
    with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER, watermark)) as journal:
        assert check_batches(journal) == 1
        assert watermark.is_original
        assert journal._writer.execute("PRAGMA user_version").fetchone() > (SCHEMA_VERSION,)


def test_write_ahead_log_is_reset_when_the_database_has_advanced_past_it(tmp_path: Path) -> None:
    with closing(WriteAheadLog(tmp_path)) as log:
        assert all(log.append(4, b"%d" % number) for number in range(5))
        assert log.append(6, b"new")
        assert not log.append(6, bytes(WAL_BYTES))
    assert list(read_entries(tmp_path, 6)) == [b"new"]


def test_zeroed_run_of_log_entries_is_reported_as_damage(journal: NodeJournal) -> None:
    for number in range(1, 21):
        journal.append(make_batch(number)[:1])
    data_dir = copy_as_if_killed(journal)
    content = bytearray((data_dir / WAL_FILE).read_bytes())
    content[5 * SECTOR_BYTES : 9 * SECTOR_BYTES] = bytes(4 * SECTOR_BYTES)
    (data_dir / WAL_FILE).write_bytes(content)
    with pytest.raises(OperatorError, match="valid entries follow"):
        NodeJournal(data_dir, CHAIN_ID, OWNER)


def test_log_entry_embedded_in_peer_data_is_not_recovered_as_an_entry(tmp_path: Path) -> None:
    with closing(WriteAheadLog(tmp_path)) as log:
        assert log.append(1, b"")
        assert log.append(1, b"false")
        content = (tmp_path / WAL_FILE).read_bytes()
        framed = content[2 * SECTOR_BYTES : 3 * SECTOR_BYTES]
    other = tmp_path / "other"
    other.mkdir()
    with closing(WriteAheadLog(other)) as log:  # this file has a different checksum secret
        assert log.append(0, bytes(SECTOR_BYTES - 32) + framed)
        assert log.append(1, b"")
    assert list(read_entries(other, 1)) == [b""]


def test_new_epoch_votes_survive_when_appended_with_last_block_of_previous_epoch(
    journal: NodeJournal,
) -> None:
    seal = SealLogged(epoch=0, height=20, hash=bytes(32), certificate=b"", step=b"")
    votes = [
        VoteLogged(kind=1, epoch=1, view=view, digest=bytes(32), envelope=b"") for view in (1, 2, 3)
    ]
    journal.append([*make_batch(100), seal, *votes])
    assert [vote for vote in journal.all_records(VoteLogged) if vote.epoch == 1] == votes


def test_write_failure_while_enabling_the_log_names_the_store_file(tmp_path: Path) -> None:
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as store:
        store._writer.execute("PRAGMA query_only = ON")
        with pytest.raises(OperatorError, match=r"cannot open .*store\.db"):
            store.enable_wal()


def test_checkpoint_makes_log_entries_stale_even_if_they_add_no_new_record(
    journal: NodeJournal,
) -> None:
    for _ in range(2):
        journal.append(make_batch(1))
        journal.checkpoint()
        assert list(read_entries(journal.path.parent, journal.position)) == []


@pytest.mark.parametrize("is_restored", [False, True])
def test_log_of_a_lost_store_is_never_applied_to_its_successor(
    tmp_path: Path, *, is_restored: bool
) -> None:
    def vote(view: int) -> list[LogRecord]:
        return [VoteLogged(kind=1, epoch=0, view=view, digest=bytes(32), envelope=b"")]

    NodeJournal(root := tmp_path / "node", CHAIN_ID, OWNER).close()
    backup = (root / "store.db").read_bytes()
    (watermark := SigningWatermark(root, CHAIN_ID)).initialize()
    with closing(NodeJournal(root, CHAIN_ID, OWNER, watermark)) as journal:
        journal.append(vote(1))
        journal.checkpoint()
        for view in range(50, 55):
            journal.append(vote(view))
        old_log = (root / WAL_FILE).read_bytes()
    (root / WAL_FILE).write_bytes(old_log)
    (root / "store.db").unlink()
    if is_restored:
        (root / "store.db").write_bytes(backup)
    watermark = SigningWatermark(root, CHAIN_ID)
    with closing(NodeJournal(root, CHAIN_ID, OWNER, watermark)) as journal:
        assert (watermark.signing_floor(journal.newest_vote()).view or 0) >= 54
        journal.append(vote(100))
        journal.checkpoint()
        killed = copy_as_if_killed(journal)
    with closing(NodeJournal(killed, CHAIN_ID, OWNER)) as journal:
        assert [record.view for record in journal.all_records(VoteLogged)] == [100]
    kept = [path.read_bytes() for path in root.glob(f"{WAL_FILE}.old-*")]
    assert kept == ([] if is_restored else [old_log])
