"""PROTOCOL 14.3: two members behind home routers open a way for each other, and harm nobody by it."""

import math
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from node.network import mesh as mesh_module
from node.network.channel import PathRank
from node.network.hole_punching import (
    PLACES_BYTES,
    PLACES_MAX,
    ObservedAddresses,
    parse_observed_addresses,
    public_first,
)
from node.network.mesh import Mesh
from tests.namespaces import APART, home_routers
from tests.node.network.test_mesh import channel_of, dialler, meshes
from tests.node.network.test_relay import cut, punch_nobody
from tests.transport.udp.lossy_proxy import LossyRoad
from transport.base import Address
from transport.udp.connection import KNOCKS_MAX, WELCOME_BYTES

ROOT = Path(__file__).parents[3]


def at_homes(*words: str) -> str:
    """Return what `tests.node.network.netns_nat` prints."""
    command = [*APART, sys.executable, "-m", "tests.node.network.netns_nat", *words]
    return subprocess.run(
        command, cwd=ROOT, check=True, capture_output=True, text=True, timeout=100
    ).stdout


@home_routers
@pytest.mark.slow
def test_whoever_is_at_home_invites_a_friend_at_home_and_both_play_directly(tmp_path: Path) -> None:
    told = at_homes("invite", str(tmp_path))
    assert "road    ben by UDP at 11.0.0.1:7777" in told
    assert "road    anna by UDP through the home routers at 10.0.0.1:7777" in told


@home_routers
@pytest.mark.slow
def test_two_whose_routers_let_nobody_in_play_through_a_third() -> None:
    assert at_homes("symmetric").splitlines() == [
        f"player {other} through player 0, for there is no direct way" for other in (2, 1)
    ]


async def test_two_who_reached_the_third_by_tcp_learn_their_places_from_it_all_the_same(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mesh_module, "SECOND_DIAL_SECONDS", 0)
    async with meshes(3, start=[]) as (peers, nursery):
        anna, ben, carl = peers
        cut(peers, (0, 2))
        ben.believes(anna)
        ben.believes(carl)
        for peer in (ben, anna, carl):
            await nursery.start(peer.run)
        await anna.until(lambda: anna.mesh.statistics()[2].road == "punched")
        for peer in (anna, carl):
            assert peer.mesh.statistics()[1].road == "tcp"
            assert peer.mesh.seen_as == (peer.address,)


async def test_members_linked_by_tcp_crowd_out_none_whom_datagrams_reach(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mesh_module, "SECOND_DIAL_SECONDS", 0)
    monkeypatch.setattr(mesh_module, "RELAY_SECONDS", 3600)
    monkeypatch.setattr(mesh_module, "ASKED_MAX", 1)
    async with meshes(3, start=[]) as (peers, nursery):
        anna, ben, carl = peers
        ben.believes(anna)
        carl.believes(anna)
        anna.believes(carl, str(await nursery.start(LossyRoad(carl.address).run)))
        for peer in (ben, carl, anna):
            await nursery.start(peer.run)
        await anna.until_up(1, 2)
        assert [status.road for status in anna.mesh.statistics()] == ["", "tcp", "udp"]
        (place,) = await anna.mesh._find_places()
        assert place != anna.address  # as ben sees her; carl sees the road's port


@pytest.mark.parametrize(("known", "asks"), [("192.168.1.2", True), ("8.8.4.4", False)])
async def test_every_new_link_is_asked_until_the_place_outside_is_known(
    known: str, *, asks: bool
) -> None:
    async with meshes(2, start=[]) as (peers, nursery):
        caller, called = dialler(*peers)
        caller.mesh.seen_as = (Address(known, 7777),)
        for peer in (called, caller):
            await nursery.start(peer.run)
        await caller.until_up(called.index)
        with trio.move_on_after(math.inf if asks else 0.3):
            while caller.mesh.seen_as != (caller.address,):  # noqa: ASYNC110
                await trio.sleep(0.01)
        assert (caller.mesh.seen_as == (caller.address,)) is asks


async def test_who_names_a_victim_sends_no_less_than_arrives_there(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Mesh, "_keep_punching", punch_nobody)
    async with meshes(3, start=[]) as (peers, nursery):
        cut(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        assert channel_of(peers[2], 0).reach is PathRank.RELAYED
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as victim:
            await victim.bind(("127.0.0.1", 0))
            lie = ObservedAddresses(
                (Address(*victim.getsockname()),) * PLACES_MAX, asks=True
            ).frame()
            peers[2].send(0, lie)
            arrived = [await victim.recv(2000) for _ in range(KNOCKS_MAX * PLACES_MAX)]
            assert sum(28 + len(datagram) for datagram in arrived) <= len(lie) == PLACES_BYTES
            assert {len(datagram) for datagram in arrived} == {WELCOME_BYTES}
            peers[2].send(0, *[lie] * 5, b"behind")  # too soon after the first
            await peers[0].until(lambda: (2, b"behind") in peers[0].frames)
            with trio.move_on_after(0.3):
                pytest.fail(f"one more: {await victim.recv(2000)!r}")


async def test_what_names_no_places_is_left_to_the_owner_who_counts_it() -> None:
    frame = ObservedAddresses(
        (Address("192.0.2.7", 7777), Address("2001:db8::1", 9)), asks=False
    ).frame()
    assert parse_observed_addresses(frame) == ObservedAddresses(
        (Address("192.0.2.7", 7777), Address("2001:db8::1", 9)), asks=False
    )
    for nowhere in (Address("224.0.0.1", 9), Address("0.0.0.0", 9), Address("192.0.2.7", 0)):
        assert parse_observed_addresses(
            ObservedAddresses((nowhere,), asks=True).frame()
        ) == ObservedAddresses((), asks=True)
    home, name, outside = (
        Address("192.168.1.2", 1),
        Address("ben.example.org", 2),
        Address("8.8.4.4", 3),
    )
    assert public_first([home, name, outside]) == [name, outside, home]
    wrong = [frame[:-1], frame + b"\0", frame[:1] + b"\2" + frame[2:]]
    async with meshes(2) as (peers, _):
        await peers[0].until_up(1)
        await peers[1].until_up(0)
        peers[0].send(1, *wrong, frame, b"behind")
        await peers[1].until_frames(4)
        assert peers[1].frames == [(0, one) for one in (*wrong, b"behind")]
