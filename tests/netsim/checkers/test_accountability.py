"""The accountability checker: a provable offence must lead to a conviction (PROTOCOL 9.3)."""

import pytest

from netsim.checkers.accountability import OFFENCES, AccountabilityChecker, ExpectedConviction
from netsim.checkers.invariants import InvariantViolationError
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.replica.evidence_pool import EvidencePool
from tests.planted.bugs import search_for_bug
from tests.planted.declaration import Bug

OFFENDER = 3
CONVICTION = ExpectedConviction(witness=0, offender=OFFENDER, epoch=2, height=10)
SCENARIO_TEMPLATE = (
    'name = "cheat"\nduration = "15s"\n[nodes]\ncount = 4\n[[byzantine]]\nstrategy = "{}"\n'
)


@pytest.fixture
def checker() -> AccountabilityChecker:
    return AccountabilityChecker()


def run_check(
    checker: AccountabilityChecker,
    *convicted: int,
    validators: str = "0123",
    epoch: int = 2,
    since: int = 0,
    height: int = 99,
    is_stored: bool = True,
) -> dict[int, list[str]]:
    """Run the checker against a chain that has convicted the hosts in `convicted`."""
    slots = [int(slot) for slot in validators]
    return checker.check(
        convicted, slots, epoch, since=since, height=height, is_stored=lambda _conviction: is_stored
    )


def test_provable_offender_must_be_convicted_within_three_leader_rotations(
    checker: AccountabilityChecker,
) -> None:
    checker.require(CONVICTION)
    assert run_check(checker, height=21) == {}
    assert run_check(checker, OFFENDER, validators="012", epoch=3, height=22) == {
        OFFENDER: ["votes"]
    }
    with pytest.raises(
        InvariantViolationError, match=r"attribution: .* no block has convicted the offender"
    ):
        run_check(checker, height=22)
    assert run_check(checker, since=20, height=31) == {}


def test_node_that_saw_an_offence_must_keep_the_evidence_on_disk_until_conviction(
    checker: AccountabilityChecker,
) -> None:
    checker.require(CONVICTION)
    with pytest.raises(InvariantViolationError, match=r"attribution: .* no evidence on its disk"):
        run_check(checker, height=11, is_stored=False)
    assert run_check(checker, OFFENDER, height=11, is_stored=False) == {OFFENDER: ["votes"]}


@pytest.mark.parametrize("is_stored", [True, False])
def test_conviction_is_not_required_if_witness_stops_voting_or_evidence_expires(
    checker: AccountabilityChecker, is_stored: bool
) -> None:
    checker.require(CONVICTION)
    assert run_check(checker, validators="123", is_stored=is_stored) == {}
    assert run_check(checker, epoch=4, is_stored=is_stored) == {}
    with pytest.raises(InvariantViolationError):
        run_check(checker, epoch=3, is_stored=is_stored)


def test_later_offence_requires_conviction_even_if_earlier_evidence_expired(
    checker: AccountabilityChecker,
) -> None:
    checker.require(CONVICTION)
    checker.require(
        ExpectedConviction(witness=0, offender=OFFENDER, epoch=4, height=20, kind="shares")
    )
    with pytest.raises(InvariantViolationError, match="a share that differs from the dealt one"):
        run_check(checker, epoch=4)
    assert run_check(checker, OFFENDER, epoch=4) == {OFFENDER: ["votes", "shares"]}


OFFENCE_BY_STRATEGY = {
    "equivocator": "votes",
    "double-proposer": "votes",
    "double-voter": "votes",
    "double-dealer": "dealings",
    "false-sharer": "shares",
    "false-dealer": "false_dealings",
}


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("strategy", OFFENCE_BY_STRATEGY)
def test_run_with_byzantine_node_convicts_it_for_the_expected_kind_of_offence(
    strategy: str,
) -> None:
    # A double voter's victim sees the other vote only in a certificate, which follows a lost frame.
    link = "[link]\nloss = 0.1\n" if strategy == "double-voter" else ""
    outcome, _ = simulate(parse_scenario(SCENARIO_TEMPLATE.format(strategy) + link), 2)
    assert outcome.verdict == "ok"
    convictions = {
        counter
        for counter, count in outcome.counters.items()
        if count and counter.startswith("convicted_for")
    }
    assert convictions == {f"convicted_for_{OFFENCE_BY_STRATEGY[strategy]}"}


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    "strategy",
    [name for name, kind in OFFENCE_BY_STRATEGY.items() if kind in OFFENCES and kind != "votes"],
)
def test_checker_detects_evidence_that_is_never_included_in_a_block(
    strategy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(
        search_for_bug.__globals__["_SCENARIO_TEXTS"],
        "cheat",
        SCENARIO_TEMPLATE.format(strategy)[15:],
    )
    bug = Bug(
        "evidence-not-proposed",
        "evidence is never included in a block",
        lambda planter: planter.patch(EvidencePool, "pending", lambda *_args: ()),
        "attribution",
        "cheat",
        2,
    )
    assert "no block has convicted the offender" in search_for_bug(bug).text
