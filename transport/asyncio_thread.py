"""An asyncio event loop in a worker thread, for libraries that do not run on trio."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import trio


class AsyncioThread:
    """Handle to an asyncio event loop in another thread, on which trio tasks run coroutines."""

    def __init__(self, loop: asyncio.AbstractEventLoop, token: trio.lowlevel.TrioToken) -> None:
        """Wrap a running event loop. Use `asyncio_thread` to create an instance."""
        self.loop, self.token = loop, token

    async def call[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run `coroutine` in the asyncio thread and return its result or raise its exception."""
        future = asyncio.run_coroutine_threadsafe(coroutine, self.loop)
        done = trio.Event()
        future.add_done_callback(lambda _: self.token.run_sync_soon(done.set))
        try:
            await done.wait()
        finally:
            future.cancel()
        return future.result()


@asynccontextmanager
async def asyncio_thread() -> AsyncIterator[AsyncioThread]:
    """Run an asyncio event loop in a worker thread. Its remaining tasks are cancelled on exit."""

    async def run(task_status: trio.TaskStatus[tuple[AsyncioThread, asyncio.Event]]) -> None:
        token = trio.lowlevel.current_trio_token()

        async def main() -> None:
            stop = asyncio.Event()
            thread = AsyncioThread(asyncio.get_running_loop(), token)
            trio.from_thread.run_sync(task_status.started, (thread, stop))
            await stop.wait()

        await trio.to_thread.run_sync(asyncio.run, main())

    body_error: Exception | None = None
    async with trio.open_nursery() as nursery:
        with trio.CancelScope(shield=True):  # A cancelled `start` would never stop the thread.
            thread, stop = await nursery.start(run)
        try:
            yield thread
        except Exception as error:  # noqa: BLE001  (avoids an ExceptionGroup)
            body_error = error
        finally:
            thread.loop.call_soon_threadsafe(stop.set)
    if body_error is not None:
        raise body_error
