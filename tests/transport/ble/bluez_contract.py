"""Streams, scans and advertisements through bleak and BlueZ (PROTOCOL 14.4).

`test_bluez.py` runs these tests on the fake daemon, and `tests/bluetooth_lab` on real ones, which
shows that the fake is faithful. So they use only what `Radio` offers.
"""

from contextlib import suppress

import pytest
import trio

from node.network.bluetooth import DIAL_ATTEMPTS
from tests.transport.ble import virtual_radio
from tests.transport.ble.streams import (
    DATA,
    NAME,
    OTHER_NAME,
    assert_echo,
    dial,
    find,
    listen,
    read,
    wait_for_tables,
    wait_until,
    wait_until_disconnected,
)
from tests.transport.ble.virtual_radio import (
    Computers,
    call_bluez,
    find_objects,
    open_adapter,
    set_adapter,
)
from transport.base import LinkRefused
from transport.ble import adapter
from transport.ble.adapter import Bluetooth, DiscoveredDevice
from transport.ble.asyncio_bridge import ChunkStream
from transport.ble.chunking import CHUNK_BYTES_MAX

STEPS_MS = (0, 1, 2, 4, 6, 8, 12, 16, 24, 32, 48, 64, 128, 256)
"""Times after which to cancel, so that each step of a sequence of calls is interrupted once."""


async def test_stream_carries_full_chunks_both_ways_on_each_dial(computers: Computers) -> None:
    async with computers(2) as (radio, (one, two), nursery):
        incoming = listen(two, NAME, nursery)
        for _ in range(2):
            left, right = await dial(one, NAME, incoming)
            assert min(end._connection.chunk_bytes for end in (left, right)) >= CHUNK_BYTES_MAX
            await assert_echo(left, right)
            await left.send_all(b"the last words")
            await left.aclose()
            assert await read(right, 14) == b"the last words"
            assert await right.receive_some() == b""
            await right.aclose()
            await wait_until_disconnected(*radio.buses)


async def test_peripheral_accepts_a_second_central(computers: Computers) -> None:
    async with computers(3) as (_, (one, two, three), nursery):
        incoming = listen(one, NAME, nursery)
        for left, right in [await dial(central, NAME, incoming) for central in (two, three)]:
            await assert_echo(left, right)


async def test_central_that_reads_nothing_does_not_stop_the_advertisement(
    computers: Computers,
) -> None:
    async with computers(3) as (radio, (one, two, three), nursery):
        incoming = listen(one, NAME, nursery)
        path = (await find(two, NAME)).device.details["path"]
        for method in ("Connect", "Disconnect", "Connect"):  # as a new and as a known device
            await call_bluez(radio.buses[1], path, f"org.bluez.Device1.{method}")
        await assert_echo(*await dial(three, NAME, incoming))


async def test_known_computer_is_found_under_its_next_name_only(computers: Computers) -> None:
    async with computers(2) as (radio, (one, two), _):
        for name in (NAME, OTHER_NAME, OTHER_NAME):
            async with trio.open_nursery() as table:
                left, right = await dial(one, name, listen(two, name, table))
                await right.send_all(DATA[:6000])
                table.cancel_scope.cancel()
            await right.aclose()  # What a lobby has sent last still arrives after its end.
            assert await read(left, 6000) == DATA[:6000]
            await left.aclose()
            await wait_until_disconnected(*radio.buses)
        assert await one.find_device([NAME, OTHER_NAME]) is None


async def test_one_adapter_serves_two_names_with_their_own_information(
    computers: Computers,
) -> None:
    async with computers(2) as (_, (one, two), nursery):
        tables = {NAME: b"a table", OTHER_NAME: bytes(range(256)) * 2}
        incoming = {name: listen(two, name, nursery) for name in tables}
        for name, table_info in tables.items():
            two.set_table_info(name, table_info)
        await wait_for_tables(one, *tables.values())
        for left, right in [await dial(one, name, incoming[name]) for name in tables]:
            await assert_echo(left, right)


async def test_scans_follow_the_table_information_and_leave_links_open(
    computers: Computers,
) -> None:
    async with computers(2) as (_, (one, two), nursery):
        left, right = await dial(one, NAME, listen(two, NAME, nursery))
        listen(one, OTHER_NAME, nursery)
        for table_info in (b"a lobby", b"a table", b""):
            for scanner, owner, name in (one, two, NAME), (two, one, OTHER_NAME):
                owner.set_table_info(name, table_info)
                await wait_for_tables(scanner, *filter(None, [table_info]))
        await assert_echo(left, right)


