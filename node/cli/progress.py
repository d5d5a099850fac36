"""The progress line of long `bitcraps` and `netsim` commands.

It appears only if standard error is a terminal, so what a script reads never depends on timing.
"""

import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter
from typing import Self

import click

from node.system import is_terminal
from node.time_format import format_duration
from node.views.columns import clip, pad, text_width

REDRAW_SECONDS = 0.5
"""The shortest time between two updates, which keeps the line readable."""
DEFAULT_COLUMNS = 80
"""The assumed width of a terminal that does not report one."""


class ProgressLine:
    """A line on standard error that is redrawn in place, and erased when a `with` block ends."""

    def __init__(self) -> None:
        """Start timing the work, without drawing anything."""
        self._started = self._next_draw = perf_counter()
        self._width = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.clear()

    @property
    def is_shown(self) -> bool:
        """True while standard error is a terminal. The work may outlive the terminal."""
        return is_terminal(sys.stderr)

    @property
    def seconds(self) -> float:
        """The time since the work started."""
        return perf_counter() - self._started

    def draw(self, text: str) -> None:
        """Replace the line, unless it was drawn less than `REDRAW_SECONDS` ago."""
        if perf_counter() < self._next_draw:
            return
        self._next_draw = perf_counter() + REDRAW_SECONDS
        if self.is_shown:
            # A line that wraps cannot be overwritten.
            columns = os.get_terminal_size(sys.stderr.fileno()).columns or DEFAULT_COLUMNS
            line = clip(pad(text, self._width), columns - 1)
            self._width = text_width(line)
            click.echo(f"\r{line}", nl=False, err=True)

    def count(self, done: int, total: int, units: str) -> None:
        """Draw a line such as "20 of 500 hands, 18 s left"."""
        self.draw(f"{done:,} of {total:,} {units}, {self.time_left(done, total)}")

    def time_left(self, done: int, total: int) -> str:
        """Estimate the remaining time from the speed so far, as in "18 s left"."""
        if not done:
            return "waiting for the first results"
        left_ms = round(1_000 * self.seconds / done * max(total - done, 0))
        return f"{format_duration(left_ms)} left"

    def warn(self, text: str) -> None:
        """Print a line above this one, also if standard error is not a terminal."""
        self.clear()
        click.echo(text, err=True)

    def clear(self) -> None:
        """Erase the line until the next `draw`."""
        if self._width and self.is_shown:
            click.echo(f"\r{' ' * self._width}\r", nl=False, err=True)
        self._width, self._next_draw = 0, self._started


@contextmanager
def showing_activity(activity: str) -> Iterator[None]:
    """Show `activity` and the elapsed time, during work of unknown size that prints nothing."""
    line, is_done = ProgressLine(), threading.Event()
    if not line.is_shown:
        yield
        return

    def redraw() -> None:
        with line:
            while not is_done.wait(REDRAW_SECONDS):
                line.draw(f"{activity}, {format_duration(round(1_000 * line.seconds))} so far")

    thread = threading.Thread(target=redraw, daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()
