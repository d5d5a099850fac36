"""Build and verify evidence that a validator misbehaved (PROTOCOL 9.3).

Evidence has two forms. Equivocation evidence is a pair of conflicting signed statements: two votes
in one view, or two deal headers for one batch. False-share evidence is a signed reveal with a share
that differs from the dealt one. Both forms are self-contained: verification needs only the chain id
and the validator keys of the epoch.

Only payloads are compared. Two valid signatures on the same payload are not evidence, because a
signer can produce many.
"""

import enum
from collections.abc import Sequence
from typing import Annotated, TypeAlias

import msgspec

from consensus.crypto.signing import Domain, Envelope, Verify, parse_envelope, verify_envelope
from consensus.encoding import Bytes32, DecodeError, Record, decode_as, encode
from consensus.protocol.messages import NO_DIGEST, REVEAL_BYTES_MAX, VoteKind, VotePayload
from consensus.protocol.validators import VALIDATORS_MAX, ValidatorIndex, Validators
from consensus.vss.dealing import DealHeader, LeafScheme, is_dealt
from consensus.vss.reveal import PATH_DIGESTS_MAX, RevealPayload, SecretId, secrets_digest

ITEM_EVIDENCE = 3
"""Value of the first field that marks a block's system item as evidence."""
STATEMENT_BYTES_MAX = 256
"""Maximum size of one signed statement. The largest, a deal header, has about 170 bytes."""

SignedStatement: TypeAlias = VotePayload | DealHeader
_STATEMENTS: dict[int, type[SignedStatement]] = {
    Domain.VOTE: VotePayload,
    Domain.DEAL: DealHeader,
}


class OffenceKind(enum.IntEnum):
    """The kinds of provable validator misbehavior.

    A vote that conflicts with a certificate counts as a pair of conflicting votes. `FALSE_DEALING`
    has no evidence record: the settle item of a roll that used the dealing proves it.
    """

    TWO_NOTARIZE = 1
    NULLIFY_AND_FINALIZE = 2
    TWO_FINALIZE = 3
    TWO_DEALINGS = 4
    FALSE_SHARE = 6
    FALSE_DEALING = 7


_StatementBytes = Annotated[bytes, msgspec.Meta(max_length=STATEMENT_BYTES_MAX)]


class Evidence(Record, frozen=True):
    """Equivocation evidence: two conflicting statements signed by one validator.

    `domain` is the signature domain of both statements. The statement with the smaller payload
    comes first, so each pair has one encoding.
    """

    item: int
    domain: int
    first: _StatementBytes
    second: _StatementBytes


class FalseShare(Record, frozen=True):
    """Evidence that a validator signed and revealed a secret share other than the one it was dealt.

    `reveal` is the signed message, `secrets` lists the secrets that it refers to, and `position` is
    the index of the false share. `leaf` is the Merkle leaf of the true share. `path` holds the
    Merkle root of that secret's shares, the path from the leaf to that root, and the path from
    there to the root of the dealer's batch of secrets.
    """

    item: int
    domain: int
    reveal: Annotated[bytes, msgspec.Meta(max_length=REVEAL_BYTES_MAX)]
    secrets: Annotated[tuple[SecretId, ...], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]
    position: Annotated[int, msgspec.Meta(ge=0, lt=VALIDATORS_MAX)]
    leaf: Bytes32
    path: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=PATH_DIGESTS_MAX)]


class Offence(msgspec.Struct, frozen=True, kw_only=True):
    """The misbehavior that a piece of evidence proves.

    `number` says where it happened: it is the view of conflicting votes, the batch number of
    conflicting batches of secrets, or the roll number of a false share.
    """

    offender: ValidatorIndex
    kind: OffenceKind
    epoch: int
    number: int


def offence_of(first: SignedStatement, second: SignedStatement) -> OffenceKind | None:
    """Return the offence that two statements by one signer prove, or None if compatible."""
    match first, second:
        case VotePayload(), VotePayload() if (first.epoch, first.view) == (
            second.epoch,
            second.view,
        ):
            if first.kind != second.kind:
                conflicts = VoteKind.NOTARIZE not in {first.kind, second.kind}
                return OffenceKind.NULLIFY_AND_FINALIZE if conflicts else None
            if first.digest == second.digest:
                return None
            is_notarize = first.kind == VoteKind.NOTARIZE
            return OffenceKind.TWO_NOTARIZE if is_notarize else OffenceKind.TWO_FINALIZE
        case DealHeader(), DealHeader() if (
            _batch_key(first) == _batch_key(second) and first != second
        ):
            return OffenceKind.TWO_DEALINGS
        case _:
            return None


def _batch_key(header: DealHeader) -> tuple[int, int, int]:
    return header.epoch, header.dealer, header.batch


def build_evidence(domain: Domain, statement: bytes, conflicting: bytes) -> bytes:
    """Return encoded equivocation evidence from two conflicting envelopes of one signer."""
    first, second = sorted(
        (statement, conflicting), key=lambda envelope: parse_envelope(envelope).payload
    )
    parsed = (parse_envelope(first), parse_envelope(second))
    assert parsed[0].kid == parsed[1].kid, "the two statements have different signers"
    statements = [_parse_statement(domain, envelope) for envelope in parsed]
    assert offence_of(*statements) is not None, "the two statements do not conflict"
    return encode(Evidence(ITEM_EVIDENCE, domain, first, second))


