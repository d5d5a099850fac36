"""Double-sign protection after data loss or duplicate use of a key (PROTOCOL 9.2).

The invariant checker runs in every test. It verifies that no two votes of one host conflict, even
across restarts and disk replacements.
"""

import copy

import pytest

from consensus.crypto.signing import Domain, parse_envelope, sign_envelope
from consensus.encoding import decode_as
from consensus.evidence import Evidence
from consensus.protocol.effects import (
    BlockLogged,
    EpochKeysLogged,
    FinalLogged,
    FloorLogged,
    SealLogged,
    SharesLogged,
    VoteLogged,
)
from consensus.protocol.messages import (
    NO_DIGEST,
    FrameType,
    VoteKind,
    frame,
    parse_vote,
    vote_payload,
)
from consensus.simplex.double_sign_guard import ABSTAIN_VIEWS, NO_SIGNING_FLOOR, SigningFloor
from netsim.cluster.adversary import AdversaryContext
from netsim.model.host import Disk
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.replica.effects import PeerId
from node.replica.membership import SetVote
from node.views.diagnosis import Cause, explain
from tests.consensus.counter_cluster import CounterCluster
from tests.consensus.twins import PartitionSchedule, TwinPair
from tests.harness.craps_cluster import CrapsCluster

UNKNOWN_FLOOR = SigningFloor(view=None)


@pytest.fixture
def table() -> CrapsCluster:
    """Return a four-player table that has played two rolls."""
    cluster = CrapsCluster(4, seed=11)
    cluster.play(2, limit_ms=300_000)
    return cluster


def stored_votes(table: CrapsCluster, index: int) -> list[tuple[int, int, bytes]]:
    """Return (view, kind, block digest) for each vote on a host's disk."""
    records = table.network.hosts[index].disk.records
    return [(r.view, r.kind, r.digest) for r in records if isinstance(r, VoteLogged)]


def restart_with_disk(table: CrapsCluster, index: int, disk: Disk, downtime_ms: int = 500) -> None:
    """Crash a host and restart it with a different disk after `downtime_ms`."""
    table.network.crash(index)
    table.network.hosts[index].disk = disk
    table.invariants.replace_disk(index, disk.records)
    table.network.run(table.network.now_ms + downtime_ms)
    table.network.boot(index)


def conflicting_views(
    first: list[tuple[int, int, bytes]], second: list[tuple[int, int, bytes]]
) -> list[int]:
    """Return the views in which a vote of `first` conflicts with a vote of `second`."""
    conflicts = []
    for view, kind, block_digest in first:
        for other_view, other_kind, other_digest in second:
            if view == other_view and (
                (kind == other_kind and block_digest != other_digest)
                or {kind, other_kind} == {VoteKind.NULLIFY, VoteKind.FINALIZE}
            ):
                conflicts.append(view)
    return conflicts


@pytest.mark.slow
def test_node_that_lost_its_store_votes_only_above_the_view_in_its_watermark_file(
    table: CrapsCluster,
) -> None:
    before = stored_votes(table, 1)
    watermark = max(view for view, *_ in before) + 32
    table.floors[1] = SigningFloor(0, watermark)
    restart_with_disk(table, 1, Disk())
    table.play(9, limit_ms=900_000)
    table.settle()
    after = stored_votes(table, 1)
    assert after
    assert min(view for view, *_ in after) == watermark + 1
    assert conflicting_views(before, after) == []
    assert not table.replicas[1].coordinator.sign_guard.disabled_reason


@pytest.mark.slow
def test_node_that_lost_store_and_watermark_file_learns_its_first_safe_view_from_peers(
    table: CrapsCluster,
) -> None:
    before = stored_votes(table, 1)
    table.floors[1] = UNKNOWN_FLOOR
    restart_with_disk(table, 1, Disk())
    table.play(6, limit_ms=900_000)
    table.settle()
    records = table.network.hosts[1].disk.records
    [floor] = [record for record in records if isinstance(record, FloorLogged) and record.view]
    after = stored_votes(table, 1)
    assert min(view for view, *_ in after) > floor.view
    assert floor.view > max(view for view, *_ in before)
    assert conflicting_views(before, after) == []
    assert not table.replicas[1].coordinator.sign_guard.disabled_reason


