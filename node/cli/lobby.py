"""`bitcraps host`, `join` and `start`: create or join a table, then run its node.

`host` and `join` wait in the lobby until the game starts. If the data directory already has the
table, they skip the lobby, so a player rejoins by repeating the original command. The previous
table stays current until the new one is stored.
"""

import math
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

import click
import trio

from consensus.protocol.validators import faults_tolerated
from node import system
from node.cli.bluetooth import open_bluetooth
from node.cli.init import player_config, player_keys
from node.cli.lifecycle import run_until_ended
from node.cli.options import (
    NoInviteError,
    command_text,
    data_option,
    discover_tables,
    input_validation,
    print_invite,
    qr_option,
    read_invite,
    unlock,
)
from node.cli.play import ReadLine, SeatOptions, check_strategy, keyboard, run_seat, seat_options
from node.cli.table_options import (
    TableArguments,
    table_options,
)
from node.client.status_text import as_sentence
from node.client.terminal import fault_tolerance_text
from node.errors import OperatorError, printable_line
from node.game.params import decode_params
from node.game.registry import rules_of_table, validate_offered_params
from node.game.rules import GameRules
from node.group.result_store import ResultStore
from node.group.summary import PlayerResult
from node.group.table_rules import describe_params
from node.network.address_book import load_address_book
from node.network.interfaces import announced_addresses
from node.network.invite import TABLE_INVITE, Invite, OtherRulesError, format_invite
from node.network.join import join as join_lobby, join_running_table, report_version
from node.network.lobby import host as host_lobby
from node.network.lobby_messages import AwaitingApproval, LobbyView
from node.network.mesh import LocalLinkFactory
from node.network.upnp import add_port_mapping, unreachable_warning
from node.replica.genesis import MEMBERS_MAX, Descriptor, lobby_id_of
from node.replica.names import NAME_CHARS_MAX, normalize_name, validate_name
from node.runtime.clock import wall_clock_ms
from node.runtime.lobby_control import LobbyRequest, ask_lobby, serve_lobby_control
from node.runtime.startup import load_results, store_admitted, store_new_table
from node.runtime.stored_games import StoredGame, latest_game, list_games, previous_params
from node.storage.config import (
    OLD_LAYOUT,
    Config,
    DataDir,
    reserve_port,
    saved_port,
)
from node.storage.files import LOCK_FILE, lock_data_dir, status_file, write_file
from node.storage.keystore import Keys
from node.storage.table_file import Table, params_of, rules_of
from node.system import is_terminal
from transport.base import Address

TABLE_SUFFIX = "'s table"
"""Follows the host's nickname in the default name of a table."""
UPNP_TIMEOUT_SECONDS = 2.5
"""How long `host` waits for a UPnP port mapping before it opens the lobby."""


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


@dataclass(frozen=True, slots=True, kw_only=True)
class _NewTable:
    """The settings of a lobby. `stacks` is None if everyone starts with the buy-in."""

    name: str
    params: bytes
    group: bytes | None = None
    stacks: Mapping[bytes, int] | None = None
    notes: tuple[str, ...] = ()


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
        default_name = f"{config.nickname[: NAME_CHARS_MAX - len(TABLE_SUFFIX)]}{TABLE_SUFFIX}"
        title = normalize_name(name or default_name)
        keys = unlock(data_dir) if data_dir.table_ids() else None
    results, games = _read_games(data_dir, keys)
    with input_validation():
        last = latest_game(games, None if new_game and name is None else title)
        plan: Table | _NewTable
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
        _make_current(data_dir, plan)
        if not keep_stacks:
            click.echo(
                "Rejoining your unfinished game. For fresh stacks, add --new-game.", err=True
            )

    async def play(read: ReadLine | None = None) -> int:
        table = plan
        if isinstance(table, _NewTable):
            table = await _host_lobby(data_dir, keys, config, table, seat, seats, read, qr=qr)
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


def _read_games(data_dir: DataDir, keys: Keys | None) -> tuple[ResultStore, list[StoredGame]]:
    """Return the results and the games, and print why the previous table cannot be used.

    `keys` is None if the player has no tables.

    Raises:
        OperatorError: A node or another lobby is running in the data directory.
    """
    if keys is None:
        results = ResultStore(data_dir.results, b"")
    else:
        with lock_data_dir(data_dir.root):
            results = load_results(data_dir, keys)
    games = list_games(data_dir, results)
    problems = [str(game.error) for game in games if game.is_current and game.error]
    if data_dir.has_old_layout():
        problems.append(f"{data_dir.root} {OLD_LAYOUT}")
    for problem in problems:
        click.echo(f"Note: {printable_line(problem)}.", err=True)
    return results, games


