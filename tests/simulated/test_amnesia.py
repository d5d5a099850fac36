"""PROTOCOL 9.2: a node that forgot what it signed never signs against it, and a key has one device.

The invariants watch every run: no two votes of one host exclude each other over all its lives, so a
host whose disk is taken away is held to what it signed before.
"""

import copy

import pytest

from consensus.crypto.signing import Domain, sign_envelope
from consensus.protocol.effects import (
    BlockLogged,
    EpochKeysLogged,
    FinalLogged,
    FloorLogged,
    SealLogged,
    SharesLogged,
    VoteLogged,
)
from consensus.protocol.messages import NO_DIGEST, FrameType, VoteKind, frame, vote_payload
from consensus.simplex.double_sign_guard import NOTHING_FORGOTTEN, WATCHED_VIEWS, SigningFloor
from netsim.byzantine.twins import Split, TwinPair, _twin_of
from netsim.cluster.counter_cluster import AdversarySeat, CounterCluster
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.model.host import Disk
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.replica.effects import PeerId
from node.views.diagnosis import Cause, explain

UNKNOWN = SigningFloor(view=None)


@pytest.fixture
def table() -> CrapsCluster:
    """A table for four in the middle of its play."""
    made = CrapsCluster(4, seed=11)
    made.play(2, limit_ms=300_000)
    return made


def votes(table: CrapsCluster, index: int) -> list[tuple[int, int, bytes]]:
    """Return (view, kind, block) of each vote that a host's disk holds."""
    records = table.network.hosts[index].disk.records
    return [(r.view, r.kind, r.digest) for r in records if isinstance(r, VoteLogged)]


def give_disk(table: CrapsCluster, index: int, disk: Disk, away_ms: int = 500) -> None:
    """Turn a host off, and on again with another disk."""
    table.network.crash(index)
    table.network.hosts[index].disk = disk
    table.invariants.lost_disk(index, disk.records)
    table.network.run(table.network.now_ms + away_ms)
    table.network.boot(index)


def exclusive(one: list[tuple[int, int, bytes]], other: list[tuple[int, int, bytes]]) -> list[int]:
    """Return the views in which votes of two lives of a host exclude each other."""
    found = []
    for view, kind, about in one:
        for seen, other_kind, other_about in other:
            if view == seen and (
                (kind == other_kind and about != other_about)
                or {kind, other_kind} == {VoteKind.NULLIFY, VoteKind.FINALIZE}
            ):
                found.append(view)
    return found


def test_a_lost_store_votes_only_above_its_mark(table: CrapsCluster) -> None:
    before = votes(table, 1)
    mark = max(view for view, *_ in before) + 32
    table.floors[1] = SigningFloor(0, mark)
    give_disk(table, 1, Disk())
    table.play(9, limit_ms=900_000)
    table.settle()
    after = votes(table, 1)
    assert after
    assert min(view for view, *_ in after) == mark + 1
    assert exclusive(before, after) == []
    assert not table.replicas[1].engine.own_key.muted


def test_below_its_mark_it_says_why_the_table_waits_for_it_too(table: CrapsCluster) -> None:
    mark = max(view for view, *_ in votes(table, 1)) + 32
    table.floors[1] = SigningFloor(0, mark)
    give_disk(table, 1, Disk())
    table.settle()
    table.network.crash(2)
    table.submit(0, PlaceBet(0, CrapsBet.FIELD, 0, 5))
    table.network.run(table.network.now_ms + 5_000)
    why = explain(table.replicas[1].situation())
    assert why.cause is Cause.VOTES
    assert why.player.endswith(
        f"; this node has lost what it signed and votes again from view {mark + 1} on"
    )
    assert "lost what it signed" not in explain(table.replicas[0].situation()).player


def test_with_store_and_mark_lost_a_node_asks_first_and_then_votes_two_views_on(
    table: CrapsCluster,
) -> None:
    before = votes(table, 1)
    table.floors[1] = UNKNOWN
    give_disk(table, 1, Disk())
    table.play(6, limit_ms=900_000)
    table.settle()
    records = table.network.hosts[1].disk.records
    [floor] = [record for record in records if isinstance(record, FloorLogged)]
    after = votes(table, 1)
    assert min(view for view, *_ in after) > floor.view
    assert floor.view > max(view for view, *_ in before)
    assert exclusive(before, after) == []
    assert not table.replicas[1].engine.own_key.muted


