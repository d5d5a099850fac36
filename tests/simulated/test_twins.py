"""Twins tests, in which two nodes share one validator key.

These tests run a sample of the scenarios. `make twins` runs all of them.
"""

import pytest
from click.testing import CliRunner

import consensus.protocol.validators
import netsim.checkers.invariants
from consensus.simplex.coordinator import ConsensusCoordinator
from netsim.checkers.invariants import InvariantViolationError
from tests.consensus.twins import run_scenario, sample, scenarios
from tests.stress.__main__ import stress


def run_sample(count: int) -> None:
    for scenario in sample(4, count, seed=1):
        run_scenario(scenario)


@pytest.mark.slow
def test_sampled_scenarios_with_two_nodes_sharing_one_key_violate_no_invariant() -> None:
    runs_with_evidence = 0
    for scenario in sample(4, 60, seed=1):
        table = run_scenario(scenario)
        runs_with_evidence += any(table.nodes[index].coordinator.evidence for index in table.honest)
    assert runs_with_evidence  # the twins equivocated in at least one scenario


def test_twins_scenarios_cover_every_partition_up_to_swapping_the_nodes_that_share_a_key() -> None:
    generated = list(scenarios(4, views=1))
    assert len(set(generated)) == len(generated)
    all_partitions = {(twins, side) for twins in range(4) for side in range(0, 32, 2)}

    def swap_twins(twins: int, side: int) -> int:
        bits = [side >> machine & 1 for machine in range(5)]
        bits[twins], bits[4] = bits[4], bits[twins]
        swapped = sum(bit << machine for machine, bit in enumerate(bits))
        return swapped ^ 31 if swapped & 1 else swapped

    covered = {(scenario.twins, scenario.sides[0]) for scenario in generated}
    assert covered | {(twins, swap_twins(twins, side)) for twins, side in covered} == all_partitions


def test_duplicated_key_scenarios_detect_quorum_of_only_half_the_validators(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(consensus.protocol.validators, "quorum", lambda n: n // 2)
    monkeypatch.setattr(netsim.checkers.invariants, "quorum_of", lambda n: n // 2)
    with pytest.raises(AssertionError):
        run_sample(20)


def test_duplicated_key_scenarios_detect_finalize_vote_in_nullified_view(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    try_finalize = ConsensusCoordinator._try_finalize

    def finalize_ignoring_nullify(self: ConsensusCoordinator) -> bool:
        saved = [(view_state, view_state.nullify) for view_state in self._views.open]
        for view_state, _ in saved:
            view_state.nullify = None
        has_voted = try_finalize(self)
        for view_state, nullify in saved:
            view_state.nullify = nullify
        return has_voted

    monkeypatch.setattr(ConsensusCoordinator, "_try_finalize", finalize_ignoring_nullify)
    with pytest.raises(InvariantViolationError, match=r"I2|G2"):
        run_sample(60)


def test_parts_divide_the_scenarios_and_a_part_beyond_the_last_is_refused() -> None:
    def run_part(number: int) -> str:
        return (
            CliRunner().invoke(stress, ["twins", "--sample=3", "--part", str(number), "2"]).output
        )

    assert run_part(1).startswith("2 scenarios passed")
    assert run_part(2).startswith("1 scenarios passed")
    assert "there is no part 3 of 2" in run_part(3)
