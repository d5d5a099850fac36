"""A simulated computer of the node tier: it runs the real app on a data directory, and crashes."""

import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
)
from pathlib import Path
from typing import Any, NamedTuple

import segno  # noqa: F401  (its import reads the environment, which a running simulation forbids)
import trio

from netsim.byzantine.faulty_forwarder import ForwarderAttack
from netsim.byzantine.faulty_founder import FounderAttack
from netsim.byzantine.faulty_leader import LeaderAttack
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.version_skew import VersionSkew
from netsim.model.file_system import FILE_SYSTEM, FileSystem
from netsim.model.process import PROCESS, Process
from netsim.model.virtual_sockets import HOST, VirtualNetwork
from netsim.tiers.node.pace import Wait
from node.app.page import OwnerPage
from node.app.servers import Servers
from node.control.api import Handled
from node.errors import NodeEndedError, OperatorError, RemovedError
from node.group.driver import Driver
from node.group.roles.table_member import TableMember
from node.lifecycle.node import AtHome, Hosting, Joining, Node, NodeOptions
from node.lifecycle.open_table import MakeRuntime
from node.recording.log_setup import LOG_FILE, handling
from node.recording.ring_buffer import RING_DIR
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import DataDir
from node.storage.files import make_directory
from node.web.state.app_state import AppState
from node.web.state.feed import TableFeed


class App(NamedTuple):
    """A running program: its node, and the page of its owner."""

    node: Node
    page: OwnerPage


