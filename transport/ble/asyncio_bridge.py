"""Bluetooth beside trio: its connections live in a thread of asyncio's, and neither side waits for the other.

What passes between them are chunks, in queues that have a bound each way (PROTOCOL 14.4).
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine
from contextlib import asynccontextmanager, suppress
from typing import Any, TypeVar

import trio

from transport.base import PathInfo
from transport.ble.chunking import WINDOW_CHUNKS, ChunkProtocol

log = logging.getLogger(__name__)

T = TypeVar("T")

QUEUE_CHUNKS_MAX = 4 * WINDOW_CHUNKS
"""An honest end has no more under way, answers included, in either direction."""
LINGER_SECONDS = 2
"""So long after it was closed a stream still sends what was written."""
HANG_UP_SECONDS = 2
"""The system has so long to end a connection before it is left to itself."""


class AsyncioThread:
    """Where coroutines of asyncio run for tasks of trio."""

    def __init__(self, loop: asyncio.AbstractEventLoop, token: trio.lowlevel.TrioToken) -> None:
        """Made by `asyncio_thread` only."""
        self.loop, self.token = loop, token

    async def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine there and return its result, or raise what it raises."""
        future = asyncio.run_coroutine_threadsafe(work, self.loop)
        done = trio.Event()
        future.add_done_callback(lambda _: self.token.run_sync_soon(done.set))
        try:
            await done.wait()
        finally:
            future.cancel()
        return future.result()


@asynccontextmanager
async def asyncio_thread() -> AsyncIterator[AsyncioThread]:
    """Keep a thread of asyncio's; what still runs there in the end is cancelled."""

    async def run(task_status: "trio.TaskStatus[tuple[AsyncioThread, asyncio.Event]]") -> None:
        token = trio.lowlevel.current_trio_token()

        async def main() -> None:
            stop = asyncio.Event()
            thread = AsyncioThread(asyncio.get_running_loop(), token)
            trio.from_thread.run_sync(task_status.started, (thread, stop))
            await stop.wait()

        await trio.to_thread.run_sync(asyncio.run, main())

    problem: Exception | None = None
    async with trio.open_nursery() as nursery:
        thread, stop = await nursery.start(run)
        try:
            yield thread
        except Exception as error:  # noqa: BLE001  (a nursery would hand it on in a group)
            problem = error
        finally:
            thread.loop.call_soon_threadsafe(stop.set)
    if problem is not None:
        raise problem


async def drop_connection(
    lines: "Collection[BleConnection]", remote: str, disconnect: Callable[[], Awaitable[object]]
) -> None:
    """End a connection with a device, unless one of the lines that are left leads there.

    Two who call each other at once have two lines and, on Linux, one connection below them.
    """
    if any(_device(line.remote) == _device(remote) for line in lines):
        return
    with suppress(Exception):  # it may be gone already
        async with asyncio.timeout(HANG_UP_SECONDS):
            await disconnect()


def _device(remote: str) -> str:
    """Return a device's address, which BlueZ has in the end of a path as well."""
    return remote[-17:].replace("_", ":")


