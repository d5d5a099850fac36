"""Starting and stopping the asyncio thread at the worst moment."""

import asyncio
import subprocess
import sys

import pytest
import trio

from tests.harness.hangs import TIMEOUT_SECONDS
from transport.asyncio_thread import asyncio_thread
from transport.ble.asyncio_bridge import ConnectedDevice

CANCEL_AT_EACH_STEP = """
import trio
from transport.asyncio_thread import asyncio_thread

async def use_thread():
    async with asyncio_thread():
        await trio.sleep_forever()

async def cancel_after(steps):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(use_thread)
        for _ in range(steps):
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()

for steps in range(10):
    trio.run(cancel_after, steps)
"""


@pytest.mark.process
def test_thread_ends_if_it_is_cancelled_while_it_starts() -> None:
    """Uses a process, because nothing could cancel the wait for a thread that hangs."""
    command = [sys.executable, "-c", CANCEL_AT_EACH_STEP]
    result = subprocess.run(
        command, check=False, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
    )
    assert (result.returncode, result.stderr) == (0, "")


async def test_device_is_disconnected_if_the_thread_stops_during_the_attempt() -> None:
    devices: dict[str, ConnectedDevice] = {}
    attempted, disconnected = trio.Event(), asyncio.Event()

    async def disconnect() -> None:
        if not attempted.is_set():
            thread.token.run_sync_soon(attempted.set)
            await asyncio.Future()
        disconnected.set()

    async def release_device() -> None:
        device = ConnectedDevice(devices, "AA:BB:CC:DD:EE:FF")
        device.disconnects["dial"] = disconnect
        device.release("dial")

    async with asyncio_thread() as thread:
        await thread.call(release_device())
        await attempted.wait()
    assert disconnected.is_set()
    assert not devices
