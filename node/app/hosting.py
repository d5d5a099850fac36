"""Decides what `bitcraps host` opens: an unfinished game, a group's next game, or a new group."""

from collections.abc import Sequence

from consensus.encoding import digest
from node.errors import OperatorError
from node.game.params import JoinRule, decode_params
from node.group.autopilot.abandonment import has_end
from node.group.presence import Terms
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import Node
from node.network.invite import Invite
from node.replica.genesis import NONCE_BYTES
from node.replica.names import TABLE_MARK, name_key
from node.results.report import ID_CHARS
from node.results.result_store import ResultStore
from node.results.stored_games import StoredGame, find_group, latest_game, previous_params
from node.settings.table_arguments import TableArguments
from node.settings.table_rules import describe_params
from node.storage.config import Config
from node.storage.keystore import Keys
from node.storage.table_file import MissingGameError, Table, params_of
from node.terminal.console import tell


def game_to_follow(
    games: Sequence[StoredGame], results: ResultStore, name: str | None, group: str | None
) -> StoredGame | None:
    """Return the earlier game that `bitcraps host` follows on from, or None to start a new group.

    A group is a series of games with shared standings, and the result is the latest game of the
    selected group. `group` selects a group by a prefix of its id. Otherwise `name` selects by game
    name, but only among the groups that this player has hosted, because a stranger's group may use
    the same name. With neither, the latest game of any group is returned.

    Raises:
        OperatorError: `group` is not a prefix of exactly one group's id.
    """
    if group is not None:
        return find_group(games, group)
    named = [game for game in games if name is None or name_key(game.name) == name_key(name)]
    last = latest_game(
        game for game in named if name is None or game.group in results.labels.hosted
    )
    if last is None and (visited := latest_game(named)) is not None:
        tell(
            f"This starts a new group. To go on with the group {visited.name!r} that you have "
            f"visited, add --group {visited.group.hex()[:ID_CHARS]}."
        )
    return last


def plan_table(
    name: str,
    arguments: TableArguments,
    seats: int,
    last: StoredGame | None,
    results: ResultStore,
    *,
    is_new: bool,
    keeps_stacks: bool | None,
) -> Table | NewTable:
    """Decide what `bitcraps host` opens: an unfinished table, or a lobby for a new one.

    Returns the unfinished table, or the settings of the new one. If the new table is a group's next
    game, this function also prints its rules for the user.

    Args:
        name: The table's name, if it is the first of a new group.
        arguments: The settings that the host has chosen.
        seats: The number of computers with which the game starts by itself.
        last: The last game of the group, if there is one.
        results: The host's results.
        is_new: Open the group's next game even if `last` is unfinished.
        keeps_stacks: In a group's next game, players keep their last stacks. With None they do,
            unless it is a match.

    Raises:
        OperatorError: A setting is invalid, or differs from that of the unfinished game.
    """
    if last is None:
        params = arguments.encode(seats)
        arguments.check_sound(lambda text: tell(str(text)))
        return NewTable(name=name, params=params, seats=seats)
    if last.unfinished_table is not None and not is_new:
        if arguments.changes(params_of(last.unfinished_table)):
            raise OperatorError(
                f"your unfinished game {last.name!r} has different rules: leave them out to "
                "rejoin it, or add --new-game"
            )
        if keeps_stacks is False:
            tell("Rejoining your unfinished game. For fresh stacks, add --new-game.")
        return last.unfinished_table
    if isinstance(last.error, MissingGameError) and not (last.has_ended or is_new):
        raise OperatorError(last.error.wording, hint="to leave it unfinished, add --new-game")
    if (previous := previous_params(last, results)) is not None:
        arguments = arguments.with_defaults(previous)
    params = arguments.encode(seats)
    arguments.check_sound(lambda text: tell(str(text)))
    if keeps_stacks is None:
        keeps_stacks = not decode_params(params).hands
    chips = "keep their stacks" if keeps_stacks else "start with the buy-in"
    tell(f"This is the next game of {last.name}. Returning players {chips}.")
    if previous is None:
        tell("The rules of the last game cannot be read, so the defaults apply.")
    tell(f"Rules: {describe_params(*arguments.parse())}.")
    return NewTable(
        name=last.name, params=params, seats=seats, group=last.group, previous=last.chain_id,
        keeps_stacks=keeps_stacks,
    )  # fmt: skip


def unattended_terms(name: str, arguments: TableArguments) -> Terms:
    """Return the terms of an unattended server's games, which inherit nothing from earlier ones.

    The arguments are those of `plan_table`. Raises `OperatorError` if a setting is invalid.
    """
    params = arguments.encode(1)
    decoded = decode_params(params)
    if decoded.join_rule != JoinRule.CODE:
        raise OperatorError(
            "an unattended server seats everybody who has its link: leave out --rule join_rule"
        )
    if not has_end(decoded):
        raise OperatorError(
            "an unattended server needs games that end, because only a new game frees the seats: "
            "add --rule minutes=30, or use --preset match"
        )
    arguments.check_sound(lambda text: tell(str(text)))
    return Terms(name, params)


def server_group(keys: Keys) -> bytes:
    """Return the id of an unattended server's own group.

    It is not random, so that the link survives a restart before the first game.
    """
    return digest("server-group", keys.identity.public_key)[:NONCE_BYTES]


def host_unattended(node: Node, *, config: Config, last: StoredGame | None, is_new: bool) -> None:
    """Make an unattended server resume its last table, or open a lobby for the next one.

    Args:
        node: The running node, which has no lobby or table yet.
        config: Its settings.
        last: The last game of the group that it serves, or None before the first of its own group.
        is_new: Open a lobby even if the last game is unfinished.

    Raises:
        OperatorError: The keys cannot be created or read.
    """
    assert node.options.unattended is not None
    terms = node.options.unattended.terms
    assert terms is not None, "the host of a table has its terms"
    if not is_new and (table := _table_to_resume(node, last)):
        node.resume(config, table)
        return
    plan = NewTable(
        name=terms.name, params=terms.params, is_table=True,
        group=last.group if last else server_group(node.create_keys(config)),
        previous=last.chain_id if last else b"",
    )  # fmt: skip
    node.host(config, plan)


def join_unattended(node: Node, *, config: Config, last: StoredGame | None, invite: Invite) -> None:
    """Make a further node of a cluster resume the table of `last`, or else follow the invite."""
    if table := _table_to_resume(node, last):
        node.resume(config, table)
    else:
        node.join(config, invite)


def _table_to_resume(node: Node, game: StoredGame | None) -> Table | None:
    """Return the table of a server's last game, unless a lobby must take its place.

    A table that has ended still has its podium, and the nodes of a cluster meet there.
    """
    if game is None or game.table is None:
        return None
    players = game.summary.players if game.summary else ()
    # The start of a continued game also has the absent computers, and may have no result yet.
    names = {each.nickname for each in game.table.first_members() if not each.guest}
    names |= {each.name for each in players if not each.guest}
    if not all(name.endswith(TABLE_MARK) for name in names):
        return None
    if node.options.unattended and node.options.unattended.cluster_secret:
        return game.table
    return game.table if len(names) == 1 and not game.is_superseded else None