def test_until_enough_others_answer_it_does_not_vote_and_says_so(table: CrapsCluster) -> None:
    table.floors[1] = UNKNOWN
    table.network.crash(3)
    give_disk(table, 1, Disk())
    table.network.run(table.network.now_ms + 30_000)
    assert votes(table, 1) == []
    found = explain(table.replicas[1].situation())
    assert found.cause is Cause.DOUBT
    assert "asks the others where they are" in found.player
    table.network.boot(3)
    table.play(4, limit_ms=900_000)
    table.settle()
    assert votes(table, 1)


def test_at_a_table_for_three_a_node_that_lost_its_memory_says_that_all_are_needed() -> None:
    table = CrapsCluster(3, seed=12)
    table.play(1, limit_ms=300_000)
    table.settle()
    table.floors[1] = UNKNOWN
    give_disk(table, 1, Disk())
    table.network.run(table.network.now_ms + 30_000)
    assert votes(table, 1) == []
    assert "fewer than four needs every voter" in explain(table.replicas[1].situation()).player


def test_it_deals_nothing_that_it_may_have_dealt_before(table: CrapsCluster) -> None:
    table.floors[1] = SigningFloor(0, 10_000)
    give_disk(table, 1, Disk())
    table.play(6, limit_ms=900_000)
    table.settle()
    assert all(not r.final.membership.members[1].cheated for r in table.replicas)
    for replica in table.replicas:
        beacon = replica._epoch.beacon
        assert beacon is not None
        assert beacon.evidence == ()


def play_until_it_deals(table: CrapsCluster, index: int) -> None:
    """Play until the others hold a dealing of a host that no block certifies."""
    disk = table.network.hosts[index].disk
    while not any(isinstance(one, SharesLogged) and one.dealer == index for one in disk.records):
        table.let_play(1)
    table.network.run(table.network.now_ms + 6)
    assert all(one.final.beacon.next_batch(index) == 0 for one in table.replicas)


def assert_nobody_blamed(table: CrapsCluster) -> None:
    """No node holds a proof of fault, and no block has one."""
    for replica in table.replicas:
        assert not any(member.cheated for member in replica.final.membership.members)
        assert replica._epoch.proofs == ()


@pytest.mark.parametrize("lost_mark", [True, False])
def test_a_node_that_lost_its_memory_knows_so_after_the_next_restart_too(lost_mark: bool) -> None:
    """The second start finds a mark and votes beside it, as if nothing had ever been lost."""
    table = CrapsCluster(4, seed=3)
    play_until_it_deals(table, 1)
    mark = (0, max((view for view, *_ in votes(table, 1)), default=0) + 32)
    table.floors[1] = UNKNOWN if lost_mark else SigningFloor(*mark)
    give_disk(table, 1, Disk())
    table.play(3, limit_ms=900_000)
    while table.replicas[1].engine.final.view < mark[1] + 5:
        table.play(len(table.rolls) + 1, limit_ms=900_000)
    assert votes(table, 1), "by now it votes again"
    table.network.crash(1)
    table.floors[1] = NOTHING_FORGOTTEN
    table.network.boot(1)
    table.play(len(table.rolls) + 2, limit_ms=900_000)
    table.settle()
    assert_nobody_blamed(table)


@pytest.mark.parametrize(("seed", "index"), [(13, 3), (14, 2), (19, 2), (22, 3), (16, 1)])
def test_an_old_copy_of_a_folder_signs_nothing_against_its_later_votes(
    seed: int, index: int
) -> None:
    """The copy is whole, and so is its mark: only the others know better, and they tell."""
    table = CrapsCluster(4, seed=seed)
    table.play(1, limit_ms=300_000)
    old = copy.deepcopy(table.network.hosts[index].disk)
    table.play(3, limit_ms=300_000)
    before = votes(table, index)
    give_disk(table, index, old)
    table.play(6, limit_ms=900_000)
    assert exclusive(before, votes(table, index)) == []


