"""Four nodes create 100 games at once, bet and roll in each, and agree on the outcome."""

import trio

from node.api import Player, local_table

GAMES = 100
RULES = {"max_sessions": GAMES, "betting_max_ms": 3_600_000}  # No timer rolls the dice for us.


async def play(player: Player) -> None:
    """Create a game, bet in it, and roll once."""
    session = await player.create_session()
    await session.bet("pass 10")
    await session.roll()


async def main() -> None:
    """Play all games concurrently, and compare what the nodes have computed."""
    async with local_table(4, rules=RULES) as players:
        async with trio.open_nursery() as nursery:
            for number in range(GAMES):
                nursery.start_soon(play, players[number % len(players)])
        outcomes = set()
        for player in players:
            view = await player.wait_for(lambda v: sum(s.rolls for s in v.sessions) == GAMES)
            outcomes.add((view.bank, view.sessions, tuple(each.stack for each in view.players)))
            stats = await player.statistics()
            played = f"{stats.games_active} games, {stats.rolls} rolls"
            print(f"{player.name}: {played}, bank {view.bank}")
    print("The nodes agree." if len(outcomes) == 1 else "The nodes disagree.")


if __name__ == "__main__":
    trio.run(main)
