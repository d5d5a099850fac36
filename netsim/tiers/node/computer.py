"""A simulated computer of the node tier: it runs the real app on a data directory, and crashes."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar

import segno  # noqa: F401  (its import reads the environment, which a running simulation forbids)
import trio

from netsim.byzantine.faulty_forwarder import ForwarderAttack
from netsim.byzantine.faulty_leader import LeaderAttack
from netsim.cluster.version_skew import VersionSkew
from netsim.model.process import PROCESS, Process
from netsim.model.virtual_sockets import HOST, VirtualNetwork
from netsim.tiers.node.pace import Wait
from node.app.home import Home
from node.app.servers import Servers
from node.control.api import Handled
from node.errors import NodeEndedError, OperatorError, RemovedError
from node.lifecycle.node import AtHome, Hosting, Joining, Node, NodeOptions
from node.lifecycle.open_table import MakeRuntime
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import DataDir
from node.system import create_private
from node.web.state.app_state import AppState

_LOCKED_FILES = ("*.lock", "*-shm")
"""Files that mean nothing once their process has ended, and that Windows does not let us read."""

Reply = TypeVar("Reply")


class Computer:
    """One host that runs the app, and what it keeps across crashes.

    Attributes:
        index: The number of the host, and of its node.
        name: Its player's nickname.
        skew: Rewrites its frames while it simulates another protocol version.
        attack: Rewrites its frames while it is a faulty leader.
        forwarder: Mistreats the links of others while it is a faulty forwarder.
        waits: When its player has waited for the result of an action or a roll.
        boots: How often the app has started.
    """

    def __init__(self, index: int, name: str, root: Path, network: VirtualNetwork) -> None:
        """Create a computer that is switched off. Its data directory is `root`."""
        self.index, self.name, self.data_dir = index, name, DataDir(root)
        self.process = Process(network.at)
        self.skew: VersionSkew | None = None
        self.attack: LeaderAttack | None = None
        self.forwarder: ForwarderAttack | None = None
        self.waits: list[Wait] = []
        self.boots = 0
        self._network = network
        self._app: tuple[Node, Home] | None = None
        self._scope = trio.CancelScope()
        self._files_at_crash: dict[Path, bytes] | None = None
        self._power = trio.Event()

    @property
    def is_running(self) -> bool:
        """True from the start of the app until its crash."""
        return self.boots > 0 and self._files_at_crash is None

    @property
    def screen(self) -> AppState | None:
        """The screen that the app shows, or None if it is not running."""
        return None if self._app is None else self._app[1].state.value

    @property
    def runtime(self) -> ProtocolRuntime | None:
        """The event loop of the table at which the node is now, for checks and faults."""
        table = None if self._app is None else self._app[0].table
        return None if table is None else table.runtime

    async def call(self, request: Handled[Any, Reply]) -> Reply:
        """Make an API request as the player's page does. Raises `OperatorError` if refused."""
        if self._app is None:
            raise NodeEndedError
        return await request.handle(self._app[1].caller())

    async def run(
        self,
        options: NodeOptions,
        make_runtime: MakeRuntime,
        on_boot: Callable[[], None],
        play: Callable[[], Awaitable[None]],
    ) -> None:
        """Run the app until cancelled, and start it again after each `crash` and `restart`.

        `play` runs beside the app, and shares its suspensions and crashes.

        Raises:
            Exception: The node has a bug, or a table has failed.
        """
        HOST.set(self.index)
        PROCESS.set(self.process)
        while True:
            self.boots, self._files_at_crash = self.boots + 1, None
            on_boot()
            node = Node(self.data_dir, options, make_runtime=make_runtime)
            with trio.CancelScope() as self._scope:
                async with node.running() as nursery:
                    nursery.start_soon(_raise_failures, node)
                    self._app = node, await Servers(node, nursery).start_home(resumes=True)
                    await play()
            assert self._files_at_crash is not None, "only a crash ends the app"
            _restore_files(self.data_dir.root, self._files_at_crash)
            self._network.kill(self.index)
            await self._power.wait()

    def crash(self) -> None:
        """Stop the app at once, until `restart`.

        Its tasks can only be cancelled, and then shut down in order, which a real crash does not
        allow. Whatever they write is therefore undone.
        """
        if self.is_running:
            self._files_at_crash = _read_files(self.data_dir.root)
            self._app, self._power = None, trio.Event()
            self._network.kill(self.index)
            self.process.resume()
            self._scope.cancel()

    def restart(self) -> None:
        """Start the app again, if it has crashed."""
        self._power.set()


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


def _list_files(root: Path) -> list[Path]:
    paths = (path for path in root.rglob("*") if path.is_file())
    return [path for path in paths if not any(map(path.match, _LOCKED_FILES))]


def _read_files(root: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in _list_files(root)}


def _restore_files(root: Path, files: dict[Path, bytes]) -> None:
    """Give `root` exactly these `files`. They keep their inodes, or a node would see a copy."""
    for path in _list_files(root):
        if path not in files:
            path.unlink()
    for path, content in files.items():
        if not path.exists():
            create_private(path).close()
        path.write_bytes(content)
