"""`bitcraps run` and `bitcraps play`: a node at its table, and who sits at it."""

import math
import secrets
import shutil
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial, wraps
from typing import TypeAlias, TypeVar

import click
import trio

from node.cli.bluetooth import bluetooth_option, by_bluetooth
from node.cli.lifecycle import run_until_ended
from node.cli.options import checking_input, data_option, table_of, unlock
from node.cli.standby import stand_by
from node.cli.web import guests_option, page_of, page_option
from node.client.commands import LINE_CHARS_MAX
from node.client.play import AutoApprover, Bot, Terminal
from node.client.status_text import STAYS, STOPS, QuitTexts
from node.client.strategies import STRATEGIES
from node.client.strategies.moves import Strategy
from node.errors import NodeEndedError, OperatorError
from node.game.registry import NUMBERS
from node.game.rules import GameRules
from node.network.mdns import advertise_table
from node.runtime.control import Control, NodeAccess
from node.runtime.control_socket import ControlClient, open_control
from node.runtime.runtime import ProtocolRuntime
from node.runtime.startup import serve_node
from node.storage.config import Config, DataDir, read_config
from node.storage.keystore import Keys
from node.storage.table_file import Table, params_of, rules_of

R = TypeVar("R")
ReadLine: TypeAlias = Callable[[], Awaitable[str]]
"""Waits for a line that a person types; "" at the end of input."""

