"""A bundle with pseudonyms leaves out whatever it cannot clean, and says so."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace

from consensus.encoding import encode as encode_record
from node.analysis.sources import find_sources
from node.recording.entries import BARE_INPUT, INPUT, RUN_REPORT, InputKind, RunStart
from node.recording.ring_buffer import MAGIC, RING_DIR, Gap, build_ring_files, read_entries
from tests.node.analysis.recordings import LogCommand, content_of

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SECRET = "Stranger"
TIMES = (10_000, 1_700_000_010_000)


@pytest.fixture
def start(healthy_table: Path) -> RunStart:
    entry = next(read_entries(find_sources([healthy_table / "node-0"])[0].files))
    assert isinstance(entry, RunStart)
    return entry


def recording(directory: Path, segments: Sequence[Sequence[object] | Gap]) -> Path:
    (ring := directory / "node" / RING_DIR).mkdir(parents=True)
    parts = (part if isinstance(part, Gap) else encode(part) for part in segments)
    for name, content in build_ring_files(parts):
        (ring / name).write_bytes(content)
    return ring.parent


def bare(kind: int, data: bytes) -> tuple[object, ...]:
    return BARE_INPUT, kind, *TIMES, [(1, data)]


def end(error: str) -> tuple[object, ...]:
    return INPUT, InputKind.END, *TIMES, [(0, b"")], (), (), error


def assert_left_out(log: LogCommand, node: Path, words: str) -> bytes:
    code, output = log("bundle", bundle := node.parent / "report.zip", node)
    content = content_of(bundle)
    assert SECRET.encode() not in content
    assert b"player" not in content
    assert (code, words in output, words.encode() in content) == (0, True, True)
    assert log("bundle", whole := node.parent / "whole.zip", node, "--names")[0] == 0
    assert b"left out" not in content_of(whole)
    return content


@pytest.mark.parametrize("version", ["0.1.0", "0.5.0", "99.0.0", SECRET])
def test_run_of_another_release_is_left_out_and_its_names_are_not_claimed(
    version: str, start: RunStart, log: LogCommand, tmp_path: Path
) -> None:
    other = [replace(start, version=version, carried=SECRET.encode()), end("")]
    code, output = log("bundle", tmp_path / "none.zip", recording(tmp_path / "only", [other]))
    assert (code, "version" in output, "Aaaa" in output) == (2, True, False)
    assert not (tmp_path / "none.zip").exists()
    words = "an unknown version (1)" if version == SECRET else f"version {version} (1)"
    assert_left_out(log, recording(tmp_path, [other, [start, end("")]]), words)


def test_run_with_other_member_records_is_left_out(
    start: RunStart, log: LogCommand, tmp_path: Path
) -> None:
    other = replace(start, members=(encode_record([SECRET, bytes(32)]),))
    node = recording(tmp_path, [[other], [start, end("")]])
    assert_left_out(log, node, f"runs of version {start.version} (1)")


@pytest.mark.parametrize(
    ("entry", "words"),
    [
        (bare(InputKind.RECEIVE, b"\xee" + SECRET.encode()), "undecodable messages (1)"),
        (bare(InputKind.RECEIVE, b"\x10" + SECRET.encode()), "undecodable messages (1)"),
        (bare(InputKind.SUBMIT, encode_record([99, SECRET])), "undecodable messages (1)"),
        (bare(InputKind.FORWARD, SECRET.encode()), "undecodable messages (1)"),
        (bare(InputKind.NOTE, encode(["greeting", SECRET])), "notes of another version (1)"),
        (bare(99, SECRET.encode()), "ends of runs"),
        ((*end(""), SECRET), "ends of runs"),
        (bare(InputKind.PEER_UP, encode_record("player 1")), "a name in an unknown place (1)"),
    ],
)
def test_entry_that_cannot_be_cleaned_is_left_out(
    entry: object, words: str, start: RunStart, log: LogCommand, tmp_path: Path
) -> None:
    assert_left_out(log, recording(tmp_path, [[start], [entry], [end("")]]), words)


@pytest.mark.parametrize("is_other_format", [False, True])
def test_everything_after_a_gap_is_left_out_and_does_not_look_like_a_crash(
    start: RunStart, log: LogCommand, tmp_path: Path, *, is_other_format: bool
) -> None:
    first = [start, bare(InputKind.START, b"")]
    node = recording(tmp_path, [first, Gap("", ""), [end(SECRET)]])
    if is_other_format:
        file = node / RING_DIR / "00000002.rec"
        file.write_bytes(file.read_bytes().replace(MAGIC, b"BCrec\4\0\0"))
    assert_left_out(log, node, "ends of runs")
    assert "is missing" in log(tmp_path / "report.zip")[1]


@pytest.mark.parametrize(
    "entry",
    [
        bare(InputKind.NOTE, encode(["moved", SECRET])),
        (RUN_REPORT, SECRET.encode()),
        end(f"ValueError: {encode_record(SECRET)!r}"),
        end(f"KeyError: {SECRET.encode().hex()}"),
        end("KeyError: 'PLAYER 1'"),
    ],
)
def test_unknown_fields_and_raw_data_in_errors_are_removed(
    entry: object, start: RunStart, log: LogCommand, tmp_path: Path
) -> None:
    node = recording(tmp_path, [[start, bare(InputKind.START, b""), entry]])
    assert log("bundle", tmp_path / "report.zip", node)[0] == 0
    content = content_of(tmp_path / "report.zip")
    for private in SECRET, SECRET.encode().hex(), "PLAYER":
        assert private.encode() not in content
