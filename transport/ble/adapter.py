"""Bluetooth LE adapter in the central and peripheral roles (PROTOCOL 14.4).

The central role (scanning and dialing) works on every platform through `bleak`. The peripheral role
needs a local GATT server, which is available only on Linux (`bluez.py`). Each central gets its own
characteristic there, because a notification reaches all subscribers of a characteristic.
"""

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, TypeAlias

import trio
from bleak import BleakClient, BleakScanner
from bleak.backends.device import BLEDevice
from bleak.backends.service import BleakGATTService
from bleak.exc import (
    BleakBluetoothNotAvailableError,
    BleakBluetoothNotAvailableReason as Reason,
    BleakError,
)

from transport.asyncio_thread import AsyncioThread
from transport.base import LinkFault, LinkRefused
from transport.ble.asyncio_bridge import (
    DISCONNECT_TIMEOUT_SECONDS,
    BleConnection,
    ChunkStream,
    ConnectedDevice,
)
from transport.ble.gatt import (
    CONNECTIONS_MAX,
    LINK_UUIDS,
    NAME_BYTES,
    NAME_UUID,
    SERVICE_UUID_PREFIX,
    SLOT_UUID,
    TABLE_INFO_UUID,
)
from transport.features import HAS_BLUEZ, HAS_CORE_BLUETOOTH

log = logging.getLogger(__name__)
TABLE_INFO_BYTES_MAX = 512
"""Maximum size of the table description offered to scanning devices: one GATT characteristic."""
SCAN_SECONDS = 5
START_SECONDS = 30
"""Timeout for starting a Bluetooth scan.

Linux first completes any connection attempt in progress, which can take 20 s.
"""
CONNECT_TIMEOUT_SECONDS = 20
"""Limit for connecting to a device, discovering its services and reading from it."""
ATTEMPT_SECONDS = DISCONNECT_TIMEOUT_SECONDS - 1
"""The timeout of `bleak` on macOS, where a dial consists of several attempts.

`bleak` withdraws an attempt there only at this timeout. If its task is cancelled instead, the
system connects whenever the device next comes into range.
"""
QUERY_SECONDS = 15
"""Time after which a scan for tables stops reading table information from further devices. Each
read can take until its timeout, so unresponsive devices could otherwise prolong the scan.
"""
TABLE_DEVICES_MAX = 64
"""Maximum number of devices that a scan for tables remembers, because an attacker can fake many."""
DISCONNECTS_PER_DEVICE_MAX = 4
"""Maximum number of `bleak` clients that wait to be disconnected from one device.

Each dial or read creates a client. Disconnecting a client would end every link to the device, so
even a finished client holds its socket until the device's last link has ended.
"""
NO_SIGNAL_DBM = -127
"""The signal strength that `bleak` reports for a device that is in the system's cache, but from
which no advertisement has been received in this scan.
"""

Cause: TypeAlias = Literal["missing", "too_old", "off", "denied", "no_service"]
_CAUSES: dict[Reason, Cause] = {
    Reason.NO_BLUETOOTH: "missing",
    Reason.NO_BLE_CENTRAL_ROLE: "too_old",
    Reason.POWERED_OFF: "off",
}


class NoBluetoothError(Exception):
    """Bluetooth is unavailable on this computer. `cause` says why."""

    def __init__(self, error: Exception) -> None:
        """Classify an exception from `bleak`, and keep its message."""
        super().__init__(str(error))
        self.cause: Cause = "no_service"
        if isinstance(error, BleakBluetoothNotAvailableError):
            self.cause = _CAUSES.get(error.reason, "denied")


# Not a Struct, because equality must ignore `device`.
@dataclass(frozen=True, slots=True)
class DiscoveredDevice:
    """Bluetooth device found by a scan. Equality compares the address and the advertisement.

    Attributes:
        service_uuid: The UUID of the advertised service.
        device: The `bleak` handle.
        address: The device's address.
        checksum: A checksum of the table description that the device offers, or empty if none.
    """

    service_uuid: str
    device: BLEDevice = field(compare=False)
    address: str = ""
    checksum: bytes = b""


