"""PROTOCOL 9.2: the newest steps stand in a log in front of the store, and none is lost that was durable."""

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
from node.storage.journal import NodeJournal, open_to_read
from node.storage.store import SCHEMA_VERSION, NodeStore, Store
from node.storage.wal import SECTOR_BYTES, STEPS_BYTES, STEPS_FILE, WriteAheadLog, steps_behind
from node.storage.watermark import SigningWatermark
from tests.node.storage.store_child import CHAIN_ID, OWNER, block_at, step
from tests.node.storage.test_store_crashes import check_steps


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[NodeJournal]:
    with closing(NodeJournal(tmp_path / "node", CHAIN_ID, OWNER)) as opened:
        yield opened


def killed(journal: NodeJournal, to: str = "killed") -> Path:
    """Return a folder with what a kill at this moment would leave."""
    folder = journal.path.parent
    return shutil.copytree(folder, folder.with_name(to), ignore=lambda *_: ["store.lock"])


def last_step(folder: Path) -> int:
    with closing(NodeJournal(folder, CHAIN_ID, OWNER)) as found:
        return check_steps(found)


def test_what_is_durable_is_there_after_a_kill_and_in_the_store_after_a_moment(
    journal: NodeJournal,
) -> None:
    for number in range(1, 13):
        journal.append(step(number))
    folder = killed(journal)
    with closing(Store(folder)) as store:
        assert store.final_height() == 0
    with closing(open_to_read(folder)) as store:
        assert check_steps(store) == 12
    with closing(open_to_read(journal.path.parent)) as live:  # the node brings it there itself
        assert live.final_height() == 0
        journal.settle()
        assert check_steps(live) == 12
    assert last_step(killed(journal, "settled")) == 12


def test_each_read_of_the_journal_itself_finds_the_newest_step(journal: NodeJournal) -> None:
    journal.append(step(5))
    assert journal.final_height() == 1
    journal.append([VoteLogged(kind=1, epoch=0, view=9, digest=bytes(32), envelope=b"")])
    assert journal.newest_vote() == (0, 9)


def test_steps_go_on_behind_a_crash_and_behind_each_settling(tmp_path: Path) -> None:
    rng = random.Random(1)
    folder, last = tmp_path / "0", 0
    for number in range(1, 12):
        with closing(NodeJournal(folder, CHAIN_ID, OWNER)) as journal:
            assert check_steps(journal) == last
            for last in range(last + 1, last + rng.randrange(2, 9)):  # noqa: B020  (it goes on)
                journal.append(step(last))
                if rng.random() < 0.2:
                    journal.settle()
            folder = killed(journal, str(number))
    assert last_step(folder) == last > 30


def test_a_step_that_a_power_cut_tore_takes_none_before_it_along(journal: NodeJournal) -> None:
    for number in range(1, 9):
        journal.append(step(number))
    whole = killed(journal)
    content = (whole / STEPS_FILE).read_bytes()
    journal.append(step(9))
    written = (journal.path.parent / STEPS_FILE).read_bytes()
    torn = [
        at
        for at in range(0, STEPS_BYTES, SECTOR_BYTES)
        if written[at : at + SECTOR_BYTES] != content[at : at + SECTOR_BYTES]
    ]
    for at in (torn[0], torn[0] + 1, torn[0] + SECTOR_BYTES - 1):
        (whole / STEPS_FILE).write_bytes(written[:at] + content[at:])
        assert last_step(shutil.copytree(whole, whole.with_name(f"torn-{at}"))) in {8, 9}


