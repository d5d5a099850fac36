"""Bridge between trio and the asyncio-based Bluetooth libraries.

Bluetooth connections run in a separate asyncio thread. The two threads exchange chunks through a
bounded queue in each direction, so neither blocks on the other.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from typing import override

import trio

from transport.asyncio_thread import AsyncioThread
from transport.base import MonitoredPath, PathInfo
from transport.ble.chunking import WINDOW_CHUNKS, ChunkProtocol

log = logging.getLogger(__name__)

QUEUE_CHUNKS_MAX = 4 * WINDOW_CHUNKS
"""Queue limit per direction. An honest peer never has more chunks in flight, ACKs included."""
LINGER_SECONDS = 2
"""A closed stream keeps sending its buffered data for up to this long."""
DISCONNECT_TIMEOUT_SECONDS = 5
"""How long to wait for the operating system to disconnect a device. BlueZ takes 2 to 3 s."""


class ConnectedDevice:
    """A remote Bluetooth device, which stays connected until its last user has released it.

    There is only one physical connection between two devices, whichever of them dialed. It carries
    all their links, dials and reads, and disconnecting ends them all. All methods run in the
    asyncio thread.

    Attributes:
        address: The MAC address, or on macOS the system's identifier of the device.
        users: The open `BleConnection` objects, and a token for each dial or read in progress.
        disconnects: The platform functions that disconnect the device, by their owner.
        on_dialed: Called when the device has dialed this adapter.
        task: Ends when the device has been disconnected.
    """

    def __init__(self, devices: dict[str, ConnectedDevice], address: str) -> None:
        """Create the device's state, and keep it in `devices` until the device is disconnected."""
        self.address = address
        self.users = set[object]()
        self.disconnects: dict[Hashable, Callable[[], Awaitable[object]]] = {}
        self.on_dialed: Callable[[], object] = lambda: None
        self._unused = asyncio.Event()
        self.task = asyncio.create_task(self._run(devices))
        devices[address] = self

    @property
    def is_disconnecting(self) -> bool:
        """True once the last dial, read or stream has released the device.

        After that, no new dial, read or stream may use this object.
        """
        return self._unused.is_set()

    def release(self, user: object) -> None:
        """Remove `user`, and disconnect the device if that was the last one."""
        self.users.discard(user)
        if not self.users:
            self._unused.set()

    def close_connections(self) -> None:
        """Close all connections to the device, because the physical connection has ended."""
        for user in self.users:
            if isinstance(user, BleConnection):
                user.close()

    async def _run(self, devices: dict[str, ConnectedDevice]) -> None:
        try:
            await self._unused.wait()
            await self._disconnect()
        except asyncio.CancelledError:
            await self._disconnect()  # BlueZ keeps a connection after its program has ended.
            raise
        finally:
            del devices[self.address]

    async def _disconnect(self) -> None:
        calls = (disconnect() for disconnect in self.disconnects.values())
        with suppress(TimeoutError):
            async with asyncio.timeout(DISCONNECT_TIMEOUT_SECONDS):
                # A call fails if the device is already disconnected.
                await asyncio.gather(*calls, return_exceptions=True)


