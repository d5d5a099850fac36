"""`bitcraps run` and `bitcraps play`: run a node, with a bot or a terminal as its player."""

import math
import secrets
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial, wraps
from typing import TYPE_CHECKING, TypeVar

import click
import trio

from node.app.signals import run_until_ended, unwrap_operator_error
from node.app.standby import fork_standby
from node.bots.player import AutoApprover, Bot, agree_to_offers
from node.bots.strategies import STRATEGIES, check_strategy, find_strategy, is_strategy_file
from node.bots.strategies.moves import Strategy
from node.bots.strategies.user_file import StrategyError, check_strategy_file
from node.cli.bluetooth import bluetooth_option, open_bluetooth
from node.cli.options import (
    command_text,
    data_option,
    input_validation,
    internet_options,
    print_notice,
    require_table,
    unlock,
)
from node.cli.web import add_gateway, guests_option, new_guest_server, page_options, serve_web_ui
from node.control.control import Control, NodeAccess
from node.control.control_socket import ControlClient, open_control
from node.errors import NodeEndedError, OperatorError, install_hint, printable_line
from node.game.registry import NUMBERS
from node.game.rules import GameRules
from node.lifecycle.next_game import hand_over
from node.lifecycle.startup import serve_node
from node.network.mdns import LAN_POLL_SECONDS, advertise_table
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import Config, DataDir, read_config
from node.storage.internet import NO_OPTIONS, InternetOptions, InternetSettings
from node.storage.keystore import Keys
from node.storage.table_file import Table, params_of, rules_of
from node.system import is_terminal
from node.terminal.console import ReadLine, keyboard, run_terminal
from node.terminal.status_text import QUIT_DETACHES, QUIT_STOPS_NODE, QuitTexts

if TYPE_CHECKING:
    from node.web.guests import GuestServer

R = TypeVar("R")
_STRATEGY_NAMES = tuple(
    dict.fromkeys(name for strategies in STRATEGIES.values() for name in strategies)
)
RECONNECT_TIMEOUT_SECONDS = 10
"""How long a terminal waits for a standby process to replace a node that has stopped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SeatOptions:
    """Command-line options that select a node's player and its extra services.

    The player is a bot if `bot` is set, else the user if there is a terminal, else nobody.

    Attributes:
        bot: The name of the bot's strategy, or the path of its file.
        rolls: The bot stops betting once this many rolls are settled.
        pace: Seconds between the bot's bets and its roll.
        exit_on_eof: Stop the node when standard input closes.
        admit_all: Approve every request to join. Always true for a bot.
        lobby_guests: Approve the guests with these names, whom the player saw in the lobby.
        votes: Ask for a vote, so that this node is a validator.
        page_port: Serve the web UI on this loopback port, or on any free one if it is 0.
        guests: The number of seats for players who have only a browser.
        bluetooth: Also connect to nearby peers over Bluetooth.
        internet: The options for internet play.
        json_log: Write `node.log` as JSON lines.
        metrics: The loopback port for `/metrics` and `/health`.
    """

    bot: str | None
    rolls: int | None
    pace: float
    exit_on_eof: bool
    admit_all: bool
    lobby_guests: tuple[str, ...] = ()
    votes: bool = True
    page_port: int | None = None
    guests: int | None = None
    bluetooth: bool = False
    internet: InternetOptions = NO_OPTIONS
    json_log: bool = False
    metrics: int | None = None


_MONITORING_OPTIONS = (
    click.option(
        "--log-format",
        type=click.Choice(("text", "json")),
        default="text",
        show_default=True,
        help="Format of the node's log file, `node.log`.",
    ),
    click.option(
        "--metrics",
        type=click.IntRange(0, 65_535),
        metavar="PORT",
        help="Serve Prometheus /metrics and /health on this loopback port.",
    ),
)
"""Options for monitoring a node."""


_no_vote_option = click.option(
    "--no-vote",
    is_flag=True,
    help="Play without voting on blocks, so that the table never waits for this computer.",
)


def _check_bot(_context: click.Context, _option: click.Parameter, bot: str | None) -> str | None:
    """Check `--bot` as far as possible while the table's game is not known."""
    if bot is not None and is_strategy_file(bot):
        with input_validation():
            check_strategy_file(bot)
    elif bot is not None and bot not in _STRATEGY_NAMES:
        raise click.BadParameter(
            f"{bot!r} is not one of {', '.join(_STRATEGY_NAMES)}, or a file that ends in .py"
        )
    return bot


_bot_option = click.option(
    "--bot",
    callback=_check_bot,
    metavar="STRATEGY",
    help="Let a bot play with the strategy in a Python file of your own (FILE.py), or with a "
    f"built-in one: {', '.join(_STRATEGY_NAMES)}.",
)


