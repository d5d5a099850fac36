"""Real nodes in the test's own process, each with a data directory and a control socket."""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from node.api import Player
from node.app.servers import Servers
from node.control.control import Control, NodeAccess
from node.control.control_socket import ControlClient, open_control
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Roll, Sit
from node.game.params import GameParams, encode_params
from node.group.stored_tables import store_new_table
from node.lifecycle.node import Node, NodeOptions
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import Config, DataDir
from node.storage.keystore import Keys
from node.storage.table_file import Table
from node.views.table import TableView
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import address_at, on_host_of
from tests.node.tables import HOST, LOOPBACK_CONFIG, make_table
from transport.base import Address


@asynccontextmanager
async def running_node(
    data_dir: DataDir,
    table: Table,
    keys: Keys,
    config: Config = LOOPBACK_CONFIG,
    options: NodeOptions | None = None,
) -> AsyncIterator[Node]:
    """Yield a node that plays at a table, which is first stored in `data_dir` if it is new.

    The node runs on the host of its address in the table, or else on that of its port in `config`.
    """
    if not data_dir.table_dir(table.chain_id).table.exists():
        data_dir.root.mkdir(exist_ok=True)
        store_new_table(data_dir, table)
    port = _port_in(table, keys) or config.listen.port
    if config.listen.host == HOST:
        config = replace(config, listen=Address(address_at(port).host, config.listen.port))
    node = Node(data_dir, options or NodeOptions(), keys)
    async with AsyncExitStack() as stack:
        with on_host_of(port):
            nursery = await stack.enter_async_context(node.running())
            node.resume(config, table)
            await Servers(node, nursery).open_socket()
        await node.at_table()
        yield node


def _port_in(table: Table, keys: Keys) -> int:
    """Return a player's port in the table file, or 0 if it has none."""
    slot = table.slot_of(keys.identity.public_key)
    addresses = () if slot is None else table.addresses[slot]
    return int(addresses[0].rpartition(":")[2]) if addresses else 0


async def run_node(
    data_dir: DataDir,
    table: Table,
    keys: Keys,
    config: Config = LOOPBACK_CONFIG,
    task_status: trio.TaskStatus[Node] = trio.TASK_STATUS_IGNORED,
    *,
    options: NodeOptions | None = None,
) -> None:
    """`running_node` for `Nursery.start`. Return when the node has stopped."""
    async with running_node(data_dir, table, keys, config, options) as node:
        task_status.started(node)
        await node.wait_stopped()


@asynccontextmanager
async def solo_node(data_dir: DataDir, sessions: int = 1) -> AsyncIterator[Node]:
    """Yield the node of a one-member table, which is the same each time."""
    params = GameParams(betting_min_ms=0, max_sessions=sessions)
    table, keys, _ = make_table(1, ports=[0], params=encode_params(params))
    table = Table(table.descriptor, table.accepts, ((f"{HOST}:0",),))
    with trio.fail_after(TIMEOUT_SECONDS):
        async with running_node(data_dir, table, keys[0]) as node:
            yield node


@asynccontextmanager
async def solo_client(data_dir: DataDir, sessions: int = 1) -> AsyncIterator[ControlClient]:
    """Yield a client of the control socket of a `solo_node`."""
    async with solo_node(data_dir, sessions), await open_control(data_dir.root) as client:
        yield client


def node_of(player: Player) -> Node:
    """Return the node behind a player of `node.api`, for a test that needs more than the API."""
    return player._watcher.node


def runtime_of(player: Player) -> ProtocolRuntime:
    """Return the runtime of a player's table, which must be running."""
    table = node_of(player).table
    assert table is not None, "the player is at no table"
    return table.runtime


async def stop_node(player: Player) -> None:
    """Stop a player's node without leaving the table, which looks like a crash to the others."""
    node_of(player).go_home()
    await node_of(player).wait_stopped()


async def table_after(old: Table, node: Node) -> Table:
    """Wait until the node has moved on from `old`, and return its new table."""
    await node.stage.wait_for(lambda _: node.table and node.table.runtime.table != old)
    return (await node.at_table()).runtime.table


async def submit_all(client: Control, *operations: Operation) -> None:
    receipts = [result.receipt for result in await client.submit(operations)]
    assert not any(receipt.code for receipt in receipts), (operations, receipts)


async def play_rolls(client: NodeAccess, rolls: int) -> TableView:
    view = await client.view()
    if view.session < 0:
        await client.submit([CreateSession(1), Sit(0)])
    target = view.rolls + rolls
    while (view := await client.view()).rolls < target:
        await client.submit([PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.FIELD, 0, 10)])
        await client.submit([Roll(0)])
        await trio.sleep(0.05)
    return view


@pytest.fixture
def data_dir(tmp_path: Path) -> DataDir:
    return DataDir(tmp_path / "node")


async def until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110
        await trio.sleep(0.02)
