"""Computers in Bluetooth range of each other, each with a private D-Bus and a fake BlueZ daemon.

The tests use the real bleak and the real GATT server. `tests/bluetooth_lab` offers the same `Radio`
with real daemons, and runs `bluez_contract.py` on it.
"""

import asyncio
import subprocess
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    contextmanager,
)
from itertools import combinations
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Protocol, TypeAlias

import pytest
import trio
from dbus_fast import Variant
from dbus_fast.aio import MessageBus

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.transport.ble.bluez_daemon import ADAPTER, ADAPTER_PATH, OBJECTS, PROPERTIES, BluezDaemon
from transport.asyncio_thread import asyncio_thread
from transport.ble.adapter import Bluetooth
from transport.ble.bluez import _call

BUS_CONFIG = """<busconfig><listen>unix:path={path}</listen><auth>EXTERNAL</auth>
<policy context="default">
<allow send_destination="*"/><allow receive_sender="*"/><allow own="*"/></policy></busconfig>"""


class Radio(Protocol):
    """What a test can do to the computers in a room, which it names by their index."""

    buses: list[str]
    """The address of each computer's system bus."""

    def separate(self, first: int, second: int) -> None:
        """Move two computers out of range of each other."""

    def reunite(self) -> None:
        """Bring all computers into range of each other."""

    async def restart_bluetoothd(self, index: int, signal: str) -> None:
        """End a computer's daemon with the signal `TERM` or `KILL`, and start another one."""


Computers: TypeAlias = Callable[
    [int], AbstractAsyncContextManager[tuple[Radio, list[Bluetooth], trio.Nursery]]
]
"""The type of `computers`, and of its counterpart with real daemons."""


class VirtualRadio:
    """A `Radio` of fake daemons, which run in the event loop `loop` of another thread."""

    def __init__(self, buses: list[str], loop: asyncio.AbstractEventLoop) -> None:
        self.buses, self._loop = buses, loop
        self.daemons = [BluezDaemon(number, bus) for number, bus in enumerate(buses, 1)]

    def run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def separate(self, first: int, second: int) -> None:
        async def separate(one: BluezDaemon, two: BluezDaemon) -> None:
            one.neighbors.discard(two)
            two.neighbors.discard(one)
            one.disconnect(two)

        self.run(separate(self.daemons[first], self.daemons[second]))

    def reunite(self) -> None:
        for one, two in combinations(self.daemons, 2):
            one.neighbors.add(two)
            two.neighbors.add(one)

    async def restart_bluetoothd(self, index: int, signal: str) -> None:
        if signal == "TERM":
            await set_adapter(self.buses[index], "Powered", value=False)
        self.run(self.daemons[index].kill())
        self.run(self.daemons[index].start())


@contextmanager
def system_bus() -> Iterator[str]:
    """Run a private dbus-daemon and yield its address."""
    with TemporaryDirectory() as directory:  # The path of a socket must be short.
        settings = Path(directory, "bus.conf")
        settings.write_text(BUS_CONFIG.format(path=f"{directory}/bus"), encoding="utf-8")
        daemon = subprocess.Popen(
            ["dbus-daemon", f"--config-file={settings}", "--nofork", "--print-address"],
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
        )  # fmt: skip
        try:
            assert daemon.stdout is not None
            yield daemon.stdout.readline().strip()
        finally:
            daemon.terminate()
            daemon.communicate()


@contextmanager
def virtual_radio(count: int) -> Iterator[VirtualRadio]:
    """Run `count` fake daemons in range of each other. A process picks one by its bus address."""
    with ExitStack() as stack:
        buses = [stack.enter_context(system_bus()) for _ in range(count)]
        stack.callback((loop := asyncio.new_event_loop()).close)
        (thread := threading.Thread(target=loop.run_forever)).start()
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        radio = VirtualRadio(buses, loop)
        for daemon in radio.daemons:
            radio.run(daemon.start())
            stack.callback(lambda daemon=daemon: radio.run(daemon.kill()))  # type: ignore[misc]
        radio.reunite()
        yield radio


@asynccontextmanager
async def open_adapter(bus: str) -> AsyncIterator[Bluetooth]:
    """Yield the adapter of the computer whose system bus has the address `bus`.

    dbus-fast takes that address from the environment, of which this process has only one. So the
    adapter's event loop gets its own.
    """
    create_bus = MessageBus.__init__
    with pytest.MonkeyPatch.context() as patch, ExitStack() as sockets:
        async with asyncio_thread() as thread:

            def create_own_bus(self: MessageBus, **options: Any) -> None:
                if asyncio.get_running_loop() is not thread.loop:
                    create_bus(self, **options)
                    return
                create_bus(self, bus_address=bus, **options)
                sockets.callback(_close_socket, self)

            patch.setattr(MessageBus, "__init__", create_own_bus)
            yield Bluetooth(thread)


def _close_socket(bus: MessageBus) -> None:
    """Do what the end of a process does, because bleak never closes its first connection."""
    for file in bus._stream, bus._sock:
        if file is not None:
            file.close()


@asynccontextmanager
async def open_adapters(radio: Radio) -> AsyncIterator[tuple[list[Bluetooth], trio.Nursery]]:
    """Yield the adapter of each computer, and a nursery that is cancelled before they close.

    Each adapter is checked first, as a node checks its own. On its first use, bleak lists BlueZ's
    objects, and it can miss a service that a connected device registers at that moment.
    """
    async with AsyncExitStack() as stack:
        adapters = [await stack.enter_async_context(open_adapter(bus)) for bus in radio.buses]
        for adapter in adapters:
            await adapter.check()
        async with trio.open_nursery() as nursery:
            yield adapters, nursery
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def computers(
    count: int,
) -> AsyncIterator[tuple[VirtualRadio, list[Bluetooth], trio.Nursery]]:
    """Yield a radio, `count` adapters in range of each other, and a nursery."""
    with virtual_radio(count) as radio, trio.fail_after(TIMEOUT_SECONDS):
        async with open_adapters(radio) as (adapters, nursery):
            yield radio, adapters, nursery


async def call_bluez(bus_address: str, path: str, method: str, *arguments: Any) -> list[Any]:
    """Call BlueZ as another program would. `arguments` are a signature and the values."""

    async def call() -> list[Any]:
        bus = await MessageBus(bus_address=bus_address).connect()
        try:
            return await _call(bus, path, method, *arguments)
        finally:
            bus.disconnect()
            await bus.wait_for_disconnect()  # type: ignore[no-untyped-call]

    return await trio.to_thread.run_sync(lambda: asyncio.run(call()))


async def set_adapter(bus: str, name: str, *, value: bool) -> None:
    variant = Variant("b", value)
    await call_bluez(bus, ADAPTER_PATH, f"{PROPERTIES}.Set", "ssv", ADAPTER, name, variant)


async def find_objects(bus: str, name: str) -> list[str]:
    """Return the paths of the adapters and devices whose boolean property `name` is true."""
    (objects,) = await call_bluez(bus, "/", f"{OBJECTS}.GetManagedObjects")
    return [
        path
        for path, interfaces in objects.items()
        if any(name in values and values[name].value for values in interfaces.values())
    ]
