"""The options of the commands that run a node: its player, its servers and its links."""

import logging
import math
from collections.abc import Callable
from contextlib import ExitStack
from functools import wraps
from typing import override

import click

from node.app.run import RunOptions
from node.app.table_services import BotOptions
from node.bots.strategies import is_strategy_file, strategies_of
from node.bots.strategies.user_file import check_strategy_file
from node.cli.options import WholeNumber, input_validation, internet_options, public_options
from node.game.params import PLAYERS_MAX
from node.game.registry import BUILT_IN, all_games
from node.group.admission.addresses import SEATS_PER_ADDRESS
from node.group.admission.policy import Approves
from node.lifecycle.node import NodeOptions
from node.network.public_url import PublicOptions
from node.recording.stderr_log import logging_to_stderr
from node.storage.internet import InternetOptions
from transport.base import Address, parse_address

_STRATEGY_NAMES = tuple(dict.fromkeys(name for game in BUILT_IN for name in strategies_of(game)))
_LOG_LEVELS = {"info": logging.INFO, "debug": logging.DEBUG}
OPTION_SECTIONS = {
    "Options for bots": ("bot", "rolls", "pace", "votes_with"),
    "Options for operators": (
        "listen", "public", "page_port", "relays", "stun", "site", "no_vote", "admit_all",
        "public_url", "proxies", "seats_per_address", "standby", "exit_on_eof", "metrics",
        "log_format", "log_level",
    ),
}  # fmt: skip
"""The parameters that most players never need, by the title of their section in the help."""


class NodeCommand(click.Command):
    """A command that runs a node. Its help has the sections of `OPTION_SECTIONS`."""

    def help_sections(self, context: click.Context) -> dict[str, list[tuple[str, str]]]:
        """Return the (usage, help text) of each option, by the title of its section in `--help`.

        The general options come first, followed by the sections of `OPTION_SECTIONS`.
        """
        options = (each for each in self.get_params(context) if isinstance(each, click.Option))
        rows = {each.name: row for each in options if (row := each.get_help_record(context))}
        sections = {
            title: [rows.pop(name) for name in names if name in rows]
            for title, names in OPTION_SECTIONS.items()
        }
        return {"Options": list(rows.values()), **sections}

    @override
    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the options to the `--help` text, grouped under section titles."""
        for title, rows in self.help_sections(ctx).items():
            with formatter.section(title):
                formatter.write_dl(rows)


def page_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add `--page` and `--page-port` to a command, combined in the parameter `page_port`.

    `page_port` is the value of `--page-port`, 0 (any free port) if only `--page` is given, or None
    if neither option is given.
    """

    @click.option("--page", is_flag=True, help="Also show the table in your browser.")
    @click.option(
        "--page-port", type=WholeNumber(1, 65_535), metavar="PORT",
        help="Like --page, but on this loopback port, for example to forward it with `ssh -L`.",
    )  # fmt: skip
    @wraps(command)
    def with_page_port(*args: object, page: bool, page_port: int | None, **rest: object) -> R:
        return command(*args, page_port=page_port or (0 if page else None), **rest)

    return with_page_port


guests_option = click.option(
    "--guests", is_flag=True,
    help="Let people on your network play from just a browser.",
)  # fmt: skip
"""Adds the `--guests` option to a command."""


seats_per_address_option = click.option(
    "--seats-per-address", type=WholeNumber(0, PLAYERS_MAX), default=SEATS_PER_ADDRESS, metavar="N",
    help="Ask before more than N phones join from one address. 0 is no limit.",
)  # fmt: skip
"""Adds the `--seats-per-address` option to a command."""


bluetooth_option = click.option(
    "--bluetooth", is_flag=True,
    help="Also connect to nearby players over Bluetooth, without a network. The host needs Linux.",
)  # fmt: skip
"""Adds the `--bluetooth` flag to a command."""


no_vote_option = click.option(
    "--no-vote",
    is_flag=True,
    help="Play without voting on blocks, so that the table never waits for this computer.",
)


def _parse_metrics_address(text: str) -> Address:
    return parse_address(f"127.0.0.1:{text}" if text.isdigit() else text)


