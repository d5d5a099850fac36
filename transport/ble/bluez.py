"""GATT server for Linux, registered with BlueZ over D-Bus (PROTOCOL 14.4).

BlueZ lists this application's D-Bus objects and then calls their methods. A notification is sent by
signaling a change of the `Value` property. It reaches every device that has subscribed to the
characteristic.
"""

import asyncio
from typing import TYPE_CHECKING, Any

from dbus_fast import BusType, Message, MessageType, Variant
from dbus_fast.aio import MessageBus

from transport.ble.gatt import LINK_UUIDS, REGISTER_INTERVAL_SECONDS, SLOT_UUID, TABLE_INFO_UUID

if TYPE_CHECKING:
    from transport.ble.gatt import ConnectedCentrals

_BLUEZ = "org.bluez"
_SERVICE, _CHARACTERISTIC = "org.bluez.GattService1", "org.bluez.GattCharacteristic1"
_GATT_MANAGER, _ADVERTISING_MANAGER = "org.bluez.GattManager1", "org.bluez.LEAdvertisingManager1"
_LE_ADVERTISEMENT = "org.bluez.LEAdvertisement1"
_OBJECTS, _PROPERTIES = "org.freedesktop.DBus.ObjectManager", "org.freedesktop.DBus.Properties"
_ROOT = "/bitcraps"
_APPLICATION, _ADVERTISEMENT = f"{_ROOT}/table", f"{_ROOT}/near"
_SERVICE_PATH = f"{_APPLICATION}/service"
_TABLE_INFO_PATH, _SLOT_PATH = f"{_SERVICE_PATH}/about", f"{_SERVICE_PATH}/place"
_LINK_PATHS = tuple(f"{_SERVICE_PATH}/link{slot}" for slot in range(len(LINK_UUIDS)))

Properties = dict[str, Variant]


def _dbus_objects(service_uuid: str) -> dict[str, dict[str, Properties]]:
    """Return the D-Bus objects of the GATT service and its advertisement.

    The result maps each object path to its interfaces, and each interface to its properties.
    """

    def characteristic(uuid: str, *flags: str) -> dict[str, Properties]:
        return {
            _CHARACTERISTIC: {
                "UUID": Variant("s", uuid),
                "Service": Variant("o", _SERVICE_PATH),
                "Flags": Variant("as", [*flags]),
            }
        }

    links = {
        path: characteristic(uuid, "write-without-response", "notify")
        for path, uuid in zip(_LINK_PATHS, LINK_UUIDS, strict=True)
    }
    return {
        _SERVICE_PATH: {
            _SERVICE: {"UUID": Variant("s", service_uuid), "Primary": Variant("b", True)}
        },
        _TABLE_INFO_PATH: characteristic(TABLE_INFO_UUID, "read"),
        _SLOT_PATH: characteristic(SLOT_UUID, "read"),
        **links,
        _ADVERTISEMENT: {
            _LE_ADVERTISEMENT: {
                "Type": Variant("s", "peripheral"),
                "ServiceUUIDs": Variant("as", [service_uuid]),
                "Discoverable": Variant("b", True),
            }
        },
    }


class BluezServer:
    """`GattServer` that publishes one node's service through BlueZ."""

    def __init__(self) -> None:
        """Create the server. It connects to D-Bus when `serve` is called."""
        self._bus: MessageBus | None = None

    async def serve(self, service_uuid: str, centrals: "ConnectedCentrals") -> None:
        """Advertise the service and pass GATT requests to `centrals` until cancelled.

        Raises:
            ConnectionError: BlueZ is not running, has no suitable adapter or rejects the service.
        """
        bus = self._bus = await MessageBus(bus_type=BusType.SYSTEM).connect()
        objects = _dbus_objects(service_uuid)
        bus.add_message_handler(lambda message: _handle_method_call(message, objects, centrals))
        try:
            while True:  # Register periodically, because BlueZ loses the service when it restarts.
                adapter = await self._find_adapter()
                for interface, method, path in (
                    (_GATT_MANAGER, "RegisterApplication", _APPLICATION),
                    (_ADVERTISING_MANAGER, "RegisterAdvertisement", _ADVERTISEMENT),
                ):
                    await self._call_bluez(adapter, interface, method, "oa{sv}", path, {})
                await asyncio.sleep(REGISTER_INTERVAL_SECONDS)
        finally:
            bus.disconnect()

    async def notify(self, slot: int, chunk: bytes) -> None:
        """Send `chunk` as a notification on the link characteristic of `slot`."""
        assert self._bus is not None, "serve has not been called"
        changed = [_CHARACTERISTIC, {"Value": Variant("ay", chunk)}, []]
        path = _LINK_PATHS[slot]
        await self._bus.send(
            Message.new_signal(path, _PROPERTIES, "PropertiesChanged", "sa{sv}as", changed)
        )

    async def drop_connection(self, device: str) -> None:
        """Disconnect the Bluetooth device that has the BlueZ object path `device`."""
        await self._call_bluez(device, "org.bluez.Device1", "Disconnect")

    async def _find_adapter(self) -> str:
        """Return the object path of the first adapter that supports the peripheral role."""
        (objects,) = await self._call_bluez("/", _OBJECTS, "GetManagedObjects")
        for path, interfaces in sorted(objects.items()):
            if _GATT_MANAGER in interfaces and _ADVERTISING_MANAGER in interfaces:
                return str(path)
        raise ConnectionError("no Bluetooth adapter supports the peripheral role")

    async def _call_bluez(
        self, path: str, interface: str, method: str, signature: str = "", *body: object
    ) -> list[Any]:
        assert self._bus is not None, "serve has not been called"
        reply = await self._bus.call(
            Message(_BLUEZ, path, interface, method, signature=signature, body=[*body])
        )
        if reply.message_type is MessageType.ERROR and reply.error_name != (
            "org.bluez.Error.AlreadyExists"
        ):
            raise ConnectionError(f"{method}: {reply.error_name} {reply.body}")
        return reply.body


def _handle_method_call(
    message: Message, objects: dict[str, dict[str, Properties]], centrals: "ConnectedCentrals"
) -> Message | None:
    """Reply to a BlueZ method call on a GATT object, or return None to let dbus-fast handle it."""
    path = message.path or ""
    if message.message_type is not MessageType.METHOD_CALL or not path.startswith(_ROOT):
        return None
    match message.member:
        case "GetManagedObjects":
            children = {
                child_path: interfaces
                for child_path, interfaces in objects.items()
                if child_path.startswith(f"{path}/")
            }
            return Message.new_method_return(message, "a{oa{sa{sv}}}", [children])
        case "GetAll":
            properties = objects.get(path, {}).get(message.body[0], {})
            return Message.new_method_return(message, "a{sv}", [properties])
        case "ReadValue" if path == _TABLE_INFO_PATH:
            offset = message.body[0].get("offset", Variant("q", 0)).value
            return Message.new_method_return(message, "ay", [centrals.table_info()[offset:]])
        case "ReadValue":
            options = message.body[0]
            slot = centrals.assign_slot(options["device"].value, options["mtu"].value)
            return Message.new_method_return(message, "ay", [slot])
        case "WriteValue":
            value, options = message.body
            centrals.receive(options["device"].value, _LINK_PATHS.index(path), value)
        case "StopNotify":
            centrals.release_slot(_LINK_PATHS.index(path))
        case "StartNotify" | "Release":
            pass
        case _:
            return None
    return Message.new_method_return(message)
