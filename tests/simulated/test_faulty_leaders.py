"""Nodes need not agree on which leaders are marked faulty (PROTOCOL 7.1 and 7.2)."""

import random

import pytest

from consensus.protocol.validators import ValidatorIndex
from netsim.byzantine.consensus_attacks import Equivocator
from tests.consensus.counter_cluster import CounterCluster
from tests.simulated import scenarios
from tests.simulated.scenarios import schedule_increments, schedule_random_faults


@pytest.mark.slow
@pytest.mark.parametrize("n", [4, 5, 7])
@pytest.mark.parametrize("targets", ["anybody", "the faulty"], ids=["any", "byzantine"])
def test_safety_holds_when_nodes_mark_different_validators_as_faulty(
    n: int, seed: int, targets: str
) -> None:
    rng = random.Random(f"{targets} {n} {seed}")
    byzantine = rng.sample(range(n), (n - 1) // 3)
    table = CounterCluster(
        n, seed, adversaries=scenarios.adversary_factories(dict.fromkeys(byzantine, Equivocator))
    )
    network, suspects = table.network, byzantine if targets == "the faulty" else range(n)

    def mark_random_suspect() -> None:
        node = rng.choice(table.running_nodes() or table.nodes)
        node.coordinator.mark_faulty(ValidatorIndex(rng.choice(suspects)))

    for _ in range(2 * n):
        network.at(rng.randrange(15_000), mark_random_suspect)
    schedule_random_faults(table, rng, 15_000)
    schedule_increments(table, 30, every_ms=400)
    network.run(20_000)  # the invariants are checked at every step
    if targets == "the faulty":
        table.settle()  # liveness also holds if only Byzantine nodes are marked
