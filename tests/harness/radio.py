"""A model of Bluetooth LE adapters that share a room, for runs on a simulated clock.

It stands in for `transport.ble.adapter.Bluetooth`, so everything from `ChunkStream` upward is the
product's code. A chunk waits for the next connection event, and then occupies both adapters for
its size divided by the rate. The model loses nothing, and an adapter always advertises.
"""

import math
import random
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

import trio

from transport.base import LinkFault, LinkRefused
from transport.ble.asyncio_bridge import ChunkStream
from transport.ble.chunking import CHUNK_BYTES_MAX
from transport.ble.gatt import CONNECTIONS_MAX

HEADER_BYTES = 7
"""The L2CAP and ATT headers of one chunk."""
CONNECTION_INTERVAL_SECONDS = 0.04
SCAN_STEP_SECONDS, SCAN_STEPS = 0.5, 10
"""A scan finds an adapter in range after one step, and gives up after all steps."""
CONNECT_SECONDS = 1.5
"""The time to connect and to discover the service. An adapter makes one connection at a time."""


@dataclass
class Radio:
    """The air between the adapters.

    Attributes:
        bytes_per_second: What each adapter can send and receive together.
        is_in_range: Tells whether the adapters with two indices reach each other.
        nursery: Runs the connections.
        rng: Chooses the timing of connection events, and which adapter a scan finds first.
        bytes_sent: All bytes that have crossed the air, with the headers of the chunks.
    """

    bytes_per_second: float
    is_in_range: Callable[[int, int], bool]
    nursery: trio.Nursery
    rng: random.Random
    adapters: list[Adapter] = field(default_factory=list)
    bytes_sent: int = 0


@dataclass(frozen=True, slots=True)
class Advertisement:
    """An adapter that a scan has found."""

    service_uuid: str
    adapter: Adapter


class Connection:
    """One end of a connection, with the attributes of `BleConnection` that a stream uses."""

    chunk_bytes = CHUNK_BYTES_MAX
    other: Connection

    def __init__(self, adapter: Adapter, remote: str, first_event_at: float) -> None:
        """Add the connection to `adapter`. `other` must be set before it is used."""
        self.adapter, self.remote = adapter, remote
        self.incoming = deque[bytes]()
        self.is_closed = False
        self.on_change: Callable[[], None] = lambda: None
        self._first_event_at = first_event_at
        self._queue, self._queued = trio.open_memory_channel[tuple[float, bytes]](math.inf)
        adapter.connections.add(self)

    def send(self, chunk: bytes) -> None:
        """Queue a chunk for the next connection event."""
        elapsed = trio.current_time() - self._first_event_at
        events = math.floor(elapsed / CONNECTION_INTERVAL_SECONDS) + 1
        event_at = self._first_event_at + events * CONNECTION_INTERVAL_SECONDS
        self._queue.send_nowait((event_at, chunk))

    async def transmit(self) -> None:
        """Carry the queued chunks to the other end, until the connection is closed."""
        radio, adapters = self.adapter.radio, (self.adapter, self.other.adapter)
        async for event_at, chunk in self._queued:
            await trio.sleep_until(event_at)
            if self.is_closed:
                return
            size = len(chunk) + HEADER_BYTES
            for adapter in adapters:
                start = max(adapter.busy_until, trio.current_time())
                adapter.busy_until = start + size / radio.bytes_per_second
            await trio.sleep_until(max(adapter.busy_until for adapter in adapters))
            radio.bytes_sent += size
            self.other.incoming.append(chunk)
            self.other.on_change()

    def close_after(self, seconds: float) -> None:
        """Close both ends after `seconds`."""
        self.adapter.radio.nursery.start_soon(self._close, seconds)

    async def _close(self, seconds: float) -> None:
        await trio.sleep(seconds)
        for end in (self, self.other):
            if not end.is_closed:
                end.is_closed = True
                end.adapter.connections.discard(end)
                end.on_change()


class Adapter:
    """One computer's adapter, with the methods of `Bluetooth` that a table uses."""

    def __init__(self, radio: Radio, *, can_listen: bool = True) -> None:
        """Put the adapter into `radio`. Without `can_listen` it only dials, as on Windows."""
        self.radio, self.index = radio, len(radio.adapters)
        self.connections = set[Connection]()
        self.busy_until = 0.0
        self.services: dict[str, Callable[[ChunkStream], None]] = {}
        self.can_listen = can_listen
        self._lock = trio.Lock()
        radio.adapters.append(self)

    async def advertise(self, service_uuid: str, on_accept: Callable[[ChunkStream], None]) -> None:
        """Accept connections until cancelled."""
        if self.can_listen:
            self.services[service_uuid] = on_accept
        await trio.sleep_forever()

    async def find_device(self, service_uuids: Collection[str]) -> Advertisement | None:
        """Return one of the adapters in range that advertise any of the services, or None."""
        async with self._lock:
            for _ in range(SCAN_STEPS):
                await trio.sleep(SCAN_STEP_SECONDS)
                found = [
                    Advertisement(service_uuid, other)
                    for other in self.radio.adapters
                    for service_uuid in other.services
                    if service_uuid in service_uuids
                    and self.radio.is_in_range(self.index, other.index)
                ]
                if found:
                    return self.radio.rng.choice(found)
        return None

    async def connect(self, found: Advertisement) -> ChunkStream:
        """Connect to an adapter that a scan has found. Raises `LinkRefused` if either is full."""
        async with self._lock:
            await trio.sleep(CONNECT_SECONDS)
        other = found.adapter
        if max(len(self.connections), len(other.connections)) >= CONNECTIONS_MAX:
            raise LinkRefused(LinkFault.BROKEN, "no free slot")
        first_event_at = self.radio.rng.uniform(0, CONNECTION_INTERVAL_SECONDS)
        near = Connection(self, f"adapter {other.index}", first_event_at)
        far = Connection(other, f"adapter {self.index}", first_event_at)
        near.other, far.other = far, near
        for end in (near, far):
            self.radio.nursery.start_soon(end.transmit)
        other.services[found.service_uuid](ChunkStream(far))  # type: ignore[arg-type]  # a model
        return ChunkStream(near)  # type: ignore[arg-type]  # a model
