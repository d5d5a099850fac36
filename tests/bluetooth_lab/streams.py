"""The tests of `tests/transport/ble/bluez_contract.py`, with real daemons instead of fake ones."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from tests.bluetooth_lab.conftest import OpenRoom
from tests.transport.ble.bluez_contract import *  # noqa: F403  (the tests)
from tests.transport.ble.virtual_radio import Computers, Radio, open_adapters
from transport.ble.adapter import Bluetooth

pytestmark = pytest.mark.process


@pytest.fixture
def computers(open_room: OpenRoom) -> Computers:
    @asynccontextmanager
    async def computers(count: int) -> AsyncIterator[tuple[Radio, list[Bluetooth], trio.Nursery]]:
        async with open_room(count) as room:
            with trio.fail_after(240):
                async with open_adapters(room) as (adapters, nursery):
                    yield room, adapters, nursery

    return computers
