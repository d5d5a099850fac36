"""Evenings for tests of `bitcraps log`: simulated ones, written down as real nodes do."""

import re
import shutil
from pathlib import Path

import pytest

from netsim.runner.record import record_table
from netsim.scenario.schema import parse_scenario
from node.cli.main import run_command
from node.recording.ring_buffer import RING_FOLDER, ring_files

CALM = 'name = "calm"\nduration = "9s"\n[nodes]\ncount = 4\n[workload]\nthink = "300ms"\n'
"""Nothing goes wrong."""
ROUGH = CALM.replace("9s", "26s") + (
    '[[fault]]\nkind = "pause"\nat = "4s"\nfor = "9s"\nnodes = [1, 2]\n'
    '[[fault]]\nkind = "crash"\nat = "15s"\nfor = "1500ms"\nnodes = [3]\neffects = 0\n'
    '[[fault]]\nkind = "clock"\nat = "0s"\nfor = "99s"\nstep = "7m"\nnodes = [2]\n'
)
"""Two stand still, one crashes, one has a wrong clock."""


def simulated(text: str, folder: Path) -> Path:
    """Let a table of this scenario play; return the folder with its nodes' folders."""
    ended = record_table(parse_scenario(text, "test"), 1, 0, folder)
    assert ended.violation is None
    return folder


def flipped(node: Path, to: Path, share: float) -> Path:
    """Copy a node's folder, and flip a bit of its recording at some share of it; return the copy."""
    shutil.copytree(node, to)
    path, *_ = ring_files(to / RING_FOLDER)
    data = bytearray(path.read_bytes())
    data[int(len(data) * share)] ^= 1
    path.write_bytes(data)
    return to


class Spoken:
    """Runs `bitcraps log` here, and returns its exit code and what it said."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def __call__(self, *words: object) -> tuple[int, str]:
        code = run_command(["log", *map(str, words)])
        out, err = self._capsys.readouterr()
        return code, out + err


def named_otherwise(told: str) -> str:
    """Return what is told of simulated players as a bundle tells it."""
    return re.sub(r"player (\d)", _pseudonym, told)


def _pseudonym(found: re.Match[str]) -> str:
    return (chr(ord("a") + int(found[1])) * len(found[0])).capitalize()