class Bluetooth:
    """Bluetooth LE adapter with a trio interface for scanning, dialing and advertising.

    A process needs one object for all its uses of the adapter. Another would not know which devices
    carry links, and might disconnect them.
    """

    def __init__(
        self,
        thread: AsyncioThread,
        on_scanned: Callable[[NoBluetoothError | None], None] = lambda _problem: None,
    ) -> None:
        """Use this computer's Bluetooth stack, in the event loop of `thread`."""
        self.can_listen = HAS_BLUEZ
        self._on_scanned = on_scanned
        """Called in the trio thread after each scan, with the reason why it failed or with None."""
        self._thread = thread
        self._devices: dict[str, ConnectedDevice] = {}
        self._table_infos: dict[DiscoveredDevice, bytes | None] = {}  # None after a failed read
        self._adapter_lock = asyncio.Lock()  # An adapter performs one scan or dial at a time.
        self._server = None
        if HAS_BLUEZ:
            from transport.ble.bluez import BluezServer

            self._server = BluezServer(thread, self._devices)

    async def check(self) -> None:
        """Check that Bluetooth is usable by starting a scan.

        Raises:
            NoBluetoothError: The adapter is missing, too old, turned off or not accessible.
        """
        await self._thread.call(self._check())

    async def _check(self) -> None:
        try:
            async with self._scanner():
                pass
        except Exception as error:  # bleak passes on platform-specific exceptions.
            raise NoBluetoothError(error) from error

    @asynccontextmanager
    async def _scanner(self) -> AsyncIterator[BleakScanner]:
        """Scan until the context exits.

        Starting the scan is shielded from cancellation, because BlueZ would otherwise go on
        scanning and refuse all later scans.
        """
        async with self._adapter_lock:
            scanner = BleakScanner()
            starting = asyncio.create_task(asyncio.wait_for(scanner.start(), START_SECONDS))
            try:
                await asyncio.shield(starting)
                yield scanner
            finally:
                await starting  # If it has failed, there is nothing to stop.
                await scanner.stop()

    async def _scan(
        self, is_wanted: Callable[[DiscoveredDevice], bool], count: int
    ) -> list[DiscoveredDevice]:
        """Scan until `count` wanted devices are found, for at most 5 s. Log a failure."""
        found, problem = dict[DiscoveredDevice, None](), None
        try:
            async with self._scanner() as scanner, asyncio.timeout(SCAN_SECONDS):
                async for device, advertisement in scanner.advertisement_data():
                    data = advertisement.service_data.get(NAME_UUID, b"")
                    name, checksum = data[:NAME_BYTES].hex(), data[NAME_BYTES:]
                    service_uuid = f"{SERVICE_UUID_PREFIX}{name[:4]}-{name[4:]}"
                    discovered = DiscoveredDevice(service_uuid, device, device.address, checksum)
                    if advertisement.rssi != NO_SIGNAL_DBM and is_wanted(discovered):
                        found[discovered] = None
                        if len(found) == count:
                            break
        except TimeoutError:
            pass
        except Exception as error:  # noqa: BLE001  (bleak passes on platform-specific exceptions)
            log.warning("bluetooth scan failed reason=%r", error)
            if isinstance(error, BleakBluetoothNotAvailableError):
                problem = NoBluetoothError(error)
        self._thread.token.run_sync_soon(self._on_scanned, problem)
        return list(found)

    async def find_device(self, service_uuids: Collection[str]) -> DiscoveredDevice | None:
        """Scan for up to 5 s and return the first device that advertises one of `service_uuids`.

        Returns None if no such device is found or the scan fails.
        """
        found = await self._thread.call(self._scan(lambda d: d.service_uuid in service_uuids, 1))
        return found[0] if found else None

    async def scan_tables(self) -> list[bytes]:
        """Scan for 5 s and return the table information that the nodes in range publish.

        The information is cached, and is read only from devices whose advertisement is new or whose
        last read failed. These reads can make the call up to 40 s longer. A read never runs at the
        same time as a dial, and does not disturb open links.
        """
        known = self._table_infos
        found = await self._thread.call(self._scan(lambda d: bool(d.checksum), TABLE_DEVICES_MAX))
        deadline = trio.current_time() + QUERY_SECONDS
        # New devices come first, then those whose last failure is the oldest.
        failed = [device for device, info in known.items() if info is None and device in found]
        for discovered in [device for device in found if device not in known] + failed:
            info = await self._thread.call(self._read_table_info(discovered))
            known.pop(discovered, None)
            known[discovered] = info
            if len(known) > TABLE_DEVICES_MAX:
                del known[next(iter(known))]
            if trio.current_time() >= deadline:
                break
        return [info for info in map(known.get, found) if info]

    async def _read_table_info(self, discovered: DiscoveredDevice) -> bytes | None:
        try:
            async with self._client(discovered) as (client, device):
                _, info = await _read(client, TABLE_INFO_UUID)
        except Exception:  # The device is out of range, or is not a BitCraps node.
            log.debug("bluetooth read failed remote=%s", discovered.address, exc_info=True)
            return None
        if device.is_disconnecting:  # That would end a dial which follows at once.
            await asyncio.wait([device.task])
        return info or None

    @asynccontextmanager
    async def _client(
        self, discovered: DiscoveredDevice
    ) -> AsyncIterator[tuple[BleakClient, ConnectedDevice]]:
        """Connect to a device, and use it until the context exits, which must be within 20 s."""
        address = discovered.address
        async with self._adapter_lock, asyncio.timeout(CONNECT_TIMEOUT_SECONDS):
            while (old := self._devices.get(address)) and old.is_disconnecting:
                await asyncio.wait([old.task])
            device = old or ConnectedDevice(self._devices, address)
            if len(device.disconnects) >= DISCONNECTS_PER_DEVICE_MAX:
                raise ConnectionRefusedError("the device is already connected")
            client = BleakClient(
                discovered.device, lambda _: device.close_connections(), [discovered.service_uuid],
                timeout=ATTEMPT_SECONDS if HAS_CORE_BLUETOOTH else math.inf,
                winrt={"use_cached_services": False},
            )  # fmt: skip
            # If the peer connects first, BlueZ never completes this call. Cancelling it disconnects
            # the device, so that has to wait until the peer's link has ended.
            connecting, settled = asyncio.create_task(_dial(client, device)), asyncio.Event()

            async def disconnect() -> None:
                if HAS_CORE_BLUETOOTH and not client.is_connected:
                    await asyncio.wait([connecting], timeout=ATTEMPT_SECONDS + 0.5)
                connecting.cancel()
                await asyncio.gather(connecting, return_exceptions=True)
                await client.disconnect()

            connecting.add_done_callback(lambda _: settled.set())
            device.on_dialed, device.disconnects[client] = settled.set, disconnect
            device.users.add(client)
            try:
                await settled.wait()
                if not connecting.done():
                    raise ConnectionRefusedError("the peer connected first")
                connecting.result()
                yield client, device
            finally:
                device.release(client)

    async def connect(self, discovered: DiscoveredDevice) -> ChunkStream:
        """Connect to a device that was found by a scan, and return a byte stream to it.

        Raises:
            LinkRefused: The connection failed or took 20 s, the device has no free slot, or it has
                dialed this node in the meantime.
        """
        try:
            return ChunkStream(await self._thread.call(self._connect(discovered)))
        except Exception as error:  # bleak passes on platform-specific exceptions.
            raise LinkRefused(LinkFault.BROKEN, f"bluetooth: {error!r}") from error

    async def _connect(self, discovered: DiscoveredDevice) -> BleConnection:
        async with self._client(discovered) as (client, device):
            service, slot = await _read(client, SLOT_UUID)
            if not slot or (link := service.get_characteristic(LINK_UUIDS[slot[0]])) is None:
                raise ConnectionRefusedError("the peripheral has no free connection slot")
            # bleak reports 20 bytes if BlueZ has cached the characteristic without its MTU.
            chunk_bytes = max(link.max_write_without_response_size, int.from_bytes(slot[1:3]))
            write = partial(client.write_gatt_char, link, response=False)
            connection = BleConnection(self._thread, device, chunk_bytes, write)
            try:
                await client.start_notify(link, lambda _, chunk: connection.receive(chunk))
            except BaseException:
                connection.close()
                raise
        return connection

    def set_table_info(self, service_uuid: str, table_info: bytes) -> None:
        """Set the table description that scanning devices can read from the service `service_uuid`.

        It may have up to `TABLE_INFO_BYTES_MAX` bytes, and is offered until `advertise` ends.
        """
        if (server := self._server) is not None:
            self._thread.loop.call_soon_threadsafe(server.set_table_info, service_uuid, table_info)

    async def advertise(self, service_uuid: str, on_accept: Callable[[ChunkStream], None]) -> None:
        """Advertise `service_uuid` and pass incoming streams to `on_accept` until cancelled.

        Several services can be advertised at once. Advertising resumes by itself after the adapter
        was off. If the platform has no peripheral role, this logs a message and waits forever.
        """
        if (server := self._server) is None:
            log.info("cannot accept bluetooth connections: this platform has no peripheral role")
            await trio.sleep_forever()
            return
        accept_sender, accept_receiver = trio.open_memory_channel[BleConnection](CONNECTIONS_MAX)

        def enqueue(connection: BleConnection) -> None:
            try:
                accept_sender.send_nowait(connection)
            # The accept queue is full or closed.
            except trio.WouldBlock, trio.ClosedResourceError:
                connection.close_after(0)

        self._thread.loop.call_soon_threadsafe(server.add_listener, service_uuid, enqueue)
        try:
            async for connection in accept_receiver:
                on_accept(ChunkStream(connection))
        finally:
            accept_sender.close()
            with trio.move_on_after(DISCONNECT_TIMEOUT_SECONDS, shield=True):
                async for connection in accept_receiver:
                    connection.close_after(0)
                await self._thread.call(server.remove_listener(service_uuid, enqueue))


async def _dial(client: BleakClient, device: ConnectedDevice) -> None:
    """Connect. On macOS, repeat an attempt that has timed out, while `client` uses `device`."""
    while client in device.users:
        try:
            return await client.connect()
        except TimeoutError:
            if not HAS_CORE_BLUETOOTH:
                raise
    return None


async def _read(client: BleakClient, uuid: str) -> tuple[BleakGATTService, bytes]:
    """Read a characteristic, and return its service and its value.

    Every service with this characteristic is tried, because `bleak` still lists stale services
    after BlueZ was killed, and reading from those fails.
    """
    for service in client.services:
        if (characteristic := service.get_characteristic(uuid)) is not None:
            with suppress(BleakError):
                return service, bytes(await client.read_gatt_char(characteristic))
    raise ConnectionRefusedError("the device does not have the advertised service")
