"""The flood benchmark runs with a small attacker. Its times are not checked here."""

import json
import subprocess
import sys

import pytest

from bench.processes import ROOT


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
@pytest.mark.parametrize(
    "way", [(), pytest.param(("--nginx",), marks=pytest.mark.needs("servers"))]
)
def test_flood_benchmark_floods_a_node_and_fails_exactly_if_a_bound_is_missed(
    way: tuple[str, ...],
) -> None:
    floods = "released_actions", "resent_actions", "everything"
    options = "--seconds", "2", "--seats", "3", "--strangers", "8", *way
    result = subprocess.run(
        [sys.executable, "-m", "bench.flood", *options, *(f"--flood={name}" for name in floods)],
        cwd=ROOT, stdout=subprocess.PIPE, check=False,
    )  # fmt: skip
    phases = [*map(json.loads, result.stdout.splitlines())]
    assert tuple(phase["phase"] for phase in phases) == floods
    assert all(phase["actions_per_s"] > 0 and phase["reconnects"] >= 3 for phase in phases)
    assert not any({"chips", "reconnects"} & {*phase["missed"]} for phase in phases)
    assert result.returncode == any(phase["missed"] for phase in phases)
