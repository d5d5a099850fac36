"""Run a copy of a node's data directory alongside the original, as processes (PROTOCOL 9.2)."""

import shutil
from pathlib import Path

import pytest
import trio

from node.app.demo_table import NAMES, DemoPlan, NodeProcess, open_table, prepare
from node.control.control_socket import open_control
from node.proofs.audit import audit_data_dir
from node.storage.config import DataDir, write_config
from node.storage.keystore import load_keys
from node.storage.table_file import load_table
from tests.node.processes import fetch_view

SECONDS_MAX = 90
OTHER_HOST = "127.0.0.2:0"
"""The copy needs its own IP address, because it reuses the port of the original."""


async def wait_for_rolls(node: NodeProcess, rolls: int) -> None:
    async with await open_control(node.data_dir.root) as client:
        await client.wait_for_view(lambda view: view.rolls >= rolls)


def copy_node(node: NodeProcess, root: Path) -> NodeProcess:
    """Copy a node's data directory to `root`. Return a node that runs on it at another address."""
    shutil.copytree(node.data_dir.root, root)
    write_config(DataDir(root), node.name, OTHER_HOST)
    original_root = str(node.data_dir.root)
    arguments = tuple(
        str(root) if argument == original_root else argument for argument in node.arguments
    )
    return NodeProcess("copy", DataDir(root), arguments)


@pytest.mark.process
@pytest.mark.slow
async def test_duplicate_node_stops_voting_with_a_reason_and_the_table_keeps_playing(
    tmp_path: Path,
) -> None:
    """Copy the node with the greatest key, which all other nodes dial.

    Their links therefore stay with the original.
    """
    plan = DemoPlan(
        root=tmp_path, names=NAMES[:4], you=None, rolls=None,
        rules=("betting_max_ms=1000", "betting_min_ms=200"),
    )  # fmt: skip
    nodes = prepare(plan)
    nodes.sort(key=lambda node: load_keys(node.data_dir.identity).identity.public_key)
    original = nodes[-1]
    nodes.sort(key=lambda node: node.name)
    with trio.fail_after(SECONDS_MAX):
        async with open_table(plan, nodes):
            other = next(node for node in nodes if node is not original)
            await wait_for_rolls(other, 2)
            await original.stop()
            duplicate = copy_node(original, tmp_path / "copy")
            try:
                await original.start()
                await duplicate.start()
                reasons = {""}
                while not any("another device is using its key" in text for text in reasons):
                    reasons = {
                        (await fetch_view(node.data_dir.root)).no_vote_text
                        for node in (original, duplicate)
                    }
                    await trio.sleep(0.1)
                await wait_for_rolls(other, (await fetch_view(other.data_dir.root)).rolls + 3)
            finally:
                await duplicate.stop()
    table = load_table(other.data_dir.require_current().table)
    assert audit_data_dir(other.data_dir.root, table.chain_id).convictions == ()
