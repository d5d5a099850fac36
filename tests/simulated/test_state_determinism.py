"""What a state comes from: its log alone, whatever process reads it and whatever its clock says."""

import os
import subprocess
import sys
from functools import cache
from hashlib import sha256

import pytest

from consensus.protocol.effects import Now, Recovered
from netsim.cluster.craps_cluster import CrapsCluster
from node.replica.replica import Replica
from tests.node.signed_table import DescribedTable

ROLLS = 4


@cache
def played(seed: int = 1) -> DescribedTable:
    """A table for four that has described terms and some rolls behind it."""
    table = DescribedTable(seed=seed)
    table.play(ROLLS, limit_ms=300_000)
    table.settle()
    return table


def roots_of_log() -> list[str]:
    """Every state root of one log, computed anew from its first block."""
    return [step.state.root.hex() for step in played().steps()]


def summary() -> str:
    """What a process computed of the log, and of every result in it, in one digest."""
    table = played()
    results = repr(table.results).encode()
    return sha256("".join(roots_of_log()).encode() + results).hexdigest()


def test_t6_the_same_log_in_two_processes_with_different_hash_seeds_has_the_same_roots() -> None:
    here = summary()
    for hash_seed in ("0", "4242"):
        found = subprocess.run(
            [sys.executable, "-c",
             "from tests.simulated.test_state_determinism import summary; print(summary())"],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            check=True, capture_output=True, text=True,
        )  # fmt: skip
        assert found.stdout.strip() == here


@pytest.mark.parametrize("wall_ms", [0, 1, 4_000_000_000_000])
def test_t7_state_roots_do_not_depend_on_the_wall_clock(wall_ms: int) -> None:
    table = played()
    final = table.replicas[0].final
    records = table.network.hosts[0].disk.records
    replica = Replica(
        table.replicas[0].setup, Recovered.of(records), table.network.hosts[0].disk.block
    )
    replica.start(Now(0, wall_ms))
    assert (replica.final.root, replica.final.height) == (final.root, final.height)


def test_t7_a_table_whose_clocks_differ_by_hours_agrees_on_its_roots() -> None:
    table = CrapsCluster(4, seed=2)
    table.network.hosts[3].clock.offset_ms = -7 * 3_600_000
    table.play(2, limit_ms=300_000)
    table.settle()
    assert len({replica.final.root for replica in table.replicas}) == 1
