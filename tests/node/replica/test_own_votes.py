"""The audit checks that a node's stored votes are its own and do not conflict (PROTOCOL 9)."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest

from consensus.crypto.signing import Domain, sign_envelope
from consensus.protocol.effects import VoteLogged
from consensus.protocol.messages import NO_DIGEST, VoteKind, vote_payload
from node.proofs.audit import audit_data_dir
from node.proofs.replay import RefutedError
from tests.node.signed_table import SignedTable

pytestmark = pytest.mark.simulation

VIEW = 1_000
"""A view above every block, because the store prunes votes for finalized views."""


@pytest.fixture(scope="module")
def table() -> SignedTable:
    described = SignedTable()
    described.play(1, limit_ms=300_000)
    described.settle()
    return described


def write_data_dir(table: SignedTable, root: Path, votes: Sequence[VoteLogged]) -> Path:
    """Write a data directory that contains these votes, and return its path."""
    other_records = [record for record in table.records if not isinstance(record, VoteLogged)]
    return table.write(root, [*other_records, *votes])


def vote(table: SignedTable, kind: VoteKind = VoteKind.NULLIFY, **fields: Any) -> VoteLogged:
    """Return a stored vote of the first member, with `fields` changed after signing."""
    payload = vote_payload(kind, 0, VIEW, NO_DIGEST)
    envelope = sign_envelope(table._keys[0][0], Domain.VOTE, table.chain_id, payload)
    logged = VoteLogged(kind=kind, epoch=0, view=VIEW, digest=NO_DIGEST, envelope=envelope)
    return msgspec.structs.replace(logged, **fields)


def vote_by_identity_key(table: SignedTable) -> VoteLogged:
    """Return a vote signed with a key that is not a validator's consensus key."""
    payload = vote_payload(VoteKind.NULLIFY, 0, VIEW, NO_DIGEST)
    key = table._keys[0][1]
    return vote(table, envelope=sign_envelope(key, Domain.VOTE, table.chain_id, payload))


def vote_with_bad_signature(table: SignedTable) -> VoteLogged:
    *head, last = vote(table).envelope
    return vote(table, envelope=bytes([*head, last ^ 1]))


FORGED: dict[str, tuple[Callable[[SignedTable], list[VoteLogged]], str]] = {
    "malformed envelope": (lambda t: [vote(t, envelope=b"\x80")], "is malformed"),
    "wrong kind": (
        lambda t: [msgspec.structs.replace(vote(t), kind=VoteKind.NOTARIZE)],
        "does not match its signed payload",
    ),
    "wrong view": (lambda t: [vote(t, view=VIEW + 1)], "does not match its signed payload"),
    "wrong block": (
        lambda t: [vote(t, digest=bytes([1]) * 32)],
        "does not match its signed payload",
    ),
    "signer is not a validator": (
        lambda t: [vote_by_identity_key(t)],
        "does not match its signed payload",
    ),
    "invalid signature": (lambda t: [vote_with_bad_signature(t)], "has an invalid signature"),
    "nullify and finalize in one view": (
        lambda t: [vote(t), vote(t, VoteKind.FINALIZE)],
        f"conflicting votes for view {VIEW} of epoch 0",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", FORGED)
def test_audit_rejects_a_stored_vote_that_is_forged_or_conflicts_with_another(
    table: SignedTable, tmp_path: Path, name: str
) -> None:
    make_votes, message = FORGED[name]
    with pytest.raises(RefutedError, match=message):
        audit_data_dir(write_data_dir(table, tmp_path / "node", make_votes(table)), None)


@pytest.mark.slow
def test_audit_accepts_compatible_stored_votes_and_votes_of_a_later_epoch(
    table: SignedTable, tmp_path: Path
) -> None:
    votes = [vote(table), vote(table, VoteKind.NOTARIZE), vote(table, epoch=1)]
    assert audit_data_dir(write_data_dir(table, tmp_path / "node", votes), None).epochs == 1