def seat_options(command: Callable[..., R]) -> Callable[..., R]:
    """Add the options of `SeatOptions` to a command, collected in the parameter `seat`."""

    @wraps(command)
    def with_seat(
        *args: object,
        bot: str | None,
        rolls: int | None,
        pace: float,
        exit_on_eof: bool,
        admit_all: bool,
        no_vote: bool,
        page_port: int | None,
        guests: int | None,
        bluetooth: bool,
        internet: InternetOptions,
        log_format: str,
        metrics: int | None,
        **rest: object,
    ) -> R:
        if math.isnan(pace):  # NaN passes click's range check.
            raise click.UsageError("--pace nan is not in the range 0<=x<=3600")
        if bot is None and (rolls is not None or pace):
            raise click.UsageError("--rolls and --pace need a bot: choose one with --bot")
        seat = SeatOptions(
            bot=bot, rolls=rolls, pace=pace, exit_on_eof=exit_on_eof,
            admit_all=admit_all or bot is not None, votes=not no_vote,
            page_port=page_port, guests=guests, bluetooth=bluetooth, internet=internet,
            json_log=log_format == "json", metrics=metrics,
        )  # fmt: skip
        return command(*args, seat=seat, **rest)

    for option in (
        guests_option,
        bluetooth_option,
        _no_vote_option,
        *_MONITORING_OPTIONS,
        click.option(
            "--admit-all",
            is_flag=True,
            help="Approve every request to join. A bot always does.",
        ),
        click.option(
            "--exit-on-eof",
            is_flag=True,
            help="Exit when standard input closes. For nodes started by another program.",
        ),
        click.option(
            "--pace",
            type=click.FloatRange(0, 3600),
            default=0,
            show_default=True,
            metavar="SECONDS",
            help="With --bot: seconds to wait between betting and rolling.",
        ),
        click.option(
            "--rolls",
            type=click.IntRange(min=0),
            metavar="N",
            help="With --bot: stop betting and rolling after N rolls.",
        ),
        _bot_option,
    ):
        with_seat = option(with_seat)
    return page_options(internet_options(with_seat))


@click.command()
@data_option
@click.option(
    "--standby",
    is_flag=True,
    help="Keep a standby process that takes over if this one crashes or hangs.",
)
@seat_options
def run(data_dir: DataDir, seat: SeatOptions, standby: bool) -> int | None:
    """Run the node without the terminal UI, for example as a service.

    Add --bot to let a bot play, or attach a terminal later with `bitcraps play`.
    """
    with input_validation():
        table, keys, config = _load(data_dir)
        check_strategy(rules_of(table), seat.bot)

    async def serve(on_started: Callable[[], None] = lambda: None) -> int:
        table = require_table(data_dir)  # A standby may take over after a move to another table.
        return await run_seat(
            data_dir, table, keys, config, seat, interactive=False, on_started=on_started
        )

    if not standby:
        return run_until_ended(serve, exit_on_eof=seat.exit_on_eof)
    heartbeat = fork_standby(data_dir)

    async def serve_with_heartbeat() -> int:
        async with trio.open_nursery() as nursery:
            # Start the heartbeat only once the node runs. Otherwise the standby would kill a node
            # that starts slowly, and then be killed by its own standby for the same reason.
            code = await serve(on_started=partial(nursery.start_soon, heartbeat.beat))
            nursery.cancel_scope.cancel()
        return code

    with heartbeat.running():
        return run_until_ended(serve_with_heartbeat, exit_on_eof=seat.exit_on_eof)


@click.command()
@data_option
@page_options
@guests_option
@bluetooth_option
@_no_vote_option
def play(
    data_dir: DataDir, *, page_port: int | None, guests: int | None, bluetooth: bool, no_vote: bool
) -> int | None:
    """Play in the terminal, starting your node if necessary.

    With --page or --guests, the table also opens in your browser. Commands can come from a pipe;
    each one then completes before the next is read.
    """
    with input_validation():
        table = require_table(data_dir)

    async def attach(guest_server: "GuestServer | None" = None) -> int:
        try:
            client = await open_control(data_dir.root)
        except OperatorError:
            with input_validation():
                _, keys, config = _load(data_dir)
            seat = replace(DEFAULT_SEAT, bluetooth=bluetooth, votes=not no_vote)
            return await run_seat(
                data_dir, table, keys, config, seat, interactive=True, guest_server=guest_server
            )
        farewell = QUIT_DETACHES.farewell.replace("`bitcraps play`", command_text(data_dir, "play"))
        await attach_terminal(data_dir, client, replace(QUIT_DETACHES, farewell=farewell))
        return 0

    async def attach_with_page() -> int:
        async with serve_web_ui(data_dir, guests, page_port) as guest_server:
            return await attach(guest_server)

    return run_until_ended(attach_with_page if page_port is not None or guests else attach)


