"""A table recovers from long stalls, and a validator that omits frames cannot prolong them."""

import pytest

from consensus.protocol import messages
from consensus.protocol.messages import FrameType, VoteKind
from consensus.simplex import chain
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links, pairs_of
from node.game.operations import Ready
from node.replica.membership import SetVote
from tests.harness.craps_cluster import CrapsCluster
from tests.simulated.scenarios import is_vote_or_certificate

pytestmark = pytest.mark.slow

LAN = Links(latency=DurationDistribution("uniform(1ms,4ms)"), stream=True)
RECOVERY_MS = 15_000
"""The time within which a table on a LAN recovers (PROTOCOL 7.2)."""
BLOCK_FRAMES = (FrameType.DRAFT, FrameType.PROPOSAL)


def wait(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)


def started_table(n: int = 4) -> CrapsCluster:
    table = CrapsCluster(n, seed=1, links=LAN)
    table.play(1, limit_ms=60_000)
    wait(table, 1_000)
    return table


def assert_players_act_in_time(table: CrapsCluster, hosts: list[int]) -> None:
    for host in hosts:
        table.submit(host, SetVote(1))
    wait(table, RECOVERY_MS)
    assert [table.replicas[host].pending for host in hosts] == [()] * len(hosts)


def open_blocks(table: CrapsCluster) -> int:
    coordinator = table.replicas[0].coordinator
    return coordinator.tip.height - coordinator.final.height


def withhold_finalize_votes(table: CrapsCluster, cheater: int) -> None:
    table.network.should_drop = lambda sender, receiver, data: (
        cheater in (sender, receiver) and is_vote_or_certificate(data, VoteKind.FINALIZE)
    )


@pytest.mark.parametrize("after_seal", [False, True])
def test_returning_node_fetches_more_open_blocks_than_memory_holds(
    monkeypatch: pytest.MonkeyPatch, *, after_seal: bool
) -> None:
    monkeypatch.setattr(chain, "OPEN_BLOCKS_MAX", 8)
    table = started_table()
    table.network.crash(2)
    withhold_finalize_votes(table, cheater=3)
    table.submit(1, SetVote(0) if after_seal else Ready(0))
    while open_blocks(table) < 24:
        assert table.network.now_ms < 100_000
        wait(table, 1_000)
    table.network.crash(3)
    table.network.boot(2)
    wait(table, RECOVERY_MS)
    finals = [replica.final for replica in table.replicas[:3]]
    assert [final.membership.epoch for final in finals] == [after_seal] * 3
    assert len({final.root for final in finals}) == 1
    assert open_blocks(table) == 0


def test_withheld_finalize_votes_add_at_most_one_open_block_per_minute() -> None:
    table = started_table()
    table.network.crash(2)
    withhold_finalize_votes(table, cheater=3)
    table.submit(0, Ready(0))
    wait(table, 5 * 60_000)
    assert 32 <= open_blocks(table) <= 32 + 5


def test_quick_validator_that_votes_only_for_its_own_blocks_cannot_keep_others_out() -> None:
    table = CrapsCluster(4, seed=1, links=LAN)
    distant, cheater = 2, 3
    table.network.model.spike(pairs_of([distant], 4), 150_000, 10**12)
    table.play(1, limit_ms=60_000)
    wait(table, 2_000)
    ignored = (*BLOCK_FRAMES, FrameType.ACTION, FrameType.CERTIFICATE, FrameType.SYSTEM_ITEMS)
    table.network.should_drop = lambda sender, receiver, data: (
        receiver == cheater and (sender == distant or data[0] in ignored)
    )
    for _ in range(3):
        for host in range(3):
            table.submit(host, SetVote(1))
        for _ in range(100):
            if not table.replicas[cheater].pending:
                table.submit(cheater, SetVote(1))
            wait(table, 100)
        assert [replica.pending for replica in table.replicas[:3]] == [()] * 3


def test_table_that_needs_the_finalize_votes_of_a_distant_validator_becomes_idle() -> None:
    table = CrapsCluster(4, seed=1, links=LAN)
    table.network.model.spike(pairs_of([2], 4), 270_000, 10**12)
    wait(table, 2_000)
    withhold_finalize_votes(table, cheater=3)
    table.submit(0, SetVote(1))
    wait(table, 20_000)
    assert not table.replicas[0].pending
    assert not any(replica.coordinator.is_active for replica in table.replicas[:3])


def lose_proposals(table: CrapsCluster, views: int) -> None:
    """Lose all proposals for over `views` views, until a view that host 0 does not lead."""
    table.network.should_drop = lambda _sender, _receiver, data: data[0] in BLOCK_FRAMES
    table.submit(0, SetVote(1))
    coordinator = table.replicas[0].coordinator
    while coordinator.view - coordinator.final.view <= views or leader(table) == 0:
        wait(table, 500)


def leader(table: CrapsCluster) -> int:
    replica = table.replicas[0]
    return replica.final.membership.validator_slots[
        replica.validators.leader(replica.coordinator.view)
    ]


def test_healed_table_does_not_wait_out_its_backoff_for_a_leader_that_is_gone() -> None:
    table = started_table()
    lose_proposals(table, views=20)
    gone = leader(table)
    table.network.crash(gone)
    table.network.should_drop = None
    assert_players_act_in_time(table, [host for host in range(4) if host != gone])


def test_node_that_missed_more_nullifications_than_a_block_holds_completes_the_quorum(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(messages, "SKIPS_MAX", 4)
    table = started_table()
    table.network.crash(3)
    lose_proposals(table, views=16)
    table.network.crash(2)
    wait(table, 10_000)
    table.network.should_drop = None
    table.network.boot(3)
    assert_players_act_in_time(table, [0, 1, 3])


def test_node_that_missed_several_epochs_catches_up_without_a_periodic_status() -> None:
    table = started_table(6)
    table.network.crash(5)
    for number in range(3):
        table.change_vote(4, number % 2)
    table.network.boot(5)
    wait(table, 1_000)
    assert table.replicas[5].final.membership.epoch == table.replicas[0].final.membership.epoch
