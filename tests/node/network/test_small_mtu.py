"""Paths that silently drop large packets: play works, or the node blames the path."""

from pathlib import Path

import msgspec
import pytest
import trio
from trio.testing import MockClock

from netsim.model.environment import deterministic_environment
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.node.run import NodeTierRun
from node.network.diagnostics import DiagnosticResult, check_paths
from node.runtime.reporting import diagnose_table
from node.views.diagnosis import Cause, Diagnosis
from tests.namespaces import run_script

Observation = tuple[int, Diagnosis, list[DiagnosticResult]]
"""A node's number of rolls, and what `status --why` and `doctor` report."""
SCENARIO = """
name = "hole"
tier = "node"
duration = "1h"
[nodes]
count = 2
[workload]
think = "1s"
[link]
transport = "{transport}"
[[fault]]
kind = "black-hole"
at = "0s"
for = "1h"
nodes = "all"
mtu = {mtu}
"""


def nodes_after(seconds: int, root: Path, **values: object) -> list[Observation]:
    """Let two complete nodes play for `seconds` of virtual time, and return what each reports."""
    run = NodeTierRun(resolve(parse_scenario(SCENARIO.format(**values)), 1), 1, 0, root)
    observations: list[Observation] = []

    def observe(now_ms: int) -> None:
        if now_ms // 1000 == seconds:
            for node in run.computers:
                assert node.runtime is not None
                paths = check_paths(map(msgspec.to_builtins, node.runtime.mesh.statistics()))
                observations.append(
                    (node.runtime.progress[1], diagnose_table(node.runtime), [*paths])
                )

    with deterministic_environment(1):
        trio.run(run.run, seconds * 1000 + 500, observe, clock=MockClock(autojump_threshold=0))
    assert (run.violation, len(observations)) == (None, 2)
    return observations


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(("mtu", "size"), [(1096, "1,024"), (300, "256")])
def test_table_rolls_over_udp_and_doctor_reports_the_size_limit(
    tmp_path: Path, mtu: int, size: str
) -> None:
    for rolls, _, [path] in nodes_after(12, tmp_path, transport="udp", mtu=mtu):
        assert rolls > 0
        assert path.works
        assert f"drops large packets, so this node sends at most {size} bytes" in path.message


@pytest.mark.slow
@pytest.mark.simulation
def test_path_on_which_links_keep_stalling_is_blamed_instead_of_a_player(tmp_path: Path) -> None:
    """The simulated TCP ignores the segment size, like a path that drops even small segments."""
    for rolls, why, [path] in nodes_after(30, tmp_path, transport="tcp", mtu=400):
        assert (rolls, why.cause, path.works) == (0, Cause.NETWORK, False)
        assert why.player == path.message
        assert "probably because it drops large packets" in why.player


@pytest.mark.namespace
@pytest.mark.needs("nat-routers")
def test_large_frames_cross_a_real_path_of_576_bytes_over_udp_and_over_tcp() -> None:
    assert run_script("tests.node.network.netns_small_mtu").split() == ["udp", "tcp"]
