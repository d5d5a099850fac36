"""Recording files are size-limited, hash-chained and readable after any kind of crash."""

import errno
import os
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
import trio

from node.recording import ring_buffer as ring
from node.recording.entries import RUN_START, Input, InputKind
from node.recording.notes import Level, Logged, decode_note
from node.recording.recorder import EntryValues
from node.recording.ring_buffer import (
    RING_DIR,
    Gap,
    RecordingRing,
    RingReader,
    read_entries,
    ring_files,
)
from tests.work import count_lines


def deadline_input(ms: int, size: int = 0) -> Input:
    arguments = ((0, bytes(size)),) if size else ()
    return Input(InputKind.DEADLINE, ms, ms, arguments, (), (), "")


def to_values(entry: Input) -> EntryValues:
    values: EntryValues = msgspec.to_builtins(entry, builtin_types=(bytes,))
    return values


def write(data_dir: Path, *entries: Input, bytes_max: int = ring.RING_BYTES_MAX) -> None:
    with closing(RecordingRing(data_dir, bytes_max)) as recording:
        for entry in entries:
            recording.append(to_values(entry))
            recording.flush()


def read(data_dir: Path) -> list[object]:
    return list(read_entries(ring_files(data_dir / RING_DIR)))


def test_entries_of_consecutive_runs_are_read_in_order(tmp_path: Path) -> None:
    first, second = (
        [deadline_input(ms) for ms in range(3)],
        [deadline_input(7, 100_000), deadline_input(8)],
    )
    write(tmp_path, *first)
    write(tmp_path, *second)
    assert read(tmp_path) == [*first, *second]


@pytest.mark.slow
async def test_background_task_flushes_buffered_entries(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    recording = RecordingRing(tmp_path)
    nursery.start_soon(recording.run)
    recording.append(to_values(deadline_input(1)))
    with trio.fail_after(5):
        while not read(tmp_path):  # noqa: ASYNC110  # There is no event to wait for.
            await trio.sleep(0.05)
    nursery.cancel_scope.cancel()


def test_recording_size_limit_counts_inputs_but_not_the_start_entry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ring, "RUN_BYTES_MAX", 100_000)
    with closing(RecordingRing(tmp_path)) as recording:
        recording.append((RUN_START, bytes(200_000)))
        recording.flush()
        assert not recording.is_run_too_long()
        for _ in range(3):
            assert not recording.is_run_too_long()
            recording.append(to_values(deadline_input(1, 40_000)))
            recording.flush()
        assert recording.is_run_too_long()
        recording.append((RUN_START, b""))
        assert not recording.is_run_too_long(), "the node would start another run before the flush"


def test_incremental_reader_yields_each_entry_once(tmp_path: Path) -> None:
    reader = RingReader(lambda: ring_files(tmp_path / RING_DIR))
    assert list(reader.read()) == []
    write(tmp_path, deadline_input(1))
    assert list(reader.read()) == [deadline_input(1)]
    assert list(reader.read()) == []
    with closing(RecordingRing(tmp_path)) as recording:
        for ms in (2, 3):
            recording.append(to_values(deadline_input(ms)))
            recording.flush()
            assert list(reader.read()) == [deadline_input(ms)]


