"""Byzantine coalitions within and above the fault limit, and single faulty members."""

import pytest

from consensus.simplex.views import Views
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Scenario
from netsim.scenario.sources import load_scenario
from netsim.tiers.core.run import CoreTierRun
from node.game.receipts import ReceiptCode
from tests.planted.bugs import load_bug_scenario


def test_coalition_above_fault_limit_forks_chain_and_evidence_identifies_all(seed: int) -> None:
    outcome, _ = simulate(load_scenario("coalition-over-limit"), seed)
    assert outcome.verdict == "ok"
    assert outcome.counters["forks"] == 1
    assert outcome.counters["offenders_identified"] == 3


def test_fork_without_evidence_is_reported_as_attribution_violation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Views, "_record_equivocation", lambda *_args: None)
    outcome, _ = simulate(load_scenario("coalition-over-limit"), 1)
    [violation] = outcome.violations
    assert violation.rule == "attribution"
    assert "3 Byzantine nodes forked the table, but evidence identifies []" in violation.text


def test_fork_by_coalition_within_fault_limit_is_reported_as_safety_violation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    import consensus.protocol.validators
    import netsim.checkers.invariants

    monkeypatch.setattr(consensus.protocol.validators, "quorum", lambda n: n // 2 + 1)
    monkeypatch.setattr(netsim.checkers.invariants, "quorum_of", lambda n: n // 2 + 1)
    outcome, _ = simulate(load_scenario("coalition"), 1)
    assert outcome.violations[0].rule in {"G1", "G2", "G4"}


@pytest.mark.slow
def test_twin_replicas_with_one_key_equivocate_without_violating_invariants() -> None:
    """Twins equivocate rarely, and only in votes: the same key yields the same dealings."""
    for seed in range(12):
        outcome, _ = simulate(load_scenario("twins"), seed)
        outcome.assert_ok()
        if outcome.counters.get("equivocations"):
            return
    pytest.fail("the twins never equivocated")


def executed_actions(offender: int, scenario: Scenario) -> list[tuple[int, list[int]]]:
    """Run a scenario and return (sequence number, receipt codes) for a member's actions."""
    table = CoreTierRun(scenario, 1)
    while not table.is_done:
        table.advance(table.network.now_ms + 1_000)
    assert table.violation is None
    return [
        (seq, [receipt.code for receipt in receipts])
        for result in table.cluster.results
        for player, seq, receipts in result.actions
        if player == offender
    ]


@pytest.mark.slow
def test_bet_larger_than_stack_is_refused_with_receipt() -> None:
    scenario = resolve(load_bug_scenario("overspender"), 1)
    [offender] = scenario.byzantine[0].nodes
    codes = [
        code for _, action_codes in executed_actions(offender, scenario) for code in action_codes
    ]
    assert codes.count(ReceiptCode.NOT_ENOUGH_CHIPS) > 10
    assert codes.count(ReceiptCode.DONE) > 2


@pytest.mark.slow
@pytest.mark.parametrize("torn", [False, True])
def test_disk_that_ignores_fsync_blocks_only_its_own_restart_and_only_after_a_torn_write(
    torn: bool,
) -> None:
    text = (
        'name = "torn"\nduration = "10s"\n[nodes]\ncount = 4\n[[fault]]\nkind = "lying-disk"\n'
        f'at = "3s"\nfor = "2s"\nnodes = [2]\ntorn = {str(torn).lower()}\n'
    )
    outcome, run = simulate(parse_scenario(text), 1, trace_limit=100_000)
    assert outcome.violations == ()
    assert outcome.counters["records_lost"] > 0
    failed_hosts = [event.host for event in run.traces[0] if event.kind == "refuses"]
    assert bool(failed_hosts) == torn
    assert set(failed_hosts) <= {2}


@pytest.mark.slow
def test_double_bettor_gets_exactly_one_action_executed_per_sequence_number() -> None:
    text = (
        'name = "x"\nduration = "15s"\n[nodes]\ncount = 4\n'
        '[[byzantine]]\nstrategy = "double-bettor"\n'
    )
    scenario = resolve(parse_scenario(text), 1)
    [offender] = scenario.byzantine[0].nodes
    actions = executed_actions(offender, scenario)
    assert len(actions) > 5
    assert [seq for seq, _ in actions] == list(range(1, len(actions) + 1))
    assert sum(ReceiptCode.NOT_ENOUGH_CHIPS in codes for _, codes in actions) < len(actions), (
        "some bets should be accepted"
    )
