"""Start a node at a table. No other module of the API knows how a table is founded or joined."""

import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import trio
from msgspec.structs import replace

from node.api.next_table import follow_offers
from node.api.player import Player
from node.api.watcher import TableWatcher
from node.control.control import Control
from node.control.requests import GetInvite
from node.errors import OperatorError, unwrap_operator_error
from node.game.params import decode_params, encode_params, with_newest_rules
from node.game.registry import DEFAULT_GAME, validate_offered_params, validate_params
from node.group.admission.policy import Approves
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import AtTable, Hosting, Node, NodeOptions, Stage, Stopped
from node.network.invite import parse_invite
from node.replica.genesis import MEMBERS_MAX
from node.results.stored_games import current_game
from node.settings.new_table import default_table_name
from node.settings.table_rules import change_params, parse_params
from node.storage.config import Config, DataDir
from node.storage.folder import check_folder, kept_or_temporary, resolve_folder
from node.storage.player import player_config
from node.storage.table_file import Table
from transport.base import parse_address

LOOPBACK = "127.0.0.1:0"
"""An address that only programs on this computer can reach. Port 0 stands for a free port."""
_OWN_SESSIONS = "sessions_per_player"


@asynccontextmanager
async def host_table(
    name: str,
    *,
    seats: int = 1,
    rules: Mapping[str, int | str] | None = None,
    plays_on: bool = False,
    data_dir: str | os.PathLike[str] | None = None,
    listen: str = LOOPBACK,
) -> AsyncIterator[Player]:
    """Start a node that hosts a new table, and yield its player as soon as it has an invite.

    The game starts once `seats` nodes have joined, and the player's methods wait for that. More
    nodes can join later. This node admits everybody who has the invite, and approves every member.

    If the last game in `data_dir` was hosted there and has not ended, the node returns to that game
    instead. A program can therefore make the same call after a crash.

    Args:
        name: The player's nickname, of 1 to 24 characters.
        seats: The number of nodes that start the game, including this one, from 1 to 16.
        rules: The changes to the default rules, such as `{"max_sessions": 10}`. The names are
            `game`, `buy_in`, `bank`, and those that `bitcraps rules` lists. Unless it is given,
            `sessions_per_player` lets one player create all sessions.
        plays_on: Whether the node agrees by itself when another player presses Play again or
            Continue, and follows the group if that has moved on. See also `Player.play_on`.
        data_dir: The directory for the player's keys and tables, as for `--data`. By default, the
            node has a temporary directory, which is deleted when the block ends.
        listen: The node's address as `HOST:PORT`, where port 0 is any free port. By default, only
            this computer can join. `0.0.0.0:0` lets other computers join.

    Raises:
        OperatorError: An argument is invalid, the directory is in use, its unfinished game has
            other rules, or the node has failed.
    """
    _require_trio()
    params = await _encode_rules(rules or {}, seats)

    def host(node: Node, config: Config) -> None:
        if (table := _unfinished_table(node)) is None:
            title = default_table_name(config.nickname)
            node.host(config, NewTable(name=title, params=params, seats=seats))
        elif _has_rules(table, params, rules or {}):
            node.resume(config, table)
        else:
            raise OperatorError(
                f"the unfinished game in {node.data_dir.root} has other rules: pass its rules to "
                "return to it, or use another directory"
            )

    def has_invite(stage: Stage) -> bool:
        return isinstance(stage, AtTable) or (isinstance(stage, Hosting) and seats > 1)

    async with _open_node(host, name, data_dir, listen, plays_on=plays_on) as watcher:
        await watcher.node.stage.wait_for(lambda each: has_invite(each) or each == Stopped())
        yield await _player_of(watcher)


@asynccontextmanager
async def join_table(
    invite: str,
    name: str,
    *,
    votes: bool = True,
    approves_newcomers: bool = False,
    plays_on: bool = False,
    data_dir: str | os.PathLike[str] | None = None,
    listen: str | None = None,
) -> AsyncIterator[Player]:
    """Start a node that joins a table, and yield its player once it has caught up with the game.

    The node accepts the host's rules. It waits as long as the host needs to start the game, or the
    players need to admit it. It approves the computers that are there when it first joins. A
    later one needs `Player.approve`, and `Session.bet` is refused while the table has one without.

    To return to a table after a restart, pass the same `data_dir` and the same invite.

    Args:
        invite: A `Player.invite`, or an invite from the app or from a command.
        name: The player's nickname, of 1 to 24 characters. It must be unique at the table.
        votes: Whether the node asks to be a validator. A node without a vote can still bet,
            and the table plays on if it stops.
        approves_newcomers: Whether the node admits and approves later computers by itself, as
            `host_table` does. Whoever has an invite can then bring enough to choose the dice.
        plays_on: As for `host_table`. The node does not agree while the next table would have a
            computer that needs `Player.approve`.
        data_dir: As for `host_table`.
        listen: As for `host_table`. The default is loopback if the invite leads only there.
            Otherwise it is the directory's saved setting, or else all interfaces.

    Raises:
        OperatorError: An argument is invalid, the directory is in use, the inviter is unreachable
            or refuses, or the node has failed.
    """
    _require_trio()
    parsed = parse_invite(invite)
    addresses = map(parse_address, parsed.addresses)
    if listen is None and not parsed.relays and all(each.is_loopback for each in addresses):
        listen = LOOPBACK
    join = partial(Node.join, invite=parsed)
    approves = Approves.INVITED if approves_newcomers else Approves.INVITED_PHONES
    async with _open_node(
        join, name, data_dir, listen, votes=votes, approves=approves, plays_on=plays_on
    ) as watcher:
        yield await _admitted_player(watcher)


