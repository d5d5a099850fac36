"""A lost action is sent again, whatever other players keep in the mempool (PROTOCOL 8)."""

from collections.abc import Iterable

import pytest

from consensus.protocol.messages import FrameType, frame
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.operations import CreateSession, Ready
from node.game.params import GameParams
from node.replica import mempool, rebroadcast
from node.replica.effects import PeerId
from node.replica.mempool import ACTIONS_AHEAD_MAX, sign_action
from node.replica.rebroadcast import RESEND_DELTAS
from tests.harness.craps_cluster import CrapsCluster

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

PLAYER, FOLLOWER = 3, 4
REFUSED = Ready(9)


@pytest.fixture
def table() -> CrapsCluster:
    """Four validators and a follower, whose actions reach a block only by being sent."""
    lan = Links(latency=DurationDistribution("uniform(1ms,4ms)"), stream=True)
    table = CrapsCluster(4, seed=1, links=lan, newcomers=1, damaged=[PLAYER], params=GameParams())
    table.join(FOLLOWER)
    table.network.run(table.network.now_ms + 1_000)
    return table


def send_action(
    table: CrapsCluster, ahead: int, operations: int, hosts: Iterable[int] = range(5)
) -> bytes:
    """Send `hosts` an action of player 3 that is `ahead` of its last final one, and return it."""
    replica = table.replicas[PLAYER]
    seq = replica.final.game.accounts[PLAYER].seq + ahead
    action = sign_action(
        replica.setup.identity, table.chain_id, PLAYER, seq, [REFUSED] * operations
    )
    for host in set(hosts) - {PLAYER}:
        table.network.transmit(PLAYER, host, frame(FrameType.ACTION, action.envelope))
    return action.envelope


def submit_lost_action(table: CrapsCluster) -> None:
    """Submit an action of the follower, and drop its first broadcast."""
    table.network.should_drop = lambda _from, _to, _data: True
    table.submit(FOLLOWER, CreateSession(1))
    table.network.should_drop = None


def test_rate_limited_action_is_not_resent_and_another_is(table: CrapsCluster) -> None:
    for _ in range(3):
        send_action(table, 1, 2_800)
        table.network.run(table.network.now_ms + 1_000)
    parked = send_action(table, 1, 2_800)
    table.network.run(table.network.now_ms + 1_000)
    submit_lost_action(table)
    table.network.run(table.network.now_ms + 6_000)
    assert not table.replicas[FOLLOWER].pending
    assert len(table.replicas[FOLLOWER]._mempool) == 1, "the parked action should still wait"
    effects = table.replicas[FOLLOWER].peer_up(PeerId(0), table.network.clock(FOLLOWER))
    assert not any(parked in getattr(effect, "frame", b"") for effect in effects)


def test_action_that_was_lost_many_times_is_resent_within_the_longest_interval(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rebroadcast, "RESEND_DOUBLINGS_MAX", 1)
    network, follower = table.network, table.replicas[FOLLOWER]
    network.should_drop = lambda _from, _to, data: data[0] == FrameType.ACTION
    table.submit(FOLLOWER, CreateSession(1))
    network.run(network.now_ms + 30_000)
    assert len(follower.pending) == 1
    network.should_drop = None
    network.run(network.now_ms + 2 * RESEND_DELTAS * follower.coordinator.delta_ms + 100)
    assert not follower.pending


def test_only_actions_that_a_block_may_include_are_sent_on_a_new_link(table: CrapsCluster) -> None:
    envelopes = [send_action(table, ahead, 1, [FOLLOWER]) for ahead in (1, 2, ACTIONS_AHEAD_MAX)]
    table.network.run(table.network.now_ms + 10)
    effects = table.replicas[FOLLOWER].peer_up(PeerId(0), table.network.clock(FOLLOWER))
    frames = [getattr(effect, "frame", b"") for effect in effects]
    actions = [data for data in frames if data.startswith(bytes((FrameType.ACTION,)))]
    assert actions == [frame(FrameType.ACTION, envelope) for envelope in envelopes[:2]]


def test_batching_delay_for_a_busy_player_does_not_cancel_the_rebroadcast(
    table: CrapsCluster,
) -> None:
    network = table.network
    for step in range(40):
        if step == 15:
            submit_lost_action(table)
        send_action(table, 1, 4)
        network.run(network.now_ms + 35)
    assert not table.replicas[FOLLOWER].pending


def test_action_dropped_beyond_the_window_of_a_lagging_peer_is_resent(
    table: CrapsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the follower accepts the second action before the first one is final."""
    network, seq = table.network, table.replicas[0].final.game.accounts[PLAYER].seq
    send_action(table, 2, 1, [FOLLOWER])
    network.run(network.now_ms + 10)
    monkeypatch.setattr(mempool, "ACTIONS_AHEAD_MAX", 1)
    send_action(table, 2, 1)
    send_action(table, 1, 1)
    network.run(network.now_ms + 100)
    assert table.replicas[0].final.game.accounts[PLAYER].seq == seq + 1
    network.run(network.now_ms + 1_000)
    assert table.replicas[0].final.game.accounts[PLAYER].seq == seq + 2
