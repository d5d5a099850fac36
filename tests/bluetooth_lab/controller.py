"""Bluetooth 5 controllers that share a radio with a range, a delay and a limited bandwidth.

They implement only the HCI commands that Linux needs (Bluetooth Core, Vol 4, Part E, 7). Like a
laptop's, they claim classic Bluetooth too, but a classic connection always fails.
"""

import itertools
import math
import random
import struct
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import IntEnum

import trio

BYTES_PER_SECOND = 20_000
"""What one adapter can send and receive together."""
INTERVAL_SECONDS = 0.045
FEATURES_SECONDS = 1
"""The time from a new connection to its first use, stretched for the slow emulated processors.

If bluetoothd 5.82 has not run in that time, it never reports the connection, and the dial fails.
"""
CONNECTIONS_MAX = 7
COMMAND_PACKET, DATA_PACKET, EVENT_PACKET = 1, 2, 4
CONTINUATION, FIRST_FRAGMENT, HANDLE_MASK = 0x1000, 0x2000, 0xFFF
CONNECTABLE, SCANNABLE, SCAN_RESPONSE = 1, 2, 8
CENTRAL, PERIPHERAL = 0, 1


class Status(IntEnum):
    SUCCESS = 0x00
    UNKNOWN_CONNECTION = 0x02
    PAGE_TIMEOUT = 0x04
    CONNECTION_TIMEOUT = 0x08
    LIMIT_EXCEEDED = 0x09
    DISALLOWED = 0x0C
    ENDED_LOCALLY = 0x16


class Command(IntEnum):
    CONNECT_CLASSIC = 0x0405
    DISCONNECT = 0x0406
    RESET = 0x0C03
    READ_ADDRESS = 0x1009
    CANCEL_CONNECT = 0x200E
    UPDATE_CONNECTION = 0x2013
    READ_PEER_FEATURES = 0x2016
    SET_ADVERTISING_PARAMETERS = 0x2036
    SET_ADVERTISING_DATA = 0x2037
    ENABLE_ADVERTISING = 0x2039
    REMOVE_ADVERTISING_SET = 0x203C
    CLEAR_ADVERTISING_SETS = 0x203D
    SET_SCAN_PARAMETERS = 0x2041
    ENABLE_SCANNING = 0x2042
    CONNECT = 0x2043


class Event(IntEnum):
    CLASSIC_CONNECTED = 0x03
    DISCONNECTED = 0x05
    COMMAND_COMPLETE = 0x0E
    COMMAND_STATUS = 0x0F
    PACKETS_SENT = 0x13
    LOW_ENERGY = 0x3E


class LowEnergyEvent(IntEnum):
    CONNECTION_UPDATED = 0x03
    PEER_FEATURES = 0x04
    CONNECTED = 0x0A
    ADVERTISEMENT = 0x0D
    ADVERTISING_ENDED = 0x12


PROCEDURES = {
    Command.CONNECT, Command.CONNECT_CLASSIC, Command.DISCONNECT,
    Command.UPDATE_CONNECTION, Command.READ_PEER_FEATURES,
}  # fmt: skip
"""The commands that are answered with a status at once, and with their result later."""
SUPPORTED_COMMANDS = {0: 0x20, 25: 0xB7, 26: 0xFF, 27: 0x27, 36: 0xFE, 37: 0xE3}
LOW_ENERGY_FEATURES = bytes((0x08, 0x10, 0, 0, 0, 0, 0, 0))  # with extended advertising
FIXED_REPLIES = {
    0x0C14: bytes(248),  # name
    0x0C23: bytes(3),  # class of device
    0x0C25: b"\x60\0",  # voice setting
    0x0C38: b"\x01",  # number of inquiry access codes
    0x0C39: b"\x01\x33\x8b\x9e",  # inquiry access codes
    0x1001: struct.pack("<BHBHH", 9, 0, 9, 0xFFFF, 0),  # version 5.0
    0x1002: bytes(SUPPORTED_COMMANDS.get(index, 0) for index in range(64)),
    0x1003: bytes((0, 0, 0, 0, 0x40, 0, 0x02, 0)),  # features: Low Energy and classic
    0x1005: struct.pack("<HBHH", 1021, 64, 8, 1),  # classic buffers
    0x2002: struct.pack("<HB", 251, 12),  # buffers
    0x2003: LOW_ENERGY_FEATURES,
    0x200F: b"\x10",  # size of the accept list
    0x201C: b"\xff\xff\xff\xff\xff\x03\0\0",  # all combinations of roles
    0x2036: b"\0",  # transmit power
    0x203A: b"\xfb\0",  # size of the advertising data
    0x203B: b"\x04",  # number of advertising sets
}


