"""What a scenario's faults do to the fabric beneath sockets, in trio's time, which may be virtual."""

import random
from collections.abc import Callable, Sequence

import trio

from netsim.model.distributions import US_PER_S
from netsim.model.network_model import FullMesh, Links, NetworkModel, Rates, pairs_between, pairs_of
from netsim.model.topology import Cities
from netsim.scenario import schema as s

Mend = Callable[[Sequence[tuple[int, int]]], None]


def links_of(link: s.LinkPart, weather: s.LinkPart | s.Weather) -> Links:
    """Return how links behave in some weather. With TCP what is lost comes late, in order."""
    return Links(
        latency=weather.latency or link.latency,
        loss=weather.loss * 1000,
        duplication=weather.duplication * 1000,
        replay=weather.replay * 1000,
        reorder=weather.reorder * 1000,
        corruption=weather.corruption * 1000,
        stream=link.road == "tcp",
    )


def build_network_model(scenario: s.Scenario, rng: random.Random) -> NetworkModel:
    """Return the network of a table of whole nodes."""
    link, n = scenario.link, scenario.table
    links = links_of(link, link)
    topology = scenario.topology
    cities = Cities(n, topology.cities) if topology.kind == "cities" else FullMesh()
    return NetworkModel(
        n, rng, links=links, topology=cities, rates=Rates(link.up, link.down, link.queue)
    )


def swallowing(fault: s.BlackHole, among: int) -> list[tuple[int, int]]:
    """Return the links of `among` nodes on which a black hole is."""
    nodes, out, into = s.nodes_named(fault), fault.direction != "in", fault.direction != "out"
    pairs = pairs_of(nodes, among, out=out, into=into)
    return [
        (a, b)
        for a, b in pairs
        if not fault.peers or (a in nodes and b in fault.peers) or (b in nodes and a in fault.peers)
    ]


async def inject_network_fault(
    fabric: NetworkModel, fault: s.AnyFault, link: s.LinkPart, now_us: int, mend: Mend
) -> None:
    """Begin a fault of the network and, where it ends by being undone, wait and undo it.

    `mend` undoes one cut of each link and lets go what waits for it.
    """
    nodes = s.nodes_named(fault)
    seconds = fault.duration.mean_us / US_PER_S
    end_us = now_us + fault.duration.mean_us
    match fault:
        case s.Partition():
            pairs = pairs_between(fault.groups, one_way=fault.oneway)
            fabric.block(pairs)
            await trio.sleep(seconds)
            mend(pairs)
        case s.Clog():
            out, into = fault.direction != "in", fault.direction != "out"
            fabric.clog(pairs_of(nodes, fabric.nodes, out=out, into=into), end_us)
        case s.BlackHole():
            fabric.swallow(swallowing(fault, fabric.nodes), fault.mtu, end_us)
        case s.Spike():
            fabric.spike(pairs_of(nodes, fabric.nodes), fault.delay.us, end_us)
        case s.Squeeze():
            fabric.set_rates(nodes, Rates(fault.up, fault.down))
            await trio.sleep(seconds)
            fabric.set_rates(nodes, None)
        case s.Weather():
            fabric.set_links(links_of(link, fault))
            await trio.sleep(seconds)
            fabric.set_links(None)
        case _:
            raise AssertionError(f"{fault} is none of the network")
