"""A bundle is untrusted input: `bitcraps log` shows it safely or rejects it with a message."""

import gc
import sys
import zipfile
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec import Raw, to_builtins
from msgspec.msgpack import encode
from msgspec.structs import replace

from consensus.encoding import decode_as, encode as encode_record
from node import __version__
from node.analysis import run_cache
from node.analysis.bundle import write_bundle
from node.analysis.divergence import signed_text
from node.analysis.pseudonyms import PLAYER_RECORDS_MAX, generate_pseudonyms
from node.analysis.run_cache import runs_of
from node.analysis.run_summaries import slow_validators
from node.analysis.sources import find_sources
from node.recording.clock_log import SteadyClock
from node.recording.entries import (
    BARE_INPUT,
    RUN_REPORT,
    RUN_START,
    TIME_MS_MAX,
    Input,
    InputKind,
    RunStart,
)
from node.recording.ring_buffer import (
    DAMAGED_SEGMENTS_MAX,
    READ_BYTES_MAX,
    RING_DIR,
    Gap,
    LayoutGap,
    build_ring_files,
    read_entries,
    ring_files,
)
from node.recording.run_summary import NodeReport, NodeRun, RunReport
from node.replica.membership import Member
from tests.node.analysis.recordings import LogCommand
from tests.node.processes import run_checked


def report_segment(**fields: Any) -> bytes:
    run = {"runs": [NodeRun(1_000, 2_000, "stopped")], "names": ("ann",), "validators": (0,)}
    run_report = RunReport(NodeReport(**{**run, **fields}), False, (1, 1_000), (2, 2_000))
    return encode([(RUN_REPORT, encode([run_report]))])


