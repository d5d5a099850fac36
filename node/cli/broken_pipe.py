"""What a command does when nobody reads its output any more, as behind `| head`."""

import os
import sys
from typing import Any

import click

UNREAD = 141
"""What shells report for a program that a closed pipe ended: 128 and the number of SIGPIPE."""


class PipedGroup(click.Group):
    """A group whose commands end with `UNREAD` then: click's own 1 would be a verdict."""

    # `typing.override` came with Python 3.12.
    def invoke(self, ctx: click.Context) -> Any:  # type: ignore[explicit-override]  # noqa: ANN401
        """Run the command and return what it returns."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError:
            # What is left in the buffer would be written, and fail again, as Python ends.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            return UNREAD
