"""Only provable offences lead to a conviction (PROTOCOL 9.3, 13.2).

The invariant checker runs in every test. It verifies that no block finalized by an honest node
convicts an honest member.
"""

from random import Random

import pytest

from netsim.byzantine.strategies import adversary_factory
from tests.harness.craps_cluster import CrapsCluster

UNPROVABLE = (
    "false-accuser",
    "double-acker",
    "share-withholder",
    "silent",
    "thief",
    "flooder",
    "sync-liar",
    "double-bettor",
)


def table_with_adversary(strategy: str, seed: int, n: int = 4) -> CrapsCluster:
    rng = Random(f"{strategy} {seed}")
    return CrapsCluster(n, seed, adversaries={n - 1: adversary_factory(strategy, rng, [n - 1])})


def convicted_slots(table: CrapsCluster, host: int = 0) -> list[int]:
    members = table.replicas[host].final.membership.members
    return [slot for slot, member in enumerate(members) if member.offence]


@pytest.mark.slow
@pytest.mark.parametrize("strategy", UNPROVABLE)
def test_unprovable_misbehavior_causes_no_conviction(strategy: str) -> None:
    table = table_with_adversary(strategy, seed=3)
    table.play(2, limit_ms=900_000)
    assert convicted_slots(table) == []


def is_beacon_context_shared(table: CrapsCluster) -> bool:
    """Return True if each honest node's beacon uses the context of its final state.

    The shared context lets the beacon and block execution reuse each other's opened secrets.
    """
    replicas = [table.replicas[host] for host in table.honest]
    return all(
        replica._epoch.beacon is not None
        and replica._epoch.beacon._context is replica.final.beacon.context
        for replica in replicas
    )


@pytest.mark.slow
def test_dice_beacon_and_chain_state_use_the_same_context_object_in_every_epoch() -> None:
    table = table_with_adversary("equivocator", seed=1)
    while table.replicas[0].final.membership.epoch == 0:
        assert is_beacon_context_shared(table)
        table.play(len(table.rolls) + 1, limit_ms=600_000)
    table.play(len(table.rolls) + 1, limit_ms=600_000)
    assert is_beacon_context_shared(table)
