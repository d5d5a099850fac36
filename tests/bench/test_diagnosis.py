"""The summary of simulated recordings names the injected faults, and the comparison is strict."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.diagnosis import (
    NO_FAULT,
    Reported,
    Scope,
    Truth,
    compare,
    find_targets,
    format_table,
    score_case,
)
from bench.diagnosis_cases import FAULT_KINDS, NOISES, Fault, draw_case
from netsim.model.host import WALL_MS_START
from netsim.scenario.parse import parse_scenario
from node.analysis.incidents import Kind

CASES = [(NO_FAULT, 1), ("crash", 2), ("slow-disk+partition", 20)]
"""The seeds draw small tables at a slow pace, which are cheap to simulate.

`tests/node/analysis` tests each kind of fault on shorter recordings, and `make bench` on these.
"""


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(("name", "seed"), CASES)
def test_summary_names_the_injected_faults_and_blames_no_healthy_node(
    name: str, seed: int, tmp_path: Path
) -> None:
    complete, *partial = score_case(name, seed, tmp_path)
    assert complete.is_named, complete.describe()
    assert not complete.extras, complete.describe()
    assert name != NO_FAULT or not (complete.truth.has_delayed_play or complete.unknowns)
    for score in partial:
        assert not score.blames_healthy_node, score.describe()


def test_every_kind_and_pair_of_faults_gives_a_valid_scenario_that_outlasts_them() -> None:
    for seed, first in enumerate(FAULT_KINDS):
        for second in FAULT_KINDS:
            case = draw_case([first, second], seed)
            assert parse_scenario(case.scenario).duration.ms > case.until_ms
            assert all((fault.end_ms or fault.start_ms) < case.until_ms for fault in case.faults)


@pytest.mark.parametrize("noise", NOISES)
def test_noise_changes_one_setting_of_a_case(noise: str) -> None:
    quiet, noisy = draw_case([Kind.PAUSE], 1), draw_case([Kind.PAUSE], 1, noise)
    assert parse_scenario(noisy.scenario) != parse_scenario(quiet.scenario)
    assert len({*noisy.scenario.splitlines()} - {*quiet.scenario.splitlines()}) == 1
    assert noisy.faults == quiet.faults


LOSS = Fault(Kind.ONE_WAY_LOSS, "one link", (1, 2), 5_000, 9_000, ((1,), (2,)))
RIGHT = Reported(
    Kind.ONE_WAY_LOSS, (1, 2), WALL_MS_START + 5_500, WALL_MS_START + 9_000, "",
    (("player 1",), ("player 2",)),
)  # fmt: skip


@pytest.mark.parametrize(
    ("incidents", "is_named", "blames_healthy_node"),
    [
        ([], False, False),
        ([replace(RIGHT, kind=Kind.PARTITION)], False, False),
        ([replace(RIGHT, slots=(1,))], False, False),
        ([replace(RIGHT, sides=RIGHT.sides[::-1])], False, False),
        ([replace(RIGHT, start=WALL_MS_START + 9_001, end=None)], False, False),
        ([replace(RIGHT, start=WALL_MS_START, end=WALL_MS_START + 4_999)], False, False),
        ([replace(RIGHT, kind=Kind.UNKNOWN, slots=())], False, False),
        ([replace(RIGHT, kind=Kind.UNKNOWN, slots=(3,))], False, True),
        ([replace(RIGHT, slots=(1, 2, 3))], False, True),
        ([RIGHT, replace(RIGHT)], True, False),
        ([RIGHT, replace(RIGHT, kind=Kind.SLOW_LINK, slots=(0,))], True, True),
    ],
)
def test_missing_wrong_or_repeated_incident_is_not_scored_as_correct(
    incidents: list[Reported], is_named: bool, blames_healthy_node: bool
) -> None:
    score = compare("one-way-loss", 0, Scope.ALL, Truth((LOSS,), has_delayed_play=True), incidents)
    assert (score.is_named, score.blames_healthy_node) == (is_named, blames_healthy_node)
    assert not score.is_correct


def test_slow_disk_of_the_noise_is_no_extra_and_names_no_fault() -> None:
    truth = Truth((Fault(Kind.SLOW_DISK, "", (1,), 5_000, 9_000),), has_delayed_play=True)
    noise = Reported(Kind.SLOW_DISK, (1,), WALL_MS_START + 100, None, "")
    fault = replace(noise, start=WALL_MS_START + 5_000)
    assert not compare("slow-disk@disks", 0, Scope.ALL, truth, [noise]).is_named
    score = compare("slow-disk@disks", 0, Scope.ALL, truth, [noise, fault])
    assert (score.is_correct, score.is_first) == (True, False)


def test_table_counts_faults_that_delayed_play_apart_from_those_that_did_not() -> None:
    scores = [
        compare("one-way-loss", 0, Scope.ALL, Truth((LOSS,), has_delayed_play=True), [RIGHT]),
        compare("one-way-loss", 1, Scope.ALL, Truth((LOSS,), has_delayed_play=False), []),
    ]
    assert all(score.is_correct for score in scores)
    row = "| one-way-loss | 2 | 1 | 1 (100%) | 1 (50%) | 1 | 0 | 0 | 0 | 0.5 s | 0.0 s |"
    assert row in format_table(scores).splitlines()


def test_targets_count_missed_faults_that_delayed_play_and_blame_only_without_noise() -> None:
    delayed, harmless = (
        Truth((LOSS,), has_delayed_play=True),
        Truth((LOSS,), has_delayed_play=False),
    )
    blame = replace(RIGHT, slots=(1, 2, 3))
    scores = [
        compare("one-way-loss", 0, Scope.ALL, delayed, [RIGHT]),
        compare("one-way-loss", 1, Scope.ALL, delayed, []),
        compare("one-way-loss", 2, Scope.ALL, harmless, []),
        compare("one-way-loss", 2, Scope.OTHERS, delayed, [blame]),
        compare("one-way-loss@disks", 3, Scope.ALL, delayed, [blame]),
    ]
    assert [target.value for target in find_targets(scores)] == [50, 1]
