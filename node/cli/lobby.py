"""`bitcraps host` and `bitcraps join`: create or join a table, then run its node.

Both commands wait in the lobby until all seats are filled. If the data directory already has the
table, they skip the lobby, so a player rejoins by repeating the original command.
"""

import math
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click
import trio

from consensus.protocol.validators import faults_tolerated
from node.cli.bluetooth import open_bluetooth
from node.cli.lifecycle import run_until_ended
from node.cli.options import (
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
    house_rules,
    table_options,
)
from node.client.status_text import as_sentence
from node.client.terminal import fault_tolerance_text
from node.errors import OperatorError
from node.game.registry import validate_offered_params
from node.network.address_book import AddressBook, load_address_book
from node.network.interfaces import announced_addresses
from node.network.invite import LOBBY_INVITE, TABLE_INVITE, Invite, OtherRulesError, format_invite
from node.network.join import Admitted, join as join_lobby, join_running_table, report_version
from node.network.lobby import host as host_lobby
from node.network.lobby_messages import AwaitingApproval, LobbyView
from node.network.mesh import LocalLinkFactory
from node.network.upnp import add_port_mapping, unreachable_warning
from node.replica.genesis import lobby_id_of
from node.replica.names import normalize_name, validate_name
from node.runtime.clock import wall_clock_ms
from node.runtime.startup import store_new_table
from node.storage.config import (
    Config,
    DataDir,
    parse_listen,
    parse_public,
    read_config,
    reserve_port,
)
from node.storage.files import lock_data_dir, status_file
from node.storage.keystore import Keys
from node.storage.table_file import Table, load_table
from transport.base import Address

UPNP_TIMEOUT_SECONDS = 2.5
"""How long `host` waits for a UPnP port mapping before it opens the lobby."""


def listen_options(command: Callable[..., object]) -> Callable[..., object]:
    """Add `--listen` and `--public`, which override the settings in the data directory."""
    command = click.option(
        "--listen", metavar="HOST:PORT", help="Address to listen on, instead of the saved setting."
    )(command)
    return click.option(
        "--public",
        multiple=True,
        metavar="HOST",
        help="Host name or IP address at which others can reach you; repeatable up to 8 times.",
    )(command)


@click.command()
@data_option
@click.option("--name", required=True, help="Name of the table, 1 to 24 characters.")
@click.option(
    "--seats", required=True, type=click.IntRange(1, 16), help="Number of players, including you."
)
@click.option(
    "--validators", type=click.IntRange(1, 16), metavar="M",
    help="Only the first M players vote on blocks; the others just play. Default: all.",
)  # fmt: skip
@qr_option
@table_options
@listen_options
@seat_options
def host(  # noqa: PLR0917  # click passes every option by keyword
    data_dir: DataDir,
    name: str,
    seats: int,
    validators: int | None,
    qr: bool,
    table_args: TableArguments,
    listen: str | None,
    public: tuple[str, ...],
    seat: SeatOptions,
) -> int | None:
    """Open a new table and print an invite for the other players.

    The game starts when all seats are filled. From then on, the host has no special role. The
    invite is printed on a line of its own on standard output. If the data directory already has
    this table, the command rejoins it.

    Run `bitcraps rules` for the limits, timers and house rules that --rule can change.
    """
    name = normalize_name(name)
    with input_validation():
        if problem := validate_name("table name", name):
            raise OperatorError(problem)
        if validators is not None and validators > seats:
            raise OperatorError(f"--validators {validators} is more than --seats {seats}")
        params = table_args.encode(seats)
        check_strategy(house_rules(table_args.game, table_args.rules), seat.bot)
        config = _override_config(read_config(data_dir), listen, public)
        table = _saved_table(data_dir)
        if table is None:
            table_args.check_sound()
        else:
            _check_same_params(data_dir, table, name, seats, params)
            if validators is not None and len(table.descriptor.validators) != validators:
                raise OperatorError(
                    f"{data_dir.root} already has the table {name!r}, with "
                    f"{len(table.descriptor.validators)} validators instead of "
                    f"{validators}"
                )
        keys = unlock(data_dir)

    async def play(read: ReadLine | None = None) -> int:
        joined_table = table
        if joined_table is None:
            with reserve_port(config.listen) as reserved:
                address = reserved
            hosts = await _invite_hosts(address, config.public, seats)
            with _lock_for_lobby(data_dir) as set_status:
                printer = _LobbyPrinter(
                    set_status, qr=qr, admits_all=seat.admit_all and not seat.bot
                )
                async with open_bluetooth(keys, enabled=seat.bluetooth) as bluetooth:
                    joined_table = await host_lobby(
                        keys, config.nickname, name, params, seats, address,
                        on_change=printer.show, save=partial(store_new_table, data_dir),
                        public_hosts=hosts, validators=validators, bluetooth=bluetooth,
                        next_approval=printer.admission_source(read),
                    )  # fmt: skip
            _print_fault_tolerance(joined_table)
        return await run_seat(data_dir, joined_table, keys, config, seat, read=read)

    async def play_interactively() -> int:
        async with keyboard() as read:
            return await play(read)
        raise AssertionError("`keyboard` does not suppress exceptions")

    is_interactive = sys.stdin.isatty() and not (seat.exit_on_eof or seat.bot)
    return run_until_ended(
        play_interactively if is_interactive else play, exit_on_eof=seat.exit_on_eof
    )


