"""The files of a recording: bounded, chained, and of use however a node ended."""

import time
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
import trio

from node.recording import ring_buffer as ring
from node.recording.entries import RUN_BEGINS, Input, Kind
from node.recording.recorder import Plain
from node.recording.ring_buffer import (
    RING_FOLDER,
    Gap,
    RecordingRing,
    RingReader,
    read_entries,
    ring_files,
)


def deadline(ms: int, size: int = 0) -> Input:
    given = ((0, bytes(size)),) if size else ()
    return Input(Kind.DEADLINE, ms, ms, given, (), (), "")


def plain(entry: Input) -> Plain:
    values: Plain = msgspec.to_builtins(entry, builtin_types=(bytes,))
    return values


def write(folder: Path, *entries: Input, bytes_max: int = ring.RING_BYTES_MAX) -> None:
    with closing(RecordingRing(folder, bytes_max)) as recording:
        for entry in entries:
            recording.keep(plain(entry))
            recording.write()


def read(folder: Path) -> list[object]:
    return list(read_entries(ring_files(folder / RING_FOLDER)))


def test_what_runs_have_written_is_read_in_order(tmp_path: Path) -> None:
    first, second = [deadline(ms) for ms in range(3)], [deadline(7, 100_000), deadline(8)]
    write(tmp_path, *first)
    write(tmp_path, *second)
    assert read(tmp_path) == [*first, *second]


async def test_a_running_node_writes_within_a_moment(tmp_path: Path, nursery: trio.Nursery) -> None:
    recording = RecordingRing(tmp_path)
    nursery.start_soon(recording.run)
    recording.keep(plain(deadline(1)))
    with trio.fail_after(5):
        while not read(tmp_path):  # noqa: ASYNC110  (no event tells)
            await trio.sleep(0.05)
    nursery.cancel_scope.cancel()


def test_a_run_is_long_by_its_inputs_and_not_by_what_it_began_with(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ring, "RUN_BYTES_MAX", 100_000)
    with closing(RecordingRing(tmp_path)) as recording:
        recording.keep((RUN_BEGINS, bytes(200_000)))
        recording.write()
        assert not recording.is_long()
        for _ in range(3):
            assert not recording.is_long()
            recording.keep(plain(deadline(1, 40_000)))
            recording.write()
        assert recording.is_long()


def test_who_follows_a_recording_reads_each_entry_once(tmp_path: Path) -> None:
    reader = RingReader(lambda: ring_files(tmp_path / RING_FOLDER))
    assert list(reader.read()) == []
    write(tmp_path, deadline(1))
    assert list(reader.read()) == [deadline(1)]
    assert list(reader.read()) == []
    with closing(RecordingRing(tmp_path)) as recording:
        for ms in (2, 3):
            recording.keep(plain(deadline(ms)))
            recording.write()
            assert list(reader.read()) == [deadline(ms)]


def test_a_torn_end_costs_its_last_piece_and_nothing_else(tmp_path: Path) -> None:
    write(tmp_path, *(deadline(ms, 60_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_FOLDER)
    whole = path.read_bytes()
    for lost in (1, 30_000, 60_000):
        path.write_bytes(whole[:-lost])
        assert read(tmp_path) == [deadline(0, 60_000), deadline(1, 60_000)]
    write(tmp_path, deadline(9))
    assert read(tmp_path) == [deadline(0, 60_000), deadline(1, 60_000), deadline(9)]
    path.write_bytes(whole[:5])
    assert read(tmp_path)[-1] == deadline(9)


def test_what_a_power_cut_has_emptied_is_one_gap_and_no_work(tmp_path: Path) -> None:
    write(tmp_path, *(deadline(ms, 1_000_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_FOLDER)
    data = path.read_bytes()
    path.write_bytes(data[:1_500_000] + bytes(len(data) - 1_500_000))
    began = time.process_time()
    first, *gaps = read(tmp_path)
    assert first == deadline(0, 1_000_000)
    assert len(gaps) <= 1
    assert time.process_time() - began < 1  # it took minutes


def test_a_changed_byte_is_found_and_the_rest_is_read(tmp_path: Path) -> None:
    write(tmp_path, *(deadline(ms, 60_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_FOLDER)
    data = bytearray(path.read_bytes())
    data[90_000] ^= 1
    path.write_bytes(data)
    first, gap, last = read(tmp_path)
    assert (first, last) == (deadline(0, 60_000), deadline(2, 60_000))
    assert isinstance(gap, Gap)
    assert "damaged" in gap.why


@pytest.mark.parametrize("bit", [3, 30])
def test_a_flipped_bit_in_the_length_of_a_piece_does_not_end_the_recording(
    tmp_path: Path, bit: int
) -> None:
    write(tmp_path, *(deadline(ms, 60_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_FOLDER)
    data = bytearray(path.read_bytes())
    data[ring.HEADER_BYTES + 3 - bit // 8] ^= 1 << bit % 8
    path.write_bytes(data)
    found = read(tmp_path)
    assert found == [deadline(ms, 60_000) for ms in range(3)]


def test_a_file_that_was_taken_out_is_missed(tmp_path: Path) -> None:
    for ms in range(3):
        write(tmp_path, deadline(ms))
    ring_files(tmp_path / RING_FOLDER)[1].unlink()
    first, gap, last = read(tmp_path)
    assert (first, last) == (deadline(0), deadline(2))
    assert isinstance(gap, Gap)
    assert "missing" in gap.why


def test_what_an_earlier_version_wrote_is_one_gap(tmp_path: Path) -> None:
    for ms in range(2):
        write(tmp_path, *(deadline(ms) for _ in range(3)))
    path = ring_files(tmp_path / RING_FOLDER)[0]
    path.write_bytes(path.read_bytes().replace(ring.MAGIC, b"BCrec\1\0\0"))
    gap, *rest = read(tmp_path)
    assert isinstance(gap, Gap)
    assert rest == [deadline(1)] * 3


def test_the_oldest_files_go_when_the_ring_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ring, "FILE_BYTES_MAX", 100_000)
    write(tmp_path, *(deadline(ms, 50_000) for ms in range(40)), bytes_max=500_000)
    kept = read(tmp_path)
    assert kept == [deadline(ms, 50_000) for ms in range(40 - len(kept), 40)]
    size = sum(path.stat().st_size for path in ring_files(tmp_path / RING_FOLDER))
    assert 350_000 < size <= 500_000


def test_a_disk_that_refuses_ends_the_recording_and_nothing_else(tmp_path: Path) -> None:
    (tmp_path / RING_FOLDER).write_bytes(b"in the way")
    write(tmp_path, deadline(1))
    assert (tmp_path / RING_FOLDER).read_bytes() == b"in the way"


def test_what_a_node_says_of_its_run_takes_little_of_the_ring(tmp_path: Path) -> None:
    entries = [deadline(ms, 1_000) for ms in range(100)]
    with closing(RecordingRing(tmp_path)) as recording:
        recording.account = lambda: bytes(10 * ring.ACCOUNT_BYTES)
        for entry in entries:
            recording.keep(plain(entry))
            recording.write()
    assert read(tmp_path) == entries
    size = sum(path.stat().st_size for path in ring_files(tmp_path / RING_FOLDER))
    assert 110_000 < size < 140_000
