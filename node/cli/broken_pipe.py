"""Exit cleanly when the reader of standard output closes the pipe, as `| head` does."""

import os
import sys
from typing import Any, override

import click

from node.system import is_broken_pipe

EXIT_BROKEN_PIPE = 141
"""Exit code that shells report for a program killed by a closed pipe: 128 + SIGPIPE."""


class BrokenPipeGroup(click.Group):
    """Click group whose commands exit with `EXIT_BROKEN_PIPE` when their output pipe closes.

    Click would exit with 1, which commands such as `verify` use to report a failed check.
    """

    @override
    def invoke(self, ctx: click.Context) -> Any:
        """Run the command and return its result, or `EXIT_BROKEN_PIPE` on a closed pipe."""
        try:
            return super().invoke(ctx)
        except (OSError, ExceptionGroup) as error:
            _discard_unwritable_output()
            if not _is_only_a_broken_pipe(error):
                raise
            return EXIT_BROKEN_PIPE


def _is_only_a_broken_pipe(error: Exception) -> bool:
    if isinstance(error, ExceptionGroup):
        return all(map(_is_only_a_broken_pipe, error.exceptions))
    return isinstance(error, OSError) and is_broken_pipe(error)


def _discard_unwritable_output() -> None:
    """Keep Python from reporting a failed write again when it flushes standard output at exit."""
    try:
        click.echo(nl=False)  # This only flushes.
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
