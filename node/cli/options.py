"""Options and input handling shared by the commands: data directory, invites, passphrase."""

__lazy_modules__ = ["node.network.adapter", "node.network.mdns"]  # Few commands use the network.

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial, wraps
from pathlib import Path
from typing import Any, override

import click
import msgspec
import trio

from node import system
from node.errors import OperatorError, unwrap_operator_error
from node.game.parsing import parse_amount
from node.network.adapter import Adapter, bluetooth_notice
from node.network.invite import INVITE_CHARS_MAX, Invite, OtherRulesError, parse_invite
from node.network.mdns import DiscoveredTable, browse_tables, distinct_games, lan_address
from node.network.public_url import IpNetwork, PublicOptions, parse_proxy, parse_public_url
from node.storage.config import DataDir, TableDir
from node.storage.folder import resolve_folder
from node.storage.internet import InternetOptions
from node.storage.keystore import Keys
from node.storage.player import NO_PASSPHRASE, PASSPHRASE_VARIABLE, unlock_keys
from node.storage.table_file import Table, load_table
from node.storage.version_mark import require_no_other_version, require_not_newer
from node.system import is_terminal
from node.text_input import NOT_UTF8, is_text
from transport.base import Address

DATA_VARIABLE = "BITCRAPS_HOME"
DEFAULT_DATA_DIR = system.user_directory("data")
MESSAGE_LINES_MAX, MESSAGE_CHARS_MAX = 1_000, 64 << 10
"""How much of standard input is searched for an invite. An email around one is much shorter."""
INVITES_KEPT, _INVITE_START = 8, "bitcraps"
"""Each further line of input is tried as the rest of the last invites, but only of this many."""


class WholeNumber(click.IntRange):
    """The type of an integer option, which can be written as `parse_amount` allows."""

    @override
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the number. Click handles a sign or a long seed, and reports the errors."""
        number = parse_amount(str(value))
        return int(super().convert(value if number is None else number, param, ctx))


class NoInviteError(OperatorError):
    """Standard input ended without any text where an invite was expected."""


def _to_data_dir(context: click.Context, _parameter: click.Parameter, value: str | None) -> DataDir:
    if value is None:
        if context.params.get("path") or context.params.get("paths"):
            return DataDir(Path(os.devnull))  # The command reads its argument instead.
        raise click.UsageError(
            f"this user has no home directory: choose a folder with --data or {DATA_VARIABLE}"
        )
    with input_validation():
        data_dir = DataDir(resolve_folder(value))
        require_not_newer(data_dir)
        if context.command.name != "app":  # The app opens the other version's page instead.
            require_no_other_version(data_dir)
        return data_dir


data_option = click.option(
    "--data",
    "data_dir",
    callback=_to_data_dir,
    envvar=DATA_VARIABLE,
    default=DEFAULT_DATA_DIR and str(DEFAULT_DATA_DIR),
    show_default=True,
    metavar="DIR",
    help=f"Data directory of this node. Can also be set with {DATA_VARIABLE}.",
)
"""Adds `--data DIR` to a command, as the parameter `data_dir`."""


def command_text(data_dir: DataDir, arguments: str) -> str:
    """Return a `bitcraps` command in backticks for a hint, with `--data` if it is needed."""
    default = os.environ.get(DATA_VARIABLE) or DEFAULT_DATA_DIR
    is_default = default and data_dir.root == Path(os.path.expanduser(default))  # noqa: PTH111  (never raises)
    option = "" if is_default else f" --data {system.quote_path(data_dir.root)}"
    return f"`bitcraps {arguments}{option}`"


@contextmanager
def input_validation() -> Iterator[None]:
    """Convert `OperatorError` to a usage error (exit code 2) while validating input.

    Use this only around code that runs before the command has changed anything.
    """
    try:
        yield
    except OperatorError as error:
        raise click.UsageError(error.terminal_text) from None


def public_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options of `PublicOptions` to a command, collected in the parameter `proxied`."""

    @click.option(
        "--public-url", type=parse_public_url, metavar="https://NAME",
        help="Let phones join from anywhere, through your reverse proxy or tunnel at this address.",
    )  # fmt: skip
    @click.option(
        "--trusted-proxy", "proxies", type=parse_proxy, multiple=True, metavar="IP[/BITS]",
        help="Where that proxy connects from, if not from loopback; repeatable. Without it, "
        "--unattended with --public-url serves phones only on loopback.",
    )  # fmt: skip
    @wraps(command)
    def with_public(
        *args: object, public_url: str | None, proxies: tuple[IpNetwork, ...], **rest: object
    ) -> R:
        if public_url and click.get_current_context().params.get("relay_only"):
            raise click.UsageError("--relay-only opens no port for the proxy of --public-url")
        return command(*args, proxied=PublicOptions(public_url or "", proxies), **rest)

    return with_public