class BleConnection:
    """Sends and receives the chunks of one stream, shared by the asyncio and trio threads."""

    def __init__(
        self,
        thread: AsyncioThread,
        device: ConnectedDevice,
        chunk_bytes: int,
        write: Callable[[bytes], Awaitable[None]],
    ) -> None:
        """Start the connection's task. Must be called in the asyncio thread.

        Args:
            thread: The asyncio thread.
            device: The peer. This connection is one of its users until it closes.
            chunk_bytes: The maximum chunk size on this connection.
            write: Platform function that sends one chunk.
        """
        self.remote, self.chunk_bytes = device.address, chunk_bytes
        self.incoming: deque[bytes] = deque()
        self.is_closed = self.has_received = False
        self.on_change: Callable[[], None] = lambda: None
        """Called in the trio thread when a chunk has arrived or the connection has closed."""
        self._thread, self._device, self._write = thread, device, write
        self._outgoing: asyncio.Queue[bytes] = asyncio.Queue(QUEUE_CHUNKS_MAX)
        self._close_requested = asyncio.Event()
        self._task = thread.loop.create_task(self._run())
        device.users.add(self)

    # Methods that run in the asyncio thread.

    def receive(self, chunk: bytes | bytearray) -> None:
        """Queue a chunk from the peer for the trio thread."""
        if len(self.incoming) >= QUEUE_CHUNKS_MAX:
            self.close()  # The peer ignores flow control.
            return
        self.has_received = True
        self.incoming.append(bytes(chunk))
        self._notify_trio()

    def close(self) -> None:
        """Close the connection. Also called when the peer has disconnected."""
        self._close_requested.set()

    def _notify_trio(self) -> None:
        self._thread.token.run_sync_soon(self._call_on_change, idempotent=True)

    async def _write_loop(self) -> None:
        try:
            while True:
                await self._write(await self._outgoing.get())
        except Exception:  # Each platform raises different errors for a broken connection.
            log.debug("bluetooth write failed remote=%s", self._device.address, exc_info=True)
            self.close()

    async def _run(self) -> None:
        writer = self._thread.loop.create_task(self._write_loop())
        try:
            await self._close_requested.wait()
        finally:
            writer.cancel()
            self.is_closed = True
            self._device.release(self)
            self._notify_trio()

    def _enqueue(self, chunk: bytes) -> None:
        try:
            self._outgoing.put_nowait(chunk)
        except asyncio.QueueFull:
            self.close()  # The peer triggers ACKs faster than it accepts them.

    # Methods that run in the trio thread.

    def _call_on_change(self) -> None:
        self.on_change()

    def send(self, chunk: bytes) -> None:
        """Queue `chunk` for sending by the asyncio thread."""
        # The asyncio thread has stopped, which closed all connections.
        with suppress(RuntimeError):
            self._thread.loop.call_soon_threadsafe(self._enqueue, chunk)

    def close_after(self, seconds: float) -> None:
        """Close the connection after `seconds`, unless the peer closes it first."""
        loop = self._thread.loop
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(loop.call_later, seconds, self.close)


class ChunkStream(trio.abc.AsyncResource, MonitoredPath):
    """Byte stream for trio tasks over one Bluetooth LE connection.

    It sends no probes to check that the peer still responds, because the Bluetooth link layer
    detects a lost peer itself.
    """

    path = PathInfo("bluetooth", starts_over_bluetooth=True)
    """Identifies the link's path as Bluetooth.

    It reports no round-trip time or loss, because chunks are not acknowledged immediately.
    """

    def __init__(self, connection: BleConnection) -> None:
        """Take ownership of `connection`."""
        self.remote = connection.remote
        self._connection = connection
        self._chunks = ChunkProtocol(connection.chunk_bytes)
        self._protocol_error = ""
        self._is_closed = False
        self._changed = trio.Event()
        connection.on_change = self._process_incoming
        self._process_incoming()

    async def receive_some(self) -> bytes:
        """Wait for data and return it, or return empty bytes once the peer has disconnected."""
        await trio.lowlevel.checkpoint_if_cancelled()
        while not self._is_closed:
            if data := self._chunks.read():
                self._transmit()
                return data
            if self._protocol_error:
                raise trio.BrokenResourceError(self._protocol_error)
            if self._has_ended:
                return b""
            await self._changed.wait()
        raise trio.ClosedResourceError

    async def send_all(self, data: bytes) -> None:
        """Queue `data` for sending, then wait while the send buffer is full."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if not (self._is_closed or self._has_ended):
            self._chunks.write(data)
            self._transmit()
        while self._chunks.is_full and not (self._is_closed or self._has_ended):
            await self._changed.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        if self._has_ended:
            raise trio.BrokenResourceError(self._protocol_error or "peer disconnected")

    def send_nowait(self, data: bytes) -> bool:
        """Queue `data` and return True, or return False if the stream is full or closed."""
        if self._chunks.is_full or self._is_closed or self._has_ended:
            return False
        self._chunks.write(data)
        self._transmit()
        return True

    @override
    async def aclose(self) -> None:
        """Close without waiting. Buffered data is still sent in the background for up to 2 s."""
        if not self._is_closed:
            self._is_closed = True
            self._chunks.finish()
            self._connection.close_after(0 if self._has_ended else LINGER_SECONDS)
            self._process_incoming()
        await trio.lowlevel.checkpoint()

    @property
    def _has_ended(self) -> bool:
        return self._connection.is_closed or self._chunks.has_ended

    def _process_incoming(self) -> None:
        """Process received chunks, send the chunks that are due, and wake waiting tasks."""
        try:
            while self._connection.incoming and not self._protocol_error:
                self._chunks.receive(self._connection.incoming.popleft())
        except ValueError as error:
            self._protocol_error = str(error)
            self._connection.close_after(0)
        if self._is_closed:
            self._chunks.read()
            if self._chunks.has_ended:
                self._connection.close_after(0)
        self._transmit()
        self._changed.set()
        self._changed = trio.Event()

    def _transmit(self) -> None:
        for chunk in self._chunks.chunks_to_send():
            self._connection.send(chunk)
