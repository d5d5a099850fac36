"""The scoreboard example, as a process that is killed again and again."""

import random
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing, suppress

import pytest
import trio

from docs.examples import scoreboard
from node.api import GameEnded, host_table
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.api.games import end_game, play, read
from tests.node.processes import ROOT, UNTIMED_RULES

KILLS_PER_GAME = 3


@pytest.mark.process
@pytest.mark.real_os("the scoreboard is a process")
async def test_scoreboard_that_is_killed_at_random_moments_has_the_totals_of_two_games(
    tmp_path, seed
):
    uniform = random.Random(seed).uniform

    def query(sql):
        with (
            suppress(sqlite3.OperationalError),
            closing(sqlite3.connect(tmp_path / "score.db")) as db,
        ):
            return db.execute(sql).fetchall()
        return []

    async def run_scoreboard(invite):
        argv = [sys.executable, scoreboard.__file__, invite, tmp_path]

        async def kill(process):
            process.kill()

        await trio.run_process(argv, cwd=ROOT, stdout=subprocess.DEVNULL, deliver_cancel=kill)

    async def until_logged(cursor):
        with trio.fail_after(TIMEOUT_SECONDS):
            while (cursor,) not in query("SELECT cursor FROM log"):  # noqa: ASYNC110
                await trio.sleep(0.02)

    async def keep_playing(anna, is_done):
        while not is_done.is_set():
            await play(anna)
            await trio.sleep(0.05)

    async def kill_during_play(anna):
        async with trio.open_nursery() as game:
            game.start_soon(keep_playing, anna, is_done := trio.Event())
            for kill in range(KILLS_PER_GAME):
                async with trio.open_nursery() as board:
                    board.start_soon(run_scoreboard, anna.invite)
                    if kill:  # The first kill may also hit the start.
                        async with anna.events() as events:
                            await until_logged((await anext(events)).cursor)
                    await trio.sleep(uniform(0, 0.3 if kill else 1.5))
                    board.cancel_scope.cancel()
            is_done.set()
        await play(anna, 2)

    async with host_table("Anna", rules=UNTIMED_RULES | {"buy_in": 100_000}) as anna:
        for games in 1, 2:
            await kill_during_play(anna)
            async with trio.open_nursery() as board:
                board.start_soon(run_scoreboard, anna.invite)
                session = await anna.sit()
                await session.bet("come 5" if (await anna.view()).board[0] else "pass 5")
                await until_logged((await session.roll()).cursor)
                view = await anna.view()
                running = query("SELECT game, chips FROM scores")
                assert (view.chain, view.players[view.me].net) in running
                await end_game(anna)
                whole = await read(anna, games=games)
                await until_logged(whole[-1].cursor)
                if games == 1:
                    await anna.play_on()
                board.cancel_scope.cancel()
        standings = await anna._watcher.latest.standings()
    logged = [
        cursor for cursor, line in query("SELECT cursor, line FROM log") if "missing" not in line
    ]
    assert logged == [event.cursor for event in whole]
    totals = Counter()
    for event in whole:
        totals.update(event.results if isinstance(event, GameEnded) else {})
    assert dict(query(scoreboard.TOTALS)) == dict(totals)
    assert dict(totals) == {row.name: row.net for row in standings.history.players}
