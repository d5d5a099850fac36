"""Socket through which other local processes make requests to a node.

The socket is `DIR/control.sock`, and only its owner can connect (`local_socket.py`). Each direction
carries one JSON object per line. A request has an `id`, the name of its type in `do`, and its
fields in `with`. The answer echoes the `id`, and has a `reply`, or else an `error` and its `code`.
Answers may arrive in any order. The request `Watch` is answered with one line for each event.
"""

import logging
import math
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Annotated, Any, override

import msgspec
import trio

from node.control.api import Caller, Handled, Route, decoding, reply_type
from node.control.control import NodeAccess
from node.control.json_limits import check_json_limits
from node.control.local_socket import connect_local, serve_local
from node.errors import ErrorCode, NodeEndedError, NoTableError, OperatorError
from node.runtime.events import EVENTS, Event, EventsDropped, EventSource
from node.watched import Watched

log = logging.getLogger(__name__)

SOCKET_FILE = "control.sock"
CLIENTS_MAX = 64
REQUESTS_MAX = 64
"""Maximum concurrent requests per client. At the limit, reading pauses until one completes."""
LINE_BYTES_MAX = 256 << 10
"""Size limit of one request line. It is enough for more operations than one signed action holds."""
REPLY_BYTES_MAX = 128 << 20
"""The largest reply that a client accepts. It is enough for a full hall with every bet placed."""
WRITE_TIMEOUT_SECONDS = 10
"""A client that reads nothing for this long is disconnected. It may reconnect."""
BUFFERED_EVENTS_MAX = 256
"""Maximum number of unread events that a client buffers. The oldest are dropped first."""
ATTEMPTS_MAX = 3
"""The most times that a client sends one `Get` request, retrying after each lost connection."""
FIRST_ANSWER_SECONDS = 20
"""How long a client waits for a node's first answer to a question, which needs no other node.

The system accepts connections for a frozen process too. Once a node has answered, a client waits
for it without a limit, so that an open terminal outlasts a suspension.
"""
CONNECTION_LOST = (
    "lost the connection to the node; check the table to see whether your request went through"
)
_READ_BYTES = 64 << 10


