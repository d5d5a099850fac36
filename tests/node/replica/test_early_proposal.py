"""Unsigned drafts: when a leader may send a block early, and crash safety (PROTOCOL 9.1)."""

import pytest

from consensus.protocol.effects import ActionLogged, BlockLogged, Persist, Send, VoteLogged
from consensus.protocol.messages import FrameType, VoteKind
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.operations import CreateSession, Sit
from node.replica.early_proposal import order_effects
from node.replica.effects import PeerId, Submission, partition_effects
from tests.harness.craps_cluster import CRAPS, CrapsCluster

pytestmark = pytest.mark.simulation


def idle_cluster(players: int) -> tuple[CrapsCluster, int]:
    """Return an idle cluster with open sessions, and the index of the next leader."""
    table = CrapsCluster(players, seed=1)
    for player in range(players):
        table.submit_and_wait(player, CreateSession(CRAPS))
    table.settle()
    table.network.run(table.network.now_ms + 1_000)
    return table, table.invariants.leader_at(0, table.replicas[0].coordinator.view)


@pytest.mark.parametrize(
    ("operations", "order"),
    [
        (1, [FrameType.ACTION, FrameType.DRAFT, Persist, FrameType.VOTE]),
        (2_000, [Persist, FrameType.ACTION, FrameType.PROPOSAL]),
    ],
)
def test_leader_sends_only_small_blocks_and_never_its_vote_before_the_disk_write(
    operations: int, order: list[object]
) -> None:
    table, leader = idle_cluster(4)
    batch = [Submission(ticket + 100, Sit(0)) for ticket in range(operations)]
    effects = table.replicas[leader].submit(batch, table.network.clock(leader))
    assert [
        effect.frame[0] if isinstance(effect, Send) else type(effect) for effect in effects
    ] == order


def test_early_proposal_is_held_back_if_an_earlier_input_in_its_batch_needs_a_disk_write() -> None:
    table, leader = idle_cluster(4)
    earlier_write = Persist((ActionLogged(seq=1, envelope=b"may be part of the block"),))
    leader_effects = table.replicas[leader].submit(
        [Submission(100, Sit(0))], table.network.clock(leader)
    )
    assert [effect.frame[0] for effect in partition_effects(leader_effects)[0]] == [
        FrameType.ACTION,
        FrameType.DRAFT,
    ]
    early_sends, _, _, later_effects = partition_effects([earlier_write, *leader_effects])
    assert early_sends == []
    assert later_effects == [effect for effect in leader_effects if isinstance(effect, Send)]


@pytest.mark.parametrize("players", [2, 3, 4])
@pytest.mark.parametrize("down_ms", [1, 30, 3_000])
def test_leader_crash_after_an_unsigned_early_proposal_loses_no_operation_and_is_no_fault(
    players: int, down_ms: int
) -> None:
    table, leader = idle_cluster(players)
    network, player = table.network, (leader + 1) % players
    frame_types: list[int] = []

    def record_frames(sender: int, receiver: int, data: bytes) -> bool:
        if (sender, receiver) == (leader, player):
            frame_types.append(data[0])
        return False

    network.should_drop = record_frames
    network.hosts[leader].crash_after = 1
    table.answers[player].clear()
    table.submit(player, Sit(0))
    while network.hosts[leader].node is not None:
        network.run(network.now_ms + 1)
    network.run(network.now_ms + down_ms)
    assert frame_types == [FrameType.DRAFT]
    network.boot(leader)
    table.settle()
    assert [answer.receipt.code for answer in table.answers[player]] == [0]
    assert len({replica.final.root for replica in table.replicas}) == 1
    assert not network.counts.faults


def test_operation_latency_is_two_consecutive_disk_writes_when_disks_are_slow() -> None:
    table, leader = idle_cluster(4)
    network, write_ms = table.network, 20
    network.links = Links(latency=DurationDistribution("1ms"))
    for host in network.hosts:
        host.write_us = write_ms * 1_000
    started_ms = network.now_ms
    table.answers[leader].clear()
    table.submit(leader, Sit(0))
    while not table.answers[leader]:
        network.run(network.now_ms + 1)
    assert (network.now_ms - started_ms) // write_ms == 2


@pytest.mark.parametrize(("stored_hash", "has_draft"), [(b"own", True), (b"fetched", False)])
def test_only_the_block_that_the_leader_votes_for_is_sent_as_a_draft(
    stored_hash: bytes, has_draft: bool
) -> None:
    """A leader that has held its block back may store another block in the step of its vote."""
    block = BlockLogged(hash=stored_hash, height=1, view=1, header=b"", body=b"")
    vote = VoteLogged(kind=VoteKind.NOTARIZE, epoch=0, view=1, digest=b"own", envelope=b"")
    proposal = Send[PeerId](None, bytes((FrameType.PROPOSAL,)))
    effects = order_effects(Persist((block, vote)), (block, vote), [proposal])
    kinds = [effect.frame[0] for effect in effects if isinstance(effect, Send)]
    assert kinds == ([FrameType.DRAFT, FrameType.VOTE] if has_draft else [FrameType.PROPOSAL])
