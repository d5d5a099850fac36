"""Opens this computer's Bluetooth adapter, whose packages are optional."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from node.errors import OperatorError, install_hint
from node.network.mdns import DiscoveredTable
from node.storage.keystore import Keys, credentials_of

if TYPE_CHECKING:  # Every command imports this module, and most need neither of these.
    from node.network.mesh import LocalLinkFactory
    from transport.ble.adapter import Bluetooth


@asynccontextmanager
async def open_bluetooth(keys: Keys, *, enabled: bool) -> AsyncIterator["LocalLinkFactory | None"]:
    """Yield a factory for Bluetooth links, or None if `enabled` is false.

    Raises:
        OperatorError: Bluetooth is unavailable. The message names what to install or turn on.
    """
    if not enabled:
        yield None
        return
    async with _open_adapter() as bluetooth:
        from node.network.bluetooth import BleLinks

        yield partial(BleLinks, bluetooth, credentials_of(keys))


async def scan_bluetooth_tables() -> tuple[DiscoveredTable, ...]:
    """Scan for tables that are advertised over Bluetooth.

    Raises:
        OperatorError: Bluetooth is unavailable.
    """
    async with _open_adapter() as bluetooth:
        from node.network.bluetooth import scan_tables

        return await scan_tables(bluetooth)


@asynccontextmanager
async def _open_adapter() -> AsyncIterator["Bluetooth"]:
    try:
        from transport.asyncio_thread import asyncio_thread
        from transport.ble.adapter import Bluetooth, NoBluetoothError
    except ImportError:
        raise OperatorError(
            f"--bluetooth needs a package that is not installed: {install_hint('ble')}"
        ) from None
    async with asyncio_thread() as thread:
        bluetooth = Bluetooth(thread)
        try:
            await bluetooth.check()
        except NoBluetoothError as error:
            raise OperatorError(f"Bluetooth is unavailable: {error}") from None
        yield bluetooth
