"""Link failover: a blocked path is replaced within a second, but a lossy one is kept."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.environment import deterministic_environment
from netsim.model.nat import NatKind
from netsim.model.network_model import Links, NetworkModel
from netsim.model.virtual_sockets import HOST, PORT, VirtualNetwork, address_of
from tests.cases import long_cases
from tests.node.network.test_mesh import MeshPeer
from tests.node.tables import make_table
from transport.base import Address

GAP_SECONDS = 0.1
"""Interval between two frames from one member, typical of active play."""


class UdpMesh:
    """A full mesh of members connected over simulated UDP, in virtual time."""

    def __init__(self, seed: int, loss: float, size: int, routers: Sequence[NatKind] = ()) -> None:
        self.model = NetworkModel(size, Random(seed), links=Links(loss=1000 * loss))
        self.network = VirtualNetwork(self.model, datagrams=True, routers=routers)
        table, keys, _ = make_table(size, [PORT] * size)
        self.peers = [MeshPeer(table, keys[index], index, PORT) for index in range(size)]
        for index, peer in enumerate(self.peers):
            peer.address = Address(address_of(index), PORT)
        for peer in self.peers:
            for other in self.peers:
                peer.set_addresses(other, str(other.address))

    async def run(self, scenario: Callable[["UdpMesh"], Awaitable[None]]) -> None:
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


def failover_seconds(seed: int, loss: float, size: int, *blocked_pairs: tuple[int, int]) -> float:
    """Return the seconds until two peers receive from each other again after a cut.

    All pairs in `blocked_pairs` are blocked in both directions. The first pair is measured.
    """
    durations = []

    async def measure(mesh: UdpMesh) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mesh.broadcast_timestamps)
            await trio.sleep(10.05)
            mesh.model.block(
                [*blocked_pairs, *((second, first) for first, second in blocked_pairs)]
            )
            blocked_at = trio.current_time()
            first, second = blocked_pairs[0]
            await mesh.peers[second].until(partial(mesh.has_received, second, first, blocked_at))
            await mesh.peers[first].until(partial(mesh.has_received, first, second, blocked_at))
            durations.append(trio.current_time() - blocked_at)
            nursery.cancel_scope.cancel()

    run_in_virtual_time(seed, loss, measure, size)
    return durations[0]


@pytest.mark.slow
@pytest.mark.parametrize("loss", [0.0, 0.1])
@pytest.mark.parametrize("seed", [1, *long_cases(2)])
def test_blocked_link_fails_over_to_forwarder_within_one_second(seed: int, loss: float) -> None:
    assert failover_seconds(seed, loss, 3, (1, 2)) < 1


@pytest.mark.slow
def test_failover_chooses_forwarder_that_is_still_reachable() -> None:
    assert failover_seconds(1, 0.0, 4, (1, 2), (1, 0)) < 1


@pytest.mark.slow
def test_failover_is_fast_even_if_forwarder_peer_was_idle() -> None:
    durations = list[float]()

    async def block_direct_link(mesh: UdpMesh) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mesh.exchange_timestamps)
            await trio.sleep(10 + len(durations) / 2)
            mesh.model.block([(1, 2), (2, 1)])
            blocked_at = trio.current_time()
            await mesh.peers[2].until(partial(mesh.has_received, 2, 1, blocked_at))
            durations.append(trio.current_time() - blocked_at)
            nursery.cancel_scope.cancel()

    for _ in range(4):  # vary the timing, because the idle peer pings only every 2 s
        run_in_virtual_time(1, 0.0, block_direct_link)
    assert max(durations) < 1.1, durations  # the idle peer is probed first, which takes extra time


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 3, *long_cases(1, 2, 4, 5)])
def test_peer_isolated_for_four_seconds_keeps_its_existing_links(seed: int) -> None:
    link_counts = list[list[int]]()

    async def isolate_peer(mesh: UdpMesh) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mesh.broadcast_timestamps)
            await trio.sleep(5 + seed / 37)
            paths = [(1, 0), (0, 1), (1, 2), (2, 1)]
            mesh.model.block(paths)
            await trio.sleep(4)
            mesh.model.unblock(paths)
            await trio.sleep(4)
            nursery.cancel_scope.cancel()
        link_counts.append(mesh.link_counts)

    run_in_virtual_time(seed, 0.0, isolate_peer)
    assert link_counts == [[1] * 6]


@pytest.mark.slow
def test_link_with_30_percent_packet_loss_is_not_replaced() -> None:
    link_counts = []

    async def send_then_idle(mesh: UdpMesh) -> None:
        with trio.move_on_after(5):
            await mesh.broadcast_timestamps()
        await trio.sleep(200)
        link_counts.append(mesh.link_counts)

    run_in_virtual_time(1, 0.3, send_then_idle)
    assert link_counts == [[1] * 6]


@pytest.mark.slow
def test_hole_punched_link_is_restored_after_both_nat_routers_restart() -> None:
    durations = []

    async def restart_routers(mesh: UdpMesh) -> None:
        first, second = mesh.peers[1:]

        def is_punched() -> bool:
            return (
                first.mesh.statistics()[2].transport
                == second.mesh.statistics()[1].transport
                == "punched"
            )

        async with trio.open_nursery() as nursery:
            nursery.start_soon(mesh.broadcast_timestamps)
            await first.until(is_punched)
            await trio.sleep(5.05)
            mesh.network.routers.restart()
            restarted_at = trio.current_time()
            await second.until(partial(mesh.has_received, 2, 1, restarted_at))
            await first.until(partial(mesh.has_received, 1, 2, restarted_at))
            durations.append(trio.current_time() - restarted_at)
            await first.until(is_punched)
            durations.append(trio.current_time() - restarted_at)
            nursery.cancel_scope.cancel()

    run_in_virtual_time(1, 0.0, restart_routers, routers=("none", "cone", "cone"))
    recovery_seconds, punch_seconds = durations
    assert recovery_seconds < 1
    assert punch_seconds < 2