def test_an_old_copy_that_is_shown_its_later_votes_watches_for_some_views_before_it_votes() -> None:
    """All of them are in final blocks: they could not harm, but whoever cast them may still be there."""
    table = CrapsCluster(4, seed=13)
    table.play(1, limit_ms=300_000)
    old = copy.deepcopy(table.network.hosts[2].disk)
    table.play(3, limit_ms=300_000)
    table.settle()
    before = votes(table, 2)
    give_disk(table, 2, old)
    table.network.run(table.network.now_ms + 1_000)
    engine = table.replicas[2].engine
    assert engine.own_key.floor is not None
    assert engine.own_key.floor >= max(view for view, *_ in before) + WATCHED_VIEWS
    # It may have dealt as well, and forgotten it.
    beacon = table.replicas[2]._epoch.beacon
    assert beacon is not None
    assert not beacon.remembers
    table.play(12, limit_ms=900_000)
    assert max(view for view, *_ in votes(table, 2)) > engine.own_key.floor
    assert not engine.own_key.muted
    assert_nobody_blamed(table)


def test_old_votes_that_come_with_fetched_blocks_are_no_sign_of_another_device() -> None:
    """So long after them nobody tells it of its votes any more, and none could contradict one."""
    table = CrapsCluster(4, seed=11)
    table.play(2, limit_ms=300_000)
    old = copy.deepcopy(table.network.hosts[1].disk)
    table.play(6, limit_ms=300_000)
    before = votes(table, 1)
    table.network.crash(1)
    table.play(12, limit_ms=900_000)
    give_disk(table, 1, old)
    table.play(16, limit_ms=900_000)
    assert not table.replicas[1].engine.own_key.muted
    assert max(votes(table, 1)) > max(before)
    assert exclusive(before, votes(table, 1)) == []
    assert_nobody_blamed(table)


def test_an_old_copy_that_sees_another_device_vote_says_so_and_votes_no_more() -> None:
    table = CrapsCluster(4, seed=13)
    table.play(1, limit_ms=300_000)
    old = copy.deepcopy(table.network.hosts[2].disk)
    table.play(3, limit_ms=300_000)
    table.settle()
    give_disk(table, 2, old)
    table.network.run(table.network.now_ms + 1_000)
    vote_elsewhere(table, 2)
    engine = table.replicas[2].engine
    assert "another device uses the key, or this folder is an old copy" in engine.own_key.muted
    assert explain(table.replicas[2].situation()).cause is Cause.MUTED


def test_a_node_that_remembers_everything_is_never_in_doubt(table: CrapsCluster) -> None:
    for index in range(4):
        table.network.crash(index)
        table.network.run(table.network.now_ms + 700)
        table.network.boot(index)
    table.play(4, limit_ms=900_000)
    table.settle()
    for replica in table.replicas:
        assert replica.engine.own_key.floor == 0
        assert not replica.engine.own_key.muted
    assert any(isinstance(r, BlockLogged) for r in table.network.hosts[0].disk.records)


def quiet_voter() -> CrapsCluster:
    """Return a table for five at which player 2 votes and does nothing else, so it keeps its key."""
    table = CrapsCluster(5, seed=1)
    for operation in (CreateSession(1), Sit(0)):
        table.ask(0, operation)
    bet(table, 3)
    return table


def bet(table: CrapsCluster, times: int) -> None:
    for _ in range(times):
        table.ask(0, PlaceBet(0, CrapsBet.PASS, 0, 10))
    table.network.run(table.network.now_ms + 500)


def place_of_seal(disk: Disk) -> int:
    """Return how many records a disk held before the first seal was final."""
    [seal] = [one for one in disk.records if isinstance(one, SealLogged)]
    return next(
        at
        for at, one in enumerate(disk.records)
        if isinstance(one, FinalLogged) and one.hash == seal.hash
    )


def vote_elsewhere(table: CrapsCluster, index: int) -> None:
    """Let another device with the key of a host give up a view to come, and the host see it."""
    replica = table.replicas[index]
    key = replica.engine._signer
    assert key is not None
    epoch, view = replica.final.membership.epoch, replica.engine.view + 2
    payload = vote_payload(VoteKind.NULLIFY, epoch, view, NO_DIGEST)
    vote = frame(FrameType.VOTE, sign_envelope(key, Domain.VOTE, table.chain_id, payload))
    sender = PeerId(0)
    now = table.network.clock(index)
    table.network.perform(index, replica.receive([(sender, vote)], now))


def votes_in_epoch(table: CrapsCluster, epoch: int) -> int:
    records = table.network.hosts[2].disk.records
    return sum(isinstance(one, VoteLogged) and one.epoch == epoch for one in records)


