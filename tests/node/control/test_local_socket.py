"""Local connections over a Unix socket or a loopback port: access, leftover files and strangers."""

# ruff: noqa: ASYNC240  (the files are tiny)

import contextlib
import socket
import stat
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio

from node.control import local_socket
from node.control.local_socket import LOOPBACK, UNAUTHENTICATED_MAX, connect_local, serve_local
from node.errors import OperatorError
from tests.harness.hangs import TIMEOUT_SECONDS

pytestmark = pytest.mark.real_os("sockets and their files are the subject")

GREETING = b"!"


@pytest.fixture
def short_path(tmp_path: Path) -> Path:
    return tmp_path / "a.sock"


@pytest.fixture
def long_path(tmp_path: Path) -> Path:
    directory = tmp_path / ("x" * local_socket.SOCKET_PATH_BYTES_MAX)
    directory.mkdir()
    return directory / "a.sock"


@pytest.fixture
def port_path(long_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A path that is served on a loopback port on every system, as a long path is on macOS."""
    monkeypatch.setattr(local_socket, "PROC_FD_DIR", long_path.parent / "missing")
    return long_path


@pytest.fixture(params=["short_path", "long_path", "port_path"])
def path(request: pytest.FixtureRequest) -> Path:
    return Path(request.getfixturevalue(request.param))


@contextlib.asynccontextmanager
async def serving(path: Path) -> AsyncIterator[None]:
    async def greet(stream: trio.SocketStream) -> None:
        await stream.send_all(GREETING)

    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve_local, path, greet)
            yield
            nursery.cancel_scope.cancel()


async def receive_greeting(path: Path) -> bytes:
    async with await connect_local(path) as stream:
        return await stream.receive_some()


async def connect_stranger(path: Path) -> trio.SocketStream:
    return await trio.open_tcp_stream(LOOPBACK, int(path.read_bytes().split()[0]))


async def test_owner_is_served_until_the_server_stops(path: Path) -> None:
    async with serving(path):
        assert await receive_greeting(path) == GREETING
    with pytest.raises(FileNotFoundError):
        await connect_local(path)


@pytest.mark.posix("file modes")
async def test_path_is_accessible_only_to_its_owner(path: Path) -> None:
    async with serving(path):
        assert stat.S_IMODE(path.stat().st_mode) == 0o600


async def test_file_left_by_a_crash_refuses_connections_and_is_replaced(path: Path) -> None:
    leftover = path.with_name("leftover")
    async with serving(path):
        path.rename(leftover)
    leftover.rename(path)
    with pytest.raises(ConnectionRefusedError):
        await connect_local(path)
    async with serving(path):
        assert await receive_greeting(path) == GREETING


async def test_missing_directory_raises_operator_error(path: Path) -> None:
    with pytest.raises(OperatorError, match=r"cannot (create|write) .*gone"):
        await serve_local(path.parent / "gone" / path.name, trio.aclose_forcefully)


async def test_client_with_a_wrong_token_receives_nothing(port_path: Path) -> None:
    async with serving(port_path), await connect_stranger(port_path) as stranger:
        await stranger.send_all(port_path.read_bytes().split()[2] + b"\n")
        assert await stranger.receive_some() == b""


async def test_idle_strangers_are_displaced_and_do_not_lock_out_the_owner(port_path: Path) -> None:
    async with serving(port_path), contextlib.AsyncExitStack() as stack:
        strangers = [
            await stack.enter_async_context(await connect_stranger(port_path))
            for _ in range(UNAUTHENTICATED_MAX + 1)
        ]
        assert await strangers[0].receive_some() == b""
        assert await receive_greeting(port_path) == GREETING


async def test_client_refuses_a_server_that_took_over_the_port(port_path: Path) -> None:
    async def echo(stream: trio.SocketStream) -> None:
        await stream.send_all(await stream.receive_some())

    listeners = await trio.open_tcp_listeners(0, host=LOOPBACK)
    port = listeners[0].socket.getsockname()[1]
    port_path.write_bytes(b"%d %b %b\n" % (port, b"a" * 64, b"b" * 64))
    async with trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, echo, listeners)
        with pytest.raises(ConnectionRefusedError):
            await connect_local(port_path)
        nursery.cancel_scope.cancel()


async def test_client_gives_up_on_a_silent_server(
    port_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_socket, "HANDSHAKE_TIMEOUT_SECONDS", 0.01)
    with socket.create_server((LOOPBACK, 0)) as silent:
        port_path.write_bytes(b"%d %b %b\n" % (silent.getsockname()[1], b"a" * 64, b"b" * 64))
        with pytest.raises(TimeoutError):
            await connect_local(port_path)
