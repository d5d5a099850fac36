"""Test the Linux code path: bleak's BlueZ backend and our GATT server over a real D-Bus.

A fake BlueZ daemon with a virtual controller takes the place of the radio.
"""

from pathlib import Path

import pytest
import trio

pytest.importorskip("dbus_fast", reason="BlueZ exists only on Linux")

from tests.transport.ble.bluez_daemon import BluezDaemon, system_bus
from tests.transport.ble.test_adapter import NAME, assert_echo
from tests.transport.ble.virtual_radio import computers
from transport.ble.adapter import Bluetooth
from transport.ble.asyncio_bridge import ChunkStream

pytestmark = pytest.mark.extended


@pytest.mark.process
@pytest.mark.needs("dbus-daemon")
@pytest.mark.parametrize("is_central", [True, False])
async def test_bluez_backend_carries_a_stream_as_both_central_and_peripheral(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_central: bool
) -> None:
    monkeypatch.setattr("transport.ble.adapter.SCAN_SECONDS", 1)
    # Exercise the periodic re-registration that handles a BlueZ restart.
    monkeypatch.setattr("transport.ble.bluez.REGISTER_INTERVAL_SECONDS", 0.1)
    with system_bus(tmp_path) as address:
        monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", address)
        async with computers(1) as (radio, (other,), nursery):
            thread = other._thread
            device = await thread.call(radio.device(1))
            nursery.start_soon(thread.call, BluezDaemon(device).serve(address))
            linux = Bluetooth(thread)
            await trio.sleep(0.3)
            await linux.check()
            central, peripheral = (linux, other) if is_central else (other, linux)
            peripheral.table_info = bytes(range(256)) * 2
            incoming_sender, incoming = trio.open_memory_channel[ChunkStream](1)
            nursery.start_soon(peripheral.advertise, NAME, incoming_sender.send_nowait)
            assert await central.scan_tables() == [peripheral.table_info]
            discovered = await central.find_device([NAME])
            assert discovered is not None
            left, right = await central.connect(discovered), await incoming.receive()
            await assert_echo(left, right, bytes(range(256)) * 100)
