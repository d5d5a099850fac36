"""Stall diagnosis (`status --why`): a node reports the cause and the members involved."""

from functools import partial
from operator import eq

import pytest

from consensus.protocol.messages import FrameType
from node.game.operations import Ready, Roll, SetPaused
from node.texts import join_names
from node.views.diagnosis import Cause, Diagnosis, explain
from tests.harness.craps_cluster import CrapsCluster


@pytest.fixture
def table() -> CrapsCluster:
    """Return an idle four-player table that has settled one roll."""
    cluster = CrapsCluster(4, seed=5)
    cluster.play(1, limit_ms=300_000)
    cluster.settle()
    return cluster


def diagnose(table: CrapsCluster, index: int = 0) -> Diagnosis:
    hosts = table.network.hosts
    return explain(table.replicas[index].status(lambda slot: hosts[slot].node is not None))


def shooter(table: CrapsCluster) -> int:
    slot = table.replicas[0].final.game.shooter(0)
    assert slot is not None, "the session should have a shooter"
    return slot


def advance_time(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)


def close_betting(table: CrapsCluster) -> None:
    """Have every player bet and become ready, then have the shooter roll."""
    for index in range(4):
        table.submit(
            index,
            *[
                operation
                for operation in table._next_operations(index)
                if not isinstance(operation, Roll)
            ],
        )
        advance_time(table, 500)
        table.submit(index, Ready(0))
        advance_time(table, 500)
    table.submit(shooter(table), Roll(0))


@pytest.mark.slow
def test_paused_table_reports_who_paused_it(table: CrapsCluster) -> None:
    table.submit_and_wait(2, SetPaused(1))
    table.settle()
    diagnosis = diagnose(table)
    assert (diagnosis.cause, diagnosis.slots) == (Cause.PLAYERS, (2,))
    assert diagnosis.player.startswith("the table was paused by player 2")


@pytest.mark.slow
def test_healthy_table_reports_waiting_for_a_player(table: CrapsCluster) -> None:
    diagnosis = diagnose(table)
    assert diagnosis.cause is Cause.PLAYERS
    assert diagnosis.player.startswith("waiting for a player: ")
    table.submit(shooter(table), *table._next_operations(shooter(table)))
    table.settle()
    name = f"player {shooter(table)}"
    others = join_names([f"player {slot}" for slot in range(4) if slot != shooter(table)])
    turn = f"it is {name}'s turn to roll (still betting: {others})"
    assert diagnose(table).player == f"waiting for a player: {turn}"
    assert diagnose(table).slots == (shooter(table),)


@pytest.mark.slow
def test_lost_quorum_is_reported_with_missing_validators(table: CrapsCluster) -> None:
    table.network.crash(2)
    table.network.crash(3)
    table.submit(0, *table._next_operations(0) or [Ready(0)])
    advance_time(table, 60_000)
    for index in (0, 1):
        diagnosis = diagnose(table, index)
        assert diagnosis.cause is Cause.VOTES
        assert diagnosis.slots == (2, 3)
        assert diagnosis.player == (
            "waiting for player 2 and player 3: 3 of 4 nodes must vote and 2 have "
            "(not connected to this node: player 2 and player 3)"
        )
        assert "no nullify vote from player 2 and player 3" in diagnosis.developer
    table.settle()
    assert diagnose(table).cause is Cause.PLAYERS


@pytest.mark.slow
@pytest.mark.parametrize("after_ms", range(0, 100, 20))
def test_isolated_node_reports_all_peers_missing_despite_their_earlier_votes(
    table: CrapsCluster, after_ms: int
) -> None:
    for index in range(4):
        table.submit(index, *table._next_operations(index) or [Ready(0)])
    advance_time(table, after_ms)
    table.network.partition([0], [1], [2], [3])
    # The automatic roll gives work to a node that was idle.
    advance_time(table, table.params.betting_max_ms + 10_000)
    for index in range(4):
        diagnosis = explain(table.replicas[index].status(partial(eq, index)))
        others = tuple(slot for slot in range(4) if slot != index)
        assert (diagnosis.cause, diagnosis.slots) == (Cause.VOTES, others)
        assert "3 of 4 nodes must vote and 1 has (not connected" in diagnosis.player


