"""A fake BlueZ daemon: an `org.bluez` service on a private D-Bus, with no controller below it.

It implements only the methods that bleak and `transport/ble/bluez.py` call. It has the faults of
BlueZ 5.66, BlueZ 5.82 and Linux together, as `tests/bluetooth_lab` has shown them:

1. An advertisement stops when a central connects, until it is registered again.
2. After one connection to a device, its cached UUIDs are reported instead of the advertised ones.
3. A write of more than 510 bytes is silently dropped.
4. Writes and notifications take turns on three channels, and overtake each other.
5. The characteristics of a device that was connected before have no MTU.
6. `Connect` never returns if the peer connects first.
7. An advertisement that was registered on a discoverable adapter is dialed over classic Bluetooth.
8. `Disconnect` takes effect after a delay, and the end of a program does not disconnect.
9. A daemon that is killed sends no signal, and its successor knows no registered object.
10. A scan takes time to start, and a program that is scanning cannot start another one.
11. A setting takes time to change, and meanwhile setting it back has no effect.
"""
# mypy: disable-error-code="no-untyped-call, unused-awaitable"
# (The bus sends queued messages in order, so `send` does not need to be awaited.)

import asyncio
import itertools
import re
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from dbus_fast import Message, MessageFlag, MessageType, Variant
from dbus_fast.aio import MessageBus

BUS = "org.freedesktop.DBus"
PROPERTIES, OBJECTS = f"{BUS}.Properties", f"{BUS}.ObjectManager"
ADAPTER_PATH, ADAPTER, DEVICE = "/org/bluez/hci0", "org.bluez.Adapter1", "org.bluez.Device1"
SERVICE, CHARACTERISTIC = "org.bluez.GattService1", "org.bluez.GattCharacteristic1"
MTU_BYTES, WRITE_BYTES_MAX, ADVERTISEMENT_BYTES_MAX = 517, 510, 31
CHANNEL_SECONDS = (0.002, 0.0, 0.001)
"""The delay of each channel of Enhanced ATT."""
ADVERTISING_SECONDS, CONNECT_SECONDS, DISCONNECT_SECONDS = 0.05, 0.1, 0.2
START_SCAN_SECONDS = SETTING_SECONDS = 0.03


class BluezError(Exception):
    """The reply to a call that fails. Its arguments are the error's short name and its text."""


@dataclass(frozen=True)
class Remote:
    """An object of a program that uses the daemon."""

    owner: str
    path: str


@dataclass
class Advertisement:
    uuids: list[str]
    service_data: dict[str, Variant]
    offers_classic: bool
    is_running: bool = True


@dataclass(frozen=True)
class Service:
    handle: int
    uuid: str
    characteristics: dict[Remote, str]


@dataclass
class Connection:
    """One end of a physical connection, with the peer's characteristics by local object path."""

    peer: BluezDaemon
    has_mtu: bool
    characteristics: dict[str, Remote] = field(default_factory=dict)
    subscribers: dict[str, set[str]] = field(default_factory=dict)


def variants(properties: dict[str, Any]) -> dict[str, Variant]:
    signatures = {str: "s", bool: "b", list: "as", int: "n", bytes: "ay", dict: "a{sv}"}
    paths = ("Adapter", "Device", "Service")
    return {
        name: Variant("o" if name in paths else signatures[type(value)], value)
        for name, value in properties.items()
    }


