"""Evidence survives restarts, leads to conviction, and uses bounded space (PROTOCOL 9.3)."""

import pytest

from consensus.crypto.signing import Domain, sign_envelope
from consensus.encoding import digest
from consensus.evidence import build_evidence
from consensus.protocol.effects import EvidenceErased, EvidenceLogged, Persist
from consensus.protocol.messages import FrameType, SystemItems, VoteKind, frame, vote_payload
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.replica.effects import PeerId, ReplicaEffect
from node.views.diagnosis import Diagnosis, diagnosis_to_dict, explain
from tests.harness.craps_cluster import CrapsCluster

OFFENDER = 1


@pytest.fixture
def table() -> CrapsCluster:
    """Return an idle five-player table early in an epoch. Player 1's key is compromised."""
    cluster = CrapsCluster(5, seed=21, damaged=[OFFENDER])
    cluster.play(1, limit_ms=300_000)
    advance_two_epochs(cluster)
    cluster.play(2, limit_ms=300_000)
    cluster.settle()
    return cluster


def advance_two_epochs(table: CrapsCluster) -> None:
    """Advance two epochs by having player 4 vote off and then on again."""
    for vote in (0, 1):
        table.change_vote(4, vote)


def vote_for(table: CrapsCluster, block: int) -> bytes:
    """Return the offender's notarize vote in the current view for a fake block number."""
    key, replica = table.replicas[OFFENDER].coordinator._signer, table.replicas[0]
    assert key is not None
    payload = vote_payload(
        VoteKind.NOTARIZE,
        replica.final.membership.epoch,
        replica.coordinator.view,
        digest("x", block.to_bytes(2, "big")),
    )
    return sign_envelope(key, Domain.VOTE, table.chain_id, payload)


def equivocate(table: CrapsCluster, witness: int = 0) -> list[ReplicaEffect]:
    """Send two conflicting votes to `witness` and return its effects, not yet performed."""
    frames = [frame(FrameType.VOTE, vote_for(table, block)) for block in range(2)]
    batch = [(PeerId(OFFENDER), data) for data in frames]
    return table.replicas[witness].receive(batch, table.network.clock(witness))


def stored_evidence(table: CrapsCluster, index: int) -> list[EvidenceLogged]:
    return [r for r in table.network.hosts[index].disk.records if isinstance(r, EvidenceLogged)]


def is_trusted(table: CrapsCluster, index: int, slot: int = OFFENDER) -> bool:
    epoch = table.replicas[index]._epoch
    return epoch.coordinator._views.is_trusted(epoch._index[slot])


def is_convicted(table: CrapsCluster) -> bool:
    return bool(table.replicas[0].final.membership.members[OFFENDER].offence)


def bet_until_convicted(table: CrapsCluster) -> None:
    # Evidence alone triggers no block. A leader that holds it adds it to its next block.
    for _ in range(8):
        if not is_convicted(table):
            table.submit_and_wait(2, PlaceBet(0, CrapsBet.FIELD, 0, 5))
    assert is_convicted(table)


@pytest.mark.slow
def test_evidence_is_persisted_before_it_is_sent(table: CrapsCluster) -> None:
    persist, *others = equivocate(table)
    assert isinstance(persist, Persist)
    [logged] = [record for record in persist.records if isinstance(record, EvidenceLogged)]
    assert logged.slot == OFFENDER
    assert others
    assert not any(isinstance(effect, Persist) for effect in others)


@pytest.mark.slow
@pytest.mark.parametrize("effects_before_crash", [1, 2, 3])
def test_evidence_is_committed_even_if_the_node_that_found_it_crashes_at_any_step(
    table: CrapsCluster, effects_before_crash: int
) -> None:
    network = table.network
    effects = equivocate(table)
    assert len(effects) > 3
    network.partition([0], [1, 2, 3, 4])  # drop everything that the witness sends
    network.hosts[0].crash_after = effects_before_crash
    network.perform(0, effects)
    assert network.hosts[0].node is None
    network.heal()
    network.boot(0)
    assert not is_trusted(table, 0)
    bet_until_convicted(table)
    table.settle()
    assert [len(stored_evidence(table, index)) for index in range(5)] == [0] * 5


@pytest.mark.slow
def test_evidence_seen_by_non_voting_node_convicts_offender_once_that_node_is_validator(
    table: CrapsCluster,
) -> None:
    table.change_vote(4, 0)
    table.settle()
    table.network.perform(4, equivocate(table, witness=4))
    table.settle()
    assert not any(stored_evidence(table, index) for index in range(5)), (
        "no node should have stored the evidence yet"
    )
    table.change_vote(4, 1)
    bet_until_convicted(table)