@pytest.mark.slow
def test_wiped_node_does_not_vote_until_enough_peers_respond(table: CrapsCluster) -> None:
    table.floors[1] = UNKNOWN_FLOOR
    table.network.crash(3)
    restart_with_disk(table, 1, Disk())
    table.network.run(table.network.now_ms + 30_000)
    assert stored_votes(table, 1) == []
    diagnosis = explain(table.replicas[1].status())
    assert diagnosis.cause is Cause.NO_SIGNING_FLOOR
    assert "until it has checked with 3 other voting nodes" in diagnosis.player
    table.network.boot(3)
    table.play(6, limit_ms=900_000)  # enough views to pass its signing floor
    table.settle()
    assert stored_votes(table, 1)


@pytest.mark.slow
def test_node_that_may_have_lost_records_does_not_deal_conflicting_dice_secrets(
    table: CrapsCluster,
) -> None:
    table.floors[1] = SigningFloor(0, 10_000)
    restart_with_disk(table, 1, Disk())
    table.play(6, limit_ms=900_000)
    table.settle()
    assert all(not r.final.membership.members[1].offence for r in table.replicas)
    for replica in table.replicas:
        beacon = replica._epoch.beacon
        assert beacon is not None
        assert beacon.evidence == ()


def play_until_host_deals(table: CrapsCluster, index: int) -> None:
    """Play until a host has sent a dealing that no block has certified yet."""
    disk = table.network.hosts[index].disk
    while not any(isinstance(r, SharesLogged) and r.dealer == index for r in disk.records):
        table.play_turn(1)
    table.network.run(table.network.now_ms + 6)
    assert all(replica.final.beacon.next_batch(index) == 0 for replica in table.replicas)


def assert_no_offences(table: CrapsCluster) -> None:
    """Assert that no member is convicted and that no node holds evidence."""
    for replica in table.replicas:
        assert not any(member.offence for member in replica.final.membership.members)
        assert replica._epoch.all_evidence == ()


@pytest.mark.slow
@pytest.mark.parametrize("watermark_lost", [True, False])
def test_wiped_node_commits_no_offence_after_second_restart(watermark_lost: bool) -> None:
    """At the second restart, the watermark and the stored votes show no sign of data loss."""
    table = CrapsCluster(4, seed=3)
    play_until_host_deals(table, 1)
    watermark = (0, max((view for view, *_ in stored_votes(table, 1)), default=0) + 32)
    table.floors[1] = UNKNOWN_FLOOR if watermark_lost else SigningFloor(*watermark)
    restart_with_disk(table, 1, Disk())
    table.play(3, limit_ms=900_000)
    while table.replicas[1].coordinator.final.view < watermark[1] + 5:
        table.play(len(table.rolls) + 1, limit_ms=900_000)
    assert stored_votes(table, 1), "the node should be voting again by now"
    table.network.crash(1)
    table.floors[1] = NO_SIGNING_FLOOR
    table.network.boot(1)
    table.play(len(table.rolls) + 2, limit_ms=900_000)
    table.settle()
    assert_no_offences(table)


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "index"), [(13, 3), (14, 2)])
def test_node_restored_from_old_backup_casts_no_conflicting_vote(seed: int, index: int) -> None:
    """The backup and its watermark are consistent, so only peers can reveal the later votes."""
    table = CrapsCluster(4, seed=seed)
    table.play(1, limit_ms=300_000)
    backup = copy.deepcopy(table.network.hosts[index].disk)
    table.play(3, limit_ms=300_000)
    before = stored_votes(table, index)
    restart_with_disk(table, index, backup)
    table.play(6, limit_ms=900_000)
    assert conflicting_views(before, stored_votes(table, index)) == []


