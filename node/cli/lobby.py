"""`bitcraps host`, `join` and `start`: create or join a table, then run its node.

`host` and `join` wait in the lobby until the game starts. If the data directory already has the
table, they skip the lobby, so a player rejoins by repeating the original command.
"""

import math
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import click
import trio

from node.admission.join import report_version
from node.admission.lobby import host as host_lobby
from node.admission.lobby_messages import LobbyView
from node.app.signals import run_until_ended
from node.bots.strategies import check_strategy
from node.cli.init import player_config, player_keys
from node.cli.options import (
    NoInviteError,
    command_text,
    data_option,
    discover_tables,
    input_validation,
    print_invite,
    print_progress,
    qr_option,
    read_invite,
    unlock,
)
from node.cli.play import SeatOptions, run_seat, seat_options
from node.cli.seating import (
    LocalPlayer,
    NewTable,
    host_table,
    invited_table,
    join_table,
    last_entries,
    make_current,
    read_games,
)
from node.cli.table_options import (
    TableArguments,
    table_options,
)
from node.control.lobby_control import LobbyRequest, ask_lobby
from node.errors import OperatorError
from node.game.params import decode_params
from node.game.registry import rules_of_table
from node.game.rules import GameRules
from node.group.result_store import ResultStore
from node.network.invite import Invite, OtherRulesError, parse_invite
from node.network.site_link import site_link
from node.offline.stored_games import StoredGame, latest_game, previous_params
from node.replica.genesis import MEMBERS_MAX
from node.replica.names import normalize_name, validate_name
from node.settings.new_table import default_table_name
from node.settings.table_rules import describe_params
from node.storage.config import (
    Config,
    DataDir,
)
from node.storage.table_file import Table, params_of, rules_of
from node.system import is_terminal
from node.terminal.console import ReadLine, keyboard
from node.terminal.status_text import as_sentence


def player_options(command: Callable[..., object]) -> Callable[..., object]:
    """Add `--nickname`, `--listen` and `--public`, which override the saved settings."""
    for option in (
        click.option(
            "--public", multiple=True, metavar="HOST",
            help="Host name or IP address at which others can reach you; repeatable up to 8 times.",
        ),
        click.option(
            "--listen", metavar="HOST:PORT",
            help="Address to listen on, instead of the saved setting.",
        ),
        click.option(
            "--nickname",
            help="Your name at a new table. Default: the saved one, or at first your user name.",
        ),
    ):  # fmt: skip
        command = option(command)
    return command


@click.command()
@data_option
@click.option("--name", help="Name of the table, 1 to 24 characters. Default: NICKNAME's table.")
@click.option(
    "--seats", type=click.IntRange(1, MEMBERS_MAX), default=MEMBERS_MAX, metavar="N",
    help="Start as soon as N computers, including yours, are in the lobby.",
)  # fmt: skip
@click.option(
    "--new-game", is_flag=True, help="Open the group's next game, even if the last is unfinished."
)
@click.option(
    "--keep-stacks/--fresh-stacks", default=True,
    help="In a group's next game, players keep their last stacks (default) or get the buy-in.",
)  # fmt: skip
@qr_option
@table_options
@player_options
@seat_options
def host(
    data_dir: DataDir,
    *,
    name: str | None,
    seats: int,
    new_game: bool,
    keep_stacks: bool,
    qr: bool,
    table_args: TableArguments,
    nickname: str | None,
    listen: str | None,
    public: tuple[str, ...],
    seat: SeatOptions,
) -> int | None:
    """Open a table and print an invite for the other players.

    Type `start` to begin with whoever has joined. From then on, the host has no special role. The
    invite is printed on a line of its own on standard output.

    If you have an unfinished game with this name, the command rejoins it. If that game has ended,
    or with --new-game, it opens the next game of the same group, by default with the same rules.

    Run `bitcraps rules` for the limits, timers and house rules that --rule can change.
    """
    is_interactive = _is_interactive(seat)
    with input_validation():
        if name is not None and (problem := validate_name("table name", normalize_name(name))):
            raise OperatorError(problem)
        config = player_config(data_dir, nickname, listen, public, ask=is_interactive)
        title = normalize_name(name or default_table_name(config.nickname))
        keys = unlock(data_dir) if data_dir.table_ids() else None
    results, games = read_games(data_dir, keys)
    with input_validation():
        last = latest_game(games, None if new_game and name is None else title)
        plan: Table | NewTable
        if last is not None and last.unfinished_table is not None and not new_game:
            plan = last.unfinished_table
            if table_args.changes(params_of(plan)):
                raise OperatorError(
                    f"your unfinished game {last.name!r} has different rules: leave them out to "
                    "rejoin it, or add --new-game"
                )
            check_strategy(rules_of(plan), seat.bot)
        else:
            plan = _plan_table(title, table_args, seats, last, results, keep_stacks=keep_stacks)
            check_strategy(_rules_in(plan.params), seat.bot)
        keys = keys or player_keys(data_dir, config)
    if isinstance(plan, Table):
        make_current(data_dir, plan)
        if not keep_stacks:
            click.echo(
                "Rejoining your unfinished game. For fresh stacks, add --new-game.", err=True
            )

    async def play(read: ReadLine | None = None) -> int:
        table = plan
        if isinstance(table, NewTable):
            player = LocalPlayer(data_dir, keys, config)
            table = await _host_in_terminal(player, table, seat, seats, read, qr=qr)
        return await run_seat(data_dir, table, keys, config, seat, read=read)

    return run_until_ended(
        partial(_with_keyboard, play) if is_interactive else play, exit_on_eof=seat.exit_on_eof
    )


