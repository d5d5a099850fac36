"""The crowd benchmark plays a whole evening with a few phones."""

import json
import subprocess
import sys

import pytest

from bench.processes import ROOT


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
def test_crowd_benchmark_plays_an_evening_without_a_loss() -> None:
    options = "--guests", "3", "--rolls", "2", "--seconds", "0.2", "--suspend", "0.5", "--finish"
    output = subprocess.check_output([sys.executable, "-m", "bench.crowd", *options], cwd=ROOT)
    phases = {line["phase"]: line for line in map(json.loads, output.splitlines())}
    for phase in "play", "suspend", "restart", "play again":
        for count in "taps_lost", "proofs_missing", "bets_lost_or_doubled":
            assert phases[phase][count] == 0, phases[phase]
    assert phases["play"]["kb_per_phone_and_roll"] > 0
    assert phases["play"]["sockets_cut"] == 0
    assert phases["restart"]["sockets_cut"] >= 3
    assert phases["end"]["guests_in_csv"] == 3
