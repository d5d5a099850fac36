"""BLE streams through bleak and GATT, on Bumble's virtual controllers (PROTOCOL 14.4)."""

import asyncio
from collections.abc import Callable, Sequence

import pytest
import trio
import trio.lowlevel
from bleak import BleakClient

from tests.transport.ble.virtual_radio import computers
from transport.asyncio_thread import asyncio_thread
from transport.base import LinkClosed, LinkFault
from transport.ble.adapter import SERVICE_UUID_PREFIX, Bluetooth, DiscoveredDevice
from transport.ble.asyncio_bridge import QUEUE_CHUNKS_MAX, BleConnection, ChunkStream
from transport.ble.gatt import LINK_UUIDS, SLOT_UUID
from transport.framing import join_frames
from transport.stream_carrier import StreamCarrier

pytestmark = pytest.mark.extended

NAME = f"{SERVICE_UUID_PREFIX}9a51-2d6f7c3eabcd"


async def connect_pair(
    central: Bluetooth, peripheral: Bluetooth, name: str, nursery: trio.Nursery
) -> tuple[ChunkStream, ChunkStream]:
    """Advertise `name` on the peripheral and connect the central. Return both stream ends."""
    incoming_sender, incoming = trio.open_memory_channel[ChunkStream](1)
    nursery.start_soon(peripheral.advertise, name, incoming_sender.send_nowait)
    discovered: DiscoveredDevice | None = None
    while discovered is None:
        discovered = await central.find_device([name])
    return await central.connect(discovered), await incoming.receive()


async def read(stream: ChunkStream, size: int) -> bytes:
    """Read at least `size` bytes from a stream."""
    received = b""
    while len(received) < size:
        data = await stream.receive_some()
        assert data, f"the stream ended after {len(received)} bytes"
        received += data
    return received


async def wait_until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110  (the asyncio thread signals no event)
        await trio.sleep(0.01)


