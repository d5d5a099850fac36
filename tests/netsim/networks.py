"""Small simulated networks, for tests of the network model."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from random import Random
from typing import TypeAlias

import trio

from consensus.protocol.effects import Now
from netsim.model.host import SimulatedNode
from netsim.model.network_model import Links, NetworkModel, Rates
from netsim.model.virtual_sockets import HOST, PORT, VirtualNetwork, VirtualSocket, address_of
from node.replica.effects import PeerId
from tests.harness.scripted_network import ScriptedNetwork

Connect: TypeAlias = Callable[[], Awaitable[tuple[VirtualSocket, VirtualSocket]]]


class RecordingNode:
    """A simulated node that sends nothing and records received frames and link changes."""

    deadline_ms = None

    def __init__(self) -> None:
        self.received: list[tuple[int, bytes]] = []
        self.connected_peers: list[int] = []
        self.lost_peers: list[int] = []

    def start(self, now: Now) -> Sequence[object]:
        del now
        return ()

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> Sequence[object]:
        del now
        self.connected_peers.append(int(peer))
        return ()

    def peer_down(self, peer: PeerId, now: Now) -> Sequence[object]:
        del now
        self.lost_peers.append(int(peer))
        return ()

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> Sequence[object]:
        del now
        self.received += [(int(sender), data) for sender, data in batch]
        return ()

    def entropy(self, data: bytes, now: Now) -> Sequence[object]:
        del data, now
        return ()

    def handle_deadline(self, now: Now) -> Sequence[object]:
        del now
        return ()


def make_network(
    links: Links, rates: Rates | None = None
) -> tuple[ScriptedNetwork, list[RecordingNode]]:
    """Return a running network of three `RecordingNode` hosts, and those nodes."""
    nodes = [RecordingNode(), RecordingNode(), RecordingNode()]

    def boot(host: int, _disk: object) -> SimulatedNode:
        return nodes[host]

    network = ScriptedNetwork(
        1, 3, boot, model=NetworkModel(3, Random(1), links=links, rates=rates)
    )
    for host in range(3):
        network.boot(host)
    return network, nodes


@asynccontextmanager
async def two_host_network(network: VirtualNetwork) -> AsyncIterator[Connect]:
    """Run a two-host virtual network; yield a function that connects host 0 to host 1."""
    HOST.set(1)
    listener = network.socket()
    listener.listen()
    HOST.set(0)

    async def connect() -> tuple[VirtualSocket, VirtualSocket]:
        client = network.socket()
        await client.connect((address_of(1), PORT))
        return client, (await listener.accept())[0]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(network.run)
        yield connect
        nursery.cancel_scope.cancel()
