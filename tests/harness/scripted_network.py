"""A simulated network that a test or a benchmark steers and measures directly."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import override

from consensus.protocol.effects import (
    Committed,
    PeerFault,
)
from consensus.protocol.messages import FrameType
from netsim.cluster.event_loop import Network
from netsim.model.host import Disk, SimulatedNode
from netsim.model.network_model import Links, NetworkModel, pairs_between
from netsim.model.trace import Trace
from node.replica.effects import PeerId

LIVENESS_MS = 400_000
"""Time within which a cluster must make progress once all injected faults have ended.

It is several times the longest timeout, which exponential backoff may have reached.
"""


@dataclass(slots=True)
class RunCounts:
    """Totals of the traffic, blocks and peer faults in a run."""

    frames: int = 0
    bytes: int = 0
    votes: int = 0
    certificates: int = 0
    blocks: int = 0  # the greatest height that any host has finalized
    faults: dict[str, int] = field(default_factory=dict)


class ScriptedNetwork(Network):
    """A `Network` that keeps `counts`, and whose faults need no scenario."""

    def __init__(
        self,
        seed: int,
        hosts: int,
        boot: Callable[[int, Disk], SimulatedNode],
        *,
        links: Links | None = None,
        model: NetworkModel | None = None,
        observe: Callable[[int, object], None] = lambda _host, _effect: None,
    ) -> None:
        """Create the hosts without booting them. `links` applies only without a `model`."""
        self.counts = counts = RunCounts()

        def observe_and_count(host: int, effect: object) -> None:
            observe(host, effect)
            match effect:
                case Committed(height):
                    counts.blocks = max(counts.blocks, height)
                case PeerFault(_, fault):
                    counts.faults[fault] = counts.faults.get(fault, 0) + 1
                case _:
                    pass

        rng = random.Random(seed)
        model = model or NetworkModel(hosts, rng, links=links)
        super().__init__(rng, boot, model=model, observe=observe_and_count, trace=Trace())

    @override
    def _send(self, index: int, to: PeerId | None, data: bytes, delay_us: int) -> None:
        super()._send(index, to, data, delay_us)
        frames = len(self._receivers(index, to))
        self.counts.frames += frames
        self.counts.bytes += frames * len(data)
        if data[0] == FrameType.VOTE:
            self.counts.votes += frames
        elif data[0] == FrameType.CERTIFICATE:
            self.counts.certificates += frames

    def recover(self, hosts: int, offline: Sequence[int] = ()) -> None:
        """Repair all links, and boot each stopped host with an index below `hosts`.

        The hosts in `offline` are stopped instead, or stay stopped.
        """
        self.links = Links()
        self.heal()
        for index, host in enumerate(self.hosts[:hosts]):
            host.crash_after = None
            if index in offline:
                host.node = None
            elif host.node is None:
                self.boot(index)

    @property
    def links(self) -> Links:
        """The current behavior of all links."""
        return self.model.links

    @links.setter
    def links(self, links: Links) -> None:
        self.model.set_links(links)

    def partition(self, *groups: Sequence[int], one_way: bool = False) -> None:
        """Undo all earlier cuts, then cut the links between `groups`.

        If `one_way` is True, only the links from earlier groups to later ones are cut.
        """
        earlier_cuts = self.model.cuts()
        self.cut_links(pairs_between(groups, one_way=one_way))
        self.heal_links(earlier_cuts)

    def heal(self) -> None:
        """Undo every cut of every link, and notify the nodes that are reconnected."""
        self.heal_links(self.model.cuts())
