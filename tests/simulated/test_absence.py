"""Only a quorum's report of an absence takes a validator's vote (PROTOCOL 13.2)."""

import pytest

from consensus.protocol.messages import FrameType
from node.game.operations import Ready
from node.game.receipts import DONE
from node.replica.absence import ABSENT_MS, SILENT_BLOCKS_MAX
from node.replica.membership import EPOCH_MS_MIN, ReportAbsent, SetVote
from tests.harness.craps_cluster import LAN, CrapsCluster, wait
from transport.link import IDLE_TIMEOUT_SECONDS

pytestmark = pytest.mark.slow

REPORTED_MS = IDLE_TIMEOUT_SECONDS * 1_000 + ABSENT_MS + 5_000
"""Time after a crash by which the other validators have reported it."""
PROPOSALS = (FrameType.DRAFT, FrameType.PROPOSAL)


def leader(table: CrapsCluster, views_ahead: int = 0) -> int:
    replica = table.replicas[0]
    index = replica.validators.leader(replica.coordinator.view + views_ahead)
    return replica.final.membership.validator_slots[index]


def reports(table: CrapsCluster) -> list[tuple[int, ...]]:
    return [member.reported_absent for member in table.replicas[0].final.membership.members]


def idle_table(n: int) -> CrapsCluster:
    table = CrapsCluster(n, seed=1, links=LAN)
    wait(table, 1_000)
    return table


def test_cheater_of_three_that_ignores_proposals_does_not_become_the_only_validator() -> None:
    table = CrapsCluster(1, seed=1, links=LAN, newcomers=2)
    for host in (1, 2):
        table.join(host)
        table.submit_and_wait(host, SetVote(1))
        wait(table, 1_000)
    assert table.validator_slots == [0, 1, 2]
    table.play(2, limit_ms=60_000)
    table.network.should_drop = lambda _from, to, data: to == 1 and data[0] in PROPOSALS
    for _ in range(65):
        table.play_turn(2_000)
    table.submit(2, SetVote(0))
    while table.replicas[1].final.membership.epoch == 2:
        wait(table, 1)
    table.network.should_drop = lambda _from, to, data: to == 1 and data[0] == FrameType.ACTION
    for _ in range(150):
        table.play_turn(2_000, [1])
    assert table.validator_slots == [0, 1]
    assert table.submit_and_wait(1, SetVote(0)) == DONE
    table.run_until(lambda: table.replicas[0].final.membership.has_ended)


def test_cheater_that_hides_its_actions_from_three_leaders_takes_no_vote() -> None:
    """The three see nothing to propose, so their views are nullified in every rotation."""
    table = CrapsCluster(7, seed=1, links=LAN)
    table.play(2, limit_ms=60_000)
    order = [leader(table, ahead) for ahead in range(7)]
    victims = [order[(order.index(0) + ahead) % 7] for ahead in (1, 3, 5)]
    table.network.should_drop = lambda sender, to, data: (
        sender == 0 and to in victims and data[0] == FrameType.ACTION
    )
    for _ in range(7):
        table.submit_and_wait(0, Ready(0))
        while leader(table) != 0:
            table.submit_and_wait(0, Ready(0))
        wait(table, 31_000)
    replica = table.replicas[0]
    assert (replica.final.membership.epoch, reports(table)) == (0, [()] * 7)
    assert replica.coordinator.view > replica.final.height + 10, "the attack must nullify views"


def test_two_cheaters_cannot_drop_online_validators_while_two_others_are_away() -> None:
    """In a set of four with one validator away, the two could foresee the dice."""
    away, cheaters, online = (4, 6), (0, 5), (1, 2, 3)
    table = CrapsCluster(7, seed=1, links=LAN)
    table.play(1, limit_ms=60_000)
    wait(table, 1_000)
    while leader(table) != 0:
        table.submit_and_wait(0, SetVote(1))
    ignored = (*PROPOSALS, FrameType.ACTION)
    table.network.should_drop = lambda sender, to, data: (
        sender in online and to in cheaters and data[0] in ignored
    )
    for host in away:
        table.network.crash(host)
    for _ in range(30):
        table.play_turn(6_000, cheaters)
    membership = table.replicas[0].final.membership
    assert all(slot in membership.validator_slots for slot in online)
    assert not any(map(membership.is_inactive, online))


def test_distant_validator_that_never_leads_a_block_keeps_its_vote() -> None:
    table = CrapsCluster(5, seed=1, links=LAN)
    far = [pair for host in range(4) for pair in ((host, 4), (4, host))]
    table.network.model.spike(far, 40_000, 10**12)
    for turn in range(100):
        table.play_turn(3_000, [turn % 4])
    assert (table.replicas[0].final.membership.epoch, reports(table)) == (0, [()] * 5)


def test_seven_laptops_that_are_closed_200_seconds_apart_play_on_down_to_three() -> None:
    table = CrapsCluster(7, seed=1, links=LAN)
    for host in (6, 5, 4, 3):
        table.network.crash(host)
        rolls = len(table.rolls)
        for _ in range(20):
            table.play_turn(10_000, [0, 1])
        assert len(table.rolls) > rolls, f"no roll with {host} laptops"
    assert table.validator_slots == [0, 1, 2, 3]


def test_idle_table_makes_no_block_while_every_validator_is_online() -> None:
    table = idle_table(7)
    for _ in range(SILENT_BLOCKS_MAX + 1):
        table.submit_and_wait(0, SetVote(1))
    wait(table, 1_000)
    height = table.replicas[0].final.height
    wait(table, 10 * ABSENT_MS)
    assert table.replicas[0].final.height == height


