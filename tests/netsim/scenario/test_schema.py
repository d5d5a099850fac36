"""Scenario files: validation, formatting, and resolution of random choices by seed."""

import pytest
from msgspec.structs import replace

from netsim.model.distributions import (
    DurationDistribution,
    Window,
    duration_literal,
    parse_duration,
)
from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import ScenarioError
from netsim.scenario.sources import list_builtin_scenarios, load_scenario
from netsim.scenario.toml_format import format_scenario, scenario_hash

SCENARIO_TEXT = """
name = "try"
duration = "30s"
[nodes]
count = 8
[link]
loss = 0.02
[[fault]]
kind = "partition"
at = "5s..9s"
for = "2s"
groups = [[0, 1], [2, 3, 4]]
[[fault]]
kind = "crash"
at = "1s"
every = "exp(3s)"
[[byzantine]]
strategy = "block-corrupter"
count = "f"
"""


def test_scenario_round_trips_through_format_and_parse() -> None:
    scenario = parse_scenario(SCENARIO_TEXT)
    reparsed = parse_scenario(format_scenario(scenario))
    assert reparsed == scenario
    assert scenario_hash(reparsed) == scenario_hash(scenario)
    assert scenario_hash(parse_scenario(SCENARIO_TEXT.replace("0.02", "0.03"))) != scenario_hash(
        scenario
    )


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("loss = 0.02", "loss = 2", "line 7: Expected `float` <= 1.0, not 2 (link.loss)"),
        ("loss = 0.02", "los = 2", "line 7: unknown key 'los', not one of corruption,"),
        ("2, 3, 4", "2, 3, 1", "line 12: a node is listed more than once in the groups"),
        ("2, 3, 4", "2, 9", "line 12: there is no node 9 at a table of 8"),
        ('"f"', '"f+1"', "line 17: 3 Byzantine nodes at a table that allows 2 faulty"),
        ('"crash"', '"crush"', "line 14: 'crush' is not one of accomplices, all-quit, bit-rot,"),
        ('"crash"', '"follower-flood"', "a follower-flood needs at least one newcomer"),
        ('"1s"', '"1"', "line 15: '1' is not a duration"),
        ("count = 8", 'count = "8"', "line 5: Expected `int`, got `str`, not '8' (nodes.count)"),
        (
            "count = 8",
            "count = 8\ntable_size = 3",
            "line 5: 8 nodes cannot be divided into tables of 3",
        ),
        ("name", "nam", "line 2: unknown key 'nam'"),
        ('"30s"', '"4s"', "line 10: 5s..9s is after the end at 4s"),
        ("exp(3s)", "exp(3s,2)", "line 16: 'exp(3s,2)': exp takes 1 arguments"),
        ("[nodes]", "[node]", "line 4: unknown key 'node'"),
        ('name = "try"', 'name = "try', "(at line 2"),
        (
            '"5s..9s"',
            '"9s..5s"',
            "line 10: '9s..5s' is not a non-negative time or an ascending range",
        ),
    ],
)
def test_invalid_scenario_is_rejected_with_line_number(old: str, new: str, message: str) -> None:
    with pytest.raises(ScenarioError) as error:
        parse_scenario(SCENARIO_TEXT.replace(old, new))
    assert message in str(error.value)


@pytest.mark.parametrize(
    ("part", "message"),
    [
        ('duration = "-5s"', "line 2: '-5s' is negative (duration)"),
        ('[link]\nlatency = "uniform(-9ms,5ms)"', "line 3: 'uniform(-9ms,5ms)' is negative"),
        (
            '[[fault]]\nkind = "latency-spike"\nat = "1s"\nfor = "-1s"',
            "line 5: '-1s' is negative",
        ),
        ('[workload]\nthink = "0s"', "line 3: 0s is less than a millisecond (workload.think)"),
        ('[liveness]\nwithin = "0s"', "line 3: 0s is less than a millisecond (liveness.within)"),
        (
            "[swarm]\nloss = [0.5, 0.1]",
            "line 3: the minimum 0.5 is greater than the maximum 0.1 (swarm.loss)",
        ),
        ("[topology]\narea_m = [3.0, nan]", "line 3: Expected `float` > 0.0, not nan"),
        (
            '[[fault]]\nkind = "latency-spike"\nat = "1s"\ntables = [7]',
            "line 5: there is no table 7",
        ),
        ("[[byzantine]]\nstrategy = []", "line 3: Expected `array` of length >= 1"),
        ('"dur" = "5s"', "line 2: unknown key 'dur'"),
    ],
)
def test_out_of_range_values_are_rejected_but_negative_clock_offsets_are_allowed(
    part: str, message: str
) -> None:
    with pytest.raises(ScenarioError) as error:
        parse_scenario(f'name = "try"\n{part}\n')
    assert message in str(error.value)
    negative_offsets = (
        '[clocks]\noffset = "-1s"\n[[fault]]\nkind = "clock"\nat = "1s"\nstep = "-1h"\n'
    )
    assert str(parse_scenario(f'name = "try"\n{negative_offsets}').clocks.offset) == "-1s"