_STYLES = tuple(dict.fromkeys(name for styles in STRATEGIES.values() for name in styles))
_PIECE_CHARS = LINE_CHARS_MAX + 2
"""Enough to see that a line is too long."""
COLUMNS_MIN = 30
"""What a terminal is taken for that says it is narrower, or nothing."""
UNBROKEN = 1 << 20
BACK_SECONDS = 10
"""So long a terminal waits for a node that has ended: another process may go on in its place."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SeatOptions:
    """Who sits at the node: a bot with a style, else a person if there is a terminal, else nobody.

    `rolls` is when a bot stops betting, `pace` its seconds before a throw; `leash` ends the node when
    standard input ends. `admit_all` says yes to everybody who asks to join; a bot does so in any case.
    `page` shows the table in a browser too, and `guests` may come with one alone. `json_log` and the
    port for `metrics` are for programs that watch the node. `bluetooth` reaches who is near.
    """

    bot: str | None
    rolls: int | None
    pace: float
    leash: bool
    admit_all: bool
    page: bool = False
    guests: int | None = None
    bluetooth: bool = False
    json_log: bool = False
    metrics: int | None = None


_WATCHED = (
    click.option(
        "--log-format",
        type=click.Choice(("text", "json")),
        default="text",
        show_default=True,
        help="How the node writes its log, `node.log`: for people or for programs.",
    ),
    click.option(
        "--metrics",
        type=click.IntRange(0, 65_535),
        metavar="PORT",
        help="Answer /metrics, as Prometheus reads them, and /health on this port of loopback.",
    ),
)
"""How programs watch the node."""


def seat_options(command: Callable[..., R]) -> Callable[..., R]:
    """Add `--bot` and what goes with it, and `--leash`; they become the parameter `seat`."""

    @wraps(command)
    def with_seat(
        *args: object,
        bot: str | None,
        rolls: int | None,
        pace: float,
        leash: bool,
        admit_all: bool,
        page: bool,
        guests: int | None,
        bluetooth: bool,
        log_format: str,
        metrics: int | None,
        **rest: object,
    ) -> R:
        if math.isnan(pace):  # in no range, and yet not out of it
            raise click.UsageError("--pace nan is not in the range 0<=x<=3600")
        if bot is None and (rolls is not None or pace):
            raise click.UsageError("--rolls and --pace are for a bot: name one with --bot")
        seat = SeatOptions(
            bot=bot, rolls=rolls, pace=pace, leash=leash, admit_all=admit_all or bot is not None,
            page=page, guests=guests, bluetooth=bluetooth,
            json_log=log_format == "json", metrics=metrics,
        )  # fmt: skip
        return command(*args, seat=seat, **rest)

    for option in (
        guests_option,
        page_option,
        bluetooth_option,
        *_WATCHED,
        click.option(
            "--admit-all",
            is_flag=True,
            help="Say yes to everybody who asks to join; a bot always does.",
        ),
        click.option(
            "--leash",
            is_flag=True,
            help="End when standard input ends: for a node that another program starts.",
        ),
        click.option(
            "--pace",
            type=click.FloatRange(0, 3600),
            default=0,
            show_default=True,
            metavar="SECONDS",
            help="With --bot: let so much time pass between its bets and its throw.",
        ),
        click.option(
            "--rolls",
            type=click.IntRange(min=0),
            metavar="N",
            help="With --bot: neither bet nor throw once N rolls are settled.",
        ),
        click.option(
            "--bot",
            type=click.Choice(_STYLES),
            help="Let a bot of this betting style play here.",
        ),
    ):
        with_seat = option(with_seat)
    return with_seat


@click.command()
@data_option
@click.option(
    "--standby",
    is_flag=True,
    help="Keep a second process that goes on at once if this one dies or hangs.",
)
@seat_options
def run(folder: DataDir, seat: SeatOptions, standby: bool) -> int | None:
    """Run the node without a terminal; a bot may play."""
    with checking_input():
        table, keys, config = _load(folder)
        check_style(rules_of(table), seat.bot)

    serve = partial(run_seat, folder, table, keys, config, seat, may_type=False)
    if not standby:
        return run_until_ended(serve, leash=seat.leash)
    pulse = stand_by(folder)

    async def serve_watched() -> int:
        async with trio.open_nursery() as nursery:
            # Whoever is watched too early is ended for a slow start, and so is the next one.
            code = await serve(tell_start=partial(nursery.start_soon, pulse.beat))
            nursery.cancel_scope.cancel()
        return code

    with pulse.running():
        return run_until_ended(serve_watched, leash=seat.leash)


@click.command()
@data_option
@page_option
@guests_option
@bluetooth_option
def play(folder: DataDir, *, page: bool, guests: int | None, bluetooth: bool) -> int | None:
    """Play on the terminal, at the running node or running it here.

    With --guests the table is in your browser as well. Lines may also come from a pipe; each is
    then answered before the next is read.
    """
    with checking_input():
        table = table_of(folder)
        rules = rules_of(table)

    async def attach() -> int:
        try:
            client = await open_control(folder.root)
        except OperatorError:
            with checking_input():
                _, keys, config = _load(folder)
            seat = replace(NOBODY, bluetooth=bluetooth)
            return await run_seat(folder, table, keys, config, seat, may_type=True)
        await _type_at_running(folder, rules, client)
        return 0

    async def attach_with_page() -> int:
        async with page_of(folder, rules, guests):
            return await attach()

    return run_until_ended(attach_with_page if page or guests else attach)


NOBODY = SeatOptions(bot=None, rolls=None, pace=0, leash=False, admit_all=False)


def _load(folder: DataDir) -> tuple[Table, Keys, Config]:
    return table_of(folder), unlock(folder), read_config(folder)


def check_style(rules: GameRules, style: str | None) -> None:
    """Check that bots know how to bet in this style at this game; raises `OperatorError`."""
    known = STRATEGIES[NUMBERS[rules.name]]
    if style is not None and style not in known:
        raise OperatorError(f"no bot bets {style!r} at {rules.name}; they bet {', '.join(known)}")


def _strategy(rules: GameRules, style: str) -> Strategy:
    return STRATEGIES[NUMBERS[rules.name]][style].make(rules, secrets.randbits(64))


async def run_seat(
    folder: DataDir,
    table: Table,
    keys: Keys,
    config: Config,
    seat: SeatOptions,
    *,
    may_type: bool | None = None,
    read: ReadLine | None = None,
    tell_start: Callable[[], None] = lambda: None,
) -> int:
    """Run the node and whoever sits at it, until a person quits or the node is stopped.

    `may_type` None means: if standard input is a terminal. `read` gives what is typed there if somebody
    reads it already. `tell_start` is called once the node runs. Returns the exit code.
    """
    rules = rules_of(table)
    check_style(rules, seat.bot)
    if may_type is None:
        may_type = sys.stdin.isatty() and not seat.leash
    async with (
        by_bluetooth(keys, wanted=seat.bluetooth) as bluetooth,
        trio.open_nursery() as nursery,
    ):
        serve = partial(serve_node, json_log=seat.json_log, bluetooth=bluetooth)
        runtime = await nursery.start(serve, folder, table, keys, config)
        tell_start()
        click.echo(f"{table.descriptor.name}: at the table", err=True)
        if not seat.bot:  # it would let in whoever asks
            nursery.start_soon(_be_found, runtime, config.nickname)
        if seat.metrics is not None:
            nursery.start_soon(_tell_figures, runtime, seat.metrics)
        if seat.page or seat.guests is not None:
            nursery.start_soon(_show_page, folder, rules, seat.guests, runtime)
        if seat.admit_all:
            nursery.start_soon(_while_it_runs, AutoApprover(Control(runtime)).run)
        if seat.bot:
            # Half of the time after which the table takes the dice from a slow thrower.
            patience = params_of(table).thrower_ms / 2000
            bot = Bot(
                Control(runtime), _strategy(rules, seat.bot), rules,
                pace_seconds=seat.pace, patience_seconds=patience,
            )  # fmt: skip
            await _while_it_runs(partial(bot.run, seat.rolls))
        elif may_type:
            await _while_it_runs(
                partial(type_at, Control(runtime), rules, parting=STOPS, read=read)
            )
            runtime.stop()
    return 0


async def _be_found(runtime: ProtocolRuntime, nickname: str) -> None:
    """Let people on the same network see the table and ask for a seat, as long as the node runs."""
    told = runtime.bound[0], runtime.invite_near, runtime.table.descriptor.name, nickname
    if runtime.mesh.neighbours is not None:
        runtime.mesh.neighbours.tell(*told)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(advertise_table, *told)
        await runtime.ended.wait()
        nursery.cancel_scope.cancel()


async def _tell_figures(runtime: ProtocolRuntime, port: int) -> None:
    try:
        from node.client.metrics import serve_metrics
    except ImportError:
        raise OperatorError(
            "--metrics needs a package that is not installed: pip install 'bitcraps[metrics]'"
        ) from None
    async with trio.open_nursery() as nursery:
        bound = await nursery.start(serve_metrics, Control(runtime), port)
        click.echo(f"Metrics: http://127.0.0.1:{bound}/metrics", err=True)
        await runtime.ended.wait()
        nursery.cancel_scope.cancel()


async def _show_page(
    folder: DataDir, rules: GameRules, guests: int | None, runtime: ProtocolRuntime
) -> None:
    async with page_of(folder, rules, guests):
        await runtime.ended.wait()


async def _while_it_runs(use: Callable[[], Awaitable[None]]) -> None:
    """Use the node of this process; when that ends, it is for the node to say why."""
    try:
        await use()
    except* NodeEndedError:
        pass


@asynccontextmanager
async def keyboard() -> AsyncIterator[ReadLine]:
    """Yield how to get the next line that is typed: none is lost, whoever reads next."""
    typed, lines = trio.open_memory_channel[str](0)

    async def read() -> None:
        while True:
            await typed.send(await read_line())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        yield lines.receive
        nursery.cancel_scope.cancel()


async def _type_at_running(folder: DataDir, rules: GameRules, client: ControlClient) -> None:
    """Play at a node of another process, and again at the one that goes on in its place."""
    is_playing = True
    async with keyboard() as read:
        while is_playing:
            async with client:
                try:
                    await type_at(client, rules, parting=STAYS, read=read)
                    is_playing = False
                except* NodeEndedError:
                    click.echo("\n  The node has ended. Looking whether it comes back.")
            if is_playing:
                client = await _back(folder)


async def _back(folder: DataDir) -> ControlClient:
    """Return the next node of a folder, if there is one soon; raises `NodeEndedError`."""
    with trio.move_on_after(BACK_SECONDS):
        while True:
            with suppress(OperatorError):
                return await open_control(folder.root)
            await trio.sleep(0.1)
    raise NodeEndedError


async def type_at(
    node: NodeAccess,
    rules: GameRules,
    *,
    parting: QuitTexts,
    first: str = "",
    read: ReadLine | None = None,
) -> None:
    """Play on standard input and output; `first` is a line to begin with, `read` gives the others."""
    terminal = Terminal(
        node, rules, lambda text: click.echo(text, nl=False), columns=_columns, parting=parting
    )
    await terminal.run(read or read_line, first=first, in_turn=not sys.stdin.isatty())


def _columns() -> int:
    """Return how long a line of the output may be; a file or pipe has its lines whole."""
    if not sys.stdout.isatty():
        return UNBROKEN
    return max(COLUMNS_MIN, shutil.get_terminal_size().columns)


async def read_line() -> str:
    """Return the next line of standard input, "" at its end; of a longer line only the beginning."""
    return await trio.to_thread.run_sync(_read_line, abandon_on_cancel=True)


def _read_line() -> str:
    line = rest = sys.stdin.readline(_PIECE_CHARS)
    while len(rest) == _PIECE_CHARS and not rest.endswith("\n"):
        rest = sys.stdin.readline(_PIECE_CHARS)
    return line
