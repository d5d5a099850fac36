"""Getting a seat: host a lobby, or join a lobby or a running table.

The previous table stays current until the new one is stored.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

import msgspec
import trio

from consensus.protocol.validators import faults_tolerated
from node.admission.join import join as join_lobby, join_running_table
from node.admission.lobby import OpenLobby, host as host_lobby
from node.admission.lobby_messages import AwaitingApproval, LobbyView
from node.clock import wall_clock_ms
from node.errors import OperatorError
from node.game.params import decode_params
from node.game.registry import validate_offered_params
from node.group.result_store import ResultStore
from node.group.summary import PlayerResult
from node.lifecycle.notices import Notices
from node.lifecycle.stored_tables import store_admitted, store_new_table
from node.network.address_book import load_address_book
from node.network.broker_links import open_rendezvous
from node.network.interfaces import announced_addresses
from node.network.invite import TABLE_INVITE, Invite, format_invite
from node.network.mesh import LocalLinkFactory
from node.network.upnp import add_port_mapping, unreachable_warning
from node.offline.stored_games import StoredGame
from node.replica.genesis import MEMBERS_MAX, Descriptor, lobby_id_of
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import (
    Config,
    DataDir,
    load_internet,
    reserve_port,
)
from node.storage.files import status_file
from node.storage.internet import (
    NO_OPTIONS,
    InternetOptions,
    InternetSettings,
    choose_internet,
    public_hosts,
    write_internet,
)
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from node.views.wording import fault_tolerance_text
from transport.base import Address

UPNP_TIMEOUT_SECONDS = 2.5
"""How long `host` waits for a UPnP port mapping before it opens the lobby."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalPlayer:
    """The player of this computer, and how they take part in a table.

    Attributes:
        config: The settings to use.
        votes: Whether the player wants their node to be a validator.
        internet: Overrides the table's and the player's settings for internet play.
        bluetooth: Creates Bluetooth links, or is None without Bluetooth.
        json_log: Whether `node.log` is written as JSON lines.
    """

    data_dir: DataDir
    keys: Keys
    config: Config
    votes: bool = True
    internet: InternetOptions = NO_OPTIONS
    bluetooth: LocalLinkFactory | None = None
    json_log: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class NewTable:
    """The settings of a lobby.

    Attributes:
        params: The encoded `GameParams`.
        seats: The game starts by itself once this many computers are in the lobby.
        advertises: Whether nearby players can find the lobby, and ask for a seat.
        internet: Overrides the node's options for internet play.
        group: The id of the group whose next game this is, or None for a new group.
        previous: The chain id of the group's last game, whose internet settings are inherited.
        stacks: The opening stacks by identity, or None if everyone starts with the buy-in.
    """

    name: str
    params: bytes
    seats: int = MEMBERS_MAX
    advertises: bool = False
    internet: InternetOptions = NO_OPTIONS
    group: bytes | None = None
    previous: bytes = b""
    stacks: Mapping[bytes, int] | None = None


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


def make_current(player: LocalPlayer, table: Table, invite: Invite | None) -> None:
    """Make a stored table current, and use the addresses and relays of another member's invite.

    Raises:
        OperatorError: The table has been deleted since it was loaded, or a file cannot be used.
    """
    data_dir = player.data_dir
    if not data_dir.table_dir(table.chain_id).table.exists():
        raise OperatorError(f"{table.descriptor.name!r} was deleted: open a new table instead")
    if invite is not None and invite.host != player.keys.identity.public_key:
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
    notices: Notices,
    on_change: Callable[[OpenLobby, LobbyView], None],
) -> Table:
    """Host a lobby until the game starts, and return the table, which is stored and current.

    Raises:
        OperatorError: Listening fails, or a file cannot be written.
    """
    data_dir, config = player.data_dir, player.config
    known = load_internet(data_dir.table_dir(plan.previous)) if plan.previous else None
    options = plan.internet.over(player.internet)
    internet = choose_internet(options, config.internet, known, is_new_table=True)
    opened: list[OpenLobby] = []

    def show(view: LobbyView) -> None:
        on_change(opened[0], view)
        set_status(lobby_status(view))

    with status_file(data_dir.lobby) as set_status:
        with reserve_port(config.listen, load_app_settings(data_dir).table_port) as address:
            pass
        if internet is None:
            hosts = await _invite_hosts(address, config.public, plan.seats, notices)
        else:
            notices.tell_once(internet.notice)
            public = public_hosts(config.public, internet)
            hosts = [own.host for own in announced_addresses(address, public)]
        table = await host_lobby(
            player.keys, config.nickname, plan.name, plan.params, plan.seats, address,
            on_open=opened.append, on_change=show, advertises=plan.advertises,
            save=partial(store_new_table, data_dir, internet=internet),
            public_hosts=hosts, internet=internet, group=plan.group, stacks=plan.stacks,
            bluetooth=player.bluetooth, votes=player.votes,
        )  # fmt: skip
    _save_port(data_dir, config, address)
    if plan.stacks is not None:
        notices.tell(_stacks_text(table.descriptor))
    notices.tell(_fault_tolerance_text(table))
    return table