class BleConnection:
    """One connection to another device, as both threads see it."""

    def __init__(  # noqa: PLR0917  (where it lives, what it is, and what the system can do with it)
        self,
        thread: AsyncioThread,
        lines: "set[BleConnection]",
        remote: str,
        chunk_bytes: int,
        write: Callable[[bytes], Awaitable[None]],
        drop_connection: Callable[[], Awaitable[None]],
    ) -> None:
        """Begin, in asyncio's thread, and be one of `lines` until it is over.

        `write` and `drop_connection` are the system's.
        """
        self.remote, self.chunk_bytes = remote, chunk_bytes
        self.arrived: deque[bytes] = deque()
        self.is_over = False
        self.on_news: Callable[[], None] = lambda: None
        """Called in trio's thread when something has arrived, or the connection is over."""
        self._thread, self._lines = thread, lines
        self._write, self._hang_up = write, drop_connection
        self._outgoing: asyncio.Queue[bytes] = asyncio.Queue(QUEUE_CHUNKS_MAX)
        self._ended = asyncio.Event()
        self._task = thread.loop.create_task(self._run())
        lines.add(self)

    # Asyncio's thread.

    def hear(self, chunk: bytes | bytearray) -> None:
        """Take a chunk of the other end."""
        if len(self.arrived) >= QUEUE_CHUNKS_MAX:
            self.end()  # it does not wait for answers
            return
        self.arrived.append(bytes(chunk))
        self._tell()

    def end(self) -> None:
        """Hang up, or take note that the other end has."""
        self._ended.set()

    def _tell(self) -> None:
        self._thread.token.run_sync_soon(self._hand_on, idempotent=True)

    async def _pump(self) -> None:
        try:
            while True:
                await self._write(await self._outgoing.get())
        except Exception:  # every system's Bluetooth has errors of its own, with one meaning
            log.debug("bluetooth connection broke remote=%s", self.remote, exc_info=True)
            self.end()

    async def _run(self) -> None:
        pump = self._thread.loop.create_task(self._pump())
        try:
            await self._ended.wait()
        finally:
            pump.cancel()
            self.is_over = True
            self._lines.discard(self)
            self._tell()
            await drop_connection(self._lines, self.remote, self._hang_up)

    def _put(self, chunk: bytes) -> None:
        try:
            self._outgoing.put_nowait(chunk)
        except asyncio.QueueFull:
            self.end()  # it has us answer what it sends, and takes no answers

    # Trio's thread.

    def _hand_on(self) -> None:
        self.on_news()

    def send(self, chunk: bytes) -> None:
        """Send a chunk behind those before."""
        with suppress(RuntimeError):  # the thread has ended, and all connections with it
            self._thread.loop.call_soon_threadsafe(self._put, chunk)

    def end_within(self, seconds: float) -> None:
        """Hang up after so long, if the other end has not until then."""
        loop = self._thread.loop
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(loop.call_later, seconds, self.end)


class ChunkStream(trio.abc.AsyncResource):
    """A stream of bytes over one line."""

    road = PathInfo("bluetooth")
    """What it is like is not known: nothing is answered at once."""
    unheard = 0.0
    """The radio itself finds out when the other end is gone."""

    def __init__(self, line: BleConnection) -> None:
        """Take over the line."""
        self.remote = line.remote
        self._line = line
        self._chunks = ChunkProtocol(line.chunk_bytes)
        self._problem = ""
        self._is_closed = False
        self._changed = trio.Event()
        line.on_news = self._take_in
        self._take_in()

    async def silence(self) -> None:
        """Wait for ever, for the same reason."""
        await trio.sleep_forever()

    def send_probe(self) -> None:
        """Leave that to the radio."""

    async def receive_some(self) -> bytes:
        """Wait for bytes and return what arrived; nothing when the other end has hung up."""
        await trio.lowlevel.checkpoint_if_cancelled()
        while not self._is_closed:
            if data := self._chunks.read():
                self._transmit()
                return data
            if self._problem:
                raise trio.BrokenResourceError(self._problem)
            if self._is_over:
                return b""
            await self._changed.wait()
        raise trio.ClosedResourceError

    async def send_all(self, data: bytes) -> None:
        """Take all, and wait while much of it is still to be sent."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if not (self._is_closed or self._is_over):
            self._chunks.write(data)
            self._transmit()
        while self._chunks.is_full and not (self._is_closed or self._is_over):
            await self._changed.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        if self._is_over:
            raise trio.BrokenResourceError(self._problem or "the other end has hung up")

    def send_nowait(self, data: bytes) -> bool:
        """Take all if none of it would have to wait long; say whether it did."""
        if self._chunks.is_full or self._is_closed or self._is_over:
            return False
        self._chunks.write(data)
        self._transmit()
        return True

    async def aclose(self) -> None:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Close at once; what was written still goes out, for 2 s at most."""
        if not self._is_closed:
            self._is_closed = True
            self._chunks.finish()
            self._line.end_within(0 if self._is_over else LINGER_SECONDS)
            self._take_in()
        await trio.lowlevel.checkpoint()

    @property
    def _is_over(self) -> bool:
        return self._line.is_over or self._chunks.has_ended

    def _take_in(self) -> None:
        """Look at what has happened, and answer what is to be answered."""
        try:
            while self._line.arrived and not self._problem:
                self._chunks.receive(self._line.arrived.popleft())
        except ValueError as error:
            self._problem = str(error)
            self._line.end_within(0)
        if self._is_closed:
            self._chunks.read()
            if self._chunks.has_ended:
                self._line.end_within(0)
        self._transmit()
        self._changed.set()
        self._changed = trio.Event()

    def _transmit(self) -> None:
        for chunk in self._chunks.outgoing():
            self._line.send(chunk)