def test_scenario_name_with_path_traversal_is_rejected() -> None:
    with pytest.raises(ScenarioError, match=r"line 1: Expected `str` matching regex"):
        parse_scenario('name = "../../elsewhere"')


def test_wiped_and_offline_nodes_count_toward_fault_limit_with_byzantine_nodes() -> None:
    wipe = '[[fault]]\nkind = "wipe"\nat = "5s"\n'
    with pytest.raises(
        ScenarioError, match="this fault makes 3 faulty nodes at a table that allows 2"
    ):
        parse_scenario(SCENARIO_TEXT + wipe)
    assert len(parse_scenario(SCENARIO_TEXT.replace('"f"', "1") + wipe).fault) == 3
    down = '[liveness]\ndown = "f"\n'
    with pytest.raises(ScenarioError, match="without a quorum of 6"):
        parse_scenario(SCENARIO_TEXT + down)


@pytest.mark.parametrize("kind", ["lying-disk", "bit-rot", "misdirected-write", "wipe", "restore"])
def test_disk_fault_on_more_hosts_than_fault_limit_is_rejected(kind: str) -> None:
    fault = f'[[fault]]\nkind = "{kind}"\nat = "5s"\nnodes = [0, 1]\n'
    text = f'name = "much"\n[nodes]\ncount = 7\nfaulty = 2\n{fault}'
    assert parse_scenario(text).faulty_max == 2
    with pytest.raises(ScenarioError, match=r"line 5: this fault makes 2 faulty nodes .* allows 1"):
        parse_scenario(text.replace("faulty = 2", "faulty = 1"))
    everywhere = text.replace("[0, 1]", '"all"')
    with pytest.raises(ScenarioError, match=r"line 5: this fault makes 7 faulty nodes .* allows 2"):
        parse_scenario(everywhere)
    byzantine = '[[byzantine]]\nstrategy = "twins"\nnodes = [2]\n'
    with pytest.raises(ScenarioError, match=r"line 5: this fault makes 3 faulty nodes .* allows 2"):
        parse_scenario(text + byzantine)
    overlapping = parse_scenario(text + byzantine.replace("[2]", "[1]"))
    assert len(overlapping.byzantine) == 1


def test_recurring_disk_faults_on_random_hosts_stay_within_fault_limit() -> None:
    faults = "".join(
        f'[[fault]]\nkind = "{kind}"\nat = "1s"\nevery = "2s"\n'
        for kind in ("wipe", "restore", "bit-rot", "lying-disk", "misdirected-write")
    )
    text = f'name = "often"\n[nodes]\ncount = 10\n{faults}[[byzantine]]\nstrategy = "thief"\n'
    for seed in range(20):
        resolved = resolve(parse_scenario(text), seed)
        damaged = {node for entry in (*resolved.fault, *resolved.byzantine) for node in entry.nodes}  # type: ignore[union-attr]
        assert len(resolved.fault) > 30
        assert len(damaged) <= resolved.faulty_max == 3


def test_scripted_operation_with_invalid_node_time_command_or_tier_is_rejected() -> None:
    text = 'name = "acts"\nduration = "9s"\n[[operation]]\nat = "1s"\nnode = 3\ncommand = "sit"\n'
    scenario = parse_scenario(text)
    assert parse_scenario(format_scenario(scenario)) == scenario
    for old, new, message in (
        ("node = 3", "node = 4", "line 5: there is no node 4 at a table of 4"),
        ('"1s"', '"10s"', "line 4: 10s is after the end at 9s"),
        ('"sit"', '"stand"', "line 6: 'stand' is not one of bet, leave,"),
        ('duration = "9s"', 'duration = "9s"\ntier = "node"', "scripted operations need tier"),
    ):
        with pytest.raises(ScenarioError, match=message):
            parse_scenario(text.replace(old, new))