def _plan_table(
    name: str,
    table_args: TableArguments,
    seats: int,
    last: StoredGame | None,
    results: ResultStore,
    *,
    keep_stacks: bool,
) -> _NewTable:
    """Return the settings of a group's first game, or of the game after `last`."""
    if last is None:
        params = table_args.encode(seats)
        table_args.check_sound()
        return _NewTable(name=name, params=params)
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
        identity: entry.stack for identity, entry in _last_entries(results, last.group).items()
    }
    return _NewTable(
        name=last.name, params=params, group=last.group,
        stacks=stacks if keep_stacks else None, notes=tuple(notes),
    )  # fmt: skip


def _last_entries(results: ResultStore, group: bytes) -> dict[bytes, PlayerResult]:
    """Return each player's entry in the last game of the group that they played, by identity."""
    return {
        player.identity: player
        for result in results.results(group)
        for player in result.summary.players
    }


async def _host_lobby(  # noqa: PLR0917  # passes the arguments of `host` through
    data_dir: DataDir,
    keys: Keys,
    config: Config,
    plan: _NewTable,
    seat: SeatOptions,
    seats: int,
    read: ReadLine | None,
    *,
    qr: bool,
) -> Table:
    with _lock_for_lobby(data_dir) as set_status:
        with reserve_port(config.listen, saved_port(data_dir)) as address:
            pass
        hosts = await _invite_hosts(address, config.public, seats)
        for note in plan.notes:
            click.echo(printable_line(note), err=True)
        admits_all = seat.admit_all and not seat.bot
        how = "Type `start`" if read else f"Run {command_text(data_dir, 'start')}"
        console = _LobbyConsole(set_status, qr=qr, admits_all=admits_all, how_to_start=how)
        async with (
            open_bluetooth(keys, enabled=seat.bluetooth) as bluetooth,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(
                serve_lobby_control, data_dir.root, lambda: console.view, console.start
            )
            if read is not None:
                nursery.start_soon(console.read_commands, read)
            table = await host_lobby(
                keys, config.nickname, plan.name, plan.params, seats, address,
                on_change=console.show, save=partial(store_new_table, data_dir),
                public_hosts=hosts, group=plan.group, stacks=plan.stacks, bluetooth=bluetooth,
                votes=seat.votes, next_start=console.starts.receive,
                next_approval=console.approvals.receive if admits_all or read else None,
            )  # fmt: skip
            nursery.cancel_scope.cancel()
    _save_port(data_dir, config, address)
    if plan.stacks is not None:
        click.echo(_stacks_text(table.descriptor), err=True)
    _print_fault_tolerance(table)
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
    results, games = _read_games(data_dir, keys)
    with input_validation():
        current = next((game.unfinished_table for game in games if game.is_current), None)
        target = _choose_table(invite, None if new_game else current, config, seat)
        stored = target if isinstance(target, Table) else _invited_table(games, target)
        keys = keys or player_keys(data_dir, config)
    if stored is not None:
        _make_current(data_dir, stored, target if isinstance(target, Invite) else None, keys)

    async def play(read: ReadLine | None = None) -> int:
        table = stored
        if table is None:
            assert isinstance(target, Invite), "an invite is required when there is no table"
            async with trio.open_nursery() as nursery:
                if read is not None:
                    nursery.start_soon(_refuse_commands, read)
                table = await _join_new_table(data_dir, keys, config, target, seat, results)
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
        trio.run(report_version, config.nickname, error.invite)
        raise


def _invited_table(games: Sequence[StoredGame], invite: Invite) -> Table | None:
    """Return the stored table that an invite is for, or None.

    Raises:
        OperatorError: The invite is for a new table, and has expired.
    """
    for table in (game.table for game in games if game.table is not None):
        if invite.lobby_id in {table.chain_id, lobby_id_of(invite.host, table.descriptor)}:
            return table
    if invite.version == TABLE_INVITE and 1000 * invite.expires_s < wall_clock_ms():
        raise OperatorError("the invite has expired: ask for a new one")
    return None


def _make_current(
    data_dir: DataDir, table: Table, invite: Invite | None = None, keys: Keys | None = None
) -> None:
    """Make a stored table current, and prefer the addresses in another member's invite."""
    with lock_data_dir(data_dir.root):
        if invite is not None and keys is not None and invite.host != keys.identity.public_key:
            book = load_address_book(data_dir.table_dir(table.chain_id).address_book, table)
            book.prefer_addresses(invite.host, invite.addresses)
        if data_dir.current() != data_dir.table_dir(table.chain_id):
            data_dir.make_current(table.chain_id)


async def _join_new_table(  # noqa: PLR0917  # passes the arguments of `join` through
    data_dir: DataDir,
    keys: Keys,
    config: Config,
    invite: Invite,
    seat: SeatOptions,
    results: ResultStore,
) -> Table:
    def show_stacks(descriptor: Descriptor) -> None:
        for line in stack_notices(
            descriptor, invite.host, _last_entries(results, descriptor.group)
        ):
            click.echo(printable_line(line), err=True)

    with (
        _lock_for_lobby(data_dir) as set_status,
        reserve_port(config.listen, saved_port(data_dir)) as address,
    ):
        addresses = announced_addresses(address, config.public)
        async with open_bluetooth(keys, enabled=seat.bluetooth) as bluetooth:
            if invite.version == TABLE_INVITE:
                table = await _ask_to_join(
                    data_dir, keys, config.nickname, invite, addresses, bluetooth, set_status
                )
            else:
                table = await join_lobby(
                    keys, config.nickname, format_invite(invite), addresses,
                    on_change=_LobbyConsole(set_status).show, on_descriptor=show_stacks,
                    save=partial(store_new_table, data_dir), votes=seat.votes,
                    validate_params=validate_offered_params, bluetooth=bluetooth,
                )  # fmt: skip
                _print_fault_tolerance(table)
    _save_port(data_dir, config, address)
    return table


def stack_notices(
    descriptor: Descriptor, host_identity: bytes, known: Mapping[bytes, PlayerResult]
) -> list[str]:
    """Return the opening stacks of a next game, and how they differ from this node's results.

    A difference is not refused, because either side may have missed a game or its last blocks. An
    opening stack counts as a buy-in, so a wrong one changes nobody's net result.

    Args:
        descriptor: The table that the host offers.
        host_identity: The host's identity key.
        known: Each player's last entry in this node's results of the descriptor's group.
    """
    notices = []
    if known and host_identity not in known:
        notices.append(
            "Warning: this game counts toward the standings of one of your groups, but your "
            "results show no game of that group with this host."
        )
    if not descriptor.keeps_stacks:
        return notices
    notices.append(_stacks_text(descriptor))
    buy_in = decode_params(descriptor.params).buy_in
    differences = [
        f"{member.nickname} {expected:,}"
        for member, stack in zip(descriptor.members, descriptor.stacks, strict=True)
        if stack
        != (expected := known[member.identity].stack if member.identity in known else buy_in)
    ]
    if not known:
        notices.append("You have no results of this group, so you cannot check these stacks.")
    elif differences:
        notices.append(
            f"Warning: by your own results, the stacks should be {', '.join(differences)}. You or "
            "the host may have missed some play. Opening stacks do not change the standings."
        )
    else:
        notices.append("These stacks match your own results.")
    return notices


def _stacks_text(descriptor: Descriptor) -> str:
    stacks = zip(descriptor.members, descriptor.stacks, strict=True)
    return (
        f"Stacks: {', '.join(sorted(f'{member.nickname} {stack:,}' for member, stack in stacks))}."
    )


def _save_port(data_dir: DataDir, config: Config, address: Address) -> None:
    """Save the port if the node picked it, so that the next table can use it too."""
    if not config.listen.port:
        write_file(data_dir.port, f"{address.port}\n".encode(), replace=True)


async def _ask_to_join(  # noqa: PLR0917  # passes the arguments of `join` through
    data_dir: DataDir,
    keys: Keys,
    nickname: str,
    invite: Invite,
    addresses: Sequence[Address],
    bluetooth: LocalLinkFactory | None,
    set_status: Callable[[str], None],
) -> Table:
    def show(waiting: AwaitingApproval) -> None:
        approvals = f"{waiting.approvals} of {waiting.needed} approvals"
        click.echo(f"Waiting to be admitted: {approvals}.", err=True)
        set_status(f"this node is still waiting to be admitted to the table: it has {approvals}")

    save = partial(store_admitted, data_dir, keys.identity.public_key)
    admitted = await join_running_table(
        keys, nickname, invite, tuple(map(str, addresses)),
        on_wait=show, save=save, validate_params=validate_offered_params, bluetooth=bluetooth,
    )  # fmt: skip
    return admitted.table


async def _invite_hosts(listen: Address, public: Sequence[str], seats: int) -> list[str]:
    """Return the hosts to put in the invite, trying UPnP if none is publicly reachable.

    Prints a port-forwarding hint if remote players will be unable to connect.
    """
    addresses = announced_addresses(listen, public)
    hosts = [address.host for address in addresses]
    if public or seats == 1 or not (warning := unreachable_warning(addresses, "open the table")):
        return hosts
    with trio.move_on_after(UPNP_TIMEOUT_SECONDS):
        if (external := await add_port_mapping(listen.port)) is not None:
            return [*hosts, external.host]
    click.echo(warning, err=True)
    return hosts


def _print_fault_tolerance(table: Table) -> None:
    """Print how many players can go offline before the new table pauses."""
    members, validators = len(table.descriptor.members), len(table.descriptor.validators)
    click.echo(fault_tolerance_text(members, faults_tolerated(validators), validators), err=True)


@contextmanager
def _lock_for_lobby(data_dir: DataDir) -> Iterator[Callable[[str], None]]:
    """Lock the data directory while in a lobby, so that no second command replaces the table.

    Yields a function that sets the status message that other commands show meanwhile.
    """
    with lock_data_dir(data_dir.root) as lock:
        try:
            with status_file(data_dir.lobby) as set_status:
                yield set_status
        finally:
            if not data_dir.table_ids():
                # Leave the directory as it was.
                system.remove_locked(lock, data_dir.root / LOCK_FILE)


class _LobbyConsole:
    """Prints a lobby's progress, and collects the host's commands.

    Attributes:
        view: The latest state of the lobby, or None before it is open.
        approvals: Receives each name that the host admits.
        starts: Receives the host's requests to start.
    """

    def __init__(
        self,
        set_status: Callable[[str], None],
        *,
        qr: bool = False,
        admits_all: bool = False,
        how_to_start: str = "",
    ) -> None:
        self.view: LobbyView | None = None
        self._invite_printed = False
        self._qr = qr
        self._version_text = ""
        self._set_status = set_status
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
        self.view = lobby
        if lobby.invite and lobby.seats > 1 and not self._invite_printed:
            self._invite_printed = True
            print_invite(lobby.invite, qr=self._qr)
            click.echo(
                "Share this invite. Anyone who has it can join with `bitcraps join`.",
                err=True,
            )
        if lobby.version_text not in {"", self._version_text}:
            self._version_text = lobby.version_text
            click.echo(as_sentence(lobby.version_text), err=True)
        previous, self._requests = self._requests, lobby.awaiting_approval
        if lobby.invite and previous != lobby.awaiting_approval:
            self._show_requests([name for name in lobby.awaiting_approval if name not in previous])
            return
        if lobby.awaiting_approval and not lobby.invite:
            click.echo("Seat requested. Waiting for the host to let you in.", err=True)
            self._set_status(
                "the table has not started, and the host has not admitted this node yet"
            )
            return
        if not lobby.seats:
            click.echo("The host is not responding. Retrying...", err=True)
            self._set_status("the table has not started, and the host is not responding")
            return
        self._show_players(lobby)

    def _show_players(self, lobby: LobbyView) -> None:
        names, count = ", ".join(lobby.nicknames), len(lobby.nicknames)
        missing = lobby.seats - count
        if missing and lobby.seats == MEMBERS_MAX:
            advice = f"{self._how_to_start} to begin" if lobby.invite else "The host will start"
            click.echo(f"In the lobby: {names}. {advice} when everyone is here.", err=True)
            status = f"the table has not started: the host must `start` it; joined so far: {names}"
        else:
            click.echo(f"{count} of {lobby.seats} seats taken: {names}", err=True)
            needed = "1 more player needs" if missing == 1 else f"{missing} more players need"
            status = (
                f"the table has not started: {needed} to `join` with the invite; joined so far: "
                f"{names}"
                if missing
                else "the table is about to start: all seats are filled and the players are "
                "signing its rules"
            )
        self._set_status(f"{status}; {lobby.version_text}" if lobby.version_text else status)

    def _show_requests(self, names: Sequence[str]) -> None:
        for name in names:
            if self._admits_all:
                self._send_name.send_nowait(name)
            else:
                click.echo(f"{name} is nearby and wants a seat: type `admit {name}`.", err=True)
