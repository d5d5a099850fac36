"""Arithmetic on periods of time."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeAlias

Period: TypeAlias = tuple[int, int]
"""A start and an end in Unix milliseconds."""


def split_where[Item](
    items: Iterable[Item], is_new: Callable[[list[Item], Item], bool]
) -> list[list[Item]]:
    """Split items into groups. `is_new(group, item)` is True if `item` starts the next group."""
    groups: list[list[Item]] = []
    for item in items:
        if not groups or is_new(groups[-1], item):
            groups.append([])
        groups[-1].append(item)
    return groups


def group_overlapping[Item](
    items: Iterable[Item], period_of: Callable[[Item], Period]
) -> list[list[Item]]:
    """Group the items whose periods overlap, directly or through others, in order of time."""
    groups: list[list[Item]] = []
    group_end_ms = 0
    for item in sorted(items, key=period_of):
        start_ms, end_ms = period_of(item)
        if not groups or start_ms > group_end_ms:
            groups.append([])
        groups[-1].append(item)
        group_end_ms = max(group_end_ms, end_ms)
    return groups


def merge_periods(periods: Iterable[Period]) -> list[Period]:
    """Return the union of periods as disjoint periods in order."""
    return [
        (group[0][0], max(end_ms for _, end_ms in group))
        for group in group_overlapping(periods, lambda period: period)
    ]


def subtract(period: Period, others: Sequence[Period]) -> Iterator[Period]:
    """Yield the parts of `period` outside `others`, which must be disjoint and in order."""
    start_ms, end_ms = period
    index = bisect_right(others, start_ms, key=lambda other: other[1])
    while index < len(others) and others[index][0] < end_ms:
        if others[index][0] > start_ms:
            yield start_ms, others[index][0]
        start_ms = others[index][1]
        index += 1
    if start_ms < end_ms:
        yield start_ms, end_ms


def overlap_ms(period: Period, others: Sequence[Period]) -> int:
    """Return how much of `period` lies within `others`, which must be disjoint and in order."""
    outside_ms = sum(end_ms - start_ms for start_ms, end_ms in subtract(period, others))
    return max(0, period[1] - period[0]) - outside_ms
