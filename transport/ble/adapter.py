"""Bluetooth LE adapter in the central and peripheral roles (PROTOCOL 14.4).

The central role (scanning and dialing) works on every platform through `bleak`. The peripheral role
needs a local GATT server, which is available only on Linux (`bluez.py`). Each central gets its own
characteristic there, because a notification reaches all subscribers of a characteristic.
"""

import asyncio
import logging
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

from transport.asyncio_thread import AsyncioThread
from transport.base import LinkFault, LinkRefused
from transport.ble.asyncio_bridge import BleConnection, ChunkStream, drop_connection
from transport.ble.gatt import (
    CONNECTIONS_MAX,
    LINK_UUIDS,
    REGISTER_INTERVAL_SECONDS,
    SLOT_UUID,
    TABLE_INFO_UUID,
    ConnectedCentrals,
    GattServer,
)
from transport.features import HAS_BLUEZ

log = logging.getLogger(__name__)
SERVICE_UUID_PREFIX = "b9ac6e05-8d1c-4f0e-"
"""First half of every service UUID that a node advertises. The node chooses the second half."""
TABLE_INFO_BYTES_MAX = 512
"""Maximum size of a characteristic value."""
SCAN_SECONDS = 5
CONNECT_TIMEOUT_SECONDS = 10
QUERIED_DEVICES_MAX = 16
"""Maximum number of devices queried in one scan, because an attacker can fake many."""


_UNAVAILABLE_MESSAGES = {
    Reason.NO_BLUETOOTH: "no adapter was found; plug in a Bluetooth adapter",
    Reason.NO_BLE_CENTRAL_ROLE: "the adapter is too old; plug in a Bluetooth Low Energy adapter",
    Reason.POWERED_OFF: "the adapter is off; turn on Bluetooth in the system settings",
}
_PERMISSION_MESSAGE = (
    "permission denied; allow this program to use Bluetooth in the system settings"
)


class NoBluetoothError(Exception):
    """Bluetooth is unavailable on this computer. The message explains how to fix that."""


@dataclass(frozen=True, slots=True)
class DiscoveredDevice:
    """Device found by a scan: its advertised service UUID and its `bleak` handle."""

    service_uuid: str
    device: BLEDevice


@dataclass(frozen=True, slots=True)
class Backend:
    """Platform-specific parts of the Bluetooth stack, which tests can replace.

    None selects the `bleak` default for `scanner` and `client`. If `server` is None, the peripheral
    role is unavailable.
    """

    scanner: type[BaseBleakScanner] | None
    client: type[BaseBleakClient] | None
    server: GattServer | None


def system_backend() -> Backend:
    """Return the backend for this computer's Bluetooth stack."""
    if not HAS_BLUEZ:
        return Backend(None, None, None)
    from transport.ble.bluez import BluezServer

    return Backend(None, None, BluezServer())


