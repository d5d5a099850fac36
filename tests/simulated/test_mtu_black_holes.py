"""MTU black holes: links that silently drop large frames but deliver small ones."""

from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.network_model import Links, NetworkModel
from netsim.model.virtual_sockets import VirtualNetwork
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import ScenarioError
from netsim.scenario.sources import load_scenario
from netsim.tiers.core.run import CoreTierRun
from netsim.tiers.network_faults import black_hole_links
from tests.netsim.networks import make_network, two_host_network

SCENARIO_TEMPLATE = """
name = "hole"
tier = "{tier}"
duration = "{duration}"
[nodes]
count = {count}
[workload]
think = "{think}"
[link]
stream = {stream}
[[fault]]
kind = "black-hole"
at = "1s"
for = "{length}"
nodes = {nodes}
{extra}
[expect]
counters = ["mtu_drops"]
"""


def black_hole_scenario(nodes: str, extra: str = "", **overrides: str) -> str:
    """Return the text of a scenario with a black hole, by default from second 1 to 19."""
    defaults = {"tier": "core", "duration": "20s", "length": "18s", "think": "400ms"}
    return SCENARIO_TEMPLATE.format(
        nodes=nodes, extra=extra, **{"count": "4", "stream": "false", **defaults, **overrides}
    )


def heights_during_black_hole(text: str) -> tuple[list[int], list[int]]:
    """Run a scenario to a clean end and return each node's final height at 8 s and 18 s."""
    run = CoreTierRun(resolve(parse_scenario(text), 1), 1)
    heights = []
    for at_ms in (8_000, 18_000):
        run.advance(at_ms)
        heights.append([replica.final.height for replica in run.cluster.replicas])
    run.advance(600_000)
    assert run.violation is None
    assert run.is_done
    return heights[0], heights[1]


@pytest.mark.slow
def test_other_nodes_make_progress_while_one_is_behind_mtu_black_hole() -> None:
    early, late = heights_during_black_hole(black_hole_scenario("[3]", 'direction = "both"'))
    assert min(late[:3]) > early[0] + 10
    assert late[3] == early[3]


@pytest.mark.slow
def test_node_gets_large_frames_from_third_peer_when_two_links_drop_them() -> None:
    early, late = heights_during_black_hole(
        black_hole_scenario("[3]", 'peers = [0, 1]\ndirection = "in"', stream="true")
    )
    assert min(late) > max(early) + 10


@pytest.mark.slow
@pytest.mark.parametrize("stream", ["false", "true"])
def test_table_resumes_after_mtu_black_hole_heals(stream: str) -> None:
    outcome, _ = simulate(
        parse_scenario(black_hole_scenario('"all"', "mtu = 400", stream=stream)), 1
    )
    assert (outcome.violations, outcome.verdict) == ((), "ok")


@pytest.mark.slow
def test_full_node_simulation_closes_stalled_links_and_resumes_after_mtu_black_hole_heals() -> None:
    text = black_hole_scenario(
        '"all"', tier="node", count="2", duration="52s", length="50s", think="4s"
    )
    outcome, _ = simulate(parse_scenario(text), 1)
    assert (outcome.violations, outcome.verdict) == ((), "ok")


@pytest.mark.slow
@pytest.mark.parametrize("tier", ["core", "node"])
def test_liveness_violation_report_names_the_mtu_black_hole(tier: str) -> None:
    text = black_hole_scenario('"all"', "mtu = 256", tier=tier, duration="2s", length="1h")
    outcome, _ = simulate(parse_scenario(text + '[liveness]\nwithin = "1ms"\nrolls = 9\n'), 1)
    [violation] = outcome.violations
    assert violation.rule == "L"
    assert "; healed at 2000 ms: dropping packets over 256 bytes on 0>1 0>2" in violation.text


def test_black_hole_drops_only_oversized_frames_on_its_link_until_it_expires() -> None:
    model = NetworkModel(3, Random(1), links=Links())
    model.add_black_hole([(0, 1)], 1_000, until_us=5_000_000)
    assert model.submit(0, 0, 1, 1_001) is None
    for now_us, a, b, size in (
        (0, 0, 1, 1_000), (0, 1, 0, 1_001), (0, 0, 2, 1_001), (5_000_000, 0, 1, 1_001)
    ):  # fmt: skip
        assert model.submit(now_us, a, b, size)
    assert model.counters.mtu_drops == 1
    model.add_black_hole([(0, 1)], 1_000, until_us=9_000_000)
    model.heal()
    assert model.submit(6_000_000, 0, 1, 1_001)


def test_black_hole_scenario_options_select_links_and_direction() -> None:
    text = (
        'name = "x"\n[nodes]\ncount = 4\n[[fault]]\nkind = "black-hole"\nat = "1s"\nnodes = [3]\n'
    )

    def affected_links(extra: str) -> list[tuple[int, int]]:
        [fault] = parse_scenario(text + extra).fault
        return sorted(black_hole_links(fault, 4))  # type: ignore[arg-type]

    assert affected_links("") == [(3, 0), (3, 1), (3, 2)]
    assert affected_links('direction = "in"') == [(0, 3), (1, 3), (2, 3)]
    assert affected_links('direction = "both"\npeers = [0]') == [(0, 3), (3, 0)]
    for extra, message in (
        ("peers = [4]", r"line 8: there is no node 4 at a table of 4 \(fault\[0\].peers\)"),
        ("mtu = 100", r"line 8: Expected `int` >= 256, not 100 \(fault\[0\].mtu\)"),
    ):
        with pytest.raises(ScenarioError, match=message):
            parse_scenario(text + extra)


async def test_stream_stalled_by_black_hole_does_not_block_new_connection(
    autojump_clock: MockClock,
) -> None:
    network = VirtualNetwork(NetworkModel(2, Random(2), links=Links(stream=True)))
    with trio.fail_after(60):
        async with two_host_network(network) as connect:
            network.model.add_black_hole([(0, 1)], 1_000, until_us=60_000_000)
            stuck, _ = await connect()
            await stuck.send(bytes(2_000))
            client, server = await connect()
            await client.send(b"small")
            assert await server.recv(100) == b"small"


def test_link_stalled_for_45_seconds_is_closed_and_reconnects() -> None:
    network, nodes = make_network(Links(stream=True))
    network.model.add_black_hole([(0, 2)], 1_000, until_us=60_000_000)
    network.transmit(0, 2, bytes(2_000))
    network.transmit(0, 2, b"behind it")
    connect_count = len(nodes[2].connected_peers)
    network.run(44_000)
    assert len(nodes[2].connected_peers) == connect_count
    network.run(46_000)
    assert nodes[2].connected_peers[connect_count:] == [0]
    network.transmit(0, 2, b"next")
    network.run(70_000)
    assert nodes[2].received == [(0, b"next")]


def test_randomly_generated_scenarios_include_mtu_black_hole_faults() -> None:
    for name in ("swarm-short", "swarm"):
        schedules = [resolve(load_scenario(name), seed).fault for seed in range(20)]
        assert any(type(fault).__name__ == "BlackHole" for faults in schedules for fault in faults)
