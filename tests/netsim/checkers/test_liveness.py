"""Each liveness rule fails when a run breaks it, and excuses only what the protocol does."""

from collections.abc import Iterator, Mapping, Sequence

import pytest
from msgspec.structs import replace

from consensus.protocol.messages import FrameType
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.liveness import (
    GRACE_MS,
    GRACE_ROTATIONS,
    InclusionChecker,
    VoteChecker,
    check_stall_is_reported,
)
from netsim.runner.patcher import Patcher
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.core.run import CoreTierRun
from node.game.operations import PlaceBet, Sit
from node.replica.membership import Membership
from node.replica.mempool import ActionBody
from node.replica.peer_budget import PeerBudget
from node.views import diagnosis
from tests.harness.craps_cluster import CrapsCluster
from tests.planted.bugs import load_bug_scenario

pytestmark = pytest.mark.simulation

LAN = 'name = "x"\nduration = "{}"\n[workload]\nthink = "2s"\n[link]\nlatency = "2ms"\n'


@pytest.fixture
def patcher() -> Iterator[Patcher]:
    patcher = Patcher()
    yield patcher
    patcher.undo()


def membership_of(n: int, validators: Sequence[int], resigned: Sequence[int] = ()) -> Membership:
    members = CrapsCluster(n, 0).replicas[0].final.membership.members
    members = tuple(
        replace(member, wants_vote=int(slot not in resigned)) for slot, member in enumerate(members)
    )
    return Membership.genesis(members, validators)


def watch(n: int, byzantine: Sequence[int], links: Mapping[int, Sequence[int]]) -> VoteChecker:
    """Return a checker that has seen `n` validators with these links at time and height 0."""
    checker = VoteChecker(byzantine)
    checker.on_state(membership_of(n, range(n)), 0, 0)
    checker.on_links(links, 0, 0)
    return checker


def linked(*hosts: int) -> dict[int, Sequence[int]]:
    return dict.fromkeys(hosts, hosts)


@pytest.mark.parametrize(
    ("n", "byzantine", "online"),
    [
        (4, [3], [0, 1, 2]),
        (2, [1], [0]),
        (3, [2], [0, 1]),
        (7, [5, 6], [0, 1, 2]),
        (3, [1, 2], [0]),
        (4, [2, 3], [0, 1]),
    ],
)
def test_connected_honest_validator_that_is_dropped_violates_the_vote_rule(
    n: int, byzantine: list[int], online: list[int]
) -> None:
    checker = watch(n, byzantine, linked(*online))
    with pytest.raises(InvariantViolationError, match="vote: the connected honest host 0 lost"):
        checker.on_state(membership_of(n, range(1, n)), 1, 1)


def test_validator_that_gave_up_its_vote_or_cheats_may_be_dropped() -> None:
    watch(5, [4], linked(0, 1, 2, 3)).on_state(membership_of(5, [1, 2, 3], resigned=[0]), 1, 1)


def test_set_in_which_the_cheaters_are_a_quorum_protects_nobody() -> None:
    watch(4, [1, 2, 3], linked(0)).on_state(membership_of(4, range(1, 4)), 1, 1)


BET = PlaceBet(0, 16, 0, 5)


def bet_at_one_second(player: int, links: Mapping[int, Sequence[int]]) -> InclusionChecker:
    """Return a checker that has seen host 0 start, and then take a bet of `player`."""
    checker = InclusionChecker()
    checker.on_restart(0, 0)
    checker.on_links(dict(enumerate(CrapsCluster(2, 0).replicas)), links, 0)
    checker.on_submitted(player, 0, [BET], 1_000)
    return checker


