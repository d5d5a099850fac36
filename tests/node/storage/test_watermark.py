"""The signing watermark bounds a node's votes when its store is lost, stale or copied."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from consensus.protocol.effects import FloorLogged, LogRecord, VoteLogged
from consensus.simplex.double_sign_guard import NO_SIGNING_FLOOR, SigningFloor
from node.storage.store import STORE_FILE, NodeStore
from node.storage.watermark import RESERVED_VIEWS, WATERMARK_FILE, SigningWatermark

CHAIN = bytes(range(32))


def vote(view: int, epoch: int = 0) -> VoteLogged:
    return VoteLogged(kind=2, epoch=epoch, view=view, digest=bytes(32), envelope=b"vote")


UNKNOWN_FLOOR = SigningFloor(view=None)


def append_each(data_dir: Path, *records: LogRecord) -> None:
    with closing(
        NodeStore(data_dir, CHAIN, bytes(8), SigningWatermark(data_dir, CHAIN))
    ) as journal:
        for record in records:
            journal.append([record])


def startup_floor(data_dir: Path) -> SigningFloor:
    """Open the store and return the signing floor with which a node would start."""
    watermark = SigningWatermark(data_dir, CHAIN)
    with closing(NodeStore(data_dir, CHAIN, bytes(8), watermark)) as journal:
        return watermark.signing_floor(journal.newest_vote())


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """Return the data directory of a node that has voted up to view 70 of epoch 1."""
    path = tmp_path / "node"
    path.mkdir()
    SigningWatermark(path, CHAIN).initialize()
    assert startup_floor(path) == NO_SIGNING_FLOOR
    append_each(path, vote(3), vote(9), vote(2, epoch=1), vote(70, epoch=1))
    return path


def test_intact_data_dir_puts_no_restriction_on_voting(data_dir: Path) -> None:
    assert startup_floor(data_dir) == NO_SIGNING_FLOOR


def test_watermark_file_stays_ahead_of_the_view_of_every_vote_and_is_rarely_written(
    data_dir: Path,
) -> None:
    assert SigningWatermark(data_dir, CHAIN).position == (1, 70 + RESERVED_VIEWS)
    before = (data_dir / WATERMARK_FILE).read_bytes()
    append_each(data_dir, *(vote(view, epoch=1) for view in range(71, 71 + RESERVED_VIEWS)))
    assert (data_dir / WATERMARK_FILE).read_bytes() == before
    append_each(data_dir, vote(71 + RESERVED_VIEWS, epoch=1))
    assert SigningWatermark(data_dir, CHAIN).position == (1, 71 + 2 * RESERVED_VIEWS)


def test_node_that_lost_its_store_may_vote_only_above_the_view_in_its_watermark_file(
    data_dir: Path,
) -> None:
    (data_dir / STORE_FILE).unlink()
    assert startup_floor(data_dir) == SigningFloor(1, 70 + RESERVED_VIEWS)
    # The floor persists across restarts until a vote above it is stored.
    assert startup_floor(data_dir) == SigningFloor(1, 70 + RESERVED_VIEWS)
    append_each(data_dir, vote(71 + RESERVED_VIEWS, epoch=1))
    assert startup_floor(data_dir) == NO_SIGNING_FLOOR


def test_first_safe_view_is_unknown_if_watermark_file_is_lost_or_data_dir_is_copied(
    data_dir: Path,
) -> None:
    copied = data_dir.with_name("copy")
    shutil.copytree(data_dir, copied)
    assert startup_floor(copied) == UNKNOWN_FLOOR
    (data_dir / WATERMARK_FILE).unlink()
    assert startup_floor(data_dir) == UNKNOWN_FLOOR
    assert startup_floor(data_dir) == UNKNOWN_FLOOR
    # Storing the floor from the recovery check makes the watermark valid again.
    append_each(data_dir, FloorLogged(epoch=1, view=90))
    assert startup_floor(data_dir) == NO_SIGNING_FLOOR
    assert SigningWatermark(data_dir, CHAIN).position == (1, 90 + RESERVED_VIEWS)


def test_vote_watermark_file_survives_damage_to_one_of_its_two_copies_but_not_both(
    data_dir: Path,
) -> None:
    path = data_dir / WATERMARK_FILE
    intact = path.read_bytes()
    for offset in (0, 512):
        path.write_bytes(intact[:offset] + b"\xff" * 16 + intact[offset + 16 :])
        assert SigningWatermark(data_dir, CHAIN).position in {(1, 102), (1, 34)}
        assert SigningWatermark(data_dir, CHAIN).is_original
        assert startup_floor(data_dir) == NO_SIGNING_FLOOR
    (data_dir / STORE_FILE).unlink()
    assert startup_floor(data_dir) == UNKNOWN_FLOOR
    path.write_bytes(bytes(len(intact)))
    assert not SigningWatermark(data_dir, CHAIN).is_original


def test_vote_watermark_file_of_another_table_is_not_trusted(data_dir: Path) -> None:
    assert not SigningWatermark(data_dir, bytes(32)).is_original
    SigningWatermark(data_dir, bytes(32)).initialize()
    assert SigningWatermark(data_dir, bytes(32)).position == (0, 0)
    assert not SigningWatermark(data_dir, CHAIN).is_original
