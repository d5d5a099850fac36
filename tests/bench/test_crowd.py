"""The crowd benchmark runs from start to end with a few phones. `make bench` runs all modes."""

import json
import subprocess
import sys
from typing import Any

import pytest

from bench.processes import ROOT

pytestmark = [pytest.mark.namespace, pytest.mark.needs("namespaces")]


def run_phases(*options: str) -> dict[str, Any]:
    """Return the results by phase. A missed target is no failure, because some are times."""
    command = sys.executable, "-m", "bench.crowd", *options
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert not run.returncode or run.stderr.startswith("missed a target"), run.stderr
    return {line["phase"]: line for line in map(json.loads, run.stdout.splitlines())}


def test_crowd_benchmark_runs_to_its_end_without_a_loss() -> None:
    options = "--guests", "3", "--rolls", "2", "--seconds", "0.2", "--suspend", "0.5", "--finish"
    phases = run_phases("--bare", *options)
    for phase in "play", "suspend", "restart", "play again":
        for count in "taps_lost", "proofs_missing", "bets_lost_or_doubled":
            assert phases[phase][count] == 0, phases[phase]
    assert phases["play"]["kb_per_phone_and_roll"] > 0
    assert 0 < phases["play"]["last_dice_s"] <= phases["play"]["last_payout_s"]
    assert phases["play"]["sockets_cut"] == 0
    assert phases["restart"]["sockets_cut"] >= 3
    assert phases["end"]["guests_in_csv"] == 3