@pytest.mark.parametrize("player", [pytest.param(0, id="own"), pytest.param(2, id="guest")])
def test_betting_may_close_without_a_bet_only_for_two_seconds(player: int) -> None:
    checker = bet_at_one_second(player, linked(0, 1))
    checker.on_close(0, 2_999, [0, 1])
    checker.on_action(1, ActionBody(2, (BET,)))
    with pytest.raises(InvariantViolationError, match=f"^inclusion: .* player {player} had made"):
        checker.on_close(0, 3_000, [0, 1])
    assert [checker.stalled_hosts(ms) for ms in (60_999, 61_000)] == [[], [0]]
    checker.on_action(player, ActionBody(2, (BET,)))
    checker.on_close(0, 3_000, [0, 1])


@pytest.mark.parametrize(("removed", "hosts"), [(2, []), (3, [0])])
def test_only_the_bets_of_a_removed_guest_need_not_count(removed: int, hosts: list[int]) -> None:
    checker = bet_at_one_second(2, linked(0, 1))
    checker.on_removed_guests([removed])
    checker.on_submitted(removed, 0, [BET], 2_000)  # The host has not heard of the removal yet.
    assert checker.stalled_hosts(10**6) == hosts


def test_bet_at_a_host_that_is_cut_off_need_not_count() -> None:
    assert not bet_at_one_second(0, linked(0) | linked(1)).stalled_hosts(10**6)


@pytest.mark.parametrize(("seq", "hosts"), [(1, []), (2, [0])])
def test_only_the_first_action_after_a_start_excuses_the_bets_behind_it(
    seq: int, hosts: list[int]
) -> None:
    checker = bet_at_one_second(0, linked(0, 1))
    checker.on_action(0, ActionBody(seq, (Sit(0),)))
    assert checker.stalled_hosts(10**6) == hosts


def test_validator_that_was_away_may_be_dropped_until_both_the_time_and_the_blocks_pass() -> None:
    without, blocks = membership_of(5, range(1, 5)), GRACE_ROTATIONS * 5
    links = linked(0) | linked(1, 2, 3, 4)
    watch(5, [], links).on_state(without, GRACE_MS - 1, blocks)
    watch(5, [], links).on_state(without, GRACE_MS, blocks - 1)
    with pytest.raises(InvariantViolationError, match=r"^vote: "):
        watch(5, [], links).on_state(without, GRACE_MS, blocks)


def test_node_that_reports_no_stall_violates_the_stall_rule() -> None:
    table = CrapsCluster(4, seed=1)
    table.settle()
    check_stall_is_reported(0, table.replicas[0].status(lambda slot: slot < 2))
    with pytest.raises(InvariantViolationError, match="cannot go on, but host 0 reports no stall"):
        check_stall_is_reported(0, table.replicas[0].status(lambda slot: slot < 3))


def start(duration: str, text: str = "") -> CoreTierRun:
    return CoreTierRun(resolve(parse_scenario(LAN.format(duration) + text), 1), 1)


def finish(run: CoreTierRun) -> str:
    """Run to the end, and return the violation or ""."""
    run.advance(10**7)
    return run.violation.text if run.violation else ""


def test_connected_validator_that_counts_as_absent_violates_the_vote_rule(patcher: Patcher) -> None:
    patcher.patch(Membership, "is_inactive", lambda _self, slot: slot == 2)
    assert finish(start("5s")).startswith("vote: the connected honest host 2 counts as absent")


def test_node_that_stops_voting_violates_the_vote_rule() -> None:
    run = start("5s")
    run.cluster.replicas[2].coordinator.sign_guard.disabled_reason = "a peer said so"
    assert finish(run) == "vote: the honest host 2 stopped voting: a peer said so"


