"""Forged recordings whose arrays are nested too deeply for the decoder."""

from pathlib import Path

import pytest
from msgspec import Raw
from msgspec.msgpack import decode, encode

from node.analysis.bundle import write_bundle
from node.analysis.run_cache import runs_of
from node.recording.entries import RUN_REPORT
from node.recording.notes import decode_note
from node.recording.ring_buffer import RING_DIR, ring_files
from tests.node.analysis.recordings import HEALTHY_SCENARIO, LogCommand, record_scenario

NESTED = Raw(b"\x91" * 1_000_000 + b"\x00")
"""A decoder skips a surplus field, but descends into it to find its end.

Only the size of the stack limits the depth. A stack of 8 MB can hold 100,000
levels.
"""


def test_nested_note_is_unreadable() -> None:
    assert decode_note(encode(["moved", NESTED])) is None


@pytest.mark.slow
@pytest.mark.simulation
def test_run_with_a_nested_report_is_replayed_instead(tmp_path: Path, log: LogCommand) -> None:
    nodes = record_scenario(HEALTHY_SCENARIO, tmp_path / "nodes")
    (run,) = runs_of(ring_files(min(nodes.rglob(RING_DIR))))
    *segments, last = (segment.content() for segment in run.segments)
    ((_, reports),) = decode(last)
    forged = encode([[RUN_REPORT, encode([[*decode(reports)[0], NESTED]])]])
    write_bundle(bundle := tmp_path / "forged.zip", [([*segments, forged], False)])
    assert "up to block" in log(bundle)[1]
