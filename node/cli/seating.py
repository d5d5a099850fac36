"""Host or join a table: the steps that the terminal commands and the app share.

The previous table stays current until the new one is stored.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

import click
import msgspec
import trio

from consensus.protocol.validators import faults_tolerated
from node import system
from node.admission.join import join as join_lobby, join_running_table
from node.admission.lobby_messages import AwaitingApproval, LobbyView
from node.cli.bluetooth import open_bluetooth
from node.cli.options import print_notice
from node.cli.play import SeatOptions
from node.control.lobby_control import serve_lobby_control
from node.errors import OperatorError, printable_line
from node.game.params import decode_params
from node.game.registry import validate_offered_params
from node.group.result_store import ResultStore
from node.group.summary import PlayerResult
from node.lifecycle.startup import load_results, store_admitted, store_new_table
from node.network.address_book import load_address_book
from node.network.broker_links import open_rendezvous
from node.network.interfaces import announced_addresses
from node.network.invite import TABLE_INVITE, Invite, format_invite
from node.network.upnp import add_port_mapping, unreachable_warning
from node.offline.stored_games import StoredGame, list_games
from node.replica.genesis import MEMBERS_MAX, Descriptor, lobby_id_of
from node.runtime.clock import wall_clock_ms
from node.storage.config import (
    Config,
    DataDir,
    load_internet,
    reserve_port,
    saved_port,
)
from node.storage.files import LOCK_FILE, lock_data_dir, status_file, write_file
from node.storage.internet import InternetSettings, choose_internet, public_hosts, write_internet
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from node.terminal.table_text import fault_tolerance_text
from transport.base import Address

UPNP_TIMEOUT_SECONDS = 2.5
"""How long `host` waits for a UPnP port mapping before it opens the lobby."""


@dataclass(frozen=True, slots=True)
class LocalPlayer:
    """The player of this computer: a data directory, its unlocked keys and the settings to use."""

    data_dir: DataDir
    keys: Keys
    config: Config


@dataclass(frozen=True, slots=True, kw_only=True)
class NewTable:
    """The settings of a lobby. `stacks` is None if everyone starts with the buy-in.

    `previous` is the chain id of the group's last game, whose internet settings are inherited.
    """

    name: str
    params: bytes
    group: bytes | None = None
    previous: bytes = b""
    stacks: Mapping[bytes, int] | None = None
    notes: tuple[str, ...] = ()


def read_games(data_dir: DataDir, keys: Keys | None) -> tuple[ResultStore, list[StoredGame]]:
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
    for problem in problems:
        click.echo(f"Note: {printable_line(problem)}.", err=True)
    return results, games


def last_entries(results: ResultStore, group: bytes) -> dict[bytes, PlayerResult]:
    """Return each player's entry in the last game of the group that they played, by identity."""
    return {
        player.identity: player
        for result in results.results(group)
        for player in result.summary.players
    }


def invited_table(games: Sequence[StoredGame], invite: Invite) -> Table | None:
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


def make_current(
    data_dir: DataDir, table: Table, invite: Invite | None = None, keys: Keys | None = None
) -> None:
    """Make a stored table current, and use the addresses and relays of another member's invite."""
    with lock_data_dir(data_dir.root):
        if invite is not None and keys is not None and invite.host != keys.identity.public_key:
            book = load_address_book(data_dir.table_dir(table.chain_id).address_book, table)
            book.prefer_addresses(invite.host, invite.addresses)
            _adopt_relays(data_dir, table, invite)
        if data_dir.current() != data_dir.table_dir(table.chain_id):
            data_dir.make_current(table.chain_id)


def _adopt_relays(data_dir: DataDir, table: Table, invite: Invite) -> None:
    """Store the servers and the secret of an invite, and keep the player's own choices."""
    table_dir = data_dir.table_dir(table.chain_id)
    if (internet := invite.internet) is None:
        return
    if (own := load_internet(table_dir)) is not None:
        internet = msgspec.structs.replace(internet, site=own.site, relay_only=own.relay_only)
    write_internet(table_dir.internet, internet)