@pytest.mark.slow
def test_restored_node_abstains_for_some_views_after_receiving_its_lost_votes() -> None:
    """The lost votes are for final blocks, but another device could have cast them."""
    table = CrapsCluster(4, seed=13)
    table.play(1, limit_ms=300_000)
    backup = copy.deepcopy(table.network.hosts[2].disk)
    table.play(3, limit_ms=300_000)
    table.settle()
    before = stored_votes(table, 2)
    restart_with_disk(table, 2, backup)
    table.network.run(table.network.now_ms + 1_000)
    coordinator = table.replicas[2].coordinator
    assert coordinator.sign_guard.floor is not None
    assert coordinator.sign_guard.floor >= max(view for view, *_ in before) + ABSTAIN_VIEWS
    # The node may also have lost the record of a dealing.
    beacon = table.replicas[2]._epoch.beacon
    assert beacon is not None
    assert not beacon.journal_is_complete
    table.play(12, limit_ms=900_000)
    assert max(view for view, *_ in stored_votes(table, 2)) > coordinator.sign_guard.floor
    assert not coordinator.sign_guard.disabled_reason
    assert_no_offences(table)


@pytest.mark.slow
def test_own_old_votes_in_synced_blocks_do_not_disable_voting() -> None:
    """The votes are so old that no peer sends them back and no new vote can conflict."""
    table = CrapsCluster(4, seed=11)
    table.play(2, limit_ms=300_000)
    backup = copy.deepcopy(table.network.hosts[1].disk)
    table.play(6, limit_ms=300_000)
    before = stored_votes(table, 1)
    table.network.crash(1)
    table.play(12, limit_ms=900_000)
    restart_with_disk(table, 1, backup)
    table.play(16, limit_ms=900_000)
    assert not table.replicas[1].coordinator.sign_guard.disabled_reason
    assert max(stored_votes(table, 1)) > max(before)
    assert conflicting_views(before, stored_votes(table, 1)) == []
    assert_no_offences(table)


@pytest.mark.slow
def test_restored_node_stops_voting_when_another_device_votes_with_its_key() -> None:
    table = CrapsCluster(4, seed=13)
    table.play(1, limit_ms=300_000)
    backup = copy.deepcopy(table.network.hosts[2].disk)
    table.play(3, limit_ms=300_000)
    table.settle()
    restart_with_disk(table, 2, backup)
    table.network.run(table.network.now_ms + 1_000)
    vote_from_other_device(table, 2)
    coordinator = table.replicas[2].coordinator
    assert "another device uses the key" in coordinator.sign_guard.disabled_reason
    assert explain(table.replicas[2].status()).cause is Cause.VOTING_DISABLED


@pytest.mark.slow
def test_node_restarted_with_intact_store_has_no_restriction_on_voting(table: CrapsCluster) -> None:
    for index in range(4):
        table.network.crash(index)
        table.network.run(table.network.now_ms + 700)
        table.network.boot(index)
    table.play(4, limit_ms=900_000)
    table.settle()
    for replica in table.replicas:
        assert replica.coordinator.sign_guard.floor == 0
        assert not replica.coordinator.sign_guard.disabled_reason
    assert any(isinstance(r, BlockLogged) for r in table.network.hosts[0].disk.records)


def table_with_passive_validator() -> CrapsCluster:
    """Return a five-player table at which player 2 only votes, so its key never rotates."""
    table = CrapsCluster(5, seed=1)
    for operation in (CreateSession(1), Sit(0)):
        table.submit_and_wait(0, operation)
    place_bets(table, 3)
    return table


def place_bets(table: CrapsCluster, count: int) -> None:
    for _ in range(count):
        table.submit_and_wait(0, PlaceBet(0, CrapsBet.PASS, 0, 10))
    table.network.run(table.network.now_ms + 500)