class Bluetooth:
    """Bluetooth LE adapter with a trio interface for scanning, dialing and advertising."""

    def __init__(self, thread: AsyncioThread, backend: Backend | None = None) -> None:
        """Use `backend`, or this computer's Bluetooth stack if it is None."""
        self._thread = thread
        self._backend = backend or system_backend()
        self._connections = set[BleConnection]()
        self.table_info = b""
        """Public table information for scanning devices, at most `TABLE_INFO_BYTES_MAX` bytes."""
        self._adapter_lock = trio.Lock()  # An adapter performs one operation at a time.

    async def check(self) -> None:
        """Check that Bluetooth is usable by starting a scan.

        Raises:
            NoBluetoothError: The adapter is missing, too old, turned off or not accessible.
        """
        await self._thread.call(self._check())

    async def _check(self) -> None:
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS), self._scanner([SLOT_UUID]):
                pass
        except BleakBluetoothNotAvailableError as error:
            raise NoBluetoothError(
                _UNAVAILABLE_MESSAGES.get(error.reason, _PERMISSION_MESSAGE)
            ) from error
        except Exception as error:  # bleak passes on platform-specific exceptions.
            hint = "; on Linux install and start bluez" if HAS_BLUEZ else ""
            raise NoBluetoothError(
                f"the Bluetooth service does not respond ({error}){hint}"
            ) from error

    def _scanner(self, service_uuids: Collection[str]) -> BleakScanner:
        return BleakScanner(service_uuids=[*service_uuids], backend=self._backend.scanner)

    async def find_device(self, service_uuids: Collection[str]) -> DiscoveredDevice | None:
        """Scan for up to 5 s and return the first device that advertises one of `service_uuids`.

        Returns None if no such device is found or the scan fails.
        """
        async with self._adapter_lock:
            return await self._thread.call(self._find_device(service_uuids))

    async def _find_device(self, service_uuids: Collection[str]) -> DiscoveredDevice | None:
        try:
            async with asyncio.timeout(SCAN_SECONDS), self._scanner(service_uuids) as scanner:
                async for device, advertisement in scanner.advertisement_data():
                    for service_uuid in advertisement.service_uuids:
                        if service_uuid in service_uuids:
                            return DiscoveredDevice(service_uuid, device)
        except TimeoutError:
            pass
        except Exception as error:  # bleak passes on platform-specific exceptions.
            log.warning("bluetooth scan failed reason=%r", error, exc_info=True)
        return None

    async def scan_tables(self) -> list[bytes]:
        """Scan for BitCraps nodes in range and return the table information of each.

        The scan takes 5 s. Reading from each device then takes up to 10 s.
        """
        async with self._adapter_lock:
            return await self._thread.call(self._scan_tables())

    async def _scan_tables(self) -> list[bytes]:
        devices = dict[str, DiscoveredDevice]()
        with suppress(TimeoutError):
            async with asyncio.timeout(SCAN_SECONDS), self._scanner(()) as scanner:
                async for device, advertisement in scanner.advertisement_data():
                    for service_uuid in advertisement.service_uuids:
                        if (
                            service_uuid.startswith(SERVICE_UUID_PREFIX)
                            and len(devices) < QUERIED_DEVICES_MAX
                        ):
                            devices[service_uuid] = DiscoveredDevice(service_uuid, device)
        table_infos = []
        for discovered in devices.values():
            client = self._client(discovered)
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS), client:
                    table_infos.append(bytes(await client.read_gatt_char(TABLE_INFO_UUID)))
            except Exception:  # The device is out of range, or is not a BitCraps node.
                log.debug(
                    "cannot read table information over bluetooth service=%s",
                    discovered.service_uuid,
                    exc_info=True,
                )
        return table_infos

    def _client(
        self,
        discovered: DiscoveredDevice,
        on_disconnect: Callable[[BleakClient], None] | None = None,
    ) -> BleakClient:
        return BleakClient(
            discovered.device,
            on_disconnect,
            [discovered.service_uuid],
            backend=self._backend.client,
            winrt={"use_cached_services": False},  # A device's services change with each table.
        )

    async def connect(self, discovered: DiscoveredDevice) -> ChunkStream:
        """Connect to a device that was found by a scan, and return a byte stream to it.

        Raises:
            LinkRefused: The connection failed or timed out, or the device has no free slot.
        """
        async with self._adapter_lock:
            return ChunkStream(await self._thread.call(self._connect_or_refuse(discovered)))

    async def _connect_or_refuse(self, discovered: DiscoveredDevice) -> BleConnection:
        try:
            return await self._connect(discovered)
        except Exception as error:  # bleak passes on platform-specific exceptions.
            raise LinkRefused(LinkFault.BROKEN, f"bluetooth: {error!r}") from error

    async def _connect(self, discovered: DiscoveredDevice) -> BleConnection:
        connection: BleConnection | None = None

        def on_disconnect(_: BleakClient) -> None:
            if connection is not None:
                connection.close()

        client = self._client(discovered, on_disconnect)
        async with AsyncExitStack() as cleanup, asyncio.timeout(CONNECT_TIMEOUT_SECONDS):
            cleanup.push_async_callback(
                drop_connection, self._connections, discovered.device.address, client.disconnect
            )
            await client.connect()
            slot = await client.read_gatt_char(SLOT_UUID)
            if not slot:
                raise ConnectionRefusedError("peripheral has no free connection slot")
            characteristic = client.services.get_characteristic(LINK_UUIDS[slot[0]])
            if characteristic is None:
                raise ConnectionRefusedError(
                    "peripheral has no characteristic for the assigned slot"
                )
            connection = BleConnection(
                self._thread,
                self._connections,
                discovered.device.address,
                characteristic.max_write_without_response_size,
                partial(client.write_gatt_char, characteristic, response=False),
                client.disconnect,
            )
            cleanup.callback(connection.close)
            await client.start_notify(characteristic, lambda _, chunk: connection.receive(chunk))
            cleanup.pop_all()
        return connection

    async def advertise(self, service_uuid: str, on_accept: Callable[[ChunkStream], None]) -> None:
        """Advertise `service_uuid` and pass incoming streams to `on_accept` until cancelled.

        If the platform does not support the peripheral role, this logs a message and waits forever.
        """
        server = self._backend.server
        if server is None:
            log.info("cannot accept bluetooth connections: this platform has no peripheral role")
            await trio.sleep_forever()
            return
        accept_sender, accept_receiver = trio.open_memory_channel[BleConnection](CONNECTIONS_MAX)

        def enqueue(connection: BleConnection) -> None:
            try:
                accept_sender.send_nowait(connection)
            # The accept queue is full or closed.
            except (trio.WouldBlock, trio.BrokenResourceError):
                connection.close_after(0)

        async def serve() -> None:
            centrals = ConnectedCentrals(
                self._thread, self._connections, server, enqueue, lambda: self.table_info
            )
            while True:
                try:
                    await self._thread.call(server.serve(service_uuid, centrals))
                except Exception as error:  # The adapter may be off temporarily, so retry.
                    log.warning("bluetooth advertising failed reason=%r", error, exc_info=True)
                await trio.sleep(REGISTER_INTERVAL_SECONDS)

        async with trio.open_nursery() as nursery, accept_receiver:
            nursery.start_soon(serve)
            async for connection in accept_receiver:
                on_accept(ChunkStream(connection))
