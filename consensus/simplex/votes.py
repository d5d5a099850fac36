"""Vote counting for one view, with lazy signature verification (PROTOCOL 7 R0).

Sets of validators are bit masks in which validator i is `1 << i`. A vote that arrives on its
signer's own link stays unverified until a quorum needs it. A forwarded vote is verified before it
is counted, so an attacker cannot displace an honest vote with an invalid signature.
"""

import msgspec

from consensus.crypto.signing import Domain, Verify, signed_bytes
from consensus.encoding import Digest, encode
from consensus.protocol.messages import VOTE_KINDS, Certificate, VoteKind, vote_payload
from consensus.protocol.validators import ValidatorIndex, Validators, bitmap

NOTARIZE, NULLIFY, FINALIZE = VoteKind.NOTARIZE, VoteKind.NULLIFY, VoteKind.FINALIZE
VOTE = Domain.VOTE


class VoteVerifier:
    """Builds vote payloads and verifies vote signatures for one epoch of one chain."""

    def __init__(self, validators: Validators, chain_id: bytes, epoch: int, verify: Verify) -> None:
        self.validators = validators
        self.chain_id = chain_id
        self.epoch = epoch
        self._verify = verify

    def payload(self, kind: VoteKind, view: int, block_digest: bytes) -> bytes:
        """Return the encoded payload of a vote in this epoch."""
        return vote_payload(kind, self.epoch, view, block_digest)

    def signed_bytes(self, signer: int, payload: bytes) -> bytes:
        """Return the bytes that validator `signer` signs for a vote with this payload."""
        return signed_bytes(self.validators.kids[signer], VOTE, self.chain_id, payload)

    def check(self, signer: int, payload: bytes, signature: bytes) -> bool:
        """Return True if `signature` is validator `signer`'s signature on the vote payload."""
        return self._verify(
            self.validators.keys[signer], self.signed_bytes(signer, payload), signature
        )


class QuorumCertificate(msgspec.Struct, frozen=True, eq=False, gc=False):
    """A certificate that this node built or verified, with its encoding in `data`."""

    kind: VoteKind
    view: int
    digest: Digest
    data: bytes


class Statement(msgspec.Struct, eq=False, gc=False):
    """All votes with one payload (kind, view and block), and their signatures."""

    kind: VoteKind
    view: int
    digest: Digest
    payload: bytes
    signers: int = 0
    verified: int = 0
    signatures: dict[int, bytes] = msgspec.field(default_factory=dict)

    @property
    def count(self) -> int:
        """The number of votes for this statement, including unverified ones."""
        return self.signers.bit_count()