@pytest.mark.parametrize(
    "segment",
    [
        report_segment(names=("\x1b[2Jann",)),
        report_segment(validators=(77,)),
        report_segment(runs=[NodeRun(10**18, 10**18, "\x1b[2J")]),
        report_segment(late_ms={0: {300: "many"}}),
        report_segment(late_ms={0: {300: 1 << 62}}),
        b"\x90",
        b"",
    ],
)
def test_forged_report_in_a_recording_causes_no_crash_and_no_terminal_escapes(
    segment: bytes, log: LogCommand, tmp_path: Path
) -> None:
    # A saved report is used only if its run begins with a run start.
    code, text = log(bundle_of([encode([(RUN_START, b"forged")]), segment], tmp_path))
    assert code in {0, 1, 2}
    assert "\x1b" not in text


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    "change",
    [
        lambda start: replace(start, validators=(99,)),
        lambda start: replace(start, members=()),
        lambda start: replace(start, slots=1 << 40),
        lambda start: replace(start, recovered=((3, b"\x80"),)),
    ],
)
def test_forged_first_entry_of_a_recording_makes_the_replay_inconclusive(
    change: Callable[[RunStart], RunStart], healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    (source,) = find_sources([healthy_table / "node-0"])
    start, *inputs = read_entries(source.files)
    assert isinstance(start, RunStart)
    run = change(start), *inputs[:98], inputs[-1]  # A run without its end would show a crash.
    entries = [to_builtins(entry, builtin_types=(bytes,)) for entry in run]
    code, text = log(bundle_of([encode(entries)], tmp_path), "--replay")
    assert code == 2
    assert "bitcraps: " in text or "gap  " in text or "Error: " in text


def bundle_of(segments: list[bytes], directory: Path) -> Path:
    with zipfile.ZipFile(directory / "evil.zip", "w") as bundle:
        for name, content in build_ring_files(segments):
            bundle.writestr(f"0/{RING_DIR}/{name}", content)
    return directory / "evil.zip"


@pytest.mark.slow
@pytest.mark.simulation
def test_corrupt_recording_bundle_is_rejected_with_an_error_message(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    intact = tmp_path / "whole.zip"
    assert log("bundle", intact, healthy_table / "node-0")[0] == 0
    content = intact.read_bytes()
    for offset in range(60, len(content), len(content) // 40):
        damaged = tmp_path / "damaged.zip"
        damaged.write_bytes(
            content[:offset] + bytes((content[offset] ^ 0x55,)) + content[offset + 1 :]
        )
        code, text = log(damaged)
        assert (code, "not a bundle of recordings" in text) in {
            (2, True),
            (0, False),
        }


def test_forged_count_of_slow_blocks_is_not_expanded() -> None:
    report = NodeReport(late_ms={0: Counter({300: 1 << 61, 500: 1 << 60})})
    assert slow_validators([report]) == {0: (3 << 60, 300)}


@pytest.mark.parametrize("method", [zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2])
def test_compression_bomb_is_refused(method: int, log: LogCommand, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "evil.zip", "w", method) as bundle:
        bundle.writestr(f"0/{RING_DIR}/00000001.rec", bytes(5 << 20))
    code, text = log(tmp_path / "evil.zip")
    assert (code, "is not a bundle of recordings" in text) == (2, True)


@pytest.mark.parametrize(
    ("names", "reason"),
    [
        ([f"0/{RING_DIR}/../../../00000001.rec"], "contains no recording"),
        ([f"{number}/{RING_DIR}/00000001.rec" for number in range(257)], "more than 256"),
        ([f"{number}" + "x" * 60_000 for number in range(20)], "list of files"),
    ],
    ids=["outside", "many", "long"],
)
def test_bundle_with_hostile_file_names_is_refused(
    names: list[str], reason: str, log: LogCommand, tmp_path: Path
) -> None:
    with zipfile.ZipFile(tmp_path / "evil.zip", "w") as bundle:
        for name in names:
            bundle.writestr(name, b"")
    code, text = log(tmp_path / "evil.zip")
    assert (code, reason in text) == (2, True)


@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="macOS and Wine do not enforce the limit")
def test_bundle_that_decodes_to_millions_of_objects_stops_at_the_memory_limit(
    tmp_path: Path,
) -> None:
    count = 2_200_000
    arguments = Raw(b"\xdd" + count.to_bytes(4, "big") + b"\x92\x00\xc4\x02ab" * count)
    segment = encode([(BARE_INPUT, 2, 1, 1_000, arguments)])
    with zipfile.ZipFile(tmp_path / "evil.zip", "w", zipfile.ZIP_DEFLATED) as bundle:
        for name, content in build_ring_files([segment, segment]):
            bundle.writestr(f"0/{RING_DIR}/{name}", content)
        # This padding keeps the bundle within the limit on expansion.
        bundle.writestr(f"1/{RING_DIR}/{name}", bytes(9 << 20), zipfile.ZIP_STORED)
    assert "more memory than the limit" in run_checked("log", tmp_path / "evil.zip", code=2)[1]


def test_bundle_of_a_highly_compressible_recording_can_be_opened(tmp_path: Path) -> None:
    write_bundle(tmp_path / "flood.zip", [([bytes(5 << 20)], False)])
    assert find_sources([tmp_path / "flood.zip"])


@pytest.mark.parametrize("year", [1970, 2108])
def test_bundle_is_written_whatever_year_the_clock_shows(tmp_path: Path, year: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: (year - 1969.5) * 365.25 * 86_400)
        write_bundle(tmp_path / "bundle.zip", [([b"segment"], True)])
    assert find_sources([tmp_path / "bundle.zip"])


def test_reader_gives_up_on_a_file_full_of_damaged_segments(tmp_path: Path) -> None:
    ((name, content),) = build_ring_files([b"segment"] * 1_000)
    (tmp_path / name).write_bytes(content.replace(b"segment", b"damaged"))
    assert len(list(read_entries([tmp_path / name]))) == DAMAGED_SEGMENTS_MAX


def test_oversized_recording_file_is_a_gap(tmp_path: Path) -> None:
    with (path := tmp_path / "00000001.rec").open("wb") as file:
        file.truncate(READ_BYTES_MAX + 1)
    assert list(read_entries([path])) == [
        Gap(path.name, "longer than the limit of 16,777,216 bytes")
    ]


def test_recorder_ignores_files_that_it_did_not_name(tmp_path: Path) -> None:
    (tmp_path / "concert.rec").touch()
    assert ring_files(tmp_path) == []


@pytest.mark.parametrize(
    "fields",
    [
        (InputKind.START, 1, 1 << 62, ()),
        (InputKind.SLOW_SYNC, 1, 1, ()),
        (InputKind.PEER_UP, 1, 1, ((1, b""), (2, b""))),
        (InputKind.RECEIVE, 1, 1, ((1 << 40, b""),)),
    ],
)
def test_input_with_an_impossible_date_or_argument_is_a_gap(
    fields: tuple[object, ...], tmp_path: Path
) -> None:
    ((name, content),) = build_ring_files([encode([(BARE_INPUT, *fields)])])
    (tmp_path / name).write_bytes(content)
    assert [type(entry) for entry in read_entries([tmp_path / name])] == [LayoutGap]


def start_segment(version: str, *inputs: object) -> bytes:
    """Return a segment with a well-formed run start that cannot be replayed, and `inputs`."""
    key = bytes(32)
    return encode(
        [RunStart(version, 0, key, (), (), b"", (key,) * 3, 0, (), (), (), (), ""), *inputs]
    )


def test_error_message_has_no_terminal_escapes_from_a_recording(
    log: LogCommand, tmp_path: Path
) -> None:
    segment = start_segment("\x1b]0;title\x07", (BARE_INPUT, 0, 1, 1_000, ()))
    code, text = log(bundle_of([segment], tmp_path))
    assert (code, "]0;title" in text, "\x1b" in text) == (2, True, False)


def test_bundle_omits_a_report_from_another_version(log: LogCommand, tmp_path: Path) -> None:
    segments = [start_segment(__version__), encode([(RUN_REPORT, encode([["other", "fields"]]))])]
    assert log("bundle", tmp_path / "new.zip", bundle_of(segments, tmp_path))[0] == 0


def test_forged_recording_is_inconclusive(log: LogCommand, tmp_path: Path) -> None:
    code, text = log("bundle", tmp_path / "new.zip", bundle_of([start_segment("0", 7)], tmp_path))
    assert (code, text.startswith("bitcraps: "), text.count("\n")) == (2, True, 1)


def test_failed_bundle_cleans_up_before_the_command_returns(
    cache_dir: Path, log: LogCommand, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_cache, "CACHE_BYTES_MAX", 0)
    monkeypatch.setattr(run_cache, "DISK_BLOCK_BYTES", 1)  # Even a tiny run is cached.
    forged = bundle_of([start_segment("0", 7)], tmp_path)
    gc.disable()  # A collection would finish the abandoned generators, but at any later time.
    try:
        assert log("bundle", tmp_path / "new.zip", forged)[0] == 2
        assert not [*cache_dir.iterdir()]
    finally:
        gc.enable()


def test_tiny_runs_do_not_fill_the_cache(cache_dir: Path, log: LogCommand, tmp_path: Path) -> None:
    assert log(bundle_of([encode([(RUN_START, b"forged")])] * 3, tmp_path))[0] == 2
    assert not cache_dir.exists()


def test_bundle_refuses_to_replace_thousands_of_names(log: LogCommand, tmp_path: Path) -> None:
    numbers = range(PLAYER_RECORDS_MAX + 1)
    members = b"".join(b"\x58\x20%032d\x63ann\x83\x58\x20" % number for number in numbers)
    segment = start_segment(__version__, (BARE_INPUT, 2, 1, 1_000, ((0, members),)))
    code, text = log("bundle", tmp_path / "new.zip", bundle_of([segment], tmp_path))
    assert (code, "the limit for pseudonyms" in text) == (2, True)


def test_text_from_a_recording_cannot_add_a_line_to_the_summary(
    log: LogCommand, tmp_path: Path
) -> None:
    report = report_segment(me=0, faults=Counter({(0, "x\nforged line"): 1}))
    code, text = log(bundle_of([start_segment("0"), report], tmp_path))
    assert (code, "x forged line" in text) == (1, True)


@pytest.mark.parametrize(
    "fields",
    [{"runs": []}, {"leaders": {0: ()}}, {"me": -9}, {"faults": {(0, "fault"): 0}}],
)
def test_impossible_report_is_not_used(fields: dict[str, Any], tmp_path: Path) -> None:
    for changes, is_used in (({}, True), (fields, False)):
        ((name, content),) = build_ring_files([start_segment("0"), report_segment(**changes)])
        (tmp_path / name).write_bytes(content)
        (run,) = runs_of([tmp_path / name])
        assert (run.saved_reports() is not None) == is_used


def test_clock_that_is_set_back_again_and_again_stays_within_the_calendar() -> None:
    clock = SteadyClock()
    assert max(clock.read(0, ms) for ms in (TIME_MS_MAX - 1, 0) * 3) < TIME_MS_MAX


def test_signed_message_of_an_unknown_domain_is_described() -> None:
    assert signed_text(b"\xff") == "a message of an unknown kind"


def test_join_request_that_is_cut_off_gets_a_pseudonym() -> None:
    assert [*generate_pseudonyms([(b"\x58\x20" + bytes(32)) * 3 + b"\x63ann"]).names] == ["ann"]


@pytest.mark.slow
@pytest.mark.simulation
def test_empty_frame_and_link_to_a_member_without_a_name_are_analyzed(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    (source,) = find_sources([healthy_table / "node-0"])
    start, first, *_ = read_entries(source.files)
    assert isinstance(start, RunStart)
    assert isinstance(first, Input)
    empty_frame = (BARE_INPUT, InputKind.RECEIVE, first.mono_ms, first.wall_ms, ((9, b""),))
    bundle = bundle_of([encode([replace(start, slots=10), first, empty_frame])], tmp_path)
    assert "< a new player" in log("show", bundle)[1]
    assert "is not in this recording" in log("explain", "1.0", bundle)[1]


@pytest.mark.slow
@pytest.mark.simulation
def test_name_that_moves_the_cursor_does_not_widen_every_line(
    healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    (source,) = find_sources([healthy_table / "node-0"])
    start, first, *_ = read_entries(source.files)
    assert isinstance(start, RunStart)
    *others, last = start.members
    forged = encode_record(replace(decode_as(last, Member), nickname="\x1b[1000000C"))
    bundle = bundle_of([encode([replace(start, members=(*others, forged)), first])], tmp_path)
    code, text = log("show", bundle)
    assert code == 0
    assert max(map(len, text.splitlines())) < 1_000
