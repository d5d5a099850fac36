"""The GATT service: its UUIDs, its advertisement and its connected centrals (PROTOCOL 14.4)."""

import zlib
from collections.abc import Awaitable, Callable
from functools import partial
from uuid import UUID

from transport.asyncio_thread import AsyncioThread
from transport.ble.asyncio_bridge import BleConnection, ConnectedDevice
from transport.ble.chunking import CHUNK_BYTES_MAX

CONNECTIONS_MAX = 6
"""Maximum simultaneous connections. Most adapters support seven, as central or as peripheral."""
SERVICE_UUID_PREFIX = "b9ac6e05-8d1c-4f0e-"
"""First half of every service UUID. The second half is the name that the node chooses."""
NAME_BYTES = 8
NAME_UUID = "b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e0300"
"""The UUID under which a Bluetooth advertisement carries the node's name as service data.

See `ConnectedCentrals.service_data` for the format.

The advertisement does not list the service UUID, because after one connection to a device, BlueZ
reports the UUIDs that it has cached instead of the advertised ones.
"""
TABLE_INFO_UUID = "b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e0000"
"""Characteristic with the node's public table information, read by scanning devices."""
SLOT_UUID = "b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e0100"
"""Characteristic that assigns a central its slot, an index into `LINK_UUIDS`.

The value is the slot (1 byte) and the chunk size (2 bytes, big-endian), or empty for a refusal.
"""
LINK_UUIDS = tuple(
    f"b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e02{slot:02x}" for slot in range(CONNECTIONS_MAX)
)
ATT_HEADER_BYTES = 3
"""ATT header size: a write or notification carries this many bytes less than the MTU."""


class ConnectedCentrals:
    """The state of one GATT service, which gives each central a slot with its own characteristic.

    All methods run in the asyncio thread.

    Attributes:
        table_info: The value of the `TABLE_INFO_UUID` characteristic.
        listeners: The last of these is called in the trio thread with each new connection. Without
            one, the service is not advertised and assigns no slots.
    """

    def __init__(
        self,
        thread: AsyncioThread,
        service_uuid: str,
        devices: dict[str, ConnectedDevice],
        notify: Callable[[int, bytes], Awaitable[None]],
    ) -> None:
        """Create a Bluetooth GATT service that has no connections yet.

        Each device that connects will use one numbered slot.

        Args:
            thread: The asyncio thread.
            service_uuid: `SERVICE_UUID_PREFIX` and the node's name.
            devices: All devices that the adapter uses, as central and as peripheral, by address.
            notify: Sends a chunk to the device in a slot, as a GATT notification.
        """
        self.service_uuid, self.table_info = service_uuid, b""
        self.listeners: list[Callable[[BleConnection], None]] = []
        self._thread, self._devices, self._notify = thread, devices, notify
        self._slots: dict[int, BleConnection] = {}

    @property
    def service_data(self) -> bytes:
        """The data in this service's Bluetooth advertisement.

        It starts with the node's 8-byte name. If `table_info` is not empty, the low 2 bytes of the
        CRC-32 of `table_info` follow.
        """
        checksum = zlib.crc32(self.table_info).to_bytes(4)[2:] if self.table_info else b""
        return UUID(self.service_uuid).bytes[-NAME_BYTES:] + checksum

    def assign_slot(
        self, address: str, mtu: int, disconnect: Callable[[], Awaitable[object]]
    ) -> bytes:
        """Assign a free slot to a central (a connecting device), and create its connection.

        Return the value of the `SLOT_UUID` characteristic for that central, which is empty for a
        refusal. A device that already has a slot is refused, because it could otherwise restart its
        handshake timeout forever.

        Args:
            address: The central's MAC address.
            mtu: The ATT MTU of the physical connection.
            disconnect: Platform function that disconnects the central.
        """
        slots = self._slots = {slot: old for slot, old in self._slots.items() if not old.is_closed}
        device = self._devices.get(address)
        is_refused = device.is_disconnecting if device else len(self._devices) >= CONNECTIONS_MAX
        has_slot = any(connection.remote == address for connection in slots.values())
        free = [slot for slot in range(CONNECTIONS_MAX) if slot not in slots]
        if is_refused or has_slot or not free or not self.listeners:
            return b""
        device = device or ConnectedDevice(self._devices, address)
        device.disconnects["server"] = disconnect
        chunk_bytes = min(mtu - ATT_HEADER_BYTES, CHUNK_BYTES_MAX)
        notify = partial(self._notify, free[0])
        slots[free[0]] = BleConnection(self._thread, device, chunk_bytes, notify)
        device.on_dialed()
        self._thread.token.run_sync_soon(self.listeners[-1], slots[free[0]])
        return bytes(free[:1]) + chunk_bytes.to_bytes(2)

    def receive(self, address: str, slot: int, chunk: bytes) -> None:
        """Deliver a chunk to the connection in `slot`, if that belongs to the device `address`."""
        connection = self._slots.get(slot)
        if connection is not None and connection.remote == address:
            connection.receive(chunk)

    def on_unsubscribed(self, slot: int) -> None:
        """Close the connection in `slot`, whose characteristic has lost its last subscriber.

        A connection that has received nothing yet stays open. The reason is that a connecting
        device (the central) subscribes before its first write, so until then the subscriber that
        left may have been another device.
        """
        if (connection := self._slots.get(slot)) is not None and connection.has_received:
            connection.close()
