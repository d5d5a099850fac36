"""Keep the score of a group's games in SQLite: `python scoreboard.py INVITE DIRECTORY`.

You can kill this program at any moment. With the same arguments, it goes on where it was.
"""

import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import trio

from node import api

SCHEMA = """
CREATE TABLE IF NOT EXISTS scores (game, player, chips, PRIMARY KEY (game, player));
CREATE TABLE IF NOT EXISTS log (cursor, game, line);
"""
ADD = "INSERT INTO scores VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET chips = chips + excluded.chips"
TOTALS = "SELECT player, sum(chips) FROM scores GROUP BY player ORDER BY 2 DESC, 1"


def describe(event: api.TableEvent) -> str:
    """Return a line of text for an event."""
    match event:
        case api.BetPlaced():
            return f"{event.player} bets {event.chips} on {event.bet} (bet {event.id})."
        case api.BetTakenDown():
            return f"{event.player} takes {event.chips} off {event.bet}."
        case api.DiceRolled():
            return f"Roll {event.number}: {event.dice}"
        case api.PlayerJoined():
            return f"{event.player} joins."
        case api.PlayerSat():
            return f"{event.player} sits down."
        case api.PlayerLeft():
            return f"{event.player} leaves."
        case api.PlayerRemoved():
            return f"{event.player} is removed."
        case api.GameEnded():
            return "The game is over."
        case api.EventsDropped():
            return "Events may be missing here."


def record(db: sqlite3.Connection, event: api.TableEvent) -> None:
    """Store an event's effect and its cursor in one transaction, so that it counts exactly once."""
    with db:
        if isinstance(event, api.DiceRolled):
            db.executemany(ADD, [(event.game, p.player, p.chips) for p in event.payouts])
        elif isinstance(event, api.GameEnded):  # It also covers dropped events and open bets.
            db.execute("DELETE FROM scores WHERE game = ?", [event.game])
            db.executemany(ADD, [(event.game, *row) for row in event.results.items()])
        db.execute("INSERT INTO log VALUES (?, ?, ?)", (event.cursor, event.game, describe(event)))


async def main(invite: str, directory: Path) -> None:
    """Follow the group from game to game, until the program is stopped."""
    joining = api.join_table(
        invite,
        "Scoreboard",
        votes=False,
        approves_newcomers=True,  # It has no chips at stake.
        plays_on=True,
        data_dir=directory / "node",
    )
    async with joining as player:
        with closing(sqlite3.connect(directory / "score.db")) as db:
            db.executescript(SCHEMA)
            last = db.execute("SELECT cursor FROM log ORDER BY rowid DESC").fetchone()
            async with player.events(after=last[0] if last else "") as events:
                async for event in events:
                    record(db, event)
                    print(describe(event), flush=True)
                    if isinstance(event, api.DiceRolled | api.GameEnded):
                        totals = (f"{name} {chips:+}" for name, chips in db.execute(TOTALS))
                        print("  Score:", ", ".join(totals), flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: python scoreboard.py INVITE DIRECTORY")
    try:
        trio.run(main, sys.argv[1], Path(sys.argv[2]).expanduser())
    except api.OperatorError as error:
        sys.exit(f"Cannot keep the score: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
