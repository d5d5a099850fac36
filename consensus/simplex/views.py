"""Per-view storage of proposals, votes, certificates and evidence (PROTOCOL 7).

This module makes no protocol decisions. A statement that reaches a quorum of votes is queued, and
`certify_quorums` then verifies the signatures and builds the certificate. Every stored certificate
was built or verified locally. The rules in `coordinator` read only this state, so the arrival order
of messages does not matter.
"""

from operator import attrgetter

import msgspec

from consensus.crypto.signing import Domain, Envelope, build_envelope, parse_envelope
from consensus.encoding import DecodeError, Digest, decode_as, encode
from consensus.evidence import OffenceKind, build_evidence, offence_of
from consensus.protocol.messages import (
    NO_DIGEST,
    VOTE_KINDS,
    BlockHash,
    Body,
    Certificate,
    Draft,
    Header,
    Proposal,
    VoteKind,
    block_hash,
    justified_views,
    parse_vote,
)
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.chain import Block, Tip, join_block
from consensus.simplex.votes import (
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    QuorumCertificate,
    Statement,
    Tally,
    VoteVerifier,
    mask_indices,
)

VIEWS_KEPT = 16
"""Number of views below the finalized one whose votes are kept to detect late equivocation."""
VOTE_VIEWS_MAX = 128
"""Number of most recent views for which individual votes are counted.

For older views, only complete certificates are accepted.
"""


class OwnVote(msgspec.Struct, frozen=True, gc=False):
    """A vote cast by this node: the block digest and the exact frame to retransmit."""

    digest: Digest
    frame: bytes


class ViewState(msgspec.Struct, eq=False):
    """The proposal, votes and certificates of one view."""

    view: int
    tally: Tally
    proposal: Block | None = None
    proposal_frame: bytes = b""  # set only for this node's own proposal
    justified: bool = False
    fault: str = ""  # why the proposal is permanently invalid
    notarize: OwnVote | None = None
    nullify: OwnVote | None = None
    finalize: OwnVote | None = None
    notarization: QuorumCertificate | None = None
    nullification: QuorumCertificate | None = None
    finalization: QuorumCertificate | None = None

    def own_vote(self, kind: VoteKind) -> OwnVote | None:
        """Return this node's vote of the given kind, or None if it has cast none."""
        if kind is NOTARIZE:
            return self.notarize
        return self.finalize if kind is FINALIZE else self.nullify

    def record_own_vote(self, kind: VoteKind, vote: OwnVote) -> None:
        """Record a vote cast by this node."""
        if kind is NOTARIZE:
            self.notarize = vote
        elif kind is FINALIZE:
            self.finalize = vote
        else:
            self.nullify = vote

    def certificates(self) -> list[QuorumCertificate]:
        """Return this view's finalization, notarization and nullification, if present."""
        certificates = (self.finalization, self.notarization, self.nullification)
        return [certificate for certificate in certificates if certificate is not None]

    def proposal_signers(self) -> int:
        """Return the bit mask of the validators that voted to notarize the proposal."""
        block_digest = self.proposal.hash if self.proposal is not None else b""
        return sum(
            statement.signers
            for statement in self.tally.statements.values()
            if statement.kind is NOTARIZE and statement.digest == block_digest
        )


