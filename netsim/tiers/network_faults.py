"""Build the network model of a scenario, and apply its network faults in any tier."""

import random
from collections.abc import Callable, Sequence
from functools import partial

from msgspec.structs import replace

from netsim.model.network_model import Links, NetworkModel, Rates, pairs_between, pairs_of
from netsim.model.topology import Cities, Room
from netsim.scenario import schema as s
from netsim.tiers.faults import WHOLE_TABLE, Injection
from netsim.tiers.table_run import TableRun

ChangeLinks = Callable[[Sequence[tuple[int, int]]], None]


def links_of(
    link: s.LinkSection, conditions: s.LinkSection | s.DegradedLinks, *, stream: bool
) -> Links:
    """Return simulated link settings with the error rates and the latency of `conditions`.

    If `conditions` has no latency, that of `link` is used. With `stream`, lost data is
    retransmitted as in TCP.
    """
    return Links(
        latency=conditions.latency or link.latency,
        loss=conditions.loss * 1000,
        duplication=conditions.duplication * 1000,
        replay=conditions.replay * 1000,
        reorder=conditions.reorder * 1000,
        corruption=conditions.corruption * 1000,
        stream=stream,
    )


def build_network_model(run: TableRun, rng: random.Random) -> NetworkModel:
    """Return the network model for all hosts of one table."""
    scenario, hosts = run.scenario, run.scenario.player_count
    # Strangers and the load balancer share one further host.
    hosts += scenario.table.unattended or any(isinstance(f, s.GateCrasher) for f in scenario.fault)
    link, section = scenario.link, scenario.topology
    topology: Cities | Room | None = None
    if section.kind == "cities":
        topology = Cities(hosts, section.cities)
    elif section.kind == "room":
        topology = Room(
            hosts, run.make_rng("room"), section.area_m, section.range_m, section.speed_mps
        )
    is_stream = link.stream if scenario.tier == "core" else link.transport == "tcp"
    links, rates = links_of(link, link, stream=is_stream), Rates(link.up, link.down, link.queue)
    return NetworkModel(hosts, rng, links=links, topology=topology, rates=rates)


def black_hole_links(fault: s.BlackHole, node_count: int) -> list[tuple[int, int]]:
    """Return the directed links that an MTU black hole affects among `node_count` nodes."""
    nodes = s.listed_nodes(fault)
    return [
        (a, b)
        for a, b in pairs_of(nodes, node_count, fault.direction)
        if not fault.peers or (a in nodes and b in fault.peers) or (b in nodes and a in fault.peers)
    ]


class NetworkFaults:
    """Starts the network faults of one table. The tier decides when they end."""

    def __init__(
        self, run: TableRun, model: NetworkModel, cut: ChangeLinks, heal: ChangeLinks
    ) -> None:
        """Create the injector for the network `model` of `run`.

        `cut` must cut the links that it is given. `heal` must undo one cut of each, and send the
        data that was waiting on them.
        """
        self._run, self._model, self._cut, self._heal = run, model, cut, heal

    def start(self, injection: Injection, end_us: int) -> Callable[[], None]:
        """Start a fault, and return the function that the tier must call at `end_us`."""
        model, log, fault = self._model, self._run.log, injection.fault
        nodes, pairs = s.listed_nodes(fault), []
        ends: list[Callable[[], None]] = []
        match fault:
            case s.Partition():
                pairs = pairs_between(fault.groups, one_way=fault.oneway)
                self._cut(pairs)
                log.trace.count("partitions")
                ends.append(partial(self._heal, pairs))
            case s.Clog():
                pairs = pairs_of(nodes, model.nodes, fault.direction)
                model.clog(pairs, end_us)
            case s.LatencySpike():
                pairs = pairs_of(nodes, model.nodes)
                model.spike(pairs, fault.delay.us, end_us)
            case s.BlackHole():
                model.add_black_hole(black_hole_links(fault, model.nodes), fault.mtu, end_us)
                for node in nodes:
                    span = log.start(injection, node, evidence=partial(self._drops, fault, node))
                    ends.append(partial(log.stop, span))
            case s.Throttle():
                model.set_rates(nodes, Rates(fault.up, fault.down))
                for node in nodes:
                    span = log.start(injection, node, replaces=True)
                    ends.append(partial(log.stop, span, partial(model.set_rates, (node,), None)))
            case s.DegradedLinks():
                model.set_links(links_of(self._run.scenario.link, fault, stream=model.links.stream))
                span = log.start(injection, replaces=True)
                ends.append(partial(log.stop, span, partial(model.set_links, None)))
            case _:
                raise AssertionError(f"{fault} is not a network fault")
        if pairs:
            spans = [log.start(injection, node) for node in nodes or (WHOLE_TABLE,)]
            ends += (partial(log.stop, span) for span in spans)

        def end() -> None:
            for each in ends:
                each()

        return end

    def _drops(self, fault: s.BlackHole, node: int) -> int:
        drops = self._model.counters.mtu_drops_by_link
        links = black_hole_links(replace(fault, nodes=(node,)), self._model.nodes)
        return sum(drops[link] for link in links)
