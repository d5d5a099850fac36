"""`status --why`: whatever keeps a table from moving, the node says what, and whose node it is."""

from functools import partial
from operator import eq

import pytest

from consensus.protocol.messages import FrameType
from netsim.cluster.craps_cluster import CrapsCluster
from node.game.operations import Ready, Roll
from node.views.diagnosis import Cause, Diagnosis, explain


@pytest.fixture
def table() -> CrapsCluster:
    """A table for four that has settled a roll and rests."""
    made = CrapsCluster(4, seed=5)
    made.play(1, limit_ms=300_000)
    made.settle()
    return made


def why(table: CrapsCluster, index: int = 0) -> Diagnosis:
    up = table.network.hosts
    return explain(table.replicas[index].situation(lambda slot: up[slot].node is not None))


def thrower(table: CrapsCluster) -> int:
    found = table.replicas[0].final.game.thrower(0)
    assert found is not None, "somebody has the dice"
    return found


def rest(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)


def close_betting(table: CrapsCluster) -> None:
    """Let somebody bet, all be ready and the one with the dice throw, in that order."""
    for index in range(4):
        table.submit(index, *[one for one in table._wishes(index) if not isinstance(one, Roll)])
        rest(table, 500)
        table.submit(index, Ready(0))
        rest(table, 500)
    table.submit(thrower(table), Roll(0))


def test_all_is_well_and_the_players_are_waited_for(table: CrapsCluster) -> None:
    found = why(table)
    assert found.cause is Cause.PLAYERS
    assert found.player.startswith("the table waits for a player: ")
    table.submit(thrower(table), *table._wishes(thrower(table)))
    table.settle()
    name = f"player {thrower(table)}"
    assert why(table).player == f"the table waits for a player: it is {name}'s turn to throw"
    assert why(table).slots == (thrower(table),)


def test_a_lost_quorum_is_named_with_who_is_missing(table: CrapsCluster) -> None:
    table.network.crash(2)
    table.network.crash(3)
    table.submit(0, *table._wishes(0) or [Ready(0)])
    rest(table, 60_000)
    for index in (0, 1):
        found = why(table, index)
        assert found.cause is Cause.VOTES
        assert found.slots == (2, 3)
        assert found.player == (
            "the table waits for player 2 and player 3: 3 of 4 nodes have to agree and 2 do "
            "(not connected to this node: player 2 and player 3)"
        )
        assert "no nullify vote of player 2 and player 3" in found.developer
    table.settle()
    assert why(table).cause is Cause.PLAYERS


@pytest.mark.parametrize("after_ms", range(0, 100, 20))
def test_whoever_is_cut_off_from_all_waits_for_all_whatever_they_had_said(
    table: CrapsCluster, after_ms: int
) -> None:
    for index in range(4):
        table.submit(index, *table._wishes(index) or [Ready(0)])
    rest(table, after_ms)
    table.network.partition([0], [1], [2], [3])
    rest(table, 60_000)
    for index in range(4):
        found = explain(table.replicas[index].situation(partial(eq, index)))
        others = tuple(slot for slot in range(4) if slot != index)
        assert (found.cause, found.slots) == (Cause.VOTES, others)
        assert "3 of 4 nodes have to agree and 1 does (not connected" in found.player


def test_who_fell_asleep_behind_a_vote_is_waited_for_though_the_link_stands() -> None:
    """The leader's block and vote reach a follower and one of the two voters who are awake."""
    table, follower = CrapsCluster(5, seed=5), 4
    table.play(1, limit_ms=300_000)
    table.settle()
    table.change_vote(follower, 0)
    table.settle()
    rest(table, 2_000)
    leads = table.replicas[0].engine.standing().current.leader
    leader = table.replicas[0].final.membership.voters[leads]
    sleeper, told, untold = (index for index in range(4) if index != leader)
    block = (FrameType.DRAFT, FrameType.PROPOSAL, FrameType.VOTE)

    def drops(sender: int, to: int, frame: bytes) -> bool:
        if sender != leader:
            return sleeper in {sender, to}
        has_voted = leads in table.replicas[to].engine.standing().current.notarize
        return has_voted or to not in {told, follower} or frame[0] not in block

    table.network.drops = drops
    for index in (leader, told, untold):
        table.submit(index, *table._wishes(index) or [Ready(0)])
    rest(table, 6_000)
    assert leads in table.replicas[follower].engine.standing().current.notarize
    for index in (told, untold, follower):
        found = why(table, index)
        assert (found.cause, set(found.slots)) == (Cause.VOTES, {leader, sleeper}), found.developer