class Views:
    """The state of all views above the finalized one, and of a few below it."""

    def __init__(self, verifier: VoteVerifier, me: ValidatorIndex, final: Tip) -> None:
        """Start in the view after the finalized block `final`."""
        self._verifier = verifier
        self._validators = verifier.validators
        self._me = me
        self._states: dict[int, ViewState] = {}
        self.get = self._states.get
        """Returns the state of a view, or None if nothing is recorded for it."""
        self._statements: dict[bytes, Statement] = {}  # keyed by vote payload
        self._with_quorum: list[Statement] = []
        self._proved: dict[tuple[ValidatorIndex, OffenceKind], None] = {}
        self.evidence: tuple[bytes, ...] = ()
        """Encoded evidence, at most one item for each offender and kind of offence."""
        self.view = final.view + 1
        self.final = final
        # the certificate of the finalized block itself
        self.finalization: QuorumCertificate | None = None
        # the highest finalization above it
        self.pending_finalization: QuorumCertificate | None = None
        self.top_view = final.view  # the highest view with a certificate
        self.open: list[ViewState] = []  # notarized views above the finalized one, lowest first
        self.dirty = True  # the state changed, so the rules must run again
        self.new_certificates: list[QuorumCertificate] = []  # not yet processed by the coordinator
        # leaders that did not vote to nullify their own nullified view
        self.unresponsive_leaders: list[ValidatorIndex] = []
        self.faults: list[tuple[ValidatorIndex, str]] = []
        self.conflicting_votes: list[
            tuple[ValidatorIndex, bytes]
        ] = []  # to be sent back to their signers
        # the journal has all of this node's votes in tracked views above this one
        self.journal_start_view = final.view
        # signed with this node's key, but not in the journal
        self.unknown_own_votes: list[tuple[VoteKind, int]] = []
        self.faulty_mask = 0  # bit mask of the validators against which evidence exists

    def get_or_create(self, view: int) -> ViewState:
        """Return the state of `view`, creating it if necessary."""
        view_state = self._states.get(view)
        if view_state is None:
            view_state = self._states[view] = ViewState(view, Tally(self._verifier, view))
        return view_state

    def mark_faulty(self, validator: ValidatorIndex) -> None:
        """Mark a validator as faulty, so that its views as leader are nullified immediately."""
        self.dirty |= not self.faulty_mask >> validator & 1
        self.faulty_mask |= 1 << validator

    def is_trusted(self, validator: ValidatorIndex) -> bool:
        """Return True if this node accepts a validator as leader.

        It does unless the validator is marked as faulty. If all validators are, it accepts them
        all.
        """
        if not self.faulty_mask >> validator & 1:
            return True
        return self.faulty_mask == (1 << self._validators.n) - 1

    def has_own_votes(self) -> bool:
        """Return True if this node has voted in a view above the finalized one."""
        return any(
            view_state.view > self.final.view
            and (view_state.notarize or view_state.nullify or view_state.finalize)
            for view_state in self._states.values()
        )

    def entry_certificate(self) -> QuorumCertificate | None:
        """Return the certificate that allowed this node to enter the current view, if any.

        That is a certificate of the previous view, or else the newest final block's finalization.
        """
        view_state = self._states.get(self.view - 1)
        certificates = view_state.certificates() if view_state is not None else []
        return certificates[0] if certificates else self.finalization

    def votes_of(self, signer: ValidatorIndex, count: int) -> list[bytes]:
        """Return up to `count` signed votes of a validator, newest view first.

        Votes in finalized views are included, because they can reveal that a key is used on two
        devices.
        """
        votes: list[bytes] = []
        for view in sorted(self._states, reverse=True):
            for statement in self._states[view].tally.statements.values():
                signature = statement.signatures.get(signer)
                if signature is not None and len(votes) < count:
                    kid = self._validators.kids[signer]
                    votes.append(build_envelope(kid, statement.payload, signature))
        return votes

    def find_parent(self) -> tuple[QuorumCertificate | None, int]:
        """Find the block that the leader of the current view must extend (R1).

        Returns:
            That block's certificate and view, or (None, 0) if it is the block at which the epoch
            starts. If the search reaches an earlier view for which this node has no certificate
            yet, the parent is unknown, and the result is None and that view.
        """
        for view in range(self.view - 1, self.final.view, -1):
            view_state = self._states.get(view)
            if view_state is None:
                return None, view
            certificate = view_state.finalization or view_state.notarization
            if certificate is not None:
                return certificate, view
            if view_state.nullification is None:
                return None, view
        return self.finalization, self.final.view

    # Votes.

    def add_vote(
        self, sender: ValidatorIndex, envelope: Envelope
    ) -> tuple[ValidatorIndex, VoteKind, int] | None:
        """Count a vote. Return (signer, kind, view), or None if it is invalid in this epoch."""
        payload = envelope.payload
        statement = self._statements.get(payload)
        if statement is not None:
            kind, view, block_digest = statement.kind, statement.view, statement.digest
        else:
            try:
                vote = parse_vote(payload)
            except DecodeError:
                self.faults.append((sender, "malformed vote"))
                return None
            if vote.epoch != self._verifier.epoch:
                return None
            if (vote.kind == NULLIFY) != (vote.digest == NO_DIGEST):
                self.faults.append((sender, "vote digest does not match the vote kind"))
                return None
            kind, view, block_digest = VOTE_KINDS[vote.kind], vote.view, Digest(vote.digest)
        signer = self._validators.index_of_kid.get(envelope.kid)
        if signer is None:
            self.faults.append((sender, "vote signer is not a validator"))
            return None
        if signer == self._me:
            is_stored = view > self.final.view or view in self._states
            if (
                view > self.journal_start_view
                and is_stored
                and not self._is_own(kind, view, block_digest)
            ):
                self._record_unknown_own_vote(kind, view, payload, envelope.signature)
            return signer, kind, view
        # an early proposal can carry the certificate that leads to this vote's view
        top = max(self.view, self.top_view)
        if self.final.view - VIEWS_KEPT < view <= top + 1 and view > top - VOTE_VIEWS_MAX:
            self._count(kind, view, block_digest, envelope, signer, sender=sender)
        return signer, kind, view

    def _is_own(self, kind: VoteKind, view: int, block_digest: bytes) -> bool:
        """Return True if this node has a record of casting this vote."""
        view_state = self._states.get(view)
        if view_state is None:
            return False
        own_vote = view_state.own_vote(kind)
        return own_vote is not None and own_vote.digest == block_digest

    def _record_unknown_own_vote(
        self, kind: VoteKind, view: int, payload: bytes, signature: bytes | None = None
    ) -> None:
        """Add a vote to `unknown_own_votes`: this node's key signed it, but the journal lacks it.

        The vote is ignored if `signature` is given and invalid.
        """
        if signature is None or self._verifier.check(self._me, payload, signature):
            self.unknown_own_votes.append((kind, view))
            self.dirty = True

    def _count(
        self,
        kind: VoteKind,
        view: int,
        block_digest: Digest,
        envelope: Envelope,
        signer: ValidatorIndex,
        *,
        sender: ValidatorIndex | None,
    ) -> None:
        """Add a vote by `signer` to the tally of its view.

        `sender` is the peer that delivered the vote, or None if the signature is already verified.
        If the sender is not the signer, the signature is verified before the vote is counted.
        """
        if sender is not None and sender != signer:
            if not self._would_count(kind, view, envelope.payload, signer):
                return
            if not self._verifier.check(signer, envelope.payload, envelope.signature):
                self.faults.append((sender, "invalid vote signature"))
                return
        is_verified = sender != signer  # A vote straight from its signer is verified later.
        view_state = self.get_or_create(view)
        statement = view_state.tally.add(
            kind, block_digest, envelope.payload, signer, envelope.signature, verified=is_verified
        )
        if statement is None:
            return
        self._statements[envelope.payload] = statement
        self._collect_evidence_against(view_state.tally, statement, signer)
        if view > self.final.view:
            self._check_thresholds(view_state, statement, signer)

    def _would_count(
        self, kind: VoteKind, view: int, payload: bytes, signer: ValidatorIndex
    ) -> bool:
        """Return True if the tally needs a vote, so that its signature is worth verifying."""
        view_state = self._states.get(view)
        return view_state is None or view_state.tally.would_count(kind, payload, signer)

    def _check_thresholds(
        self, view_state: ViewState, statement: Statement, signer: ValidatorIndex
    ) -> None:
        """Queue a quorum for `certify_quorums`, and set `dirty` if a rule may now fire.

        Below a quorum, only votes to nullify can make a rule fire.
        """
        kind, count = statement.kind, statement.signers.bit_count()
        if count >= self._validators.q:
            if _certificate_of(view_state, kind) is None:
                self._with_quorum.append(statement)
                self.dirty = True
        elif kind is NULLIFY and view_state.view == self.view:
            has_honest_signer = count > self._validators.f
            self.dirty |= has_honest_signer or signer == self._validators.leader(self.view)
        elif kind is NULLIFY:
            self.dirty |= view_state.notarization is not None and self.is_tip_stuck()

    def count_own(
        self, kind: VoteKind, view: int, block_digest: Digest, envelope: Envelope
    ) -> None:
        """Count a vote cast by this node."""
        self._count(kind, view, block_digest, envelope, self._me, sender=None)

    def certify_quorums(self) -> None:
        """Build a certificate for each quorum of valid matching votes."""
        statements, self._with_quorum = self._with_quorum, []
        for statement in statements:
            view_state = self._states.get(statement.view)
            if view_state is None or statement.view <= self.final.view:
                continue
            if _certificate_of(view_state, statement.kind) is None and self._confirm(
                view_state.tally, statement, self._validators.q
            ):
                self._store_certificate(view_state, view_state.tally.certify(statement))

    def _confirm(self, tally: Tally, statement: Statement, required: int) -> bool:
        for signer in tally.verify_votes(statement, required):
            self._report_invalid_vote(statement, signer)
        return statement.verified.bit_count() >= required

    def _report_invalid_vote(self, statement: Statement, signer: ValidatorIndex) -> None:
        """Report `signer` for an invalid vote signature. Forget `statement` if it has no votes."""
        self.faults.append((signer, "invalid vote signature"))
        if not statement.signers:
            self._statements.pop(statement.payload, None)

    def must_nullify(self) -> bool:
        """Return True if the leader or f + 1 validators have voted to skip the current view.

        This node must then vote to skip (nullify) it too (R6).
        """
        view_state = self._states.get(self.view)
        statement = view_state.tally.nullify if view_state is not None else None
        if view_state is None or statement is None:
            return False
        leader, f = self._validators.leader(self.view), self._validators.f
        if statement.signers >> leader & 1:
            if view_state.tally.verify_one(statement, leader):
                return True
            self._report_invalid_vote(statement, leader)
        return statement.count > f and self._confirm(view_state.tally, statement, f + 1)

    def has_f_plus_one_nullifies(self) -> bool:
        """Return True if the current view has over f nullify votes, counting unverified ones."""
        view_state = self._states.get(self.view)
        statement = view_state.tally.nullify if view_state is not None else None
        return statement is not None and statement.count > self._validators.f

    def is_tip_stuck(self) -> bool:
        """Return True if the newest notarized block can no longer get a quorum of finalize votes.

        That is so if too many validators have voted to nullify its view, because no honest
        validator casts both votes (invariant I2).
        """
        statement = self.open[-1].tally.nullify if self.open else None
        return statement is not None and statement.count > self._validators.n - self._validators.q

    # Certificates.

    def add_certificate(
        self, certificate: Certificate, data: bytes = b"", *, is_past: bool = False
    ) -> bool:
        """Store a certificate if it is valid and new. Return False only if it is invalid.

        A certificate that conflicts with recorded votes yields evidence against their signers, even
        if its view is already finalized or certified.

        A new certificate is also checked for a vote by this node's key that is not in the journal.
        Such a vote suggests that another device has the key. `is_past` skips this check, and is
        set for the certificates that arrive with fetched blocks.
        """
        kind, view = VOTE_KINDS[certificate.kind], certificate.view
        if certificate.epoch != self._verifier.epoch:
            return True
        if view == self.final.view and self.finalization is None:
            return self._add_late_finalization(certificate, data)
        view_state = self._states.get(view)
        existing = _certificate_of(view_state, kind) if view_state is not None else None
        is_settled = view <= self.final.view or existing is not None
        if is_settled and (
            view_state is None or not view_state.tally.conflicting(kind, certificate.digest)
        ):
            return True
        if (kind is NULLIFY) != (certificate.digest == NO_DIGEST):
            return False
        payload = self._verifier.payload(kind, view, certificate.digest)
        tally = view_state.tally if view_state is not None else Tally(self._verifier, view)
        statement = tally.accept(certificate, payload)
        if statement is None:
            return False
        if view_state is None:
            view_state = self._states[view] = ViewState(view, tally)
        self._statements[payload] = statement
        self._collect_evidence(tally, statement)
        if not is_settled:
            signers = int.from_bytes(certificate.signers, "little")
            has_signed = signers >> self._me & 1 and not is_past
            if has_signed and not self._is_own(kind, view, certificate.digest):
                self._record_unknown_own_vote(kind, view, payload)
            block_digest = Digest(certificate.digest)
            self._store_certificate(
                view_state, QuorumCertificate(kind, view, block_digest, data or encode(certificate))
            )
        return True

    def _add_late_finalization(self, certificate: Certificate, data: bytes) -> bool:
        """Store a finalization for the newest final block, if that block has none of its own yet.

        It has none if it became final through a descendant. Return False only if the certificate is
        needed but invalid.
        """
        expected = (FINALIZE, self.final.hash)
        if self.finalization is not None or (certificate.kind, certificate.digest) != expected:
            return True
        if not self._verify_certificate(certificate):
            return False
        self.finalization = QuorumCertificate(
            FINALIZE, self.final.view, self.final.hash, data or encode(certificate)
        )
        self.dirty = True
        return True

    def restore(self, certificate: QuorumCertificate) -> None:
        """Store a certificate from the journal. It was verified before it was written."""
        self._store_certificate(self.get_or_create(certificate.view), certificate)

    def _store_certificate(self, view_state: ViewState, certificate: QuorumCertificate) -> None:
        if certificate.kind is NOTARIZE:
            view_state.notarization = certificate
            self.open.append(view_state)
            self.open.sort(key=attrgetter("view"))
        elif certificate.kind is FINALIZE:
            view_state.finalization = certificate
            if (
                self.pending_finalization is None
                or self.pending_finalization.view < certificate.view
            ):
                self.pending_finalization = certificate
        else:
            view_state.nullification = certificate
            leader = self._validators.leader(certificate.view)
            statement = view_state.tally.nullify
            if statement is not None and not statement.signers >> leader & 1:
                self.unresponsive_leaders.append(leader)
        self.top_view = max(self.top_view, certificate.view)
        self.new_certificates.append(certificate)
        self.dirty = True

    def on_finalized(self, final: Tip, certificate: QuorumCertificate | None) -> None:
        """Record `final` as the newest finalized block, and prune old views.

        `certificate` is that block's finalization, or None if it became final through a descendant.
        """
        previous, self.final = self.final, final
        self.finalization = certificate
        self.top_view = max(self.top_view, final.view)
        if self.pending_finalization is not None and self.pending_finalization.view <= final.view:
            self.pending_finalization = None
        self.open = [view_state for view_state in self.open if view_state.view > final.view]
        for view in range(previous.view, final.view + 1):
            if (view_state := self._states.get(view)) is not None:
                view_state.proposal, view_state.proposal_frame = None, b""
            if (view_state := self._states.pop(view - VIEWS_KEPT, None)) is not None:
                for payload in view_state.tally.statements:
                    self._statements.pop(payload, None)

    # Proposals.

    def add_proposal(self, sender: ValidatorIndex, proposal: Proposal | Draft) -> Block | None:
        """Store a leader's block as the proposal of its view, and return it if stored (R9).

        The first proposal of a view is kept. The leader's vote for a second one is still counted,
        as evidence. Only a certificate for another block can replace the proposal. An early
        proposal (`Draft`) is accepted only directly from the leader.
        """
        try:
            header = decode_as(proposal.header, Header)
            vote = parse_envelope(proposal.vote) if isinstance(proposal, Proposal) else None
            if self._is_ignored(header):
                return None
            view, proposal_hash = header.view, block_hash(proposal.header)
            leader = self._validators.leader(view)
            if not (self._is_by_leader(view, proposal_hash, vote) if vote else sender == leader):
                self.faults.append((sender, "proposal lacks its leader's vote"))
                return None
            if self._is_unneeded(view, proposal_hash):
                self._count_leader_vote(view, proposal_hash, vote)
                return None
            block = join_block(proposal_hash, header, proposal.header, proposal.body)
        except DecodeError:
            self.faults.append((sender, "malformed proposal"))
            return None
        is_beyond_known_views = view > max(self.view, self.top_view + 1)
        if is_beyond_known_views and not self._justifies_entry(block):
            self.faults.append((leader, f"proposal lacks a certificate for entering view {view}"))
            return None
        self._count_leader_vote(view, proposal_hash, vote)
        return self._store_proposal(block)

    def _is_ignored(self, header: Header) -> bool:
        """Return True if a header's view is in another epoch, is final, or is led by this node."""
        return (
            header.epoch != self._verifier.epoch
            or header.view <= self.final.view
            or self._validators.leader(header.view) == self._me
        )

    def _is_unneeded(self, view: int, proposal_hash: BlockHash) -> bool:
        """Return True if a block is already stored, or if its view no longer accepts it.

        For a view that this node has not reached, `_store_proposal` decides the latter, because
        the block may carry a certificate that this node needs.
        """
        view_state = self._states.get(view)
        stored = view_state.proposal if view_state is not None else None
        is_stored = stored is not None and stored.hash == proposal_hash
        is_late = view <= self.view and not self._accepts_proposal(view, view_state, proposal_hash)
        return is_stored or is_late

    def _count_leader_vote(
        self, view: int, proposal_hash: BlockHash, vote: Envelope | None
    ) -> None:
        """Count the verified vote that came with a proposal. An early proposal has none."""
        if vote:
            leader = self._validators.leader(view)
            self._count(NOTARIZE, view, proposal_hash, vote, leader, sender=None)

    def _store_proposal(self, block: Block) -> Block | None:
        """Make `block` the proposal of its view and return it, if the view accepts it."""
        view_state = self.get_or_create(block.header.view)
        if not self._accepts_proposal(view_state.view, view_state, block.hash):
            return None
        view_state.proposal, view_state.justified, view_state.fault = block, False, ""
        self.dirty = True
        return block

    def _accepts_proposal(
        self, view: int, view_state: ViewState | None, proposal_hash: BlockHash
    ) -> bool:
        """Return True if the block with `proposal_hash` may become the proposal of `view`."""
        certified = (
            None if view_state is None else view_state.notarization or view_state.finalization
        )
        if certified is not None:
            return certified.digest == proposal_hash
        return view >= self.view and (view_state is None or view_state.proposal is None)

    def _is_by_leader(self, view: int, proposal_hash: BlockHash, envelope: Envelope) -> bool:
        leader = self._validators.leader(view)
        payload = self._verifier.payload(NOTARIZE, view, proposal_hash)
        if envelope.payload != payload or envelope.kid != self._validators.kids[leader]:
            return False
        statement = self._statements.get(payload)
        if statement is not None and statement.verified >> leader & 1:
            return True
        return self._verifier.check(leader, payload, envelope.signature)

    def _justifies_entry(self, block: Block) -> bool:
        """Return True if `block` carries a valid certificate for the view just before its own.

        That certificate allows this node to enter the block's view. It is stored if it is new.
        """
        body, view = block.body, block.header.view - 1
        if body.skips:
            return self._proves(body.skips[-1], (NULLIFY,), view, NO_DIGEST)
        kinds = (NOTARIZE, FINALIZE)
        return self._proves(body.parent_cert, kinds, view, block.header.parent_hash)

    def check_justification(self, header: Header, body: Body) -> str:
        """R2: verify the certificates in a block. Return an error message, or "" if valid.

        New certificates are stored, so this node can later extend the same parent.
        """
        final, parent_view = self.final, header.parent_view
        if not final.view <= parent_view < header.view:
            return f"parent view {parent_view} is not between final and own view"
        if parent_view == final.view and header.parent_hash != final.hash:
            return "parent conflicts with the final block"
        skipped_views = justified_views(parent_view, header.view)
        if len(body.skips) != len(skipped_views):
            return f"{len(body.skips)} nullifications for the views skipped"
        if parent_view == 0:
            if body.parent_cert:
                return "the first block of an epoch needs no certificate"
        elif not self._proves(
            body.parent_cert, (NOTARIZE, FINALIZE), parent_view, header.parent_hash
        ):
            return "parent certificate does not prove the parent"
        for view, skip in zip(skipped_views, body.skips, strict=True):
            if not self._proves(skip, (NULLIFY,), view, NO_DIGEST):
                return f"no valid nullification of view {view}"
        return ""

    def find_missing_nullification(self, header: Header) -> int | None:
        """Return the highest view that a block skips without a nullification known to this node.

        A block skips the views between its parent's and its own. Return None if this node has a
        nullification for each of them.
        """
        skipped_views = range(header.view - 1, header.parent_view, -1)
        return next((view for view in skipped_views if not self.is_nullified(view)), None)

    def is_nullified(self, view: int) -> bool:
        """Return True if this node holds a nullification of `view`."""
        view_state = self._states.get(view)
        return view_state is not None and view_state.nullification is not None

    def is_obsolete(self, header: Header) -> bool:
        """Return True if a proposal should be ignored as outdated, without blaming its leader.

        This applies if the proposal's parent is older than the newest final block, and that final
        block has no finalization certificate of its own (a descendant made it final). The final
        block's view may then also have been skipped (nullified), so an honest leader could have
        built on the older parent. Any peer can replay such a proposal later.
        """
        return header.parent_view < self.final.view and self.finalization is None

    def _proves(
        self, data: bytes, kinds: tuple[VoteKind, ...], view: int, block_digest: bytes
    ) -> bool:
        """Return True if `data` is a valid certificate for this view and block. Store it if new."""
        view_state = self._states.get(view)
        if view_state is not None:
            for kind in kinds:
                existing = _certificate_of(view_state, kind)
                if existing is not None and existing.data == data:
                    return existing.digest == block_digest
        if self.finalization is not None and self.finalization.data == data:
            return view == self.final.view and block_digest == self.final.hash and FINALIZE in kinds
        try:
            certificate = decode_as(data, Certificate)
        except DecodeError:
            return False
        if (
            certificate.kind not in kinds
            or certificate.epoch != self._verifier.epoch
            or certificate.view != view
            or certificate.digest != block_digest
        ):
            return False
        kind = VOTE_KINDS[certificate.kind]
        if view > self.final.view and (
            view_state is None or _certificate_of(view_state, kind) is None
        ):
            return self.add_certificate(certificate, data)
        return self._verify_certificate(certificate)

    def _verify_certificate(self, certificate: Certificate) -> bool:
        """Return True if a certificate is valid, and collect evidence. It is not stored."""
        view, view_state = certificate.view, self._states.get(certificate.view)
        payload = self._verifier.payload(VOTE_KINDS[certificate.kind], view, certificate.digest)
        tally = view_state.tally if view_state is not None else Tally(self._verifier, view)
        statement = tally.accept(certificate, payload)
        if statement is None:
            return False
        self._collect_evidence(tally, statement)
        return True

    # Faults.

    def _collect_evidence(self, tally: Tally, statement: Statement) -> None:
        """Build evidence against each signer of `statement` that also cast a conflicting vote."""
        for other, equivocators in tally.equivocations(statement, statement.signers):
            for signer in mask_indices(equivocators):
                self._record_equivocation(tally, statement, other, signer)

    def _collect_evidence_against(
        self, tally: Tally, statement: Statement, signer: ValidatorIndex
    ) -> None:
        """Build evidence against `signer` for each of its votes that conflicts with `statement`."""
        for other, _ in tally.equivocations(statement, 1 << signer):
            if statement.signers >> signer & 1:  # False once the signature has been found invalid
                self._record_equivocation(tally, statement, other, signer)

    def _record_equivocation(
        self, tally: Tally, statement: Statement, other: Statement, signer: ValidatorIndex
    ) -> None:
        """Verify two conflicting votes by `signer` and store them as evidence."""
        envelopes = []
        for half in (statement, other):
            if not tally.verify_one(half, signer):
                self._report_invalid_vote(half, signer)
                return
            kid = self._validators.kids[signer]
            envelopes.append(build_envelope(kid, half.payload, half.signatures[signer]))
        votes = [parse_vote(half.payload) for half in (statement, other)]
        kind = offence_of(*votes)
        assert kind is not None, "conflicting votes prove an offence"
        if (signer, kind) not in self._proved:
            self._proved[signer, kind] = None
            self.evidence = (*self.evidence, build_evidence(Domain.VOTE, *envelopes))
            if signer != self._me:
                self.conflicting_votes += [(signer, half) for half in envelopes]
        self.mark_faulty(signer)
        self.faults.append((signer, f"{kind.name} in view {statement.view}"))


def _certificate_of(view_state: ViewState, kind: VoteKind) -> QuorumCertificate | None:
    if kind is NOTARIZE:
        return view_state.notarization
    return view_state.finalization if kind is FINALIZE else view_state.nullification
