"""Full network queues: datagrams are dropped, while streams wait and keep their order."""

from collections.abc import Sequence
from random import Random

import pytest

from netsim.model.distributions import US_PER_S, DurationDistribution
from netsim.model.network_model import (
    CHANNEL_OVERHEAD_BYTES,
    FRAME_OVERHEAD_BYTES,
    Links,
    NetworkModel,
    Rates,
)
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from tests.netsim.networks import make_network
from transport.link import IDLE_TIMEOUT_SECONDS

SMALL_QUEUES_SCENARIO = """
name = "narrow"
tier = "{tier}"
duration = "5s"
[nodes]
count = 4
[link]
up = 100_000
down = 100_000
queue = 1
stream = true
[liveness]
within = "120s"
"""


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("tier", ["core", "node"])
def test_table_makes_progress_when_each_queue_holds_only_one_packet(tier: str) -> None:
    outcome, _ = simulate(parse_scenario(SMALL_QUEUES_SCENARIO.format(tier=tier)), 1)
    assert (outcome.violations, outcome.verdict) == ((), "ok")


def test_packet_larger_than_queue_limit_passes_only_if_queue_is_empty() -> None:
    links = Links(latency=DurationDistribution("0s"))
    model = NetworkModel(2, Random(1), links=links, rates=Rates(up=1_000, down=1_000, queue=1))
    size = 1_000 - FRAME_OVERHEAD_BYTES
    [(at_us, _)] = model.submit(0, 0, 1, size) or ()
    assert at_us == 2 * US_PER_S
    assert model.submit(0, 0, 1, size) is None
    assert model.counters.overflowed == 1


def test_frames_of_different_links_take_turns_on_a_shared_channel() -> None:
    links = Links(latency=DurationDistribution("0s"))
    model = NetworkModel(4, Random(1), links=links, channel_rate=1_000)
    size = 1_000 - FRAME_OVERHEAD_BYTES - CHANNEL_OVERHEAD_BYTES
    frames = [(0, 0, 1), (0, 2, 3), (5 * US_PER_S, 1, 0)]
    arrivals = [at_us for frame in frames for at_us, _ in model.submit(*frame, size) or ()]
    assert arrivals == [US_PER_S, 2 * US_PER_S, 6 * US_PER_S]


def test_heal_restores_a_link_that_was_cut_twice() -> None:
    network, nodes = make_network(Links())
    network.model.block([(0, 1), (0, 1)])
    network.heal()
    network.transmit(0, 1, b"frame")
    network.run(1_000)
    assert nodes[1].received == [(0, b"frame")]


def test_both_ends_of_a_cut_link_lose_it_after_the_idle_timeout() -> None:
    network, nodes = make_network(Links())
    network.cut_links([(0, 1)])
    network.run(IDLE_TIMEOUT_SECONDS * 1_000 - 1)
    assert [node.lost_peers for node in nodes] == [[], [], []]
    network.run(60_000)
    assert [node.lost_peers for node in nodes] == [[1], [0], []]


def test_link_that_is_healed_within_the_idle_timeout_is_not_lost() -> None:
    network, nodes = make_network(Links())
    network.cut_links([(0, 1)])
    network.at(5_000, network.heal)
    network.run(60_000)
    assert [node.lost_peers for node in nodes] == [[], [], []]


def test_peers_of_a_crashed_host_lose_their_links_but_a_paused_one_only_when_it_resumes() -> None:
    network, nodes = make_network(Links())
    network.hosts[1].frozen_until_ms = 30_000
    network.crash(2)
    network.run(29_999)
    assert [node.lost_peers for node in nodes] == [[2], [], []]
    network.run(30_000)
    assert [node.lost_peers for node in nodes] == [[2], [2], []]


def send_through_full_queue(
    frames: Sequence[bytes], *, stream: bool, crashes: bool = False, rate: int = 10_000
) -> list[tuple[int, bytes]]:
    """Send `frames` from hosts 0 and 1 at once; return the (sender, frame) pairs at host 2."""
    network, nodes = make_network(Links(stream=stream), Rates(down=rate, queue=500))
    for data in frames:
        network.transmit(0, 2, data)
        network.transmit(1, 2, data)
    if crashes:
        network.at(300, lambda: network.crash(0))
        network.at(300, lambda: network.crash(1))
    network.run(60_000)
    assert network.model.counters.overflowed > 0
    return nodes[2].received


FRAMES = [number.to_bytes(2, "big") * 60 for number in range(1, 60)]


@pytest.mark.simulation
def test_streams_through_full_queue_deliver_all_frames_in_order() -> None:
    received = send_through_full_queue(FRAMES, stream=True)
    for sender in (0, 1):
        assert [data for source, data in received if source == sender] == FRAMES


@pytest.mark.simulation
def test_two_streams_share_a_full_queue_fairly() -> None:
    first_half = send_through_full_queue(FRAMES, stream=True)[: len(FRAMES)]
    for sender in (0, 1):
        assert sum(source == sender for source, _ in first_half) > len(first_half) // 5


@pytest.mark.simulation
def test_datagrams_are_dropped_at_full_queue() -> None:
    assert 0 < len(send_through_full_queue(FRAMES, stream=False)) < len(FRAMES)


@pytest.mark.simulation
def test_sender_buffers_at_most_4_mib_behind_full_queue() -> None:
    large_frames = [bytes((number,)) * (1 << 20) for number in range(8)]
    received = send_through_full_queue(large_frames, stream=True, rate=10_000_000)
    assert [data for sender, data in received if sender == 0] == large_frames[:5]


@pytest.mark.simulation
def test_frames_buffered_behind_full_queue_are_lost_when_sender_crashes() -> None:
    assert 0 < len(send_through_full_queue(FRAMES, stream=True, crashes=True)) < len(FRAMES)