def internet_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options of `InternetOptions` to a command, collected in the parameter `internet`."""

    @click.option(
        "--internet/--no-internet", default=None,
        help="Meet players in other homes through a relay. Default: as in the invite or the "
        "group's last game.",
    )  # fmt: skip
    @click.option(
        "--relay", "relays", multiple=True, metavar="URL",
        help="MQTT broker (wss://...) to use instead of the built-in ones; repeatable. "
        "Implies --internet.",
    )  # fmt: skip
    @click.option(
        "--stun", multiple=True, metavar="HOST:PORT",
        help="STUN server to use instead of the built-in ones; repeatable.",
    )  # fmt: skip
    @click.option(
        "--site", default="", metavar="URL",
        help="The https address of the page with which phones join over the internet.",
    )  # fmt: skip
    @click.option(
        "--relay-only/--direct", default=None,
        help="Never connect directly, so that other players do not learn your IP address.",
    )  # fmt: skip
    @wraps(command)
    def with_internet(*args: object, **values: object) -> R:
        given = {key: values.pop(key) for key in InternetOptions.__struct_encode_fields__}
        with input_validation():
            options = msgspec.convert(given, InternetOptions).validated()
        return command(*args, internet=options, **values)

    return with_internet


table_option = click.option(
    "--table", "table_id", metavar="ID",
    help="Read the table whose id starts with ID, instead of the current table.",
)  # fmt: skip
"""Adds `--table ID` to a command, as the parameter `table_id`, for `select_table`."""


session_option = click.option(
    "--session",
    type=WholeNumber(min=0),
    metavar="SERIAL",
    help="With --roll: the serial number of the game. Default: the newest game.",
)
"""Adds `--session SERIAL` to a command that has `--roll`, as the parameter `session`."""


def select_table(data_dir: DataDir, table_id: str | None) -> TableDir:
    """Return the table whose hexadecimal id starts with `table_id`.

    If `table_id` is None, return the current table.

    Raises:
        OperatorError: There is no such table, or more than one. The message names the next step.
    """
    if table_id is None:
        return data_dir.require_current()
    found = [each for each in data_dir.tables() if each.root.name.startswith(table_id.lower())]
    if len(found) != 1 or not table_id:
        raise OperatorError(
            f"{data_dir.root} has {len(found) or 'no'} tables whose id starts with "
            f"{table_id[:70]!r}: see {command_text(data_dir, 'tables')} for the ids"
        )
    return found[0]


def require_table(data_dir: DataDir) -> Table:
    """Load the current table of a data directory.

    Raises:
        OperatorError: There is no table. The message names the next step.
    """
    return load_table(data_dir.require_current().table)


def discover_tables(listen: Address, *, bluetooth: bool) -> tuple[DiscoveredTable, ...]:
    """Find tables on the LAN and, if enabled, over Bluetooth; print and return the list.

    The LAN is skipped if `listen` is a loopback address.
    """
    is_on_lan = lan_address(listen) is not None
    if not (is_on_lan or bluetooth):
        return ()
    click.echo("Looking for nearby tables...", err=True)
    tables = trio.run(_scan_bluetooth) if bluetooth else ()
    if is_on_lan:
        try:
            tables = trio.run(browse_tables) + tables  # The LAN is faster than Bluetooth.
        except OperatorError as error:
            click.echo(f"Cannot search this network for tables: {error}.", err=True)
            if not tables:
                return ()
    unique_tables = distinct_games(tables)
    if not unique_tables:
        advice = "Some networks isolate their devices; if so, ask for an invite."
        click.echo(f"No tables found. {bluetooth_notice() if bluetooth else advice}", err=True)
    for number, table in enumerate(unique_tables, 1):
        advice = f" ({table.version_text})" if table.version_text else ""
        click.echo(f"{number:3}  {table.name}, with {table.member}{advice}", err=True)
    return unique_tables


async def _scan_bluetooth() -> tuple[DiscoveredTable, ...]:
    try:
        async with Adapter().running() as adapter:
            # One scan can miss a table whose host is busy with another joiner.
            return await adapter.scan() or await adapter.scan() or await adapter.scan()
    except ExceptionGroup as errors:
        raise unwrap_operator_error(errors) from None


def read_invite(arguments: Sequence[str], nearby: Sequence[DiscoveredTable] = ()) -> Invite:
    """Read an invite from command-line arguments, standard input or a terminal prompt.

    Standard input keeps the secret out of the process list, which other users can read. Lines are
    read until they contain a complete invite, because email wraps long lines and people paste
    surrounding text.

    Args:
        arguments: The invite with any surrounding text, `("-",)` for standard input, or empty to
            prompt the user.
        nearby: Discovered tables, which the user can pick by number at the prompt. If there is no
            terminal and exactly one table, that table is used.

    Raises:
        NoInviteError: Standard input is empty.
        OperatorError: No invite was given and there is no terminal to ask for one. Or standard
            input has none within its limits.
    """
    if arguments and arguments != ("-",):
        return parse_invite(" ".join(arguments))
    if not arguments and not is_terminal(sys.stdin):
        if len(nearby) == 1:
            return nearby[0].require_invite()
        raise OperatorError(
            "no invite: pass it as an argument, or pass `-` to read it from standard input"
        )
    text = ""

    def add_line(line: str) -> Invite:
        nonlocal text
        if (number := parse_amount(line)) is not None:
            if 1 <= number <= len(nearby):
                return nearby[number - 1].require_invite()
            raise click.UsageError(f"there is no table number {line.strip()}")
        text = f"{text}{line}\n"[-INVITE_CHARS_MAX * 4 :]
        text = _INVITE_START.join(text.split(_INVITE_START)[-INVITES_KEPT:])
        with suppress(OperatorError):
            return parse_invite(line)  # A complete invite on one line overrides earlier input.
        try:
            return parse_invite(text)
        except OtherRulesError:
            raise
        except OperatorError as error:
            raise click.UsageError(str(error)) from None

    if not arguments:
        prompt = "Table number or invite" if nearby else "Invite"
        return click.prompt(prompt, err=True, value_proc=add_line)
    for line in _input_lines():
        with suppress(click.UsageError):
            return add_line(line)
    if not text.strip():
        raise NoInviteError("no invite: standard input is empty")
    return parse_invite(text)


def _input_lines() -> Iterator[str]:
    """Yield the lines of standard input, long ones in parts. Raises `OperatorError` at a limit."""
    lines = chars = 0
    while line := sys.stdin.readline(INVITE_CHARS_MAX + 2):
        if not is_text(line):
            raise OperatorError(f"cannot read an invite from standard input: {NOT_UTF8}")
        lines, chars = lines + 1, chars + len(line)
        if lines > MESSAGE_LINES_MAX or chars > MESSAGE_CHARS_MAX:
            raise OperatorError(
                f"standard input has no invite within the limit of {MESSAGE_LINES_MAX:,} lines "
                f"and {MESSAGE_CHARS_MAX:,} characters: pass only the invite"
            )
        yield line


def ask_new_passphrase() -> str:
    """Return the passphrase for a new key file, from the environment or a confirming prompt."""
    if passphrase := os.environ.get(PASSPHRASE_VARIABLE):
        return passphrase
    if not is_terminal(sys.stdin):
        raise OperatorError(NO_PASSPHRASE)
    return str(click.prompt("Passphrase", hide_input=True, confirmation_prompt=True, err=True))


def unlock(data_dir: DataDir) -> Keys:
    """Load the player's keys. If a passphrase is needed and there is a terminal, prompt for it."""
    ask = partial(click.prompt, "Passphrase", hide_input=True, err=True)
    return unlock_keys(data_dir, ask if is_terminal(sys.stdin) else None)
