"""The command line: which commands there are, and what their outcomes are worth as exit codes.

0 is success. 2 says that the words, a setting or a file cannot be used: nothing was begun. 1 is what
was begun and refused or went wrong, such as a port in use; 130 an interruption. `verify`, `prove` and
`receipt` give verdicts. Each refusal is one sentence on stderr that names the value and the limit.
"""

from collections.abc import Iterator, Mapping, Sequence
from importlib import import_module
from types import MappingProxyType

import click

from node.cli.broken_pipe import PipedGroup
from node.cli.lifecycle import INTERRUPTED, UNUSABLE
from node.errors import LeftTableError, OperatorError

_VERDICTS = frozenset({"log", "prove", "receipt", "verify"})
_HOMES = MappingProxyType({
    "demo": "demo", "init": "init", "host": "lobby", "join": "lobby", "play": "play",
    "status": "status", "run": "play", "limits": "limits", "invite": "members",
    "admit": "members", "vote": "members", "retire": "members", "export": "seat_export",
    "import": "seat_export", "odds": "odds", "simulate": "simulate", "fairness": "fairness",
    "verify": "proofs", "prove": "proofs", "receipt": "proofs", "log": "log", "doctor": "doctor",
})  # fmt: skip
"""In which module of `node/cli` each command is, those that come first in the order of their use."""


class _Commands(Mapping[str, click.Command]):
    """The commands by name, each imported when it is asked for: most need little of the program."""

    # `typing.override` came with Python 3.12.
    def __getitem__(self, name: str) -> click.Command:  # type: ignore[explicit-override]
        module = import_module(f"node.cli.{_HOMES[name]}")
        command = getattr(module, "import_" if name == "import" else name)
        assert isinstance(command, click.Command)
        return command

    def __iter__(self) -> Iterator[str]:  # type: ignore[explicit-override]
        return iter(_HOMES)

    def __len__(self) -> int:  # type: ignore[explicit-override]
        return len(_HOMES)


class _InOrder(PipedGroup):
    """A group that lists its commands as they stand: the first ones first."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # type: ignore[explicit-override]
        """Return the names."""
        del ctx
        return list(self.commands)


@click.group(
    cls=_InOrder, commands=_Commands(), context_settings={"help_option_names": ["-h", "--help"]}
)
@click.version_option(package_name="bitcraps", message="BitCraps %(version)s")
def commands() -> None:
    """A dice table with no house and no server, among friends."""


def run_command(arguments: Sequence[str]) -> int:
    """Run one command line and return its exit code."""
    try:
        code = commands.main(list(arguments), prog_name="bitcraps", standalone_mode=False)
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message(), err=True)
        return error.exit_code
    except click.UsageError as error:
        click.echo(f"bitcraps: {_one_line(error.format_message())}", err=True)
        words = "" if error.ctx is None else error.ctx.command_path
        return UNUSABLE if _VERDICTS & set(words.split()[1:2]) else error.exit_code
    except click.ClickException as error:
        click.echo(f"bitcraps: {_one_line(error.format_message())}", err=True)
        return error.exit_code
    except LeftTableError as error:
        click.echo(f"bitcraps: {_one_line(str(error))}", err=True)
        return 0
    except OperatorError as error:
        click.echo(f"bitcraps: {_one_line(str(error))}", err=True)
        return 1
    except (click.Abort, KeyboardInterrupt):
        click.echo(err=True)
        return INTERRUPTED
    return code if isinstance(code, int) else 0


def _one_line(text: str) -> str:
    return " ".join(text.split())
