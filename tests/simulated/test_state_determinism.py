"""The state depends only on the chain of blocks, not on the process or its clock."""

import os
import subprocess
import sys
from functools import cache
from hashlib import sha256

import pytest

from consensus.protocol.effects import Now, Recovered
from node.replica.replica import Replica
from tests.harness.craps_cluster import CrapsCluster
from tests.node.signed_table import SignedTable

ROLLS = 2


@cache
def played_table(seed: int = 1) -> SignedTable:
    """Return a four-player table that has a descriptor and has played `ROLLS` rolls."""
    table = SignedTable(seed=seed)
    table.play(ROLLS, limit_ms=300_000)
    table.settle()
    return table


def state_roots() -> list[str]:
    """Return the state root of every block, recomputed from the first block."""
    return [step.state.root.hex() for step in played_table().replay_blocks()]


def run_digest() -> str:
    """Return one digest over all state roots and block results that this process computed."""
    table = played_table()
    results = repr(table.results).encode()
    return sha256("".join(state_roots()).encode() + results).hexdigest()


@pytest.mark.process
def test_state_roots_are_equal_in_processes_with_different_hash_seeds() -> None:
    local_digest = run_digest()
    for hash_seed in ("0", "4242"):
        process = subprocess.run(
            [sys.executable, "-c",
             "from tests.simulated.test_state_determinism import run_digest; print(run_digest())"],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            check=True, capture_output=True, text=True,
        )  # fmt: skip
        assert process.stdout.strip() == local_digest


@pytest.mark.slow
@pytest.mark.parametrize("wall_ms", [0, 1, 4_000_000_000_000])
def test_state_roots_do_not_depend_on_wall_clock(wall_ms: int) -> None:
    table = played_table()
    final = table.replicas[0].final
    records = table.network.hosts[0].disk.records
    replica = Replica(
        table.replicas[0].setup, Recovered.of(records), table.network.hosts[0].disk.block
    )
    replica.start(Now(0, wall_ms))
    assert (replica.final.root, replica.final.height) == (final.root, final.height)


def test_nodes_whose_clocks_differ_by_hours_agree_on_state_root() -> None:
    table = CrapsCluster(4, seed=2)
    table.network.hosts[3].clock.offset_ms = -7 * 3_600_000
    table.play(2, limit_ms=300_000)
    table.settle()
    assert len({replica.final.root for replica in table.replicas}) == 1
