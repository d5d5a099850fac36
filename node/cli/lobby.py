"""`bitcraps host` and `join`: create or join a table, then run its node.

`host` and `join` wait in the lobby until the game starts. A player rejoins by repeating the
original command.
"""

import secrets
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import click
import trio
from msgspec.structs import replace

from node.app.hosting import (
    game_to_follow,
    host_unattended,
    join_unattended,
    plan_table,
    server_group,
    unattended_terms,
)
from node.app.run import RunOptions, run_node
from node.app.signals import run_until_ended
from node.bots.strategies import check_strategy
from node.cli.init import ask_nickname
from node.cli.options import (
    NoInviteError,
    WholeNumber,
    command_text,
    data_option,
    discover_tables,
    input_validation,
    read_invite,
    unlock,
)
from node.cli.run_options import NodeCommand, run_options
from node.cli.table_options import given_options, table_options
from node.errors import OperatorError, printable_line
from node.game.params import decode_params
from node.game.registry import valid_rules
from node.group.admission.policy import Approves
from node.group.autopilot.settings import GAMES_KEPT, Unattended
from node.group.cluster import CLUSTER_SECRET_FILE, read_secret
from node.group.roles.lobby_host import NewTable
from node.group.stored_tables import read_games
from node.lifecycle.node import Node, NodeOptions
from node.network.invite import Invite, OtherRulesError
from node.network.invite_dialing import report_version
from node.replica.genesis import MEMBERS_MAX
from node.replica.names import normalize_name, validate_name
from node.results.result_store import ResultStore
from node.results.served_games import make_room
from node.results.stored_games import (
    StoredGame,
    current_game,
    find_group,
    hides_address,
    latest_game,
)
from node.settings.new_table import default_table_name
from node.settings.table_arguments import TableArguments
from node.storage.config import Config, DataDir
from node.storage.files import exists
from node.storage.keystore import Keys
from node.storage.player import is_new_player, player_config
from node.storage.table_file import Table, params_of
from node.terminal.console import tell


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


def _unattended_options(command: Callable[..., object]) -> Callable[..., object]:
    for option in (
        click.option(
            "--cluster-secret", type=click.Path(path_type=Path), metavar="FILE",
            help="With --unattended: serve the public address together with the nodes that have "
            f"the same secret. Default: the file {CLUSTER_SECRET_FILE} in the data directory.",
        ),
        click.option(
            "--keep-games", type=WholeNumber(min=1), default=GAMES_KEPT, show_default=True,
            metavar="N",
            help="With --unattended: keep the files of the server's last N games, and delete the "
            "older ones.",
        ),
        click.option(
            "--guest-port", type=WholeNumber(1, 65_535), metavar="PORT",
            help="With --unattended: the port for phones and the proxy. Default: that of the last "
            "start, or at first 7777.",
        ),
        click.option(
            "--unattended", is_flag=True,
            help="Serve phones with nobody at this computer, and start and end their games "
            "automatically.",
        ),
    ):  # fmt: skip
        command = option(command)
    return command


