"""Access to this computer's Bluetooth adapter. It works only if optional packages are installed."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Self

import trio

from node.errors import OperatorError, install_hint
from node.network.mdns import DiscoveredTable
from node.storage.keystore import Keys, credentials_of
from node.texts import Text, Wording
from transport.features import HAS_BLUEZ

if TYPE_CHECKING:  # Every command imports this module, and most need neither of these.
    from node.network.mesh import LocalLinkFactory
    from transport.ble.adapter import Bluetooth, NoBluetoothError


def bluetooth_notice() -> Text:
    """Return a notice for players: a Bluetooth table needs a Linux host, and has a size limit."""
    from transport.ble.gatt import CONNECTIONS_MAX

    return Text("bluetooth_notice", {"count": CONNECTIONS_MAX})


def hosting_warning() -> Wording:
    """Return why nobody can reach this computer's lobby over Bluetooth, or "" if they can."""
    return "" if HAS_BLUEZ else Text("bluetooth_needs_linux")


def _problem_text(error: NoBluetoothError) -> Text:
    match error.cause:
        case "missing":
            return Text("bluetooth_missing")
        case "too_old":
            return Text("bluetooth_too_old")
        case "off":
            return Text("bluetooth_off")
        case "denied":
            return Text("bluetooth_denied")
        case "no_service":
            if HAS_BLUEZ:
                return Text("bluetooth_no_bluez", {"detail": str(error)})
            return Text("bluetooth_no_service", {"detail": str(error)})


class Adapter:
    """The Bluetooth adapter that all scans and links of a node share, opened on first use."""

    def __init__(self, on_scanned: Callable[[Wording], None] = lambda _problem: None) -> None:
        """Create the adapter, which can be used only inside the `running` context.

        `on_scanned` is called after each scan with the reason why it failed, or with "".
        """
        self._on_scanned = on_scanned
        self._bluetooth: Bluetooth | None = None
        self._opening, self._closed = trio.Lock(), trio.Event()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Self]:
        """Close the adapter when the context exits. Errors are raised in an exception group."""
        async with trio.open_nursery() as self._nursery:
            try:
                yield self
            finally:
                self._closed.set()

    async def _keep_open(self, task_status: trio.TaskStatus[None]) -> None:
        from transport.asyncio_thread import asyncio_thread
        from transport.ble.adapter import Bluetooth

        with trio.CancelScope(shield=True):  # Cancelled links still need the thread to close.
            async with asyncio_thread() as thread:
                self._bluetooth = Bluetooth(thread, self._report_scan)
                task_status.started()
                await self._closed.wait()

    def _report_scan(self, error: NoBluetoothError | None) -> None:
        self._on_scanned("" if error is None else _problem_text(error))

    async def check(self) -> Bluetooth:
        """Check that Bluetooth works now, and return the open adapter.

        Raises:
            OperatorError: Bluetooth is unusable. The message names what to install, turn on or
                allow.
        """
        try:
            from transport.ble.adapter import NoBluetoothError
        except ImportError:
            raise OperatorError(Text("bluetooth_not_installed"), hint=install_hint("ble")) from None
        async with self._opening:
            if self._bluetooth is None:
                await self._nursery.start(self._keep_open)
        assert self._bluetooth is not None, "it has been opened"
        try:
            await self._bluetooth.check()
        except NoBluetoothError as error:
            raise OperatorError(_problem_text(error)) from None
        return self._bluetooth

    async def scan(self) -> tuple[DiscoveredTable, ...]:
        """Scan for Bluetooth tables in range, which takes 5 s or more, and return them.

        Raises the same errors as `check` if Bluetooth cannot be used.
        """
        bluetooth = await self.check()
        from node.network.bluetooth import scan_tables

        return await scan_tables(bluetooth)

    def links(self, keys: Keys) -> LocalLinkFactory | None:
        """Return a factory for Bluetooth links, or None if `check` has not opened the adapter yet.

        `check` opens it whenever the Bluetooth packages are installed. If the hardware is off or
        missing, the links begin to work when it is back.
        """
        if self._bluetooth is None:
            return None
        from node.network.bluetooth import BleLinks

        return partial(BleLinks, self._bluetooth, credentials_of(keys))