async def host_table(
    player: LocalPlayer,
    plan: NewTable,
    seat: SeatOptions,
    *,
    seats: int = MEMBERS_MAX,
    on_change: Callable[[LobbyView], None],
    start: Callable[[], None],
    run_lobby: Callable[..., Awaitable[Table]],
) -> Table:
    """Host a lobby until the game starts, and return the table, which is stored and current.

    Args:
        player: The host.
        plan: The table's settings.
        seat: Whether the host votes, and uses Bluetooth and the internet.
        seats: The game starts by itself once this many computers are in the lobby.
        on_change: Called with each state of the lobby.
        start: Carries out `bitcraps start`.
        run_lobby: `node.admission.lobby.host`, with the arguments through which the caller starts
            the game and approves requests.

    Raises:
        OperatorError: The data directory is in use, listening fails, or a file cannot be written.
    """
    data_dir, keys, config = player.data_dir, player.keys, player.config
    known = load_internet(data_dir.table_dir(plan.previous)) if plan.previous else None
    internet = choose_internet(seat.internet, config.internet, known, is_new_table=True)
    latest: LobbyView | None = None

    def show(view: LobbyView) -> None:
        nonlocal latest
        latest = view
        on_change(view)
        set_status(_lobby_status(view))

    with _lock_for_lobby(data_dir) as set_status:
        with reserve_port(config.listen, saved_port(data_dir)) as address:
            pass
        if internet is None:
            hosts = await _invite_hosts(address, config.public, seats)
        else:
            print_notice(internet.notice)
            public = public_hosts(config.public, internet)
            hosts = [own.host for own in announced_addresses(address, public)]
        for note in plan.notes:
            click.echo(printable_line(note), err=True)
        async with (
            open_bluetooth(keys, enabled=seat.bluetooth) as bluetooth,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(serve_lobby_control, data_dir.root, lambda: latest, start)
            table = await run_lobby(
                keys, config.nickname, plan.name, plan.params, seats, address,
                on_change=show, save=partial(store_new_table, data_dir, internet=internet),
                public_hosts=hosts, internet=internet,
                group=plan.group, stacks=plan.stacks, bluetooth=bluetooth, votes=seat.votes,
            )  # fmt: skip
            nursery.cancel_scope.cancel()
    _save_port(data_dir, config, address)
    if plan.stacks is not None:
        click.echo(_stacks_text(table.descriptor), err=True)
    _print_fault_tolerance(table)
    return table


async def join_table(
    player: LocalPlayer,
    invite: Invite,
    seat: SeatOptions,
    results: ResultStore,
    *,
    on_change: Callable[[LobbyView], None],
    on_wait: Callable[[str], None],
) -> Table:
    """Join a lobby or a running table, and return the table, which is stored and current.

    Args:
        player: The joiner.
        invite: The invite for a table that the player does not have yet.
        seat: Whether the player votes, and uses Bluetooth and the internet.
        results: The player's results, with which the opening stacks are compared.
        on_change: Called with each state of a lobby.
        on_wait: Receives a progress message: the approvals that a running table has given so far,
            or that unusual rules are being checked. It receives "" when that check ends.

    Raises:
        OperatorError: The data directory is in use, or the table is unreachable or refuses.
    """
    data_dir, keys, config = player.data_dir, player.keys, player.config
    identity, internet = keys.identity.public_key, _joiner_internet(invite, seat, config)
    if internet is not None:
        print_notice(internet.notice)
    meeting = internet if invite.relays else None
    invite = invite.with_internet(meeting)

    def show(view: LobbyView) -> None:
        on_change(replace(view, internet=internet))
        set_status(_lobby_status(view))

    def show_approvals(waiting: AwaitingApproval) -> None:
        approvals = f"{waiting.approvals} of {waiting.needed} approvals"
        on_wait(f"Waiting to be admitted: {approvals}.")
        set_status(f"this node is still waiting to be admitted to the table: it has {approvals}")

    def validate_params(params: bytes) -> str | None:
        return validate_offered_params(
            params, lambda text: trio.from_thread.run_sync(on_wait, text)
        )

    def show_stacks(descriptor: Descriptor) -> None:
        known = last_entries(results, descriptor.group)
        for line in stack_notices(descriptor, invite.host, known):
            click.echo(printable_line(line), err=True)

    with (
        _lock_for_lobby(data_dir) as set_status,
        reserve_port(config.listen, saved_port(data_dir)) as address,
    ):
        addresses = announced_addresses(address, public_hosts(config.public, internet))
        async with (
            open_bluetooth(keys, enabled=seat.bluetooth) as bluetooth,
            open_rendezvous(meeting, credentials_of(keys)) as rendezvous,
        ):
            if invite.version == TABLE_INVITE:
                admitted = await join_running_table(
                    keys, config.nickname, invite, tuple(map(str, addresses)),
                    on_wait=show_approvals, rendezvous=rendezvous,
                    save=partial(store_admitted, data_dir, identity, internet=internet),
                    validate_params=validate_params, bluetooth=bluetooth,
                )  # fmt: skip
                table = admitted.table
            else:
                table = await join_lobby(
                    keys, config.nickname, format_invite(invite), addresses,
                    on_change=show, on_descriptor=show_stacks, rendezvous=rendezvous,
                    save=partial(store_new_table, data_dir, internet=internet), votes=seat.votes,
                    validate_params=validate_params, bluetooth=bluetooth,
                )  # fmt: skip
                _print_fault_tolerance(table)
    _save_port(data_dir, config, address)
    return table


def _joiner_internet(invite: Invite, seat: SeatOptions, config: Config) -> InternetSettings | None:
    """Return a joiner's settings. Raises `OperatorError` if they rule out reaching the host."""
    options = seat.internet.over(config.internet)
    if options.relay_only and not invite.relays:
        raise OperatorError(
            "this invite names no relay, so joining would reveal your IP address: ask for an "
            "invite with internet play, or add --direct"
        )
    if options.enabled is False and not invite.addresses:
        raise OperatorError("this host can be reached only through a relay: add --internet")
    return choose_internet(seat.internet, config.internet, invite.internet)


def _lobby_status(lobby: LobbyView) -> str:
    """Return the message with which other commands explain that there is no table yet."""
    if lobby.awaiting_approval and not lobby.invite:
        return "the table has not started, and the host has not admitted this node yet"
    if not lobby.seats:
        return "the table has not started, and the host is not responding"
    joined = f"joined so far: {', '.join(lobby.nicknames)}"
    missing = lobby.seats - len(lobby.nicknames)
    if not missing:
        status = (
            "the table is about to start: all seats are filled and the players are signing its "
            "rules"
        )
    elif lobby.seats == MEMBERS_MAX:
        status = f"the table has not started: the host must `start` it; {joined}"
    else:
        needed = "1 more player needs" if missing == 1 else f"{missing} more players need"
        status = f"the table has not started: {needed} to `join` with the invite; {joined}"
    return f"{status}; {lobby.version_text}" if lobby.version_text else status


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
