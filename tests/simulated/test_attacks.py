"""Consensus under attack by Byzantine validators (PROTOCOL 7)."""

import random
from collections.abc import Callable

import pytest

from consensus.encoding import decode_as
from consensus.evidence import verify_evidence
from consensus.protocol.effects import CertificateLogged
from consensus.protocol.messages import Certificate, FrameType
from consensus.protocol.validators import ValidatorIndex
from netsim.byzantine.consensus_attacks import (
    Adversary,
    BlockCorrupter,
    Delayer,
    DraftEquivocator,
    Equivocator,
    ForkingLeader,
    HonestStrategy,
    RandomVoter,
    SelectiveProposer,
    Silent,
    SyncLiar,
    VoteWithholder,
)
from netsim.cluster.adversary import AdversaryContext
from netsim.cluster.counter_chain import CHAIN_ID
from tests.consensus.counter_cluster import CounterCluster
from tests.simulated.scenarios import schedule_increments, schedule_random_faults

STRATEGIES: dict[Callable[[], HonestStrategy], str] = {
    Silent: "",
    Equivocator: "TWO_NOTARIZE",
    DraftEquivocator: "lacks its leader's vote",
    ForkingLeader: "invalid proposal: ",
    SelectiveProposer: "",
    VoteWithholder: "",
    Delayer: "",
    BlockCorrupter: "invalid proposal: ",
    RandomVoter: "invalid vote signature",
    SyncLiar: "invalid certificate",
}
"""Maps each strategy to a peer fault that honest nodes must report, or to "" for none.

The fault shows that the attack was actually carried out.
"""


def adversary_factory(
    strategy: Callable[[], HonestStrategy],
) -> Callable[[AdversaryContext], Adversary]:
    return lambda context: Adversary(context, strategy())


@pytest.mark.slow
@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("n", [4, 7])
def test_f_byzantine_validators_cannot_fork_or_stall_cluster(
    strategy: Callable[[], HonestStrategy], n: int
) -> None:
    """The seed is fixed, because a random attack need not cause a fault that nodes can report."""
    rng = random.Random(f"{strategy.__name__} {n} 0")
    byzantine = rng.sample(range(n), (n - 1) // 3)
    table = CounterCluster(n, 0, adversaries={i: adversary_factory(strategy) for i in byzantine})
    schedule_increments(table, 20, every_ms=rng.choice((20, 100, 400)))
    table.network.run(10_000)
    table.settle()
    assert set(table.totals()) == {20}
    expected_fault = STRATEGIES[strategy]
    assert not expected_fault or any(
        expected_fault in fault for fault in table.network.counts.faults
    )


@pytest.mark.slow
@pytest.mark.parametrize("n", [4, 5, 6, 7])
def test_cluster_survives_byzantine_validators_combined_with_random_faults(
    n: int, seed: int
) -> None:
    rng = random.Random(f"{n} {seed}")
    byzantine = rng.sample(range(n), (n - 1) // 3)
    adversaries = {i: adversary_factory(rng.choice(list(STRATEGIES))) for i in byzantine}
    table = CounterCluster(n, seed, adversaries=adversaries)
    schedule_random_faults(table, rng, 15_000)
    schedule_increments(table, 30, every_ms=rng.choice((50, 400)))
    table.network.run(20_000)
    table.settle()


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 6, 7])
def test_quorum_makes_progress_after_random_faults_while_f_nodes_stay_down(
    n: int, seed: int
) -> None:
    rng = random.Random(f"core {n} {seed}")
    table = CounterCluster(n, seed)
    schedule_random_faults(table, rng, 15_000)
    schedule_increments(table, 30, every_ms=rng.choice((50, 400)))
    table.network.run(20_000)
    offline = rng.sample(range(n), (n - 1) // 3)
    table.settle(offline)
    for index in offline:
        table.network.boot(index)
    table.settle()


@pytest.mark.parametrize("n", [4, 7])
def test_evidence_after_fork_by_f_plus_1_validators_identifies_exactly_those(n: int) -> None:
    byzantine = range((n - 1) // 3 + 1)
    table = CounterCluster(
        n, seed=1, adversaries={i: adversary_factory(Equivocator) for i in byzantine}
    )
    schedule_increments(table, 20, every_ms=60)
    with pytest.raises(AssertionError, match=r"G1|G4|halted"):
        table.network.run(10_000)
    # Give each honest node the certificates from both sides of the fork.
    certificates = [
        decode_as(record.certificate, Certificate)
        for index in table.honest
        for record in table.network.hosts[index].disk.records
        if isinstance(record, CertificateLogged)
    ]
    offenders: dict[int, None] = {}
    for index in table.honest:
        for certificate in certificates:
            table.nodes[index].coordinator.receive(
                ValidatorIndex(index),
                FrameType.CERTIFICATE,
                certificate,
                table.network.clock(index),
            )
        proofs = table.nodes[index].coordinator.evidence
        table.invariants.check_evidence(index, proofs)
        for proof in proofs:
            offence = verify_evidence(proof, table.validators, CHAIN_ID, 0, table.verify)
            assert not isinstance(offence, str)
            offenders[offence.offender] = None
    assert sorted(offenders) == list(byzantine)
