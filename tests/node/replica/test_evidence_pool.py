"""The pool of evidence that waits for a block (PROTOCOL 9.3)."""

import pytest

from consensus.evidence import OffenceKind
from node.replica import evidence_pool
from node.replica.evidence_pool import EvidencePool
from tests.harness.craps_cluster import CrapsCluster


def test_evidence_beyond_the_block_limit_is_offered_after_the_earlier_conviction(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(evidence_pool, "EVIDENCE_BYTES_MAX", 8)
    membership, pool = CrapsCluster(7, seed=0).replicas[0].final.membership.fork(), EvidencePool()
    pool.add(1, b"first")
    pool.add(2, b"second")
    assert pool.pending(membership) == [b"first"]
    assert membership.convict(1, OffenceKind.TWO_NOTARIZE) is None
    assert pool.pending(membership) == [b"second"]