async def assert_echo(left: ChunkStream, right: ChunkStream, data: bytes) -> None:
    """Send `data` from `left` to `right` and back, and check that it is unchanged."""

    async def echo() -> None:
        await right.send_all(await read(right, len(data)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(echo)
        nursery.start_soon(left.send_all, data)
        assert await read(left, len(data)) == data


@pytest.mark.slow
async def test_ble_stream_carries_data_both_ways_and_signals_its_close_to_the_peer() -> None:
    async with computers(2) as (_, (one, two), nursery):
        left, right = await connect_pair(one, two, NAME, nursery)
        await assert_echo(left, right, bytes(range(256)) * 200)
        await left.send_all(b"the last words")
        await left.aclose()
        assert await read(right, 14) == b"the last words"
        assert await right.receive_some() == b""
        await right.aclose()


@pytest.mark.slow
async def test_two_streams_in_opposite_roles_share_a_connection_and_close_independently() -> None:
    other = NAME[:-1] + "0"
    async with computers(2) as (radio, (one, two), nursery):
        left, right = await connect_pair(one, two, NAME, nursery)
        second, first = await connect_pair(two, one, other, nursery)
        assert [len(device.connections) for device in radio.devices] == [1, 1]
        await assert_echo(first, second, bytes(5000))
        await second.aclose()
        assert await first.receive_some() == b""
        await first.aclose()
        await wait_until(lambda: first._connection.is_closed and second._connection.is_closed)
        await assert_echo(left, right, bytes(5000))
        await left.aclose()
        await right.aclose()
        await wait_until(lambda: not any(device.connections for device in radio.devices))


async def test_disconnect_in_mid_frame_ends_both_sides_and_the_central_can_reconnect() -> None:
    async with computers(2) as (radio, (one, two), nursery):
        left, right = await connect_pair(one, two, NAME, nursery)
        carrier = StreamCarrier(right, "left")
        await left.send_all(join_frames([b"whole", bytes(60_000)])[:3_000])
        assert await carrier.receive_frames() == [b"whole"]
        nursery.start_soon(one._thread.call, radio.disconnect_all())
        with pytest.raises(LinkClosed) as ended:
            await carrier.receive_frames()
        assert ended.value.fault is LinkFault.BROKEN
        assert await left.receive_some() == b""
        with pytest.raises(trio.BrokenResourceError):
            await left.send_all(b"too late")
        discovered = await one.find_device([NAME])
        assert discovered is not None
        new_stream = await one.connect(discovered)
        await new_stream.send_all(b"here I am")


async def write_raw_chunks(
    adapter: Bluetooth,
    discovered: DiscoveredDevice,
    chunks: Sequence[bytes],
    *,
    slot: int | None = None,
) -> None:
    """Write raw chunks to a link characteristic, bypassing the chunk protocol.

    The chunks go to the slot that the peripheral assigned, unless `slot` names another.
    """
    client = BleakClient(discovered.device, backend=adapter._backend.client)
    await client.connect()
    assigned_slot = await client.read_gatt_char(SLOT_UUID)
    link = LINK_UUIDS[assigned_slot[0] if slot is None else slot]
    for chunk in chunks:
        await client.write_gatt_char(link, chunk, response=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("chunks", "reason"),
    [
        ([b"\0\0fine", b"\2\0one is missing"], "out of sequence"),
        ([b"\0\1I have read what you never sent"], "more chunks than were sent"),
        ([bytes((i, 0)) + bytes(510) for i in range(200)], "without waiting"),
    ],
)
async def test_stream_breaks_when_the_bluetooth_central_violates_the_chunk_protocol(
    chunks: Sequence[bytes], reason: str
) -> None:
    async with computers(2) as (_, (one, two), nursery):
        incoming_sender, incoming = trio.open_memory_channel[ChunkStream](1)
        nursery.start_soon(two.advertise, NAME, incoming_sender.send_nowait)
        discovered = await one.find_device([NAME])
        assert discovered is not None
        nursery.start_soon(one._thread.call, write_raw_chunks(one, discovered, chunks))
        stream = await incoming.receive()
        while not stream._has_ended:
            await stream._changed.wait()
        with pytest.raises(trio.BrokenResourceError, match=reason):
            await read(stream, 1 << 20)


@pytest.mark.slow
async def test_bluetooth_writes_to_another_devices_connection_slot_are_ignored() -> None:
    async with computers(3) as (_, (one, two, three), nursery):
        left, right = await connect_pair(one, two, NAME, nursery)
        discovered = await three.find_device([NAME])
        assert discovered is not None
        await three._thread.call(
            write_raw_chunks(three, discovered, [b"\0\0not mine", b"\1\0"], slot=0)
        )
        await assert_echo(left, right, b"as if nothing had happened")


@pytest.mark.parametrize("direction", ["in", "out"])
async def test_ble_connection_closes_when_its_send_or_receive_queue_overflows(
    direction: str,
) -> None:
    async with asyncio_thread() as thread:
        changed, disconnects = trio.Event(), []

        async def create_connection() -> BleConnection:
            async def send_forever(_: bytes) -> None:
                await asyncio.Event().wait()

            async def drop_connection() -> None:
                disconnects.append(True)

            connection = BleConnection(
                thread, connections, "somebody", 100, send_forever, drop_connection
            )
            connection.on_change = changed.set
            if direction == "in":
                for _ in range(1000):
                    connection.receive(b"chunk")
            return connection

        connections = set[BleConnection]()
        connection = await thread.call(create_connection())
        if direction == "out":
            for _ in range(1000):
                connection.send(b"chunk")
        with trio.fail_after(5):
            while connections or not disconnects:
                await changed.wait()
                await trio.sleep(0.001)
        assert connection.is_closed
        assert len(connection.incoming) == (QUEUE_CHUNKS_MAX if direction == "in" else 0)
        assert connection._outgoing.qsize() <= QUEUE_CHUNKS_MAX