@click.command(cls=NodeCommand)
@data_option
@click.option("--name", help="Name of the table, 1 to 24 characters. Default: NICKNAME's table.")
@click.option("--group", metavar="ID", help="Host for this group, from `standings --groups`.")
@click.option(
    "--seats", type=WholeNumber(1, MEMBERS_MAX), default=MEMBERS_MAX, metavar="N",
    help="Start as soon as N computers, including yours, are in the lobby.",
)  # fmt: skip
@click.option(
    "--new-game", is_flag=True, help="Open the group's next game, even if the last is unfinished."
)
@click.option(
    "--keep-stacks/--fresh-stacks", default=None,
    help="In a group's next game, players keep their last stacks or get the buy-in. "
    "By default they keep them, except for a match.",
)  # fmt: skip
@click.option("--qr", is_flag=True, help="Also show the invite as a QR code.")
@_unattended_options
@table_options
@player_options
@run_options
def host(
    data_dir: DataDir,
    *,
    name: str | None,
    group: str | None,
    seats: int,
    new_game: bool,
    keep_stacks: bool | None,
    qr: bool,
    unattended: bool,
    keep_games: int,
    guest_port: int | None,
    cluster_secret: Path | None,
    table_args: TableArguments,
    nickname: str | None,
    listen: str | None,
    public: tuple[str, ...],
    options: RunOptions,
) -> None:
    """Open a table and print an invite for the other players.

    Type `start` to begin with whoever has joined. From then on, the host has no special role. The
    invite is printed on a line of its own on standard output.

    If you have hosted a group with this name, or give --group, the command rejoins that group's
    unfinished game. If that game has ended, or with --new-game, it opens the group's next game, by
    default with the same rules.

    With --unattended, this computer takes no seat, and prints a link for phones instead. The
    command is then the same at every start, and changed options apply from the next game.

    Run `bitcraps rules` for the limits, timers and house rules that --rule can change.
    """
    _check_unattended(is_unattended=unattended)
    if unattended and keep_stacks:
        raise click.UsageError("--unattended starts each game afresh: leave out --keep-stacks")
    with input_validation():
        if name is not None and (problem := validate_name("table name", normalize_name(name))):
            raise OperatorError(problem)
        ask = ask_nickname if options.is_interactive and not unattended else None
        config, keys = _load_player(data_dir, nickname, listen, public, ask=ask)
    title = normalize_name(name or default_table_name(config.nickname))
    if unattended:
        with input_validation():
            terms = unattended_terms(title, table_args)
            secret = _cluster_secret(data_dir, cluster_secret, options)
        last = _last_served(data_dir, keys, group or (keys and server_group(keys)) or b"")
        if last and group and name is None:
            terms = replace(terms, name=last.name)
        settings = Unattended(
            terms=terms, games_kept=keep_games, guest_port=guest_port or 0, cluster_secret=secret
        )
        serve = partial(host_unattended, config=config, last=last, is_new=new_game)
        _run(data_dir, keys, _unattended(options, settings), serve)
        return
    results, games = _read_games(data_dir, keys)
    with input_validation():
        last = game_to_follow(games, results, None if new_game and name is None else title, group)
        plan = plan_table(
            title, table_args, seats, last, results, is_new=new_game, keeps_stacks=keep_stacks
        )
        params = decode_params(plan.params) if isinstance(plan, NewTable) else params_of(plan)
        check_strategy(valid_rules(params), options.bot.strategy if options.bot else None)
    options = replace(options, qr=qr, prints_invite=seats == 1)
    if not options.is_interactive:
        options = replace(options, how_to_start=f"Run {command_text(data_dir, 'play -c start')}")

    def begin(node: Node) -> None:
        if isinstance(plan, Table):
            node.resume(config, plan)
        else:
            # A bot's lobby is only for those who have the invite.
            is_open = options.is_interactive or (
                options.node.approves == Approves.EVERYONE and not options.bot
            )
            node.host(config, replace(plan, advertises=is_open))

    _run(data_dir, keys, options, begin)


def _check_unattended(*, is_unattended: bool) -> None:
    """Raise `click.UsageError` if an option needs `--unattended`, or contradicts it."""
    if not is_unattended and (given := given_options("keep_games", "guest_port", "cluster_secret")):
        raise click.UsageError(f"--{min(given).replace('_', '-')} needs --unattended")
    if is_unattended and (given := given_options("seats", "bot", "admit_all", "no_vote", "qr")):
        option = min(given).replace("_", "-")
        raise click.UsageError(
            f"--unattended seats only phones with its link: leave out --{option}"
        )


def _cluster_secret(data_dir: DataDir, path: Path | None, options: RunOptions) -> bytes:
    """Return the secret in `path` or in the default file, or b"". Raises `OperatorError`."""
    default = data_dir.root / CLUSTER_SECRET_FILE
    if path is None and not exists(default):
        return b""
    if given_options("new_game"):
        raise OperatorError("the nodes of a cluster start each game together: leave out --new-game")
    if not options.node.public.url:
        raise OperatorError("the nodes of a cluster serve one name: add --public-url")
    return read_secret(path or default)


def _unattended(options: RunOptions, settings: Unattended) -> RunOptions:
    return replace(options, node=replace(options.node, unattended=settings), guests=True)


def _load_player(
    data_dir: DataDir,
    nickname: str | None,
    listen: str | None,
    public: Sequence[str],
    *,
    ask: Callable[[str | None], str] | None,
) -> tuple[Config, Keys | None]:
    """Return the player's settings and keys. The keys are None if they do not exist yet.

    `ask` supplies the nickname of a new player, as for `player_config`.
    """
    config = player_config(data_dir, nickname, listen, public, ask_nickname=ask)
    return config, None if is_new_player(data_dir) else unlock(data_dir)


def _read_games(data_dir: DataDir, keys: Keys | None) -> tuple[ResultStore, list[StoredGame]]:
    """Return the player's stored results and games, as `read_games` does.

    If the data directory's current table cannot be used, also print the reason.
    """
    results, games = read_games(data_dir, keys if data_dir.table_ids() else None)
    for game in games:
        if game.is_current and game.error:
            tell(f"Note: {printable_line(str(game.error))}.")
    return results, games