def records_before_seal(disk: Disk) -> int:
    """Return the number of records that a disk held before the first seal was finalized."""
    [seal] = [record for record in disk.records if isinstance(record, SealLogged)]
    return next(
        index
        for index, record in enumerate(disk.records)
        if isinstance(record, FinalLogged) and record.hash == seal.hash
    )


def vote_from_other_device(table: CrapsCluster, index: int) -> None:
    """Send a host a nullify vote for a future view, signed with the host's own key.

    This simulates a second device that uses the same key.
    """
    replica = table.replicas[index]
    key = replica.coordinator._signer
    assert key is not None
    epoch, view = replica.final.membership.epoch, replica.coordinator.view + 2
    payload = vote_payload(VoteKind.NULLIFY, epoch, view, NO_DIGEST)
    vote = frame(FrameType.VOTE, sign_envelope(key, Domain.VOTE, table.chain_id, payload))
    sender = PeerId(0)
    now = table.network.clock(index)
    table.network.perform(index, replica.receive([(sender, vote)], now))


def votes_in_epoch(table: CrapsCluster, epoch: int) -> int:
    """Return the number of votes for `epoch` on the disk of host 2."""
    records = table.network.hosts[2].disk.records
    return sum(isinstance(record, VoteLogged) and record.epoch == epoch for record in records)


@pytest.mark.slow
def test_node_restored_to_previous_epoch_checks_with_peers_before_voting_in_next() -> None:
    table = table_with_passive_validator()
    disk = table.network.hosts[2].disk
    table.change_vote(4, 0)
    place_bets(table, 12)
    assert votes_in_epoch(table, 1)
    # The backup was made just before epoch 0 ended, so it has every vote of that epoch.
    for offline_host in (1, 3, 4):
        table.network.crash(offline_host)
    restart_with_disk(table, 2, disk.copy(records_before_seal(disk)))
    table.network.run(table.network.now_ms + 5_000)
    assert table.replicas[2].final.membership.epoch == 1
    # One responding peer is not enough.
    assert table.replicas[2].coordinator.sign_guard.is_waiting_for_peers
    for offline_host in (1, 3, 4):
        table.network.boot(offline_host)
    place_bets(table, 12)
    assert table.replicas[2].final.membership.epoch == 1
    assert table.replicas[2].is_validator
    assert table.replicas[2].coordinator.sign_guard.floor
    assert votes_in_epoch(table, 1) == 0
    assert not table.replicas[0].final.membership.members[2].offence


@pytest.mark.slow
def test_voting_stays_disabled_in_next_epoch_if_key_is_unchanged() -> None:
    table = table_with_passive_validator()
    place_bets(table, 12)
    vote_from_other_device(table, 2)
    assert table.replicas[2].coordinator.sign_guard.disabled_reason
    table.change_vote(4, 0)
    place_bets(table, 12)
    assert table.replicas[2].is_validator
    assert table.replicas[2].coordinator.sign_guard.disabled_reason
    assert votes_in_epoch(table, 1) == 0


@pytest.mark.slow
def test_node_restored_without_epoch_keys_becomes_follower_and_does_not_vote() -> None:
    table = CrapsCluster(5, seed=3)
    table.play(1, limit_ms=300_000)
    backup = copy.deepcopy(table.network.hosts[2].disk)
    records = [record for record in backup.records if not isinstance(record, EpochKeysLogged)]
    backup._replace_records(records)
    table.change_vote(4, 0)
    table.play(3, limit_ms=300_000)
    restart_with_disk(table, 2, backup)
    table.play(5, limit_ms=300_000)
    assert table.replicas[2].final.membership.epoch == 1
    assert not table.replicas[2].is_validator
    assert votes_in_epoch(table, 1) == 0


