"""Which path a mesh uses when it also has a broker, and joining through one (PROTOCOL 14.6)."""

import math
import random
from collections.abc import Sequence
from pathlib import Path

import pytest
import trio

from netsim.model.broker import SimulatedBrokers
from node.errors import OperatorError
from node.game.params import encode_params
from node.group.roles.lobby_host import NewTable
from node.network import path_choice
from node.network.broker_links import open_rendezvous
from node.network.channel import PathRank
from node.network.invite import Invite, parse_invite
from node.network.invite_dialing import dial_inviter
from node.network.nat_traversal import NatTraversal
from node.storage.internet import InternetOptions, InternetSettings
from node.storage.keystore import credentials_of
from node.texts import Text
from tests.harness.ports import free_ports
from tests.node.group.groups import PARAMS, party
from tests.node.group.lobbies import KEYS
from tests.node.network.meshes import (
    MeshPeer,
    block_direct_paths,
    channel_of,
    running_meshes,
    set_delays,
    skip_punching,
)
from tests.node.tables import HOST

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def disable_hole_punching(monkeypatch: pytest.MonkeyPatch) -> None:
    """On loopback there is no NAT, so hole punching would always succeed."""
    monkeypatch.setattr(NatTraversal, "keep_punching", skip_punching)


def use_brokers(peers: Sequence[MeshPeer], relay_only: Sequence[int] = ()) -> SimulatedBrokers:
    brokers = SimulatedBrokers(1, random.Random(1))
    for peer in peers:
        settings = InternetSettings(
            brokers.addresses, (), "", bytes(16), int(peer.index in relay_only)
        )
        with brokers.installed():
            peer.configure(internet=settings)
    return brokers


async def until_rank(peer: MeshPeer, other: int, rank: PathRank) -> None:
    await peer.until(lambda: peer.mesh._peers[other].rank is rank)


async def test_direct_link_and_then_a_member_replace_the_broker() -> None:
    async with running_meshes(3, start=[]) as (peers, nursery):
        use_brokers(peers)
        block_direct_paths(peers, (0, 2))
        for index in (0, 2):
            await nursery.start(peers[index].run)
        await until_rank(peers[0], 2, PathRank.BROKERED)
        await nursery.start(peers[1].run)
        await until_rank(peers[0], 1, PathRank.DIRECT)
        await until_rank(peers[0], 2, PathRank.FORWARDED)


@pytest.mark.parametrize("hidden", range(3))
async def test_relay_only_node_keeps_brokered_links_although_it_knows_addresses(
    hidden: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(path_choice, "SETTLE_SECONDS", 2.0)
    async with running_meshes(3, start=[]) as (peers, nursery):
        use_brokers(peers, relay_only=[hidden])
        for peer in peers:
            await nursery.start(peer.run)
        others = [index for index in range(3) if index != hidden]
        await peers[hidden].until_up(*others)
        await trio.sleep(6)
        assert [channel_of(peers[hidden], i).rank for i in others] == [PathRank.BROKERED] * 2
        with pytest.raises(OSError, match="all attempts to connect"):
            await trio.open_tcp_stream(*peers[hidden].address)


@pytest.mark.parametrize(("host", "remote"), [(0, 2), (2, 0)])
async def test_brokered_link_is_not_replaced_by_one_that_runs_over_it(
    host: int, remote: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Member 1 has no broker, so it reaches the remote member over the host's brokered link."""
    monkeypatch.setattr(path_choice, "SETTLE_SECONDS", 2.0)
    # On a slow machine both ends would dial, and one brokered link would replace the other.
    set_delays(monkeypatch, "BROKERED", second_dial=math.inf)
    async with running_meshes(3, start=[]) as (peers, nursery):
        use_brokers([peers[host], peers[remote]], relay_only=[remote])
        for peer in peers:
            await nursery.start(peer.run)
        await peers[host].until_up(remote)
        brokered = channel_of(peers[host], remote)
        await until_rank(peers[1], remote, PathRank.FORWARDED)
        await trio.sleep(6)
        assert peers[host].mesh._peers[remote].channel is brokered


async def test_host_and_joiner_see_a_warning_when_no_relay_can_be_reached(tmp_path: Path) -> None:
    relay = f"ws://anna:hunter2@{HOST}:{free_ports(1)[0]}"
    internet = InternetOptions(enabled=True, relays=(relay,), relay_only=True)
    async with party(tmp_path) as group:
        anna = await group.player("anna")
        plan = NewTable(name="friday", params=encode_params(PARAMS), internet=internet)
        invite = parse_invite(await anna.host(plan))
        warning = str((await anna.lobby(lambda lobby: lobby.warning)).warning)
    with pytest.raises(OperatorError, match=r"no relay can be reached \(127\.0\.0\.1: ") as caught:
        async with open_rendezvous(invite.internet, credentials_of(KEYS[1])) as rendezvous:
            await dial_inviter(KEYS[1], invite, None, rendezvous)
    assert warning.startswith("No relay can be reached")
    assert isinstance(outage := caught.value.wording, Text)
    assert isinstance(outage.values["advice"], Text)
    assert "hunter2" not in warning + str(caught.value)


async def test_unreachable_host_suggests_internet_play_and_lists_every_address() -> None:
    invite = Invite(bytes(16), KEYS[0].identity.public_key, b"", ("127.0.0.1:1", "127.0.0.1:2"))
    with pytest.raises(OperatorError, match=r"0\.1:1 and 127\.0\.0\.1:2 refused .*internet play"):
        await dial_inviter(KEYS[1], invite, None, None)
