"""Socket through which other local processes use a node's control API.

The socket is `DIR/control.sock`, and only its owner can connect (`local_socket.py`). Each direction
carries one JSON object per line. A request has a command in `do` and an `id`, which its reply
echoes; replies may arrive in any order. A request that cannot be served gets an `error` reply and
has no effect.
"""

import logging
from collections import deque
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from types import TracebackType
from typing import Any

import msgspec
import trio

from node.control.control import (
    REPLIES,
    Control,
    Id,
    NextGame,
    NodeAccess,
    Reply,
    Request,
    Submit,
    Watch,
    event_types,
    parse_request,
)
from node.control.local_socket import connect_local, serve_local
from node.errors import NODE_ENDED, NodeEndedError, OperatorError
from node.runtime.events import EVENTS, Event, EventsDropped, EventSource
from node.runtime.runtime import ProtocolRuntime

log = logging.getLogger(__name__)

SOCKET_FILE = "control.sock"
CLIENTS_MAX = 64
REQUESTS_MAX = 64
"""Maximum concurrent requests per client. At the limit, reading pauses until one completes."""
LINE_BYTES_MAX = 256 << 10
"""Size limit of one request, which allows more operations than fit in one action."""
REPLY_BYTES_MAX = 4 << 20
"""Size limit of one reply at the client, which fits the view of a table with every bet placed."""
WRITE_TIMEOUT_SECONDS = 10
"""A client that reads nothing for this long is disconnected. It may reconnect."""
BUFFERED_EVENTS_MAX = 256
"""Maximum number of unread events that a client buffers. The oldest are dropped first."""
ATTEMPTS_MAX = 3
"""How often a client sends a request if its connection is lost each time."""
CONNECTION_LOST = (
    "lost the connection to the node; check the table to see whether your request went through"
)
_READ_BYTES = 64 << 10