async def _with_keyboard(play: Callable[[ReadLine], Awaitable[int]]) -> int:
    """Run `play` with one reader of the keyboard, for both the lobby and the game."""
    async with keyboard() as read:
        return await play(read)
    raise AssertionError("`keyboard` does not suppress exceptions")


def _is_interactive(seat: SeatOptions) -> bool:
    return is_terminal(sys.stdin) and not (seat.exit_on_eof or seat.bot)


def _rules_in(params: bytes) -> GameRules:
    rules = rules_of_table(decode_params(params).rules)
    assert not isinstance(rules, str), "the host's own options were validated"
    return rules


def _plan_table(
    name: str,
    table_args: TableArguments,
    seats: int,
    last: StoredGame | None,
    results: ResultStore,
    *,
    keep_stacks: bool,
) -> NewTable:
    """Return the settings of a group's first game, or of the game after `last`."""
    if last is None:
        params = table_args.encode(seats)
        table_args.check_sound()
        return NewTable(name=name, params=params)
    chips = "keep their stacks" if keep_stacks else "start with the buy-in"
    notes = [f"This is the next game of {last.name}. Returning players {chips}."]
    if (previous := previous_params(last, results)) is None:
        notes.append("The rules of the last game cannot be read, so the defaults apply.")
    else:
        table_args = table_args.with_defaults(previous)
    params = table_args.encode(seats)
    table_args.check_sound()
    notes.append(f"Rules: {describe_params(*table_args.parse())}.")
    stacks = {
        identity: entry.stack for identity, entry in last_entries(results, last.group).items()
    }
    return NewTable(
        name=last.name, params=params, group=last.group, previous=last.chain_id,
        stacks=stacks if keep_stacks else None, notes=tuple(notes),
    )  # fmt: skip


async def _host_in_terminal(
    player: LocalPlayer,
    plan: NewTable,
    seat: SeatOptions,
    seats: int,
    read: ReadLine | None,
    *,
    qr: bool,
) -> Table:
    admits_all = seat.admit_all and not seat.bot
    how = "Type `start`" if read else f"Run {command_text(player.data_dir, 'start')}"
    console = _LobbyConsole(qr=qr, admits_all=admits_all, how_to_start=how)
    run_lobby = partial(
        host_lobby,
        next_start=console.starts.receive,
        next_approval=console.approvals.receive if admits_all or read else None,
    )
    async with trio.open_nursery() as nursery:
        if read is not None:
            nursery.start_soon(console.read_commands, read)
        table = await host_table(
            player, plan, seat,
            seats=seats, on_change=console.show, start=console.start, run_lobby=run_lobby,
        )  # fmt: skip
        nursery.cancel_scope.cancel()
    return table


@click.command()
@data_option
def start(data_dir: DataDir) -> None:
    """Start the game with whoever is in the lobby that you host."""
    lobby = trio.run(ask_lobby, data_dir.root, LobbyRequest("start"))
    click.echo(f"Starting with {', '.join(lobby.nicknames)}.")


@click.command()
@data_option
@click.argument("invite", nargs=-1)
@click.option(
    "--new-game", is_flag=True, help="Look for another table, even if your game is unfinished."
)
@player_options
@seat_options
def join(
    data_dir: DataDir,
    *,
    invite: tuple[str, ...],
    new_game: bool,
    nickname: str | None,
    listen: str | None,
    public: tuple[str, ...],
    seat: SeatOptions,
) -> int | None:
    """Join a table with an INVITE, or find one nearby.

    Without INVITE, rejoins your unfinished game. If you have none, lists the tables on your network
    (with --bluetooth, also those in Bluetooth range) and asks you to pick one or paste an invite.
    The players at a table that you pick must approve you. If a game is already running, its
    validators must approve you even with an invite.

    Use `-` to read the invite from standard input, because other users of this computer can see
    command-line arguments. Text around the invite is ignored.

    The table becomes your current table, and earlier ones are kept. An INVITE for a table that you
    already have only updates the address of the member who made it.
    """
    with input_validation():
        config = player_config(data_dir, nickname, listen, public, ask=_is_interactive(seat))
        keys = unlock(data_dir) if data_dir.table_ids() else None
    results, games = read_games(data_dir, keys)
    with input_validation():
        current = next((game.unfinished_table for game in games if game.is_current), None)
        target = _choose_table(invite, None if new_game else current, config, seat)
        stored = target if isinstance(target, Table) else invited_table(games, target)
        keys = keys or player_keys(data_dir, config)
    if stored is not None:
        make_current(data_dir, stored, target if isinstance(target, Invite) else None, keys)

    async def play(read: ReadLine | None = None) -> int:
        table = stored
        if table is None:
            assert isinstance(target, Invite), "an invite is required when there is no table"
            async with trio.open_nursery() as nursery:
                if read is not None:
                    nursery.start_soon(_refuse_commands, read)
                table = await join_table(
                    LocalPlayer(data_dir, keys, config), target, seat, results,
                    on_change=_LobbyConsole().show, on_wait=print_progress,
                )  # fmt: skip
                nursery.cancel_scope.cancel()
        return await run_seat(data_dir, table, keys, config, seat, read=read)

    return run_until_ended(
        partial(_with_keyboard, play) if _is_interactive(seat) else play,
        exit_on_eof=seat.exit_on_eof,
    )


