"""The crowd benchmark plays a whole evening with a few phones."""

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


def test_crowd_takes_the_whole_path_at_a_table_of_two_computers() -> None:
    phases = run_phases("--guests", "3", "--computers", "2", "--rolls", "1")
    assert list(phases) == ["setup", "lobby", "seating", "play", "shortened", "podium"]
    assert phases["lobby"]["bytes"] > 3 * 100_000  # Each phone has downloaded the page.
    assert phases["lobby"]["user_has_to_reload"] == 0
    assert phases["play"]["taps"] >= 6
    assert phases["play"]["bets_lost_or_doubled"] == 0


def test_crowd_benchmark_plays_an_evening_without_a_loss() -> None:
    options = "--guests", "3", "--rolls", "2", "--seconds", "0.2", "--suspend", "0.5", "--finish"
    phases = run_phases("--bare", *options)
    for phase in "play", "suspend", "restart", "play again":
        for count in "taps_lost", "proofs_missing", "bets_lost_or_doubled":
            assert phases[phase][count] == 0, phases[phase]
    assert phases["play"]["kb_per_phone_and_roll"] > 0
    assert phases["play"]["sockets_cut"] == 0
    assert phases["restart"]["sockets_cut"] >= 3
    assert phases["end"]["guests_in_csv"] == 3


@pytest.mark.needs("nat-routers", "servers")
def test_phones_behind_the_balancer_leave_a_node_that_has_lost_its_peers() -> None:
    options = "--guests", "20", "--rolls", "1", "--seconds", "1", "--faults", "isolate"
    phases = run_phases("--computers", "4", "--balancer", "haproxy", *options)
    assert phases["play"]["cpu_ms_per_phone_and_roll_ratio"] > 0
    assert phases["isolate"]["sockets_cut"] > 0
    for count in "taps_lost", "proofs_missing", "bets_lost_or_doubled":
        assert phases["isolate"][count] == 0, phases["isolate"]
    assert phases["podium"]["nodes"] == 4
