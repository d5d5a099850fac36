"""Members without a direct path connect through a forwarder; tested on loopback (PROTOCOL 14.2)."""

from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
import trio

from node.cli.status import link_text
from node.game.params import encode_params
from node.network import backoff, nat_traversal
from node.network.channel import PathRank
from node.network.forwarding import QUEUE_BYTES_MAX, Direction, Forwarding, forwarding_frame
from node.network.frames import ServiceFrame
from node.network.hole_punching import ObservedAddresses
from node.network.mesh import Mesh
from node.network.nat_traversal import NatTraversal
from node.runtime.reporting import table_view
from tests.namespaces import run_script
from tests.node.group.lobbies import run_in_virtual_time
from tests.node.network.meshes import (
    block_direct_paths,
    channel_of,
    running_meshes,
    skip_punching,
)
from tests.node.runtime.members import PARAMS, MemberNode, sit_and_bet, wait_for_agreement
from tests.node.tables import make_table
from tests.transport.udp.lossy_proxy import LossyProxy
from transport.endpoint import LinkListener


@pytest.fixture(autouse=True)
def disable_hole_punching(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disable hole punching, which would replace forwarded links. See `test_hole_punching.py`."""
    monkeypatch.setattr(NatTraversal, "keep_punching", skip_punching)


@pytest.mark.slow
async def test_all_members_in_a_chain_topology_connect_and_frames_stay_in_order() -> None:
    async with running_meshes(4, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2), (0, 3), (1, 3))
        for peer in peers:
            await nursery.start(peer.run)
        for peer in peers:
            await peer.until_up(0, 1, 2, 3)
        assert channel_of(peers[0], 1).rank is PathRank.DIRECT
        assert channel_of(peers[0], 3).rank is PathRank.FORWARDED
        frames = [b"%d" % i + bytes(5000) for i in range(100)]
        peers[0].send(3, *frames)
        peers[3].send(0, *frames)
        await peers[3].until_frames(100)
        await peers[0].until_frames(100)
        assert [frame for _, frame in peers[3].frames] == frames
        assert peers[0].frames == [(3, frame) for frame in frames]


async def test_small_frames_overtake_large_ones_on_a_forwarded_link_and_are_deduplicated() -> None:
    async with running_meshes(3, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(2)
        await peers[2].until_up(0)
        large, block = [b"%d" % i + bytes(8 << 10) for i in range(3)], bytes(8 << 10)
        peers[0].send(2, large[0], block, b"vote", *large[1:], b"vote", large[2], b"another")
        peers[0].send(2, b"last")
        await peers[2].until(lambda: (0, large[2]) in peers[2].frames)
        frames = [frame for _, frame in peers[2].frames]
        assert frames == [block, b"vote", b"another", b"last", *large]


async def test_removed_member_is_not_asked_to_forward_and_gets_no_punched_hole() -> None:
    async with running_meshes(3, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(2)
        nat, (near, far) = peers[0].mesh.nat, peers[0].mesh.other_peers
        near.discharged = True
        assert await nat.dial(far, near.identity) == 0
        assert (far.counters.links, nat._may_punch(far)) == (1, True)
        far.discharged, probed_at = True, far.probed_at
        request = ObservedAddresses((), is_request=True).to_frame()
        assert nat.receive_addresses(far, channel_of(peers[0], 2).link, request)
        assert (far.probed_at, nat._may_punch(far)) == (probed_at, False)


class IdleBluetooth:
    """A Bluetooth link provider that never finds another device."""

    async def run(self, _mesh: Mesh, _listener: LinkListener) -> None:
        await trio.sleep_forever()


@pytest.mark.slow
async def test_forwarding_is_delayed_to_give_bluetooth_time_to_connect(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(nat_traversal, "BLUETOOTH_GRACE_SECONDS", 2)
    async with running_meshes(3, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2))
        start = trio.current_time()
        for peer in peers:
            peer.configure(local_links=IdleBluetooth())
            await nursery.start(peer.run)
        await peers[0].until_up(1)
        await peers[0].until_up(2)
        assert trio.current_time() > start + 2


@pytest.mark.slow
@pytest.mark.trio(run=run_in_virtual_time)
async def test_failed_forwarder_is_replaced_within_a_second() -> None:
    assert await measure_forwarder_replacement() < 1


async def measure_forwarder_replacement() -> float:
    """Return how many seconds two members are disconnected after their forwarder stops."""
    async with running_meshes(4, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 3))
        for peer in peers:
            await nursery.start(peer.run)
        for peer in peers:
            await peer.until_up(0, 1, 2, 3)
        forwarder = next(i for i in (1, 2) if f"player {i}" in channel_of(peers[0], 3).link.remote)
        peers[forwarder].scope.cancel()
        await peers[0].until(lambda: not peers[0].is_up(forwarder))
        start = trio.current_time()
        await peers[0].until_up(3)
        await peers[3].until_up(0)
        peers[0].send(3, b"still here")
        await peers[3].until(lambda: (0, b"still here") in peers[3].frames)
        return trio.current_time() - start


@pytest.mark.slow
@pytest.mark.trio(run=run_in_virtual_time)
async def test_failed_direct_udp_link_is_replaced_by_a_forwarder_within_a_second() -> None:
    assert await measure_udp_failover() < 1


async def measure_udp_failover() -> float:
    """Drop all packets of a direct UDP link, and return the seconds until frames arrive again."""
    async with running_meshes(3, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2))
        proxy = LossyProxy(peers[2].address)
        peers[0].set_addresses(peers[2], str(await nursery.start(proxy.run)))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        assert peers[0].mesh.statistics()[2].transport == "udp"
        for count in range(100):  # Let both ends measure the path.
            peers[2].send(0, b"before %d" % count)
            await peers[0].until_frames(count + 1)
        proxy.loss = 1.0
        start = trio.current_time()
        while not any(frame == b"after" for _, frame in peers[2].frames):
            peers[0].send(2, b"after")
            with trio.move_on_after(0.05):
                await peers[2].until_frames(len(peers[2].frames) + 1)
        return trio.current_time() - start


@pytest.mark.namespace
@pytest.mark.needs("nat-routers")
def test_failed_direct_tcp_link_is_replaced_by_a_forwarder_before_its_idle_timeout() -> None:
    run_script("tests.node.network.netns_tcp_drop")


@pytest.mark.slow
async def test_forwarded_link_is_replaced_when_a_direct_path_becomes_available(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(backoff, "DIRECT_RETRY_SECONDS", 0.2)
    async with running_meshes(3, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        assert channel_of(peers[0], 2).rank is PathRank.FORWARDED
        for first, second in ((0, 2), (2, 0)):
            peers[first].set_addresses(peers[second], str(peers[second].address))
            peers[first].mesh.dial_soon(peers[second].keys.identity.public_key)
        await peers[0].until(lambda: peers[0].mesh._peers[2].is_direct)
        await peers[2].until(lambda: peers[2].mesh._peers[0].is_direct)


async def test_forwarded_link_does_not_replace_a_direct_link() -> None:
    async with running_meshes(3) as (peers, _):
        await peers[0].until_up(1, 2)
        await peers[1].until_up(0, 2)
        await peers[2].until_up(0, 1)
        mesh, other = peers[0].mesh, peers[0].mesh._peers[2]
        forwarder = channel_of(peers[0], 1).link
        carrier = mesh.nat.forwarding.open(forwarder, "player 1", other.identity)
        await mesh.nat._link_via(other, carrier, initiator=True)
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert other.is_direct
        assert peers[2].mesh._peers[0].is_direct


async def test_forwarder_sees_only_ciphertext_and_closes_a_forwarded_link_when_its_queue_is_full(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    forwarded_frames: list[bytes] = []
    handle_frame = Forwarding.handle_frame

    def record_frame(forwarding: Forwarding, *args: object) -> int:
        forwarded_frames.append(args[-1])  # type: ignore[arg-type]
        return handle_frame(forwarding, *args)  # type: ignore[arg-type]

    monkeypatch.setattr(Forwarding, "handle_frame", record_frame)
    async with running_meshes(3, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        peers[0].send(2, b"between the two of us" * 10)
        await peers[2].until_frames(1)
        assert len(forwarded_frames) >= 4
        assert not any(b"between" in frame for frame in forwarded_frames)
        # Simulate a receiver that does not read.
        channel_of(peers[1], 2).queued_bytes = QUEUE_BYTES_MAX
        links = peers[0].mesh._peers[2].counters.links
        peers[0].send(2, b"one too many")
        await peers[0].until(
            lambda: peers[0].mesh._peers[2].counters.links > links or not peers[0].is_up(2)
        )
        peers[0].send(1, b"the direct link to the forwarder still works")
        await peers[1].until_frames(1)


@pytest.mark.slow
async def test_flood_of_forwarded_link_requests_does_not_block_the_forwarders_own_frames() -> None:
    async with running_meshes(3) as (peers, _):
        for peer in peers:
            await peer.until_up(0, 1, 2)
        other = peers[2].keys.identity.public_key
        for _ in range(300):
            open_and_close = (
                forwarding_frame(Direction.FROM_INITIATOR, other, b"hello"),
                forwarding_frame(Direction.FROM_INITIATOR, other),
            )
            peers[0].flood(1, *open_and_close)
        peers[0].send(1, b"marker")
        await peers[1].until_frames(1)
        peers[1].send(2, b"from the forwarder")
        with trio.fail_after(5):
            await peers[2].until_frames(1)


@pytest.mark.slow
@pytest.mark.fast_network
async def test_heavy_forwarded_traffic_does_not_delay_the_forwarders_own_frames() -> None:
    async with running_meshes(5) as (peers, _):
        for peer in peers:
            await peer.until_up(0, 1, 2, 3, 4)
        other = peers[4].keys.identity.public_key
        for peer in peers[:3]:
            peer.flood(
                3,
                *(
                    forwarding_frame(Direction.FROM_RESPONDER, other, bytes(10_000))
                    for _ in range(90)
                ),
            )
            peer.send(3, b"marker")
        await peers[3].until_frames(3)
        peers[3].send(4, b"from the forwarder")
        start = trio.current_time()
        await peers[4].until_frames(1)
        assert trio.current_time() < start + 1


async def test_malformed_forwarding_frames_are_passed_to_the_event_loop() -> None:
    """The event loop counts them as faults. Well-formed frames for no link are dropped."""
    async with running_meshes(2) as (peers, _):
        await peers[0].until_up(1)
        await peers[1].until_up(0)
        malformed = [
            bytes((ServiceFrame.FORWARDING,)),
            bytes((ServiceFrame.FORWARDING,)) + bytes(32) + b"\x04",
        ]
        stray = bytes((ServiceFrame.FORWARDING,)) + bytes(32) + b"\x03" + b"unknown link"
        forged = bytes((ServiceFrame.FORWARDING,)) + bytes(32) + b"\x02" + b"unknown dialer"
        peers[0].send(1, *malformed, stray, forged, b"marker")
        await peers[1].until_frames(3)
        assert peers[1].frames == [(0, frame) for frame in (*malformed, b"marker")]
        assert not peers[1].mesh.nat.forwarding._carriers


@pytest.mark.slow
async def test_five_nodes_in_a_chain_topology_complete_a_roll(tmp_path: Path) -> None:
    table, keys, ports = make_table(5, params=encode_params(PARAMS))
    members = []
    for index in range(5):
        addresses = [
            member_addresses if abs(index - other) <= 1 else ()
            for other, member_addresses in enumerate(table.addresses)
        ]
        local_table = replace(table, addresses=tuple(addresses))
        members.append(MemberNode(tmp_path, local_table, keys, ports, index))
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            for member in members:
                await nursery.start(member.run)
            await sit_and_bet(members)
            await members[table_view(members[0].runtime).shooter].roll()
            views = await wait_for_agreement(members)
            assert views[0].rolls == 1
            statuses = members[0].runtime.mesh.statistics()
            assert [peer.transport for peer in statuses] == [
                "",
                statuses[1].transport,
                "forwarded",
                "forwarded",
                "forwarded",
            ]
            text = link_text(msgspec.to_builtins(statuses[2]))
            assert text == "player 2 through player 1 (no direct connection)"
            nursery.cancel_scope.cancel()
