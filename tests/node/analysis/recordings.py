"""Simulated recordings and helpers for the tests of `bitcraps log`."""

import json
import re
import shutil
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace

from netsim.runner.record import record_table
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.analysis.run_cache import runs_of
from node.cli.main import run_command
from node.recording.entries import RUN_REPORT, Entry, RunStart
from node.recording.ring_buffer import RING_DIR, build_ring_files, ring_files

HEALTHY_SCENARIO = (
    'name = "calm"\nduration = "9s"\n[nodes]\ncount = 4\n[workload]\nthink = "300ms"\n'
)
"""A scenario without faults."""
FAULTY_SCENARIO = HEALTHY_SCENARIO.replace("9s", "26s") + (
    '[[fault]]\nkind = "pause"\nat = "2s"\non = "betting_closes"\nfor = "9s"\nnodes = [1, 2]\n'
    '[[fault]]\nkind = "crash"\nat = "15s"\nfor = "1500ms"\nnodes = [3]\neffects = 0\n'
    '[[fault]]\nkind = "clock"\nat = "0s"\nfor = "99s"\nstep = "7m"\nnodes = [2]\n'
)
"""A scenario in which two nodes pause, one crashes and one has a skewed clock.

The pause starts during a roll, because a recording shows it only by a timer that was missed.
"""


def record_scenario(text: str, directory: Path) -> Path:
    """Run a scenario and return `directory`, which then holds each node's data directory."""
    outcome = record_table(parse_scenario(text, "test"), 1, 0, directory)
    assert outcome.violation is None
    return directory


def record_full_nodes(directory: Path, *faults: str, seconds: int, think: str) -> Path:
    """Run four full nodes, and return `directory`, which then holds their data directories.

    Each of `faults` holds the keys of a `[[fault]]` entry.
    """
    text = (
        f'name = "full"\ntier = "node"\nduration = "{seconds + 1}s"\n[nodes]\ncount = 4\n'
        f'[workload]\nthink = "{think}"\n'
    ) + "".join(f"[[fault]]\n{fault}\n" for fault in faults)
    outcome, _ = simulate(parse_scenario(text), 1, until_ms=1_000 * seconds, directory=directory)
    assert not outcome.violations
    return directory


def copy_with_flipped_bit(node: Path, destination: Path, fraction: float) -> Path:
    """Copy a data directory, flip one bit at `fraction` of its recording, and return the copy."""
    shutil.copytree(node, destination)
    path, *_ = ring_files(destination / RING_DIR)
    data = bytearray(path.read_bytes())
    data[int(len(data) * fraction)] ^= 1
    path.write_bytes(data)
    return destination


def rewrite(
    source: Path, target: Path, change: Callable[[Entry], object], *, has_reports: bool = True
) -> Path:
    """Write each recording below `source` to the same place below `target`, with other entries."""
    for ring in [*source.rglob(RING_DIR)]:
        segments = [
            segment.content()
            if segment.kind == RUN_REPORT
            else encode([change(entry) for entry in segment.read()])
            for run in runs_of(ring_files(ring))
            for segment in run.segments
            if has_reports or segment.kind != RUN_REPORT
        ]
        (copy := target / ring.relative_to(source)).mkdir(parents=True, exist_ok=True)
        for path in ring_files(copy):
            path.unlink()
        for name, content in build_ring_files(segments):
            (copy / name).write_bytes(content)
    return target


def unrestorable(entry: Entry) -> Entry:
    return replace(entry, version="9.9", signing_floor=()) if isinstance(entry, RunStart) else entry


def content_of(bundle: Path) -> bytes:
    with zipfile.ZipFile(bundle) as archive:
        return b"".join(map(archive.read, archive.namelist()))


class LogCommand:
    """Runs `bitcraps log` in this process and returns its exit code and combined output."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def __call__(self, *args: object) -> tuple[int, str]:
        code = run_command(["log", *map(str, args)])
        out, err = self._capsys.readouterr()
        return code, out + err

    def incidents(self, *paths: Path) -> list[tuple[str, list[str]]]:
        """Return the kind and the nodes of each incident in the JSON summary of recordings."""
        incidents = json.loads(self("--json", *paths)[1])["incidents"]
        return [(incident["kind"], incident["nodes"]) for incident in incidents]


def pseudonymized(output: str) -> str:
    """Replace the simulated players' names in `output` with their bundle pseudonyms."""
    return re.sub(r"player (\d)", _pseudonym, output)


def _pseudonym(match: re.Match[str]) -> str:
    return (chr(ord("a") + int(match[1])) * len(match[0])).capitalize()
