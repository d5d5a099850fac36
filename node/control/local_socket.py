"""Connections between the processes of one user, addressed by a path in a data directory.

The path is a Unix socket with mode 0600 where that is possible. It is not on Windows, on some
network disks, or on macOS if the path is long. The server then listens on a loopback port, and the
path is a file that only its owner can read, with one line: `PORT CLIENT_TOKEN SERVER_TOKEN`. The
client sends the first token and the server replies with the second, each followed by a newline. The
tokens are new at each start, so a process that takes over the port after a crash learns nothing of
use.
"""

import errno
import os
import re
import secrets
import socket
import stat
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import trio

from node.errors import trying_to
from node.storage.files import atomic_file, open_regular
from transport.accepting import BatchListener

AF_UNIX: socket.AddressFamily | None = getattr(socket, "AF_UNIX", None)
SOCKET_PATH_BYTES_MAX = 103
"""Maximum length of a Unix socket path on macOS (unix(4)). Linux allows four bytes more."""
PROC_FD_DIR = Path("/proc/self/fd")
"""The directory in which Linux lists a process's open file descriptors (proc(5))."""
LOOPBACK = "127.0.0.1"
TOKEN_BYTES = 32
UNAUTHENTICATED_MAX = 64
"""Maximum number of connections that have not sent a token yet.

At this limit, the server closes the oldest of them when a new one arrives, so that idle connections
of other users cannot lock out the owner.
"""
HANDSHAKE_ATTEMPTS_MAX = 5
"""The most attempts that a client makes to connect.

A client may need several, because a flood of other connections can make the server close the
client's connection before the client has sent its token.
"""
HANDSHAKE_TIMEOUT_SECONDS = 10
"""How long a client waits for the server to authenticate itself with its token.

After the server has crashed, its port may belong to another program that never replies.
"""
_TOKEN = rb"([0-9a-f]{%d})" % (2 * TOKEN_BYTES)
_PORT_LINE = re.compile(rb"([0-9]{1,5}) %b %b\n" % (_TOKEN, _TOKEN))
_PORT_LINE_BYTES_MAX = 256

Handler = Callable[[trio.SocketStream], Awaitable[None]]


async def serve_local(
    path: Path, handler: Handler, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Run `handler` for each connection of the owner until cancelled, then delete `path`.

    The caller must hold the data directory's lock. An existing file at `path` is therefore left
    over from a crash, and is replaced.

    Raises:
        OperatorError: The socket or the file cannot be created.
    """
    with ExitStack() as stack:
        with trying_to(f"create {path}"):
            _remove(path)
            stack.callback(_remove, path)
            if (listener := _listen_unix(path)) is None:
                (listener,) = await trio.open_tcp_listeners(0, host=LOOPBACK)
                stack.enter_context(listener.socket)
                handler = _publish_port(path, listener.socket.getsockname()[1], handler)
        task_status.started()
        await trio.serve_listeners(handler, [BatchListener(listener)])


def _remove(path: Path) -> None:
    # Windows cannot delete a file that a client is reading. A leftover file is harmless.
    with suppress(OSError):
        path.unlink()


def _listen_unix(path: Path) -> trio.SocketListener | None:
    """Listen on a Unix socket with mode 0600, or return None if `path` cannot be one."""
    with suppress(OSError), _unix_address(path) as address:  # Disks refuse with various errors.
        if address is None or AF_UNIX is None:
            return None
        with socket.socket(AF_UNIX) as unix:
            unix.bind(address)
            # No client can connect before `listen`, so setting the mode here is safe.
            path.chmod(stat.S_IRUSR | stat.S_IWUSR)
            unix.listen()
            return trio.SocketListener(trio.socket.from_stdlib_socket(unix.dup()))
    return None


@contextmanager
def _unix_address(path: Path) -> Iterator[str | None]:
    """Yield an address for a Unix socket at `path`, or None if there is no such address.

    If the real path is too long, Linux can address the socket through its directory's descriptor.
    """
    real_path = os.path.realpath(path)
    if AF_UNIX is not None and len(os.fsencode(real_path)) <= SOCKET_PATH_BYTES_MAX:
        yield real_path
    elif AF_UNIX is not None and PROC_FD_DIR.is_dir():
        descriptor = os.open(f"{path.parent}/", os.O_RDONLY)
        try:
            yield str(PROC_FD_DIR / str(descriptor) / path.name)
        finally:
            os.close(descriptor)
    else:
        yield None


def _publish_port(path: Path, port: int, handler: Handler) -> Handler:
    """Write the port and two new tokens to `path`, and return `handler` with authentication added.

    A client must send the first token. The server replies with the second, and then runs `handler`.
    """
    client_token, server_token = (secrets.token_hex(TOKEN_BYTES).encode() for _ in range(2))
    with atomic_file(path, replace=True) as file:
        file.write(b"%d %b %b\n" % (port, client_token, server_token))
    unauthenticated: list[trio.CancelScope] = []  # One for each connection, oldest first.

    async def authenticate(stream: trio.SocketStream) -> None:
        if len(unauthenticated) >= UNAUTHENTICATED_MAX:
            unauthenticated.pop(0).cancel()
        is_owner = False
        with trio.CancelScope() as scope, suppress(trio.BrokenResourceError):
            unauthenticated.append(scope)
            if await _receive_token(stream, client_token):
                await stream.send_all(server_token + b"\n")
                is_owner = True
        if scope in unauthenticated:
            unauthenticated.remove(scope)
        if is_owner:
            await handler(stream)

    return authenticate


async def _receive_token(stream: trio.SocketStream, token: bytes) -> bool:
    """Return True if the next line is `token`. Reads nothing beyond the length of that line."""
    expected, received = token + b"\n", b""
    while missing := len(expected) - len(received):
        if not (data := await stream.receive_some(missing)):
            return False
        received += data
    return secrets.compare_digest(received, expected)


async def connect_local(path: Path) -> trio.SocketStream:
    """Connect to the process that serves `path` with `serve_local`.

    Raises:
        FileNotFoundError, ConnectionRefusedError: No process serves the path.
        OSError: This user may not open the path, or the server does not respond.
    """
    if path.is_socket():  # noqa: ASYNC240  (a thread would take longer)
        with _unix_address(path) as address:
            if address is not None:
                return await trio.open_unix_socket(address)
    with open_regular(path) as file:
        fields = _PORT_LINE.fullmatch(file.read(_PORT_LINE_BYTES_MAX))
    if fields is not None and (port := int(fields[1])) < 1 << 16:
        with trio.move_on_after(HANDSHAKE_TIMEOUT_SECONDS) as timeout:
            for _ in range(HANDSHAKE_ATTEMPTS_MAX):
                if (stream := await _shake_hands(port, fields[2], fields[3])) is not None:
                    return stream
        if timeout.cancelled_caught:
            raise TimeoutError(errno.ETIMEDOUT, f"no response within {HANDSHAKE_TIMEOUT_SECONDS} s")
    raise ConnectionRefusedError(errno.ECONNREFUSED, "no process serves it")


async def _shake_hands(
    port: int, client_token: bytes, server_token: bytes
) -> trio.SocketStream | None:
    """Return an authenticated connection, or None if the server's token does not arrive."""
    with ExitStack() as stack, suppress(trio.BrokenResourceError, ConnectionResetError):
        connection = stack.enter_context(trio.socket.socket())
        await connection.connect((LOOPBACK, port))
        stream = trio.SocketStream(connection)
        await stream.send_all(client_token + b"\n")
        if await _receive_token(stream, server_token):
            stack.pop_all()
            return stream
    return None
