"""Runs are played once, by several processes, and whatever was kept of one that has changed is not used."""

import shutil
from pathlib import Path

import pytest

from node.analysis import run_cache as runs
from node.analysis.run_summaries import accounts_of
from node.analysis.sources import find_sources
from node.recording import recorder
from node.recording.run_summary import Observer
from tests.node.analysis.recordings import CALM, Spoken, simulated


def test_what_was_played_once_is_told_again_without_playing(
    rough: Path, kept: Path, log: Spoken, tmp_path: Path
) -> None:
    told, shown = log("--replay", rough), log("show", rough, "--kind", "final")
    first = {path: path.stat().st_mtime_ns for path in kept.iterdir()}
    assert len(first) == 2 * 5  # accounts and moments; one of four nodes had two runs
    assert (log("--replay", rough), log("show", rough, "--kind", "final")) == (told, shown)
    assert {path: path.stat().st_mtime_ns for path in kept.iterdir()} == first
    shutil.copytree(rough / "node-0", tmp_path / "node-0")
    recording = next(tmp_path.glob("node-0/recorder/*.rec"))
    data = bytearray(recording.read_bytes())
    data[len(data) // 2] ^= 1
    recording.write_bytes(data)
    assert "unread" in log(tmp_path)[1]


def test_what_nodes_said_of_their_runs_is_what_comes_out_when_they_are_played_again(
    rough: Path, kept: Path, log: Spoken
) -> None:
    told = log(rough)
    assert not kept.exists()  # nothing was played
    sources = find_sources([rough])
    assert accounts_of(sources) == accounts_of(sources, replays=True)
    assert log("--replay", rough) == told


def test_of_a_run_that_saw_several_evenings_one_is_told_without_playing(
    tmp_path: Path, kept: Path, log: Spoken
) -> None:
    later = '[[fault]]\nkind = "clock"\nat = "2s"\nfor = "99s"\nstep = "5h"\nnodes = [2]\n'
    simulated(CALM.replace("9s", "4s") + later, tmp_path)
    told = log(tmp_path / "node-2")
    assert told[1].startswith("Wed 15 Nov 2023, 03:13:22 to 03:13:2")
    assert not kept.exists()
    assert log("--replay", tmp_path / "node-2") == told


def test_a_run_that_was_cut_off_or_of_which_nothing_was_said_is_played_again(
    tmp_path: Path, log: Spoken, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []
    with monkeypatch.context() as patched:
        patched.setattr(Observer, "take", lambda *_input: 1 // 0)
        patched.setattr(recorder.log, "exception", said.append)
        simulated(CALM.replace("9s", "2s"), tmp_path / "silent")
    assert said == ["the account of the evening ends, the node goes on"] * 4
    simulated(CALM.replace("9s", "2s"), tmp_path / "cut")
    told = log(tmp_path / "cut")
    assert told[0] == 0
    assert log(tmp_path / "silent") == told
    for path in (tmp_path / "cut").glob("*/recorder/*.rec"):
        path.write_bytes(path.read_bytes()[:-1])
    assert log(tmp_path / "cut") == told


def test_what_was_kept_and_is_damaged_is_played_again(calm: Path, kept: Path, log: Spoken) -> None:
    told = log("--replay", calm)
    for path in kept.iterdir():
        path.write_bytes(path.read_bytes()[:-1])
    assert log("--replay", calm) == told


def test_several_processes_tell_the_same(
    rough: Path, kept: Path, log: Spoken, monkeypatch: pytest.MonkeyPatch
) -> None:
    told = log("--replay", rough)
    shutil.rmtree(kept)
    monkeypatch.setattr(runs, "SHARED_BYTES", 0)
    assert log("--replay", rough) == told


def test_the_cache_has_a_bound(
    calm: Path, kept: Path, log: Spoken, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runs, "CACHE_BYTES_MAX", 1_000)
    log("--replay", calm)
    assert sum(path.stat().st_size for path in kept.iterdir()) <= 1_000