def test_a_flipped_bit_is_found_unless_it_is_in_the_last_step(journal: NodeJournal) -> None:
    for number in range(1, 9):
        journal.append(step(number))
    folder = killed(journal)
    content = (folder / STEPS_FILE).read_bytes()
    end = len(content.rstrip(b"\0"))
    rng, refused = random.Random(2), 0
    for number in range(150):
        at = rng.randrange(end)
        flipped = content[:at] + bytes((content[at] ^ 1 << rng.randrange(8),)) + content[at + 1 :]
        damaged = shutil.copytree(folder, folder.with_name(f"flipped-{number}"))
        (damaged / STEPS_FILE).write_bytes(flipped)
        try:
            assert last_step(damaged) in {7, 8}
        except OperatorError as error:
            assert re.search(  # noqa: PT017
                r"steps\.bin is damaged: (whole steps lie behind|its head)", str(error)
            ), error
            refused += 1
        shutil.rmtree(damaged)
    assert refused > 30  # the others fell between two steps, or into the last one


def test_a_step_without_room_in_the_log_is_durable_in_the_store(journal: NodeJournal) -> None:
    vote = VoteLogged(kind=1, epoch=0, view=1, digest=bytes(32), envelope=bytes(STEPS_BYTES // 3))
    votes = [
        VoteLogged(kind=1, epoch=0, view=at, digest=bytes(32), envelope=vote.envelope)
        for at in range(1, 9)
    ]
    for one in votes:
        journal.append([one])
    with closing(NodeJournal(killed(journal), CHAIN_ID, OWNER)) as found:
        assert found.load().votes == tuple(votes)


def test_what_is_rare_or_secret_never_stands_in_the_log(journal: NodeJournal) -> None:
    journal.append(step(1))
    journal.append([FloorLogged(epoch=0, view=77)])
    assert list(steps_behind(journal.path.parent, journal.position)) == []
    with closing(Store(journal.path.parent)) as store:
        assert store.newest_vote() == (0, 77)
        assert store.load().votes[0].view == 1


def test_no_other_vote_is_taken_for_a_view_whether_it_was_settled_or_not(
    journal: NodeJournal,
) -> None:
    def vote(view: int, digest: bytes) -> list[LogRecord]:
        return [VoteLogged(kind=1, epoch=0, view=view, digest=digest, envelope=b"")]

    journal.append(vote(1, bytes(32)))
    journal.settle()
    journal.append(vote(2, bytes(32)))
    journal.append(vote(2, bytes(32)))
    for view in (1, 2):
        with pytest.raises(AssertionError, match="another vote was cast"):
            journal.append(vote(view, b"\1" * 32))


def test_an_own_action_stays_until_a_block_that_holds_it_is_final(journal: NodeJournal) -> None:
    actions = [ActionLogged(seq=seq, envelope=b"a%d" % seq) for seq in range(1, 6)]
    final, above = block_at(1, 1, (b"a1", b"a2", b"not a5")), block_at(2, 2, (b"a3", b"a4"))
    ended = FinalLogged(height=1, view=1, hash=final.hash, certificate=b"")
    journal.append([*actions, final, above, ended])
    assert journal.every(ActionLogged) == actions[2:]


def test_votes_that_the_chain_has_passed_reach_no_store_but_the_newest_does(
    journal: NodeJournal,
) -> None:
    for number in range(1, 101):
        journal.append(step(number))
    certificate = CertificateLogged(kind=1, epoch=0, view=3, digest=bytes(32), certificate=b"")
    journal.append([certificate])
    journal.settle()
    assert [vote.view for vote in journal.every(VoteLogged)] == list(range(85, 101))
    assert journal.every(CertificateLogged) == []
    journal.append([VoteLogged(kind=1, epoch=0, view=101, digest=bytes(32), envelope=b"")])
    for number in range(105, 205, 5):
        journal.append(step(number)[1:])  # this node votes no more
    journal.settle()
    assert journal.newest_vote() == (0, 101)


@pytest.mark.parametrize("left", [None, b"", bytes(STEPS_BYTES)], ids=["gone", "empty", "zeros"])
def test_a_lost_log_may_have_held_votes(tmp_path: Path, left: bytes | None) -> None:
    mark = SigningWatermark(tmp_path, CHAIN_ID)
    mark.begin()
    with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER, mark)) as journal:
        assert mark.forgotten(journal.newest_vote()).view == 0
        journal.append(step(1))
    if left is None:
        (tmp_path / STEPS_FILE).unlink()
    else:
        (tmp_path / STEPS_FILE).write_bytes(left)
    for _ in range(2):  # also if the node ends before it has asked
        mark = SigningWatermark(tmp_path, CHAIN_ID)
        with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER, mark)) as journal:
            assert mark.forgotten(journal.newest_vote()).view is None


