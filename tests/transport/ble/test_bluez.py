"""The way that Linux takes: bleak's own backend and our service, over a real bus to a BlueZ without a radio."""

from pathlib import Path

import pytest
import trio

from tests.transport.ble.bluez_daemon import BluezDaemon, own_bus, system_bus
from tests.transport.ble.test_adapter import NAME, echoed
from tests.transport.ble.virtual_radio import computers
from transport.ble.adapter import Bluetooth
from transport.ble.asyncio_bridge import ChunkStream


@own_bus
@pytest.mark.parametrize("calls", [True, False])
async def test_a_linux_computer_calls_and_is_called_over_bluez(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, calls: bool
) -> None:
    monkeypatch.setattr("transport.ble.adapter.LOOK_SECONDS", 1)
    monkeypatch.setattr("transport.ble.bluez.SERVE_AGAIN_SECONDS", 0.1)  # BlueZ may have begun anew
    with system_bus(tmp_path) as address:
        monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", address)
        async with computers(1) as (air, (other,), nursery):
            thread = other._thread
            device = await thread.call(air.device(1))
            nursery.start_soon(thread.call, BluezDaemon(device).serve(address))
            linux = Bluetooth(thread)
            await trio.sleep(0.3)
            await linux.check()
            caller, called = (linux, other) if calls else (other, linux)
            called.about = bytes(range(256)) * 2
            arriving, arrived = trio.open_memory_channel[ChunkStream](1)
            nursery.start_soon(called.answer, NAME, arriving.send_nowait)
            assert await caller.scan_tables() == [called.about]
            found = await caller.look([NAME])
            assert found is not None
            left, right = await caller.connect(found), await arrived.receive()
            await echoed(left, right, bytes(range(256)) * 100)
