"""Both roles of Bluetooth Low Energy: who calls, and who is called (PROTOCOL 14.4).

Every system lets a program call (`bleak`). To be called takes a service of this computer's own, which
Linux alone offers (`bluez.py`): there each caller has a characteristic to itself, for what is said
on one reaches all who listen to it.
"""

import asyncio
import logging
import sys
from collections.abc import Callable, Collection
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from functools import partial

import trio
from bleak import BleakClient, BleakScanner
from bleak.backends.client import BaseBleakClient
from bleak.backends.device import BLEDevice
from bleak.backends.scanner import BaseBleakScanner
from bleak.exc import (
    BleakBluetoothNotAvailableError,
    BleakBluetoothNotAvailableReason as Reason,
)

from transport.base import LinkFault, LinkRefused
from transport.ble.asyncio_bridge import AsyncioThread, BleConnection, ChunkStream, drop_connection
from transport.ble.gatt import (
    ABOUT_UUID,
    LINK_UUIDS,
    PLACE_UUID,
    PLACES,
    SERVE_AGAIN_SECONDS,
    ConnectedCentrals,
    Server,
)

log = logging.getLogger(__name__)
NAME_PREFIX = "b9ac6e05-8d1c-4f0e-"
"""Of the UUIDs under which nodes are near; a node chooses the other half."""
ABOUT_BYTES_MAX = 512
"""No characteristic holds more."""
LOOK_SECONDS = 5
CONNECT_SECONDS = 10
ASKED_MAX = 16
"""So many are asked what they tell: who pretends to be more is not to be believed."""


_TO_DO = {
    Reason.NO_BLUETOOTH: "this computer has none: plug an adapter in",
    Reason.NO_BLE_CENTRAL_ROLE: "this computer's is too old: plug in an adapter for Low Energy",
    Reason.POWERED_OFF: "it is off: switch it on in the system's settings",
}
_ALLOW = "the system does not let this program: allow it in the settings"


class NoBluetoothError(Exception):
    """This computer's Bluetooth cannot be used; the text says what to do."""


@dataclass(frozen=True, slots=True)
class DiscoveredDevice:
    """Who was seen, and how the system calls it."""

    name: str
    device: BLEDevice


@dataclass(frozen=True, slots=True)
class Backend:
    """Another Bluetooth than this computer's own; None for what it has not."""

    scanner: type[BaseBleakScanner] | None
    client: type[BaseBleakClient] | None
    server: Server | None


def system_backend() -> Backend:
    """Return this computer's own Bluetooth."""
    if sys.platform != "linux":
        return Backend(None, None, None)
    from transport.ble.bluez import BluezServer

    return Backend(None, None, BluezServer())