@pytest.mark.parametrize("tier", ["node", "process"])
@pytest.mark.parametrize(
    "line",
    [
        'signatures = "fake"',
        'signatures = "cached"',
    ],
)
def test_key_that_only_the_core_tier_uses_is_rejected_by_the_others(tier: str, line: str) -> None:
    parse_scenario(f'name = "x"\n{line}')
    with pytest.raises(ScenarioError, match=rf"line [34]: {line.split()[-3]} needs tier core"):
        parse_scenario(f'name = "x"\ntier = "{tier}"\n{line}')


@pytest.mark.slow
@pytest.mark.parametrize("name", list_builtin_scenarios())
def test_every_built_in_scenario_loads_and_resolves_to_valid_scenario(name: str) -> None:
    scenario = load_scenario(name)
    assert scenario.name == name
    assert scenario.description
    for seed in range(5):
        resolved = resolve(scenario, seed)
        assert parse_scenario(format_scenario(resolved)) == resolved
        assert resolve(resolved, seed) == resolved
        assert all(f.every is None and f.at.first_us == f.at.last_us for f in resolved.fault)


def test_seed_fixes_fault_schedule_and_removing_one_fault_leaves_others_unchanged() -> None:
    scenario = parse_scenario(SCENARIO_TEXT)
    assert resolve(scenario, 1) == resolve(scenario, 1)
    assert resolve(scenario, 1) != resolve(scenario, 2)
    begin, end = (
        SCENARIO_TEXT.index('[[fault]]\nkind = "crash"'),
        SCENARIO_TEXT.index("[[byzantine]]"),
    )
    without = parse_scenario(SCENARIO_TEXT[:begin] + SCENARIO_TEXT[end:])
    partition = [f for f in resolve(scenario, 3).fault if type(f).__name__ == "Partition"]
    assert list(resolve(without, 3).fault) == partition


def test_adding_fault_kinds_does_not_change_the_random_choices_for_other_faults() -> None:
    newer_kinds = ("misdirected-write", "black-hole", "version")
    scenario = load_scenario("swarm-short")
    others = tuple(fault for fault in scenario.fault if s.to_dict(fault)["kind"] not in newer_kinds)
    without = replace(scenario, fault=others)
    newer_count = 0
    for seed in range(40):
        resolved = resolve(scenario, seed)
        older_faults = tuple(
            fault for fault in resolved.fault if s.to_dict(fault)["kind"] not in newer_kinds
        )
        assert replace(resolved, fault=older_faults) == resolve(without, seed)
        newer_count += len(resolved.fault) - len(older_faults)
    assert newer_count


def test_swarm_draws_each_limit_and_small_tables_without_a_faulty_node() -> None:
    scenario = load_scenario("swarm-short")
    drawn = [resolve(scenario, seed) for seed in range(60)]
    assert len({each.limits for each in drawn}) == 4
    assert {each.table_size for each in drawn if not each.byzantine} == {2, 3}


def test_durations_and_distributions_parse_and_sample_within_range() -> None:
    for text in ("250us", "20ms", "1s", "2m", "1h", "0s", "-200ms"):
        assert parse_duration(duration_literal(parse_duration(text))) == parse_duration(text)
    import random

    rng = random.Random(1)
    draws = [DurationDistribution("lognormal(20ms,0.5)").draw(rng) for _ in range(2_000)]
    assert 19_000 < sorted(draws)[1_000] < 21_000
    assert all(
        5_000 <= DurationDistribution("uniform(5ms,9ms)").draw(rng) <= 9_000 for _ in range(100)
    )
    assert Window.parse("5s..9s").draw(rng) <= 9_000_000
    for text in ("20", "uniform(9ms,5ms)", "exp(1s,2s)", "lognormal(1s,x)", "1000000h"):
        with pytest.raises(ValueError, match=r"."):
            DurationDistribution(text)