async def join_table(
    player: LocalPlayer,
    invite: Invite,
    results: ResultStore,
    notices: Notices,
    *,
    on_change: Callable[[LobbyView], None],
    on_wait: Callable[[str], None],
) -> Table:
    """Join a lobby or a running table, and return the table, which is stored and current.

    Args:
        player: The joiner.
        invite: The invite for a table that the player does not have yet.
        results: The player's results, with which the opening stacks are compared.
        notices: Receives the result of that comparison.
        on_change: Called with each state of a lobby.
        on_wait: Receives a progress message: the approvals that a running table has given so far,
            or that unusual rules are being checked. It receives "" when that check ends.

    Raises:
        OperatorError: The table is unreachable or refuses.
    """
    data_dir, keys, config = player.data_dir, player.keys, player.config
    identity, internet = keys.identity.public_key, _joiner_internet(invite, player)
    if internet is not None:
        notices.tell_once(internet.notice)
    meeting = internet if invite.relays else None
    invite = invite.with_internet(meeting)

    def show(view: LobbyView) -> None:
        on_change(replace(view, internet=internet))
        set_status(lobby_status(view))

    def show_approvals(waiting: AwaitingApproval) -> None:
        approvals = f"{waiting.approvals} of {waiting.needed} approvals"
        on_wait(f"Waiting to be admitted: {approvals}.")
        set_status(f"this node is still waiting to be admitted to the table: it has {approvals}")

    def validate_params(params: bytes) -> str | None:
        return validate_offered_params(
            params, lambda text: trio.from_thread.run_sync(on_wait, text)
        )

    def show_stacks(descriptor: Descriptor) -> None:
        check_stacks(descriptor, invite.host, last_entries(results, descriptor.group), notices)

    with (
        status_file(data_dir.lobby) as set_status,
        reserve_port(config.listen, load_app_settings(data_dir).table_port) as address,
    ):
        addresses = announced_addresses(address, public_hosts(config.public, internet))
        async with open_rendezvous(meeting, credentials_of(keys)) as rendezvous:
            if invite.version == TABLE_INVITE:
                admitted = await join_running_table(
                    keys, config.nickname, invite, tuple(map(str, addresses)),
                    on_wait=show_approvals, rendezvous=rendezvous,
                    save=partial(store_admitted, data_dir, identity, internet=internet),
                    validate_params=validate_params, bluetooth=player.bluetooth,
                )  # fmt: skip
                table = admitted.table
            else:
                table = await join_lobby(
                    keys, config.nickname, format_invite(invite), addresses,
                    on_change=show, on_descriptor=show_stacks, rendezvous=rendezvous,
                    save=partial(store_new_table, data_dir, internet=internet), votes=player.votes,
                    validate_params=validate_params, bluetooth=player.bluetooth,
                )  # fmt: skip
                notices.tell(_fault_tolerance_text(table))
    _save_port(data_dir, config, address)
    return table


def _joiner_internet(invite: Invite, player: LocalPlayer) -> InternetSettings | None:
    """Return a joiner's settings. Raises `OperatorError` if they rule out reaching the host."""
    options = player.internet.over(player.config.internet)
    if options.relay_only and not invite.relays:
        raise OperatorError(
            "this invite names no relay, so joining would reveal your IP address: ask for an "
            "invite with internet play, or add --direct"
        )
    if options.enabled is False and not invite.addresses:
        raise OperatorError("this host can be reached only through a relay: add --internet")
    return choose_internet(player.internet, player.config.internet, invite.internet)


def lobby_status(lobby: LobbyView) -> str:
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


def check_stacks(
    descriptor: Descriptor,
    host_identity: bytes,
    known: Mapping[bytes, PlayerResult],
    notices: Notices,
) -> None:
    """Report the opening stacks of a next game, and how they differ from this node's results.

    A difference is not refused, because either side may have missed a game or its last blocks. An
    opening stack counts as a buy-in, so a wrong one changes nobody's net result.

    Args:
        descriptor: The table that the host offers.
        host_identity: The host's identity key.
        known: Each player's last entry in this node's results of the descriptor's group.
        notices: Receives the report.
    """
    if known and host_identity not in known:
        notices.warn(
            "Warning: this game counts toward the standings of one of your groups, but your "
            "results show no game of that group with this host."
        )
    if not descriptor.keeps_stacks:
        return
    notices.tell(_stacks_text(descriptor))
    buy_in = decode_params(descriptor.params).buy_in
    differences = [
        f"{member.nickname} {expected:,}"
        for member, stack in zip(descriptor.members, descriptor.stacks, strict=True)
        if stack
        != (expected := known[member.identity].stack if member.identity in known else buy_in)
    ]
    if not known:
        notices.tell("You have no results of this group, so you cannot check these stacks.")
    elif differences:
        notices.warn(
            f"Warning: by your own results, the stacks should be {', '.join(differences)}. You or "
            "the host may have missed some play. Opening stacks do not change the standings."
        )
    else:
        notices.tell("These stacks match your own results.")


def _stacks_text(descriptor: Descriptor) -> str:
    stacks = zip(descriptor.members, descriptor.stacks, strict=True)
    return (
        f"Stacks: {', '.join(sorted(f'{member.nickname} {stack:,}' for member, stack in stacks))}."
    )


def _save_port(data_dir: DataDir, config: Config, address: Address) -> None:
    """Save the port if the node picked it, so that the next table can use it too."""
    if not config.listen.port:
        update_app_settings(data_dir, table_port=address.port)


async def _invite_hosts(
    listen: Address, public: Sequence[str], seats: int, notices: Notices
) -> list[str]:
    """Return the hosts to put in the invite, trying UPnP if none is publicly reachable.

    Gives a port-forwarding hint if remote players will be unable to connect.
    """
    addresses = announced_addresses(listen, public)
    hosts = [address.host for address in addresses]
    if public or seats == 1 or not (warning := unreachable_warning(addresses, "open the table")):
        return hosts
    with trio.move_on_after(UPNP_TIMEOUT_SECONDS):
        if (external := await add_port_mapping(listen.port)) is not None:
            return [*hosts, external.host]
    notices.tell(warning)
    return hosts


def _fault_tolerance_text(table: Table) -> str:
    members, validators = len(table.descriptor.members), len(table.descriptor.validators)
    return fault_tolerance_text(members, faults_tolerated(validators), validators)
