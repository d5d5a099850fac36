"""Bluetooth without a radio: bumble's controllers below bleak's own interface, with a range to be out of."""
# mypy: disable-error-code="explicit-override, no-untyped-call"
# (typing.override is 3.12, and bumble has types in part)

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

from transport.ble.adapter import Backend, Bluetooth
from transport.ble.asyncio_bridge import AsyncioThread, asyncio_thread
from transport.ble.gatt import ABOUT_UUID, LINK_UUIDS, PLACE_UUID, ConnectedCentrals

ADVERTISING_MS = 100
BYTES_PER_SECOND = float(os.environ.get("AIR_BYTES_PER_SECOND", "inf"))
"""What an adapter sends to all others together, for who wants to see how a radio would do."""
INTERVAL_SECONDS = 0.04
"""Then everything waits for the next event of its connection as well."""
UNIT_BYTES = 517
PACKET_TURNS = 10
"""Of asyncio's loop: more than a packet takes from one controller to the task that handles it at another."""


# It writes out every packet, in colours, for a log that nobody reads: half of its time.
for name in ("controller", "device", "gatt_client", "gatt_server", "host", "l2cap"):
    vars(import_module(f"bumble.{name}"))["color"] = lambda text, *_: text
setattr(HCI_Object, "format_fields", staticmethod(lambda *_, **__: ""))  # noqa: B010


def uuids_of(seen: Advertisement) -> list[str]:
    """Return the services that a device advertises, as bleak writes them."""
    found = seen.data.get(AdvertisingData.COMPLETE_LIST_OF_128_BIT_SERVICE_CLASS_UUIDS)
    return [uuid_text(uuid) for uuid in found] if isinstance(found, list) else []


def uuid_text(uuid: UUID) -> str:
    return uuid.to_hex_str("-").lower()


class Air(LocalLink):
    """Where devices hear each other, as far as they are in range."""

    def __init__(self, thread: AsyncioThread) -> None:
        super().__init__()
        self.thread = thread
        self.devices: list[Device] = []
        self._busy_until = defaultdict[str, float](float)
        self._is_silent = False
        self.out_of_range: set[frozenset[int]] = set()
        """Pairs of devices, by their numbers."""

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
        """Deliver, as fast as a radio would if this is to be one."""
        if self._is_silent:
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

    def _connect(self, caller: Controller, packet: ConnectInd) -> None:
        """Let a call reach its device, or the caller learn that somebody else was faster."""
        for called in self.controllers:
            if called.random_address == packet.advertiser_address:
                called.on_ll_advertising_pdu(packet)
                if packet.initiator_address in called.le_connections:
                    return
        connection = caller.le_connections[packet.advertiser_address]
        caller.on_le_disconnected(
            connection, HCI_ErrorCode.CONNECTION_FAILED_TO_BE_ESTABLISHED_ERROR
        )

    async def cut(self) -> None:
        """End all connections, as if everybody had gone out of range."""
        for device in self.devices:
            for connection in list(device.connections.values()):
                await connection.disconnect()

    async def fall_silent(self) -> None:
        """Carry no more data, and let what is under way arrive.

        Bumble makes a task for each packet, and one that the loop's end finds unstarted is a warning.
        """
        self._is_silent = True
        for _ in range(PACKET_TURNS):
            await asyncio.sleep(0)

    async def device(self, index: int) -> Device:
        """Return a new device that is switched on."""
        address = Address(f"F{index}:00:00:00:00:0{index}")
        controller = Controller(str(index), link=self, public_address=str(address))
        controller.le_acl_data_packet_length = 1021  # its 27 would cut a chunk into 20 packets
        device = Device(address=address, host=Host(controller, AsyncPipeSink(controller)))
        await device.power_on()
        self.devices.append(device)
        return device

    async def backends(self, count: int) -> list[Backend]:
        """Return the Bluetooth of so many computers."""
        devices = [await self.device(index) for index in range(count)]
        return [
            Backend(
                type("Scanner", (AirScanner,), {"device": device}),
                type("Client", (AirClient,), {"device": device}),
                AirServer(device),
            )
            for device in devices
        ]


@asynccontextmanager
async def computers(count: int) -> AsyncIterator[tuple[Air, list[Bluetooth], trio.Nursery]]:
    """Yield so many computers that hear each other, for 90 s at most."""
    with trio.fail_after(90):
        async with asyncio_thread() as thread, trio.open_nursery() as nursery:
            air = Air(thread)
            backends = await thread.call(air.backends(count))
            yield air, [Bluetooth(thread, backend) for backend in backends], nursery
            await thread.call(air.fall_silent())
            nursery.cancel_scope.cancel()


