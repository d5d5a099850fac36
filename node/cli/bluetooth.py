"""`--bluetooth`: to be at a table with those who are near, without any network."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, TypeVar

import click

from node.errors import OperatorError
from node.network.mdns import DiscoveredTable
from node.network.mesh import ByBluetooth
from node.storage.keystore import Keys, credentials_of

if TYPE_CHECKING:
    from transport.ble.adapter import Bluetooth

C = TypeVar("C", bound=Callable[..., object])


def bluetooth_option(command: C) -> C:
    """Add `--bluetooth`."""
    return click.option(
        "--bluetooth", is_flag=True,
        help="Reach those who are near by Bluetooth as well: you need no network for that.",
    )(command)  # fmt: skip


@asynccontextmanager
async def by_bluetooth(keys: Keys, *, wanted: bool) -> AsyncIterator[ByBluetooth | None]:
    """Yield how this computer reaches others by Bluetooth, None unless that is `wanted`.

    Raises:
        OperatorError: Says what to install or switch on.
    """
    if not wanted:
        yield None
        return
    async with _adapter() as bluetooth:
        from node.network.bluetooth import BleLinks

        yield partial(BleLinks, bluetooth, credentials_of(keys))


async def look_by_bluetooth() -> tuple[DiscoveredTable, ...]:
    """Return the tables that are told of by Bluetooth; raises as `by_bluetooth` does."""
    async with _adapter() as bluetooth:
        from node.network.bluetooth import scan_tables

        return await scan_tables(bluetooth)


@asynccontextmanager
async def _adapter() -> AsyncIterator["Bluetooth"]:
    try:
        from transport.ble.adapter import Bluetooth, NoBluetoothError
        from transport.ble.asyncio_bridge import asyncio_thread
    except ImportError:
        raise OperatorError(
            "--bluetooth needs a package that is not installed: pip install 'bitcraps[ble]'"
        ) from None
    async with asyncio_thread() as thread:
        bluetooth = Bluetooth(thread)
        try:
            await bluetooth.check()
        except NoBluetoothError as error:
            raise OperatorError(f"no Bluetooth: {error}") from None
        yield bluetooth