def test_torn_write_loses_only_the_last_segment(tmp_path: Path) -> None:
    write(tmp_path, *(deadline_input(ms, 60_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_DIR)
    intact = path.read_bytes()
    for lost_bytes in (1, 30_000, 60_000):
        path.write_bytes(intact[:-lost_bytes])
        assert read(tmp_path) == [deadline_input(0, 60_000), deadline_input(1, 60_000)]
    write(tmp_path, deadline_input(9))
    assert read(tmp_path) == [
        deadline_input(0, 60_000),
        deadline_input(1, 60_000),
        deadline_input(9),
    ]
    path.write_bytes(intact[:5])
    assert read(tmp_path)[-1] == deadline_input(9)


def test_zeroed_file_tail_is_read_quickly_and_gives_at_most_one_gap(tmp_path: Path) -> None:
    write(tmp_path, *(deadline_input(ms, 1_000_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_DIR)
    data = path.read_bytes()
    path.write_bytes(data[:1_500_000] + bytes(len(data) - 1_500_000))
    first, *gaps = read(tmp_path)
    assert first == deadline_input(0, 1_000_000)
    assert len(gaps) <= 1
    # Repairing every bad length would take minutes.
    assert count_lines(lambda: read(tmp_path)) < 10_000


def test_corrupt_segment_is_a_gap_and_later_segments_are_read(tmp_path: Path) -> None:
    write(tmp_path, *(deadline_input(ms, 60_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_DIR)
    data = bytearray(path.read_bytes())
    data[90_000] ^= 1
    path.write_bytes(data)
    first, gap, last = read(tmp_path)
    assert (first, last) == (deadline_input(0, 60_000), deadline_input(2, 60_000))
    assert isinstance(gap, Gap)
    assert "corrupt" in gap.reason


@pytest.mark.parametrize("bit", [3, 30])
def test_flipped_bit_in_a_segment_length_is_repaired(tmp_path: Path, bit: int) -> None:
    write(tmp_path, *(deadline_input(ms, 60_000) for ms in range(3)))
    (path,) = ring_files(tmp_path / RING_DIR)
    data = bytearray(path.read_bytes())
    data[ring.HEADER_BYTES + 3 - bit // 8] ^= 1 << bit % 8
    path.write_bytes(data)
    entries = read(tmp_path)
    assert entries == [deadline_input(ms, 60_000) for ms in range(3)]


def test_deleted_file_is_reported_as_a_gap(tmp_path: Path) -> None:
    for ms in range(3):
        write(tmp_path, deadline_input(ms))
    ring_files(tmp_path / RING_DIR)[1].unlink()
    first, gap, last = read(tmp_path)
    assert (first, last) == (deadline_input(0), deadline_input(2))
    assert isinstance(gap, Gap)
    assert "missing" in gap.reason


def test_file_in_an_older_format_is_reported_as_one_gap(tmp_path: Path) -> None:
    for ms in range(2):
        write(tmp_path, *(deadline_input(ms) for _ in range(3)))
    path = ring_files(tmp_path / RING_DIR)[0]
    path.write_bytes(path.read_bytes().replace(ring.MAGIC, b"BCrec\1\0\0"))
    gap, *rest = read(tmp_path)
    assert isinstance(gap, Gap)
    assert rest == [deadline_input(1)] * 3


def test_oldest_recording_files_are_deleted_when_the_size_limit_is_reached(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ring, "FILE_BYTES_MAX", 100_000)
    write(tmp_path, *(deadline_input(ms, 50_000) for ms in range(40)), bytes_max=500_000)
    remaining = read(tmp_path)
    assert remaining == [deadline_input(ms, 50_000) for ms in range(40 - len(remaining), 40)]
    size = sum(path.stat().st_size for path in ring_files(tmp_path / RING_DIR))
    assert 350_000 < size <= 500_000


def test_other_recording_loses_its_first_file_even_if_the_clock_was_set_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ring, "FILE_BYTES_MAX", 100_000)
    write(tmp_path / "old", *(deadline_input(ms, 50_000) for ms in range(10)))
    files = ring_files(tmp_path / "old" / RING_DIR)
    os.utime(files[-1], (0, 0))
    with closing(RecordingRing(tmp_path / "new", 400_000, [tmp_path / "old"])) as recording:
        recording.append(to_values(deadline_input(0)))
        recording.flush()
    assert (files[0].exists(), files[-1].exists()) == (False, True)


def test_disk_error_stops_the_recording_without_raising(tmp_path: Path) -> None:
    (tmp_path / RING_DIR).write_bytes(b"in the way")
    write(tmp_path, deadline_input(1))
    assert (tmp_path / RING_DIR).read_bytes() == b"in the way"


def test_large_run_reports_take_a_small_fraction_of_the_recording_space(tmp_path: Path) -> None:
    entries = [deadline_input(ms, 1_000) for ms in range(100)]
    report = bytes(10 * ring.SMALL_REPORT_BYTES)
    with closing(RecordingRing(tmp_path, get_report=lambda: report)) as recording:
        for entry in entries:
            recording.append(to_values(entry))
            recording.flush()
    assert read(tmp_path) == entries
    size = sum(path.stat().st_size for path in ring_files(tmp_path / RING_DIR))
    assert 110_000 < size < 140_000


@pytest.mark.parametrize("count", [2, 500])
def test_last_log_lines_are_kept_in_the_spare_file_if_the_disk_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    def fail_once(_file: int, _data: bytes) -> int:
        monkeypatch.undo()
        raise OSError(errno.ENOSPC, "No space left on device")

    lines = [Logged(Level.ERROR, (f"line {number} {'.' * 200}",)) for number in range(count)]
    with closing(RecordingRing(tmp_path)) as recording:
        recording.append(to_values(deadline_input(1)))
        recording.flush()
        for line in lines[:-1]:
            arguments = ((0, msgspec.msgpack.encode(line)),)
            recording.append(to_values(Input(InputKind.NOTE, 2, 2, arguments, (), (), "")))
        recording.append(to_values(Input(InputKind.END, 3, 3, (), (), (), "the disk is full")))
        monkeypatch.setattr(os, "write", fail_once)
        recording.flush()
        recording.append_late(4, lines[-1])
    entries = [entry for entry in read(tmp_path) if isinstance(entry, Input)]
    assert entries == read(tmp_path)
    assert [entry.kind for entry in entries[1:3]] == [InputKind.CUT, InputKind.END]
    kept = [decode_note(entry.arguments[0][1]) for entry in entries[3:]]
    assert kept == lines[-max(len(kept), 2) :]
    assert ring_files(tmp_path / RING_DIR)[-1].stat().st_size == ring.SPARE_BYTES