DEFAULT_SEAT = SeatOptions(bot=None, rolls=None, pace=0, exit_on_eof=False, admit_all=False)


def _load(data_dir: DataDir) -> tuple[Table, Keys, Config]:
    return require_table(data_dir), unlock(data_dir), read_config(data_dir)


def _make_strategy(rules: GameRules, name: str) -> Strategy:
    """Return the named strategy, or the game's first one after a move to a game that lacks it.

    Raises:
        StrategyError: The strategy's file cannot be read or compiled.
    """
    strategies = STRATEGIES[NUMBERS[rules.name]]
    if not (is_strategy_file(name) or name in strategies):
        name = next(iter(strategies))
    return find_strategy(rules, name, partial(click.echo, err=True))(rules, secrets.randbits(64))


async def run_seat(
    data_dir: DataDir,
    table: Table,
    keys: Keys,
    config: Config,
    seat: SeatOptions,
    *,
    interactive: bool | None = None,
    read: ReadLine | None = None,
    on_started: Callable[[], None] = lambda: None,
    guest_server: "GuestServer | None" = None,
) -> int:
    """Run the node and its player until the user quits or the node is stopped.

    When the node moves to another table, it starts again there. Standard input, the web servers
    and the metrics server stay open meanwhile.

    Args:
        data_dir: The node's data directory.
        table: The first table to play at.
        keys: The node's unlocked keys.
        config: The node's settings.
        seat: The player and the extra services to run.
        interactive: Whether to run the terminal UI. None means: if standard input is a terminal.
        read: The source of input lines, if the caller is already reading standard input.
        on_started: Called once the node is running.
        guest_server: The guest server of the caller's own web UI, if it has one.

    Returns:
        The exit code.
    """
    check_strategy(rules_of(table), seat.bot)
    if interactive is None:
        interactive = is_terminal(sys.stdin) and not seat.exit_on_eof
    async with AsyncExitStack() as stack:
        bluetooth = await stack.enter_async_context(open_bluetooth(keys, enabled=seat.bluetooth))
        if interactive and read is None and not seat.bot:
            read = await stack.enter_async_context(keyboard())
        services = await stack.enter_async_context(trio.open_nursery())
        serve = partial(
            serve_node, json_log=seat.json_log, bluetooth=bluetooth, internet=seat.internet
        )
        monitored: Control | None = None
        previous: ProtocolRuntime | None = None
        while True:
            async with trio.open_nursery() as nursery:
                runtime: ProtocolRuntime = await nursery.start(serve, data_dir, table, keys, config)
                if runtime.mesh.internet is not None:
                    print_notice(runtime.mesh.internet.notice)
                click.echo(f"{table.descriptor.name}: at the table", err=True)
                if monitored is None:
                    on_started()
                    monitored = Control(runtime)
                    if seat.metrics is not None:
                        services.start_soon(_serve_metrics, monitored, seat.metrics)
                    services.start_soon(
                        _serve_browsers, data_dir, seat, keys, runtime.mesh.internet, guest_server
                    )
                monitored.follow(runtime)
                if previous is not None:
                    hand_over(previous, runtime, nursery)
                    previous = None  # Free the old table's state.
                _start_table_tasks(nursery, runtime, seat, config.nickname)
                await _run_player(runtime, seat, read if interactive else None)
            if runtime.next_table is None:
                break
            previous, table = runtime, runtime.next_table
            seat = replace(seat, lobby_guests=())  # At the next table, anyone can take these names.
        services.cancel_scope.cancel()
    return 0


def _start_table_tasks(
    nursery: trio.Nursery, runtime: ProtocolRuntime, seat: SeatOptions, nickname: str
) -> None:
    """Start the tasks that end when the node leaves this table."""
    nursery.start_soon(_request_vote, runtime, seat)
    if seat.admit_all or seat.lobby_guests:
        approver = AutoApprover(Control(runtime), None if seat.admit_all else seat.lobby_guests)
        nursery.start_soon(_run_until_node_stops, approver.run)
    if not seat.bot:  # A bot's table is not advertised, because a bot admits everyone.
        nursery.start_soon(_advertise, runtime, nickname)
        return
    nursery.start_soon(_run_until_node_stops, partial(agree_to_offers, Control(runtime)))
    if runtime.rejoining is not None:
        nursery.start_soon(runtime.rejoining.accept_for_bot)


