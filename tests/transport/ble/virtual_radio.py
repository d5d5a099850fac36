"""A virtual Bluetooth radio: bleak backends built on Bumble's software controllers.

Tests can put pairs of devices out of range, and can limit the bandwidth.
"""
# mypy: disable-error-code="explicit-override, no-untyped-call"
# (`typing.override` needs Python 3.12, and Bumble is only partly annotated.)

import asyncio
import math
import os
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from importlib import import_module
from typing import Any

import trio
from bleak.args import SizedBuffer
from bleak.backends.characteristic import BleakGATTCharacteristic
from bleak.backends.client import BaseBleakClient, NotifyCallback
from bleak.backends.descriptor import BleakGATTDescriptor
from bleak.backends.device import BLEDevice
from bleak.backends.scanner import AdvertisementData, BaseBleakScanner
from bleak.backends.service import BleakGATTService, BleakGATTServiceCollection
from bleak.exc import BleakError
from bumble.controller import Controller
from bumble.core import UUID, AdvertisingData, PhysicalTransport
from bumble.device import Advertisement, Connection, Device, Peer
from bumble.gatt import Characteristic, CharacteristicValue, Service
from bumble.hci import Address, HCI_ErrorCode, HCI_Object
from bumble.host import Host
from bumble.link import LocalLink
from bumble.ll import AdvertisingPdu, ConnectInd
from bumble.transport.common import AsyncPipeSink

from transport.asyncio_thread import AsyncioThread, asyncio_thread
from transport.ble.adapter import Backend, Bluetooth
from transport.ble.gatt import LINK_UUIDS, SLOT_UUID, TABLE_INFO_UUID, ConnectedCentrals

ADVERTISING_MS = 100
BYTES_PER_SECOND = float(os.environ.get("AIR_BYTES_PER_SECOND", "inf"))
"""Total send bandwidth of one adapter. Set `AIR_BYTES_PER_SECOND` to approximate a real radio."""
INTERVAL_SECONDS = 0.04
"""With limited bandwidth, each packet is also delayed by this connection interval."""
MTU_BYTES = 517
DRAIN_ITERATIONS = 10
"""More asyncio loop iterations than a packet needs to reach its handler on another controller."""


# Bumble formats a colored log message for every packet, which takes half of its run time.
for name in ("controller", "device", "gatt_client", "gatt_server", "host", "l2cap"):
    vars(import_module(f"bumble.{name}"))["color"] = lambda text, *_: text
setattr(HCI_Object, "format_fields", staticmethod(lambda *_, **__: ""))  # noqa: B010


def uuids_of(advertisement: Advertisement) -> list[str]:
    """Return the service UUIDs in an advertisement, in bleak's string format."""
    uuids = advertisement.data.get(AdvertisingData.COMPLETE_LIST_OF_128_BIT_SERVICE_CLASS_UUIDS)
    return [uuid_text(uuid) for uuid in uuids] if isinstance(uuids, list) else []


def uuid_text(uuid: UUID) -> str:
    return uuid.to_hex_str("-").lower()