@click.command()
@data_option
@click.argument("invite", nargs=-1)
@listen_options
@seat_options
def join(
    data_dir: DataDir,
    invite: tuple[str, ...],
    listen: str | None,
    public: tuple[str, ...],
    seat: SeatOptions,
) -> int | None:
    """Join a table with an INVITE, or find one nearby.

    Without INVITE, lists the tables on your network (with --bluetooth, also those in Bluetooth
    range) and asks you to pick one or paste an invite. The players at a table that you pick must
    approve you. If a game is already running, its validators must approve you even with an invite.

    Use `-` to read the invite from standard input, because other users of this computer can see
    command-line arguments. Text around the invite is ignored.

    If the data directory already has a table, the command rejoins it. An INVITE then only updates
    the address of the member who made it.
    """
    with input_validation():
        config = _override_config(read_config(data_dir), listen, public)
        table = _saved_table(data_dir)
        invite_in_argv = invite not in {(), ("-",)}
        should_discover = not invite and table is None
        nearby = discover_tables(config.listen, bluetooth=seat.bluetooth) if should_discover else ()
        try:
            parsed = read_invite(invite, nearby) if invite_in_argv or table is None else None
        except OtherRulesError as error:
            trio.run(report_version, config.nickname, error.invite)
            raise
        if parsed is not None:
            _check_invite(data_dir, table, parsed)
        keys = unlock(data_dir)

    async def play() -> int:
        joined_table = table
        if joined_table is None:
            assert parsed is not None, "an invite is required when there is no table"
            with _lock_for_lobby(data_dir) as set_status, reserve_port(config.listen) as address:
                addresses = announced_addresses(address, config.public)
                async with open_bluetooth(keys, enabled=seat.bluetooth) as bluetooth:
                    if parsed.version == TABLE_INVITE:
                        joined_table = await _ask_to_join(
                            data_dir,
                            keys,
                            config.nickname,
                            parsed,
                            addresses,
                            bluetooth,
                            set_status,
                        )
                    else:
                        joined_table = await join_lobby(
                            keys, config.nickname, format_invite(parsed), addresses,
                            on_change=_LobbyPrinter(set_status).show,
                            save=partial(store_new_table, data_dir),
                            validate_params=validate_offered_params, bluetooth=bluetooth,
                        )  # fmt: skip
                        _print_fault_tolerance(joined_table)
        elif parsed is not None and parsed.host != keys.identity.public_key:
            with lock_data_dir(data_dir.root):
                load_address_book(
                    data_dir.require_current().address_book, joined_table
                ).prefer_addresses(parsed.host, parsed.addresses)
        return await run_seat(data_dir, joined_table, keys, config, seat)

    return run_until_ended(play, exit_on_eof=seat.exit_on_eof)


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

    def save(admitted: Admitted) -> None:
        # Save the table last, because its file marks the directory as a member's.
        chain_id = admitted.table.chain_id
        AddressBook(chain_id, admitted.entries, data_dir.table_dir(chain_id).address_book).save()
        store_new_table(data_dir, admitted.table)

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


