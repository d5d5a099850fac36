"""GATT server for Linux, registered with BlueZ over D-Bus (PROTOCOL 14.4).

BlueZ lists this application's D-Bus objects and then calls their methods. A notification is sent by
signaling a change of the `Value` property. It reaches every device that has subscribed to the
characteristic.

A controller stops advertising when a central connects, and Linux does not restart it. BlueZ forgets
all objects when it restarts. The server therefore registers again whenever a device, the adapter or
BlueZ comes or goes.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

from dbus_fast import BusType, Message, MessageType, Variant
from dbus_fast.aio import MessageBus

from transport.asyncio_thread import AsyncioThread
from transport.ble.asyncio_bridge import BleConnection, ConnectedDevice
from transport.ble.gatt import LINK_UUIDS, NAME_UUID, SLOT_UUID, TABLE_INFO_UUID, ConnectedCentrals

log = logging.getLogger(__name__)

RETRY_SECONDS = 10
"""Delay before a failed registration with BlueZ is retried. No D-Bus signal reports the end of some
failures, such as other programs using all of the adapter's advertisements.
"""
ADVERTISING_INTERVAL_MS = 100, 150
"""Minimum and maximum interval between Bluetooth advertisements.

BlueZ 5.66 ignores both, and uses the Linux default of 1.28 s.
"""

_BLUEZ, _BUS = "org.bluez", "org.freedesktop.DBus"
_ADAPTER, _DEVICE = "org.bluez.Adapter1", "org.bluez.Device1"
_SERVICE, _CHARACTERISTIC = "org.bluez.GattService1", "org.bluez.GattCharacteristic1"
_GATT_MANAGER, _ADVERTISING_MANAGER = "org.bluez.GattManager1", "org.bluez.LEAdvertisingManager1"
_OBJECTS, _PROPERTIES = f"{_BUS}.ObjectManager", f"{_BUS}.Properties"
_SIGNALS = (
    f"sender='{_BUS}',member='NameOwnerChanged',arg0='{_BLUEZ}'",
    f"sender='{_BLUEZ}',member='InterfacesAdded'",
    f"sender='{_BLUEZ}',member='PropertiesChanged',arg0='{_ADAPTER}'",
    f"sender='{_BLUEZ}',member='PropertiesChanged',arg0='{_DEVICE}'",
)
_HARMLESS_ERRORS = ("org.bluez.Error.AlreadyExists", "org.bluez.Error.DoesNotExist")

Properties = dict[str, Variant]


def _gatt_objects(root: str, service_uuid: str) -> dict[str, dict[str, Properties]]:
    """Return the D-Bus objects of a GATT service below the path `root`.

    The result maps each object path to its interfaces, and each interface to its properties.
    """
    service = f"{root}/service"

    def characteristic(uuid: str, *flags: str) -> dict[str, Properties]:
        return {
            _CHARACTERISTIC: {
                "UUID": Variant("s", uuid),
                "Service": Variant("o", service),
                "Flags": Variant("as", [*flags]),
            }
        }

    return {
        service: {_SERVICE: {"UUID": Variant("s", service_uuid), "Primary": Variant("b", True)}},
        f"{service}/info": characteristic(TABLE_INFO_UUID, "read"),
        f"{service}/slot": characteristic(SLOT_UUID, "read"),
    } | {
        f"{service}/{slot}": characteristic(uuid, "write-without-response", "notify")
        for slot, uuid in enumerate(LINK_UUIDS)
    }


class BluezServer:
    """Publishes the GATT services of one adapter. All methods run in the asyncio thread.

    A service stays registered after its last listener is removed, until a different service gets a
    listener. Its open streams can thus finish, and connected devices need not discover it again
    when a lobby turns into a table.
    """

    def __init__(self, thread: AsyncioThread, devices: dict[str, ConnectedDevice]) -> None:
        """Create the GATT server. It connects to D-Bus only when the first listener is added.

        Each remote device that connects to the server is added to `devices`.
        """
        self._thread, self._devices = thread, devices
        self._services: dict[str, ConnectedCentrals] = {}  # by object path
        self._bus: MessageBus | None = None
        self._task: asyncio.Task[None] | None = None
        self._changed, self._registering = asyncio.Event(), asyncio.Lock()

    def add_listener(self, service_uuid: str, listener: Callable[[BleConnection], None]) -> None:
        """Advertise a service, and call `listener` in the trio thread with each new connection."""
        self._service(service_uuid).listeners.append(listener)
        self._task = self._task or asyncio.create_task(self._run())
        self._changed.set()

    async def remove_listener(
        self, service_uuid: str, listener: Callable[[BleConnection], None]
    ) -> None:
        """Undo `add_listener`, and wait until any registration in progress has finished.

        A registration briefly changes the adapter's `Discoverable` setting, which must be restored
        before the program exits.
        """
        service = self._service(service_uuid)
        service.listeners.remove(listener)
        if not service.listeners:
            service.table_info = b""
        self._changed.set()
        async with self._registering:
            pass

    def set_table_info(self, service_uuid: str, table_info: bytes) -> None:
        """Set the table description that scanning devices can read from a Bluetooth service.

        The description is cleared when the service's last listener is removed.
        """
        if (service := self._service(service_uuid)).table_info != table_info:
            service.table_info = table_info
            self._changed.set()

    def _service(self, service_uuid: str) -> ConnectedCentrals:
        root = f"/bitcraps/{service_uuid.replace('-', '')}"
        if root not in self._services:
            self._services[root] = ConnectedCentrals(
                self._thread, service_uuid, self._devices, partial(self._notify, root)
            )
        return self._services[root]

    async def _notify(self, root: str, slot: int, chunk: bytes) -> None:
        assert self._bus is not None, "a central cannot connect before the service is registered"
        path, body = (
            f"{root}/service/{slot}",
            [_CHARACTERISTIC, {"Value": Variant("ay", chunk)}, []],
        )
        await self._bus.send(
            Message.new_signal(path, _PROPERTIES, "PropertiesChanged", "sa{sv}as", body)
        )

    async def _run(self) -> None:
        while True:
            try:
                async with _system_bus() as bus:
                    self._bus = bus
                    bus.add_message_handler(self._handle)
                    for rule in _SIGNALS:
                        await _call(bus, "/", f"{_BUS}.AddMatch", "s", f"type='signal',{rule}")
                    await self._keep_registered(bus)
            except Exception as error:  # D-Bus itself has failed, and dbus-fast raises many types.
                log.warning("bluetooth advertising failed reason=%r", error, exc_info=True)
            await asyncio.sleep(RETRY_SECONDS)

    async def _keep_registered(self, bus: MessageBus) -> None:
        while bus.connected:
            self._changed.clear()
            retry_seconds = None
            try:
                async with self._registering:
                    await self._register(bus)
            except ConnectionError as error:
                log.info("bluetooth advertising failed reason=%s", error)
                retry_seconds = RETRY_SECONDS
            with suppress(TimeoutError):
                async with asyncio.timeout(retry_seconds):
                    await self._changed.wait()

    async def _register(self, bus: MessageBus) -> None:
        """Make BlueZ publish the current services, and restart their advertisements."""
        adapter, is_discoverable = await _find_adapter(bus)
        call = partial(_call, bus, adapter)
        discoverable = partial(call, f"{_PROPERTIES}.Set", "ssv", _ADAPTER, "Discoverable")
        for root, service in list(self._services.items()):
            advertisement = f"{root}/advertisement"
            await call(f"{_ADVERTISING_MANAGER}.UnregisterAdvertisement", "o", advertisement)
            if service.listeners:
                await call(f"{_GATT_MANAGER}.RegisterApplication", "oa{sv}", root, {})
                # If the adapter is discoverable, the advertisement offers classic Bluetooth. A
                # Linux central then dials that, and fails. BlueZ checks this only at registration.
                try:
                    if is_discoverable:
                        await discoverable(Variant("b", False))
                    method = f"{_ADVERTISING_MANAGER}.RegisterAdvertisement"
                    await call(method, "oa{sv}", advertisement, {})
                finally:
                    if is_discoverable:
                        await discoverable(Variant("b", True))
            elif not service.table_info and any(s.listeners for s in self._services.values()):
                del self._services[root]
                await call(f"{_GATT_MANAGER}.UnregisterApplication", "o", root)

    def _handle(self, message: Message) -> Message | None:
        """Handle a signal, or reply to a method call. Return None to leave it to dbus-fast."""
        root = "/".join((message.path or "").split("/")[:3])
        if message.message_type is MessageType.SIGNAL:
            self._handle_signal(message)
        elif message.message_type is MessageType.METHOD_CALL and root in self._services:
            return _handle_method_call(message, root, self._services[root])
        return None

    def _handle_signal(self, message: Message) -> None:
        match message.member, message.body:
            case "NameOwnerChanged", [_, old_owner, _] if old_owner:
                for device in self._devices.values():
                    device.close_connections()
            case "PropertiesChanged", [_, {"Connected": Variant(value=is_connected)}, _]:
                if not is_connected and (lost := self._devices.get(_address(message.path or ""))):
                    lost.close_connections()
                self._changed.set()
            case "PropertiesChanged", [_, {"Powered": _}, _]:
                self._changed.set()
            case "InterfacesAdded", [_, added] if {_ADVERTISING_MANAGER, _DEVICE} & added.keys():
                # A central that BlueZ has not seen before may be connected from the start.
                if _DEVICE not in added or added[_DEVICE]["Connected"].value:
                    self._changed.set()


def _handle_method_call(message: Message, root: str, service: ConnectedCentrals) -> Message | None:
    name = (message.path or "").rpartition("/")[2]
    match message.member, message.body:
        case "GetManagedObjects", _:
            objects = _gatt_objects(root, service.service_uuid)
            return Message.new_method_return(message, "a{oa{sa{sv}}}", [objects])
        case "GetAll", _ if name == "advertisement":
            properties = {
                "Type": Variant("s", "peripheral"),
                "ServiceData": Variant("a{sv}", {NAME_UUID: Variant("ay", service.service_data)}),
                "Discoverable": Variant("b", True),
                "MinInterval": Variant("u", ADVERTISING_INTERVAL_MS[0]),
                "MaxInterval": Variant("u", ADVERTISING_INTERVAL_MS[1]),
            }
            return Message.new_method_return(message, "a{sv}", [properties])
        case "ReadValue", [options] if name == "info":
            offset = options.get("offset", Variant("q", 0)).value
            return Message.new_method_return(message, "ay", [service.table_info[offset:]])
        case "ReadValue", [options]:
            path, mtu = options["device"].value, options["mtu"].value
            slot = service.assign_slot(_address(path), mtu, partial(_disconnect, path))
            return Message.new_method_return(message, "ay", [slot])
        case "WriteValue", [chunk, options]:
            service.receive(_address(options["device"].value), int(name), chunk)
        case "StopNotify", _:
            service.on_unsubscribed(int(name))
        case "StartNotify" | "Release", _:
            pass
        case _:
            return None
    return Message.new_method_return(message)


def _address(device_path: str) -> str:
    """Return the MAC address with which the object path of a device ends."""
    return device_path[-17:].replace("_", ":")


async def _disconnect(device_path: str) -> None:
    async with _system_bus() as bus:  # At exit, the server's own connection is already closed.
        await _call(bus, device_path, f"{_DEVICE}.Disconnect")


async def _find_adapter(bus: MessageBus) -> tuple[str, bool]:
    """Return the path of the first adapter that can advertise, and whether it is discoverable."""
    (objects,) = await _call(bus, "/", f"{_OBJECTS}.GetManagedObjects")
    for path, interfaces in sorted(objects.items()):
        if _ADVERTISING_MANAGER in interfaces and interfaces[_ADAPTER]["Powered"].value:
            return path, interfaces[_ADAPTER]["Discoverable"].value
    raise ConnectionError("no Bluetooth adapter is on and supports the peripheral role")


@asynccontextmanager
async def _system_bus() -> AsyncIterator[MessageBus]:
    bus = MessageBus(bus_type=BusType.SYSTEM)
    try:
        yield await bus.connect()
    finally:
        bus.disconnect()


async def _call(
    bus: MessageBus, path: str, method: str, signature: str = "", *body: object
) -> list[Any]:
    """Call a D-Bus method of BlueZ or of the bus itself. `method` is `interface.member`.

    Raises `ConnectionError` if the call fails.
    """
    interface, _, member = method.rpartition(".")
    destination = _BUS if interface == _BUS else _BLUEZ
    reply = await bus.call(
        Message(destination, path, interface, member, signature=signature, body=[*body])
    )
    if reply.message_type is MessageType.ERROR and reply.error_name not in _HARMLESS_ERRORS:
        raise ConnectionError(f"{member}: {reply.error_name} {reply.body}")
    return reply.body
