"""Iterate over the events of a group's games, from the live blocks or from the stored ones."""

import logging
from collections import deque
from collections.abc import AsyncIterator
from typing import override

import trio

from node.api.cursor import GAME_OVER, Cursor, game_of
from node.api.events import EventsDropped, GameEnded, TableEvent
from node.api.group_games import GroupGames
from node.api.stored_events import Block, Reading, StoredEvents
from node.api.watcher import TableWatcher
from node.errors import OperatorError
from node.lifecycle.open_table import OpenTable
from node.results.standings import standings, winners
from node.results.summary import Match, Result, result_at
from node.storage.table_file import Table

log = logging.getLogger(__name__)

POLL_SECONDS = 0.1
"""No event says that the store has a block, or that a peer's result has arrived."""
RESULT_SECONDS = 20
"""How long after its arrival at a table a node waits for the result of a game that it has left."""
EXCHANGE_SECONDS = 2
"""How long it waits for results of games that it may have missed entirely."""


class EventStream(AsyncIterator[TableEvent]):
    """The iterator of `Player.events`.

    Every method changes the position and the queue together, so a cancellation loses nothing.
    """

    def __init__(self, watcher: TableWatcher, table: OpenTable, after: str | None) -> None:
        """Start as `Player.events` says. Raises `OperatorError` if `after` is no cursor."""
        self._watcher, self._games = watcher, GroupGames(watcher.node, table.group.id)
        self._queued, self._lock = deque[TableEvent](), trio.Lock()
        self._stored: StoredEvents | None = None
        self._game, final = game_of(table.runtime.table), table.runtime.replica.final
        self._next = Cursor(self._game, 1)
        if after is None:
            height = GAME_OVER if final.membership.has_ended else final.height + 1
            self._next = Cursor(table.runtime.table.chain_id, height)
        elif not after:
            self._game = self._games.first_attended(self._game)
            self._next = Cursor(self._game, 1)
        elif game := self._games.game_at(
            (cursor := Cursor.parse(after)).table, table.runtime.table
        ):
            self._game, self._next = game, cursor
        else:
            self._drop(0, self._next)

    @override
    async def __anext__(self) -> TableEvent:
        async with self._lock:
            while not self._queued:
                await trio.lowlevel.checkpoint()
                table = self._watcher.latest
                if self._game == game_of(table.runtime.table):
                    await self._follow(table)
                elif self._next.height < GAME_OVER:
                    await self._finish_earlier_game()
                else:
                    await self._begin_next_game(game_of(table.runtime.table))
            return self._queued.popleft()

    # The game at which the node is.

    async def _follow(self, table: OpenTable) -> None:
        final = table.runtime.replica.final
        self._leave_other_branch(table.runtime.table)
        if self._queued:
            return
        if block := self._watcher.blocks.block(table, self._next.height):
            self._enqueue(block)
        elif self._next.height <= final.height:
            reading = await self._read(table.runtime.table)
            if reading.is_complete and reading.end == self._next.height:
                await trio.sleep(POLL_SECONDS)
            else:
                self._enqueue_reading(reading, table.runtime.table)
        elif final.membership.has_ended and self._next.height < GAME_OVER:
            descriptor = table.runtime.table.descriptor
            self._end(await trio.to_thread.run_sync(result_at, descriptor, final))
        else:
            await self._wait_for_news(table)

    async def _wait_for_news(self, table: OpenTable) -> None:
        watcher, final = self._watcher, table.runtime.replica.final

        def has_news() -> bool:
            return watcher.latest is not table or table.runtime.replica.final.height > final.height

        if watcher.is_moving_on:
            await watcher.wait_for_players(lambda: has_news() or not watcher.is_moving_on)
        elif final.membership.has_ended:
            raise StopAsyncIteration
        else:
            await watcher.wait(lambda: has_news() or watcher.is_moving_on)

    def _leave_other_branch(self, table: Table) -> None:
        """Go back if the game at `table` has not carried on all events that were delivered."""
        if self._next.table != table.chain_id and self._next.height < GAME_OVER:
            fork = self._games.fork(self._next.table, table)
            if self._next.table != fork.table or self._next > fork:
                self._drop(0, fork._replace(height=min(fork.height, self._next.height)))

    # Earlier games.

    async def _finish_earlier_game(self) -> None:
        if (table := self._games.last_table(self._game)) is not None:
            await self._read_until_event(table)
        if self._queued:
            return
        if (result := await self._await_result()) is None:
            self._drop(0, Cursor(self._next.table, GAME_OVER))
            return
        end = Cursor(result.summary.chain_id, result.summary.height + 1)
        if self._next != end:
            self._drop(max(0, end.height - self._next.height), end)
        self._end(result)

    async def _read_until_event(self, table: Table) -> None:
        """Read an earlier game until an event is queued, or its stored blocks end."""
        result = self._games.final_result(self._game)
        if result and self._next == Cursor(result.summary.chain_id, result.summary.height + 1):
            return
        self._leave_other_branch(table)
        try:
            while not self._queued:
                self._enqueue_reading(reading := await self._read(table), table)
                if reading.is_complete:
                    break
        except OperatorError as error:  # The rest is reported as dropped.
            log.warning("events not read table=%s reason=%s", table.chain_id[:4].hex(), error)

    async def _await_result(self) -> Result | None:
        with trio.move_on_at(self._watcher.arrived_at + RESULT_SECONDS):
            while self._games.final_result(self._game) is None:  # noqa: ASYNC110  (see the interval)
                await trio.sleep(POLL_SECONDS)
        return self._games.final_result(self._game)

    async def _begin_next_game(self, current: bytes) -> None:
        following = self._games.game_after(self._game, current)
        is_sure = following is not None and self._games.has_founded(following)
        if not is_sure:  # Whole games may lie in between, whose results are on their way.
            await trio.sleep_until(self._watcher.arrived_at + EXCHANGE_SECONDS)
        self._game = self._games.game_after(self._game, current) or current
        self._next = Cursor(self._game, 1)
        if not is_sure:
            self._drop(0, self._next)

    # The queue.

    async def _read(self, table: Table) -> Reading:
        if self._stored is None or self._stored.table.chain_id != table.chain_id:
            self._stored = StoredEvents(self._watcher.node.data_dir, table)
        return await trio.to_thread.run_sync(self._stored.read, self._next.height)

    def _enqueue_reading(self, reading: Reading, table: Table) -> None:
        for block in reading.blocks:
            self._skip_to(Cursor(block.table, block.height))
            self._enqueue(block)
        self._skip_to(Cursor(table.chain_id, reading.end))

    def _enqueue(self, block: Block) -> None:
        self._queued.extend(block.events[self._next.event :])
        self._next = Cursor(block.table, block.height + 1)

    def _skip_to(self, cursor: Cursor) -> None:
        if cursor.height > self._next.height:
            self._drop(cursor.height - self._next.height, cursor)

    def _drop(self, count: int, cursor: Cursor) -> None:
        self._queued.append(
            EventsDropped(
                count, game=self._game.hex(), table=self._next.table.hex(),
                block=min(self._next.height, cursor.height), time_ms=0, cursor=cursor.text,
            )
        )  # fmt: skip
        self._next = cursor

    def _end(self, result: Result) -> None:
        summary = result.summary
        void = [summary.game] if result.match == Match.UNFINISHED else []
        self._next = Cursor(summary.chain_id, GAME_OVER)
        self._queued.append(
            GameEnded(
                results={row.name: row.net for row in standings([summary]).players},
                winners=winners([[summary]], void)[0], game=self._game.hex(),
                table=summary.chain_id.hex(), block=summary.height, time_ms=summary.time_ms,
                cursor=self._next.text,
            )
        )  # fmt: skip