@dataclass
class Air:
    """What the controllers in a room share. Their tasks run in `nursery`."""

    nursery: trio.Nursery
    controllers: list[Controller] = field(default_factory=list)
    out_of_range: list[set[Controller]] = field(default_factory=list)
    handles: itertools.count[int] = field(default_factory=lambda: itertools.count(1))
    rng: random.Random = field(default_factory=lambda: random.Random(0))


@dataclass
class AdvertisingSet:
    properties: int = 0
    interval_seconds: float = 1.28
    data: bytes = b""
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


@dataclass
class Connection:
    """One end of a connection. `outbox` holds packets, each with the time at which it arrives."""

    peer: Controller
    outbox: trio.MemorySendChannel[tuple[float, bytes]]


class Controller:
    """The controller of one computer. `to_host` takes its packets for the kernel."""

    def __init__(
        self, air: Air, to_host: Callable[[bytes], None], log: Callable[[str], None]
    ) -> None:
        self._air, self._to_host, self._log = air, to_host, log
        air.controllers.append(self)
        self._address = bytes((len(air.controllers), 0, 0, 1, 0xAA, 0))
        self._sets: dict[int, AdvertisingSet] = {}
        self._connections: dict[int, Connection] = {}
        self._reported = set[tuple[Controller, bytes]]()
        self._is_scanning = self._requests_responses = self._filters_duplicates = False
        self._dialing: bytes | None = None
        self._busy_until = 0.0

    def from_host(self, packet: bytes) -> None:
        """Handle a command or a data packet, which begins with its type."""
        opcode = int.from_bytes(packet[1:3], "little")
        if packet[0] == DATA_PACKET:
            self._send_data(opcode, packet[3:])
        elif opcode in PROCEDURES:
            self._start_procedure(opcode, packet[4:])
        elif opcode == Command.CANCEL_CONNECT and (address := self._dialing) is not None:
            self._dialing = None
            self._event(Event.COMMAND_COMPLETE, struct.pack("<BHB", 1, opcode, Status.SUCCESS))
            self._report_connection(Status.UNKNOWN_CONNECTION, 0, CENTRAL, address)
        else:
            self._execute(opcode, packet[4:])
            status = Status.DISALLOWED if opcode == Command.CANCEL_CONNECT else Status.SUCCESS
            replies = FIXED_REPLIES | {Command.READ_ADDRESS: self._address}
            reply = struct.pack("<BHB", 1, opcode, status) + replies.get(opcode, b"")
            self._event(Event.COMMAND_COMPLETE, reply)

    def lose(self, peer: Controller) -> None:
        """End the connection to a controller that has moved out of range."""
        for handle, connection in list(self._connections.items()):
            if connection.peer is peer:
                self._disconnect(handle, Status.CONNECTION_TIMEOUT, Status.CONNECTION_TIMEOUT)

    def _event(self, code: Event, body: bytes) -> None:
        self._to_host(bytes((EVENT_PACKET, code, len(body))) + body)

    def _low_energy_event(self, code: LowEnergyEvent, body: bytes) -> None:
        self._event(Event.LOW_ENERGY, bytes((code,)) + body)

    def _execute(self, opcode: int, body: bytes) -> None:
        match opcode:
            case Command.RESET:
                self._execute(Command.CLEAR_ADVERTISING_SETS, b"")
                self._is_scanning, self._dialing = False, None
                for handle in list(self._connections):
                    self._disconnect(handle, None, Status.CONNECTION_TIMEOUT)
            case Command.SET_ADVERTISING_PARAMETERS:
                entry = self._sets.setdefault(body[0], AdvertisingSet())
                entry.properties = body[1]
                entry.interval_seconds = int.from_bytes(body[3:6], "little") * 0.000625
            case Command.SET_ADVERTISING_DATA:
                self._sets.setdefault(body[0], AdvertisingSet()).data = body[4 : 4 + body[3]]
            case Command.ENABLE_ADVERTISING:
                for number in self._sets.keys() & set(body[2::4][: body[1]] or self._sets):
                    entry = self._sets[number]
                    self._log(
                        f"advertising={body[0]} {entry.interval_seconds} s {entry.data.hex()}"
                    )
                    entry.scope.cancel()
                    if body[0]:
                        entry.scope = trio.CancelScope()
                        self._air.nursery.start_soon(self._advertise, number, entry, entry.scope)
            case Command.REMOVE_ADVERTISING_SET | Command.CLEAR_ADVERTISING_SETS:
                for number in self._sets.keys() & set(body or self._sets):
                    self._sets.pop(number).scope.cancel()
            case Command.SET_SCAN_PARAMETERS:
                self._requests_responses = bool(body[3])
            case Command.ENABLE_SCANNING:
                self._is_scanning, self._filters_duplicates = bool(body[0]), bool(body[1])
                self._reported.clear()
                self._log(f"scanning={body[0]} active={self._requests_responses}")
            case _:  # The other commands change nothing that this model has.
                pass

    def _start_procedure(self, opcode: int, body: bytes) -> None:
        handle, status = int.from_bytes(body[:2], "little"), Status.SUCCESS
        if opcode in {Command.CONNECT, Command.CONNECT_CLASSIC}:
            if len(self._connections) >= CONNECTIONS_MAX:
                status = Status.LIMIT_EXCEEDED
        elif handle not in self._connections:
            status = Status.UNKNOWN_CONNECTION
        self._event(Event.COMMAND_STATUS, struct.pack("<BBH", status, 1, opcode))
        match None if status else opcode:
            case Command.CONNECT:
                self._log(f"dials {body[3]}")
                self._dialing = body[3:9]
            case Command.CONNECT_CLASSIC:
                self._log(f"dials {body[0]} over classic Bluetooth")
                result = struct.pack("<BH6sBB", Status.PAGE_TIMEOUT, 0, body[:6], 1, 0)
                self._event(Event.CLASSIC_CONNECTED, result)
            case Command.DISCONNECT:
                self._disconnect(handle, Status.ENDED_LOCALLY, body[2])
            case Command.UPDATE_CONNECTION:
                parameters = b"\0" + body[:2] + body[4:10]
                self._low_energy_event(LowEnergyEvent.CONNECTION_UPDATED, parameters)
            case Command.READ_PEER_FEATURES:
                self._air.nursery.start_soon(self._read_peer_features, handle)
            case _:
                pass

    async def _read_peer_features(self, handle: int) -> None:
        await trio.sleep(FEATURES_SECONDS)
        if handle in self._connections:
            features = struct.pack("<BH", Status.SUCCESS, handle) + LOW_ENERGY_FEATURES
            self._low_energy_event(LowEnergyEvent.PEER_FEATURES, features)

    async def _advertise(self, number: int, entry: AdvertisingSet, scope: trio.CancelScope) -> None:
        """Advertise until a central connects, which ends an advertising set (Part E, 7.8.56)."""
        with scope:
            await trio.sleep(0.01)
            while not scope.cancel_called:
                for other in self._air.controllers:
                    if other is self or {self, other} in self._air.out_of_range:
                        continue
                    if other._dialing == self._address and self._can_accept(other, entry):
                        self._accept(other, number)
                        return
                    other._hear(self, entry)
                await trio.sleep(entry.interval_seconds + self._air.rng.uniform(0, 0.01))

    def _can_accept(self, central: Controller, entry: AdvertisingSet) -> bool:
        peers = [connection.peer for connection in self._connections.values()]
        is_free = central not in peers and len(peers) < CONNECTIONS_MAX
        return is_free and bool(entry.properties & CONNECTABLE)

    def _accept(self, central: Controller, number: int) -> None:
        handle, central._dialing = next(self._air.handles), None
        for near, far, role in (central, self, CENTRAL), (self, central, PERIPHERAL):
            outbox, packets = trio.open_memory_channel[tuple[float, bytes]](math.inf)
            near._connections[handle] = Connection(far, outbox)
            near._report_connection(Status.SUCCESS, handle, role, far._address)
            self._air.nursery.start_soon(near._deliver, handle, packets)
        ended = struct.pack("<BBHB", Status.SUCCESS, number, handle, 0)
        self._low_energy_event(LowEnergyEvent.ADVERTISING_ENDED, ended)

    def _hear(self, sender: Controller, entry: AdvertisingSet) -> None:
        is_duplicate = self._filters_duplicates and (sender, entry.data) in self._reported
        if not self._is_scanning or is_duplicate:
            return
        self._reported.add((sender, entry.data))
        reports = [(entry.properties, entry.data)]
        if self._requests_responses and entry.properties & SCANNABLE:
            reports.append((entry.properties | SCAN_RESPONSE, b""))
        for kind, data in reports:
            strength = self._air.rng.randint(-65, -55)
            fields = (1, kind, 0, sender._address, 1, 0, 0xFF, 127, strength, len(data))
            header = struct.pack("<BHB6sBBBbb9xB", *fields)
            self._low_energy_event(LowEnergyEvent.ADVERTISEMENT, header + data)

    def _report_connection(self, status: Status, handle: int, role: int, address: bytes) -> None:
        self._log(f"connected to {address[0]} as {('central', 'peripheral')[role]}: {status.name}")
        fields = (status, handle, role, 0, address, round(INTERVAL_SECONDS * 800), 0, 42)
        self._low_energy_event(LowEnergyEvent.CONNECTED, struct.pack("<BHBB6s12xHHHx", *fields))

    def _disconnect(self, handle: int, own_reason: int | None, peer_reason: int) -> None:
        peer = self._connections[handle].peer
        self._log(f"disconnects {peer._address[0]}")
        for end, reason in (self, own_reason), (peer, peer_reason):
            end._connections.pop(handle).outbox.close()
            if reason is not None:
                end._event(Event.DISCONNECTED, struct.pack("<BHB", 0, handle, reason))

    def _send_data(self, header: int, data: bytes) -> None:
        """Send a packet after the next connection event. It occupies both adapters."""
        handle = header & HANDLE_MASK
        if (connection := self._connections.get(handle)) is None:
            return
        peer = connection.peer
        if not header & CONTINUATION:
            self._log(f"data to {peer._address[0]}: {data[2:16].hex(' ')}")
        next_event = math.ceil(trio.current_time() / INTERVAL_SECONDS) * INTERVAL_SECONDS
        start = max(next_event, self._busy_until, peer._busy_until)
        self._busy_until = peer._busy_until = start + len(data) / BYTES_PER_SECOND
        flagged_handle = handle | (header & CONTINUATION or FIRST_FRAGMENT)
        packet = struct.pack("<BH", DATA_PACKET, flagged_handle) + data
        connection.outbox.send_nowait((self._busy_until, packet))

    async def _deliver(
        self, handle: int, packets: trio.MemoryReceiveChannel[tuple[float, bytes]]
    ) -> None:
        async for arrival, packet in packets:
            await trio.sleep_until(arrival)
            if (connection := self._connections.get(handle)) is None:
                return
            connection.peer._to_host(packet)
            self._event(Event.PACKETS_SENT, struct.pack("<BHH", 1, handle, 1))