def monitoring_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add `--metrics`, `--log-format` and `--log-level` to a command. The level is a number."""
    metrics = click.option(
        "--metrics", type=_parse_metrics_address, metavar="ADDRESS",
        help="Serve /health and Prometheus /metrics on HOST:PORT, or on a loopback PORT.",
    )  # fmt: skip
    log_format = click.option(
        "--log-format", type=click.Choice(("text", "json")), default="text", show_default=True,
        help="Format of `node.log`, and of standard error if that is not a terminal.",
    )  # fmt: skip
    log_level = click.option(
        "--log-level", type=click.Choice(tuple(_LOG_LEVELS)), default="info", show_default=True,
        callback=lambda _context, _option, name: _LOG_LEVELS[name],
        help="With debug, those logs also show failed dials and other routine failures.",
    )  # fmt: skip
    return metrics(log_format(log_level(command)))


def start_stderr_log(level: int, *, as_json: bool) -> None:
    """Apply `logging_to_stderr` until the command has ended and its error is reported."""
    stack = click.get_current_context().ensure_object(ExitStack)
    stack.enter_context(logging_to_stderr(level, as_json=as_json))


def _check_bot(bot: str) -> str:
    """Check that `--bot` names a valid strategy file, or a built-in strategy of any game.

    Whether the strategy suits the table's game cannot be checked, because that is not known yet.
    """
    if is_strategy_file(bot):
        with input_validation():
            check_strategy_file(bot)
    elif bot not in _STRATEGY_NAMES:
        names = dict.fromkeys(name for game in all_games() for name in strategies_of(game.name))
        if bot not in names:
            raise click.BadParameter(
                f"{bot!r} is not one of {', '.join(names)}, or a file that ends in .py"
            )
    return bot


def _bot_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options of `BotOptions` to a command, collected in the parameter `bot`."""

    @click.option(
        "--bot",
        type=_check_bot,
        metavar="STRATEGY",
        help="Let a bot play with the strategy in a Python file of your own (FILE.py), or with a "
        f"built-in one: {', '.join(_STRATEGY_NAMES)}.",
    )
    @click.option(
        "--rolls",
        type=WholeNumber(min=0),
        metavar="N",
        help="With --bot: stop betting and rolling after N rolls.",
    )
    @click.option(
        "--pace",
        type=click.FloatRange(0, 3600),
        default=0,
        show_default=True,
        metavar="SECONDS",
        help="With --bot: seconds to wait between betting and rolling.",
    )
    @click.option(
        "--votes-with",
        type=bytes.fromhex,
        default="",
        metavar="KEY",
        help="Let the bot repeat the votes of the player with this identity key, as in practice.",
    )
    @wraps(command)
    def with_bot(
        *args: object,
        bot: str | None,
        rolls: int | None,
        pace: float,
        votes_with: bytes,
        **rest: object,
    ) -> R:
        if math.isnan(pace):  # NaN passes click's range check.
            raise click.UsageError("--pace nan is not in the range 0<=x<=3600")
        if bot is None and (rolls is not None or pace):
            raise click.UsageError("--rolls and --pace need a bot: choose one with --bot")
        options = None if bot is None else BotOptions(bot, rolls, pace, votes_with)
        return command(*args, bot=options, **rest)

    return with_bot


def run_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options of `RunOptions` to a command, collected in the parameter `options`."""

    @page_options
    @internet_options
    @_bot_options
    @click.option(
        "--exit-on-eof",
        is_flag=True,
        help="Exit when standard input closes. For nodes started by another program.",
    )
    @click.option(
        "--admit-all",
        is_flag=True,
        help="Approve every request to join. A bot approves those who have an invite.",
    )
    @seats_per_address_option
    @monitoring_options
    @no_vote_option
    @bluetooth_option
    @guests_option
    @public_options
    @wraps(command)
    def with_options(
        *args: object,
        bot: BotOptions | None,
        exit_on_eof: bool,
        admit_all: bool,
        seats_per_address: int,
        no_vote: bool,
        page_port: int | None,
        guests: bool,
        bluetooth: bool,
        internet: InternetOptions,
        proxied: PublicOptions,
        log_format: str,
        log_level: int,
        metrics: Address | None,
        **rest: object,
    ) -> R:
        approves = Approves.NOBODY if bot is None else Approves.INVITED
        options = RunOptions(
            node=NodeOptions(
                votes=not no_vote,
                approves=Approves.EVERYONE if admit_all else approves,
                seats_per_address=seats_per_address,
                bluetooth=bluetooth,
                internet=internet,
                public=proxied,
                json_log=log_format == "json",
                log_level=log_level,
            ),
            bot=bot,
            exit_on_eof=exit_on_eof,
            page_port=page_port,
            guests=guests or bool(proxied.url),
            metrics=metrics,
        )
        # At a prompt, standard error carries the questions and answers.
        never_asks = click.get_current_context().command.name == "run" or rest.get("unattended")
        if never_asks or not options.is_interactive:
            start_stderr_log(log_level, as_json=options.node.json_log)
        return command(*args, options=options, **rest)

    return with_options
