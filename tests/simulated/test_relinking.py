"""Members of a LAN table link again within seconds, however long the outage was."""

from collections.abc import Callable

import pytest
import trio

from netsim.model.virtual_sockets import PORT
from node.network import backoff
from tests.node.network.meshes import MeshPeer, in_dial_order
from tests.simulated.udp_meshes import UdpMesh, run_in_virtual_time

pytestmark = pytest.mark.slow

OUTAGE_SECONDS = 110
"""Long enough for every backoff to reach its limit."""
PAIRS = [(0, 1), (1, 0)]
OnHeal = Callable[[MeshPeer, MeshPeer], None]


def relink_seconds(
    seed: int, *, is_smaller_blind: bool, on_heal: OnHeal = lambda _smaller, _greater: None
) -> float:
    """Return how long two peers need to link again after an outage.

    If `is_smaller_blind`, the peer that dials first has only an outdated address of the other.
    `on_heal` gets that peer and the other.
    """
    durations = []

    async def measure(mesh: UdpMesh) -> None:
        smaller, greater = in_dial_order(*mesh.peers)
        await trio.sleep(10)
        mesh.model.block(PAIRS)
        if is_smaller_blind:
            smaller.set_addresses(greater, f"10.9.9.9:{PORT}")
        await trio.sleep(OUTAGE_SECONDS + 1.7 * (seed % 5))
        mesh.model.unblock(PAIRS)
        healed_at = trio.current_time()
        on_heal(smaller, greater)
        await smaller.until_up(greater.index)
        durations.append(trio.current_time() - healed_at)

    run_in_virtual_time(seed, 0.0, measure, size=2)
    return durations[0]


@pytest.mark.parametrize("is_smaller_blind", [False, True])
def test_peers_link_within_one_backoff_if_either_knows_the_others_address(
    is_smaller_blind: bool, seed: int
) -> None:
    seconds = relink_seconds(seed, is_smaller_blind=is_smaller_blind)
    assert seconds < backoff.DIRECT.pause_max + 0.5


@pytest.mark.parametrize(
    "on_heal",
    [
        lambda _smaller, greater: greater.mesh.redial_all(has_moved=False),
        lambda smaller, greater: greater.mesh.dial_soon(smaller.keys.identity.public_key),
    ],
    ids=["network is back", "address announced"],
)
def test_event_that_makes_the_backoff_pointless_ends_it(on_heal: OnHeal, seed: int) -> None:
    assert relink_seconds(seed, is_smaller_blind=True, on_heal=on_heal) < 0.5


def test_isolated_peer_finds_a_forwarder_within_seconds_after_a_long_outage(seed: int) -> None:
    durations = []

    async def measure(mesh: UdpMesh) -> None:
        mesh.model.block([*PAIRS, (0, 2), (2, 0)])
        await trio.sleep(OUTAGE_SECONDS)
        mesh.model.unblock([(0, 2), (2, 0)])
        await mesh.peers[0].until_up(2)
        linked_at = trio.current_time()
        await mesh.peers[0].until_up(1)
        durations.append(trio.current_time() - linked_at)

    run_in_virtual_time(seed, 0.0, measure)
    assert durations[0] < backoff.DIRECT.second_dial + 1