class Watch(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Subscribe to all future events, or only to the event types named in `only`."""

    only: tuple[str, ...] = ()


class NoAnswerError(OperatorError):
    """Raised when a node's process exists, but does not answer."""

    def __init__(self, data_dir: Path) -> None:
        """Create the error for the node in `data_dir`."""
        super().__init__(
            f"the node in {data_dir} has not answered for {FIRST_ANSWER_SECONDS} s, so its process "
            "may be suspended or hung: resume it, or kill it and start it again",
            ErrorCode.UNAVAILABLE,
        )


class _Numbered(msgspec.Struct, frozen=True):
    id: Annotated[int, msgspec.Meta(ge=0, le=2**53 - 1)] = 0


class _Line(_Numbered, frozen=True, forbid_unknown_fields=True):
    do: str = ""
    fields: dict[str, Any] = msgspec.field(default_factory=dict, name="with")


async def serve_control(
    data_dir: Path,
    routes: Iterable[Route],
    new_caller: Callable[[], Caller],
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve `routes` on the control socket of a data directory, until cancelled.

    The caller must hold the lock of the directory. `new_caller` is called once for each connection,
    so that each has its own rate limit.

    Raises:
        OperatorError: The socket cannot be created.
    """
    by_name = {route.request.__name__: route for route in routes}
    clients = trio.CapacityLimiter(CLIENTS_MAX)

    async def serve_client(stream: trio.SocketStream) -> None:
        connection = _ServerConnection(stream, by_name, new_caller())
        try:
            clients.acquire_nowait()
        except trio.WouldBlock:
            message = f"too many clients: this node serves at most {CLIENTS_MAX}"
            await connection.refuse(message, ErrorCode.UNAVAILABLE)
            return
        try:
            await connection.run()
        except Exception:
            # A failing client must not crash the node.
            log.exception("control client failed")
        finally:
            clients.release()

    await serve_local(data_dir / SOCKET_FILE, serve_client, task_status)


class _ServerConnection:
    """Server side of one connection: runs a task for each request line and writes the replies."""

    def __init__(
        self, stream: trio.SocketStream, routes: Mapping[str, Route], caller: Caller
    ) -> None:
        self._stream = stream
        self._routes, self._caller = routes, caller
        self._write_lock = trio.Lock()
        self._request_slots = trio.Semaphore(REQUESTS_MAX)

    async def run(self) -> None:
        lines = LineReader(self._stream, LINE_BYTES_MAX, "request")
        async with trio.open_nursery() as nursery:
            try:
                while (line := await lines.next()) is not None:
                    await self._request_slots.acquire()
                    nursery.start_soon(self._serve, line)
            except OperatorError as error:
                await self.refuse(str(error), ErrorCode.INVALID)
            nursery.cancel_scope.cancel()

    async def refuse(self, message: str, code: ErrorCode) -> None:
        """Send an error message and close the connection."""
        await self._reply({"id": 0, "error": message, "code": code})
        await trio.aclose_forcefully(self._stream)

    async def _serve(self, data: bytes) -> None:
        request_id = 0
        try:
            with decoding():
                try:
                    request_id = msgspec.json.decode(data, type=_Numbered).id
                finally:  # Its error replaces the decoder's, and has the request's id if possible.
                    check_json_limits(data)
                line = msgspec.json.decode(data, type=_Line)
            if line.do == Watch.__name__:
                await self._watch(line)
            else:
                reply = await self._route(line.do).decode(line.fields).handle(self._caller)
                await self._reply({"id": request_id, "reply": reply})
        except OperatorError as error:
            await self._reply({"id": request_id, "error": error.terminal_text, "code": error.code})
        finally:
            self._request_slots.release()

    def _route(self, name: str) -> Route:
        if name not in self._routes:
            raise OperatorError(f"there is no request {name[:40]!r}", ErrorCode.NOT_FOUND)
        return self._routes[name]

    async def _watch(self, line: _Line) -> None:
        with decoding():
            names = msgspec.convert(line.fields, Watch).only
        if unknown := [name for name in names if name not in EVENTS]:
            raise OperatorError(
                f"unknown event {unknown[0][:40]!r}; the events are {', '.join(EVENTS)}",
                ErrorCode.INVALID,
            )
        with self._caller.node.events.subscribe(*(EVENTS[name] for name in names)) as events:
            # The first reply confirms that the subscription is active.
            event: Event | EventsDropped = EventsDropped(0)
            while True:
                await self._reply({"id": line.id, "event": type(event).__name__, "data": event})
                event = await events.receive()

    async def _reply(self, reply: Mapping[str, object]) -> None:
        line = msgspec.json.encode(reply) + b"\n"
        try:
            with trio.fail_after(WRITE_TIMEOUT_SECONDS):
                async with self._write_lock:
                    await self._stream.send_all(line)
        except trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError:
            await trio.aclose_forcefully(self._stream)  # This also ends the reader task.


class LineReader:
    """Splits a stream into lines of bounded length. `next` can safely be cancelled and retried."""

    def __init__(self, stream: trio.SocketStream, bytes_max: int, noun: str = "reply") -> None:
        """Create a reader for the lines of `stream`.

        The method `next` raises `OperatorError` if a line is longer than `bytes_max` bytes. Its
        message calls the line `noun`.
        """
        self._stream = stream
        self._bytes_max = bytes_max
        self._too_long = f"the {noun} is longer than {bytes_max} bytes"
        self._buffer = bytearray()

    async def next(self) -> bytes | None:
        """Return the next line without its newline, or None once the stream has closed."""
        searched = 0
        while (end := self._buffer.find(b"\n", searched, self._bytes_max + 1)) < 0:
            searched = len(self._buffer)
            if searched > self._bytes_max:
                raise OperatorError(self._too_long)
            data = b""
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                data = await self._stream.receive_some(_READ_BYTES)
            if not data:
                return None
            self._buffer += data
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line


async def open_control(data_dir: Path) -> ControlClient:
    """Connect to the node that runs in a data directory. Use the result with `async with`.

    Raises:
        OperatorError: No node is running there, or this user may not open its socket.
    """
    return ControlClient(data_dir, await _connect(data_dir))


async def query_node[R](data_dir: Path, request: Handled[Any, R]) -> R | None:
    """Return the reply of the running node, or None if none runs or it refuses the request.

    Raises:
        NoAnswerError: The node is frozen.
    """
    try:
        async with await open_control(data_dir) as client:
            return await client.call(request)
    except NoAnswerError:
        raise
    except OperatorError:
        return None


async def _connect(data_dir: Path) -> _ClientConnection:
    path = data_dir / SOCKET_FILE
    try:
        return _ClientConnection(await connect_local(path))
    except FileNotFoundError, ConnectionRefusedError:
        raise OperatorError(
            f"no node is running in {data_dir}: start one with `host`, `join` or `run`"
        ) from None
    except OSError as error:
        raise OperatorError(f"cannot connect to {path}: {error.strerror or error}") from None


class ControlClient(NodeAccess, trio.abc.AsyncResource):
    """Client for a node in another process, connected through its control socket.

    The client reconnects automatically while the node is running. A connection can be lost when one
    side is suspended for so long that the other side times out.
    """

    def __init__(self, data_dir: Path, connection: _ClientConnection) -> None:
        """Wrap an open connection. Use `open_control` instead of calling this directly."""
        self._data_dir = data_dir
        self._connection = connection
        self._reconnect_lock = trio.Lock()
        self._has_answer = False

    @override
    async def aclose(self) -> None:
        """Close the connection. Operations that were already submitted still take effect."""
        await self._connection.aclose()

    @override
    async def call[R](self, request: Handled[Any, R]) -> R:
        """Send a request and return its reply.

        After a disconnect, only a request whose name starts with `Get` is sent again. Any other may
        already have taken effect, so it raises an `OperatorError` that says so. A `Get` request
        raises `NoAnswerError` if the node has never answered this client, and does not now.
        """
        is_question = type(request).__name__.startswith("Get")
        for _ in range(ATTEMPTS_MAX):
            connection = self._connection
            try:
                with self._awaiting_answer(is_question=is_question):
                    answer = await connection.call(request)
            except _DisconnectedError:
                await self._replace_connection(connection)
            else:
                reply: R = msgspec.convert(answer["reply"], reply_type(type(request)))
                return reply
            if not is_question:
                break
        raise OperatorError(CONNECTION_LOST, ErrorCode.UNAVAILABLE)

    @contextmanager
    def _awaiting_answer(self, *, is_question: bool) -> Iterator[None]:
        """Apply `FIRST_ANSWER_SECONDS` to a block that waits for an answer."""
        is_limited = is_question and not self._has_answer
        with trio.move_on_after(FIRST_ANSWER_SECONDS if is_limited else math.inf) as wait:
            yield
        if wait.cancelled_caught:
            raise NoAnswerError(self._data_dir)
        self._has_answer = True

    async def _replace_connection(self, lost_connection: _ClientConnection) -> None:
        async with self._reconnect_lock:
            if self._connection is lost_connection:
                await lost_connection.aclose()
                self._connection = await _reconnect(self._data_dir)

    @asynccontextmanager
    @override
    async def watch(self, *types: type[Event]) -> AsyncIterator[EventSource]:
        """Subscribe to events on a separate connection, whose closing ends the subscription."""
        source = _RemoteEvents(self._data_dir, Watch(only=tuple(kind.__name__ for kind in types)))
        async with aclosing(source):
            with self._awaiting_answer(is_question=True):
                await source.receive()  # Wait for the confirmation, so that no later event is lost.
            yield source


async def _reconnect(data_dir: Path) -> _ClientConnection:
    """Connect again after a disconnect. Raises `NodeEndedError` if that fails."""
    try:
        return await _connect(data_dir)
    except OperatorError:
        raise NodeEndedError from None


class _RemoteEvents:
    """Event stream from a node in another process, which reconnects if the connection is lost.

    After each reconnect, the stream yields `EventsDropped`, because events may have been missed.
    """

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
            kind: type[Any] = EVENTS.get(reply["event"], EventsDropped)
            event: Event | EventsDropped = msgspec.convert(reply["data"], kind)
            return event


class _DisconnectedError(Exception):
    """Raised when the connection to the node is lost before a reply arrives."""


class _ClientConnection:
    """Client side of one control socket connection. Several tasks may use it concurrently."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._lines = LineReader(stream, REPLY_BYTES_MAX)
        self._has_reader = Watched(False)
        self._write_lock = trio.Lock()
        self._replies: dict[int, deque[dict[str, Any]]] = {}
        self._last_id = 0

    async def aclose(self) -> None:
        await trio.aclose_forcefully(self._stream)

    async def call(self, request: object) -> dict[str, Any]:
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

    async def send(self, request: object) -> int:
        """Send a request and return its ID, to be passed to `next_reply`."""
        self._last_id += 1
        request_id = self._last_id
        fields = {"id": request_id, "do": type(request).__name__, "with": request}
        line = msgspec.json.encode(fields) + b"\n"
        async with self._write_lock:
            self._replies[request_id] = deque(maxlen=BUFFERED_EVENTS_MAX)
            try:
                await self._write(line)
            except trio.Cancelled:
                del self._replies[request_id]
                raise
            except OSError, trio.ClosedResourceError:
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
            if self._has_reader.value:
                await self._has_reader.changed.wait()
                continue
            self._has_reader.set(True)
            try:
                await self._read_reply()
            finally:
                self._has_reader.set(False)
        reply = self._replies[request_id].popleft()
        if "error" in reply:
            raise _error_of(reply)
        return reply

    async def _read_reply(self) -> None:
        if (line := await self._lines.next()) is None:
            raise _DisconnectedError
        reply = msgspec.json.decode(line)
        queue = self._replies.get(reply["id"])
        if queue is not None:
            queue.append(reply)
        elif reply["id"] == 0:
            raise _error_of(reply)


def _error_of(answer: Mapping[str, Any]) -> OperatorError:
    """Return the exception that a request would have raised in the node's own process."""
    match code := ErrorCode(answer["code"]):
        case ErrorCode.NODE_ENDED:
            return NodeEndedError()
        case ErrorCode.NO_TABLE:
            return NoTableError(answer["error"])
        case _:
            return OperatorError(answer["error"], code)