async def test_link_survives_when_both_computers_dial_at_once(computers: Computers) -> None:
    async with computers(2) as (radio, (one, two), nursery):
        links: list[tuple[ChunkStream, ChunkStream]] = []

        async def try_to_dial(
            central: Bluetooth,
            discovered: DiscoveredDevice,
            incoming: trio.MemoryReceiveChannel[ChunkStream],
        ) -> None:
            with suppress(LinkRefused):
                links.append((await central.connect(discovered), await incoming.receive()))

        at_two, at_one = listen(two, NAME, nursery), listen(one, OTHER_NAME, nursery)
        found_two, found_one = await find(one, NAME), await find(two, OTHER_NAME)
        async with trio.open_nursery() as dials:
            dials.start_soon(try_to_dial, one, found_two, at_two)
            dials.start_soon(try_to_dial, two, found_one, at_one)
        # A real kernel stops advertising while it dials, so both dials can fail. As at a table, one
        # computer then dials alone. Its first attempt can meet what is left of the cancelled ones.
        assert links or not isinstance(radio, virtual_radio.VirtualRadio)
        for _ in range(DIAL_ATTEMPTS):
            if not links:
                await try_to_dial(one, await find(one, NAME), at_two)
        assert links
        await trio.sleep(2.5 * adapter.CONNECT_TIMEOUT_SECONDS)  # BlueZ's own timeout is 40 s.
        for left, right in links:
            await assert_echo(left, right)
            await left.aclose()
            await right.aclose()
        await wait_until_disconnected(*radio.buses)


async def wait_until_discoverable(bus: str) -> None:
    while not await find_objects(bus, "Discoverable"):  # noqa: ASYNC110
        await trio.sleep(0.1)


async def test_discoverable_adapter_is_dialed_and_stays_discoverable(computers: Computers) -> None:
    async with computers(2) as (radio, (one, two), _):
        await set_adapter(radio.buses[1], "Discoverable", value=True)
        async with trio.open_nursery() as table:
            await assert_echo(*await dial(one, NAME, listen(two, NAME, table)))
            # The setting returns while the program runs, so SIGKILL does no harm.
            await wait_until_discoverable(radio.buses[1])
            table.cancel_scope.cancel()
        for milliseconds in STEPS_MS:
            async with open_adapter(radio.buses[1]) as program:
                with trio.move_on_after(milliseconds / 1000):
                    await program.advertise(OTHER_NAME, lambda _: None)
            await trio.sleep(0.1)  # A change that the program has asked for could still be pending.
            await wait_until_discoverable(radio.buses[1])


async def test_cancelled_scan_does_not_prevent_the_next_one(computers: Computers) -> None:
    async with computers(2) as (_, (one, two), nursery):
        listen(two, NAME, nursery)
        await find(one, NAME)
        for milliseconds in STEPS_MS:
            with trio.move_on_after(milliseconds / 1000):
                await one.find_device([OTHER_NAME])
            await one.check()


async def test_program_disconnects_its_devices_when_it_exits(computers: Computers) -> None:
    async with computers(2) as (radio, (one, _), nursery):
        incoming = listen(one, NAME, nursery)
        async with open_adapter(radio.buses[1]) as central:
            await dial(central, NAME, incoming)
        await wait_until_disconnected(*radio.buses)
        async with open_adapter(radio.buses[1]) as peripheral, trio.open_nursery() as table:
            await dial(one, OTHER_NAME, listen(peripheral, OTHER_NAME, table))
            table.cancel_scope.cancel()
        await wait_until_disconnected(*radio.buses)


@pytest.mark.parametrize("interruption", ["range", "off", "TERM", "KILL"])
async def test_streams_end_and_can_be_dialed_again_after_an_interruption(
    computers: Computers, interruption: str
) -> None:
    async with computers(2) as (radio, (one, two), nursery):
        incoming = listen(two, NAME, nursery)
        left, right = await dial(one, NAME, incoming)
        for index, bus in enumerate(radio.buses):
            if interruption == "range":
                radio.separate(0, 1)
            elif interruption == "off":
                await set_adapter(bus, "Powered", value=False)
            else:
                await radio.restart_bluetoothd(index, interruption)
            for stream in left, right:
                with suppress(trio.BrokenResourceError):
                    await stream.send_all(b"bleak notices a killed daemon only when it writes")
                assert await stream.receive_some() == b""
            radio.reunite()
            await set_adapter(bus, "Powered", value=True)
            await wait_until(lambda: not one._devices and not two._devices)
            left, right = await dial(one, NAME, incoming)
            await assert_echo(left, right)
