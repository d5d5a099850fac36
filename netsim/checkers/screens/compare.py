"""Comparisons of a screen's JSON with the right values. They raise `InvariantViolationError`."""

from typing import Any, TypeAlias

from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.standings import expect

Json: TypeAlias = dict[str, Any]


def expect_fields(what: str, shown: Json, right: Json) -> None:
    """Check each field that `right` has. As in a merge patch, None is the same as absent."""
    for name, value in right.items():
        if shown.get(name) != value:
            expect(f"`{name}` of {what}", shown.get(name), value)


def require(condition: object, problem: str) -> None:
    """Check a condition. `problem` says what the screen shows otherwise."""
    if not condition:
        raise InvariantViolationError(problem)


def by_slot(entries: list[Any] | dict[int, Any]) -> dict[int, Any]:
    """Return the entries of a list by slot, which is sent as an object if it has gaps."""
    return entries if isinstance(entries, dict) else dict(enumerate(entries))
