"""Fault-injecting TCP proxies on loopback, one for each ordered pair of node processes.

Nodes have only the proxies' addresses for their peers. A proxy splits each stream into segments,
and the network model decides when each segment arrives and whether it is corrupted. As with TCP
retransmission, a lost segment is only delayed, and a segment on a cut link waits until the link
heals. A flipped bit is delivered, so the nodes' encryption must detect it. Connections are reset
with RST.
"""

import math
import socket
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import permutations

import trio

from netsim.model.distributions import US_PER_MS, US_PER_S
from netsim.model.network_model import Integrity, NetworkModel
from netsim.model.trace import Trace

LOOPBACK = "127.0.0.1"
SEGMENT_BYTES = 16 << 10
SEGMENTS_MAX = 16
"""Limit on segments in flight per direction of a connection. At the limit, reading pauses."""
QUEUE_US_MAX, PACKET_BYTES = 500_000, 1_400
"""The queueing delay above which a proxy waits and then reads only `PACKET_BYTES` at a time.

A bandwidth limit causes such a delay. A segment's arrival time is fixed when the proxy reads it.
The proxy therefore leaves the rest of a backlog in the socket, so that a later partition, or the
end of the bandwidth limit, still affects that data.
"""
UNDETECTED_BYTES_MAX = 256 << 10
"""A node that accepts this many bytes after a flipped bit has failed to detect it.

The limit is larger than any encrypted record.
"""
_Segment = tuple[float, bytes, bool]
"""Arrival time on trio's clock, the data, and whether a bit was flipped."""
_RESET = struct.pack("ii", 1, 0)
"""SO_LINGER with a zero timeout, which makes closing a socket send RST (see socket(7))."""


@dataclass(slots=True, eq=False)
class _Connection:
    """A proxied connection that node `a` dialed to node `b`."""

    a: int
    b: int
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    sockets: list[trio.SocketStream] = field(default_factory=list)
    is_corrupted: bool = False
    bytes_after_corruption: int = 0

    def reset(self) -> None:
        """Reset both ends of the connection. Any task may call this."""
        for stream in self.sockets:
            with suppress(OSError):
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
        self.scope.cancel()


