"""A fake BlueZ daemon: an `org.bluez` service on a private D-Bus, backed by a virtual controller.

It implements only the methods that bleak and `transport/ble/bluez.py` call, with the same
signatures as the real daemon.
"""
# mypy: disable-error-code="no-untyped-call, unused-awaitable"
# (The bus sends queued messages in order, so `send` does not need to be awaited.)

import asyncio
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from bumble.core import UUID, AdvertisingData
from bumble.device import Advertisement, Connection, Device, Peer
from bumble.gatt import Characteristic, CharacteristicValue, Service
from dbus_fast import Message, MessageType, Variant
from dbus_fast.aio import MessageBus

from tests.transport.ble.virtual_radio import uuid_text, uuids_of

ADAPTER = "/org/bluez/hci0"
PROPERTIES, OBJECTS = "org.freedesktop.DBus.Properties", "org.freedesktop.DBus.ObjectManager"
DEVICE, CHARACTERISTIC = "org.bluez.Device1", "org.bluez.GattCharacteristic1"
SERVICE, ADVERTISEMENT = "org.bluez.GattService1", "org.bluez.LEAdvertisement1"
UUIDS = AdvertisingData.COMPLETE_LIST_OF_128_BIT_SERVICE_CLASS_UUIDS
BUS_CONFIG = """<busconfig><type>session</type><listen>unix:path={path}</listen>
<policy context="default">
<allow send_destination="*"/><allow receive_sender="*"/><allow own="*"/></policy></busconfig>"""


def variants(properties: dict[str, object]) -> dict[str, Variant]:
    signatures = {str: "s", bool: "b", list: "as", int: "q", bytes: "ay"}
    paths = ("Adapter", "Device", "Service")
    return {
        name: Variant("o" if name in paths else signatures[type(value)], value)
        for name, value in properties.items()
    }


