"""Play the games that `bench.commands` reads, and time the calls of `node.api`.

`bench.commands` runs this file as a script, also for another source tree, so it imports only
`node.api`. The arguments are a task of `TASKS`, a directory, the game, the seed and the size. The
script prints one JSON object: facts about the game that it has played, or each call's CPU seconds.
"""

import json
import random
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import trio

from node.api import DiceRolled, Player, RefusedError, Session, host_table, join_table, local_table

NAMES = ("anna", "ben", "carla", "dmitri")
MAIN_BET = {"craps": "pass", "sicbo": "small"}
"""A bet that is enough for a shooter."""
SIDE_BETS = {
    "craps": ("field", "hard 6", "hard 10", "any 7", "place 5", "place 9"),
    "sicbo": ("big", "single 2", "double 4", "total 9", "total 14"),
}
LAST_ROLLS = 20
"""`log --since` reads the time of this many rolls."""
ROLLS_IN_A_SHORT_GAME = 3
BETS_TIMED = 2_000
ROUNDS_MAX = 20
"""Each round adds to the same bet, which has a maximum."""


@dataclass
class Workload:
    """The arguments of one task, and what it has found so far."""

    directory: Path
    game: str
    random: random.Random
    size: int
    found: dict[str, float] = field(default_factory=dict)

    def rules(self, **more: int) -> dict[str, int | str]:
        """Return rules under which nobody waits for a timer or runs out of chips."""
        timers = {"betting_min_ms": 0, "betting_max_ms": 3_600_000}
        return {"game": self.game, "buy_in": 1_000_000, "kb_per_minute": 10**9, **timers, **more}

    @contextmanager
    def timing(self, call: str, times: int = 1) -> Iterator[None]:
        """Record the CPU time per call of a block. `times` is its number of calls."""
        start = time.process_time()
        yield
        self.found[call] = (time.process_time() - start) / times

    async def time_each[T](
        self, call: str, function: Callable[[T], Awaitable[object]], items: Sequence[T]
    ) -> None:
        """Call `function` for all items at once, and note the CPU time of one call."""
        with self.timing(call, len(items)):
            await for_each(function, items)

    async def play(self, seats: Sequence[tuple[Player, Session]], rolls: int) -> None:
        """Let every player make a side bet, and the main bet if that is missing, for each roll."""
        for _ in range(rolls):
            bets = [(*seat, self.random.choice(SIDE_BETS[self.game])) for seat in seats]
            await for_each(self._bet, bets)
            await for_each(Session.roll, [session for _, session in seats])

    async def _bet(self, choice: tuple[Player, Session, str]) -> None:
        player, session, side_bet = choice
        own = {bet.name for bet in (await player.view()).own.bets}
        for bet in (MAIN_BET[self.game], side_bet):
            if bet not in own:
                with suppress(RefusedError):  # The rules allow some bets only in some phases.
                    await session.bet(f"{bet} 10")


async def for_each[T](function: Callable[[T], Awaitable[object]], items: Sequence[T]) -> None:
    """Call `function` for all items at once."""
    async with trio.open_nursery() as nursery:
        for item in items:
            nursery.start_soon(function, item)


async def store_long_game(work: Workload) -> None:
    """Leave an unfinished game of `size` rolls in the data directories of four players."""
    async with AsyncExitStack() as stack:
        first, *others = (work.directory / name for name in NAMES)
        hosting = host_table(first.name, seats=len(NAMES), rules=work.rules(), data_dir=first)
        players = [host := await stack.enter_async_context(hosting)]
        async with trio.open_nursery() as nursery:
            joined, arrivals = trio.open_memory_channel[Player](0)
            is_over = trio.Event()

            async def join(directory: Path) -> None:
                async with join_table(host.invite, directory.name, data_dir=directory) as player:
                    await joined.send(player)
                    await is_over.wait()

            for directory in others:
                nursery.start_soon(join, directory)
            players += sorted([await arrivals.receive() for _ in others], key=lambda p: p.name)
            seats = [(player, await player.sit()) for player in players]
            await work.play(seats, max(0, work.size - LAST_ROLLS))
            work.found["last_rolls_s"] = time.time()  # noqa: TID251  (as in a recording)
            await work.play(seats, min(work.size, LAST_ROLLS))
            is_over.set()


async def store_many_games(work: Workload) -> None:
    """Leave `size` finished games in one data directory."""
    for _ in range(work.size):
        async with host_table(NAMES[0], rules=work.rules(), data_dir=work.directory) as player:
            await work.play([(player, await player.sit())], ROLLS_IN_A_SHORT_GAME)
            await player.leave()


async def time_opening(work: Workload) -> None:
    """Time the start of a table in a directory that `store_many_games` has filled."""
    async with AsyncExitStack() as stack:
        with work.timing("host_table"):
            hosting = host_table(NAMES[0], rules=work.rules(), data_dir=work.directory)
            await (await stack.enter_async_context(hosting)).view()


async def time_founding(work: Workload) -> None:
    """Time the start of a table of `size` nodes."""
    async with AsyncExitStack() as stack:
        with work.timing("local_table"):
            await stack.enter_async_context(local_table(work.size, rules=work.rules()))


async def time_sessions(work: Workload) -> None:
    """Time the calls of one player who plays in `size` sessions at once."""
    async with local_table(1, rules=work.rules(max_sessions=work.size)) as (player,):
        sessions: list[Session] = []

        async def create(_: int) -> None:
            sessions.append(await player.create_session())

        await work.time_each("Player.create_session", create, range(work.size))
        numbers = [session.number for session in sessions]
        await work.time_each("Player.sit", player.sit, numbers)
        rounds = min(BETS_TIMED // work.size, ROUNDS_MAX)
        with work.timing("Session.bet", rounds * work.size):
            for _ in range(rounds):
                await for_each(lambda each: each.bet(f"{MAIN_BET[work.game]} 10"), sessions)
        side_bet = f"{SIDE_BETS[work.game][0]} 10"
        await work.time_each("Session.command", lambda each: each.command(side_bet), sessions)
        await work.time_each("Session.roll", Session.roll, sessions)
        await work.time_each("Player.view", player.view, numbers)
        await work.time_each("Player.wait_for", lambda n: player.wait_for(bool, n), numbers)
        await work.time_each("Player.statistics", lambda _: player.statistics(), range(100))


async def time_after_rolls(work: Workload) -> None:
    """Time the calls whose cost may depend on a game's length, after `size` rolls."""
    async with host_table(NAMES[0], rules=work.rules()) as host:
        session = await host.sit()
        await work.play([(host, session)], work.size)
        with work.timing("Player.events"):
            async with host.events(after="") as events:
                async for event in events:
                    if isinstance(event, DiceRolled) and event.number == work.size:
                        break
        async with AsyncExitStack() as stack:
            with work.timing("join_table"):
                joining = join_table(host.invite, NAMES[1], votes=False)
                guest = await stack.enter_async_context(joining)
            with work.timing("Player.approve"):
                await host.approve(guest.name)
            with work.timing("Player.leave"):
                await guest.leave()
        await session.command("end game")
        await host.wait_for(lambda view: view.ended)
        with work.timing("Player.play_on"):
            await host.play_on()


TASKS = (
    store_long_game, store_many_games, time_opening, time_founding, time_sessions, time_after_rolls,
)  # fmt: skip

if __name__ == "__main__":
    task, directory, game, seed, size = sys.argv[1:]
    workload = Workload(Path(directory), game, random.Random(seed), int(size))
    trio.run({each.__name__: each for each in TASKS}[task], workload)
    print(json.dumps(workload.found))