class Computer:
    """One host that runs the app, and what it keeps across crashes.

    Attributes:
        index: The number of the host, and of its node.
        name: Its player's nickname.
        skew: Rewrites its frames while it simulates another protocol version.
        attack: Rewrites its frames while it is a faulty leader.
        forwarder: Mistreats the links of others while it is a faulty forwarder.
        founder: Rewrites its messages while it is a faulty founder.
        waits: When its player has waited for the result of an action or a roll.
        boots: How often the app has started.
        is_running: True from the start of the app until its crash.
        is_lost: True once it has left permanently.
        is_wanted_off: True while its player quits the app whenever it runs, and leaves it off.
        crash_points: Called wherever a crash can interrupt the app between its writes.
    """

    def __init__(
        self, index: int, name: str, root: Path, network: VirtualNetwork, label: str
    ) -> None:
        """Create a computer that is off. Its data is in `root`, and `label` seeds its disk."""
        self.index, self.name, self.data_dir = index, name, DataDir(root)
        self.process = Process(network.at)
        self.skew: VersionSkew | None = None
        self.attack: LeaderAttack | None = None
        self.forwarder: ForwarderAttack | None = None
        self.founder: FounderAttack | None = None
        self.waits: list[Wait] = []
        self.boots = 0
        self.is_running = self.is_lost = self.is_wanted_off = False
        self.crash_points: list[Callable[[], None]] = []
        self._network = network
        self._app: App | None = None
        self._scope = trio.CancelScope()
        self._disk = FileSystem(root, f"disk {label} {index}", self._reach_crash_point)
        self._is_in_atomic_write = False
        self._power = trio.Event()

    @property
    def screen(self) -> AppState | None:
        """The screen that the app shows, or None if it is not running."""
        return None if self._app is None else self._app.page.state.value

    @property
    def runtime(self) -> ProtocolRuntime | None:
        """The event loop of the table at which the node is now, for checks and faults."""
        table = None if self._app is None else self._app.node.table
        return None if table is None else table.runtime

    @property
    def feed(self) -> TableFeed | None:
        """The source of the app's pages, or None if it is not running."""
        return None if self._app is None else self._app.page.shown.feed

    @property
    def driver(self) -> Driver | None:
        """The driver of the node's lobby or table, for checks. It is None once the node moves."""
        driver = None if self._app is None else self._app.node.current_driver
        return driver if driver is not None and driver.next_table is None else None

    @property
    def member(self) -> TableMember | None:
        """The node's role at its table, for checks. It is None in a lobby, or without `driver`."""
        role = None if self.driver is None else self.driver.group.role
        return role if isinstance(role, TableMember) else None

    async def call[Reply](self, request: Handled[Any, Reply]) -> Reply:
        """Make an API request as the player's page does. Raises `OperatorError` if refused."""
        if self._app is None:
            raise NodeEndedError
        app, token = self._app, FILE_SYSTEM.set(self._disk)
        try:
            reply = await request.handle(app.page.caller())
        finally:
            FILE_SYSTEM.reset(token)
        if self._app is not app:  # It has crashed before it could answer.
            raise NodeEndedError
        return reply

    async def run(
        self,
        program: Callable[[], AbstractAsyncContextManager[App]],
        on_boot: Callable[[], None],
        play: Callable[[], Awaitable[None]],
    ) -> None:
        """Run `program` until cancelled, and start it again after each `crash` and `restart`.

        `play` runs beside the app, and shares its suspensions and crashes. If it returns, the app
        ends in order, and starts again unless `is_wanted_off`.

        Raises:
            Exception: The node has a bug, or a table has failed.
        """
        HOST.set(self.index)
        PROCESS.set(self.process)
        FILE_SYSTEM.set(self._disk)
        while not self.is_lost:
            self.boots, self.is_running = self.boots + 1, True
            on_boot()
            with self._disk.mounted(), trio.CancelScope() as self._scope:
                async with program() as app:
                    await trio.lowlevel.checkpoint_if_cancelled()
                    self._app = app
                    await play()
                    self._app = None
            if self.is_running and self.is_wanted_off:
                self.is_running, self._power = False, trio.Event()
            if self.is_running:
                continue
            self._network.kill(self.index)
            await self._power.wait()

    def crash(self, *, keeps_unsynced: bool = False) -> None:
        """Cut the power until `restart`.

        The tasks can only be cancelled, and then shut down in order, which a real crash does not
        allow. Whatever they write is therefore undone.
        """
        if self.is_running:
            self.is_running = False
            self._disk.cut_power(keeps_unsynced=keeps_unsynced)
            self._app, self._power = None, trio.Event()
            self._network.kill(self.index)
            self.process.resume()
            self._scope.cancel()

    def restart(self) -> None:
        """Start the app again, if it is off and the computer is not lost."""
        self._power.set()

    def logging_to_file(self) -> AbstractContextManager[None]:
        """Return a context in which the node's log lines go to `node.log` in its data directory.

        The lines have the time of this computer's simulated clock. Unlike a real node's file, this
        one also covers lobbies, and has every repeat of a line.
        """

        def stamp_if_own(record: logging.LogRecord) -> bool:
            is_own = HOST.get(None) == self.index and self.is_running
            if is_own:
                record.created = time.time_ns() / 1e9
            return is_own

        make_directory(self.data_dir.root)
        handler = logging.FileHandler(self.data_dir.root / LOG_FILE, encoding="utf-8")
        handler.addFilter(stamp_if_own)
        return handling(handler, logging.INFO, as_json=False)

    @contextmanager
    def atomic_write(self) -> Iterator[None]:
        """Let a crash come only after the `with` body, so that the checks know what was stored."""
        self._is_in_atomic_write = True
        try:
            yield
        finally:
            self._is_in_atomic_write = False
        self._reach_crash_point()

    def _reach_crash_point(self) -> None:
        if not self._is_in_atomic_write:
            for callback in self.crash_points:
                callback()

    def check_synced(self) -> None:
        """Raise `InvariantViolationError` if the app is between two steps with unsynced data.

        It may have sent or shown anything that it has written, except its recordings.
        """
        if self.is_running and (name := next(self._disk.unsynced(ignored=RING_DIR), None)):
            raise InvariantViolationError(f"durable: node {self.index} has not synced {name}")


@asynccontextmanager
async def running_app(
    data_dir: DataDir, options: NodeOptions, make_runtime: MakeRuntime
) -> AsyncIterator[App]:
    """Run a player's app within this context. Raises the errors that `_raise_failures` does."""
    node = Node(data_dir, options, make_runtime=make_runtime)
    async with node.running() as nursery:
        nursery.start_soon(_raise_failures, node)
        yield App(node, await Servers(node, nursery).start_home(resumes=True))


async def _raise_failures(node: Node) -> None:
    """Raise each error that sends `node` back to Home, except those that players must expect.

    These are a removal, and any refusal or outage before the node has a table.
    """
    while True:
        had_no_table = isinstance(node.stage.value, AtHome | Joining | Hosting)
        await node.stage.changed.wait()
        error = stage.error if isinstance(stage := node.stage.value, AtHome) else None
        if error and not isinstance(error, OperatorError if had_no_table else RemovedError):
            raise error
