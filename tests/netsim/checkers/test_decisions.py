"""The votes that the invariant `decision` allows."""

import pytest

from netsim.checkers.decisions import Decision, Decisions, Fact
from netsim.checkers.invariants import InvariantViolationError


@pytest.mark.parametrize("approved", ["player 0", "player 0 (table)"])
@pytest.mark.parametrize("applicant", ["player 0", "player 0 (table)", "player 0 v1"])
def test_approval_covers_a_computer_whether_or_not_it_is_the_table(approved, applicant):
    decisions = Decisions(1)
    decisions.record(Decision(Fact.APPROVED, approved))
    decisions.check_admission(applicant, needs_click=True)
    with pytest.raises(InvariantViolationError, match="has not approved"):
        decisions.check_admission(applicant.replace("0", "2"), needs_click=True)
