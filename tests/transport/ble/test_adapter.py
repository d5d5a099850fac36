"""The adapter among devices that misbehave, and at its limits (PROTOCOL 14.4)."""

import asyncio
from collections.abc import Sequence

import pytest
import trio
from bleak import BleakClient

pytest.importorskip("dbus_fast", reason="BlueZ exists only on Linux")

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.transport.ble.streams import (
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
from tests.transport.ble.virtual_radio import computers, open_adapter
from transport.asyncio_thread import asyncio_thread
from transport.base import LinkClosed, LinkFault, LinkRefused
from transport.ble.adapter import DISCONNECTS_PER_DEVICE_MAX, Bluetooth
from transport.ble.asyncio_bridge import QUEUE_CHUNKS_MAX, BleConnection, ConnectedDevice
from transport.ble.gatt import CONNECTIONS_MAX, LINK_UUIDS, SLOT_UUID
from transport.framing import join_frames
from transport.stream_carrier import StreamCarrier

pytestmark = [pytest.mark.extended, pytest.mark.needs("dbus-daemon")]


@pytest.fixture(autouse=True)
def _short_scans(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("transport.ble.adapter.SCAN_SECONDS", 0.5)


async def test_two_streams_in_opposite_roles_share_a_connection_and_close_independently() -> None:
    async with computers(2) as (radio, (one, two), nursery):
        left, right = await dial(one, NAME, listen(two, NAME, nursery))
        second, first = await dial(two, OTHER_NAME, listen(one, OTHER_NAME, nursery))
        assert [daemon.dials for daemon in radio.daemons] == [1, 0]
        await assert_echo(first, second)
        await second.aclose()
        assert await first.receive_some() == b""
        await first.aclose()
        await wait_until(lambda: first._connection.is_closed and second._connection.is_closed)
        await assert_echo(left, right)
        await left.aclose()
        await right.aclose()
        await wait_until_disconnected(*radio.buses)


async def test_disconnect_in_mid_frame_breaks_both_sides() -> None:
    async with computers(2) as (radio, (one, two), nursery):
        left, right = await dial(one, NAME, listen(two, NAME, nursery))
        carrier = StreamCarrier(right, "left")
        await left.send_all(join_frames([b"whole", bytes(60_000)])[:3_000])
        assert await carrier.receive_frames() == [b"whole"]
        radio.separate(0, 1)
        with pytest.raises(LinkClosed) as ended:
            await carrier.receive_frames()
        assert ended.value.fault is LinkFault.BROKEN
        assert await left.receive_some() == b""
        with pytest.raises(trio.BrokenResourceError):
            await left.send_all(b"too late")


async def write_raw_chunks(
    central: Bluetooth, chunks: Sequence[bytes], *, slot: int | None = None
) -> None:
    """Take a slot at `NAME` and write chunks, without subscribing and without the chunk protocol.

    The chunks go to the slot that the peripheral assigned, unless `slot` names another.
    """
    discovered = await find(central, NAME)

    async def write() -> None:
        client = BleakClient(discovered.device)
        device = ConnectedDevice(central._devices, "never released")
        device.disconnects[client] = client.disconnect
        await client.connect()
        assigned_slot = await client.read_gatt_char(SLOT_UUID)
        link = LINK_UUIDS[assigned_slot[0] if slot is None else slot]
        for chunk in chunks:
            await client.write_gatt_char(link, chunk, response=False)

    await central._thread.call(write())


@pytest.mark.parametrize(
    ("chunks", "reason"),
    [
        ([b"\0\0fine", b"\x20\0many are missing"], "outside the window"),
        ([b"\0\1I have read what you never sent"], "more chunks than were sent"),
        ([bytes((i, 0)) + bytes(400) for i in range(9)], "outside the window"),
    ],
)
async def test_stream_breaks_when_the_bluetooth_central_violates_the_chunk_protocol(
    chunks: Sequence[bytes], reason: str
) -> None:
    async with computers(2) as (_, (one, two), nursery):
        incoming = listen(two, NAME, nursery)
        await write_raw_chunks(one, chunks)
        stream = await incoming.receive()
        await wait_until(lambda: stream._has_ended)
        with pytest.raises(trio.BrokenResourceError, match=reason):
            await read(stream, 1 << 20)


async def test_bluetooth_writes_to_another_devices_connection_slot_are_ignored() -> None:
    async with computers(3) as (_, (one, two, three), nursery):
        left, right = await dial(one, NAME, listen(two, NAME, nursery))
        await write_raw_chunks(three, [b"\0\0not mine", b"\1\0"], slot=0)
        await assert_echo(left, right, b"as if nothing had happened")


async def test_slot_of_a_central_that_left_before_subscribing_is_freed() -> None:
    async with computers(2) as (radio, (one, two), nursery):
        incoming = listen(two, NAME, nursery)
        await write_raw_chunks(one, [])
        radio.separate(0, 1)
        assert await (await incoming.receive()).receive_some() == b""


async def test_leaving_central_does_not_end_the_stream_that_has_taken_its_slot() -> None:
    async with computers(3) as (radio, (one, two, three), nursery):
        incoming = listen(two, NAME, nursery)
        await dial(two, OTHER_NAME, listen(one, OTHER_NAME, nursery))  # keeps them connected
        _, old = await dial(one, NAME, incoming)
        old._connection.close_after(0)
        await wait_until(lambda: old._connection.is_closed)
        await write_raw_chunks(three, [])
        new = await incoming.receive()
        radio.separate(0, 1)
        await wait_until(lambda: len(two._devices) == 1)
        assert not new._connection.is_closed


async def test_central_cannot_renew_its_slot_and_repeated_dials_do_not_pile_up() -> None:
    async with computers(2) as (_, (one, two), nursery):
        left, right = await dial(one, NAME, incoming := listen(two, NAME, nursery))
        for attempt in range(1, 10):
            reason = "no free" if attempt < DISCONNECTS_PER_DEVICE_MAX else "already connected"
            with pytest.raises(LinkRefused, match=reason):
                await dial(one, NAME, incoming)
        await assert_echo(left, right)


async def test_peripheral_refuses_a_seventh_central_until_one_has_left() -> None:
    async with computers(CONNECTIONS_MAX + 2) as (radio, (host, late, *others), nursery):
        incoming = listen(host, NAME, nursery)
        for central in others:
            await dial(central, NAME, incoming)
        with pytest.raises(LinkRefused, match="no free connection slot"):
            await dial(late, NAME, incoming)
        radio.separate(0, 2)
        await assert_echo(*await dial(late, NAME, incoming))


async def test_scan_connects_only_to_a_device_with_new_table_information() -> None:
    async with computers(3) as (radio, (one, two, three), nursery):
        listen(two, NAME, nursery)
        listen(three, OTHER_NAME, nursery)
        for dials, table_info in enumerate((b"a lobby", b"a table"), 1):
            two.set_table_info(NAME, table_info)
            await wait_for_tables(one, table_info)
            await wait_for_tables(one, table_info)
            assert radio.daemons[0].dials == dials
        radio.separate(0, 1)
        assert await one.scan_tables() == []


async def test_devices_that_never_answer_neither_hide_a_table_nor_fill_the_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("transport.ble.adapter.CONNECT_TIMEOUT_SECONDS", 1)
    monkeypatch.setattr("transport.ble.adapter.QUERY_SECONDS", 0)
    monkeypatch.setattr("transport.ble.adapter.TABLE_DEVICES_MAX", 4)
    async with computers(4) as (radio, (one, *others), nursery):
        for index, other in enumerate(others, 1):
            radio.daemons[index].is_connectable = False
            other.set_table_info(NAME, b"table %d" % index)
            listen(other, NAME, nursery)
        await find(one, NAME)
        for scans in range(1, 4):
            assert await one.scan_tables() == []
            assert radio.daemons[0].dials == scans
        radio.daemons[3].is_connectable = True
        await wait_for_tables(one, b"table 3")
        for version in range(3):
            others[2].set_table_info(NAME, b"version %d" % version)
            await wait_for_tables(one, b"version %d" % version)
        assert len(one._table_infos) == 4


async def test_device_that_bluez_only_remembers_is_not_found() -> None:
    async with computers(2) as (radio, (one, two), _):
        async with trio.open_nursery() as table:
            await dial(one, NAME, listen(two, NAME, table))
            table.cancel_scope.cancel()

        async def disconnect_during_the_scan() -> None:
            await trio.sleep(0.25)
            radio.separate(0, 1)

        await wait_until(lambda: not radio.daemons[1]._advertisements)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disconnect_during_the_scan)
            assert await one.find_device([NAME]) is None


async def test_services_that_bleak_knew_before_bluez_was_killed_do_not_hide_new_ones() -> None:
    async with computers(2) as (radio, (one, _), _):
        for _ in range(3):
            async with open_adapter(radio.buses[1]) as two, trio.open_nursery() as table:
                left, right = await dial(one, NAME, listen(two, NAME, table))
                await assert_echo(left, right)
                await radio.restart_bluetoothd(0, "KILL")
                await left.aclose()
                await wait_until(lambda: not one._devices)
                table.cancel_scope.cancel()


async def test_system_without_a_peripheral_role_can_dial(monkeypatch: pytest.MonkeyPatch) -> None:
    async with computers(2) as (_, (one, two), nursery):
        monkeypatch.setattr("transport.ble.adapter.HAS_BLUEZ", False)
        laptop = Bluetooth(one._thread)
        laptop.set_table_info(OTHER_NAME, b"a table")
        listen(laptop, OTHER_NAME, nursery)
        await assert_echo(*await dial(laptop, NAME, listen(two, NAME, nursery)))
        assert await two.find_device([OTHER_NAME]) is None


@pytest.mark.parametrize("direction", ["in", "out"])
async def test_ble_connection_closes_when_its_send_or_receive_queue_overflows(
    direction: str,
) -> None:
    async with asyncio_thread() as thread:
        disconnects = []

        async def create_connection() -> BleConnection:
            async def send_forever(_: bytes) -> None:
                await asyncio.Event().wait()

            async def drop_connection() -> None:
                disconnects.append(True)

            device = ConnectedDevice(devices, "somebody")
            device.disconnects["test"] = drop_connection
            connection = BleConnection(thread, device, 100, send_forever)
            if direction == "in":
                for _ in range(1000):
                    connection.receive(b"chunk")
            return connection

        devices = dict[str, ConnectedDevice]()
        connection = await thread.call(create_connection())
        if direction == "out":
            for _ in range(1000):
                connection.send(b"chunk")
        with trio.fail_after(TIMEOUT_SECONDS):
            await wait_until(lambda: not devices)
        assert disconnects
        assert connection.is_closed
        assert len(connection.incoming) == (QUEUE_CHUNKS_MAX if direction == "in" else 0)
        assert connection._outgoing.qsize() <= QUEUE_CHUNKS_MAX