def build_false_share(
    reveal: bytes, secrets: Sequence[SecretId], position: int, leaf: bytes, path: Sequence[bytes]
) -> bytes:
    """Return encoded evidence that the signed message `reveal` contains a false secret share.

    `position` is the index of that share, `leaf` is the hash of the true share, and `path` is its
    Merkle proof.
    """
    return encode(
        FalseShare(
            ITEM_EVIDENCE, Domain.REVEAL, reveal, tuple(secrets), position, leaf, tuple(path)
        )
    )


def is_evidence(item: bytes) -> bool:
    """Return True if a block's system item is tagged as evidence. The item is not validated."""
    return item[1:2] == bytes((ITEM_EVIDENCE,))


def epoch_of(proof: bytes) -> int | str:
    """Return the epoch that unverified evidence refers to, or an error message."""
    try:
        if _is_false_share(proof):
            envelope = parse_envelope(decode_as(proof, FalseShare).reveal)
            return decode_as(envelope.payload, RevealPayload).epoch
        record = decode_as(proof, Evidence)
        if record.domain not in _STATEMENTS:
            return f"evidence has unsupported signature domain {record.domain}"
        return _parse_statement(record.domain, parse_envelope(record.first)).epoch
    except DecodeError as error:
        return f"malformed evidence: {error}"


def _is_false_share(proof: bytes) -> bool:
    # The second field distinguishes the two forms. It is a small integer, encoded as one byte.
    return proof[2:3] == bytes((Domain.REVEAL,))


def verify_evidence(
    proof: bytes, validators: Validators, chain_id: bytes, epoch: int, verify: Verify
) -> Offence | str:
    """Verify evidence against a validator of `epoch`.

    Returns:
        The proven offence, or an error message if the evidence is invalid.
    """
    try:
        if _is_false_share(proof):
            return _verify_share(proof, validators, chain_id, epoch, verify)
        return _verify_pair(proof, validators, chain_id, epoch, verify)
    except DecodeError as error:
        return f"malformed evidence: {error}"


def _verify_pair(
    proof: bytes, validators: Validators, chain_id: bytes, epoch: int, verify: Verify
) -> Offence | str:
    record = decode_as(proof, Evidence)
    if record.item != ITEM_EVIDENCE:
        return f"item {record.item} is not evidence"
    if record.domain not in _STATEMENTS:
        return f"evidence has unsupported signature domain {record.domain}"
    first, second = parse_envelope(record.first), parse_envelope(record.second)
    statements = (_parse_statement(record.domain, first), _parse_statement(record.domain, second))
    offender = validators.index_of_kid.get(first.kid)
    if offender is None:
        return "evidence signer is not a validator"
    if first.payload >= second.payload:
        return "evidence statements are not in canonical order"
    kind = offence_of(*statements)
    if kind is None or statements[0].epoch != epoch:
        return "evidence statements do not conflict in this epoch"
    if isinstance(statements[0], DealHeader) and statements[0].dealer != offender:
        return f"evidence against {offender} has a dealing by dealer {statements[0].dealer}"
    key = validators.keys[offender]
    if not all(
        verify_envelope(verify, key, Domain(record.domain), chain_id, envelope)
        for envelope in (first, second)
    ):
        return "evidence contains a statement with an invalid signature"
    number = statements[0].view if isinstance(statements[0], VotePayload) else statements[0].batch
    return Offence(offender=offender, kind=kind, epoch=epoch, number=number)


def _parse_statement(domain: int, envelope: Envelope) -> SignedStatement:
    statement = decode_as(envelope.payload, _STATEMENTS[domain])
    if isinstance(statement, VotePayload) and (statement.kind == VoteKind.NULLIFY) != (
        statement.digest == NO_DIGEST
    ):
        raise DecodeError(
            "a nullify vote must have a zero digest, and other votes must name a block"
        )
    return statement


def _verify_share(
    proof: bytes, validators: Validators, chain_id: bytes, epoch: int, verify: Verify
) -> Offence | str:
    record = decode_as(proof, FalseShare)
    if record.item != ITEM_EVIDENCE:
        return f"item {record.item} is not evidence"
    envelope = parse_envelope(record.reveal)
    reveal = decode_as(envelope.payload, RevealPayload)
    offender = validators.index_of_kid.get(envelope.kid)
    if offender is None:
        return "evidence signer is not a validator"
    if reveal.epoch != epoch:
        return f"evidence contains a reveal from epoch {reveal.epoch}, expected epoch {epoch}"
    if secrets_digest(record.secrets) != reveal.secrets:
        return "evidence lists different secrets than the reveal"
    if len(reveal.shares) != len(record.secrets) or record.position >= len(reveal.shares):
        return (
            f"evidence refers to share {record.position}, but the reveal has {len(reveal.shares)}"
        )
    secret, share = record.secrets[record.position], reveal.shares[record.position]
    if not is_dealt(secret.root, validators.n, secret.index, offender, record.leaf, record.path):
        return "evidence contains a leaf that is not in the dealing"
    scheme = LeafScheme.of(chain_id, epoch, secret.dealer, secret.batch)
    # A holder that received no share reveals an empty one, which is not an offence.
    if not share or scheme.leaf(secret.index, offender, share) == record.leaf:
        return "evidence accuses a share that is correct"
    key = validators.keys[offender]
    if not verify_envelope(verify, key, Domain.REVEAL, chain_id, envelope):
        return "evidence contains a reveal with an invalid signature"
    return Offence(offender=offender, kind=OffenceKind.FALSE_SHARE, epoch=epoch, number=reveal.roll)
