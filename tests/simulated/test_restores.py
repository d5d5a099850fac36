"""After a validator is restored, play resumes or the nodes report the stall (PROTOCOL 9.2)."""

from collections.abc import Sequence

import pytest

from consensus.crypto.signing import parse_envelope
from consensus.protocol.messages import FrameType, Status, VoteKind, frame, parse_frame, parse_vote
from netsim.model.distributions import DurationDistribution
from netsim.model.host import Disk
from netsim.model.network_model import Links
from netsim.tiers.core.restores import RestoreLosses
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.replica.membership import RenewEpoch, SetVote
from node.views.diagnosis import Cause, explain
from tests.harness.craps_cluster import CrapsCluster

pytestmark = pytest.mark.slow

LAN = Links(latency=DurationDistribution("uniform(1ms,4ms)"), stream=True)
BET = PlaceBet(0, CrapsBet.FIELD, 0, 5)
RECOVERY_MS_MAX = 15_000


def wait(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)


def idle_table(n: int) -> CrapsCluster:
    table = CrapsCluster(n, seed=1, links=LAN)
    table.play(1, limit_ms=60_000)
    wait(table, 1_000)
    return table


def backup_of(table: CrapsCluster, index: int) -> Disk:
    disk = table.network.hosts[index].disk
    backup = disk.copy(len(disk.records))
    backup.is_copy = True
    return backup


def restore(table: CrapsCluster, index: int, backup: Disk) -> None:
    """Start a host that is down from a backup."""
    table.network.hosts[index].disk = backup
    table.invariants.replace_disk(index, backup.records)
    table.network.boot(index)


def assert_everyone_can_bet(table: CrapsCluster, hosts: range) -> None:
    before = table.replicas[0].final.game.seqs()
    for host in hosts:
        table.submit(host, BET)
    wait(table, RECOVERY_MS_MAX)
    after = table.replicas[0].final.game.seqs()
    assert all(after[host] > before[host] and not table.replicas[host].pending for host in hosts)


@pytest.mark.parametrize("has_pending_bet", [False, True])
@pytest.mark.parametrize("n", [2, 3, 4])
def test_everyone_can_bet_within_seconds_of_a_restore(n: int, has_pending_bet: bool) -> None:
    table = idle_table(n)
    backup = backup_of(table, 1)
    table.play(2, limit_ms=60_000)
    wait(table, 1_000)
    table.network.crash(1)
    if has_pending_bet:
        table.submit(0, BET)
    wait(table, 100_000)
    restore(table, 1, backup)
    assert_everyone_can_bet(table, range(n))


@pytest.mark.parametrize("n", [2, 3])
def test_small_table_recovers_from_a_lost_store_with_an_intact_watermark(n: int) -> None:
    table = idle_table(n)
    table.network.crash(1)
    empty = Disk()
    empty.watermark = table.network.hosts[1].disk.watermark
    restore(table, 1, empty)
    wait(table, 500)  # It cannot bet before it has fetched its seat.
    assert_everyone_can_bet(table, range(n))


@pytest.mark.parametrize("n", [2, 3, 4])
def test_closed_roll_settles_after_a_restore_that_lost_its_shares(n: int) -> None:
    table = CrapsCluster(n, seed=1, links=LAN)
    wait(table, 1_000)
    backup = backup_of(table, 1)
    table.play(1, limit_ms=60_000)
    reveals = (FrameType.REVEAL, FrameType.REVEAL_PATHS)
    table.network.should_drop = lambda _sender, _receiver, data: data[0] in reveals
    while not table.replicas[0].final.closed:
        table.play_turn(400)
    wait(table, 1_000)
    settled = len(table.rolls)
    table.network.crash(1)
    table.network.should_drop = lambda _sender, _receiver, _data: False
    restore(table, 1, backup)
    wait(table, RECOVERY_MS_MAX)
    assert len(table.rolls) == settled + 1
    assert not any(replica.final.closed for replica in table.replicas)
    table.play(settled + 2, limit_ms=60_000)


def test_restored_validator_and_a_silent_one_do_not_stop_an_idle_table_of_five() -> None:
    table = idle_table(5)
    table.network.should_drop = lambda sender, _receiver, _data: sender == 4
    table.network.crash(1)
    restore(table, 1, backup_of(table, 1))
    wait(table, 100)
    assert_everyone_can_bet(table, range(4))


def test_cheater_that_falls_silent_after_the_recovery_check_does_not_stop_a_table_of_four() -> None:
    table = idle_table(4)
    table.network.should_drop = lambda sender, _receiver, data: (
        sender == 3 and data[0] != FrameType.STATUS
    )
    table.network.crash(1)
    restore(table, 1, backup_of(table, 1))
    wait(table, 100)
    assert_everyone_can_bet(table, range(3))


