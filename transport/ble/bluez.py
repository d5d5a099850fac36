"""How others can call a Linux computer by Bluetooth: a service of ours at BlueZ, over D-Bus (PROTOCOL 14.4).

BlueZ asks which objects there are, then calls their methods. A value is notified by saying that the
property `Value` has changed, and reaches every device that listens to that characteristic.
"""

import asyncio
from typing import TYPE_CHECKING, Any

from dbus_fast import BusType, Message, MessageType, Variant
from dbus_fast.aio import MessageBus

from transport.ble.gatt import ABOUT_UUID, LINK_UUIDS, PLACE_UUID, SERVE_AGAIN_SECONDS

if TYPE_CHECKING:
    from transport.ble.gatt import ConnectedCentrals

_BLUEZ = "org.bluez"
_SERVICE, _CHARACTERISTIC = "org.bluez.GattService1", "org.bluez.GattCharacteristic1"
_GATT_MANAGER, _NEAR_MANAGER = "org.bluez.GattManager1", "org.bluez.LEAdvertisingManager1"
_NEAR = "org.bluez.LEAdvertisement1"
_OBJECTS, _PROPERTIES = "org.freedesktop.DBus.ObjectManager", "org.freedesktop.DBus.Properties"
_ROOT = "/bitcraps"
_APPLICATION, _ADVERTISEMENT = f"{_ROOT}/table", f"{_ROOT}/near"
_SERVICE_PATH = f"{_APPLICATION}/service"
_ABOUT_PATH, _PLACE_PATH = f"{_SERVICE_PATH}/about", f"{_SERVICE_PATH}/place"
_LINK_PATHS = tuple(f"{_SERVICE_PATH}/link{place}" for place in range(len(LINK_UUIDS)))

Properties = dict[str, Variant]


def _objects(name: str) -> dict[str, dict[str, Properties]]:
    """Return what is below each path, by interface: a service of that name, and who is near."""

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
        _SERVICE_PATH: {_SERVICE: {"UUID": Variant("s", name), "Primary": Variant("b", True)}},
        _ABOUT_PATH: characteristic(ABOUT_UUID, "read"),
        _PLACE_PATH: characteristic(PLACE_UUID, "read"),
        **links,
        _ADVERTISEMENT: {
            _NEAR: {
                "Type": Variant("s", "peripheral"),
                "ServiceUUIDs": Variant("as", [name]),
                "Discoverable": Variant("b", True),
            }
        },
    }


class BluezServer:
    """The service of one node at this computer's adapter."""

    def __init__(self) -> None:
        """Connect with the first `serve`."""
        self._bus: MessageBus | None = None

    async def serve(self, name: str, callers: "ConnectedCentrals") -> None:
        """Be seen under a name and hand on what callers do, until cancelled.

        Raises:
            ConnectionError: There is no BlueZ, or it refuses.
        """
        bus = self._bus = await MessageBus(bus_type=BusType.SYSTEM).connect()
        objects = _objects(name)
        bus.add_message_handler(lambda message: _answer(message, objects, callers))
        try:
            while True:  # BlueZ forgets a service when it is started again
                adapter = await self._adapter()
                for interface, method, path in (
                    (_GATT_MANAGER, "RegisterApplication", _APPLICATION),
                    (_NEAR_MANAGER, "RegisterAdvertisement", _ADVERTISEMENT),
                ):
                    await self._ask(adapter, interface, method, "oa{sv}", path, {})
                await asyncio.sleep(SERVE_AGAIN_SECONDS)
        finally:
            bus.disconnect()

    async def say(self, place: int, chunk: bytes) -> None:
        """Notify whoever listens at a place."""
        assert self._bus is not None, "it serves"
        changed = [_CHARACTERISTIC, {"Value": Variant("ay", chunk)}, []]
        path = _LINK_PATHS[place]
        await self._bus.send(
            Message.new_signal(path, _PROPERTIES, "PropertiesChanged", "sa{sv}as", changed)
        )

    async def drop_connection(self, device: str) -> None:
        """End the connection with a device, which BlueZ names by a path."""
        await self._ask(device, "org.bluez.Device1", "Disconnect")

    async def _adapter(self) -> str:
        """Return the path of the first adapter that can be called."""
        (objects,) = await self._ask("/", _OBJECTS, "GetManagedObjects")
        for path, interfaces in sorted(objects.items()):
            if _GATT_MANAGER in interfaces and _NEAR_MANAGER in interfaces:
                return str(path)
        raise ConnectionError("no adapter here can be called")

    async def _ask(
        self, path: str, interface: str, method: str, signature: str = "", *body: object
    ) -> list[Any]:
        assert self._bus is not None, "it serves"
        reply = await self._bus.call(
            Message(_BLUEZ, path, interface, method, signature=signature, body=[*body])
        )
        if reply.message_type is MessageType.ERROR and reply.error_name != (
            "org.bluez.Error.AlreadyExists"
        ):
            raise ConnectionError(f"{method}: {reply.error_name} {reply.body}")
        return reply.body


def _answer(
    message: Message, objects: dict[str, dict[str, Properties]], callers: "ConnectedCentrals"
) -> Message | None:
    """Answer what BlueZ asks of our objects, or leave a message to the library."""
    path = message.path or ""
    if message.message_type is not MessageType.METHOD_CALL or not path.startswith(_ROOT):
        return None
    match message.member:
        case "GetManagedObjects":
            below = {at: what for at, what in objects.items() if at.startswith(f"{path}/")}
            return Message.new_method_return(message, "a{oa{sa{sv}}}", [below])
        case "GetAll":
            properties = objects.get(path, {}).get(message.body[0], {})
            return Message.new_method_return(message, "a{sv}", [properties])
        case "ReadValue" if path == _ABOUT_PATH:
            offset = message.body[0].get("offset", Variant("q", 0)).value
            return Message.new_method_return(message, "ay", [callers.about()[offset:]])
        case "ReadValue":
            options = message.body[0]
            place = callers.place_for(options["device"].value, options["mtu"].value)
            return Message.new_method_return(message, "ay", [place])
        case "WriteValue":
            value, options = message.body
            callers.hear(options["device"].value, _LINK_PATHS.index(path), value)
        case "StopNotify":
            callers.left(_LINK_PATHS.index(path))
        case "StartNotify" | "Release":
            pass
        case _:
            return None
    return Message.new_method_return(message)
