"""The mutation testing tool finds the checks in a module and can disable each of them."""

from collections.abc import Callable
from typing import Any

import pytest

from tests import mutants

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
'''
NAMES = [
    "m.py judge: size > 9",
    "m.py judge: known",
    "m.py judge: size",
    "m.py judge: (why := (known == 3 and 'three'))",
    "m.py is_fine: size > 1",
    "m.py is_fine: size != 5",
    "m.py guard: size",
]


@pytest.fixture
def instrumented(monkeypatch: pytest.MonkeyPatch) -> dict[str, Callable[..., Any]]:
    monkeypatch.setattr(mutants, "_PROBE", mutants._Probe())
    checks: list[str] = []
    module: dict[str, Any] = {"Refusal": str}
    exec(mutants.instrument("m.py", SOURCE, checks), module)
    assert checks == NAMES
    return module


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
    ],
)
def test_mutation_probe_records_a_check_that_fires_and_disabling_it_accepts_the_input(
    instrumented: dict[str, Callable[..., Any]],
    check: int,
    function: str,
    arguments: tuple[int, ...],
    original_result: object,
    mutant_result: object,
) -> None:
    assert str(instrumented[function](*arguments)) == str(original_result)
    assert list(mutants._PROBE.fired) == [check]
    mutants._PROBE.disabled = check
    assert instrumented[function](*arguments) == mutant_result
