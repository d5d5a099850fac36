"""A node in the test's process that can be stopped and restarted, and ways to add blocks."""

from pathlib import Path

import trio

from node.bots.player import Bot
from node.bots.strategies import strategies_of
from node.control.control_socket import ControlClient, open_control
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, TakeDown
from node.game.params import KB_PER_MINUTE_MAX, GameParams, encode_params
from node.group.stored_tables import store_new_table
from node.lifecycle.node import Node
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.table_file import Table, rules_of
from node.views.table import TableView
from tests.node.nodes import running_node
from tests.node.tables import make_table

PASS = PlaceBet(0, CrapsBet.PASS, 0, 10)
DOWN = TakeDown(0, CrapsBet.PASS, 0)
PARAMS = GameParams(betting_min_ms=0, kb_per_minute=KB_PER_MINUTE_MAX)


class RestartableNode:
    """A node that runs in the test process. Cancel `scope` to stop it; call `run` to restart it."""

    def __init__(self, root: Path, table: Table, keys: Keys) -> None:
        self.table, self.keys, self.data_dir = table, keys, DataDir(root)
        self.data_dir.root.mkdir()
        store_new_table(self.data_dir, self.table)
        self.scope = trio.CancelScope()

    async def run(self, task_status: trio.TaskStatus[Node] = trio.TASK_STATUS_IGNORED) -> None:
        self.scope = trio.CancelScope()
        with self.scope:
            async with running_node(self.data_dir, self.table, self.keys) as node:
                task_status.started(node)
                await trio.sleep_forever()

    async def client(self) -> ControlClient:
        return await open_control(self.data_dir.root)

    async def view(self) -> TableView:
        async with await self.client() as client:
            return await client.view()


def four_nodes(root: Path) -> list[RestartableNode]:
    """Return the validators of a new table. None of them runs yet."""
    table, keys, _ = make_table(4, params=encode_params(PARAMS))
    return [RestartableNode(root / str(index), table, own) for index, own in enumerate(keys)]


async def fill_blocks(node: RestartableNode, count: int) -> None:
    """Finalize `count` more blocks by submitting one operation for each."""
    async with await node.client() as client:
        for number in range(count):
            (answer,) = await client.submit((DOWN if number % 2 else PASS,))
            assert answer.receipt.code == 0


async def play(node: RestartableNode) -> None:
    """Run a pass-line bot on a node until cancelled."""
    rules = rules_of(node.table)
    strategy = strategies_of("craps")["pass"](rules, 0)
    async with await node.client() as client:
        await Bot(client, strategy, rules, pace_seconds=60, ready_timeout_seconds=60).run(None)


async def at_height(node: RestartableNode, height: int) -> None:
    async with await node.client() as client:
        await client.wait_for_view(lambda view: view.height >= height)