async def _refuse_commands(read: ReadLine) -> None:
    """Answer the lines that a waiting player types, which would otherwise run at the table."""
    while line := await read():
        if line.strip():
            click.echo("You are not at the table yet. Wait, or press Ctrl-C to quit.", err=True)


def _choose_table(
    arguments: tuple[str, ...], current: Table | None, config: Config, seat: SeatOptions
) -> Table | Invite:
    """Return the invite that the player gives or picks, or `current` if they give none."""
    if current is not None and not arguments:
        return current
    nearby = () if arguments else discover_tables(config.listen, bluetooth=seat.bluetooth)
    try:
        return read_invite(arguments, nearby)
    except NoInviteError:
        if current is None:
            raise
        return current
    except OtherRulesError as error:
        if not seat.internet.over(config.internet).relay_only:
            trio.run(report_version, config.nickname, error.invite)
        raise


class _LobbyConsole:
    """Prints a lobby's progress, and collects the host's commands.

    Attributes:
        approvals: Receives each name that the host admits.
        starts: Receives the host's requests to start.
    """

    def __init__(
        self, *, qr: bool = False, admits_all: bool = False, how_to_start: str = ""
    ) -> None:
        self._invite_printed = False
        self._qr = qr
        self._version_text = self._relay_warning = ""
        self._admits_all = admits_all
        self._how_to_start = how_to_start
        self._requests: tuple[str, ...] = ()
        self._send_name, self.approvals = trio.open_memory_channel[str](math.inf)
        self._send_start, self.starts = trio.open_memory_channel[None](math.inf)

    def start(self) -> None:
        """Ask the lobby to start with the players who are in it."""
        self._send_start.send_nowait(None)

    async def read_commands(self, read: ReadLine) -> None:
        """Carry out `start` and `admit NAME` from the host's terminal, until its input ends."""
        while line := await read():
            command, _, name = line.strip().partition(" ")
            if command == "admit" and name:
                self._send_name.send_nowait(name.strip())
            elif command == "start" and not name:
                self.start()
            elif command:
                click.echo(
                    "The table has not started yet. Type `start` to begin, `admit NAME` to let a "
                    "player in, or press Ctrl-C to quit.",
                    err=True,
                )

    def show(self, lobby: LobbyView) -> None:
        """Print lobby changes: the invite to standard output, the rest to standard error."""
        if lobby.invite and lobby.seats > 1 and not self._invite_printed:
            self._invite_printed = True
            host = parse_invite(lobby.invite).host
            print_invite(site_link(lobby.internet, host, lobby.invite), qr=self._qr)
            click.echo(
                "Share this invite. Anyone who has it can join with `bitcraps join`.",
                err=True,
            )
        if lobby.version_text not in {"", self._version_text}:
            self._version_text = lobby.version_text
            click.echo(as_sentence(lobby.version_text), err=True)
        if lobby.relay_warning != self._relay_warning:
            self._relay_warning = lobby.relay_warning
            click.echo(as_sentence(lobby.relay_warning or "a relay is connected again"), err=True)
            return
        previous, self._requests = self._requests, lobby.awaiting_approval
        if lobby.invite and previous != lobby.awaiting_approval:
            self._show_requests([name for name in lobby.awaiting_approval if name not in previous])
            return
        if lobby.awaiting_approval and not lobby.invite:
            click.echo("Seat requested. Waiting for the host to let you in.", err=True)
            return
        if not lobby.seats:
            click.echo("The host is not responding. Retrying...", err=True)
            return
        self._show_players(lobby)

    def _show_players(self, lobby: LobbyView) -> None:
        names, count = ", ".join(lobby.nicknames), len(lobby.nicknames)
        if count < lobby.seats == MEMBERS_MAX:
            advice = f"{self._how_to_start} to begin" if lobby.invite else "The host will start"
            click.echo(f"In the lobby: {names}. {advice} when everyone is here.", err=True)
        else:
            click.echo(f"{count} of {lobby.seats} seats taken: {names}", err=True)

    def _show_requests(self, names: Sequence[str]) -> None:
        for name in names:
            if self._admits_all:
                self._send_name.send_nowait(name)
            else:
                click.echo(f"{name} is nearby and wants a seat: type `admit {name}`.", err=True)
