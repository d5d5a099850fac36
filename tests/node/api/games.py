"""Play, end and read games through `node.api`."""

from contextlib import suppress

from node.api import GameEnded, NoTableError


async def play(player, rolls=1):
    session = await player.sit()
    for _ in range(rolls):
        await session.bet("field 5")
        await session.bet("come 5" if (await player.view()).board[0] else "pass 5")
        await session.roll()


async def end_game(*players):
    for player in players:
        with suppress(NoTableError):  # The votes of the others may suffice.
            await (await player.sit()).command("end game")
    for player in players:
        await player.wait_for(lambda view: view.ended)


async def read(player, after="", games=1):
    seen = []
    async with player.events(after) as events:
        async for event in events:
            seen.append(event)
            if not (games := games - isinstance(event, GameEnded)):
                break
    return seen
