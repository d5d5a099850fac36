"""Lost and misdirected page writes are detected at startup (PROTOCOL 9.2)."""

import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.errors import OperatorError
from node.storage import store
from node.storage.store import NodeStore, Store
from tests.node.storage.crashed_stores import FRAME_BYTES, crashed_store, recover_from
from tests.node.storage.records import final, read_everything, roll, snapshot, vote
from tests.node.storage.store_child import CHAIN_ID, OWNER, block_at

__all__ = ["crashed_store"]

PAGE_BYTES = 4096


@pytest.fixture(scope="module")
def file_versions(tmp_path_factory: pytest.TempPathFactory) -> list[bytes]:
    """Return the contents of the store file after each of 30 blocks."""
    data_dir = tmp_path_factory.mktemp("file_versions")
    versions = []
    for height in range(1, 31):
        block = block_at(height, height, (b"x" * 50 * height,))
        with closing(NodeStore(data_dir, CHAIN_ID, OWNER)) as journal:
            journal.append([block, final(block), roll(height, height), vote(height)])
            if height == 25:
                journal.append([snapshot(block_at(20, 20), 9_000)])
        versions.append((data_dir / store.STORE_FILE).read_bytes())
    return versions


def split_pages(data: bytes) -> list[bytes]:
    """Split a file into SQLite pages."""
    return [data[index : index + PAGE_BYTES] for index in range(0, len(data), PAGE_BYTES)]


def with_lost_write(file_versions: list[bytes]) -> Iterator[bytes]:
    """Yield copies of the newest file, each with one page reverted to an older version."""
    newest = split_pages(file_versions[-1])
    for earlier in map(split_pages, file_versions[:-1]):
        for index, old in enumerate(earlier):
            if old != newest[index]:
                yield b"".join((*newest[:index], old, *newest[index + 1 :]))


def with_misdirected_write(file_versions: list[bytes]) -> Iterator[bytes]:
    """Yield copies of the newest file, each with one page overwritten by another page."""
    newest = split_pages(file_versions[-1])
    for source in range(len(newest)):
        for target in range(len(newest)):
            if newest[source] != newest[target]:
                yield b"".join((*newest[:target], newest[source], *newest[target + 1 :]))


@pytest.mark.slow
@pytest.mark.parametrize("corrupt", [with_lost_write, with_misdirected_write])
def test_lost_or_misdirected_page_write_is_reported_or_harmless(
    tmp_path: Path, file_versions: list[bytes], corrupt: Callable[[list[bytes]], Iterator[bytes]]
) -> None:
    data_dir = tmp_path / "intact"
    data_dir.mkdir()
    (data_dir / store.STORE_FILE).write_bytes(file_versions[-1])
    with closing(Store(data_dir)) as reader:
        intact = read_everything(reader)
    messages: list[str] = []
    broken = tmp_path / "broken"
    files = random.Random(1).sample(list(corrupt(file_versions)), 100)
    for data in files:
        broken.mkdir()
        (broken / store.STORE_FILE).write_bytes(data)
        try:
            with closing(NodeStore(broken, CHAIN_ID, OWNER)) as journal:
                assert read_everything(journal) == intact
        except OperatorError as error:
            messages.append(str(error))
        shutil.rmtree(broken)
    assert all(str(broken) in message for message in messages)
    assert len(messages) > 70


@pytest.mark.process
def test_zeroed_or_duplicated_log_frame_is_reported_or_loses_at_most_two_batches(
    tmp_path: Path, crashed_store: tuple[bytes, bytes, int]
) -> None:
    database, log, _ = crashed_store
    last = recover_from(tmp_path / "intact", database, log)
    frames = [log[index : index + FRAME_BYTES] for index in range(32, len(log), FRAME_BYTES)]
    rng = random.Random(6)
    refused = 0
    for target in rng.sample(range(len(frames)), 30):
        for replacement in (bytes(FRAME_BYTES), rng.choice(frames)):
            broken = log[:32] + b"".join((*frames[:target], replacement, *frames[target + 1 :]))
            try:
                # A batch without its last frame, followed by just one more batch, looks like a
                # single torn write.
                assert recover_from(tmp_path / "broken", database, broken) >= last - 2
            except OperatorError as error:
                assert "is damaged" in str(error)  # noqa: PT017
                refused += 1
    assert refused > 40
