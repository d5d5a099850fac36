"""Entry point of the `bitcraps` command: the list of subcommands and their exit codes.

Exit code 0 is success. 1 means that an operation was attempted and failed, such as listening on a
port that is in use. 2 means that an argument, setting or file is invalid and nothing was changed.
130 means Ctrl-C. `verify`, `prove` and `log` use 1 and 2 to report their result, and 64
for usage errors.

Every error is one line on standard error that names the offending value and the limit.
"""

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from importlib import import_module
from typing import override

import click

from node import __version__
from node.cli.broken_pipe import BrokenPipeGroup
from node.startup import EXIT_INTERRUPTED

log = logging.getLogger(__name__)

EXIT_USAGE = 64
"""Usage error (EX_USAGE in sysexits.h) of commands whose exit code 2 means "inconclusive"."""
_CHECKING_COMMANDS = frozenset({"log", "prove", "verify"})
"""Commands whose exit code 2 means "inconclusive", so that usage errors need another code."""
COMMAND_GROUPS: Mapping[str, Mapping[str, str]] = {
    "Playing": {
        "app": "Open the app in your browser. This is what plain `bitcraps` does.",
        "demo": "Try the game against bots, or watch bots play.",
        "host": "Open a table and print an invite for the other players.",
        "join": "Join a table with an INVITE, or find one nearby.",
        "play": "Play in the terminal, starting your node if necessary.",
        "status": "Show the table, the chip counts and your node's status.",
        "standings": "Show who is winning, in this game and in all games.",
    },
    "Setting up": {
        "init": "Create your player with a passphrase or other settings.",
        "tables": "List your groups and tables, or delete an old table.",
        "site": "Write the page for phones to DIR, to publish over https.",
    },
    "Rules, odds and strategies": {
        "rules": "List the table rules with their defaults and meanings.",
        "odds": "Show the exact odds and house edge of every bet.",
        "simulate": "Compare betting strategies over many simulated hands.",
    },
    "Verifying results": {
        "fairness": "Check the table's rolls for signs of biased dice.",
        "verify": "Verify a proof file, or the whole history in a data directory.",
        "prove": "Write a proof of a bet, roll or operation that anyone can verify.",
    },
    "Running and debugging a node": {
        "run": "Run the node without the terminal UI, for example as a service.",
        "doctor": "Look for reasons why other players cannot connect.",
        "log": "Analyze recordings: what happened, and why play stalled.",
    },
}
"""The sections of `bitcraps --help`, with the commands in the order of their typical use.

Each summary repeats the first line of the command's help, because importing all commands would
make `bitcraps --help` several times slower (`bench.startup`). A test compares the two.
"""
_MODULES = {name: name for group in COMMAND_GROUPS.values() for name in group} | {
    "host": "lobby", "join": "lobby", "run": "play", "verify": "proofs", "prove": "proofs",
}  # fmt: skip
"""The module of `node.cli` that defines each command."""


class _LazyCommands(Mapping[str, click.Command]):
    """Mapping of command names to commands that imports each module on first use.

    Most commands need only a small part of the program, so this shortens startup.
    """

    @override
    def __getitem__(self, name: str) -> click.Command:
        module = import_module(f"node.cli.{_MODULES[name]}")
        command = getattr(module, name)
        assert isinstance(command, click.Command)
        return command

    @override
    def __iter__(self) -> Iterator[str]:
        return iter(_MODULES)

    @override
    def __len__(self) -> int:
        return len(_MODULES)


class _SectionedGroup(BrokenPipeGroup):
    """Click group whose help lists the commands in the sections of `COMMAND_GROUPS`."""

    @override
    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write one help section for each group of commands."""
        del ctx
        width = max(map(len, self.commands))
        for title, summaries in COMMAND_GROUPS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), text) for name, text in summaries.items()])


@click.group(
    cls=_SectionedGroup,
    commands=_LazyCommands(),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, message="BitCraps %(version)s")
def commands() -> None:
    """Play craps with friends, peer to peer, with no central server.

    Plain `bitcraps` opens the app in your browser. Run `bitcraps COMMAND --help` for details.
    """


def _run_app(stack: ExitStack) -> object:
    """Run the `app` command, for `bitcraps` without arguments, as started by a double-click.

    If the command fails, its error is also shown in a browser. It runs again if the player chooses
    another folder there.
    """
    try:
        return commands.main(["app"], prog_name="bitcraps", standalone_mode=False, obj=stack)
    except click.Abort:
        raise
    except Exception as error:
        from node.app.failure_page import show_failure
        from node.app.signals import run_until_ended

        if not run_until_ended(partial(show_failure, error)):
            raise
    return _run_app(stack)


def run_command(arguments: Sequence[str]) -> int:
    """Run one command line and return its exit code.

    The click context's object is an `ExitStack`, which lasts until any error has been reported.
    """
    with ExitStack() as stack:
        try:
            if arguments:
                code = commands.main(list(arguments), "bitcraps", standalone_mode=False, obj=stack)
            else:
                code = _run_app(stack)
        except click.exceptions.NoArgsIsHelpError as error:
            click.echo(error.format_message(), err=True)
            return error.exit_code
        except click.Abort, KeyboardInterrupt:
            click.echo(err=True)
            return EXIT_INTERRUPTED
        except Exception as error:
            if (code := _report(error, arguments)) is None:
                raise
    return code if isinstance(code, int) else 0


def _report(error: Exception, arguments: Sequence[str]) -> int | None:
    """Report an error in one line and return the exit code, or None to print a bug's traceback."""
    from node import errors  # It loads the catalog, which `--help` does not need.
    from node.system import is_stderr_a_log

    is_bug = False
    match error:
        case click.ClickException():
            text = errors.printable_line(error.format_message())
            context = error.ctx if isinstance(error, click.UsageError) else None
            command = context.command_path.split()[1:2] if context else ()
            code = EXIT_USAGE if _CHECKING_COMMANDS.intersection(command) else error.exit_code
        case errors.OperatorError():
            text = errors.printable_line(error.terminal_text)
            code = 0 if isinstance(error, errors.RemovedError) else 1
        case OSError() if errors.is_explained(error):
            text = errors.describe_error(error)
            code = 2 if _CHECKING_COMMANDS.intersection(arguments[:1]) else 1
        case _:
            text, code, is_bug = repr(error), 1, True
    if is_stderr_a_log():
        log.error("exit code=%d reason=%s", code, text, exc_info=is_bug and error)
    elif is_bug:
        return None
    else:
        click.echo(f"bitcraps: {text}", err=True)
    return code
