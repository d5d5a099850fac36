"""Run a copy of a node's data directory alongside the original, as processes (PROTOCOL 9.2)."""

import shutil
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest
import trio

from consensus.simplex.double_sign_guard import ABSTAIN_VIEWS
from node.app.demo_table import NAMES, DemoPlan, NodeProcess, open_table, prepare
from node.control.control_socket import open_control
from node.proofs.audit import audit_data_dir
from node.storage.config import DataDir, write_config
from node.storage.table_file import load_table
from node.views.table import TableView
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import fetch_view

DISABLED_TEXT = "another device is using its key"
OTHER_HOST = "127.0.0.2:0"
"""The copy needs its own IP address, because it reuses the port of the original."""


async def wait_for(node: NodeProcess, condition: Callable[[TableView], bool]) -> None:
    """Wait until the view of a node, which may still be starting, meets `condition`."""
    await fetch_view(node.data_dir.root)
    async with await open_control(node.data_dir.root) as client:
        await client.wait_for_view(condition)


async def wait_for_rolls(node: NodeProcess, count: int) -> None:
    """Wait for `count` more rolls."""
    rolls = (await fetch_view(node.data_dir.root)).rolls + count
    await wait_for(node, lambda view: view.rolls >= rolls)


async def wait_until_voting(node: NodeProcess, peer: NodeProcess) -> None:
    """Wait until a restarted node has checked with all its peers and no longer abstains.

    `peer` supplies the table's current height, because `node` may still be catching up.
    """
    await wait_for(node, lambda view: not view.offline and not view.no_vote_text)
    height = (await fetch_view(peer.data_dir.root)).height + 2 * ABSTAIN_VIEWS
    await wait_for(node, lambda view: view.height >= height)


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
async def test_suspended_node_stops_voting_without_a_conviction_if_its_copy_voted_meanwhile(
    tmp_path: Path,
) -> None:
    """Suspend a node, let a copy of its data directory vote, and then resume the node.

    Another validator is offline when the node resumes, so every new certificate contains a vote of
    the copy. The node therefore sees such a vote before it can vote in the same view. The protocol
    prevents conflicting votes only in that case ("Rollback of a whole disk" in PROTOCOL 9.2).
    """
    plan = DemoPlan(
        root=tmp_path, names=NAMES[:4], you=None, rolls=None,
        rules=("betting_max_ms=1000", "betting_min_ms=200"),
    )  # fmt: skip
    nodes = prepare(plan)
    other, _, third, original = nodes
    with trio.fail_after(5 * TIMEOUT_SECONDS):
        async with open_table(plan, nodes):
            await wait_for_rolls(other, 2)
            await original.stop()
            duplicate = copy_node(original, tmp_path / "copy")
            await original.start()
            await wait_until_voting(original, other)
            assert original.process is not None
            computer = psutil.Process(original.process.pid)
            computer.suspend()
            try:
                try:
                    await duplicate.start()
                    await wait_until_voting(duplicate, other)
                    await third.stop()
                    await wait_for_rolls(other, 2)
                finally:
                    computer.resume()
                await wait_for(original, lambda view: DISABLED_TEXT in view.no_vote_text)
                await third.start()
                await wait_for_rolls(other, 3)
            finally:
                await duplicate.stop()
    table = load_table(other.data_dir.require_current().table)
    assert audit_data_dir(other.data_dir.root, table.chain_id).convictions == ()