@pytest.mark.slow
def test_diagnosis_names_offender_and_offence_until_offender_is_removed(
    table: CrapsCluster,
) -> None:
    def diagnose() -> Diagnosis:
        return explain(table.replicas[0].status())

    assert diagnose().offenders == ()
    table.network.perform(0, equivocate(table))
    for _ in range(2):  # the second pass runs after a restart
        diagnosis = diagnose()
        assert diagnosis.player.endswith(
            "; an upcoming block will record that player 1 signed twice: cheating, or two copies "
            "(voted for two blocks in one view)"
        )
        assert diagnosis.developer.endswith(
            "; evidence of TWO_NOTARIZE against player 1 is waiting for a block"
        )
        assert diagnosis_to_dict(diagnosis)["offenders"] == [OFFENDER]
        table.network.crash(0)
        table.network.boot(0)
    bet_until_convicted(table)
    assert diagnose().player.endswith(
        "; player 1 will lose their vote, because player 1 signed twice: cheating, or two copies "
        "(voted for two blocks in one view)"
    )
    assert diagnose().developer.endswith(
        "; player 1 is convicted of TWO_NOTARIZE, no longer leads, and is removed at the next seal"
    )
    assert diagnose().offenders == (OFFENDER,)
    epoch = table.replicas[0].final.membership.epoch
    while table.replicas[0].final.membership.epoch == epoch:
        table.network.run(table.network.now_ms + 100)
    assert "caught" not in diagnose().player
    assert diagnose().offenders == ()


@pytest.mark.slow
def test_convicted_validator_causes_no_view_timeouts_before_its_removal(
    table: CrapsCluster,
) -> None:
    network, membership = table.network, table.replicas[0].final.membership
    network.perform(0, equivocate(table))
    bet_until_convicted(table)
    assert table.replicas[OFFENDER].coordinator.sign_guard.disabled_reason
    latencies_ms = []
    while table.replicas[0].final.membership.epoch == membership.epoch:
        start_ms = network.now_ms
        table.submit_and_wait(0, PlaceBet(0, CrapsBet.FIELD, 0, 5))
        latencies_ms.append(network.now_ms - start_ms)
        network.run(network.now_ms + 200)
    assert len(latencies_ms) > 40
    # Allow four message delays of at most 15 ms, one of them for the nullify votes. A view timeout
    # would add another 60 ms.
    assert max(latencies_ms) <= 120
    assert OFFENDER not in table.replicas[0].final.membership.validator_slots
    table.settle()


@pytest.mark.slow
def test_convicted_validator_stays_excluded_from_leading_after_restart(
    table: CrapsCluster,
) -> None:
    table.network.perform(0, equivocate(table))
    bet_until_convicted(table)
    table.network.run(table.network.now_ms + 500)
    for index in (0, 2, 3, 4):
        table.network.crash(index)
        table.network.boot(index)
        assert not is_trusted(table, index)
        assert is_trusted(table, index, slot=4)


@pytest.mark.slow
def test_node_stores_one_piece_of_evidence_per_offender_and_none_after_conviction(
    table: CrapsCluster,
) -> None:
    def send_evidence(blocks: range) -> list[object]:
        replica, network = table.replicas[0], table.network
        records: list[object] = []
        for block in blocks:
            proof = build_evidence(Domain.VOTE, vote_for(table, 0), vote_for(table, block))
            message = frame(FrameType.SYSTEM_ITEMS, SystemItems((proof,)))
            for effect in replica.receive([(PeerId(OFFENDER), message)], network.clock(0)):
                records += effect.records if isinstance(effect, Persist) else ()
                network.perform(0, [effect])
        kinds = (EvidenceLogged, EvidenceErased)
        return [record for record in records if isinstance(record, kinds)]

    assert len(send_evidence(range(1, 40))) == 1
    assert len(stored_evidence(table, 0)) == 1
    bet_until_convicted(table)
    assert send_evidence(range(1, 40)) == []
    assert stored_evidence(table, 0) == []


@pytest.mark.slow
def test_evidence_is_discarded_once_it_is_two_epochs_old(table: CrapsCluster) -> None:
    table.network.perform(0, [e for e in equivocate(table) if isinstance(e, Persist)])
    table.network.crash(0)
    assert stored_evidence(table, 0)
    advance_two_epochs(table)
    table.network.boot(0)
    table.settle()
    assert stored_evidence(table, 0) == []
    assert not is_convicted(table)
    assert is_trusted(table, 0)