def test_a_folder_of_an_earlier_version_opens_and_that_version_opens_it_no_more(
    tmp_path: Path,
) -> None:
    mark = SigningWatermark(tmp_path, CHAIN_ID)
    mark.begin()
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as store:
        store.append(step(1))
        assert store._writer.execute("PRAGMA user_version").fetchone() == (SCHEMA_VERSION,)
    with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER, mark)) as journal:
        assert check_steps(journal) == 1
        assert mark.is_original
        assert journal._writer.execute("PRAGMA user_version").fetchone() > (SCHEMA_VERSION,)


def test_the_log_begins_anew_behind_something_newer(tmp_path: Path) -> None:
    with closing(WriteAheadLog(tmp_path)) as log:
        assert all(log.append(4, b"%d" % number) for number in range(5))
        assert log.append(6, b"new")
        assert not log.append(6, bytes(STEPS_BYTES))
    assert list(steps_behind(tmp_path, 6)) == [b"new"]


def test_steps_that_are_gone_with_their_neighbours_are_missed(journal: NodeJournal) -> None:
    for number in range(1, 21):
        journal.append(step(number)[:1])
    folder = killed(journal)
    content = bytearray((folder / STEPS_FILE).read_bytes())
    content[5 * SECTOR_BYTES : 9 * SECTOR_BYTES] = bytes(4 * SECTOR_BYTES)
    (folder / STEPS_FILE).write_bytes(content)
    with pytest.raises(OperatorError, match="whole steps lie behind"):
        NodeJournal(folder, CHAIN_ID, OWNER)


def test_what_a_peer_put_into_a_block_never_passes_for_a_step(tmp_path: Path) -> None:
    with closing(WriteAheadLog(tmp_path)) as log:
        assert log.append(1, b"")
        assert log.append(1, b"false")
        content = (tmp_path / STEPS_FILE).read_bytes()
        framed = content[2 * SECTOR_BYTES : 3 * SECTOR_BYTES]
    other = tmp_path / "other"
    other.mkdir()
    with closing(WriteAheadLog(other)) as log:  # whose secret nobody else knows
        assert log.append(0, bytes(SECTOR_BYTES - 32) + framed)
        assert log.append(1, b"")
    assert list(steps_behind(other, 1)) == [b""]


def test_votes_of_a_new_epoch_stay_beside_the_seal_of_the_old_one(journal: NodeJournal) -> None:
    seal = SealLogged(epoch=0, height=20, hash=bytes(32), certificate=b"", step=b"")
    votes = [
        VoteLogged(kind=1, epoch=1, view=view, digest=bytes(32), envelope=b"") for view in (1, 2, 3)
    ]
    journal.append([*step(100), seal, *votes])
    assert [vote for vote in journal.every(VoteLogged) if vote.epoch == 1] == votes


def test_a_disk_that_refuses_the_new_version_is_named(tmp_path: Path) -> None:
    with closing(NodeStore(tmp_path, CHAIN_ID, OWNER)) as store:
        store._writer.execute("PRAGMA query_only = ON")
        with pytest.raises(OperatorError, match=r"cannot open .*store\.db"):
            store.enable_wal()


def test_steps_that_bring_nothing_new_are_old_all_the_same(journal: NodeJournal) -> None:
    for _ in range(2):
        journal.append(step(1))
        journal.settle()
        assert list(steps_behind(journal.path.parent, journal.position)) == []