class BluezDaemon:
    """Serves the BlueZ D-Bus API for one adapter. All daemons run in one event loop.

    Attributes:
        neighbors: The daemons in radio range.
        connections: The physical connections, by the peer's object path.
        dials: How many physical connections this adapter has tried to open.
        is_connectable: If False, the adapter advertises but never answers a dial.
    """

    def __init__(self, number: int, bus_address: str) -> None:
        self.address, self._bus_address = f"00:AA:01:00:00:{number:02X}", bus_address
        self.path = f"{ADAPTER_PATH}/dev_{self.address.replace(':', '_')}"
        self.neighbors = set[BluezDaemon]()
        self.connections: dict[str, Connection] = {}
        self.dials, self.is_connectable = 0, True
        self._tasks = set[asyncio.Task[None]]()
        self._handles, self._channels = itertools.count(16, 32), itertools.cycle(CHANNEL_SECONDS)
        self._signal_strengths = itertools.cycle((-60, -61, -62))
        self._cached_uuids: dict[str, list[str]] = {}

    async def start(self) -> None:
        self._objects: dict[str, dict[str, dict[str, Any]]] = {}
        self._services: dict[Remote, Service] = {}
        self._advertisements: dict[Remote, Advertisement] = {}
        self._scanners, self._dialing = set[str](), dict[str, asyncio.Task[Any]]()
        self._bus = await MessageBus(bus_address=self._bus_address).connect()
        self._bus.add_message_handler(self._handle)
        for member in ("NameOwnerChanged", "PropertiesChanged"):
            await self._call(Remote(BUS, "/"), BUS, "AddMatch", "s", f"member='{member}'")
        await self._bus.request_name("org.bluez")
        self._adapter: dict[str, Any] = {
            "Powered": True, "Discoverable": False, "Roles": ["central", "peripheral"],
        }  # fmt: skip
        managers = "org.bluez.GattManager1", "org.bluez.LEAdvertisingManager1"
        self._add(ADAPTER_PATH, {ADAPTER: self._adapter} | {name: {} for name in managers})
        self._spawn(self._scan())

    async def kill(self) -> None:
        self._bus.disconnect()
        self._advertisements.clear()
        self.disconnect_all()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, self._bus.wait_for_disconnect(), return_exceptions=True)

    def disconnect_all(self) -> None:
        for connection in list(self.connections.values()):
            self.disconnect(connection.peer)

    def disconnect(self, peer: BluezDaemon) -> None:
        if peer.path not in self.connections:
            return
        for near, far in (self, peer), (peer, self):
            for path in list(near.connections[far.path].subscribers):
                near._unsubscribe(far.path, path)
        for near, far in (self, peer), (peer, self):
            del near.connections[far.path]
            near._export_services(far)
            near._change(far.path, DEVICE, {"ServicesResolved": False, "Connected": False})

    # D-Bus.

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self._tasks.add(task := asyncio.create_task(coroutine))
        task.add_done_callback(self._tasks.discard)

    def _send(self, message: Message) -> None:
        if self._bus.connected and not self._bus._user_disconnect:
            self._bus.send(message)

    def _handle(self, message: Message) -> bool | None:
        if message.message_type is MessageType.METHOD_CALL:
            self._spawn(self._reply(message))
            return True
        match message.member, message.body:
            case "PropertiesChanged", [_, {"Value": Variant(value=chunk)}, _]:
                self._notify(Remote(message.sender or "", message.path or ""), chunk)
            case "NameOwnerChanged", [name, _, ""]:
                self._forget_program(name)
            case _:
                pass
        return None

    async def _reply(self, message: Message) -> None:
        method = re.sub(r"(?<!^)(?=[A-Z])", "_", message.member or "").lower()
        try:
            if message.path not in {"/", *self._objects}:
                reply = Message.new_error(message, f"{BUS}.Error.UnknownObject", "no such object")
            else:
                signature, *body = await getattr(self, f"_do_{method}")(message) or ("",)
                reply = Message.new_method_return(message, signature, body)
        except BluezError as error:
            reply = Message.new_error(message, f"org.bluez.Error.{error.args[0]}", error.args[1])
        self._send(reply)

    async def _call(
        self, remote: Remote, interface: str, member: str, signature: str = "", *body: object
    ) -> Any:
        call = Message(
            remote.owner, remote.path, interface, member, signature=signature, body=[*body]
        )
        reply = await self._bus.call(call)
        if reply.message_type is MessageType.ERROR:
            raise BluezError("Failed", str(reply.body))
        return reply.body[0] if reply.body else None

    def _tell(self, remote: Remote, member: str, signature: str = "", *body: object) -> None:
        """Call a method of a characteristic, and expect no reply."""
        self._send(
            Message(
                remote.owner, remote.path, CHARACTERISTIC, member,
                flags=MessageFlag.NO_REPLY_EXPECTED, signature=signature, body=[*body],
            )
        )  # fmt: skip

    def _add(self, path: str, interfaces: dict[str, dict[str, Any]]) -> None:
        self._objects[path] = interfaces
        added = {name: variants(properties) for name, properties in interfaces.items()}
        self._send(Message.new_signal("/", OBJECTS, "InterfacesAdded", "oa{sa{sv}}", [path, added]))

    def _remove(self, path: str) -> None:
        body = [path, [*self._objects.pop(path)]]
        self._send(Message.new_signal("/", OBJECTS, "InterfacesRemoved", "oas", body))

    def _change(self, path: str, interface: str, changed: dict[str, Any], *gone: str) -> None:
        self._objects[path][interface] |= changed
        for name in gone:
            del self._objects[path][interface][name]
        body = [interface, variants(changed), [*gone]]
        self._send(Message.new_signal(path, PROPERTIES, "PropertiesChanged", "sa{sv}as", body))

    def _change_device(self, peer: BluezDaemon, changed: dict[str, Any]) -> None:
        if peer.path in self._objects:
            self._change(peer.path, DEVICE, changed)
        else:
            names = {"Address": peer.address, "Alias": peer.address, "Adapter": ADAPTER_PATH}
            states = {"Connected": False, "ServicesResolved": False}
            self._add(peer.path, {DEVICE: names | states | changed})

    def _forget_program(self, owner: str) -> None:
        for remote in [remote for remote in self._advertisements if remote.owner == owner]:
            del self._advertisements[remote]
        for remote in [remote for remote in self._services if remote.owner == owner]:
            del self._services[remote]
            self._announce_services()
        for device_path, connection in self.connections.items():
            for path, owners in list(connection.subscribers.items()):
                owners.discard(owner)
                if not owners:
                    self._unsubscribe(device_path, path)
        self._scanners.discard(owner)

    async def _do_get_managed_objects(self, _: Message) -> tuple[object, ...]:
        return "a{oa{sa{sv}}}", {
            path: {name: variants(properties) for name, properties in interfaces.items()}
            for path, interfaces in self._objects.items()
        }

    async def _do_set(self, message: Message) -> None:
        _, name, variant = message.body
        if self._adapter[name] == variant.value:
            return
        await asyncio.sleep(SETTING_SECONDS)
        self._change(ADAPTER_PATH, ADAPTER, {name: variant.value})
        if not self._adapter["Powered"]:
            self.disconnect_all()
            self._scanners.clear()
            for advertisement in self._advertisements.values():
                advertisement.is_running = False

    # Central role.

    async def _do_set_discovery_filter(self, _: Message) -> None:
        pass

    async def _do_start_discovery(self, message: Message) -> None:
        if message.sender in self._scanners:
            raise BluezError("InProgress", "Operation already in progress")
        self._scanners.add(message.sender or "")
        await asyncio.sleep(START_SCAN_SECONDS)

    async def _do_stop_discovery(self, message: Message) -> None:
        self._scanners.discard(message.sender or "")
        for path, interfaces in self._objects.items():
            if "RSSI" in interfaces.get(DEVICE, {}):
                self._change(path, DEVICE, {}, "RSSI")

    def _running_advertisements(self) -> list[Advertisement]:
        return [entry for entry in self._advertisements.values() if entry.is_running]

    async def _scan(self) -> None:
        while True:
            await asyncio.sleep(ADVERTISING_SECONDS)
            for peer in list(self.neighbors) if self._scanners else ():
                for advertisement in peer._running_advertisements():
                    heard = {
                        "UUIDs": self._cached_uuids.get(peer.path, advertisement.uuids),
                        "ServiceData": advertisement.service_data,
                        "RSSI": next(self._signal_strengths),
                    }
                    self._change_device(peer, heard)

    async def _do_connect(self, message: Message) -> None:
        path, task = message.path or "", asyncio.current_task()
        if path in self.connections or task is None:
            return
        self.dials += 1
        self._dialing[path] = task
        try:
            while True:
                await asyncio.sleep(CONNECT_SECONDS)
                if path in self.connections:
                    await asyncio.Event().wait()
                for peer in list(self.neighbors):
                    if peer.path == path and peer.is_connectable and peer._running_advertisements():
                        self._connect(peer)
                        return
        except asyncio.CancelledError:
            raise BluezError("Failed", "br-connection-canceled") from None
        finally:
            self._dialing.pop(path, None)

    def _connect(self, peer: BluezDaemon) -> None:
        advertisement = peer._running_advertisements()[0]
        if advertisement.offers_classic:
            raise BluezError("NotAvailable", "br-connection-profile-unavailable")
        advertisement.is_running = False
        for near, far in (self, peer), (peer, self):
            near.connections[far.path] = Connection(far, far.path not in near._cached_uuids)
            near._change_device(far, {"Connected": True})
            near._export_services(far)
            near._change_device(far, {"ServicesResolved": True})

    def _export_services(self, peer: BluezDaemon) -> None:
        """Make the objects below a device match its services, or remove them if it has gone."""
        connection = self.connections.get(peer.path)
        wanted: dict[str, dict[str, dict[str, Any]]] = {}
        if connection is not None:
            self._cached_uuids[peer.path] = [service.uuid for service in peer._services.values()]
            mtu = {"MTU": MTU_BYTES} if connection.has_mtu else {}
            for service in peer._services.values():
                parent = f"{peer.path}/service{service.handle:04x}"
                wanted[parent] = {SERVICE: {"UUID": service.uuid, "Device": peer.path}}
                for handle, remote in enumerate(service.characteristics, service.handle + 1):
                    path, uuid = f"{parent}/char{handle:04x}", service.characteristics[remote]
                    connection.characteristics[path] = remote
                    properties = {"UUID": uuid, "Service": parent, "Flags": list[str]()}
                    wanted[path] = {CHARACTERISTIC: properties | mtu}
        for path in sorted(self._objects.keys() - wanted.keys(), reverse=True):
            if path.startswith(f"{peer.path}/"):
                self._remove(path)
        for path in sorted(wanted.keys() - self._objects.keys()):
            self._add(path, wanted[path])

    async def _do_disconnect(self, message: Message) -> None:
        if (dial := self._dialing.get(message.path or "")) is not None:
            dial.cancel()
        if (connection := self.connections.get(message.path or "")) is not None:
            await asyncio.sleep(DISCONNECT_SECONDS)
            if connection is self.connections.get(message.path or ""):
                self.disconnect(connection.peer)

    def _characteristic(self, message: Message) -> tuple[Connection, Remote, dict[str, Variant]]:
        """Return the connection and the peer's object for a call, and the options to pass on."""
        path = message.path or ""
        connection = self.connections[path.partition("/service")[0]]
        options = {"device": Variant("o", self.path), "mtu": Variant("q", MTU_BYTES)}
        return connection, connection.characteristics[path], options

    async def _do_read_value(self, message: Message) -> tuple[object, ...]:
        connection, remote, options = self._characteristic(message)
        call = connection.peer._call(remote, CHARACTERISTIC, "ReadValue", "a{sv}", options)
        return "ay", await call

    async def _do_write_value(self, message: Message) -> None:
        connection, remote, options = self._characteristic(message)
        if len(chunk := message.body[0]) <= WRITE_BYTES_MAX:
            write = partial(connection.peer._tell, remote, "WriteValue", "aya{sv}", chunk, options)
            self._transmit(connection, write)

    def _transmit(self, connection: Connection, deliver: Callable[[], None]) -> None:
        def arrive() -> None:
            if self.connections.get(connection.peer.path) is connection:
                deliver()

        asyncio.get_running_loop().call_later(next(self._channels), arrive)

    async def _do_start_notify(self, message: Message) -> None:
        connection, remote, _ = self._characteristic(message)
        connection.subscribers.setdefault(message.path or "", set()).add(message.sender or "")
        connection.peer._tell(remote, "StartNotify")

    def _unsubscribe(self, device_path: str, path: str) -> None:
        connection = self.connections[device_path]
        del connection.subscribers[path]
        remote = connection.characteristics[path]
        if not connection.peer._subscribers(remote):
            connection.peer._tell(remote, "StopNotify")

    def _on_notification(self, path: str, chunk: bytes) -> None:
        if path in self._objects:
            self._change(path, CHARACTERISTIC, {"Value": chunk})

    # Peripheral role.

    def _subscribers(self, remote: Remote) -> list[tuple[Connection, str]]:
        """Return the connections that are subscribed to `remote`, each with the peer's path."""
        return [
            (near, path)
            for near in self.connections.values()
            for far in [near.peer.connections[self.path]]
            for path in far.subscribers
            if far.characteristics[path] == remote
        ]

    def _notify(self, remote: Remote, chunk: bytes) -> None:
        for connection, path in self._subscribers(remote):
            self._transmit(connection, partial(connection.peer._on_notification, path, chunk))

    def _announce_services(self) -> None:
        for connection in self.connections.values():
            connection.peer._export_services(self)

    async def _do_register_application(self, message: Message) -> None:
        if (root := Remote(message.sender or "", message.body[0])) in self._services:
            raise BluezError("AlreadyExists", "Already Exists")
        objects = await self._call(root, OBJECTS, "GetManagedObjects")
        (uuid,) = (entry[SERVICE]["UUID"].value for entry in objects.values() if SERVICE in entry)
        characteristics = {
            Remote(root.owner, path): entry[CHARACTERISTIC]["UUID"].value
            for path, entry in objects.items()
            if CHARACTERISTIC in entry
        }
        self._services[root] = Service(next(self._handles), uuid, characteristics)
        self._announce_services()

    async def _do_unregister_application(self, message: Message) -> None:
        if self._services.pop(Remote(message.sender or "", message.body[0]), None) is None:
            raise BluezError("DoesNotExist", "Does Not Exist")
        self._announce_services()

    async def _do_register_advertisement(self, message: Message) -> None:
        if (remote := Remote(message.sender or "", message.body[0])) in self._advertisements:
            raise BluezError("AlreadyExists", "Already Exists")
        values = await self._call(remote, PROPERTIES, "GetAll", "s", "org.bluez.LEAdvertisement1")
        uuids = values.get("ServiceUUIDs", Variant("as", [])).value
        data = values.get("ServiceData", Variant("a{sv}", {})).value
        # The flags take 3 bytes. Any other field has a header of 2 bytes and a UUID of 16.
        size = 3 + 18 * len(uuids) + sum(18 + len(variant.value) for variant in data.values())
        if size > ADVERTISEMENT_BYTES_MAX or values["Type"].value != "peripheral":
            raise BluezError("Failed", "Failed to parse advertisement.")
        self._advertisements[remote] = Advertisement(uuids, data, self._adapter["Discoverable"])

    async def _do_unregister_advertisement(self, message: Message) -> None:
        if self._advertisements.pop(Remote(message.sender or "", message.body[0]), None) is None:
            raise BluezError("DoesNotExist", "Does Not Exist")
