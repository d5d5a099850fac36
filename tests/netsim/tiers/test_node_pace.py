"""The invariant `hostage` allows 30 slow seconds in a run, together or apart."""

import pytest

from netsim.checkers.invariants import InvariantViolationError
from netsim.scenario.sources import load_scenario
from netsim.tiers.node.pace import Wait, check_pace

USUAL = [Wait(1, 5, 5.2)]


def test_one_turn_of_30_seconds_and_the_cheaters_own_waits_are_allowed() -> None:
    check_pace(load_scenario("forwarder"), [*USUAL, Wait(1, 20, 48), Wait(0, 20)])


@pytest.mark.parametrize(
    "waits",
    [
        [Wait(1, 30)],
        [Wait(1, 10, 30), Wait(1, 40, 55)],
        [Wait(1, second, second + 0.8) for second in range(10, 60)],
    ],
    ids=["endless", "repeated", "slightly slow"],
)
def test_more_is_a_violation(waits: list[Wait]) -> None:
    with pytest.raises(InvariantViolationError, match="hostage: the table was below 80%"):
        check_pace(load_scenario("forwarder"), [*USUAL, *waits])
