"""The mutation testing tool finds the checks in a module and can disable each of them."""

from typing import Any

import pytest

from tests.mutation.checks import Probe, instrument
from tests.mutation.targets import AREAS, FILTERS, REASONS, ROOT, instrument_module

SOURCE = '''"""A module."""

def judge(size, known):
    if size > 9 or not (known and size):
        return f"{size} is wrong"
    if known == 7:
        known = 8
    if why := known == 3 and "three":
        return why
    return ""

def is_fine(size) -> bool:
    return size > 1 and size != 5

def guard(size):
    return None if size else Refusal(1)

def drop(sizes):
    kept = [size for size in sizes if size]
    if len(kept) > 2:
        del kept[0]
    if 7 in kept:
        return None
    return kept

def object_to(size):
    problems = []
    is_allowed = size > 1 and size != 5
    if size in {3}:
        problems.append(Text("three"))
    return "too large" if size == 9 else problems or is_allowed
'''
NAMES = [
    "m.py judge: size > 9",
    "m.py judge: known",
    "m.py judge: size",
    "m.py judge: (why := (known == 3 and 'three'))",
    "m.py is_fine: size > 1",
    "m.py is_fine: size != 5",
    "m.py guard: size",
    "m.py drop: size",
    "m.py drop: len(kept) > 2",
    "m.py drop: 7 in kept",
    "m.py object_to: size > 1",
    "m.py object_to: size != 5",
    "m.py object_to: size in {3}",
    "m.py object_to: size == 9",
]


@pytest.mark.parametrize(
    ("check", "function", "arguments", "original_result", "mutant_result"),
    [
        (0, "judge", (10, 1), "10 is wrong", ""),
        (1, "judge", (5, 0), "5 is wrong", ""),
        (2, "judge", (0, 1), "0 is wrong", ""),
        (3, "judge", (5, 3), "three", ""),
        (4, "is_fine", (0,), False, True),
        (5, "is_fine", (5,), False, True),
        (6, "guard", (0,), "1", None),
        (7, "drop", ([0, 1],), [1], [0, 1]),
        (8, "drop", ([1, 2, 3],), [2, 3], [1, 2, 3]),
        (9, "drop", ([7],), None, [7]),
        (10, "object_to", (0,), False, True),
        (11, "object_to", (5,), False, True),
        (12, "object_to", (3,), ["three"], True),
        (13, "object_to", (9,), "too large", True),
    ],
)
def test_mutation_probe_records_a_check_that_fires_and_disabling_it_accepts_the_input(
    check: int,
    function: str,
    arguments: tuple[object, ...],
    original_result: object,
    mutant_result: object,
) -> None:
    tree, checks = instrument("m.py", SOURCE, ["drop", "object_to"])
    assert checks == NAMES
    probe = Probe()
    module: dict[str, Any] = {"Refusal": str, "Text": str, "_probe": probe}
    exec(compile(tree, "m.py", "exec"), module)
    assert module[function](*arguments) == original_result
    assert probe.fired == {NAMES[check]}
    probe.disabled = NAMES[check]
    assert module[function](*arguments) == mutant_result


@pytest.mark.slow
def test_listed_modules_filters_tests_and_exempt_checks_exist() -> None:
    checks = {check for path in FILTERS for check in instrument_module(path)[1]}
    assert REASONS.keys() - checks == set()
    tests = [test for area in AREAS.values() for test in area.tests]
    assert [test for test in tests if not (ROOT / test).exists()] == []
