"""When a node tries another path for a link that a third party carries (PROTOCOL 14.8)."""

import math
import random
from dataclasses import replace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from node.network.bluetooth import BleLinks
from node.network.channel import PathRank
from node.network.path_choice import Path, PathChoice
from node.storage.keystore import credentials_of
from tests.harness.radio import Adapter, Radio
from tests.node.network.meshes import MeshPeer, channel_of
from tests.node.tables import make_table

RELAY, MEMBER = Path(PathRank.BROKERED, b"relay"), Path(PathRank.FORWARDED, b"member")
BLUETOOTH = Path(PathRank.FORWARDED, b"nearby", is_slow=True)


@pytest.fixture
def choice() -> PathChoice:
    choice = PathChoice()
    choice.on_link(b"static", 0)
    return choice


def trials(choice: PathChoice, rank: PathRank, delay: float, path: Path) -> list[int]:
    """Return the seconds of the first four trials of `path` within two hours."""
    return [now for now in range(7_200) if choice.start_trial(rank, delay, [path], now)][:4]


@pytest.mark.parametrize(
    ("delay", "path", "expected"),
    [
        (0.14, RELAY, []),
        (0.3, RELAY, [8, 23, 83, 323]),
        (0.5, MEMBER, [8, 23, 38, 53]),
        (9, BLUETOOTH, []),
        (11, BLUETOOTH, [8, 23, 38, 53]),
    ],
)
def test_slower_link_has_more_trials(
    choice: PathChoice, delay: float, path: Path, expected: list[int]
) -> None:
    assert trials(choice, PathRank.FORWARDED, delay, path) == expected


def test_link_that_gets_worse_does_not_wait_for_the_next_trial(choice: PathChoice) -> None:
    assert choice.start_trial(PathRank.FORWARDED, 0.3, [RELAY], 8) == (RELAY, 0.2)
    assert choice.start_trial(PathRank.FORWARDED, 0.4, [RELAY], 9) is None
    assert choice.start_trial(PathRank.FORWARDED, 1.3, [RELAY], 10) == (RELAY, 1)


@pytest.mark.parametrize(
    ("failures", "delay", "first"), [(0, 0.1, 8), (1, 0.1, 300), (3, 0.1, 4_800), (1, 2, 15)]
)
def test_failed_forwarder_waits_longer_each_time_and_less_if_it_is_needed(
    choice: PathChoice, failures: int, delay: float, first: int
) -> None:
    for _ in range(failures):
        choice.on_failure(MEMBER.via, math.inf, 0)
    assert trials(choice, PathRank.BROKERED, delay, MEMBER)[0] == first


def test_restart_of_the_peer_excuses_its_forwarder(choice: PathChoice) -> None:
    choice.on_failure(MEMBER.via, math.inf, 0)
    choice.on_link(b"another static", 0)
    assert trials(choice, PathRank.BROKERED, 0.3, MEMBER)[0] == 8


@pytest.mark.parametrize(("delay", "first"), [(0.1, 300), (0.3, 8)])
def test_forwarder_that_failed_one_peer_gets_another_only_by_being_faster(
    delay: float, first: int
) -> None:
    shared: dict[bytes, float] = {}
    PathChoice(shared).on_failure(MEMBER.via, math.inf, 0)
    other = PathChoice(shared)
    other.on_link(b"static", 0)
    assert trials(other, PathRank.BROKERED, delay, MEMBER)[0] == first


@pytest.mark.slow
async def test_link_leaves_a_trickling_bluetooth_forwarder_within_a_minute(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    """Four computers stand in a ring, so 1 and 3 can each forward between 0 and 2."""
    table, keys, _ = make_table(4)
    table = replace(table, addresses=((),) * 4)
    radio = Radio(20_000, lambda a, b: (a - b) % 2 == 1, nursery, random.Random(1))
    peers = [MeshPeer(table, own, index, 0) for index, own in enumerate(keys)]
    for peer in peers:
        adapter: Any = Adapter(radio, can_listen=True)
        links = BleLinks(adapter, credentials_of(peer.keys), table.descriptor.group, table.chain_id)
        peer.configure(local_links=links)
        await nursery.start(peer.run)
    await trio.sleep(40)
    first = channel_of(peers[0], 2).via
    (cheater,) = (peer.mesh for peer in peers if peer.keys.identity.public_key == first)
    held: list[tuple[bytes, bytes]] = []

    def hold(recipient: bytes, frame: bytes) -> bool:
        held.append((recipient, frame))
        return True

    cheater.nat.forwarding._send_now = hold
    for second in range(60):
        peers[0].send(2, b"vote %d" % second)
        await trio.sleep(1)
        if held and second % 2:
            cheater.send_now(*held.pop(0))
    assert channel_of(peers[0], 2).via != first
    assert (0, b"vote 59") in peers[2].frames
