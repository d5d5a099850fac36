"""Link failover: a blocked path is replaced within a second, but a lossy one is kept."""

from functools import partial

import pytest
import trio

from tests.simulated.udp_meshes import UdpMesh, run_in_virtual_time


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
def test_blocked_link_fails_over_to_forwarder_within_one_second(loss: float) -> None:
    assert failover_seconds(1, loss, 3, (1, 2)) < 1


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
def test_peer_isolated_for_four_seconds_keeps_its_existing_links(seed: int) -> None:
    link_counts = list[list[int]]()

    async def isolate_peer(mesh: UdpMesh) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mesh.broadcast_timestamps)
            await trio.sleep(5 + seed % 37 / 37)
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
