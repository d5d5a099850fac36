"""Members reconnect after their addresses have changed since genesis (PROTOCOL 14)."""

from pathlib import Path

import pytest
import trio

from node.control.control_socket import open_control
from node.control.requests import GetStatus
from node.game.params import GameParams, encode_params
from node.storage.config import Config, DataDir, write_config
from tests.harness.ports import free_ports
from tests.node.node_processes import NodeProcesses, linked, nodes
from tests.node.nodes import run_node
from tests.node.tables import HOST, make_table
from transport.base import Address

__all__ = ["nodes"]

TIMEOUT_SECONDS = 60


@pytest.mark.slow
async def test_two_members_that_change_address_in_turn_reconnect_using_announcements(
    tmp_path: Path,
) -> None:
    """The table file lists neither member's new address."""
    table, keys, _ = make_table(2, params=encode_params(GameParams()))
    data_dirs = [DataDir(tmp_path / str(index)) for index in range(2)]
    first, second = free_ports(2)

    async def run_until_connected(*ports: int) -> None:
        """Run both nodes until they are connected. Port 0 selects the last announced port."""
        with trio.fail_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                for data_dir, key, port in zip(data_dirs, keys, ports, strict=True):
                    config = Config(nickname="player", listen=Address(HOST, port))
                    await nursery.start(run_node, data_dir, table, key, config)
                for data_dir in data_dirs:
                    async with await open_control(data_dir.root) as client:
                        while not all(  # noqa: ASYNC110  (no event to wait for)
                            peer["up"] for peer in (await client.call(GetStatus()))["peers"]
                        ):
                            await trio.sleep(0.05)
                nursery.cancel_scope.cancel()

    await run_until_connected(first, 0)
    await run_until_connected(first, second)
    await run_until_connected(0, 0)


@pytest.mark.process
def test_members_that_all_changed_address_at_once_reconnect_using_a_new_invite(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben"], bot=())
    nodes.stop()
    for name, port in zip(("anna", "ben"), free_ports(2), strict=True):
        write_config(DataDir(nodes.data_dir(name)), name, f"{HOST}:{port}")
    nodes.start("anna", "run")
    nodes.wait_for("anna", lambda view: view.me >= 0)
    nodes.start("ben", "join", nodes.type("anna", "invite"))
    nodes.wait_for("ben", lambda _: linked(nodes, "ben", "anna"))