class Proxies:
    """The proxies between all node processes of one table. Call `listen`, then `run`."""

    def __init__(self, model: NetworkModel, trace: Trace, ports: Sequence[int]) -> None:
        """Create the proxies between the nodes, and start counting `now_us` from zero.

        `ports` has the loopback port on which each node listens.
        """
        self.model = model
        self.resets = 0
        self.on_undetected_corruption: Callable[[int, int], None] = lambda _a, _b: None
        """Called with the sender and the receiver if the receiver misses a flipped bit.

        The bit counts as missed once the receiver has accepted over `UNDETECTED_BYTES_MAX` more
        bytes on that connection.
        """
        self._trace = trace
        self._ports = ports
        self._started = trio.current_time()
        self._listeners: dict[tuple[int, int], trio.SocketListener] = {}
        self._connections: list[_Connection] = []
        self._waiting = trio.lowlevel.ParkingLot()

    @property
    def now_us(self) -> int:
        """Microseconds since the clock was started or reset."""
        return round((trio.current_time() - self._started) * US_PER_S)

    @property
    def now_ms(self) -> int:
        """Milliseconds since the clock was started or reset."""
        return self.now_us // US_PER_MS

    def reset_clock(self) -> None:
        """Reset the clock and the links' state, so that node startup is not part of the run."""
        self._started = trio.current_time()
        for node in range(len(self._ports)):
            self.model.reset_node(node)

    async def listen(self) -> None:
        """Open a listener for each ordered pair of nodes."""
        for pair in permutations(range(len(self._ports)), 2):
            [self._listeners[pair]] = await trio.open_tcp_listeners(0, host=LOOPBACK)

    def address(self, a: int, b: int) -> str:
        """Return the address at which node `a` reaches node `b`: a proxy, unless they are equal."""
        port = self._ports[b] if a == b else self._listeners[a, b].socket.getsockname()[1]
        return f"{LOOPBACK}:{port}"

    async def run(self) -> None:
        """Accept and forward connections until cancelled."""
        async with trio.open_nursery() as nursery:
            for (a, b), listener in self._listeners.items():
                nursery.start_soon(trio.serve_listeners, partial(self._connect, a, b), [listener])

    def unblock(self, pairs: Sequence[tuple[int, int]]) -> None:
        """Undo one cut of each of these links, and retry the segments that were waiting.

        A link that several faults have cut stays blocked until every cut is undone.
        """
        self.model.unblock(pairs)
        self._waiting.unpark_all()

    def heal(self) -> None:
        """End all network faults, and retry the segments that were waiting."""
        self.model.heal()
        self._waiting.unpark_all()

    def reset_connections(self, nodes: Sequence[int]) -> list[int]:
        """Reset every connection to or from these nodes, and return the nodes that had one."""
        hit = [each for each in self._connections if each.a in nodes or each.b in nodes]
        for connection in hit:
            self.resets += 1
            connection.reset()
        return [node for node in nodes if any(node in {each.a, each.b} for each in hit)]

    async def _connect(self, a: int, b: int, client: trio.SocketStream) -> None:
        """Connect to node `b`, and forward data in both directions until the connection ends."""
        connection = _Connection(a, b, sockets=[client])
        self._connections.append(connection)
        try:
            with connection.scope:
                arrival, _ = await self._schedule_segment(a, b, b"")
                await trio.sleep_until(arrival)
                server = await trio.open_tcp_stream(LOOPBACK, self._ports[b])
                connection.sockets.append(server)
                async with server, trio.open_nursery() as nursery:
                    nursery.start_soon(self._forward, connection, client, server, a, b)
                    nursery.start_soon(self._forward, connection, server, client, b, a)
        except* OSError, trio.BrokenResourceError, trio.ClosedResourceError:
            connection.reset()  # One end closed, or node `b` is not listening.
        finally:
            self._connections.remove(connection)

    async def _forward(
        self,
        connection: _Connection,
        source: trio.SocketStream,
        sink: trio.SocketStream,
        a: int,
        b: int,
    ) -> None:
        """Forward one direction of a connection until end of stream."""
        send_channel, receive_channel = trio.open_memory_channel[_Segment](SEGMENTS_MAX)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._deliver, connection, sink, receive_channel, (a, b))
            async with send_channel:
                while data := await source.receive_some(await self._wait_for_queue(a, b)):
                    arrival, mutation = await self._schedule_segment(a, b, data)
                    flipped = mutation is Integrity.CORRUPT
                    await send_channel.send((arrival, mutation.apply_to(data), flipped))

    async def _wait_for_queue(self, a: int, b: int) -> int:
        """Wait until a link's queue is short, and return the number of bytes to read next."""
        excess_us = self.model.queue_free_us(a, b) - self.now_us - QUEUE_US_MAX
        if excess_us <= 0:
            return SEGMENT_BYTES
        await trio.sleep(excess_us / US_PER_S)
        return PACKET_BYTES

    async def _deliver(
        self,
        connection: _Connection,
        sink: trio.SocketStream,
        segments: trio.MemoryReceiveChannel[_Segment],
        direction: tuple[int, int],
    ) -> None:
        async for arrival, data, flipped in segments:
            await trio.sleep_until(arrival)
            await sink.send_all(data)
            connection.is_corrupted = connection.is_corrupted or flipped
            connection.bytes_after_corruption += len(data) if connection.is_corrupted else 0
            if connection.bytes_after_corruption > UNDETECTED_BYTES_MAX:
                self.on_undetected_corruption(*direction)
        await sink.send_eof()

    async def _schedule_segment(self, a: int, b: int, data: bytes) -> tuple[float, Integrity]:
        """Return a segment's arrival time on trio's clock, and whether it arrives corrupted.

        This waits while the link is cut, and retries a segment that the network model refuses.
        """
        is_first_attempt = True
        while True:
            is_cut = (a, b) in self.model.blocked
            deliveries = self.model.submit(self.now_us, a, b, len(data))
            if deliveries:
                [(at_us, mutation)] = deliveries
                if data:
                    self._trace.segment(self.now_ms, a, b, at_us // US_PER_MS, len(data))
                return self._started + at_us / US_PER_S, mutation if data else Integrity.INTACT
            if is_first_attempt and data:
                self._trace.segment(self.now_ms, a, b, -1, len(data))
            is_first_attempt = False
            with trio.move_on_after(math.inf if is_cut else self.model.retry_us() / US_PER_S):
                await self._waiting.park()