def _override_config(config: Config, listen: str | None, public: tuple[str, ...]) -> Config:
    return Config(
        nickname=config.nickname,
        listen=parse_listen(listen) if listen else config.listen,
        public=parse_public(public) if public else config.public,
    )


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
        if data_dir.current() is not None:
            raise OperatorError(
                f"another command has just created a table in {data_dir.root}: run this "
                "command again"
            )
        try:
            with status_file(data_dir.lobby) as set_status:
                yield set_status
        finally:
            if data_dir.current() is None:
                Path(lock.name).unlink(missing_ok=True)  # Leave the directory as it was.


def _saved_table(data_dir: DataDir) -> Table | None:
    return None if (current := data_dir.current()) is None else load_table(current.table)


def _check_same_params(
    data_dir: DataDir, table: Table, name: str, seats: int, params: bytes
) -> None:
    descriptor = table.descriptor
    if (descriptor.name, len(descriptor.members)) != (name, seats):
        raise OperatorError(
            f"{data_dir.root} already has the table {descriptor.name!r} with "
            f"{len(descriptor.members)} seats; use another --data directory for {name!r} "
            f"with {seats}"
        )
    if descriptor.params != params:
        raise OperatorError(
            f"{data_dir.root} already has the table {name!r}, with different rules: "
            "rejoin it with the original command, or with `play` or `run`"
        )


def _check_invite(data_dir: DataDir, table: Table | None, invite: Invite) -> None:
    """Check that the invite is for the saved table or, without one, that it has not expired."""
    if table is None:
        if invite.version == TABLE_INVITE and 1000 * invite.expires_s < wall_clock_ms():
            raise OperatorError("the invite has expired: ask for a new one")
        return
    descriptor = table.descriptor
    lobby_id = table.chain_id
    if invite.version == LOBBY_INVITE:
        lobby_id = lobby_id_of(
            invite.host, descriptor.name, descriptor.nonce, len(descriptor.members),
            descriptor.params, len(descriptor.validators),
        )  # fmt: skip
    if lobby_id != invite.lobby_id:
        raise OperatorError(
            f"{data_dir.root} already has the table {descriptor.name!r}, and this invite "
            "is for another table; use another --data directory"
        )


class _LobbyPrinter:
    """Prints lobby progress: the invite, the players who joined, and requests to join."""

    def __init__(
        self, set_status: Callable[[str], None], *, qr: bool = False, admits_all: bool = False
    ) -> None:
        self._invite_printed = False
        self._qr = qr
        self._version_text = ""
        self._set_status = set_status
        self._admits_all = admits_all
        self._requests: tuple[str, ...] = ()
        self._send_name, self._receive_name = trio.open_memory_channel[str](math.inf)

    def admission_source(self, read: ReadLine | None) -> ReadLine | None:
        """Return an async function that returns the next name to admit, or None if there is none.

        With `--admit-all`, every name that requests a seat is returned. Otherwise the names come
        from `admit NAME` lines on the host's terminal, if there is a terminal.
        """
        if self._admits_all:
            return self._receive_name.receive
        return None if read is None else partial(_next_admitted, read)

    def show(self, lobby: LobbyView) -> None:
        """Print lobby changes: the invite to standard output, the rest to standard error."""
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
        names = ", ".join(lobby.nicknames)
        click.echo(f"{len(lobby.nicknames)} of {lobby.seats} seats taken: {names}", err=True)
        missing = lobby.seats - len(lobby.nicknames)
        needed = "1 more player needs" if missing == 1 else f"{missing} more players need"
        status = (
            f"the table has not started: {needed} to `join` with the invite; joined so far: {names}"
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


async def _next_admitted(read: ReadLine) -> str:
    """Read terminal lines until the host types `admit NAME`, and return the name."""
    while line := await read():
        command, _, name = line.strip().partition(" ")
        if command == "admit" and name:
            return name.strip()
        if command:
            click.echo(
                "The table has not started yet. Type `admit NAME` to let a player in, or "
                "press Ctrl-C to quit.",
                err=True,
            )
    await trio.sleep_forever()
    raise AssertionError