def test_validator_that_pays_for_the_work_of_others_violates_the_budget_rule(
    patcher: Patcher,
) -> None:
    ready_us = PeerBudget._ready_us
    patcher.patch(PeerBudget, "_ready_us", lambda self, peer: ready_us(self, peer) + 10**7)
    run = start("5s")
    run.cluster.replicas[0].budget._postpone(2, b"frame")
    assert finish(run) == "budget: host 0 has ignored the honest validator 2 for 500 ms"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lost", "wait"),
    [
        ({FrameType.PROPOSAL, FrameType.DRAFT}, "for its action"),
        ({FrameType.REVEAL, FrameType.REVEAL_PATHS}, "for roll 0"),
    ],
)
def test_lan_that_waits_for_15_seconds_violates_the_recovery_rule(
    lost: set[FrameType], wait: str
) -> None:
    run = start("60s")
    run.network.should_drop = lambda _sender, _receiver, data: data[0] in lost
    violation = finish(run)
    assert violation.startswith("recovery: ")
    assert f"has waited 15250 ms {wait}" in violation


@pytest.mark.slow
def test_spectator_that_stays_behind_for_15_seconds_violates_the_recovery_rule() -> None:
    text = LAN.format("60s").replace("[link]", 'players = ["spectator", "random"]\n[link]')
    run = CoreTierRun(resolve(parse_scenario(text), 1), 1)
    run.network.should_drop = lambda _sender, receiver, _data: receiver == 0
    assert finish(run).startswith("recovery: host 0 has waited 15250 ms for block 1,")


@pytest.mark.slow
def test_recovery_bound_starts_when_a_quorum_is_linked_again() -> None:
    run = start("45s", '[[fault]]\nkind = "partition"\nat = "3s"\nfor = "40s"\nsplit = "half"')
    assert finish(run) == ""
    assert run.trace.counters["recoveries"] == 4


@pytest.mark.slow
def test_player_whose_actions_are_kept_out_violates_liveness_although_rolls_settle() -> None:
    run = start("5s", '[liveness]\nwithin = "25s"\n[[byzantine]]\nstrategy = "silent"\nnodes = [3]')
    run.advance(3_000)
    run.cluster.replicas[2]._mempool.add = lambda _action: None  # type: ignore[assignment,method-assign]
    run.network.should_drop = lambda sender, _, data: sender == 2 and data[0] == FrameType.ACTION
    assert finish(run).startswith("L no action of the players [2] has become final")


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "no_quorum"), [([1], 0), ([1, 2], 1)])
def test_only_simultaneous_restores_excuse_a_table_of_four(
    nodes: list[int], no_quorum: int
) -> None:
    run = start("8s", f'[[fault]]\nkind = "honest-restore"\nat = "4s"\nnodes = {nodes}')
    assert finish(run) == ""
    assert run.trace.counters.get("no_quorum", 0) == no_quorum


@pytest.mark.slow
def test_table_that_restores_have_stopped_must_say_so(patcher: Patcher) -> None:
    patcher.patch(diagnosis, "_STALLS", frozenset())
    run = start("8s", '[[fault]]\nkind = "honest-restore"\nat = "4s"\nnodes = [1, 2]')
    assert finish(run).startswith("L the table cannot go on, but host 0 reports no stall")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "has_cheater", "restored"), [(2, True, []), (2, False, [0]), (3, True, [0])]
)
def test_restore_is_skipped_only_if_a_cheater_is_the_only_other_validator(
    count: int, has_cheater: bool, restored: list[int]
) -> None:
    text = f'[nodes]\ncount = {count}\ntable_size = {count}\nfaulty = "max(f,1)"\n'
    text += '[[fault]]\nkind = "honest-restore"\nat = "4s"\nnodes = [0]\n'
    text += '[[byzantine]]\nstrategy = "false-sharer"\nnodes = [1]\n' if has_cheater else ""
    run = start("8s", text)
    run.advance(4_500)
    assert run._injector.restored == restored


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(1464, id="a restored host may only nullify a view that lasts a minute"),
        pytest.param(2823, id="the quorum needs a cheater that has used state sync"),
    ],
)
def test_table_that_keeps_a_quorum_after_a_restore_must_go_on(seed: int) -> None:
    outcome, _ = simulate(load_bug_scenario("frame-cheats"), seed)
    assert outcome.verdict == "ok"
    assert "no_quorum" not in outcome.counters