class VirtualRadio(LocalLink):
    """The shared medium that carries packets between virtual controllers."""

    def __init__(self, thread: AsyncioThread) -> None:
        super().__init__()
        self.thread = thread
        self.devices: list[Device] = []
        self._busy_until = defaultdict[str, float](float)
        self._is_shut_down = False
        self.out_of_range: set[frozenset[int]] = set()
        """Pairs of device indices that do not receive each other's advertisements."""

    def send_advertising_pdu(self, sender_controller: Controller, packet: AdvertisingPdu) -> None:
        if isinstance(packet, ConnectInd):
            asyncio.get_running_loop().call_soon(self._connect, sender_controller, packet)
            return
        sender = int(sender_controller.name)
        for other in self.controllers:
            if (
                other is not sender_controller
                and {sender, int(other.name)} not in self.out_of_range
            ):
                asyncio.get_running_loop().call_soon(other.on_ll_advertising_pdu, packet)

    def send_acl_data(
        self,
        sender_controller: Controller,
        destination_address: Address,
        transport: PhysicalTransport,
        data: bytes,
    ) -> None:
        """Deliver a data packet, with a delay if the bandwidth is limited."""
        if self._is_shut_down:
            return
        deliver = super().send_acl_data
        if math.isinf(BYTES_PER_SECOND):
            deliver(sender_controller, destination_address, transport, data)
            return
        loop = asyncio.get_running_loop()
        begins_at = max(loop.time() + INTERVAL_SECONDS, self._busy_until[sender_controller.name])
        sent_at = begins_at + len(data) / BYTES_PER_SECOND
        self._busy_until[sender_controller.name] = sent_at
        loop.call_at(sent_at, deliver, sender_controller, destination_address, transport, data)

    def _connect(self, central: Controller, packet: ConnectInd) -> None:
        """Deliver a connection request, or fail it if another central connected first."""
        for peripheral in self.controllers:
            if peripheral.random_address == packet.advertiser_address:
                peripheral.on_ll_advertising_pdu(packet)
                if packet.initiator_address in peripheral.le_connections:
                    return
        connection = central.le_connections[packet.advertiser_address]
        central.on_le_disconnected(
            connection, HCI_ErrorCode.CONNECTION_FAILED_TO_BE_ESTABLISHED_ERROR
        )

    async def disconnect_all(self) -> None:
        """Close all connections, as if every device had moved out of range."""
        for device in self.devices:
            for connection in list(device.connections.values()):
                await connection.disconnect()

    async def shut_down(self) -> None:
        """Drop all further data, and wait for the packets in flight to arrive.

        Bumble creates a task for each packet. A task that has not started when the loop closes
        causes a warning, which fails the test.
        """
        self._is_shut_down = True
        for _ in range(DRAIN_ITERATIONS):
            await asyncio.sleep(0)

    async def device(self, index: int) -> Device:
        """Create and power on a device."""
        address = Address(f"F{index}:00:00:00:00:0{index}")
        controller = Controller(str(index), link=self, public_address=str(address))
        # The default of 27 would split a chunk into 20 packets.
        controller.le_acl_data_packet_length = 1021
        device = Device(address=address, host=Host(controller, AsyncPipeSink(controller)))
        await device.power_on()
        self.devices.append(device)
        return device

    async def backends(self, count: int) -> list[Backend]:
        """Create `count` devices and return a Bluetooth backend for each."""
        devices = [await self.device(index) for index in range(count)]
        return [
            Backend(
                type("Scanner", (VirtualScanner,), {"device": device}),
                type("Client", (VirtualClient,), {"device": device}),
                VirtualServer(device),
            )
            for device in devices
        ]


@asynccontextmanager
async def computers(
    count: int,
) -> AsyncIterator[tuple[VirtualRadio, list[Bluetooth], trio.Nursery]]:
    """Yield a radio, `count` adapters in range of each other, and a nursery. Fails after 90 s."""
    with trio.fail_after(90):
        async with asyncio_thread() as thread, trio.open_nursery() as nursery:
            radio = VirtualRadio(thread)
            backends = await thread.call(radio.backends(count))
            yield radio, [Bluetooth(thread, backend) for backend in backends], nursery
            await thread.call(radio.shut_down())
            nursery.cancel_scope.cancel()


class VirtualScanner(BaseBleakScanner):
    """A bleak scanner on a virtual controller. A subclass sets `device`."""

    device: Device

    def __init__(
        self, detection_callback: Any, service_uuids: list[str] | None, *_: Any, **__: Any
    ) -> None:
        super().__init__(detection_callback, service_uuids)
        self.seen_devices = {}

    async def start(self) -> None:
        self.device.on("advertisement", self._on_advertisement)
        await self.device.start_scanning(legacy=True)

    async def stop(self) -> None:
        self.device.remove_listener("advertisement", self._on_advertisement)
        await self.device.stop_scanning(legacy=True)

    def _on_advertisement(self, advertisement: Advertisement) -> None:
        uuids = uuids_of(advertisement)
        if self.is_allowed_uuid(uuids):
            advertising_data = AdvertisementData(None, {}, {}, uuids, None, advertisement.rssi, ())
            address = str(advertisement.address)
            device = self.create_or_update_device(
                address, address, None, advertisement.address, advertising_data
            )
            self.call_detection_callbacks(device, advertising_data)


