"""Oversized scenarios and options get a short refusal that names the limit."""

import pytest

import netsim
from netsim.runner.sweep import run_seed
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import FAULTS_MAX, SEED_MAX
from tests.netsim.command import run_netsim

HUGE = "9" * 5_000
EVERY_MS = 'name = "x"\n[[fault]]\nkind = "pause"\nat = "0s"\nevery = "1ms"\nuntil = "{}ms"\n'
OVERSIZED = {
    "decimal": (f"seed = {HUGE}", "limit of 100 digits"),
    "hexadecimal": (f"seed = 0x{HUGE}", "limit of 100 digits"),
    "negative": (f"[nodes]\ncount = -{HUGE[:200]}", "limit of 100 digits"),
    "in-list": (f"[[byzantine]]\nstrategy = 'silent'\ntables = [0x{HUGE}]", "limit of 100 digits"),
    "float": (f"[link]\nloss = {HUGE}.0", "<= 1.0"),
    "duration": (f'duration = "{HUGE}h"', "400 days"),
    "distribution": (f'[link]\nlatency = "exp({HUGE}s)"', "400 days"),
    "text": (f'description = "{"a b " * 5_000}"', "<= 300"),
    "rule": (f'[table]\nrules = ["buy_in={HUGE}"]', "at most 16 digits"),
    "deep": ("a = " + "[" * 65 + "]" * 65, "limit is 64 levels"),
    "deeper": ("a = " + "[{b=" * 50_000, "limit is 64 levels"),
    "faults": ('duration = "1h"\n[[fault]]\nkind="pause"\nat="0s"\nevery="1ms"', "limit of 20,000"),
}


@pytest.mark.parametrize(("text", "limit"), OVERSIZED.values(), ids=OVERSIZED)
def test_oversized_value_is_refused_with_its_limit(text, limit):
    with pytest.raises(netsim.ScenarioError, match=limit) as error:
        netsim.parse_scenario(f'name = "x"\n{text}\n')
    assert len(str(error.value)) < 500


def test_run_has_all_its_faults_up_to_the_limit_and_is_refused_above_it():
    at_limit = netsim.parse_scenario(EVERY_MS.format(FAULTS_MAX - 1))
    assert len(resolve(at_limit, 1).fault) == FAULTS_MAX
    above = netsim.parse_scenario(EVERY_MS.format(FAULTS_MAX))
    with pytest.raises(netsim.ScenarioError, match="seed 1: its faults exceed the limit of 20,000"):
        netsim.simulate(above, 1)
    with pytest.raises(netsim.ScenarioError, match="limit of 20,000"):
        netsim.sweep(above, runs=None)


def test_later_seed_of_a_sweep_with_too_many_faults_is_inconclusive():
    result = run_seed(EVERY_MS.format(FAULTS_MAX), 1, {})
    assert result["verdict"] == "unknown"
    assert "limit of 20,000" in result["missing"][0]


@pytest.mark.process
@pytest.mark.parametrize(
    ("command", "limit"),
    [
        ("run swarm --seed HUGE", SEED_MAX),
        ("run swarm --jobs HUGE", 1024),
        ("sweep swarm --seeds 0..HUGE", SEED_MAX),
        ("sweep swarm --seeds HUGE", SEED_MAX),
        ("shrink token --runs-max HUGE", 100_000),
        ("replay token --node HUGE", "100 digits"),
        ("replay token --table HUGE", "100 digits"),
        ("replay netsim1:a:HUGE:b:c:d", SEED_MAX),
        (f"replay netsim1:a:{SEED_MAX + 1}:b:c:d", SEED_MAX),
    ],
)
def test_huge_number_on_the_command_line_is_refused_with_its_limit(command, limit, tmp_path):
    code, _, error = run_netsim(*command.replace("HUGE", HUGE).split(), cwd=tmp_path)
    assert code == 64
    assert str(limit) in error
    assert len(error) < 500


def test_huge_seed_in_a_program_is_refused_with_its_limit():
    with pytest.raises(ValueError, match=f"between 0 and {SEED_MAX}"):
        netsim.simulate(netsim.load_scenario("swarm"), 10**5_000)
