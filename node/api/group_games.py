"""What a node's files say about the games of one group, for a reader that walks through them."""

from contextlib import suppress
from itertools import pairwise

from node.api.cursor import Cursor, game_of
from node.errors import OperatorError
from node.lifecycle.node import Node
from node.results.stored_games import latest_game, list_games
from node.results.summary import Result, Status
from node.storage.table_file import Table, load_table


class GroupGames:
    """The games of a group. Each is named by the id of its first table."""

    def __init__(self, node: Node, group: bytes) -> None:
        self._node, self._group = node, group

    def game_at(self, chain_id: bytes, current: Table) -> bytes | None:
        """Return the game that was played at a table, or None if it is none of this group's."""
        if chain_id in _ends_of(current) or chain_id == current.chain_id:
            return game_of(current)
        for held in self._node.results.held(self._group):
            if chain_id == held.summary.chain_id or chain_id in dict(held.result.origins):
                return held.summary.game
        return None

    def first_attended(self, current: bytes) -> bytes:
        """Return the first game at which this node has been."""
        own = self._node.results.own
        held = self._node.results.held(self._group)
        attended = {each.summary.game for each in held if own(each.summary.chain_id)}
        return next((game for game in self._before(current) if game in attended), current)

    def game_after(self, game: bytes, current: bytes) -> bytes | None:
        """Return the known game that follows `game`, or None if the place of that is unknown."""
        return dict(pairwise([*self._before(current), current])).get(game)

    def has_founded(self, game: bytes) -> bool:
        """Return True if this node has started a game with the others, and so knew its past."""
        table = self._load(game)
        return table is not None and table.slot_of(self._node.keys.identity.public_key) is not None

    def last_table(self, game: bytes) -> Table | None:
        """Return the table at which this node has left a game, if that is still stored."""
        tables = list_games(self._node.data_dir, self._node.results)
        last = latest_game(each for each in tables if each.game == (self._group, game))
        return None if last is None else last.table

    def final_result(self, game: bytes) -> Result | None:
        """Return the result that counts for a game, if it shows that the game has ended."""
        known = self._node.results.tally(self._group).games.get(game)
        chosen = known.chosen if known else None
        return chosen.result if chosen and chosen.summary.status == Status.ENDED else None

    def fork(self, other: bytes, table: Table) -> Cursor:
        """Return the position up to which the table with the id `other` shares `table`'s past."""
        ends = _ends_of(table)
        if other in ends:
            return Cursor(other, ends[other])
        if stored := self._load(other):
            for chain_id, end in reversed(_ends_of(stored).items()):
                if chain_id in ends or chain_id == table.chain_id:
                    return Cursor(chain_id, min(end, ends.get(chain_id, end)))
        return Cursor(table.chain_id, max(1, table.descriptor.start_height))

    def _before(self, current: bytes) -> list[bytes]:
        """Return the other games in order. One without a block has no time, and so no place."""
        results = self._node.results
        games = {each.summary.game for each in results.held(self._group) if each.summary.time_ms}
        return sorted(games - {current}, key=results.tally(self._group).order.place)

    def _load(self, chain_id: bytes) -> Table | None:
        with suppress(OperatorError):
            return load_table(self._node.data_dir.table_dir(chain_id).table)
        return None


def _ends_of(table: Table) -> dict[bytes, int]:
    """Return the first height that no longer counts, for each earlier table of a table's game."""
    return {origin.chain_id: origin.height + 1 for origin in table.descriptor.origins}
