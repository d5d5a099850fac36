"""Cancelled dials on macOS, against an imitation of bleak's CoreBluetooth client."""

import asyncio
from typing import Any

import pytest
import trio
from bleak.backends.device import BLEDevice

from tests.harness.hangs import TIMEOUT_SECONDS
from transport.asyncio_thread import asyncio_thread
from transport.ble import adapter
from transport.ble.adapter import Bluetooth, DiscoveredDevice


class CoreBluetoothClient:
    """The system dials until bleak's own timeout. `disconnect` ends only a connection."""

    def __init__(self) -> None:
        self.attempts = 0
        self.is_in_range = self.is_dialing = self.is_connected = False

    def __call__(self, *_: Any, timeout: float, **__: Any) -> CoreBluetoothClient:
        self.timeout = timeout
        return self

    async def connect(self) -> None:
        self.attempts, self.is_dialing = self.attempts + 1, True
        try:
            async with asyncio.timeout(self.timeout):
                while not self.is_in_range:  # noqa: ASYNC110  (another thread sets it)
                    await asyncio.sleep(0.001)
        except TimeoutError:
            self.is_dialing = False
            raise
        self.is_dialing, self.is_connected = False, True
        await asyncio.Event().wait()  # The discovery of services never ends.

    async def disconnect(self) -> None:
        self.is_connected = False


@pytest.mark.parametrize("arrives", ["never", "before the cancellation", "after it"])
async def test_cancelled_dial_leaves_no_attempt_and_no_connection(
    monkeypatch: pytest.MonkeyPatch, arrives: str
) -> None:
    monkeypatch.setattr(adapter, "BleakClient", client := CoreBluetoothClient())
    monkeypatch.setattr(adapter, "HAS_BLUEZ", False)
    monkeypatch.setattr(adapter, "HAS_CORE_BLUETOOTH", True)
    monkeypatch.setattr(adapter, "ATTEMPT_SECONDS", 0.05)
    discovered = DiscoveredDevice("service", BLEDevice("address", None, None), "address")
    async with asyncio_thread() as thread:
        bluetooth = Bluetooth(thread)
        with trio.fail_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(bluetooth.connect, discovered)
                while client.attempts < 2:  # noqa: ASYNC110
                    await trio.sleep(0.005)
                client.is_in_range = arrives == "before the cancellation"
                while client.is_in_range and not client.is_connected:  # noqa: ASYNC110
                    await trio.sleep(0.005)
                nursery.cancel_scope.cancel()
            client.is_in_range = arrives != "never"
            while bluetooth._devices:  # noqa: ASYNC110
                await trio.sleep(0.005)
        assert (client.is_dialing, client.is_connected) == (False, False)
