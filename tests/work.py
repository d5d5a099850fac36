"""Measure work without a clock."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any
from unittest.mock import patch

SECONDS_PER_LINE = 1e-6


@contextmanager
def _counting_lines(packages: tuple[str, ...] = ("",)) -> Iterator[Callable[[], int]]:
    lines = 0

    def trace(_frame: FrameType, event: str, _argument: object) -> Any:
        nonlocal lines
        lines += event == "line"
        return trace

    def trace_call(frame: FrameType, _event: str, _argument: object) -> Any:
        return trace if frame.f_globals.get("__name__", "").startswith(packages) else None

    previous = sys.gettrace()
    sys.settrace(trace_call)
    try:
        yield lambda: lines
    finally:
        sys.settrace(previous)


def count_lines(function: Callable[[], object]) -> int:
    """Return how many lines of Python a call executes."""
    with _counting_lines() as lines:
        function()
        return lines()


@contextmanager
def cpu_time_from_lines() -> Iterator[None]:
    """Let `time.thread_time` start at 0, and advance with each line that the product executes."""
    with (
        _counting_lines(("consensus.", "node.", "transport.")) as lines,
        patch.object(time, "thread_time", lambda: lines() * SECONDS_PER_LINE),
    ):
        yield