@pytest.mark.parametrize("is_notarized", [False, True])
def test_who_alone_is_awake_waits_for_all_though_the_links_stand(
    table: CrapsCluster, is_notarized: bool
) -> None:
    """The last that it hears of them is a first vote for a block, or the last that notarizes it."""
    seen = table.replicas[0].situation()
    index = (seen.voters[seen.standing.current.leader] + 2) % 4
    engine = table.replicas[index].engine
    view = engine.view

    def has_heard_enough() -> bool:
        return engine.view > view if is_notarized else len(engine.standing().current.notarize) > 1

    held: list[tuple[int, int, bytes]] = []

    def hold(sender: int, to: int, frame: bytes) -> bool:
        if to == index:
            held.append((sender, to, frame))
        return to == index

    table.network.drops = hold
    table.submit(index, Ready(0), *table._wishes(index))
    while not has_heard_enough():
        rest(table, 30)
        sender, _, frame = held.pop(0)
        table.network.drops = None
        table.network.transmit(sender, index, frame)
        table.network.drops = hold
        rest(table, 30)
    rest(table, 6_000)
    assert bool(engine.standing().open) is is_notarized
    found = why(table, index)
    assert (found.cause, set(found.slots)) == (Cause.VOTES, set(range(4)) - {index})


def test_a_node_that_has_not_voted_yet_does_not_wait_for_itself(table: CrapsCluster) -> None:
    seen = table.replicas[0].situation()
    index = (seen.voters[seen.standing.current.leader] + 1) % 4
    table.network.drops = lambda _sender, _to, _frame: True
    table.submit(index, Ready(0), *table._wishes(index))
    rest(table, 1)
    found = why(table, index)
    assert (found.cause, set(found.slots)) == (Cause.VOTES, set(range(4)) - {index})


def test_a_table_at_rest_names_those_without_whom_it_cannot_go_on(table: CrapsCluster) -> None:
    """Nothing is under way, so nobody's vote is missing yet: it will be with the next action."""
    table.submit(thrower(table), *table._wishes(thrower(table)))
    table.settle()
    away = [slot for slot in range(4) if slot != thrower(table)][:2]
    table.network.crash(thrower(table))
    one = why(table, away[1])
    name = f"player {thrower(table)}"
    assert one.cause is Cause.PLAYERS
    assert one.player == (
        f"the table waits for {name}, who is not connected to this node: it is {name}'s turn to throw"
    )
    table.network.crash(away[0])
    found = why(table, away[1])
    missing = sorted((thrower(table), away[0]))
    assert found.cause is Cause.VOTES
    assert found.slots == tuple(missing)
    assert found.player == (
        f"the table waits for player {missing[0]} and player {missing[1]}: 3 of 4 nodes have to "
        "agree and 2 are connected"
    )


def test_lacking_shares_are_named_with_who_keeps_them(table: CrapsCluster) -> None:
    """Votes pass and shares do not: neither from two of the nodes nor to them."""
    withheld = (FrameType.REVEAL, FrameType.REVEAL_PATHS)
    table.network.drops = lambda sender, to, frame: (
        bool({1, 2} & {sender, to}) and frame[0] in withheld
    )
    close_betting(table)
    rest(table, 20_000)
    assert table.replicas[0].final.closed
    found = why(table)
    assert found.cause is Cause.SHARES
    assert found.slots == (1, 2)
    assert found.player == (
        "the dice wait for player 1 and player 2: 3 of 4 have to open them together and 2 did"
    )
    table.network.drops = None
    table.settle()
    assert not table.replicas[0].final.closed
    assert why(table).cause is Cause.PLAYERS


def test_dice_that_are_not_prepared_are_named_with_who_has_to_deal() -> None:
    table = CrapsCluster(4, seed=6)
    dealt = (FrameType.DEAL, FrameType.ACK)
    table.network.drops = lambda sender, _to, frame: sender in {1, 2} and frame[0] in dealt
    for _ in range(30):
        table.let_play(400)
    table.settle()
    found = why(table)
    assert found.cause is Cause.DEALINGS
    assert set(found.slots) >= {1, 2}
    assert "still have to deal" in found.player
    for gone in (2, 3):  # without them nobody's dealing could be agreed on
        table.network.crash(gone)
    found = why(table)
    assert (found.cause, found.slots) == (Cause.VOTES, (2, 3))


def test_a_node_that_lacks_blocks_says_that_it_is_behind(table: CrapsCluster) -> None:
    """The others' certificates come, their blocks do not."""
    lost = (FrameType.PROPOSAL, FrameType.DRAFT, FrameType.BLOCKS)
    table.network.drops = lambda _sender, to, frame: to == 3 and frame[0] in lost
    for _ in range(10):
        table.let_play(400, range(3))
    assert table.replicas[3].final.height < table.replicas[0].final.height
    found = why(table, 3)
    assert found.cause is Cause.BEHIND
    assert "behind" in found.player
    table.network.drops = None
    table.settle()
    assert why(table, 3).cause is Cause.PLAYERS
