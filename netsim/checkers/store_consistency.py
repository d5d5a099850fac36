"""Check node processes from outside by reading their data directories, during and after a run.

The checker compares blocks between stores, and checks that no store's height decreases. At the end,
it counts the chips in each node's final state and runs `bitcraps verify` on each data directory.
"""

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import msgspec
import trio

from consensus.encoding import decode_as
from consensus.evidence import ITEM_EVIDENCE
from consensus.protocol.messages import Body, Header
from netsim.checkers.invariants import InvariantViolationError
from node.errors import OperatorError
from node.results.inspection import NodeSummary, read_members, read_node_summary
from node.storage.config import TableDir
from node.storage.store import STORE_FILE, Store

BLOCKS_PER_POLL = 500
"""The maximum number of blocks read per node and poll, which keeps a poll under a second."""
VERIFY_TIMEOUT_SECONDS = 600


class _SeenBlock(msgspec.Struct, frozen=True):
    hash: bytes
    root: str
    node: int


class StoreChecker:
    """Compares the stores of `nodes` nodes as they grow.

    `heights` holds the height up to which each node's store has been checked. `newest` holds the
    greatest final height seen in each store.
    """

    def __init__(self, nodes: int) -> None:
        self.blocks: dict[int, _SeenBlock] = {}
        self.rolls: dict[tuple[int, int], bytes] = {}
        self.heights = [0] * nodes
        self.newest = [0] * nodes

    def reset_node(self, node: int) -> None:
        """Record that a node's data directory was wiped. It must still rebuild the same chain."""
        self.heights[node] = self.newest[node] = 0

    def poll(self, node: int, root: Path) -> list[int]:
        """Check the new blocks in a node's store, and return the heights seen for the first time.

        Raises:
            InvariantViolationError: The store is unreadable, contains evidence, or contradicts
                earlier reads of any store.
        """
        if not (root / STORE_FILE).exists():
            return []
        with _reading(node), closing(Store(root)) as store:
            return self._read(node, store)

    def _read(self, node: int, store: Store) -> list[int]:
        newest = store.final_height()
        if newest < self.newest[node]:
            raise InvariantViolationError(
                f"finality: node {node} was at block {self.newest[node]}, now at {newest}"
            )
        self.newest[node] = newest
        before = self.heights[node]
        until = min(newest, before + BLOCKS_PER_POLL)
        first_seen = [
            height for height in range(before + 1, until + 1) if self._compare(node, store, height)
        ]
        for roll in store.rolls_above(before):
            if roll.height <= until:
                first_proof = self.rolls.setdefault((roll.session, roll.number), roll.proof)
                if first_proof != roll.proof:
                    raise InvariantViolationError(
                        f"dice: node {node} has a different proof of roll {roll.number} "
                        f"of session {roll.session} than other nodes"
                    )
        self.heights[node] = until
        return first_seen

    def _compare(self, node: int, store: Store, height: int) -> bool:
        final = store.final(height)
        if final is None:
            return False  # The node skipped this block by state sync.
        seen = self.blocks.get(height)
        root = decode_as(final.header, Header).state_root.hex()
        if seen is None:
            self.blocks[height] = _SeenBlock(final.hash, root, node)
            if any(item[1] == ITEM_EVIDENCE for item in decode_as(final.body, Body).system):
                raise InvariantViolationError(
                    f"evidence: block {height} contains evidence, but all nodes are honest"
                )
            return True
        if (seen.hash, seen.root) != (final.hash, root):
            raise InvariantViolationError(
                f"agreement: at block {height} node {seen.node} has state root {seen.root[:16]}…, "
                f"node {node} {root[:16]}…"
            )
        return False


def check_final_state(node: int, root: Path) -> None:
    """Read a node's final state from its table directory, and check it with `check_summary`."""
    with _reading(node):
        summary = read_node_summary(TableDir(root))
        members = read_members(TableDir(root))["members"]
    check_summary(node, summary, [str(member["name"]) for member in members if member["cheated"]])


@contextmanager
def _reading(node: int) -> Iterator[None]:
    """Turn an `OperatorError` from reading a node's store into an `InvariantViolationError`."""
    try:
        yield
    except OperatorError as error:
        raise InvariantViolationError(f"store: node {node}: {error}") from None


def check_summary(node: int, summary: NodeSummary, convicted: Sequence[str]) -> None:
    """Raise `InvariantViolationError` if chips are not conserved or any member is convicted."""
    if summary.total != summary.minted:
        raise InvariantViolationError(
            f"conservation: node {node} counts {summary.total:,} chips; "
            f"{summary.minted:,} were minted"
        )
    if convicted:
        raise InvariantViolationError(f"evidence: node {node} has convicted {', '.join(convicted)}")


async def verify_data_dir(root: Path, table_id: bytes) -> tuple[int, Mapping[str, Any]]:
    """Run `bitcraps verify` on a data directory, and return its exit code and JSON output."""
    argv = ["verify", str(root), "--table", table_id.hex(), "--json"]
    with trio.fail_after(VERIFY_TIMEOUT_SECONDS):
        process = await trio.run_process(
            [sys.executable, "-P", "-m", "node", *argv], capture_stdout=True, check=False,
            stderr=subprocess.DEVNULL,
        )  # fmt: skip
    try:
        output: dict[str, Any] = json.loads(process.stdout)
    except ValueError:
        output = {"reason": "bitcraps verify printed no valid JSON"}
    return process.returncode, output
