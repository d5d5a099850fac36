"""Apply a scenario's network faults to the network model in the node and process tiers.

Faults are timed by trio's clock, which is virtual in the node tier.
"""

import random
from collections.abc import Callable, Sequence

import trio

from netsim.model.distributions import US_PER_S
from netsim.model.network_model import FullMesh, Links, NetworkModel, Rates, pairs_between, pairs_of
from netsim.model.topology import Cities
from netsim.scenario import schema as s

HealLinks = Callable[[Sequence[tuple[int, int]]], None]


def links_of(
    link: s.LinkSection, conditions: s.LinkSection | s.DegradedLinks, *, stream: bool
) -> Links:
    """Return the link behavior under `conditions`. Over TCP, loss causes delay instead of gaps."""
    return Links(
        latency=conditions.latency or link.latency,
        loss=conditions.loss * 1000,
        duplication=conditions.duplication * 1000,
        replay=conditions.replay * 1000,
        reorder=conditions.reorder * 1000,
        corruption=conditions.corruption * 1000,
        stream=stream,
    )


def build_network_model(scenario: s.Scenario, rng: random.Random) -> NetworkModel:
    """Return the network model for one table of full nodes or of node processes."""
    link, n = scenario.link, scenario.table_size
    links = links_of(link, link, stream=link.transport == "tcp")
    topology = scenario.topology
    placement = Cities(n, topology.cities) if topology.kind == "cities" else FullMesh()
    return NetworkModel(
        n, rng, links=links, topology=placement, rates=Rates(link.up, link.down, link.queue)
    )


def black_hole_links(fault: s.BlackHole, node_count: int) -> list[tuple[int, int]]:
    """Return the directed links that an MTU black hole affects among `node_count` nodes."""
    nodes, outgoing, incoming = (
        s.listed_nodes(fault),
        fault.direction != "in",
        fault.direction != "out",
    )
    pairs = pairs_of(nodes, node_count, outgoing=outgoing, incoming=incoming)
    return [
        (a, b)
        for a, b in pairs
        if not fault.peers or (a in nodes and b in fault.peers) or (b in nodes and a in fault.peers)
    ]


def start_expiring_fault(
    model: NetworkModel, fault: s.Clog | s.BlackHole | s.LatencySpike, end_us: int
) -> None:
    """Start a fault that the model itself ends at `end_us`."""
    nodes = s.listed_nodes(fault)
    match fault:
        case s.Clog():
            outgoing, incoming = fault.direction != "in", fault.direction != "out"
            model.clog(pairs_of(nodes, model.nodes, outgoing=outgoing, incoming=incoming), end_us)
        case s.BlackHole():
            model.add_black_hole(black_hole_links(fault, model.nodes), fault.mtu, end_us)
        case s.LatencySpike():
            model.spike(pairs_of(nodes, model.nodes), fault.delay.us, end_us)


async def inject_network_fault(
    model: NetworkModel, fault: s.AnyFault, link: s.LinkSection, now_us: int, heal_links: HealLinks
) -> None:
    """Inject a network fault. If it must be undone explicitly, wait for its end and undo it.

    `heal_links` must undo one cut of each given link and send the data that was waiting for it.
    """
    nodes = s.listed_nodes(fault)
    seconds = fault.duration.mean_us / US_PER_S
    end_us = now_us + fault.duration.mean_us
    match fault:
        case s.Partition():
            pairs = pairs_between(fault.groups, one_way=fault.oneway)
            model.block(pairs)
            await trio.sleep(seconds)
            heal_links(pairs)
        case s.Clog() | s.BlackHole() | s.LatencySpike():
            start_expiring_fault(model, fault, end_us)
        case s.Throttle():
            model.set_rates(nodes, Rates(fault.up, fault.down))
            await trio.sleep(seconds)
            model.set_rates(nodes, None)
        case s.DegradedLinks():
            model.set_links(links_of(link, fault, stream=link.transport == "tcp"))
            await trio.sleep(seconds)
            model.set_links(None)
        case _:
            raise AssertionError(f"{fault} is not a network fault")
