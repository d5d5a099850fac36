"""The GATT service: its UUIDs and the table of connected centrals (PROTOCOL 14.4)."""

from collections.abc import Callable
from functools import partial
from typing import Protocol

from transport.asyncio_thread import AsyncioThread
from transport.ble.asyncio_bridge import BleConnection
from transport.ble.chunking import CHUNK_BYTES_MAX

CONNECTIONS_MAX = 6
"""Maximum number of simultaneous connections. Most adapters support seven in either role."""
TABLE_INFO_UUID = "b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e0000"
"""Characteristic with the node's public table information, read by scanning devices."""
SLOT_UUID = "b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e0100"
"""Characteristic that assigns a central its slot, an index into `LINK_UUIDS`.

The value is one byte, or empty if all slots are taken.
"""
LINK_UUIDS = tuple(
    f"b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e02{slot:02x}" for slot in range(CONNECTIONS_MAX)
)
ATT_HEADER_BYTES = 3
"""ATT header size: a write or notification carries this many bytes less than the MTU."""
REGISTER_INTERVAL_SECONDS = 30


class GattServer(Protocol):
    """Platform-specific GATT server that lets Bluetooth centrals connect to this computer."""

    async def serve(self, service_uuid: str, centrals: "ConnectedCentrals") -> None:
        """Advertise the service and pass GATT requests to `centrals` until cancelled."""
        ...

    async def notify(self, slot: int, chunk: bytes) -> None:
        """Send `chunk` as a notification on the link characteristic of `slot`."""
        ...

    async def drop_connection(self, device: str) -> None:
        """Disconnect the Bluetooth device `device`."""
        ...


class ConnectedCentrals:
    """Assigns each connected Bluetooth central a slot with its own link characteristic.

    All methods run in the asyncio thread.
    """

    def __init__(
        self,
        thread: AsyncioThread,
        connections: set[BleConnection],
        server: GattServer,
        on_accept: Callable[[BleConnection], None],
        table_info: Callable[[], bytes],
    ) -> None:
        """Create an empty table of slots, each of which can hold one connected Bluetooth device.

        Args:
            thread: The asyncio thread.
            connections: All connections of the adapter, as central and as peripheral.
            server: The GATT server that sends notifications and disconnects devices.
            on_accept: Called in the trio thread with each new connection.
            table_info: Returns the value of the `TABLE_INFO_UUID` characteristic.
        """
        self.table_info = table_info
        """Returns the value of the `TABLE_INFO_UUID` characteristic."""
        self._thread, self._connections = thread, connections
        self._server, self._on_accept = server, on_accept
        self._slots: dict[int, BleConnection] = {}

    def assign_slot(self, device: str, mtu: int) -> bytes:
        """Assign a slot to `device` and create its connection, whose ATT MTU is `mtu`.

        Returns:
            The value of the `SLOT_UUID` characteristic: one byte, or empty if no slot is free.
        """
        for slot, connection in list(self._slots.items()):
            # The connection is closed, or the device has reconnected.
            if connection.is_closed or connection.remote == device:
                self.release_slot(slot)
        free = [slot for slot in range(CONNECTIONS_MAX) if slot not in self._slots]
        if not free or len(self._connections) >= CONNECTIONS_MAX:
            return b""
        connection = self._slots[free[0]] = BleConnection(
            self._thread,
            self._connections,
            device,
            min(mtu - ATT_HEADER_BYTES, CHUNK_BYTES_MAX),
            partial(self._server.notify, free[0]),
            partial(self._server.drop_connection, device),
        )
        self._thread.token.run_sync_soon(self._on_accept, connection)
        return bytes(free[:1])

    def receive(self, device: str, slot: int, chunk: bytes) -> None:
        """Deliver a chunk that `device` wrote to `slot`.

        Drop it if the slot is not that device's.
        """
        connection = self._slots.get(slot)
        if connection is not None and connection.remote == device:
            connection.receive(chunk)

    def release_slot(self, slot: int) -> None:
        """Free `slot` and close its connection, for example when the central unsubscribes."""
        if (connection := self._slots.pop(slot, None)) is not None:
            connection.close()
