"""The simulator finds planted bugs and raises no false alarms without them.

These tests cover the bugs that are found quickly. `make planted-bugs` covers all of them.
"""

from inspect import Parameter, signature
from types import FunctionType
from typing import Any, override

import pytest
from click.testing import CliRunner

from netsim.checkers.rules import RULES
from netsim.runner.patcher import Patcher
from netsim.runner.simulate import simulate
from node.game.craps.bets import CrapsBet
from node.game.craps.rules import CrapsRules, load_rules
from node.game.rules import BetKey
from tests.fork_server import run_module
from tests.planted.__main__ import check_bugs
from tests.planted.bugs import (
    BUGS,
    Finding,
    find_false_alarm,
    load_bug_scenario,
    planted,
    search_for_bug,
)
from tests.planted.declaration import Bug
from tests.planted.group_bugs import GROUP_SCENARIO
from tests.planted.lifecycle_bugs import LIFECYCLE_SCENARIOS
from tests.stress.stopping import STRATEGIES

QUICK_BUGS = (
    "small-quorum", "votes-not-restored", "vote-sent-early", "finalize-nullified",
    "no-catch-up-help", "no-retransmission", "state-root-unchecked", "early-reveal",
    "too-few-dealers", "secret-reused", "loaded-dice", "overpaid-win", "free-chip", "shared-seat",
    "sequence-reused", "final-not-restored", "bet-on-credit", "no-peer-budget",
    "unsigned-votes-stored", "unbounded-views", "unbounded-batches", "unbounded-reveals",
    "honest-signature-rejected", "double-vote-ignored", "false-dealing-ignored", "wrong-offender",
    "signature-unchecked", "impure-execution", "no-spam-delay", "private-address",
    "final-not-stored", "certificate-not-stored", "action-not-stored",
    "draft-leaks-vote", "budget-per-member", "rebuy-miscounted", "sole-validator",
    "wrong-sicbo-payout", "field-rule-ignored", "log-not-synced",
    "runtime-sends-first", "known-roll-rethrown", "notarized-block-dropped", "state-unchecked",
    "epoch-start-unchecked", "keys-unchecked",
)  # fmt: skip
"""Bugs that are found in about a second or less."""


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("name", QUICK_BUGS)
def test_planted_bug_is_found_within_its_seed_budget(name: str) -> None:
    [bug] = [bug for bug in BUGS if bug.name == name]
    result = search_for_bug(bug)
    assert result.is_expected, result.text


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("name", "text"),
    [("dice-before-final", "before the close of betting"), ("other-early-dice", "was reported as")],
)
def test_wrong_early_dice_violate_their_own_invariant(name: str, text: str) -> None:
    [bug] = [bug for bug in BUGS if bug.name == name]
    found = search_for_bug(bug).text
    assert found.startswith("early-dice: ")
    assert text in found


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("scenario", ["no-faults", "lossy", "double-voter"])
def test_scenario_without_planted_bug_raises_no_false_alarm(scenario: str) -> None:
    """`make planted-bugs` runs every scenario, with its full budget of seeds."""
    assert find_false_alarm(scenario, 1) is None


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("name", LIFECYCLE_SCENARIOS)
def test_short_lifecycle_scenario_reaches_every_event_that_it_expects(name: str) -> None:
    outcome, _ = simulate(load_bug_scenario(name), 0)
    assert (outcome.verdict, outcome.missing) == ("ok", ())


@pytest.mark.process
def test_command_reports_a_bug_that_it_finds_and_the_runs_without_it() -> None:
    process = run_module(["tests.planted", "--bug", "private-address"])
    assert process.returncode == 0, process.stderr
    assert process.stdout.endswith("1 of 1 planted bugs found, 0 false alarms in 1 seeds\n")


@pytest.mark.slow
@pytest.mark.simulation
def test_command_exits_with_code_1_after_a_false_alarm() -> None:
    [bug] = [bug for bug in BUGS if bug.name == "free-chip"]
    with planted(bug):  # The runs that should be free of the bug now have it too.
        result = CliRunner().invoke(check_bugs, ["--bug", bug.name])
    assert result.exit_code == 1
    assert "1 of 1 planted bugs found, 1 false alarms" in result.output


class CheckingPatcher(Patcher):
    """Raises `TypeError` if a replacement does not accept the arguments of the original."""

    @override
    def patch(self, owner: Any, name: str, value: Any) -> None:
        original = getattr(owner, name, None)
        if isinstance(original, FunctionType) and isinstance(value, FunctionType):
            parameters = signature(original).parameters.values()
            positional = [each for each in parameters if each.kind < Parameter.VAR_POSITIONAL]
            keywords = {each.name: 0 for each in parameters if each.kind is Parameter.KEYWORD_ONLY}
            signature(value).bind(*positional, **keywords)
        super().patch(owner, name, value)


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_planted_bug_still_applies_to_the_code(bug: Bug) -> None:
    """All that it replaces exists, with parameters that fit, and its scenario is valid."""
    patcher = CheckingPatcher()
    try:
        bug.plant(patcher)
    finally:
        patcher.undo()
    if bug.scenario not in {GROUP_SCENARIO, *STRATEGIES}:
        load_bug_scenario(bug.scenario)


def test_there_are_at_least_15_planted_bugs_with_unique_names() -> None:
    assert len({bug.name for bug in BUGS}) == len(BUGS) >= 15
    in_scenarios = (bug for bug in BUGS if bug.scenario not in {GROUP_SCENARIO, *STRATEGIES})
    assert {bug.rule for bug in in_scenarios} <= {*RULES, "digests", "unfair"}


def test_bug_that_only_crashes_a_node_does_not_count_as_found() -> None:
    assert not Finding(BUGS[0], 0, "raised AssertionError: planted").is_expected


def test_planted_payout_bug_bypasses_cached_rules_and_is_fully_undone() -> None:
    [bug] = [bug for bug in BUGS if bug.name == "wrong-place-payout"]
    before = _place_six_exposure()
    with planted(bug):
        assert _place_six_exposure() != before
    assert _place_six_exposure() == before


def _place_six_exposure() -> tuple[int, ...]:
    rules = load_rules(b"")
    assert isinstance(rules, CrapsRules)
    return rules.exposure(rules.opening_board(), BetKey(CrapsBet.PLACE, 6), working=1).per_unit
