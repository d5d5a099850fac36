"""Meshes that are linked over simulated UDP, in virtual time."""

from collections.abc import Awaitable, Callable, Sequence
from random import Random

import trio
from trio.testing import MockClock

from netsim.model.environment import deterministic_environment
from netsim.model.nat import NatKind
from netsim.model.network_model import Links, NetworkModel
from netsim.model.virtual_sockets import HOST, PORT, VirtualNetwork, address_of
from tests.node.network.meshes import MeshPeer
from tests.node.tables import make_table
from transport.base import Address

GAP_SECONDS = 0.1
"""Interval between two frames from one member, typical of active play."""


class UdpMesh:
    """A full mesh of members connected over simulated UDP, in virtual time."""

    def __init__(self, seed: int, loss: float, size: int, routers: Sequence[NatKind] = ()) -> None:
        self.model = NetworkModel(size, Random(seed), links=Links(loss=1000 * loss))
        self.network = VirtualNetwork(self.model, protocols=("udp",), routers=routers)
        table, keys, _ = make_table(size, [PORT] * size)
        self.peers = [MeshPeer(table, keys[index], index, PORT) for index in range(size)]
        for index, peer in enumerate(self.peers):
            peer.address = Address(address_of(index), PORT)
        for peer in self.peers:
            for other in self.peers:
                peer.set_addresses(other, str(other.address))

    async def run(self, scenario: Callable[[UdpMesh], Awaitable[None]]) -> None:
        """Start all peers, wait until every link is up, then run `scenario`."""
        trio.socket.set_custom_socket_factory(self.network)
        with self.network.patch_udp():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.network.run)
                for index, peer in enumerate(self.peers):
                    HOST.set(index)
                    nursery.start_soon(peer.run)
                for peer in self.peers:
                    await peer.until_up(*range(len(self.peers)))
                await scenario(self)
                nursery.cancel_scope.cancel()

    async def broadcast_timestamps(self) -> None:
        """Make every peer broadcast the current time periodically, until cancelled."""
        while True:
            for peer in self.peers:
                peer.send(None, b"%d" % round(1000 * trio.current_time()))
            await trio.sleep(GAP_SECONDS)

    async def exchange_timestamps(self) -> None:
        """Make peers 1 and 2 send the current time only to each other, until cancelled."""
        while True:
            for first, second in ((1, 2), (2, 1)):
                self.peers[first].send(second, b"%d" % round(1000 * trio.current_time()))
            await trio.sleep(GAP_SECONDS)

    def has_received(self, receiver: int, source: int, since: float) -> bool:
        """Return True if `receiver` has a frame that `source` sent after the time `since`."""
        return any(
            sender == source and int(frame) > 1000 * since
            for sender, frame in self.peers[receiver].frames
        )

    @property
    def link_counts(self) -> list[int]:
        """For each connected ordered pair of peers, how many times a link was established."""
        statistics = (peer_stats for peer in self.peers for peer_stats in peer.mesh.statistics())
        return [peer_stats.counters.links for peer_stats in statistics if peer_stats.transport]


def run_in_virtual_time(
    seed: int,
    loss: float,
    scenario: Callable[[UdpMesh], Awaitable[None]],
    size: int = 3,
    routers: Sequence[NatKind] = (),
) -> None:
    with deterministic_environment(seed):
        mesh = UdpMesh(seed, loss, size, routers)
        trio.run(mesh.run, scenario, clock=MockClock(autojump_threshold=0))
