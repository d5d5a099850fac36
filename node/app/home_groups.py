"""The player's groups and their games, as the Home screen lists them."""

from collections.abc import Sequence

from node.clock import wall_clock_ms
from node.lifecycle.node import Node
from node.replica.names import TABLE_MARK, name_key, table_nickname
from node.results.standings import PlayerStanding, group_standings, standings, winners
from node.results.stored_games import StoredGame, latest_game
from node.results.summary import Status
from node.storage.table_file import MissingGameError
from node.web.state.app_state import EarlierGame, HomeGroup

GAMES_LISTED = 100
"""The most past games that the Home screen lists. `bitcraps tables` lists all of them."""
RESULTS_OPEN_MS = 3 * 3_600_000
"""How long after the end of a game the other players may still be on its results."""


def describe_groups(
    games: Sequence[StoredGame], node: Node, nickname: str
) -> tuple[HomeGroup, ...]:
    """Return the groups of the player named `nickname`, the last one played first.

    `games` are in the order of `list_games`.
    """
    tables: dict[bytes, list[StoredGame]] = {}
    for table in [table for table in reversed(games) if table.group][:GAMES_LISTED]:
        tables.setdefault(table.group, []).append(table)
    return tuple(_describe_group(own, node, nickname) for own in tables.values())


def _is_removed(table: StoredGame, me: bytes) -> bool:
    player = table.summary.player(me) if table.summary else None
    return bool(player and player.removed)


def _table_with_company(tables: Sequence[StoredGame], node: Node) -> str:
    """Return the value of `HomeGroup.last_table`. `tables` are as for `_describe_group`."""
    me, counted = node.keys.identity.public_key, node.results.games(tables[0].group)
    if not counted or (end := counted[-1][-1].summary).status != Status.ENDED:
        return ""
    last = latest_game(table for table in reversed(tables) if not table.is_superseded)
    if last is None or last.table is None or _is_removed(last, me):
        return ""
    others = [p for p in end.players if p.identity != me and not (p.guest or p.removed)]
    is_recent = wall_clock_ms() < end.time_ms + RESULTS_OPEN_MS
    return last.chain_id.hex() if others and is_recent and last.game[1] == end.game else ""


def _describe_group(tables: Sequence[StoredGame], node: Node, nickname: str) -> HomeGroup:
    """Return the start screen's entry for one group of players, with its games and standings.

    `tables` are the group's tables that the node's player has attended, newest first.
    """
    group = tables[0].group
    results = node.results
    me = node.keys.identity.public_key
    own_names = {table.name_of(me) for table in tables}
    owners = {name.removesuffix(TABLE_MARK) for name in own_names if name.endswith(TABLE_MARK)}
    # A table's nickname may be shortened, and then fits other names with the same start.
    if name_key(table_nickname(nickname)) in map(name_key, own_names):
        owners.add(nickname)
    phone_rows = {name_key(results.people(group).newest_name(name)) for name in owners}

    def is_me(row: PlayerStanding) -> bool:
        return me.hex() in row.devices or name_key(row.name) in phone_rows

    summaries = {
        (group, game[0].summary.game): [results.people(group).named(held.summary) for held in game]
        for game in results.games(group)
    }
    tally = results.tally(group)
    void, waiting = tally.void, (h for h in results.held(group) if tally.state_of(h) == "waiting")
    # Rejecting such a result makes its game resumable again.
    ended_by_others = {held.summary.game for held in waiting if held.summary.status == Status.ENDED}
    people = group_standings([*summaries.values()], void).players
    won_by = dict(zip(summaries, winners([*summaries.values()], void), strict=True))
    games: dict[tuple[bytes, bytes], EarlierGame] = {}
    for table in sorted(tables, key=lambda table: (table.unfinished_table is None, table.is_left)):
        stored = [other for other in tables if other.game == table.game and other.has_files]
        if not stored or table.game in games:
            continue
        rows = standings(summaries.get(table.game, ())).players
        counted = summaries.get(table.game)
        has_ended = counted and counted[-1].status == Status.ENDED  # It may be at a later table.
        is_over = has_ended or (counted and table.game != next(reversed(summaries)))
        is_closed = has_ended or table.game[1] in ended_by_others or _is_removed(table, me)
        games[table.game] = EarlierGame(
            id=table.chain_id.hex(),
            name=table.name,
            date_ms=table.time_ms,
            players=len(rows) or (len(table.table.first_members()) if table.table else 0),
            winners=won_by.get(table.game, ()),
            has_no_winner=bool(is_over) and table.game[1] in void,
            net=sum(row.net for row in rows if is_me(row)),
            can_resume=table.unfinished_table is not None and not is_closed,
            has_result=table.summary is not None,
            has_unsettled_roll=any(other.has_unsettled_roll for other in stored),
            has_older_rules=table.has_other_rules,
            needs_game=table.error.program if isinstance(table.error, MissingGameError) else "",
        )
    own_row = next((index for index, row in enumerate(people) if is_me(row)), -1)
    newest_first = dict.fromkeys(table.game for table in tables if table.game in games)
    return HomeGroup(
        id=group.hex(), name=tables[0].name, people=people, me=own_row,
        games=tuple(games[game] for game in newest_first),
        results_waiting=results.count_waiting(group), last_table=_table_with_company(tables, node),
    )  # fmt: skip
