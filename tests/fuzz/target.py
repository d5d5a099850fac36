"""The definition of a fuzz target, and the sandbox in which each input runs."""

import errno
import logging
import os
import secrets
import socket
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, override

import pytest
import trio
from msgspec import msgpack
from trio.testing import MockClock

from netsim.model.host import WALL_MS_START
from node.network import upnp
from node.network.interfaces import reserve_port
from transport.base import Address

AUTOJUMP_SECONDS = 0 if sys.platform == "linux" else 0.02
"""Real time without I/O before virtual time jumps. Linux delivers loopback packets at once."""
VIRTUAL_SECONDS_MAX = 600
"""An input that keeps a target busy for this long has found a stall."""
TEMPORARY_ROOT = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
"""A file system in memory, where there is one, because nodes sync their files."""


@dataclass(frozen=True)
class Target[T]:
    """Feeds inputs to one parser and to the code behind it.

    Attributes:
        schema: The type of an input, which is stored as MessagePack.
        seeds: Generates valid inputs.
        feed: Adds the signatures and checksums that an attacker could add, and passes an input to
            the code. Returns True if the code accepted it, as it must for every seed. Any exception
            is a finding.
        weight: The target's share of the fuzzing time.
    """

    schema: type[T]
    seeds: Callable[[], Iterable[T]]
    feed: Callable[[T, Sandbox], bool]
    weight: int = 1

    def decode(self, data: bytes) -> T:
        return msgpack.decode(data, type=self.schema)

    def encoded_seeds(self) -> list[bytes]:
        return [msgpack.encode(seed) for seed in self.seeds()]

    def run(self, value: T) -> bool:
        with open_sandbox() as sandbox:
            return self.feed(value, sandbox)


class _ErrorLog(logging.Handler):
    """Collects the exceptions that a node catches and logs in order to keep running."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: list[BaseException] = []

    @override
    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            self.errors.append(record.exc_info[1])


class _NoDns(trio.abc.HostnameResolver):
    @override
    async def getaddrinfo(self, host: Any, port: Any, family: int, kind: int, *_: Any) -> Any:  # type: ignore[override]
        return socket.getaddrinfo(host, port, family, kind, flags=socket.AI_NUMERICHOST)

    @override
    async def getnameinfo(self, *_: Any) -> Any:
        raise socket.gaierror


def _loopback_host() -> str:
    """Return an address of its own for each input, where the system has more than one.

    Otherwise two targets could choose the same port, and closing connections could use up all.
    """
    if sys.platform == "linux":
        return f"127.{1 + secrets.randbelow(250)}.{secrets.randbelow(256)}.1"
    return "127.0.0.1"


@dataclass
class Sandbox:
    """The environment in which one input runs.

    Attributes:
        directory: An empty directory, which also holds temporary files and caches.
        patch: Its changes are undone after the input.
        host: The loopback address on which to listen.
        reachable: The addresses that may be contacted. An input can name any address, so all
            others are unreachable.
    """

    directory: Path
    patch: pytest.MonkeyPatch
    host: str = field(default_factory=_loopback_host)
    reachable: set[tuple[str, int]] = field(default_factory=set)

    def run_async[T](self, main: Callable[[], Awaitable[T]]) -> T:
        """Run `main` in virtual time. Work for threads runs inline, so that no time passes."""
        clock = MockClock(autojump_threshold=AUTOJUMP_SECONDS)

        async def run_inline(function: Callable[..., T], *arguments: object, **_: object) -> T:
            await trio.lowlevel.checkpoint()
            return function(*arguments)

        async def run_main() -> T:
            trio.socket.set_custom_hostname_resolver(_NoDns())
            with trio.fail_after(VIRTUAL_SECONDS_MAX):
                return await main()

        for name in {"connect", "sendto", "sendmsg"} & {*dir(socket.socket)}:
            self.patch.setattr(socket.socket, name, self._confined(getattr(socket.socket, name)))
        self.patch.setattr(trio.to_thread, "run_sync", run_inline)
        self.patch.setattr(
            time, "time_ns", lambda: WALL_MS_START * 10**6 + int(clock.current_time() * 1e9)
        )
        return trio.run(run_main, clock=clock)

    def _confined[T](self, method: Callable[..., T]) -> Callable[..., T]:
        def call(*arguments: Any) -> T:
            match arguments[-1]:
                # Without Unix sockets, trio and nodes use loopback ports. Fuzzing runs on Linux.
                case ("127.0.0.1", *_) if sys.platform != "linux":
                    return method(*arguments)
                case (str(host), int(port), *_) if (host, port) not in self.reachable:
                    raise OSError(errno.ENETUNREACH, "outside the sandbox")
                case _:
                    return method(*arguments)

        return call

    async def serve(
        self, handler: Callable[[trio.SocketStream], Awaitable[None]], nursery: trio.Nursery
    ) -> Address:
        """Start a TCP server, and return its address."""
        listeners = await trio.open_tcp_listeners(0, host=self.host)
        await nursery.start(trio.serve_listeners, handler, listeners)
        self.reachable.add(address := Address(*listeners[0].socket.getsockname()))
        return address

    def free_address(self) -> Address:
        with reserve_port(Address(self.host, 0)) as address:
            self.reachable.add(address)
            return address

    async def udp_socket(self) -> trio.socket.SocketType:
        udp = trio.socket.socket(type=socket.SOCK_DGRAM)
        await udp.bind((self.host, 0))
        self.reachable.add(udp.getsockname())
        return udp


@contextmanager
def open_sandbox() -> Iterator[Sandbox]:
    """Yield a new sandbox. Afterwards, raise the first exception that was logged in it."""
    log = _ErrorLog()
    logging.root.addHandler(log)
    try:
        with (
            tempfile.TemporaryDirectory(dir=TEMPORARY_ROOT) as directory,
            pytest.MonkeyPatch.context() as patch,
        ):
            patch.setattr(tempfile, "tempdir", directory)
            patch.setenv(upnp.DISABLE_VARIABLE, "1")
            patch.setenv("XDG_CACHE_HOME", directory)
            patch.setenv("WIN_PD_OVERRIDE_LOCAL_APPDATA", directory)
            yield Sandbox(Path(directory), patch)
    finally:
        logging.root.removeHandler(log)
    if log.errors:
        raise log.errors[0]
