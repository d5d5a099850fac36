"""A follower causes little traffic, and catches up without its two forwarders (PROTOCOL 8)."""

from collections import Counter
from collections.abc import Callable, Collection

import pytest

from consensus.protocol.messages import FrameType
from consensus.simplex.dissemination import FOLLOWER_REQUEST_MS, FORWARDERS_FIRST
from node.game.operations import CreateSession
from node.replica.membership import EndGame, SetVote
from node.replica.mempool import sign_action
from tests.harness.craps_cluster import CRAPS, LAN, CrapsCluster, wait

VALIDATORS = range(4)
FOLLOWER, NEIGHBOR, GUEST = 4, 5, 6
SYNC_MS = 300
"""Time for the answer to a request, and for fetching the block."""
CATCH_UP_MS = (len(VALIDATORS) + 1) * FOLLOWER_REQUEST_MS + SYNC_MS
"""The time to ask every validator and one follower, far below the minute between other requests."""


def idle_table() -> CrapsCluster:
    table = CrapsCluster(len(VALIDATORS), seed=1, links=LAN, newcomers=2, guests=1)
    table.join(FOLLOWER)
    table.join(NEIGHBOR)
    wait(table, 2_000)
    return table


def count_frames(table: CrapsCluster) -> Counter[tuple[int, int, int]]:
    """Count all further frames by sender, receiver and type."""
    frames: Counter[tuple[int, int, int]] = Counter()
    table.network.should_drop = lambda a, b, data: bool(frames.update([(a, b, data[0])]))
    return frames


def finalize_a_block(table: CrapsCluster) -> None:
    table.submit_and_wait(0, CreateSession(CRAPS))


def change_the_epoch(table: CrapsCluster) -> None:
    table.submit(3, SetVote(0))
    table.run_until(lambda: table.replicas[0].final.membership.epoch > 0)


def end_the_table(table: CrapsCluster) -> None:
    for validator in VALIDATORS:
        table.submit(validator, EndGame())
    table.run_until(lambda: table.replicas[0].final.membership.has_ended)


EVENTS = [
    finalize_a_block,
    pytest.param(change_the_epoch, marks=pytest.mark.extended),
    pytest.param(end_the_table, marks=pytest.mark.extended),
]
"""What the follower misses. The table is idle afterwards."""


def cut_off(table: CrapsCluster, peers: Collection[int]) -> None:
    """Cut the follower's links to `peers`, and let both ends notice that."""
    table.network.partition([FOLLOWER], list(peers))
    for peer in peers:
        table.network.link_down(FOLLOWER, peer)
        table.network.link_down(peer, FOLLOWER)


def assert_catches_up(table: CrapsCluster, within_ms: int, since_height: int) -> None:
    height = table.replicas[0].final.height
    assert height > since_height
    wait(table, within_ms)
    assert table.replicas[FOLLOWER].final.height >= height


def test_only_two_validators_forward_the_certificates_of_a_block_to_a_follower() -> None:
    table = idle_table()
    frames = count_frames(table)
    finalize_a_block(table)
    wait(table, 3 * FOLLOWER_REQUEST_MS)
    forwarders = {a for a, b, kind in frames if (b, kind) == (FOLLOWER, FrameType.CERTIFICATE)}
    assert len(forwarders) == FORWARDERS_FIRST
    assert forwarders < set(VALIDATORS)
    assert not [key for key in frames if key[0] == FOLLOWER]


def test_followers_cause_little_traffic_while_the_validators_retransmit() -> None:
    table = idle_table()
    finalize_a_block(table)
    table.network.crash(2)
    table.network.crash(3)
    wait(table, 200)
    frames = count_frames(table)
    table.submit(0, CreateSession(CRAPS))
    wait(table, 3 * FOLLOWER_REQUEST_MS + 100)
    assert frames[0, 1, FrameType.STATUS] > 5
    # Each follower asks one peer a second, and has not reached the other follower yet.
    assert frames[FOLLOWER, NEIGHBOR, FrameType.STATUS] == 0
    assert [key for key in frames if key[1:] == (FOLLOWER, FrameType.CERTIFICATE)] == []
    assert sum(frames[a, FOLLOWER, FrameType.PROPOSAL] for a in VALIDATORS) <= 2


@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("honest", VALIDATORS)
def test_follower_catches_up_if_all_peers_but_one_validator_withhold_everything(
    honest: int, event: Callable[[CrapsCluster], None]
) -> None:
    """The links stay open. For two values of `honest`, both forwarders are among the silent."""
    table = idle_table()
    height = table.replicas[0].final.height
    table.network.should_drop = lambda a, b, _data: b == FOLLOWER and a != honest
    event(table)
    assert_catches_up(table, CATCH_UP_MS + block_sync_ms(table), height)


def block_sync_ms(table: CrapsCluster) -> int:
    """Return the time for block requests to four silent peers, with a timeout that doubles."""
    return (1 + 2 + 4 + 8) * 4 * table.replicas[FOLLOWER].coordinator.delta_ms


@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("peer", [*VALIDATORS, NEIGHBOR])
def test_follower_with_a_single_link_catches_up_after_one_request(
    peer: int, event: Callable[[CrapsCluster], None]
) -> None:
    table = idle_table()
    height = table.replicas[0].final.height
    cut_off(table, {*VALIDATORS, NEIGHBOR} - {peer})
    event(table)
    assert_catches_up(table, FOLLOWER_REQUEST_MS + SYNC_MS, height)


def test_follower_that_has_missed_every_frame_learns_the_result_of_its_guests_action() -> None:
    table = idle_table()
    for validator in VALIDATORS:
        table.submit_and_wait(validator, table.admission_of(GUEST))
    wait(table, 1_000)
    network, follower = table.network, table.replicas[FOLLOWER]
    action = sign_action(table.key_of(GUEST), table.chain_id, GUEST, 1, [CreateSession(CRAPS)])
    network.should_drop = lambda _a, b, _data: b == FOLLOWER
    network.perform(FOLLOWER, follower.forward([action.envelope], network.clock(FOLLOWER)))
    wait(table, FOLLOWER_REQUEST_MS // 2)
    assert table.replicas[0].final.game.accounts[GUEST].seq == 1
    assert follower.final.game.accounts[GUEST].seq == 0
    network.should_drop = None
    wait(table, FOLLOWER_REQUEST_MS // 2 + SYNC_MS)
    assert follower.final.game.accounts[GUEST].seq == 1


def test_follower_asks_for_nothing_at_a_table_that_has_ended() -> None:
    table = idle_table()
    end_the_table(table)
    wait(table, 1_000)
    cut_off(table, VALIDATORS)
    frames = count_frames(table)
    wait(table, 5 * FOLLOWER_REQUEST_MS)
    assert not frames