async def serve_control(
    runtime: ProtocolRuntime,
    data_dir: Path,
    task_status: "trio.TaskStatus[None]" = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve the control socket in a data directory until the node stops or this is cancelled.

    The caller must hold the data directory's lock.

    Raises:
        OperatorError: The socket cannot be created. A nursery wraps it in an exception group.
    """
    async with trio.open_nursery() as nursery:
        await nursery.start(serve_local, data_dir / SOCKET_FILE, _Server(runtime).handle)
        task_status.started()
        await runtime.ended.wait()
        nursery.cancel_scope.cancel()


class _Server:
    """Serves control clients concurrently. A misbehaving client affects only its own connection."""

    def __init__(self, runtime: ProtocolRuntime) -> None:
        self._runtime = runtime
        self._clients = 0

    async def handle(self, stream: trio.SocketStream) -> None:
        """Serve one client until it disconnects. Logs exceptions instead of propagating them."""
        if self._clients >= CLIENTS_MAX:
            await _ServerConnection(stream, self._runtime).refuse(
                f"too many clients: this node serves at most {CLIENTS_MAX}"
            )
            return
        self._clients += 1
        try:
            await _ServerConnection(stream, self._runtime).run()
        except Exception:
            # A failing client must not crash the node.
            log.exception("control client failed")
        finally:
            self._clients -= 1


class _ServerConnection:
    """Server side of one connection: runs a task for each request line and writes the replies."""

    def __init__(self, stream: trio.SocketStream, runtime: ProtocolRuntime) -> None:
        self._stream = stream
        self._control = Control(runtime)
        self._write_lock = trio.Lock()
        self._request_slots = trio.Semaphore(REQUESTS_MAX)

    async def run(self) -> None:
        lines = LineReader(self._stream, LINE_BYTES_MAX)
        async with trio.open_nursery() as nursery:
            try:
                while (line := await lines.next()) is not None:
                    await self._request_slots.acquire()
                    nursery.start_soon(self._serve, line)
            except LineTooLongError:
                await self.refuse(f"the request is longer than {LINE_BYTES_MAX} bytes")
            except trio.BrokenResourceError:
                pass  # the client disconnected
            nursery.cancel_scope.cancel()

    async def refuse(self, message: str) -> None:
        """Send an error message and close the connection."""
        await self._reply({"id": 0, "error": message})
        await trio.aclose_forcefully(self._stream)

    async def _serve(self, line: bytes) -> None:
        try:
            request = parse_request(line)
            if isinstance(request, Watch):
                await self._watch(request)
            else:
                reply = await self._control.call(request)
                await self._reply({"id": request.id, **msgspec.structs.asdict(reply)})
        except OperatorError as error:
            await self._reply({"id": _request_id(line), "error": str(error)})
        finally:
            self._request_slots.release()

    async def _watch(self, request: Watch) -> None:
        async with self._control.watch(*event_types(request.only)) as events:
            # The first reply confirms that the subscription is active.
            event: Event | EventsDropped = EventsDropped(0)
            while True:
                name = type(event).__name__
                await self._reply({"id": request.id, "event": name, "data": event})
                event = await events.receive()

    async def _reply(self, reply: Mapping[str, object]) -> None:
        line = msgspec.json.encode(reply) + b"\n"
        with trio.move_on_after(WRITE_TIMEOUT_SECONDS) as timeout:
            async with self._write_lock:
                try:
                    await self._stream.send_all(line)
                except (trio.BrokenResourceError, trio.ClosedResourceError):
                    await trio.aclose_forcefully(self._stream)  # This also ends the reader task.
        if timeout.cancelled_caught:
            await trio.aclose_forcefully(self._stream)


class _AnyRequest(msgspec.Struct):
    id: Id = 0


def _request_id(line: bytes) -> int:
    """Return the ID of a request that may be invalid, or 0 if it has none."""
    try:
        return msgspec.json.decode(line, type=_AnyRequest).id
    except (ValueError, RecursionError, msgspec.DecodeError):
        return 0


class LineTooLongError(Exception):
    """Raised when a line on the control socket exceeds the size limit."""


class LineReader:
    """Splits a stream into lines of bounded length. `next` can safely be cancelled and retried."""

    def __init__(self, stream: trio.SocketStream, bytes_max: int) -> None:
        """Read from `stream`. `next` raises `LineTooLongError` beyond `bytes_max` bytes."""
        self._stream = stream
        self._bytes_max = bytes_max
        self._buffer = bytearray()

    async def next(self) -> bytes | None:
        """Return the next line without its newline, or None at the end of the stream."""
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            if searched > self._bytes_max:
                raise LineTooLongError
            data = await self._stream.receive_some(_READ_BYTES)
            if not data:
                return None
            self._buffer += data
        if end > self._bytes_max:
            raise LineTooLongError
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line


async def open_control(data_dir: Path) -> "ControlClient":
    """Connect to the node that runs in a data directory. Use the result with `async with`.

    Raises:
        OperatorError: No node is running there, or this user may not open its socket.
    """
    return ControlClient(data_dir, await _connect(data_dir))


async def _connect(data_dir: Path) -> "_ClientConnection":
    path = data_dir / SOCKET_FILE
    try:
        return _ClientConnection(await connect_local(path))
    except (FileNotFoundError, ConnectionRefusedError):
        raise OperatorError(
            f"no node is running in {data_dir}: start one with `play` or `run`"
        ) from None
    except OSError as error:
        raise OperatorError(f"cannot connect to {path}: {error.strerror or error}") from None


class ControlClient(NodeAccess):
    """Client for a node in another process, connected through its control socket.

    The client reconnects automatically while the node is running. A connection can be lost when one
    side is suspended for so long that the other side times out.
    """

    def __init__(self, data_dir: Path, connection: "_ClientConnection") -> None:
        """Wrap an open connection. Use `open_control` instead of calling this directly."""
        self._data_dir = data_dir
        self._connection = connection
        self._reconnect_lock = trio.Lock()

    async def __aenter__(self) -> "ControlClient":
        return self

    async def __aexit__(
        self,
        error_type: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the connection. Operations that were already submitted still take effect."""
        await self._connection.aclose()

    async def call(self, request: Request) -> Reply:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Send a request and return its reply. Retries after a disconnect if that is safe."""
        for _ in range(ATTEMPTS_MAX):
            connection = self._connection
            try:
                reply = await connection.call(request)
                return msgspec.convert(reply, REPLIES[type(request)])
            except _DisconnectedError:
                await self._replace_connection(connection)
            if isinstance(request, Submit | NextGame):
                break
        raise OperatorError(CONNECTION_LOST)

    async def _replace_connection(self, lost_connection: "_ClientConnection") -> None:
        async with self._reconnect_lock:
            if self._connection is lost_connection:
                await lost_connection.aclose()
                self._connection = await _reconnect(self._data_dir)

    @asynccontextmanager
    async def watch(self, *types: type[Event]) -> AsyncIterator[EventSource]:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Subscribe to events on a separate connection, whose closing ends the subscription."""
        source = _RemoteEvents(self._data_dir, Watch(only=tuple(kind.__name__ for kind in types)))
        try:
            await source.receive()  # Wait for the confirmation, so that no later event is lost.
            yield source
        finally:
            await source.aclose()


async def _reconnect(data_dir: Path) -> "_ClientConnection":
    """Connect again after a disconnect. Raises `NodeEndedError` if that fails."""
    try:
        return await _connect(data_dir)
    except OperatorError:
        raise NodeEndedError from None


class _RemoteEvents:
    """Event stream from a node in another process. Every reconnect yields `EventsDropped`."""

    def __init__(self, data_dir: Path, request: Watch) -> None:
        self._data_dir = data_dir
        self._request = request
        self._connection: _ClientConnection | None = None
        self._id = 0

    async def aclose(self) -> None:
        if self._connection is not None:
            await self._connection.aclose()

    async def receive(self) -> Event | EventsDropped:
        while True:
            if self._connection is None:
                self._connection = await _reconnect(self._data_dir)
                self._id = await self._connection.send(self._request)
            try:
                reply = await self._connection.next_reply(self._id)
            except _DisconnectedError:
                await self._connection.aclose()
                self._connection = None
                continue
            event_type = (
                EventsDropped
                if reply["event"] == EventsDropped.__name__
                else EVENTS[reply["event"]]
            )
            event = msgspec.convert(reply["data"], event_type)
            assert isinstance(event, event_type), "msgspec.convert returns the requested type"
            return event


class _DisconnectedError(Exception):
    """Raised when the connection to the node is lost before a reply arrives."""


class _ClientConnection:
    """Client side of one control socket connection. Several tasks may use it concurrently."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._lines = LineReader(stream, REPLY_BYTES_MAX)
        self._has_reader = False
        self._reply_received = trio.Event()
        self._write_lock = trio.Lock()
        self._replies: dict[int, deque[dict[str, Any]]] = {}
        self._last_id = 0

    async def aclose(self) -> None:
        await trio.aclose_forcefully(self._stream)

    async def call(self, request: Request) -> dict[str, Any]:
        """Send a request and return the decoded reply.

        Raises:
            _DisconnectedError: The connection was lost.
            OperatorError: The node replied with an error.
        """
        request_id = await self.send(request)
        try:
            return await self.next_reply(request_id)
        finally:
            self._replies.pop(request_id, None)

    async def send(self, request: Request | Watch) -> int:
        """Send a request and return its ID, to be passed to `next_reply`."""
        self._last_id += 1
        request_id = self._last_id
        line = msgspec.json.encode(msgspec.structs.replace(request, id=request_id)) + b"\n"
        async with self._write_lock:
            self._replies[request_id] = deque(maxlen=BUFFERED_EVENTS_MAX)
            try:
                await self._write(line)
            except trio.Cancelled:
                del self._replies[request_id]
                raise
            except (OSError, trio.ClosedResourceError):
                pass  # The next read detects the closed connection.
        return request_id

    async def _write(self, line: bytes) -> None:
        """Send one line. If cancelled after a partial write, close the connection."""
        sent = 0
        try:
            while sent < len(line):
                sent += await self._stream.socket.send(line[sent:])
        except trio.Cancelled:
            if sent:
                await self.aclose()  # Anything sent after a partial line would be corrupt.
            raise

    async def next_reply(self, request_id: int) -> dict[str, Any]:
        """Wait for the next reply to a request. One waiting task reads on behalf of all of them."""
        while not self._replies[request_id]:
            if self._has_reader:
                await self._reply_received.wait()
                continue
            self._has_reader = True
            try:
                self._dispatch(await self._read())
            finally:
                self._has_reader = False
                self._reply_received.set()
                self._reply_received = trio.Event()
        reply = self._replies[request_id].popleft()
        if "error" in reply:
            if reply["error"] == NODE_ENDED:
                raise NodeEndedError
            raise OperatorError(str(reply["error"]))
        return reply

    async def _read(self) -> dict[str, Any]:
        try:
            line = await self._lines.next()
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            line = None
        except LineTooLongError:
            raise OperatorError(
                f"the node sent a reply longer than {REPLY_BYTES_MAX} bytes"
            ) from None
        if line is None:
            raise _DisconnectedError
        reply: dict[str, Any] = msgspec.json.decode(line)
        return reply

    def _dispatch(self, reply: dict[str, Any]) -> None:
        queue = self._replies.get(reply["id"])
        if queue is not None:
            queue.append(reply)
        elif reply["id"] == 0:
            raise OperatorError(str(reply["error"]))
