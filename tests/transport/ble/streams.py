"""Open and check streams between the computers of a virtual radio."""

from collections.abc import Callable

import trio

from tests.transport.ble.virtual_radio import find_objects
from transport.ble.adapter import Bluetooth, DiscoveredDevice
from transport.ble.asyncio_bridge import ChunkStream
from transport.ble.gatt import SERVICE_UUID_PREFIX

NAME, OTHER_NAME = (f"{SERVICE_UUID_PREFIX}9a51-2d6f7c3eabc{digit}" for digit in "01")
DATA = bytes(range(251)) * 80


def listen(
    peripheral: Bluetooth, name: str, nursery: trio.Nursery
) -> trio.MemoryReceiveChannel[ChunkStream]:
    """Advertise `name` in `nursery`, and return the incoming streams."""
    sender, incoming = trio.open_memory_channel[ChunkStream](10)
    nursery.start_soon(peripheral.advertise, name, sender.send_nowait)
    return incoming


async def find(central: Bluetooth, name: str) -> DiscoveredDevice:
    """Scan until `name` is advertised."""
    while (discovered := await central.find_device([name])) is None:  # noqa: ASYNC110
        await trio.sleep(0.1)  # A scan fails at once while the adapter is off.
    return discovered


async def dial(
    central: Bluetooth, name: str, incoming: trio.MemoryReceiveChannel[ChunkStream]
) -> tuple[ChunkStream, ChunkStream]:
    """Dial once, and return the central's and the peripheral's end of the stream."""
    return await central.connect(await find(central, name)), await incoming.receive()


async def read(stream: ChunkStream, size: int) -> bytes:
    """Read at least `size` bytes from a stream."""
    received = b""
    while len(received) < size:
        data = await stream.receive_some()
        assert data, f"the stream ended after {len(received)} bytes"
        received += data
    return received


async def assert_echo(left: ChunkStream, right: ChunkStream, data: bytes = DATA) -> None:
    """Send `data` from `left` to `right` and back, and check that it is unchanged."""

    async def echo() -> None:
        await right.send_all(await read(right, len(data)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(echo)
        nursery.start_soon(left.send_all, data)
        assert await read(left, len(data)) == data


async def wait_until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110  (the asyncio thread signals no event)
        await trio.sleep(0.01)


async def wait_until_disconnected(*buses: str) -> None:
    for bus in buses:
        while await find_objects(bus, "Connected"):  # noqa: ASYNC110
            await trio.sleep(0.1)


async def wait_for_tables(central: Bluetooth, *table_infos: bytes) -> None:
    while sorted(await central.scan_tables()) != sorted(table_infos):
        pass
