"""Runs are replayed once, in parallel, and stale or corrupt cached results are not used."""

import os
import shutil
from pathlib import Path

import pytest

from node.analysis import run_cache
from node.analysis.run_summaries import node_reports
from node.analysis.sources import Recording, find_sources
from node.recording import recorder
from node.recording.run_summary import RunObserver
from tests.node.analysis.recordings import HEALTHY_SCENARIO, LogCommand, record_scenario


@pytest.mark.slow
@pytest.mark.simulation
def test_cached_results_are_reused_until_the_recording_changes(
    faulty_table: Path, cache_dir: Path, log: LogCommand, tmp_path: Path
) -> None:
    summary, timeline = log("--replay", faulty_table), log("show", faulty_table, "--kind", "final")
    mtimes = {path: path.stat().st_mtime_ns for path in cache_dir.iterdir()}
    # A report and an event list for each run; one of the four nodes had two runs.
    assert len(mtimes) == 2 * 5
    assert (log("--replay", faulty_table), log("show", faulty_table, "--kind", "final")) == (
        summary,
        timeline,
    )
    assert {path: path.stat().st_mtime_ns for path in cache_dir.iterdir()} == mtimes
    shutil.copytree(faulty_table / "node-0", tmp_path / "node-0")
    recording = next(tmp_path.glob("node-0/recorder/*.rec"))
    data = bytearray(recording.read_bytes())
    data[len(data) // 2] ^= 1
    recording.write_bytes(data)
    assert "\ngap  " in log(tmp_path)[1]


@pytest.mark.slow
@pytest.mark.simulation
def test_saved_reports_equal_the_reports_from_a_replay(
    faulty_table: Path, cache_dir: Path, log: LogCommand
) -> None:
    summary = log(faulty_table)
    assert not cache_dir.exists()  # Nothing was replayed.
    sources = find_sources([faulty_table])
    replayed = [Recording(source.data_dir, force_replay=True) for source in sources]
    assert node_reports(sources) == node_reports(replayed)
    assert log("--replay", faulty_table) == summary


@pytest.mark.slow
@pytest.mark.simulation
def test_last_play_session_of_a_long_run_is_summarized_without_replay(
    tmp_path: Path, cache_dir: Path, log: LogCommand
) -> None:
    # If all clocks jump together, the recordings look as if all computers had slept.
    clock_jump = '[[fault]]\nkind = "clock"\nat = "2s"\nfor = "99s"\nstep = "5h"\n'
    clock_jump += "nodes = [0, 1, 2, 3]\n"
    record_scenario(HEALTHY_SCENARIO.replace("9s", "4s") + clock_jump, tmp_path)
    summary = log(tmp_path / "node-2")
    assert summary[1].startswith("Wed 15 Nov 2023, 03:13:22 to 03:13:2")
    assert not cache_dir.exists()
    assert log("--replay", tmp_path / "node-2") == summary


@pytest.mark.slow
@pytest.mark.simulation
def test_run_with_truncated_or_missing_report_is_summarized_by_replay(
    tmp_path: Path, log: LogCommand, monkeypatch: pytest.MonkeyPatch
) -> None:
    log_messages: list[str] = []
    with monkeypatch.context() as patched:
        patched.setattr(RunObserver, "observe", lambda *_input: 1 // 0)
        patched.setattr(recorder.log, "exception", log_messages.append)
        record_scenario(HEALTHY_SCENARIO.replace("9s", "2s"), tmp_path / "silent")
    assert (
        log_messages
        == ["run summary failed and is disabled for this run; the node keeps running"] * 4
    )
    record_scenario(HEALTHY_SCENARIO.replace("9s", "2s"), tmp_path / "cut")
    summary = log(tmp_path / "cut")
    assert summary[0] == 0
    assert log(tmp_path / "silent") == summary
    for path in (tmp_path / "cut").glob("*/recorder/*.rec"):
        path.write_bytes(path.read_bytes()[:-1])
    assert log(tmp_path / "cut") == summary


@pytest.mark.slow
@pytest.mark.simulation
def test_corrupt_cache_file_is_recomputed_by_replay(
    healthy_table: Path, cache_dir: Path, log: LogCommand
) -> None:
    summary = log("--replay", healthy_table)
    for path in cache_dir.iterdir():
        path.write_bytes(path.read_bytes()[:-1])
    assert log("--replay", healthy_table) == summary


@pytest.mark.process
def test_parallel_replay_gives_the_same_summary_as_one_process(
    healthy_table: Path, cache_dir: Path, log: LogCommand, monkeypatch: pytest.MonkeyPatch
) -> None:
    summary = log("--replay", healthy_table)
    shutil.rmtree(cache_dir)
    monkeypatch.setattr(run_cache, "PARALLEL_BYTES_MIN", 0)
    # The workers must not import anything from the current directory.
    (cache_dir.parent / "multiprocessing.py").write_text("raise SystemExit('planted code ran')")
    monkeypatch.chdir(cache_dir.parent)
    monkeypatch.setenv("PYTHONSAFEPATH", "")
    assert log("--replay", healthy_table) == summary
    assert not os.environ["PYTHONSAFEPATH"], "later child processes would inherit the setting"


@pytest.mark.slow
@pytest.mark.simulation
def test_cache_stays_within_its_size_limit(
    healthy_table: Path, cache_dir: Path, log: LogCommand, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_cache, "CACHE_BYTES_MAX", 1_000)
    cache_dir.mkdir(parents=True)
    (own := cache_dir / "notes.txt").write_bytes(bytes(2_000))
    log("--replay", healthy_table)
    own.unlink()  # This fails if the cache has deleted a file that is not its own.
    assert sum(path.stat().st_size for path in cache_dir.iterdir()) <= 1_000