class BluezDaemon:
    """Serves the BlueZ D-Bus API for one adapter."""

    def __init__(self, device: Device) -> None:
        self._device = device
        self._objects: dict[str, dict[str, dict[str, object]]] = {
            ADAPTER: {
                "org.bluez.Adapter1": {"Powered": True, "Roles": ["central", "peripheral"]},
                "org.bluez.GattManager1": {},
                "org.bluez.LEAdvertisingManager1": {},
            }
        }
        self._peers: dict[str, Peer] = {}
        self._proxies: dict[str, Any] = {}
        self._tasks = set[asyncio.Task[None]]()
        self._registered = set[tuple[str, str]]()
        self._notified: dict[str, Characteristic[bytes]] = {}  # by the client's object path

    async def serve(self, address: str) -> None:
        """Connect to the bus at `address` and handle method calls until cancelled."""
        self._bus = await MessageBus(bus_address=address).connect()
        await self._bus.request_name("org.bluez")
        self._bus.add_message_handler(self._handle)
        self._device.on("advertisement", self._on_advertisement)
        self._device.on("connection", self._on_connection)
        try:
            await self._bus.wait_for_disconnect()
        finally:
            self._bus.disconnect()

    def _handle(self, message: Message) -> bool | None:
        if message.message_type is MessageType.SIGNAL and message.member == "PropertiesChanged":
            self._notify(message)
        if message.message_type is not MessageType.METHOD_CALL:
            return None
        method = re.sub(r"(?<!^)(?=[A-Z])", "_", message.member or "").lower()
        if (handler := getattr(self, f"_do_{method}", None)) is None:
            return None
        task = asyncio.get_running_loop().create_task(self._reply(message, handler))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return True

    async def _reply(self, message: Message, handler: Callable[..., Any]) -> None:
        try:
            signature, *body = await handler(message) or ("",)
            reply = Message.new_method_return(message, signature, body)
        except FileExistsError:
            reply = Message.new_error(message, "org.bluez.Error.AlreadyExists", "Already Exists")
        except Exception as error:  # noqa: BLE001  (returned to the caller as a D-Bus error)
            reply = Message.new_error(message, "org.bluez.Error.Failed", repr(error))
        self._bus.send(reply)

    def _signal(
        self, path: str, interface: str, member: str, signature: str, *body: object
    ) -> None:
        self._bus.send(Message.new_signal(path, interface, member, signature, [*body]))

    def _add(self, path: str, interface: str, properties: dict[str, object]) -> None:
        self._objects[path] = {interface: properties}
        added = {interface: variants(properties)}
        self._signal("/", OBJECTS, "InterfacesAdded", "oa{sa{sv}}", path, added)

    def _change(self, path: str, interface: str, properties: dict[str, object]) -> None:
        self._objects[path][interface] |= properties
        changed = variants(properties)
        self._signal(path, PROPERTIES, "PropertiesChanged", "sa{sv}as", interface, changed, [])

    async def _do_get_managed_objects(self, _: Message) -> tuple[object, ...]:
        return "a{oa{sa{sv}}}", {
            path: {name: variants(properties) for name, properties in interfaces.items()}
            for path, interfaces in self._objects.items()
        }

    # Central role.

    async def _do_set_discovery_filter(self, _: Message) -> None:
        pass

    async def _do_start_discovery(self, _: Message) -> None:
        await self._device.start_scanning(legacy=True)

    async def _do_stop_discovery(self, _: Message) -> None:
        await self._device.stop_scanning(legacy=True)

    def _path(self, address: object) -> str:
        return f"{ADAPTER}/dev_{str(address)[:17].replace(':', '_')}"

    def _on_advertisement(self, advertisement: Advertisement) -> None:
        path = self._path(advertisement.address)
        uuids = uuids_of(advertisement)
        if path not in self._objects:
            self._proxies[path] = advertisement.address
            address = str(advertisement.address)[:17]
            self._add(
                path,
                DEVICE,
                {
                    "Address": address, "Alias": address.replace(":", "-"), "Adapter": ADAPTER,
                    "UUIDs": uuids, "Connected": False, "ServicesResolved": False,
                },
            )  # fmt: skip
        else:
            self._change(path, DEVICE, {"UUIDs": uuids})

    async def _do_connect(self, message: Message) -> None:
        path = message.path or ""
        connection = await self._device.connect(self._proxies[path])
        peer = self._peers[path] = Peer(connection)
        self._change(path, DEVICE, {"Connected": True})
        mtu = await peer.request_mtu(517)
        for service in await peer.discover_services():
            service_path = f"{path}/service{service.handle:04x}"
            uuid = uuid_text(service.uuid)
            self._add(service_path, SERVICE, {"UUID": uuid, "Primary": True, "Device": path})
            for characteristic in await service.discover_characteristics():
                self._proxies[f"{service_path}/char{characteristic.handle:04x}"] = characteristic
                uuid = uuid_text(characteristic.uuid)
                properties = {
                    "UUID": uuid,
                    "Service": service_path,
                    "Flags": list[str](),
                    "MTU": mtu,
                }
                self._add(
                    f"{service_path}/char{characteristic.handle:04x}", CHARACTERISTIC, properties
                )
        self._change(path, DEVICE, {"ServicesResolved": True})

    async def _do_disconnect(self, message: Message) -> None:
        for connection in list(self._device.connections.values()):
            if self._path(connection.peer_address) == message.path:
                await connection.disconnect()

    async def _do_read_value(self, message: Message) -> tuple[object, ...]:
        path = message.path or ""
        return "ay", bytes(await self._peers[path[:-21]].read_value(self._proxies[path]))

    async def _do_write_value(self, message: Message) -> None:
        path = message.path or ""
        await self._peers[path[:-21]].write_value(self._proxies[path], message.body[0])

    async def _do_start_notify(self, message: Message) -> None:
        path = message.path or ""
        characteristic = self._proxies[path]
        await self._peers[path[:-21]].subscribe(
            characteristic,
            lambda value: self._change(path, CHARACTERISTIC, {"Value": bytes(value)}),
        )

    # Peripheral role.

    async def _call(
        self, client: str, path: str, interface: str, method: str, signature: str, *body: object
    ) -> Any:
        call = Message(client, path, interface, method, signature=signature, body=[*body])
        reply = await self._bus.call(call)
        assert reply.message_type is MessageType.METHOD_RETURN, reply.body
        return reply.body[0] if reply.body else None

    def _register_object(self, message: Message) -> tuple[str, str]:
        """Register a client's object and return (bus name, object path). Duplicates are errors."""
        registered = message.sender or "", str(message.body[0])
        if registered in self._registered:
            raise FileExistsError
        self._registered.add(registered)
        return registered

    async def _do_register_application(self, message: Message) -> None:
        client, root = self._register_object(message)
        objects = await self._call(client, root, OBJECTS, "GetManagedObjects", "")
        (service,) = (entry[SERVICE] for entry in objects.values() if SERVICE in entry)
        characteristics = []
        for path, interfaces in objects.items():
            if CHARACTERISTIC not in interfaces:
                continue
            properties = interfaces[CHARACTERISTIC]
            flags = Characteristic.Properties(0)
            for flag in properties["Flags"].value:
                flags |= Characteristic.Properties[flag.upper().replace("-", "_")]
            value = CharacteristicValue(
                read=partial(self._read, client, path), write=partial(self._write, client, path)
            )
            permissions = Characteristic.READABLE | Characteristic.WRITEABLE
            self._notified[path] = Characteristic(
                properties["UUID"].value, flags, permissions, value
            )
            self._notified[path].on("subscription", partial(self._on_subscription, client, path))
            characteristics.append(self._notified[path])
        self._device.add_service(Service(service["UUID"].value, characteristics))
        rule = f"type='signal',sender='{client}',interface='{PROPERTIES}'"
        bus = "org.freedesktop.DBus"
        await self._call(bus, "/org/freedesktop/DBus", bus, "AddMatch", "s", rule)

    def _options(self, connection: Connection) -> dict[str, Variant]:
        path = self._path(connection.peer_address)
        return {"device": Variant("o", path), "mtu": Variant("q", connection.att_mtu)}

    async def _read(self, client: str, path: str, connection: Connection) -> bytes:
        options = self._options(connection)
        return bytes(await self._call(client, path, CHARACTERISTIC, "ReadValue", "a{sv}", options))

    async def _write(self, client: str, path: str, connection: Connection, value: bytes) -> None:
        options = self._options(connection)
        call = Message(
            client, path, CHARACTERISTIC, "WriteValue", signature="aya{sv}", body=[value, options]
        )
        self._bus.send(call)  # no reply is awaited, which keeps the writes in order

    def _on_subscription(
        self, client: str, path: str, connection: Connection, notify: bool, _: bool
    ) -> None:
        if notify:
            connection.on("disconnection", lambda _: self._stop_notify(client, path))

    def _stop_notify(self, client: str, path: str) -> None:
        if self._bus.connected:  # at teardown, the bus closes before the connections
            self._bus.send(Message(client, path, CHARACTERISTIC, "StopNotify"))

    def _notify(self, message: Message) -> None:
        characteristic = self._notified.get(message.path or "")
        if characteristic is not None:
            value = message.body[1]["Value"].value
            task = asyncio.get_running_loop().create_task(
                self._device.notify_subscribers(characteristic, bytes(value))
            )
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _do_register_advertisement(self, message: Message) -> None:
        client, path = self._register_object(message)
        properties = await self._call(client, path, PROPERTIES, "GetAll", "s", ADVERTISEMENT)
        assert properties["Type"].value == "peripheral"
        (name,) = properties["ServiceUUIDs"].value
        data = AdvertisingData([(AdvertisingData.FLAGS, b"\x06"), (UUIDS, bytes(UUID(name)))])
        await self._device.start_advertising(
            advertising_data=bytes(data), advertising_interval_min=20, advertising_interval_max=20,
            auto_restart=True,
        )  # fmt: skip

    def _on_connection(self, connection: Connection) -> None:
        path = self._path(connection.peer_address)

        def on_disconnection(_: int) -> None:
            if path in self._peers:
                self._change(path, DEVICE, {"Connected": False, "ServicesResolved": False})

        connection.on("disconnection", on_disconnection)


@contextmanager
def system_bus(directory: Path) -> Iterator[str]:
    """Run a private dbus-daemon and yield its address."""
    path = directory / "bus"
    settings = directory / "bus.conf"
    settings.write_text(BUS_CONFIG.format(path=path), encoding="utf-8")
    daemon = subprocess.Popen(
        ["dbus-daemon", f"--config-file={settings}", "--nofork", "--print-address"],
        stdout=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        assert daemon.stdout is not None
        yield daemon.stdout.readline().strip()
    finally:
        daemon.terminate()
        daemon.communicate()