@pytest.mark.slow
def test_leader_that_becomes_unresponsive_after_voting_is_reported_missing() -> None:
    """The leader's block and vote reach a follower and one of two responsive validators.

    All links stay up.
    """
    table, follower = CrapsCluster(5, seed=5), 4
    table.play(1, limit_ms=300_000)
    table.settle()
    table.change_vote(follower, 0)
    table.settle()
    advance_time(table, 2_000)
    leader_index = table.replicas[0].coordinator.progress().current.leader
    leader = table.replicas[0].final.membership.validator_slots[leader_index]
    unresponsive, reached, unreached = (index for index in range(4) if index != leader)
    block_frames = (FrameType.DRAFT, FrameType.PROPOSAL, FrameType.VOTE)

    def should_drop(sender: int, to: int, frame: bytes) -> bool:
        if sender != leader:
            return unresponsive in {sender, to}
        has_voted = leader_index in table.replicas[to].coordinator.progress().current.notarize
        return has_voted or to not in {reached, follower} or frame[0] not in block_frames

    table.network.should_drop = should_drop
    for index in (leader, reached, unreached):
        table.submit(index, *table._next_operations(index) or [Ready(0)])
    advance_time(table, 6_000)
    assert leader_index in table.replicas[follower].coordinator.progress().current.notarize
    for index in (reached, unreached, follower):
        diagnosis = diagnose(table, index)
        assert (diagnosis.cause, set(diagnosis.slots)) == (Cause.VOTES, {leader, unresponsive}), (
            diagnosis.developer
        )


@pytest.mark.slow
@pytest.mark.parametrize("is_notarized", [False, True])
def test_node_reports_all_peers_missing_if_they_are_connected_but_unresponsive(
    table: CrapsCluster, is_notarized: bool
) -> None:
    """The last message received is the first vote for a block, or the one that notarizes it."""
    status = table.replicas[0].status()
    index = (status.validator_slots[status.progress.current.leader] + 2) % 4
    coordinator = table.replicas[index].coordinator
    view = coordinator.view

    def has_enough_votes() -> bool:
        return (
            coordinator.view > view
            if is_notarized
            else len(coordinator.progress().current.notarize) > 1
        )

    held: list[tuple[int, int, bytes]] = []

    def hold(sender: int, to: int, frame: bytes) -> bool:
        if to == index:
            held.append((sender, to, frame))
        return to == index

    table.network.should_drop = hold
    table.submit(index, Ready(0), *table._next_operations(index))
    while not has_enough_votes():
        advance_time(table, 30)
        sender, _, frame = held.pop(0)
        table.network.should_drop = None
        table.network.transmit(sender, index, frame)
        table.network.should_drop = hold
        advance_time(table, 30)
    advance_time(table, 6_000)
    assert bool(coordinator.progress().open) is is_notarized
    diagnosis = diagnose(table, index)
    assert (diagnosis.cause, set(diagnosis.slots)) == (Cause.VOTES, set(range(4)) - {index})


@pytest.mark.slow
def test_node_that_has_not_voted_yet_does_not_report_itself_missing(table: CrapsCluster) -> None:
    status = table.replicas[0].status()
    index = (status.validator_slots[status.progress.current.leader] + 1) % 4
    table.network.should_drop = lambda _sender, _to, _frame: True
    table.submit(index, Ready(0), *table._next_operations(index))
    advance_time(table, 1)
    diagnosis = diagnose(table, index)
    assert (diagnosis.cause, set(diagnosis.slots)) == (Cause.VOTES, set(range(4)) - {index})


@pytest.mark.slow
def test_idle_table_reports_offline_validators_needed_for_quorum(table: CrapsCluster) -> None:
    """No vote is missing yet, but the next action would stall."""
    table.submit(shooter(table), *table._next_operations(shooter(table)))
    table.settle()
    non_shooters = [slot for slot in range(4) if slot != shooter(table)][:2]
    table.network.crash(shooter(table))
    first_diagnosis = diagnose(table, non_shooters[1])
    name = f"player {shooter(table)}"
    assert first_diagnosis.cause is Cause.PLAYERS
    others = join_names([f"player {slot}" for slot in range(4) if slot != shooter(table)])
    assert first_diagnosis.player == (
        f"waiting for {name}, who is not connected to this node: it is {name}'s turn to roll "
        f"(still betting: {others})"
    )
    table.network.crash(non_shooters[0])
    diagnosis = diagnose(table, non_shooters[1])
    missing = sorted((shooter(table), non_shooters[0]))
    assert diagnosis.cause is Cause.VOTES
    assert diagnosis.slots == tuple(missing)
    assert diagnosis.player == (
        f"waiting for player {missing[0]} and player {missing[1]}: 3 of 4 nodes must "
        "be online and 2 are connected"
    )