def test_idle_table_reports_an_absence_once_and_withdraws_the_reports_on_the_return() -> None:
    table = idle_table(4)
    table.network.crash(3)
    wait(table, ABSENT_MS)
    assert table.replicas[0].final.height == 0
    wait(table, REPORTED_MS - ABSENT_MS)
    assert reports(table) == [(3,), (3,), (3,), ()]
    height = table.replicas[0].final.height
    table.network.crash(1)
    table.network.boot(1)
    wait(table, 10 * ABSENT_MS)
    assert table.replicas[0].final.height == height, "a restart must not change a report"
    # The withdrawal needs no action of the returning validator.
    table.network.should_drop = lambda sender, _to, data: (
        sender == 3 and data[0] in (FrameType.ACTION, *PROPOSALS)
    )
    table.network.boot(3)
    wait(table, 2_000)
    assert reports(table) == [()] * 4


def test_validator_that_keeps_its_links_but_sends_nothing_is_dropped_and_returns() -> None:
    table = idle_table(5)
    table.network.should_drop = lambda sender, _to, _data: sender == 4
    for _ in range(SILENT_BLOCKS_MAX + 1):
        table.submit_and_wait(0, SetVote(1))
    wait(table, ABSENT_MS + 5_000)
    assert 4 in table.replicas[0].linked
    assert table.validator_slots == [0, 1, 2, 3]
    table.network.should_drop = None
    wait(table, EPOCH_MS_MIN)
    assert table.validator_slots == [0, 1, 2, 3, 4]


def test_reports_about_separate_link_failures_do_not_add_up() -> None:
    table = idle_table(5)
    assert table.submit_and_wait(0, ReportAbsent((4,))) == DONE
    for host in range(4):
        links = [(host, 4), (4, host)]
        table.network.cut_links(links)
        wait(table, REPORTED_MS)
        assert reports(table)[:4] == [(4,) if slot == host else () for slot in range(4)]
        table.network.heal_links(links)
    assert table.replicas[0].final.membership.epoch == 0


def test_time_without_a_quorum_does_not_count_toward_an_absence() -> None:
    table = idle_table(5)
    for host in (3, 4):
        table.network.crash(host)
    wait(table, 10 * ABSENT_MS)
    table.network.boot(3)
    wait(table, ABSENT_MS - 1_000)
    assert table.replicas[0].final.height == 0
    wait(table, 5_000)
    assert table.validator_slots == [0, 1, 2, 3]


def test_absence_during_a_stall_does_not_cost_the_vote_afterwards() -> None:
    table = idle_table(5)
    table.network.should_drop = lambda _from, _to, data: data[0] in PROPOSALS
    table.network.crash(4)
    wait(table, REPORTED_MS)
    assert table.replicas[0].final.height == 0
    table.network.boot(4)
    table.network.should_drop = None
    table.settle()
    assert (table.replicas[0].final.membership.epoch, reports(table)) == (0, [()] * 5)


def replace_link(table: CrapsCluster, a: int, b: int) -> None:
    table.network.link_up(a, b)
    table.network.link_up(b, a)


def test_quiet_validator_is_not_reported_although_a_cheater_keeps_reconnecting() -> None:
    """Validator 4 casts no vote in many blocks, and has no reason to send anything afterwards."""
    table = idle_table(5)
    table.network.should_drop = lambda sender, _to, _data: sender == 4
    for _ in range(SILENT_BLOCKS_MAX + 2):
        table.submit_and_wait(3, SetVote(1))
    wait(table, 5_000)
    table.network.should_drop = None
    height = table.replicas[0].final.height
    for second in range(2 * ABSENT_MS // 1_000):
        if second % 30 == 0:
            for host in (0, 1, 2, 4):
                replace_link(table, 3, host)
        wait(table, 1_000)
    assert table.replicas[0].final.height == height, "a report would have caused a block"


def test_new_validator_that_enters_the_epoch_first_needs_no_answer_from_a_cheater() -> None:
    table = CrapsCluster(4, seed=1, links=LAN, newcomers=1)
    wait(table, 1_000)
    table.join(4)
    wait(table, 1_000)
    table.network.model.spike([(0, 2), (1, 2), (2, 0), (2, 1)], 10_000, 10**12)

    def is_withheld(sender: int, to: int, data: bytes) -> bool:
        return sender == 3 and (to == 2 or (to == 4 and data[0] == FrameType.STATUS))

    table.network.should_drop = is_withheld
    table.submit(4, SetVote(1))
    table.run_until(lambda: all(replica.final.membership.epoch for replica in table.replicas))
    wait(table, 1_000)
    assert table.replicas[4].coordinator.sign_guard.journal_is_complete


def test_return_of_a_validator_whose_drop_waits_for_a_roll_causes_no_stream_of_blocks() -> None:
    table = idle_table(5)
    table.network.should_drop = lambda _from, _to, data: data[0] == FrameType.REVEAL
    while not table.replicas[0].final.closed:
        table.play_turn(500)
    table.network.crash(4)
    wait(table, REPORTED_MS)
    assert table.replicas[0].final.membership.is_inactive(4)
    table.network.boot(4)
    height = table.replicas[0].final.height
    wait(table, 1_000)
    assert table.replicas[0].final.height < height + 10
    table.network.should_drop = lambda _from, _to, _data: False
    table.run_until(lambda: table.replicas[0].final.membership.epoch == 2)
    assert table.validator_slots == [0, 1, 2, 3, 4]