class VirtualClient(BaseBleakClient):
    """A bleak client on a virtual controller. A subclass sets `device`."""

    device: Device

    def __init__(self, address_or_ble_device: BLEDevice, **kwargs: Any) -> None:
        super().__init__(
            address_or_ble_device,
            disconnected_callback=kwargs["disconnected_callback"],
            timeout=kwargs["timeout"],
        )
        self._peer_address: Address = address_or_ble_device.details
        self._connection: Connection | None = None

    @property
    def name(self) -> str:
        return self.address

    @property
    def mtu_size(self) -> int:
        return MTU_BYTES

    @property
    def is_connected(self) -> bool:
        return self._connection is not None

    async def connect(self, pair: bool, **_: Any) -> None:
        try:
            await self._connect()
        except asyncio.CancelledError:
            if self.is_connected:
                raise
            # Bumble reports a failed connection by cancelling the waiting task.
            raise BleakError("the connection failed") from None

    async def _connect(self) -> None:
        """Connect and discover services. Reuse an existing connection, as BlueZ does."""
        existing = (
            item
            for item in self.device.connections.values()
            if item.peer_address == self._peer_address
        )
        self._connection = next(existing, None) or await self.device.connect(self._peer_address)
        self._connection.on("disconnection", self._on_disconnection)
        self._peer = Peer(self._connection)
        mtu = await self._peer.request_mtu(MTU_BYTES)
        self.services = BleakGATTServiceCollection()
        for service in await self._peer.discover_services():
            bleak_service = BleakGATTService(service, service.handle, uuid_text(service.uuid))
            self.services.add_service(bleak_service)
            for item in await service.discover_characteristics():
                uuid = uuid_text(item.uuid)
                self.services.add_characteristic(
                    BleakGATTCharacteristic(
                        item, item.handle, uuid, [], lambda: mtu - 3, bleak_service
                    )
                )

    def _on_disconnection(self, _reason: int) -> None:
        self._connection = None
        if self._disconnected_callback is not None:
            self._disconnected_callback()

    async def disconnect(self) -> None:
        if self._connection is not None:
            await self._connection.disconnect()

    async def read_gatt_char(self, characteristic: BleakGATTCharacteristic, **_: Any) -> bytearray:
        return bytearray(await self._peer.read_value(characteristic.obj))

    async def write_gatt_char(
        self, characteristic: BleakGATTCharacteristic, data: SizedBuffer, response: bool
    ) -> None:
        await self._peer.write_value(characteristic.obj, bytes(data), with_response=response)

    async def start_notify(
        self, characteristic: BleakGATTCharacteristic, callback: NotifyCallback, **_: Any
    ) -> None:
        await self._peer.subscribe(characteristic.obj, lambda value: callback(bytearray(value)))

    async def stop_notify(self, characteristic: BleakGATTCharacteristic) -> None:
        raise NotImplementedError

    async def pair(self, *_: Any, **__: Any) -> None:
        raise NotImplementedError

    async def unpair(self) -> None:
        raise NotImplementedError

    async def read_gatt_descriptor(self, descriptor: BleakGATTDescriptor, **_: Any) -> bytearray:
        raise NotImplementedError

    async def write_gatt_descriptor(
        self, descriptor: BleakGATTDescriptor, data: SizedBuffer
    ) -> None:
        raise NotImplementedError


class VirtualServer:
    """The GATT server of a virtual controller; the counterpart of `BluezServer`."""

    def __init__(self, device: Device) -> None:
        self.device = device
        self._links: list[Characteristic[bytes]] = []
        self._connections: dict[str, Connection] = {}

    async def serve(self, service_uuid: str, centrals: ConnectedCentrals) -> None:
        def assign_slot(connection: Connection) -> bytes:
            device = str(connection.peer_address)
            self._connections[device] = connection
            slot = centrals.assign_slot(device, connection.att_mtu)
            connection.on("disconnection", lambda _: release_slot(slot))
            return slot

        def release_slot(slot: bytes) -> None:
            if slot:
                centrals.release_slot(slot[0])

        def on_write(slot: int, connection: Connection, chunk: bytes) -> None:
            centrals.receive(str(connection.peer_address), slot, chunk)

        link_properties = (
            Characteristic.Properties.WRITE_WITHOUT_RESPONSE | Characteristic.Properties.NOTIFY
        )
        self._links = [
            Characteristic(
                uuid,
                link_properties,
                Characteristic.WRITEABLE,
                CharacteristicValue(write=partial(on_write, i)),
            )
            for i, uuid in enumerate(LINK_UUIDS)
        ]
        slot = Characteristic[bytes](
            SLOT_UUID,
            Characteristic.Properties.READ,
            Characteristic.READABLE,
            CharacteristicValue(read=assign_slot),
        )
        table_info = Characteristic[bytes](
            TABLE_INFO_UUID,
            Characteristic.Properties.READ,
            Characteristic.READABLE,
            CharacteristicValue(read=lambda _: centrals.table_info()),
        )
        self.device.add_service(Service(service_uuid, [table_info, slot, *self._links]))
        advertising_data = bytes(
            AdvertisingData(
                [
                    (AdvertisingData.FLAGS, b"\x06"),
                    (
                        AdvertisingData.COMPLETE_LIST_OF_128_BIT_SERVICE_CLASS_UUIDS,
                        bytes(UUID(service_uuid)),
                    ),
                ]
            )
        )
        assert len(advertising_data) <= 31
        restart_advertising = asyncio.Event()
        # Advertising stops whenever a central connects.
        self.device.on("connection", lambda _: restart_advertising.set())
        while True:
            await self.device.start_advertising(
                advertising_data=advertising_data,
                advertising_interval_min=ADVERTISING_MS,
                advertising_interval_max=ADVERTISING_MS,
            )
            await restart_advertising.wait()
            restart_advertising.clear()

    async def notify(self, slot: int, chunk: bytes) -> None:
        await self.device.notify_subscribers(self._links[slot], chunk)

    async def drop_connection(self, device: str) -> None:
        if (connection := self._connections.pop(device, None)) is not None:
            await connection.disconnect()
