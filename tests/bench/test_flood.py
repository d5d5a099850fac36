"""The flood benchmark runs with a small attacker. Its times are not checked here."""

import json
import subprocess
import sys

import pytest

from bench.processes import ROOT


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
def test_flood_benchmark_floods_a_node_and_fails_exactly_if_a_bound_is_missed() -> None:
    options = "--flood=everything", "--seconds=2", "--seats=3", "--strangers=8"
    command = sys.executable, "-m", "bench.flood", *options
    result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=False)
    phase = json.loads(result.stdout)
    assert phase["actions_per_s"] > 0
    assert phase["reconnects"] >= 3
    assert not {"chips", "reconnects"} & {*phase["missed"]}
    assert result.returncode == bool(phase["missed"])