def test_an_old_copy_of_an_epoch_before_hears_in_the_next_one_too_before_it_votes() -> None:
    table = quiet_voter()
    disk = table.network.hosts[2].disk
    table.change_vote(4, 0)
    bet(table, 12)
    assert votes_in_epoch(table, 1)
    # The copy was made just before the epoch ended, with every vote of it.
    for away in (1, 3, 4):
        table.network.crash(away)
    give_disk(table, 2, disk.copy(place_of_seal(disk)))
    table.network.run(table.network.now_ms + 5_000)
    assert table.replicas[2].final.membership.epoch == 1
    assert table.replicas[2].engine.own_key.is_listening  # one of the others knows less than all
    for away in (1, 3, 4):
        table.network.boot(away)
    bet(table, 12)
    assert table.replicas[2].final.membership.epoch == 1
    assert table.replicas[2].votes
    assert table.replicas[2].engine.own_key.floor
    assert votes_in_epoch(table, 1) == 0
    assert not table.replicas[0].final.membership.members[2].cheated


def test_who_votes_no_more_with_a_key_does_not_begin_again_with_it_in_the_next_epoch() -> None:
    table = quiet_voter()
    bet(table, 12)
    vote_elsewhere(table, 2)
    assert table.replicas[2].engine.own_key.muted
    table.change_vote(4, 0)
    bet(table, 12)
    assert table.replicas[2].votes
    assert table.replicas[2].engine.own_key.muted
    assert votes_in_epoch(table, 1) == 0


def test_a_copy_without_the_keys_of_the_new_epoch_follows_and_signs_nothing() -> None:
    table = CrapsCluster(5, seed=3)
    table.play(1, limit_ms=300_000)
    old = copy.deepcopy(table.network.hosts[2].disk)
    records = [one for one in old.records if not isinstance(one, EpochKeysLogged)]
    old._keep(records)
    table.change_vote(4, 0)
    table.play(3, limit_ms=300_000)
    give_disk(table, 2, old)
    table.play(5, limit_ms=300_000)
    assert table.replicas[2].final.membership.epoch == 1
    assert not table.replicas[2].votes
    assert votes_in_epoch(table, 1) == 0


@pytest.mark.parametrize("seed", range(4))
def test_of_two_devices_with_one_key_one_stops_or_both_say_the_same(seed: int) -> None:
    """Both hear everybody, and nobody but their key ties them: the table goes on and never forks.

    The invariants watch the honest. Each device's own votes never exclude each other (the engine
    asserts it); votes of one may exclude the other's until one has seen a vote that it never cast.
    """
    key = seed % 4
    pairs: list[TwinPair] = []

    def seat_twins(seat: AdversarySeat) -> TwinPair:
        split = Split((), range(4))
        split.healed = True
        pairs.append(TwinPair(seat, _twin_of(seat), split))
        return pairs[-1]

    table = CounterCluster(4, seed, adversaries={key: seat_twins})
    network = table.network
    for step in range(40):
        table.increment(bytes((step,)))
        network.perform(key, pairs[0].increment(bytes((step, 1)), step % 2, network.clock(key)))
        network.run(network.now_ms + 200)
    table.settle()
    assert all(total >= 40 for total in table.totals())
    stopped = [node.engine.own_key.muted for node in pairs[0].nodes if node.engine.own_key.muted]
    proofs = [proof for index in table.honest for proof in table.nodes[index].engine.evidence]
    assert stopped or not proofs, "both go on only while they say the same"


@pytest.mark.parametrize(("lost", "away_ms"), [(15, 500), (2, 0), (15, 0)])
def test_a_whole_disk_set_back_between_any_two_effects_convicts_nobody(
    lost: int, away_ms: int
) -> None:
    """Its mark is whole and at its place. It learns of its votes from others; what it deals is the same."""
    dealt = 0
    for effects in range(3, 84, 16):
        table = CrapsCluster(4, seed=1, links=Links(stream=True))
        host = table.network.hosts[1]
        host.crash_after = effects
        while host.node is not None:
            table.let_play(5)
        before = host.disk.records
        old = host.disk.copy(max(len(before) - lost, 0))
        dealt += any(isinstance(one, SharesLogged) and one.dealer == 1 for one in before)
        give_disk(table, 1, old, away_ms)
        table.play(2, limit_ms=300_000)
        table.settle()
        assert_nobody_blamed(table)
    assert dealt > 2