def test_restored_validator_checks_again_in_an_epoch_that_only_it_had_entered() -> None:
    """Only host 2 received the votes that finalized the seal, and it then voted in epoch 1."""
    table = CrapsCluster(5, seed=1, links=LAN)
    for operation in (CreateSession(1), Sit(0)):
        table.submit_and_wait(0, operation)
    wait(table, 1_000)
    backup, replicas = backup_of(table, 2), table.replicas

    def hides_finality(_sender: int, receiver: int, data: bytes) -> bool:
        if data[0] == FrameType.VOTE and receiver != 2:
            return parse_vote(parse_envelope(data[1:]).payload).kind == VoteKind.FINALIZE
        return data[0] == FrameType.CERTIFICATE

    table.network.should_drop = hides_finality
    table.submit(4, SetVote(0))
    while not replicas[2].final.membership.epoch:
        wait(table, 1)
    # Without drafts and proposals, no later block can finalize the seal.
    blocks = (FrameType.DRAFT, FrameType.PROPOSAL)
    table.network.should_drop = lambda a, b, data: (
        data[0] in blocks or (a == 2 and data[0] != FrameType.STATUS) or hides_finality(a, b, data)
    )
    table.submit(2, Sit(0))
    wait(table, 1_000)
    assert replicas[2].coordinator._views.has_own_votes()
    table.network.crash(2)
    table.network.should_drop = lambda a, b, data: (
        data[0] in blocks or (data[0] == FrameType.VOTE and hides_finality(a, 0, data))
    )
    restore(table, 2, backup)
    wait(table, 1_000)
    assert replicas[2].final.membership.epoch == 0
    assert replicas[2].coordinator.sign_guard.floor
    table.network.should_drop = None
    while not replicas[2].final.membership.epoch:
        wait(table, 1)
    assert not replicas[2].coordinator.sign_guard.may_vote(1)
    table.network.crash(2)
    table.network.boot(2)
    wait(table, 1_000)
    assert replicas[2].coordinator.sign_guard.floor, "a restart must not skip the check"


def test_two_restored_validators_of_four_stop_the_table_and_every_node_says_why() -> None:
    table = idle_table(4)
    for host in (2, 3):
        table.network.crash(host)
    for host in (2, 3):
        restore(table, host, backup_of(table, host))
    wait(table, 1_000)
    table.submit(0, BET)
    wait(table, 20_000)
    intact, restored = (explain(table.replicas[host].status()) for host in (0, 2))
    assert intact.stall is restored.stall is Cause.VOTES
    assert set(intact.slots) == {2, 3}
    assert intact.player.endswith(" report a restored or copied data directory")
    assert restored.player.endswith("checked with 3 other voting nodes whose data is intact")


def test_restored_validator_that_waits_for_a_peer_is_no_stall_while_nobody_needs_it() -> None:
    table = idle_table(4)
    table.network.crash(1)
    table.network.should_drop = lambda sender, receiver, _data: (sender, receiver) == (3, 1)
    restore(table, 1, backup_of(table, 1))
    wait(table, 5_000)
    diagnosis = explain(table.replicas[1].status())
    assert (diagnosis.cause, diagnosis.stall) == (Cause.NO_SIGNING_FLOOR, None)


def test_view_that_a_restored_validator_may_have_finalized_waits_for_the_absent_one() -> None:
    table = idle_table(5)
    while table.replicas[0].final.membership.validator_slots[
        table.validators.leader(table.replicas[0].coordinator.view)
    ] in (1, 4):
        table.submit_and_wait(0, SetVote(1))
    for host in (1, 4):
        table.network.crash(host)
    table.submit(0, BET)
    wait(table, 1_000)
    restore(table, 1, backup_of(table, 1))
    wait(table, 20_000)
    diagnosis = explain(table.replicas[1].status())
    assert diagnosis.stall is Cause.VOTES
    assert diagnosis.player.endswith("cannot vote safely in this round")
    table.network.boot(4)
    assert_everyone_can_bet(table, range(5))


# What the simulator's liveness rules excuse.


def restore_together(table: CrapsCluster, backups: dict[int, Disk]) -> None:
    for host in backups:
        table.network.crash(host)
    for host, backup in backups.items():
        restore(table, host, backup)