class Bluetooth:
    """This computer's Bluetooth, for tasks of trio."""

    def __init__(self, thread: AsyncioThread, backend: Backend | None = None) -> None:
        """Use the system's own, unless there is a `backend`."""
        self._thread = thread
        self._backend = backend or system_backend()
        self._lines = set[BleConnection]()
        self.about = b""
        """What everybody is told who looks round, at most `ABOUT_BYTES_MAX`."""
        self._turn = trio.Lock()  # an adapter does one thing at a time

    async def check(self) -> None:
        """Look whether it can be used; raises `NoBluetoothError`."""
        await self._thread.call(self._check())

    async def _check(self) -> None:
        try:
            async with asyncio.timeout(CONNECT_SECONDS), self._scanner([PLACE_UUID]):
                pass
        except BleakBluetoothNotAvailableError as error:
            raise NoBluetoothError(_TO_DO.get(error.reason, _ALLOW)) from error
        except Exception as error:  # bleak hands on whatever each system raises
            hint = "; on Linux install and start bluez" if sys.platform == "linux" else ""
            raise NoBluetoothError(f"the system does not answer ({error}){hint}") from error

    def _scanner(self, names: Collection[str]) -> BleakScanner:
        return BleakScanner(service_uuids=[*names], backend=self._backend.scanner)

    async def look(self, names: Collection[str]) -> DiscoveredDevice | None:
        """Look for up to 5 s until one of these names is near; None also if that fails."""
        async with self._turn:
            return await self._thread.call(self._look(names))

    async def _look(self, names: Collection[str]) -> DiscoveredDevice | None:
        try:
            async with asyncio.timeout(LOOK_SECONDS), self._scanner(names) as scanner:
                async for device, seen in scanner.advertisement_data():
                    for name in seen.service_uuids:
                        if name in names:
                            return DiscoveredDevice(name, device)
        except TimeoutError:
            pass
        except Exception as error:  # bleak hands on whatever each system raises
            log.warning("bluetooth does not look round reason=%r", error, exc_info=True)
        return None

    async def scan_tables(self) -> list[bytes]:
        """Return what those near by tell everybody, after 5 s and some more for each."""
        async with self._turn:
            return await self._thread.call(self._look_round())

    async def _look_round(self) -> list[bytes]:
        there = dict[str, DiscoveredDevice]()
        with suppress(TimeoutError):
            async with asyncio.timeout(LOOK_SECONDS), self._scanner(()) as scanner:
                async for device, seen in scanner.advertisement_data():
                    for name in seen.service_uuids:
                        if name.startswith(NAME_PREFIX) and len(there) < ASKED_MAX:
                            there[name] = DiscoveredDevice(name, device)
        told = []
        for found in there.values():
            client = self._client(found)
            try:
                async with asyncio.timeout(CONNECT_SECONDS), client:
                    told.append(bytes(await client.read_gatt_char(ABOUT_UUID)))
            except Exception:  # it may be gone, or never was one of ours
                log.debug("nothing heard by bluetooth name=%s", found.name, exc_info=True)
        return told

    def _client(
        self, found: DiscoveredDevice, on_end: Callable[[BleakClient], None] | None = None
    ) -> BleakClient:
        return BleakClient(
            found.device, on_end, [found.name], backend=self._backend.client,
            winrt={"use_cached_services": False},  # a device has others at its next table
        )  # fmt: skip

    async def connect(self, found: DiscoveredDevice) -> ChunkStream:
        """Connect with somebody who was found; raises `LinkRefused`."""
        async with self._turn:
            return ChunkStream(await self._thread.call(self._reach(found)))

    async def _reach(self, found: DiscoveredDevice) -> BleConnection:
        try:
            return await self._connect(found)
        except Exception as error:  # bleak hands on whatever each system raises
            raise LinkRefused(LinkFault.CUT, f"bluetooth: {error!r}") from error

    async def _connect(self, found: DiscoveredDevice) -> BleConnection:
        line: BleConnection | None = None

        def on_end(_: BleakClient) -> None:
            if line is not None:
                line.end()

        client = self._client(found, on_end)
        async with AsyncExitStack() as undo, asyncio.timeout(CONNECT_SECONDS):
            undo.push_async_callback(
                drop_connection, self._lines, found.device.address, client.disconnect
            )
            await client.connect()
            place = await client.read_gatt_char(PLACE_UUID)
            if not place:
                raise ConnectionRefusedError("it has no place left")
            link = client.services.get_characteristic(LINK_UUIDS[place[0]])
            if link is None:
                raise ConnectionRefusedError("it has no such place")
            line = BleConnection(
                self._thread,
                self._lines,
                found.device.address,
                link.max_write_without_response_size,
                partial(client.write_gatt_char, link, response=False),
                client.disconnect,
            )
            undo.callback(line.end)
            await client.start_notify(link, lambda _, chunk: line.hear(chunk))
            undo.pop_all()
        return line

    async def answer(self, name: str, admit: Callable[[ChunkStream], None]) -> None:
        """Be near under a name and admit who calls, until cancelled, where the system allows that."""
        server = self._backend.server
        if server is None:
            log.info("nobody can call this computer by bluetooth: its system does not allow that")
            await trio.sleep_forever()
            return
        arriving, arrived = trio.open_memory_channel[BleConnection](PLACES)

        def hand_on(line: BleConnection) -> None:
            try:
                arriving.send_nowait(line)
            except (trio.WouldBlock, trio.BrokenResourceError):  # nobody answers here any more
                line.end_within(0)

        async def serve() -> None:
            callers = ConnectedCentrals(
                self._thread, self._lines, server, hand_on, lambda: self.about
            )
            while True:
                try:
                    await self._thread.call(server.serve(name, callers))
                except Exception as error:  # the adapter may be off for a while
                    log.warning("nobody can call by bluetooth reason=%r", error, exc_info=True)
                await trio.sleep(SERVE_AGAIN_SECONDS)

        async with trio.open_nursery() as nursery, arrived:
            nursery.start_soon(serve)
            async for line in arrived:
                admit(ChunkStream(line))