@pytest.mark.slow
def test_roll_without_enough_shares_reports_validators_that_did_not_reveal_theirs(
    table: CrapsCluster,
) -> None:
    """Votes are delivered, but shares from and to two of the nodes are dropped."""
    withheld = (FrameType.REVEAL, FrameType.REVEAL_PATHS)
    table.network.should_drop = lambda sender, to, frame: (
        bool({1, 2} & {sender, to}) and frame[0] in withheld
    )
    close_betting(table)
    advance_time(table, 20_000)
    assert table.replicas[0].final.closed
    diagnosis = diagnose(table)
    assert diagnosis.cause is Cause.SHARES
    assert diagnosis.slots == (1, 2)
    assert diagnosis.player == (
        "the roll is waiting for player 1 and player 2: 3 of 4 nodes must reveal their dice shares "
        "and 2 did"
    )
    table.network.should_drop = None
    table.settle()
    assert not table.replicas[0].final.closed
    assert diagnose(table).cause is Cause.PLAYERS


@pytest.mark.slow
def test_node_without_a_vote_reports_a_stall_only_while_a_closed_roll_lacks_shares() -> None:
    table, follower = CrapsCluster(5, seed=5), 4
    table.change_vote(follower, 0)
    table.play(1, limit_ms=300_000)
    table.settle()
    assert diagnose(table, follower).stall is None
    withheld = (FrameType.REVEAL, FrameType.REVEAL_PATHS)
    table.network.should_drop = lambda _sender, _to, frame: frame[0] in withheld
    while not table.replicas[follower].final.closed:
        table.play_turn(400)
    advance_time(table, 20_000)
    diagnosis = diagnose(table, follower)
    assert (diagnosis.cause, diagnosis.stall, diagnosis.slots) == (Cause.SHARES, Cause.SHARES, ())
    assert diagnosis.player == "the roll is waiting for the dice shares of the voting nodes"
    table.network.should_drop = None
    table.settle()
    assert diagnose(table, follower).stall is None


@pytest.mark.slow
def test_table_without_dice_secrets_reports_the_validators_that_must_deal_them() -> None:
    table = CrapsCluster(4, seed=6)
    dealing_frames = (FrameType.DEAL, FrameType.ACK)
    table.network.should_drop = lambda sender, _to, frame: (
        sender in {1, 2} and frame[0] in dealing_frames
    )
    for _ in range(30):
        table.play_turn(400)
    table.settle()
    diagnosis = diagnose(table)
    assert diagnosis.cause is Cause.DEALINGS
    assert set(diagnosis.slots) >= {1, 2}
    assert "still have to contribute randomness" in diagnosis.player
    for offline_host in (2, 3):  # without a quorum, no dealing can be finalized
        table.network.crash(offline_host)
    diagnosis = diagnose(table)
    assert (diagnosis.cause, diagnosis.slots) == (Cause.VOTES, (2, 3))


@pytest.mark.slow
def test_node_missing_blocks_reports_that_it_is_behind(table: CrapsCluster) -> None:
    """The node receives certificates but no blocks."""
    block_frames = (FrameType.PROPOSAL, FrameType.DRAFT, FrameType.BLOCKS)
    table.network.should_drop = lambda _sender, to, frame: to == 3 and frame[0] in block_frames
    for _ in range(10):
        table.play_turn(400, range(3))
    assert table.replicas[3].final.height < table.replicas[0].final.height
    diagnosis = diagnose(table, 3)
    assert diagnosis.cause is Cause.BEHIND
    assert "behind" in diagnosis.player
    table.network.should_drop = None
    table.settle()
    assert diagnose(table, 3).cause is Cause.PLAYERS


@pytest.mark.slow
@pytest.mark.parametrize("links_stay_up", [True, False])
def test_node_missing_blocks_reports_the_absent_validators_if_there_is_no_quorum(
    table: CrapsCluster, *, links_stay_up: bool
) -> None:
    """The links to a paused node stay up for a while, so only its missing votes reveal it."""
    block_frames = (FrameType.PROPOSAL, FrameType.DRAFT, FrameType.BLOCKS)
    table.network.should_drop = lambda _sender, to, frame: to == 3 and frame[0] in block_frames
    for _ in range(10):
        table.play_turn(400, range(3))
    for absent in (1, 2):
        table.network.crash(absent)
    if links_stay_up:
        for index in (0, 3):
            table.submit(index, Ready(0))
        advance_time(table, 10_000)
    status = table.replicas[3].status(lambda slot: links_stay_up or slot in {0, 3})
    assert status.progress.fetching
    diagnosis = explain(status)
    assert diagnosis.cause is Cause.VOTES, diagnosis.developer
    assert set(diagnosis.slots) >= {1, 2}
    assert not links_stay_up or len(diagnosis.slots) == 2