def _last_served(data_dir: DataDir, keys: Keys | None, group: bytes | str) -> StoredGame | None:
    """Return the last game of a server's group, after making room if the disk is full.

    `group` is the group's id, or the start of it that the operator has typed, which must match.
    All results are loaded only if the current table is not the answer, because those of old halls
    would take much memory.
    """
    make_room(data_dir)
    prefix = group.hex() if isinstance(group, bytes) else group.lower()
    if (current := current_game(data_dir)) and current.group.hex().startswith(prefix):
        return current
    _, games = _read_games(data_dir, keys)
    if isinstance(group, bytes):
        return latest_game(game for game in games if game.group == group)
    with input_validation():
        return find_group(games, group)


def _run(
    data_dir: DataDir, keys: Keys | None, options: RunOptions, begin: Callable[[Node], None]
) -> None:
    if given_options("new_game"):
        options = replace(options, how_to_rejoin="To rejoin, run the command without --new-game.")
    serve = partial(run_node, data_dir, keys, options, begin, has_terminal=options.is_interactive)
    run_until_ended(serve, exit_on_eof=options.exit_on_eof)


@click.command(cls=NodeCommand)
@data_option
@click.argument("invite", nargs=-1)
@click.option(
    "--new-game", is_flag=True, help="Look for another table, even if your game is unfinished."
)
@_unattended_options
@player_options
@run_options
def join(
    data_dir: DataDir,
    *,
    invite: tuple[str, ...],
    new_game: bool,
    unattended: bool,
    keep_games: int,
    guest_port: int | None,
    cluster_secret: Path | None,
    nickname: str | None,
    listen: str | None,
    public: tuple[str, ...],
    options: RunOptions,
) -> None:
    """Join a table with an INVITE, or find one nearby.

    Without INVITE, rejoins your unfinished game. If you have none, lists the tables on your network
    (with --bluetooth, also those in Bluetooth range) and asks you to pick one or paste an invite.
    The players at a table that you pick must approve you. If a game is already running, its
    validators must approve you even with an invite.

    Use `-` to read the invite from standard input, because other users of this computer can see
    command-line arguments. Text around the invite is ignored.

    An INVITE leads to its sender's current game of that group, which becomes your current table. If
    the sender is offline, it rejoins your unfinished game of the group. In a lobby, type `ready` to
    agree to its rules and players. Without a terminal, the node agrees by itself.

    With --unattended, this computer becomes a further node of an unattended server, and serves the
    same link. It needs that server's cluster secret and --public-url. The command is then the same
    at every start.
    """
    _check_unattended(is_unattended=unattended)
    ask = _node_nickname if unattended else ask_nickname if options.is_interactive else None
    with input_validation():
        config, keys = _load_player(data_dir, nickname, listen, public, ask=ask)
    if unattended:
        with input_validation():
            if not (secret := _cluster_secret(data_dir, cluster_secret, options)):
                raise OperatorError(
                    "only an enrolled node can join a server: copy the server's secret to "
                    f"{data_dir.root / CLUSTER_SECRET_FILE}, or name it with --cluster-secret"
                )
            if not invite:
                raise OperatorError("give the invite that the server's log shows at its start")
            first = _read_cluster_invite(invite)
        last = _last_served(data_dir, keys, first.group)
        settings = Unattended(
            games_kept=keep_games, guest_port=guest_port or 0, cluster_secret=secret
        )
        serve = partial(join_unattended, config=config, last=last, invite=first)
        _run(data_dir, keys, _unattended(options, settings), serve)
        return
    _, games = _read_games(data_dir, keys)
    with input_validation():
        current = next((game.unfinished_table for game in games if game.is_current), None)
        try:
            target = _choose_table(invite, None if new_game else current, config, options.node)
        except OtherRulesError as error:
            group = error.invite.group
            if not hides_address(data_dir, group, options.node.internet, config.internet):
                trio.run(report_version, error.invite)
            raise

    def begin(node: Node) -> None:
        if isinstance(target, Table):
            node.resume(config, target)
        else:
            node.join(config, target)

    _run(data_dir, keys, options, begin)


def _read_cluster_invite(arguments: tuple[str, ...]) -> Invite:
    """Like `read_invite`, but accept any older version, because an update changes no command."""
    try:
        return read_invite(arguments)
    except OtherRulesError as error:
        if not error.is_older:
            raise
        return error.invite


def _node_nickname(_user_name: str | None) -> str:
    """Make up a nickname. Those at a table must differ, and servers often share a user name."""
    return f"Server {secrets.token_hex(3)}"


def _choose_table(
    arguments: tuple[str, ...], current: Table | None, config: Config, options: NodeOptions
) -> Table | Invite:
    """Return what to join: an invite from `arguments` or the prompt, or the `current` table.

    `current` is the table to rejoin if the player gives no invite, or None if there is none.
    """
    if current is not None and not arguments:
        return current
    nearby = () if arguments else discover_tables(config.listen, bluetooth=options.bluetooth)
    try:
        return read_invite(arguments, nearby)
    except NoInviteError:
        if current is None:
            raise
        return current