@pytest.mark.slow
@pytest.mark.parametrize("is_starting", [False, True])
def test_two_devices_with_one_key_never_equivocate_without_one_disabling_voting(
    seed: int, is_starting: bool
) -> None:
    """Both devices receive every message. The cluster must make progress and never fork.

    The invariant checker covers the honest nodes. The coordinator asserts that the votes of one
    device never conflict. Votes of different devices may conflict until one device receives a vote
    that it did not cast. In the first two views after its start, a device cannot tell such a vote
    from one that it has lost, so it only abstains for a while.
    """
    twin_index = seed % 4
    pairs: list[TwinPair] = []

    def make_twins(context: AdversaryContext) -> TwinPair:
        schedule = PartitionSchedule((), range(4))
        schedule.healed = True
        pairs.append(TwinPair(context, schedule))
        return pairs[-1]

    table = CounterCluster(4, seed, adversaries={twin_index: make_twins})
    network = table.network
    guards = [node.coordinator.sign_guard for node in pairs[0].nodes]
    for step in range(0 if is_starting else 3):  # With the same inputs, the devices vote alike.
        table.increment(b"first %d" % step)
        table.settle()
    for step in range(40):
        table.increment(bytes((step,)))
        network.perform(
            twin_index, pairs[0].increment(bytes((step, 1)), step % 2, network.clock(twin_index))
        )
        network.run(network.now_ms + 200)
    table.settle()
    assert all(total >= 40 for total in table.totals())
    proofs = [proof for index in table.honest for proof in table.nodes[index].coordinator.evidence]
    if proofs and not any(guard.disabled_reason for guard in guards):
        votes = [parse_envelope(decode_as(proof, Evidence).first).payload for proof in proofs]
        last_view = max(parse_vote(vote).view for vote in votes)
        assert is_starting, "the devices equivocated, but neither stopped voting"
        assert last_view <= 2
        assert all((guard.floor or 0) > last_view + ABSTAIN_VIEWS for guard in guards)


@pytest.mark.slow
def test_disk_rollback_at_any_step_causes_no_conviction() -> None:
    """The watermark looks valid, so the node recovers its votes from its peers.

    If the node repeats a dealing, that dealing is identical to the lost one.
    """
    runs_with_dealing = 0
    for effects in range(3, 84, 16):
        table = CrapsCluster(4, seed=1, links=Links(stream=True))
        host = table.network.hosts[1]
        host.crash_after = effects
        while host.node is not None:
            table.play_turn(5)
        before = host.disk.records
        backup = host.disk.copy(max(len(before) - 15, 0))
        runs_with_dealing += any(
            isinstance(record, SharesLogged) and record.dealer == 1 for record in before
        )
        restart_with_disk(table, 1, backup, downtime_ms=0)
        table.play(2, limit_ms=300_000)
        table.settle()
        assert_no_offences(table)
    assert runs_with_dealing > 2


@pytest.mark.slow
def test_voting_stays_disabled_with_next_keys_that_the_other_device_may_also_have() -> None:
    table = CrapsCluster(5, seed=13)
    for _ in range(2):  # The first action creates the next keys, and the second registers them.
        table.submit_and_wait(2, SetVote(1))
    old_key = table.replicas[2].final.membership.members[2].consensus_key
    table.network.run(table.network.now_ms + 1_000)
    restart_with_disk(table, 2, copy.deepcopy(table.network.hosts[2].disk))
    table.network.run(table.network.now_ms + 1_000)
    vote_from_other_device(table, 2)
    assert table.replicas[2].coordinator.sign_guard.disabled_reason
    for _ in range(5):
        table.submit_and_wait(0, SetVote(1))
    table.change_vote(4, 0)
    for _ in range(5):
        table.submit_and_wait(0, SetVote(1))
    assert table.replicas[2].final.membership.members[2].consensus_key != old_key
    assert table.replicas[2].is_validator
    assert votes_in_epoch(table, 1) == 0
