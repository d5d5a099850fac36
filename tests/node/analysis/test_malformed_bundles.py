"""A bundle can come from anybody: whatever stands in it, it is told or refused with a sentence."""

import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec import to_builtins
from msgspec.msgpack import encode
from msgspec.structs import replace

from node.analysis.sources import find_sources
from node.recording.entries import RUN_TOLD, RunBegins
from node.recording.ring_buffer import RING_FOLDER, read_entries, ring_of
from node.recording.run_summary import NodeReport, NodeRun, RunReport
from tests.node.analysis.recordings import Spoken


def told(**fields: Any) -> bytes:
    run = {"runs": [NodeRun(1_000, 2_000, "stopped")], "names": ("ann",), "voters": (0,)}
    account = RunReport(NodeReport(**{**run, **fields}), False, (1, 1_000), (2, 2_000))
    return encode([(RUN_TOLD, encode([account]))])


@pytest.mark.parametrize(
    "lie",
    [
        told(names=("\x1b[2Jann",)),
        told(voters=(77,)),
        told(runs=[NodeRun(10**18, 10**18, "\x1b[2J")]),
        b"\x90",
        b"",
    ],
)
def test_what_a_node_says_of_itself_may_be_false(lie: bytes, log: Spoken, tmp_path: Path) -> None:
    code, text = log(bundle_of([lie], tmp_path))
    assert code in {0, 1, 2}
    assert "\x1b" not in text


@pytest.mark.parametrize(
    "change",
    [
        lambda begun: replace(begun, voters=(99,)),
        lambda begun: replace(begun, members=()),
        lambda begun: replace(begun, slots=1 << 40),
        lambda begun: replace(begun, recovered=((3, b"\x80"),)),
    ],
)
def test_how_a_run_began_may_be_false(
    change: Callable[[RunBegins], RunBegins], calm: Path, log: Spoken, tmp_path: Path
) -> None:
    (source,) = find_sources([calm / "node-0"])
    begun, *inputs = read_entries(source.files)
    assert isinstance(begun, RunBegins)
    entries = [to_builtins(one, builtin_types=(bytes,)) for one in (change(begun), *inputs[:99])]
    code, text = log(bundle_of([encode(entries)], tmp_path), "--replay")
    assert code == 2
    assert "bitcraps: " in text or "unread " in text or "Error: " in text


def bundle_of(pieces: list[bytes], folder: Path) -> Path:
    with zipfile.ZipFile(folder / "evil.zip", "w") as bundle:
        for name, content in ring_of(pieces):
            bundle.writestr(f"0/{RING_FOLDER}/{name}", content)
    return folder / "evil.zip"


def test_a_damaged_bundle_is_refused_with_a_sentence(
    calm: Path, log: Spoken, tmp_path: Path
) -> None:
    whole = tmp_path / "whole.zip"
    assert log("bundle", whole, calm / "node-0")[0] == 0
    content = whole.read_bytes()
    for at in range(60, len(content), len(content) // 40):
        damaged = tmp_path / "damaged.zip"
        damaged.write_bytes(content[:at] + bytes((content[at] ^ 0x55,)) + content[at + 1 :])
        code, text = log(damaged)
        assert (code, "no bundle of recordings, or damaged" in text) in {(2, True), (0, False)}
