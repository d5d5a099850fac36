"""NAT hole punching: address discovery, fallback and amplification limits (PROTOCOL 14.3)."""

import math
from pathlib import Path

import pytest
import trio

from node.network import nat_traversal
from node.network.channel import PathRank
from node.network.hole_punching import (
    OBSERVED_ADDRESSES_FRAME_BYTES,
    OBSERVED_ADDRESSES_MAX,
    ObservedAddresses,
    parse_observed_addresses,
    public_first,
)
from node.network.nat_traversal import NatTraversal
from tests.namespaces import run_script
from tests.node.group.lobbies import run_in_virtual_time
from tests.node.network.meshes import (
    block_direct_paths,
    channel_of,
    in_dial_order,
    running_meshes,
    set_delays,
    skip_punching,
)
from tests.transport.udp.lossy_proxy import LossyProxy
from transport.base import Address
from transport.udp.connection import HELLO_ATTEMPTS_MAX, WELCOME_BYTES

SCRIPT = "tests.node.network.netns_nat"


@pytest.mark.namespace
@pytest.mark.needs("nat-routers")
@pytest.mark.slow
def test_newcomer_behind_nat_connects_directly_to_a_member_behind_nat(
    tmp_path: Path,
) -> None:
    status = run_script(SCRIPT, "invite", tmp_path)
    assert "link    ben via UDP at 11.0.0.1:7777" in status
    assert "link    anna via UDP (NAT hole punching) at 12.0.0.1:7777" in status


@pytest.mark.namespace
@pytest.mark.needs("nat-routers")
@pytest.mark.slow
def test_two_members_behind_symmetric_nats_connect_through_a_forwarder() -> None:
    assert run_script(SCRIPT, "symmetric").splitlines() == [
        f"player {other} through player 0 (no direct connection)" for other in (2, 1)
    ]


@pytest.mark.slow
@pytest.mark.real_os("only on loopback is TCP dialed first")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_hole_punching_works_when_both_members_reach_the_third_by_tcp(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The third member reports their observed UDP addresses although its links use TCP."""
    set_delays(monkeypatch, "DIRECT", "PUNCHED", second_dial=0)
    async with running_meshes(3, start=[]) as (peers, nursery):
        anna, ben, carl = peers
        block_direct_paths(peers, (0, 2))
        ben.set_addresses(anna)
        ben.set_addresses(carl)
        for peer in (ben, anna, carl):
            await nursery.start(peer.run)
        await anna.until(lambda: anna.mesh.statistics()[2].transport == "punched")
        for peer in (anna, carl):
            assert peer.mesh.statistics()[1].transport == "tcp"
            assert peer.mesh.nat.observed_addresses == (peer.address,)


@pytest.mark.real_os("only on loopback is TCP dialed first")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_address_discovery_prefers_peers_linked_by_udp_over_tcp(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_delays(monkeypatch, "DIRECT", "PUNCHED", second_dial=0)
    set_delays(monkeypatch, "FORWARDED", first_dial=3600, second_dial=3600)
    monkeypatch.setattr(nat_traversal, "DISCOVERY_PEERS_MAX", 1)
    async with running_meshes(3, start=[]) as (peers, nursery):
        anna, ben, carl = peers
        ben.set_addresses(anna)
        carl.set_addresses(anna)
        anna.set_addresses(carl, str(await nursery.start(LossyProxy(carl.address).run)))
        for peer in (ben, carl, anna):
            await nursery.start(peer.run)
        await anna.until_up(1, 2)
        assert [status.transport for status in anna.mesh.statistics()] == ["", "tcp", "udp"]
        (observed,) = await anna.mesh.nat.discover_addresses()
        # Carl observes the proxy's port. Ben would have reported Anna's own address.
        assert observed != anna.address


@pytest.mark.slow
@pytest.mark.parametrize(
    ("observed_host", "expect_discovery"), [("192.168.1.2", True), ("8.8.4.4", False)]
)
async def test_address_discovery_runs_on_each_new_link_until_a_public_address_is_known(
    observed_host: str, *, expect_discovery: bool
) -> None:
    async with running_meshes(2, start=[]) as (peers, nursery):
        dialer, acceptor = in_dial_order(*peers)
        dialer.mesh.nat.observed_addresses = (Address(observed_host, 7777),)
        for peer in (acceptor, dialer):
            await nursery.start(peer.run)
        await dialer.until_up(acceptor.index)
        with trio.move_on_after(math.inf if expect_discovery else 0.3):
            while dialer.mesh.nat.observed_addresses != (dialer.address,):  # noqa: ASYNC110
                await trio.sleep(0.01)
        assert (dialer.mesh.nat.observed_addresses == (dialer.address,)) is expect_discovery


@pytest.mark.slow
@pytest.mark.real_os("the victim is a real UDP socket")
@pytest.mark.trio(run=run_in_virtual_time)
async def test_forged_observed_addresses_cannot_amplify_traffic_to_a_victim(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(NatTraversal, "keep_punching", skip_punching)
    async with running_meshes(3, start=[]) as (peers, nursery):
        block_direct_paths(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        assert channel_of(peers[2], 0).rank is PathRank.FORWARDED
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as victim:
            await victim.bind(("127.0.0.1", 0))
            forged = ObservedAddresses(
                (Address(*victim.getsockname()),) * OBSERVED_ADDRESSES_MAX, is_request=True
            ).to_frame()
            peers[2].send(0, forged)
            probes = [
                await victim.recv(2000) for _ in range(HELLO_ATTEMPTS_MAX * OBSERVED_ADDRESSES_MAX)
            ]
            assert (
                sum(28 + len(datagram) for datagram in probes)
                <= len(forged)
                == OBSERVED_ADDRESSES_FRAME_BYTES
            )
            assert {len(datagram) for datagram in probes} == {WELCOME_BYTES}
            # These repeats follow the first too soon, so they are ignored.
            peers[2].flood(0, *[forged] * 5, b"marker")
            await peers[0].until(lambda: (2, b"marker") in peers[0].frames)
            with trio.move_on_after(0.3):
                pytest.fail(f"unexpected extra probe: {await victim.recv(2000)!r}")


async def test_malformed_observed_address_frames_are_passed_to_the_event_loop() -> None:
    """The event loop counts them as faults. Also checks parsing and sorting of the addresses."""
    frame = ObservedAddresses(
        (Address("192.0.2.7", 7777), Address("2001:db8::1", 9)), is_request=False
    ).to_frame()
    assert parse_observed_addresses(frame) == ObservedAddresses(
        (Address("192.0.2.7", 7777), Address("2001:db8::1", 9)), is_request=False
    )
    for unusable in (Address("224.0.0.1", 9), Address("0.0.0.0", 9), Address("192.0.2.7", 0)):
        assert parse_observed_addresses(
            ObservedAddresses((unusable,), is_request=True).to_frame()
        ) == ObservedAddresses((), is_request=True)
    private, hostname, public = (
        Address("192.168.1.2", 1),
        Address("ben.example.org", 2),
        Address("8.8.4.4", 3),
    )
    assert public_first([private, hostname, public]) == [hostname, public, private]
    malformed = [frame[:-1], frame + b"\0", frame[:1] + b"\2" + frame[2:]]
    async with running_meshes(2) as (peers, _):
        await peers[0].until_up(1)
        await peers[1].until_up(0)
        peers[0].send(1, *malformed, frame, b"marker")
        await peers[1].until_frames(4)
        assert peers[1].frames == [(0, expected) for expected in (*malformed, b"marker")]
