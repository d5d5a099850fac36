"""What commands share: the data folder, the passphrase, and how input is refused before anything."""

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import ParamSpec, TypeVar

import click
import trio

from node.cli.bluetooth import look_by_bluetooth
from node.errors import OperatorError
from node.network.invite import INVITE_CHARS_MAX, Invite, parse_invite
from node.network.mdns import DiscoveredTable, browse_tables, lan_address
from node.storage.config import DataDir
from node.storage.files import read_posted
from node.storage.keystore import Keys, is_sealed, load_keys
from node.storage.table_file import Table, load_table
from transport.base import Address

DATA_VARIABLE = "BITCRAPS_HOME"
PASSPHRASE_VARIABLE = "BITCRAPS_PASSPHRASE"  # noqa: S105  (a name, not a secret)

P = ParamSpec("P")
R = TypeVar("R")


def _to_folder(_context: click.Context, _parameter: click.Parameter, value: str) -> DataDir:
    path = Path(value).expanduser()
    if not value or (path.exists() and not path.is_dir()):
        raise click.BadParameter(f"{value!r} is not a folder")
    return DataDir(path)


def data_option(command: Callable[P, R]) -> Callable[P, R]:
    """Add `--data DIR`, which becomes the parameter `folder`."""
    return click.option(
        "--data",
        "folder",
        callback=_to_folder,
        envvar=DATA_VARIABLE,
        default="~/.bitcraps",
        show_default=True,
        metavar="DIR",
        help=f"Folder of this node's files; {DATA_VARIABLE} sets it too.",
    )(command)


@contextmanager
def checking_input() -> Iterator[None]:
    """Turn what is refused inside into a usage error: nothing has been changed yet."""
    try:
        yield
    except OperatorError as error:
        raise click.UsageError(str(error)) from None


def table_of(folder: DataDir) -> Table:
    """Return the folder's table; raises `OperatorError` that says how to get to one."""
    if folder.table.exists():
        return load_table(folder.table)
    if waiting := read_posted(folder.lobby):
        raise OperatorError(waiting)
    if folder.config.exists():
        raise OperatorError(
            f"{folder.root} has no table yet: `host` opens one, `join` takes a seat with an invite"
        )
    raise OperatorError(f"{folder.root} has no table: make this folder with `init`")


def discover_tables(listen: Address, *, bluetooth: bool) -> tuple[DiscoveredTable, ...]:
    """Return the tables on this network or within reach of Bluetooth; tell a person what was found.

    Who will listen to this computer alone is not at a network.
    """
    is_in_network = lan_address(listen) is not None
    if not (is_in_network or bluetooth):
        return ()
    click.echo("Looking for tables near by ...", err=True)
    tables = trio.run(look_by_bluetooth) if bluetooth else ()
    if is_in_network:
        try:
            tables += trio.run(browse_tables)  # the later one counts: a network is the faster way
        except OperatorError as error:
            click.echo(f"No table can be found in this network: {error}.", err=True)
            if not tables:
                return ()
    found = tuple({table.invite.lobby_id: table for table in tables}.values())
    if not found:
        click.echo(
            "None is announced here. Some networks keep their devices apart: then ask for an invite.",
            err=True,
        )
    for number, table in enumerate(found, 1):
        click.echo(f"{number:3}  {table.name}, where {table.member} sits", err=True)
    return found


def read_invite(words: Sequence[str], near: Sequence[DiscoveredTable] = ()) -> Invite:
    """Return the invite in the words of a command, or in standard input if they are `-` or none.

    If there are none, the number of a table `near` by will do as well, and no terminal is needed where
    there is just one.

    Standard input keeps the secret out of the list of processes, which others on this computer can
    read. It is read up to the line with which the invite is whole: mail breaks lines, and who
    copies takes what stands around it.

    Raises:
        OperatorError: There is none, and no terminal to type it.
    """
    if words and words != ("-",):
        return parse_invite(" ".join(words))
    if not words and not sys.stdin.isatty():
        if len(near) == 1:
            return near[0].invite
        raise OperatorError("no invite: name it, or `-` to have it read from standard input")
    text = ""
    numbers = [str(number) for number in range(1, len(near) + 1)]

    def add(line: str) -> Invite:
        nonlocal text
        if line.strip() in numbers:
            return near[int(line) - 1].invite
        if line.strip().isdecimal():
            raise click.UsageError(f"no table has the number {line.strip()}")
        text = f"{text}{line}\n"[-INVITE_CHARS_MAX * 4 :]
        with suppress(OperatorError):
            return parse_invite(line)  # whatever was typed before
        try:
            return parse_invite(text)
        except OperatorError as error:
            raise click.UsageError(str(error)) from None

    if not words:
        asked = "Number, or an invite" if near else "Invite"
        return click.prompt(asked, err=True, value_proc=add)
    while line := sys.stdin.readline(INVITE_CHARS_MAX + 2):
        with suppress(click.UsageError):
            return add(line)
    return parse_invite(text)


def code_option(command: Callable[P, R]) -> Callable[P, R]:
    """Add `--qr`, which becomes the parameter `qr`."""
    return click.option("--qr", is_flag=True, help="Show the invite also as a code to scan.")(
        command
    )


def print_invite(invite: str, *, qr: bool) -> None:
    """Print an invite alone on its line of standard output, its code to standard error."""
    if qr:
        import segno

        segno.make(invite, error="l").terminal(out=sys.stderr, compact=True)
    click.echo(invite)


def ask_new_passphrase() -> str:
    """Return the passphrase for a new key file, from the environment or typed twice."""
    if given := os.environ.get(PASSPHRASE_VARIABLE):
        return given
    _need_terminal()
    return str(click.prompt("Passphrase", hide_input=True, confirmation_prompt=True, err=True))


def unlock(folder: DataDir) -> Keys:
    """Read the node's keys, asking for a passphrase if they are sealed; raises `OperatorError`."""
    if folder.moved.exists():
        raise OperatorError(
            f"the seat of {folder.root} has moved into {folder.moved.read_text('utf-8')}: play where you "
            "took that file, or `import` it here"
        )
    if not is_sealed(folder.identity):
        return load_keys(folder.identity)
    given = os.environ.get(PASSPHRASE_VARIABLE)
    if not given:
        _need_terminal()
        given = str(click.prompt("Passphrase", hide_input=True, err=True))
    return load_keys(folder.identity, given)


def _need_terminal() -> None:
    if not sys.stdin.isatty():
        raise OperatorError(
            f"a passphrase is needed and there is no terminal to type it: set {PASSPHRASE_VARIABLE}"
        )
