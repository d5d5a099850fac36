"""PROTOCOL 7.1 and 7.2: whom nodes distrust, and when, is no matter of agreement."""

import os
import random

import pytest

from consensus.protocol.validators import ValidatorIndex
from netsim.byzantine.consensus_attacks import Equivocator
from netsim.cluster.counter_cluster import CounterCluster
from tests.simulated import scenarios
from tests.simulated.scenarios import feed, storm

SEEDS = int(os.environ.get("NETSIM_SEEDS", "2"))
"""Seeds for each of the random runs; a sweep sets more."""


@pytest.mark.parametrize("n", [4, 5, 7])
@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.parametrize("whom", ["anybody", "the faulty"])
def test_nodes_agree_whomever_each_distrusts_and_whenever(n: int, seed: int, whom: str) -> None:
    rng = random.Random(f"{whom} {n} {seed}")
    bad = rng.sample(range(n), (n - 1) // 3)
    table = CounterCluster(n, seed, adversaries=scenarios.bad(dict.fromkeys(bad, Equivocator)))
    network, suspects = table.network, bad if whom == "the faulty" else range(n)

    def begin() -> None:
        node = rng.choice(table.live() or table.nodes)
        node.engine.distrust(ValidatorIndex(rng.choice(suspects)))

    for _ in range(2 * n):
        network.at(rng.randrange(15_000), begin)
    storm(table, rng, 15_000)
    feed(table, 30, every_ms=400)
    network.run(20_000)  # the invariants are judged at every step
    if whom == "the faulty":
        table.settle()  # and the table goes on