@asynccontextmanager
async def local_table(
    nodes: int, *, rules: Mapping[str, int | str] | None = None
) -> AsyncIterator[tuple[Player, ...]]:
    """Start a table of validators in this process, and yield their players once the game runs.

    The players are named `Player 1`, `Player 2` and so on. Their nodes have temporary data
    directories, and send and receive only on the loopback interface.

    Args:
        nodes: The number of nodes, from 1 to 16.
        rules: As for `host_table`.

    Raises:
        OperatorError: An argument is invalid, or a node has failed.
    """
    async with host_table("Player 1", seats=nodes, rules=rules) as host, AsyncExitStack() as stack:
        join = partial(Node.join, invite=parse_invite(host.invite))
        watchers = [
            await stack.enter_async_context(_open_node(join, f"Player {number}", None, LOOPBACK))
            for number in range(2, nodes + 1)
        ]
        others = [await _admitted_player(watcher) for watcher in watchers]
        await host.view()  # It waits until the host's table runs too.
        yield (host, *others)


def _require_trio() -> None:
    if not trio.lowlevel.in_trio_task():
        raise RuntimeError(
            "a BitCraps node needs trio: start your function with `trio.run`. Under asyncio, do "
            "that in a thread, as docs/examples/asyncio_service.py shows"
        )


async def _encode_rules(rules: Mapping[str, int | str], seats: int) -> bytes:
    """Return the encoded parameters of a new table. Raises `OperatorError` if they are invalid."""
    if not 1 <= seats <= MEMBERS_MAX:
        raise OperatorError(f"a table starts with 1 to {MEMBERS_MAX} nodes, not {seats}")
    defaults, _ = parse_params(DEFAULT_GAME, ())
    params = change_params(defaults, [f"{name}={value}" for name, value in rules.items()])
    if _OWN_SESSIONS not in rules and params.max_sessions > params.sessions_per_player:
        params = replace(params, sessions_per_player=params.max_sessions)
    encoded = encode_params(params)
    if problem := validate_params(params, seats):
        raise OperatorError(problem)
    if problem := await trio.to_thread.run_sync(validate_offered_params, encoded):
        raise OperatorError(f"house rules: {problem}")
    return encoded


def _has_rules(table: Table, params: bytes, rules: Mapping[str, int | str]) -> bool:
    """Return True if a stored table fits `rules`, whose encoding is `params`."""
    stored = decode_params(with_newest_rules(table.descriptor.params))
    wanted = decode_params(params)
    if _OWN_SESSIONS not in rules:  # The app and version 0.6.0 have another default.
        wanted = replace(wanted, sessions_per_player=stored.sessions_per_player)
    return stored == wanted


def _unfinished_table(node: Node) -> Table | None:
    """Return the node's current table, if its player has hosted it and can still play there."""
    game = current_game(node.data_dir, node.results)
    return game.unfinished_table if game and game.group in node.results.labels.hosted else None


async def _admitted_player(watcher: TableWatcher) -> Player:
    await watcher.table()
    return await _player_of(watcher)


async def _player_of(watcher: TableWatcher) -> Player:
    return Player(watcher, (await Control(watcher.node).call(GetInvite())).invite)


@asynccontextmanager
async def _open_node(
    begin: Callable[[Node, Config], None],
    name: str,
    directory: str | os.PathLike[str] | None,
    listen: str | None,
    *,
    votes: bool = True,
    approves: Approves = Approves.INVITED,
    plays_on: bool = False,
) -> AsyncIterator[TableWatcher]:
    """Run a node for the duration of a block. `begin` makes it host or join a table."""
    with kept_or_temporary(None if directory is None else resolve_folder(directory)) as root:
        data_dir = DataDir(root)
        config = player_config(data_dir, name, listen)
        check_folder(data_dir)
        node = Node(data_dir, NodeOptions(votes=votes, approves=approves, confirms=True))
        async with _running(node) as nursery:
            if listen == LOOPBACK:  # As a saved setting, it would hide the player's later tables.
                node.create_keys(player_config(data_dir, name))
            begin(node, config)
            watcher = TableWatcher(node, config.nickname, plays_on=plays_on)
            nursery.start_soon(watcher.run)
            if plays_on:
                nursery.start_soon(node.for_each_table, partial(follow_offers, node))
            yield watcher


@asynccontextmanager
async def _running(node: Node) -> AsyncIterator[trio.Nursery]:
    """Like `Node.running`, but raise the node's failure or the block's exception without a group.

    The node's failure takes precedence, because it explains the errors that it causes in the block.
    """
    raised: BaseException | None = None
    try:
        async with node.running() as nursery:
            try:
                yield nursery
            except BaseException as error:  # noqa: BLE001  (raised below, outside the nursery)
                raised = error
    except BaseExceptionGroup as group:
        cancellations, failures = group.split(trio.Cancelled)
        if failures is not None:
            raised = _without_group(unwrap_operator_error(failures))
        elif raised is None and cancellations is not None:
            raised = _without_group(cancellations)
    if raised is not None:
        raise raised


def _without_group(error: BaseException) -> BaseException:
    """Return the only exception in nested groups, or else the first group that has several."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        (error,) = error.exceptions
    return error