async def _run_player(runtime: ProtocolRuntime, seat: SeatOptions, read: ReadLine | None) -> None:
    """Run the bot, or else the terminal if there is input to `read`, at one table."""
    rules = rules_of(runtime.table)
    if seat.bot:
        # Wait for other players for half of the time until the automatic roll, in seconds.
        ready_timeout = params_of(runtime.table).betting_max_ms / 2000
        try:
            bot = Bot(
                Control(runtime), _make_strategy(rules, seat.bot), rules,
                pace_seconds=seat.pace, ready_timeout_seconds=ready_timeout,
            )  # fmt: skip
            await _run_until_node_stops(partial(bot.run, seat.rolls))
        except* StrategyError as errors:
            # The other players may need this node's vote, so only the bot stops.
            click.echo(f"bitcraps: {printable_line(str(unwrap_operator_error(errors)))}", err=True)
            click.echo(
                "The bot has stopped betting, and the node keeps running. Correct the file, then "
                "restart the node.",
                err=True,
            )
    elif read is not None:
        await _run_until_node_stops(
            partial(run_terminal, Control(runtime), rules, quit_texts=QUIT_STOPS_NODE, read=read)
        )
        runtime.stop()


async def _request_vote(runtime: ProtocolRuntime, seat: SeatOptions) -> None:
    """Ask for a vote, or give it up with --no-vote, unless the node stops first."""
    async with trio.open_nursery() as nursery:
        request = partial(runtime.departure.request_vote, votes=seat.votes)
        nursery.start_soon(_run_until_node_stops, request)
        await runtime.ended.wait()
        nursery.cancel_scope.cancel()


async def _advertise(runtime: ProtocolRuntime, nickname: str) -> None:
    """Advertise the table on the LAN and over Bluetooth until the node stops."""
    advertisement = (
        runtime.bound_addresses[0],
        runtime.nearby_invite,
        runtime.table.descriptor.name,
        nickname,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(advertise_table, *advertisement)
        while runtime.mesh.local_links is not None and not runtime.ended.is_set():
            runtime.mesh.local_links.advertise(*advertisement)  # The table may have been locked.
            with trio.move_on_after(LAN_POLL_SECONDS):
                await runtime.ended.wait()
        await runtime.ended.wait()
        nursery.cancel_scope.cancel()


async def _serve_metrics(node: NodeAccess, port: int) -> None:
    try:
        from node.web.metrics import serve_metrics
    except ImportError:
        raise OperatorError(
            f"--metrics needs a package that is not installed: {install_hint('metrics')}"
        ) from None
    async with trio.open_nursery() as nursery:
        bound_port = await nursery.start(serve_metrics, node, port)
        click.echo(f"Metrics: http://127.0.0.1:{bound_port}/metrics", err=True)


async def _serve_browsers(
    data_dir: DataDir,
    seat: SeatOptions,
    keys: Keys,
    settings: InternetSettings | None,
    guest_server: "GuestServer | None",
) -> None:
    """Serve the web UI if the player asked for it. With internet play, serve remote guests."""
    use_internet = partial(add_gateway, settings=settings, keys=keys)
    if guest_server is not None:
        use_internet(guest_server)
    elif seat.page_port is not None or seat.guests is not None:
        async with serve_web_ui(data_dir, seat.guests, seat.page_port, use_internet):
            await trio.sleep_forever()
    elif settings is not None:
        use_internet(guest_server := new_guest_server(data_dir))
        await guest_server.serve_remote_guests()


async def _run_until_node_stops(client: Callable[[], Awaitable[None]]) -> None:
    """Run a client of this process's node, and return quietly if the node stops.

    The node reports the reason itself.
    """
    try:
        await client()
    except* NodeEndedError:
        pass


async def attach_terminal(
    data_dir: DataDir, client: ControlClient, quit_texts: QuitTexts, first: str = ""
) -> None:
    """Run the terminal for a node in another process, reconnecting after a restart or move."""
    is_playing = True
    async with keyboard() as read:
        while is_playing:
            table = require_table(data_dir)
            async with client:
                try:
                    await run_terminal(
                        client, rules_of(table), quit_texts=quit_texts, first=first, read=read
                    )
                    is_playing = False
                except* NodeEndedError:
                    if require_table(data_dir).chain_id == table.chain_id:
                        click.echo("\n  The node has stopped. Reconnecting...")
            if is_playing:
                client, first = await _reconnect(data_dir), ""


async def _reconnect(data_dir: DataDir) -> ControlClient:
    """Wait for a node to start on the data directory and return a connection to it.

    Raises:
        NodeEndedError: No node started within `RECONNECT_TIMEOUT_SECONDS`.
    """
    with trio.move_on_after(RECONNECT_TIMEOUT_SECONDS):
        while True:
            with suppress(OperatorError):
                return await open_control(data_dir.root)
            await trio.sleep(0.1)
    raise NodeEndedError