class AirScanner(BaseBleakScanner):
    """Scans with a virtual controller; a subclass names the device."""

    device: Device

    def __init__(
        self, detection_callback: Any, service_uuids: list[str] | None, *_: Any, **__: Any
    ) -> None:
        super().__init__(detection_callback, service_uuids)
        self.seen_devices = {}

    async def start(self) -> None:
        self.device.on("advertisement", self._see)
        await self.device.start_scanning(legacy=True)

    async def stop(self) -> None:
        self.device.remove_listener("advertisement", self._see)
        await self.device.stop_scanning(legacy=True)

    def _see(self, seen: Advertisement) -> None:
        uuids = uuids_of(seen)
        if self.is_allowed_uuid(uuids):
            told = AdvertisementData(None, {}, {}, uuids, None, seen.rssi, ())
            address = str(seen.address)
            device = self.create_or_update_device(address, address, None, seen.address, told)
            self.call_detection_callbacks(device, told)


class AirClient(BaseBleakClient):
    """Connects with a virtual controller; a subclass names the device."""

    device: Device

    def __init__(self, address_or_ble_device: BLEDevice, **kwargs: Any) -> None:
        super().__init__(
            address_or_ble_device,
            disconnected_callback=kwargs["disconnected_callback"],
            timeout=kwargs["timeout"],
        )
        self._place: Address = address_or_ble_device.details
        self._connection: Connection | None = None

    @property
    def name(self) -> str:
        return self.address

    @property
    def mtu_size(self) -> int:
        return UNIT_BYTES

    @property
    def is_connected(self) -> bool:
        return self._connection is not None

    async def connect(self, pair: bool, **_: Any) -> None:
        try:
            await self._connect()
        except asyncio.CancelledError:
            if self.is_connected:
                raise
            raise BleakError("the connection failed") from None  # bumble cancels who waits

    async def _connect(self) -> None:
        """Connect, or share the connection that there is, as with BlueZ."""
        there = (one for one in self.device.connections.values() if one.peer_address == self._place)
        self._connection = next(there, None) or await self.device.connect(self._place)
        self._connection.on("disconnection", self._lost)
        self._peer = Peer(self._connection)
        unit = await self._peer.request_mtu(UNIT_BYTES)
        self.services = BleakGATTServiceCollection()
        for service in await self._peer.discover_services():
            known = BleakGATTService(service, service.handle, uuid_text(service.uuid))
            self.services.add_service(known)
            for one in await service.discover_characteristics():
                uuid = uuid_text(one.uuid)
                self.services.add_characteristic(
                    BleakGATTCharacteristic(one, one.handle, uuid, [], lambda: unit - 3, known)
                )

    def _lost(self, _reason: int) -> None:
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


class AirServer:
    """Lets a virtual controller be called, as `BluezServer` does with a real one."""

    def __init__(self, device: Device) -> None:
        self.device = device
        self._links: list[Characteristic[bytes]] = []
        self._callers: dict[str, Connection] = {}

    async def serve(self, name: str, callers: ConnectedCentrals) -> None:
        def place_for(connection: Connection) -> bytes:
            device = str(connection.peer_address)
            self._callers[device] = connection
            place = callers.place_for(device, connection.att_mtu)
            connection.on("disconnection", lambda _: left(place))
            return place

        def left(place: bytes) -> None:
            if place:
                callers.left(place[0])

        def hear(place: int, connection: Connection, chunk: bytes) -> None:
            callers.hear(str(connection.peer_address), place, chunk)

        either = Characteristic.Properties.WRITE_WITHOUT_RESPONSE | Characteristic.Properties.NOTIFY
        self._links = [
            Characteristic(
                uuid, either, Characteristic.WRITEABLE, CharacteristicValue(write=partial(hear, i))
            )
            for i, uuid in enumerate(LINK_UUIDS)
        ]
        place = Characteristic[bytes](
            PLACE_UUID,
            Characteristic.Properties.READ,
            Characteristic.READABLE,
            CharacteristicValue(read=place_for),
        )
        about = Characteristic[bytes](
            ABOUT_UUID,
            Characteristic.Properties.READ,
            Characteristic.READABLE,
            CharacteristicValue(read=lambda _: callers.about()),
        )
        self.device.add_service(Service(name, [about, place, *self._links]))
        told = bytes(
            AdvertisingData(
                [
                    (AdvertisingData.FLAGS, b"\x06"),
                    (
                        AdvertisingData.COMPLETE_LIST_OF_128_BIT_SERVICE_CLASS_UUIDS,
                        bytes(UUID(name)),
                    ),
                ]
            )
        )
        assert len(told) <= 31
        again = asyncio.Event()
        self.device.on("connection", lambda _: again.set())  # each connection ends advertising
        while True:
            await self.device.start_advertising(
                advertising_data=told,
                advertising_interval_min=ADVERTISING_MS,
                advertising_interval_max=ADVERTISING_MS,
            )
            await again.wait()
            again.clear()

    async def say(self, place: int, chunk: bytes) -> None:
        await self.device.notify_subscribers(self._links[place], chunk)

    async def drop_connection(self, device: str) -> None:
        if (connection := self._callers.pop(device, None)) is not None:
            await connection.disconnect()