@pytest.mark.parametrize(
    ("n", "restored", "group", "voters"),
    [
        (4, [1], [0, 1, 2, 3], [0, 1, 2, 3]),
        (4, [1], [0, 1, 2], [0, 2]),
        (4, [1, 2], [0, 1, 2, 3], [0, 3]),
        (5, [1, 2], [0, 1, 2, 3, 4], [0, 1, 2, 3, 4]),
        (3, [1], [0, 1, 2], [0, 1, 2]),
        (3, [1], [0, 1], [0]),
        (3, [1, 2], [0, 1, 2], [0]),
    ],
)
def test_restored_validator_is_excused_from_voting_only_without_enough_intact_peers(
    n: int, restored: list[int], group: list[int], voters: list[int]
) -> None:
    table = idle_table(n)
    restore_together(table, {host: backup_of(table, host) for host in restored})
    assert RestoreLosses(table, restored, group).voters == voters
    assert RestoreLosses(table, [], group).voters == group, "only a restore is an excuse"


@pytest.mark.parametrize(
    ("n", "has_shares", "group", "is_lost"),
    [
        (4, False, [0, 1, 2], True),
        (4, False, [0, 1, 2, 3], False),
        (4, True, [0, 1, 2], False),
        (3, False, [0, 1, 2], False),
    ],
)
def test_roll_is_excused_only_if_it_needs_a_lost_share_whose_dealer_is_away(
    n: int, has_shares: bool, group: list[int], is_lost: bool
) -> None:
    table = CrapsCluster(n, seed=1, links=LAN)
    wait(table, 1_000)
    backup = backup_of(table, 1)
    table.play(1, limit_ms=60_000)
    assert not RestoreLosses(table, [1], group).is_roll_lost
    reveals = (FrameType.REVEAL, FrameType.REVEAL_PATHS)
    table.network.should_drop = lambda _sender, _receiver, data: data[0] in reveals
    while not table.replicas[0].final.closed:
        table.play_turn(400)
    wait(table, 1_000)
    for away in range(len(group), n):
        table.network.crash(away)
    restore_together(table, {1: backup_of(table, 1) if has_shares else backup})
    assert RestoreLosses(table, [1], group).is_roll_lost is is_lost
    assert not RestoreLosses(table, [], group).is_roll_lost, "only a restore is an excuse"
    table.network.should_drop = None
    wait(table, RECOVERY_MS_MAX)
    assert bool(table.replicas[0].status().rolls) is is_lost


def test_false_report_about_an_old_epoch_of_two_does_not_take_the_vote_at_a_table_of_four() -> None:
    table = CrapsCluster(2, seed=1, links=LAN, newcomers=2)
    table.play(1, limit_ms=60_000)
    wait(table, 1_000)
    backup = backup_of(table, 1)
    table.play(2, limit_ms=60_000)
    for host in (2, 3):
        table.join(host)
        table.submit_and_wait(host, SetVote(1))
        for _ in range(15):
            table.play_turn(2_000)
    assert table.validator_slots == [0, 1, 2, 3]

    def report_view_zero(host: int, batch: Sequence[tuple[int, bytes]]) -> None:
        for sender, data in batch:
            _, request = parse_frame(data)
            if (sender, host) == (1, 0) and isinstance(request, Status) and request.epoch == 0:
                lie = Status(0, 0, 0, 0, 0, request.final_hash, request.wall_ms, request.wall_ms, 0)
                table.network.transmit(0, 1, frame(FrameType.STATUS, lie), may_drop=False)

    table.network.crash(1)
    table.network.on_receive = report_view_zero
    restore(table, 1, backup)
    for _ in range(40):
        table.play_turn(2_000)
    coordinator = table.replicas[1].coordinator
    assert coordinator.sign_guard.may_vote(coordinator.view)


@pytest.mark.parametrize("n", [2, 3])
def test_restored_validator_replaces_the_next_keys_that_it_has_lost(n: int) -> None:
    """Its player only watches. An epoch with the lost keys would stop the table."""
    table = CrapsCluster(n, seed=1, links=LAN)
    wait(table, 1_000)
    backup = backup_of(table, 1)
    for _ in range(2):
        table.submit_and_wait(1, SetVote(1))
    lost_key = table.replicas[1].final.membership.members[1].next_keys.consensus_key
    table.network.crash(1)
    restore(table, 1, backup)
    table.submit(0, SetVote(1))
    wait(table, RECOVERY_MS_MAX)
    assert table.replicas[0].final.membership.members[1].next_keys.consensus_key != lost_key
    table.submit(0, RenewEpoch(0))
    table.run_until(lambda: table.replicas[1].final.membership.epoch == 1)
    assert table.replicas[1].is_validator