class Tally:
    """The votes of one view, grouped by statement.

    At most two votes of each kind are counted per validator. The second proves equivocation.
    """

    def __init__(self, verifier: VoteVerifier, view: int) -> None:
        self._verifier = verifier
        self.view = view
        self.statements: dict[bytes, Statement] = {}  # keyed by vote payload
        # the nullify statement, which is also in `statements`
        self.nullify: Statement | None = None
        # for each vote kind, the mask of validators with at least one (or two) votes
        self._voted = [0, 0, 0, 0]
        self._voted_twice = [0, 0, 0, 0]

    def add(
        self,
        kind: VoteKind,
        block_digest: bytes,
        payload: bytes,
        signer: int,
        signature: bytes,
        *,
        verified: bool,
    ) -> Statement | None:
        """Count a vote, and return the `Statement` that collects all votes with its payload.

        Return None and ignore the vote if it is a duplicate, or if its signer already has two votes
        of this kind.
        """
        if not self.would_count(kind, payload, signer):
            return None
        bit = 1 << signer
        self._voted_twice[kind] |= self._voted[kind] & bit
        self._voted[kind] |= bit
        statement = self.statements.get(payload) or self._new_statement(kind, block_digest, payload)
        statement.signers |= bit
        statement.signatures[signer] = signature
        if verified:
            statement.verified |= bit
        return statement

    def _new_statement(self, kind: VoteKind, block_digest: bytes, payload: bytes) -> Statement:
        statement = self.statements[payload] = Statement(
            kind, self.view, Digest(block_digest), payload
        )
        if kind is NULLIFY:
            self.nullify = statement
        return statement

    def would_count(self, kind: VoteKind, payload: bytes, signer: int) -> bool:
        """Return True if `add` would count this vote."""
        bit = 1 << signer
        statement = self.statements.get(payload)
        if statement is not None and statement.signers & bit:
            return False
        return not self._voted_twice[kind] & bit

    def equivocations(self, statement: Statement, signers: int) -> list[tuple[Statement, int]]:
        """Find the validators among `signers` that also cast a vote conflicting with `statement`.

        Return each conflicting statement with the bit mask of those that voted for it.
        """
        kind = statement.kind
        suspects = self._voted_twice[kind]
        if kind is not NOTARIZE:
            suspects |= self._voted[NULLIFY if kind is FINALIZE else FINALIZE]
        if not suspects & signers:
            return []
        return [
            (other, equivocators)
            for other in self.conflicting(kind, statement.digest)
            if (equivocators := other.signers & signers)
        ]

    def conflicting(self, kind: VoteKind, block_digest: bytes) -> list[Statement]:
        """Return the recorded statements that conflict with a vote of this kind and digest."""
        return [
            other
            for other in self.statements.values()
            if (
                other.digest != block_digest
                if other.kind is kind
                else NOTARIZE not in (other.kind, kind)
            )
        ]

    def verify_votes(self, statement: Statement, required: int) -> list[ValidatorIndex]:
        """Verify votes until `required` are valid. Drop invalid votes and return their signers."""
        invalid_signers = []
        for signer in mask_indices(statement.signers & ~statement.verified):
            if statement.verified.bit_count() >= required:
                break
            if not self.verify_one(statement, signer):
                invalid_signers.append(signer)
        return invalid_signers

    def verify_one(self, statement: Statement, signer: int) -> bool:
        """Verify one counted vote. If its signature is invalid, drop the vote and return False."""
        bit = 1 << signer
        if statement.verified & bit:
            return True
        if self._verifier.check(signer, statement.payload, statement.signatures[signer]):
            statement.verified |= bit
            return True
        statement.signers ^= bit
        del statement.signatures[signer]
        if self._voted_twice[statement.kind] & bit:
            self._voted_twice[statement.kind] ^= bit
        else:
            self._voted[statement.kind] ^= bit
        if not statement.signers:
            self.statements.pop(statement.payload, None)
            if statement is self.nullify:
                self.nullify = None
        return False

    def certify(self, statement: Statement) -> QuorumCertificate:
        """Build the certificate of a statement that has a quorum of verified votes."""
        validators = self._verifier.validators
        chosen = mask_indices(statement.verified)[: validators.q]
        assert len(chosen) == validators.q, "too few votes for a certificate"
        vote = statement.kind, self._verifier.epoch, self.view, statement.digest
        signatures = tuple(statement.signatures[signer] for signer in chosen)
        data = encode(Certificate(*vote, bitmap(chosen, validators.n), signatures))
        return QuorumCertificate(statement.kind, self.view, statement.digest, data)

    def accept(self, certificate: Certificate, payload: bytes) -> Statement | None:
        """Verify a certificate for this view and count its votes. Return None if it is invalid.

        Signatures that were verified before are skipped. The bitmap must fit the validator set,
        contain at least a quorum, and match the number of signatures.
        """
        n, q = self._verifier.validators.n, self._verifier.validators.q
        mask = int.from_bytes(certificate.signers, "little")
        signatures = certificate.signatures
        if (
            len(certificate.signers) != (n + 7) // 8
            or mask >> n
            or not q <= mask.bit_count() == len(signatures)
        ):
            return None
        existing = self.statements.get(payload)
        verified = existing.verified if existing is not None else 0
        signers = mask_indices(mask)
        for signer, signature in zip(signers, signatures, strict=True):
            if (
                existing is not None
                and verified >> signer & 1
                and (existing.signatures[signer] == signature)
            ):
                continue
            if not self._verifier.check(signer, payload, signature):
                return None
        return self._merge(certificate, payload, mask, signers)

    def _merge(
        self, certificate: Certificate, payload: bytes, mask: int, signers: list[ValidatorIndex]
    ) -> Statement:
        kind = VOTE_KINDS[certificate.kind]
        statement = self.statements.get(payload)
        if statement is None:
            statement = self._new_statement(kind, certificate.digest, payload)
        new_signers = mask & ~statement.signers
        self._voted_twice[kind] |= new_signers & self._voted[kind]
        self._voted[kind] |= new_signers
        for signer, signature in zip(signers, certificate.signatures, strict=True):
            if not statement.verified >> signer & 1:
                statement.signatures[signer] = signature
        statement.signers |= mask
        statement.verified |= mask
        return statement


def mask_indices(mask: int) -> list[ValidatorIndex]:
    """Return the validator indices in a bit mask, in ascending order."""
    return [ValidatorIndex(index) for index in range(mask.bit_length()) if mask >> index & 1]
