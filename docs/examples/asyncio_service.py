"""Use a node from an asyncio program. The node runs under trio, in a thread of its own."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import trio

from node.api import DiceRolled, host_table


class TrioThread:
    """Lets asyncio tasks use trio objects."""

    def __init__(self, nursery: trio.Nursery) -> None:
        """Create this in trio's thread, as `trio_thread` does."""
        self._nursery, self._token = nursery, trio.lowlevel.current_trio_token()

    async def call[T](self, call: Awaitable[T]) -> T:
        """Await a call such as `player.view()` in trio's thread. It can be cancelled."""
        outcome, scope = Future[T](), trio.CancelScope()

        async def run() -> None:
            try:
                with scope:
                    outcome.set_result(await call)
            except Exception as error:  # noqa: BLE001  (the asyncio task raises it)
                outcome.set_exception(error)
            finally:
                outcome.cancel()  # This has no effect once there is a result.

        self._token.run_sync_soon(self._nursery.start_soon, run)
        result = asyncio.wrap_future(outcome)
        try:
            return await asyncio.shield(result)
        except asyncio.CancelledError:
            self._token.run_sync_soon(scope.cancel)
            await asyncio.wait([result])
            raise

    @asynccontextmanager
    async def enter[T](self, manager: AbstractAsyncContextManager[T]) -> AsyncIterator[T]:
        """Enter a context such as `host_table(...)`. If it fails, the block is cancelled."""
        entered = Future[T]()
        entered.set_running_or_notify_cancel()  # Only the task below may end it.

        async def hold() -> None:
            async with manager as value:
                entered.set_result(value)
                await trio.sleep_forever()

        async with asyncio.TaskGroup() as group:
            holder = group.create_task(self.call(hold()))
            yield await asyncio.wrap_future(entered)
            holder.cancel()

    def stop(self) -> None:
        """Cancel all calls, and let the thread end."""
        self._token.run_sync_soon(self._nursery.cancel_scope.cancel)


@asynccontextmanager
async def trio_thread() -> AsyncIterator[TrioThread]:
    """Run trio in a thread for the duration of a block."""
    started = Future[TrioThread]()

    async def serve() -> None:
        async with trio.open_nursery() as nursery:
            started.set_result(TrioThread(nursery))
            await trio.sleep_forever()

    ended = asyncio.get_running_loop().run_in_executor(None, trio.run, serve)
    thread = started.result()
    try:
        yield thread
    finally:
        thread.stop()
        await ended


async def main() -> None:
    """Host a table, and announce three rolls while another asyncio task makes them."""
    async with (
        trio_thread() as thread,
        thread.enter(host_table("Anna", rules={"betting_min_ms": 0})) as anna,
        thread.enter(anna.events()) as events,
    ):

        async def play() -> None:
            session = await thread.call(anna.sit())
            while True:
                if not (await thread.call(anna.view())).own.bets:
                    await thread.call(session.bet("pass 10"))
                await thread.call(session.roll())

        async with asyncio.TaskGroup() as group:
            playing, rolls = group.create_task(play()), 0
            while rolls < 3 and (event := await thread.call(anext(events, None))):
                if isinstance(event, DiceRolled):
                    rolls += 1
                    print(f"Roll {rolls}: {event.dice}")
            playing.cancel()
    print("The node has stopped.")


if __name__ == "__main__":
    asyncio.run(main())
