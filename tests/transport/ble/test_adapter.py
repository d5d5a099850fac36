"""PROTOCOL 14.4 over bumble's virtual controllers: real attributes, real bleak, no radio."""

import asyncio
from collections.abc import Callable, Sequence

import pytest
import trio
import trio.lowlevel
from bleak import BleakClient

from tests.transport.ble.virtual_radio import computers
from transport.base import LinkClosed, LinkFault
from transport.ble.adapter import NAME_PREFIX, Bluetooth, DiscoveredDevice
from transport.ble.asyncio_bridge import (
    QUEUE_CHUNKS_MAX,
    BleConnection,
    ChunkStream,
    asyncio_thread,
)
from transport.ble.gatt import LINK_UUIDS, PLACE_UUID
from transport.framing import join_frames
from transport.stream_carrier import StreamCarrier

NAME = f"{NAME_PREFIX}9a51-2d6f7c3eabcd"


async def meet(
    caller: Bluetooth, called: Bluetooth, name: str, nursery: trio.Nursery
) -> tuple[ChunkStream, ChunkStream]:
    """Let one computer call another; return both ends."""
    arriving, arrived = trio.open_memory_channel[ChunkStream](1)
    nursery.start_soon(called.answer, name, arriving.send_nowait)
    found: DiscoveredDevice | None = None
    while found is None:
        found = await caller.look([name])
    return await caller.connect(found), await arrived.receive()


async def read(stream: ChunkStream, size: int) -> bytes:
    """Return so many bytes of a stream."""
    got = b""
    while len(got) < size:
        more = await stream.receive_some()
        assert more, f"it ended after {len(got)} bytes"
        got += more
    return got


async def until(so: Callable[[], bool]) -> None:
    while not so():  # noqa: ASYNC110  (asyncio's thread tells nobody)
        await trio.sleep(0.01)


async def echoed(left: ChunkStream, right: ChunkStream, data: bytes) -> None:
    """Send data there and back."""

    async def echo() -> None:
        await right.send_all(await read(right, len(data)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(echo)
        nursery.start_soon(left.send_all, data)
        assert await read(left, len(data)) == data


async def test_a_stream_goes_both_ways_and_ends_at_both_ends() -> None:
    async with computers(2) as (_, (one, two), nursery):
        left, right = await meet(one, two, NAME, nursery)
        await echoed(left, right, bytes(range(256)) * 200)
        await left.send_all(b"the last words")
        await left.aclose()
        assert await read(right, 14) == b"the last words"
        assert await right.receive_some() == b""
        await right.aclose()


async def test_two_who_call_each_other_share_a_connection_and_close_one_link_of_two() -> None:
    other = NAME[:-1] + "0"
    async with computers(2) as (air, (one, two), nursery):
        left, right = await meet(one, two, NAME, nursery)
        second, first = await meet(two, one, other, nursery)
        assert [len(device.connections) for device in air.devices] == [1, 1]
        await echoed(first, second, bytes(5000))
        await second.aclose()
        assert await first.receive_some() == b""
        await first.aclose()
        await until(lambda: first._line.is_over and second._line.is_over)
        await echoed(left, right, bytes(5000))
        await left.aclose()
        await right.aclose()
        await until(lambda: not any(device.connections for device in air.devices))


async def test_a_link_that_is_cut_in_a_frame_ends_at_both_ends_and_there_is_another() -> None:
    async with computers(2) as (air, (one, two), nursery):
        left, right = await meet(one, two, NAME, nursery)
        carrier = StreamCarrier(right, "left")
        await left.send_all(join_frames([b"whole", bytes(60_000)])[:3_000])
        assert await carrier.receive_frames() == [b"whole"]
        nursery.start_soon(one._thread.call, air.cut())
        with pytest.raises(LinkClosed) as ended:
            await carrier.receive_frames()
        assert ended.value.fault is LinkFault.CUT
        assert await left.receive_some() == b""
        with pytest.raises(trio.BrokenResourceError):
            await left.send_all(b"too late")
        found = await one.look([NAME])
        assert found is not None
        again = await one.connect(found)
        await again.send_all(b"here I am")


async def raw(
    adapter: Bluetooth,
    found: DiscoveredDevice,
    chunks: Sequence[bytes],
    *,
    place: int | None = None,
) -> None:
    """Write these chunks as no program of ours does; at one's own place unless told otherwise."""
    client = BleakClient(found.device, backend=adapter._backend.client)
    await client.connect()
    own = await client.read_gatt_char(PLACE_UUID)
    link = LINK_UUIDS[own[0] if place is None else place]
    for chunk in chunks:
        await client.write_gatt_char(link, chunk, response=False)


@pytest.mark.parametrize(
    ("chunks", "reason"),
    [
        ([b"\0\0fine", b"\2\0one is missing"], "got lost"),
        ([b"\0\1I have read what you never sent"], "more than was sent"),
        ([bytes((i, 0)) + bytes(510) for i in range(200)], "without waiting"),
    ],
)
async def test_who_does_not_keep_to_the_rules_is_cut_off_and_costs_little(
    chunks: Sequence[bytes], reason: str
) -> None:
    async with computers(2) as (_, (one, two), nursery):
        arriving, arrived = trio.open_memory_channel[ChunkStream](1)
        nursery.start_soon(two.answer, NAME, arriving.send_nowait)
        found = await one.look([NAME])
        assert found is not None
        nursery.start_soon(one._thread.call, raw(one, found, chunks))
        stream = await arrived.receive()
        while not stream._is_over:
            await stream._changed.wait()
        with pytest.raises(trio.BrokenResourceError, match=reason):
            await read(stream, 1 << 20)


async def test_nobody_writes_at_the_place_of_another() -> None:
    async with computers(3) as (_, (one, two, three), nursery):
        left, right = await meet(one, two, NAME, nursery)
        found = await three.look([NAME])
        assert found is not None
        await three._thread.call(raw(three, found, [b"\0\0not mine", b"\1\0"], place=0))
        await echoed(left, right, b"as if nothing had happened")


@pytest.mark.parametrize("way", ["in", "out"])
async def test_a_line_holds_no_more_than_its_bound_though_nobody_takes_anything(way: str) -> None:
    async with asyncio_thread() as thread:
        news, hung_up = trio.Event(), []

        async def begin() -> BleConnection:
            async def stuck(_: bytes) -> None:
                await asyncio.Event().wait()

            async def drop_connection() -> None:
                hung_up.append(True)

            line = BleConnection(thread, lines, "somebody", 100, stuck, drop_connection)
            line.on_news = news.set
            if way == "in":
                for _ in range(1000):
                    line.hear(b"chunk")
            return line

        lines = set[BleConnection]()
        line = await thread.call(begin())
        if way == "out":
            for _ in range(1000):
                line.send(b"chunk")
        with trio.fail_after(5):
            while lines or not hung_up:
                await news.wait()
                await trio.sleep(0.001)
        assert line.is_over
        assert len(line.arrived) == (QUEUE_CHUNKS_MAX if way == "in" else 0)
        assert line._outgoing.qsize() <= QUEUE_CHUNKS_MAX
