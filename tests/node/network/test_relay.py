"""PROTOCOL 14.2 over loopback: members that cannot reach each other are linked through others."""

import subprocess
import sys
from dataclasses import asdict, replace
from pathlib import Path
from typing import cast

import pytest
import trio

from node.cli.status import road_text
from node.game.params import encode_params
from node.network import mesh as mesh_module
from node.network.channel import PathRank
from node.network.mesh import LocalLinkProvider, Mesh
from node.network.relay import QUEUE_BYTES_MAX, RELAYED, RelayDirection, Relays, relayed
from tests.namespaces import APART, home_routers
from tests.node.network.test_mesh import MeshPeer, channel_of, meshes
from tests.node.processes import ROOT
from tests.node.runtime.test_runtime_table import PARAMS, MemberPlace, all_agree, sit_down
from tests.node.tables import make_table
from tests.transport.udp.lossy_proxy import LossyRoad
from transport.endpoint import LinkListener


async def punch_nobody(_mesh: Mesh, _peer: object) -> None:
    """Take the place of what would find a direct way on a computer where there are no routers."""


@pytest.fixture(autouse=True)
def nobody_punches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave relayed links to themselves; `test_hole_punching.py` has what ends them."""
    monkeypatch.setattr(Mesh, "_keep_punching", punch_nobody)


def cut(peers: list[MeshPeer], *pairs: tuple[int, int]) -> None:
    """Let these members know no address of each other."""
    for one, two in pairs:
        peers[one].believes(peers[two])
        peers[two].believes(peers[one])


async def test_on_a_line_everybody_reaches_everybody_and_frames_keep_their_order() -> None:
    async with meshes(4, start=[]) as (peers, nursery):
        cut(peers, (0, 2), (0, 3), (1, 3))
        for peer in peers:
            await nursery.start(peer.run)
        for peer in peers:
            await peer.until_up(0, 1, 2, 3)
        assert channel_of(peers[0], 1).reach is PathRank.DIRECT
        assert channel_of(peers[0], 3).reach is PathRank.RELAYED
        frames = [b"%d" % i + bytes(5000) for i in range(100)]
        peers[0].send(3, *frames)
        peers[3].send(0, *frames)
        await peers[3].until_frames(100)
        await peers[0].until_frames(100)
        assert [frame for _, frame in peers[3].frames] == frames
        assert peers[0].frames == [(3, frame) for frame in frames]


async def test_on_a_slow_road_votes_overtake_what_is_long_and_are_not_said_twice() -> None:
    async with meshes(3, start=[]) as (peers, nursery):
        cut(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(2)
        await peers[2].until_up(0)
        long = [b"%d" % i + bytes(5000) for i in range(3)]
        peers[0].send(2, long[0], b"vote", *long[1:], b"vote", long[2], b"another")
        peers[0].send(2, b"last")
        await peers[2].until(lambda: (0, long[2]) in peers[2].frames)
        frames = [frame for _, frame in peers[2].frames]
        assert frames == [b"vote", b"another", b"last", *long]


class NobodyNear:
    """Bluetooth on a computer with nobody around."""

    async def run(self, _mesh: Mesh, _door: LinkListener) -> None:
        await trio.sleep_forever()


async def test_who_may_be_in_the_same_room_is_called_before_another_relays(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mesh_module, "FIRST_CALL_SECONDS", 2)
    async with meshes(3, start=[]) as (peers, nursery):
        cut(peers, (0, 2))
        began = trio.current_time()
        for peer in peers:
            peer.mesh.neighbours = cast("LocalLinkProvider", NobodyNear())
            await nursery.start(peer.run)
        await peers[0].until_up(1)
        await peers[0].until_up(2)
        assert trio.current_time() > began + 2


async def test_a_relay_that_is_gone_is_replaced_within_a_second() -> None:
    # Beside other tests a process may have to wait for its turn.
    took = [await replaced_in() for _ in range(3)]
    assert min(took) < 1, took


async def replaced_in() -> float:
    """Return how long two members are without a link after their relay has ended."""
    async with meshes(4, start=[]) as (peers, nursery):
        cut(peers, (0, 3))
        for peer in peers:
            await nursery.start(peer.run)
        for peer in peers:
            await peer.until_up(0, 1, 2, 3)
        relay = next(i for i in (1, 2) if f"player {i}" in channel_of(peers[0], 3).link.remote)
        peers[relay].scope.cancel()
        await peers[0].until(lambda: not peers[0].is_up(relay))
        began = trio.current_time()
        await peers[0].until_up(3)
        await peers[3].until_up(0)
        peers[0].send(3, b"still here")
        await peers[3].until(lambda: (0, b"still here") in peers[3].frames)
        return trio.current_time() - began


async def test_a_direct_way_that_is_gone_is_replaced_within_a_second() -> None:
    took = []
    for _ in range(3):  # the same
        took.append(await passed_by_in())
        if took[-1] < 1:
            return
    pytest.fail(f"it took {took} s")


async def passed_by_in() -> float:
    """Return how long a member hears nothing of another after all that they say over UDP is lost."""
    async with meshes(3, start=[]) as (peers, nursery):
        cut(peers, (0, 2))
        road = LossyRoad(peers[2].address)
        peers[0].believes(peers[2], str(await nursery.start(road.run)))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        assert peers[0].mesh.statistics()[2].road == "udp"
        for count in range(100):  # until both know what the road is like
            peers[2].send(0, b"before")
            await peers[0].until_frames(count + 1)
        road.loss = 1.0
        began = trio.current_time()
        while not any(frame == b"on" for _, frame in peers[2].frames):
            peers[0].send(2, b"on")
            with trio.move_on_after(0.05):
                await peers[2].until_frames(len(peers[2].frames) + 1)
        return trio.current_time() - began


@home_routers
def test_so_is_one_over_tcp() -> None:
    took = []
    for _ in range(3):  # the same
        words = [*APART, sys.executable, "-m", "tests.node.network.netns_tcp_drop"]
        done = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True)
        took.append(float(done.stdout))
        if took[-1] < 1.2:
            return
    pytest.fail(f"it took {took} s")


async def test_a_link_moves_to_the_direct_way_once_there_is_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mesh_module, "DIRECT_SECONDS", 0.2)
    async with meshes(3, start=[]) as (peers, nursery):
        cut(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        await peers[2].until_up(0, 1)
        assert channel_of(peers[0], 2).reach is PathRank.RELAYED
        for one, two in ((0, 2), (2, 0)):
            peers[one].believes(peers[two], str(peers[two].address))
            peers[one].mesh.stir(peers[two].keys.identity.public_key)
        await peers[0].until(lambda: peers[0].mesh._peers[2].is_direct)
        await peers[2].until(lambda: peers[2].mesh._peers[0].is_direct)


async def test_a_relayed_link_does_not_take_the_place_of_a_direct_one() -> None:
    async with meshes(3) as (peers, _):
        await peers[0].until_up(1, 2)
        await peers[1].until_up(0, 2)
        await peers[2].until_up(0, 1)
        mesh, other = peers[0].mesh, peers[0].mesh._peers[2]
        relay = channel_of(peers[0], 1).link
        carrier = mesh._relays.open(relay, "player 1", other.identity)
        await mesh._call(other, carrier, calls=True)
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert other.is_direct
        assert peers[2].mesh._peers[0].is_direct


async def test_a_relay_reads_nothing_and_lends_no_more_than_its_bounds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    seen: list[bytes] = []
    take = Relays.take

    def watched(relays: Relays, *args: object) -> int:
        seen.append(args[-1])  # type: ignore[arg-type]
        return take(relays, *args)  # type: ignore[arg-type]

    monkeypatch.setattr(Relays, "take", watched)
    async with meshes(3, start=[]) as (peers, nursery):
        cut(peers, (0, 2))
        for peer in peers:
            await nursery.start(peer.run)
        await peers[0].until_up(1, 2)
        peers[0].send(2, b"between the two of us" * 10)
        await peers[2].until_frames(1)
        assert len(seen) >= 4
        assert not any(b"between" in frame for frame in seen)
        channel_of(peers[1], 2).queued_bytes = QUEUE_BYTES_MAX  # as if it did not read
        links = peers[0].mesh._peers[2].counters.links
        peers[0].send(2, b"one too many")
        await peers[0].until(
            lambda: peers[0].mesh._peers[2].counters.links > links or not peers[0].is_up(2)
        )
        peers[0].send(1, b"the relay itself is there for its own")
        await peers[1].until_frames(1)


async def test_who_calls_again_and_again_keeps_no_relay_from_being_heard() -> None:
    async with meshes(3) as (peers, _):
        for peer in peers:
            await peer.until_up(0, 1, 2)
        other = peers[2].keys.identity.public_key
        for _ in range(300):
            call = (
                relayed(RelayDirection.FROM_CALLER, other, b"hello"),
                relayed(RelayDirection.FROM_CALLER, other),
            )
            peers[0].send(1, *call)
        peers[0].send(1, b"behind")
        await peers[1].until_frames(1)
        peers[1].send(2, b"its own")
        with trio.fail_after(5):
            await peers[2].until_frames(1)


async def test_members_who_send_much_through_a_relay_keep_it_from_nobody() -> None:
    async with meshes(5) as (peers, _):
        for peer in peers:
            await peer.until_up(0, 1, 2, 3, 4)
        other = peers[4].keys.identity.public_key
        for peer in peers[:3]:
            peer.send(
                3, *(relayed(RelayDirection.FROM_CALLED, other, bytes(10_000)) for _ in range(90))
            )
            peer.send(3, b"behind")
        await peers[3].until_frames(3)
        peers[3].send(4, b"its own")
        began = trio.current_time()
        await peers[4].until_frames(1)
        assert trio.current_time() < began + 1


async def test_what_is_no_relayed_frame_is_left_to_the_owner_who_counts_it() -> None:
    async with meshes(2) as (peers, _):
        await peers[0].until_up(1)
        await peers[1].until_up(0)
        wrong = [bytes((RELAYED,)), bytes((RELAYED,)) + bytes(32) + b"\x04"]
        stray = bytes((RELAYED,)) + bytes(32) + b"\x03" + b"of no link"
        forged = bytes((RELAYED,)) + bytes(32) + b"\x02" + b"a call of nobody"
        peers[0].send(1, *wrong, stray, forged, b"behind")
        await peers[1].until_frames(3)
        assert peers[1].frames == [(0, frame) for frame in (*wrong, b"behind")]
        assert not peers[1].mesh._relays._carriers


async def test_five_nodes_on_a_line_play(tmp_path: Path) -> None:
    table, keys, ports = make_table(5, params=encode_params(PARAMS))
    members = []
    for index in range(5):
        known = [
            places if abs(index - other) <= 1 else ()
            for other, places in enumerate(table.addresses)
        ]
        own = replace(table, addresses=tuple(known))
        members.append(MemberPlace(tmp_path, own, keys, ports, index))
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            for member in members:
                await nursery.start(member.run)
            await sit_down(members)
            await members[members[0].runtime.view().thrower].roll()
            views = await all_agree(members)
            assert views[0].rolls == 1
            ends = members[0].runtime.mesh.statistics()
            assert [peer.road for peer in ends] == ["", ends[1].road, "relay", "relay", "relay"]
            told = road_text(asdict(ends[2]))
            assert told == "player 2 through player 1, for there is no direct way"
            nursery.cancel_scope.cancel()
