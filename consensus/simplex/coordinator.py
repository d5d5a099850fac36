"""The Simplex BFT state machine of one node in one epoch (PROTOCOL 7 to 10).

Input methods only record their input. `advance` then applies the protocol rules and returns the
resulting effects, so a batch of messages costs one disk commit. The effects start with a single
`Persist`, followed by the messages that depend on it. The coordinator reads no clock, draws no
random numbers and performs no I/O. No remote input can make it raise an exception.

`advance` applies rules R1 to R8 until none fires. A rule depends only on the recorded state, so the
arrival order of messages does not matter. Each firing casts a vote, builds a block, enters a view
or finalizes a block. Each of these can happen only once, so the loop terminates.

Each epoch has its own coordinator, which treats the last block of the previous epoch as view 0.
"""

from consensus.crypto.signing import Envelope, Signer, Verify, build_envelope
from consensus.encoding import Digest
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    CertificateLogged,
    Committed,
    Effect,
    FetchStalled,
    FinalLogged,
    Halt,
    LogRecord,
    Now,
    PeerFault,
    Persist,
    Recovered,
    Send,
    VoteLogged,
)
from consensus.protocol.messages import (
    BLOCK_TIME_MS_MAX,
    BODY_BYTES_MAX,
    NO_DIGEST,
    BlockFlag,
    BlockHash,
    Blocks,
    Body,
    Certificate,
    Draft,
    FrameType,
    GetBlocks,
    GetCert,
    Header,
    Message,
    Proposal,
    Status,
    VoteKind,
    frame,
    justified_views,
)
from consensus.protocol.timing import backed_off, earliest
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.simplex.backoff import ViewBackoff, pause_ms
from consensus.simplex.block_archive import BlockArchive
from consensus.simplex.chain import Application, Block, BuiltBlock, Chain, LoadBlock, Tip, genesis
from consensus.simplex.dissemination import RETRY_DELTAS, Dissemination
from consensus.simplex.double_sign_guard import NO_SIGNING_FLOOR, DoubleSignGuard, SigningFloor
from consensus.simplex.peers import Peer
from consensus.simplex.progress import ConsensusProgress, consensus_progress
from consensus.simplex.recovery import resume
from consensus.simplex.views import OwnVote, Views, ViewState
from consensus.simplex.votes import FINALIZE, NOTARIZE, NULLIFY, QuorumCertificate, VoteVerifier

__all__ = ["Application", "BuiltBlock", "ConsensusCoordinator", "Tip", "genesis"]

PROPOSAL_TIMEOUT_DELTAS, NOTARIZATION_TIMEOUT_DELTAS = 3, 5
"""Timeouts for a proposal and for a notarization, in multiples of the delay estimate Δ̂.

Nodes may enter a view up to one Δ̂ apart, and the proposal and the votes take one Δ̂ each (PROTOCOL
7.2 L2).
"""
OPEN_TIP_DELTAS = 8
"""Time for which the newest notarized block may await finalize votes before the leader proposes an
empty block on top of it, in multiples of the delay estimate Δ̂. It applies only if there is no
other work.
"""
RETRY_OPEN_TIP_DELTAS = 2
"""First retransmission interval while only finalize votes are missing, in one-way delays.

It is shorter than the usual `RETRY_DELTAS`.
"""
CLOCK_LEAD_MS_MAX = 3_000
"""How far in the future a block's timestamp may be before a node delays its vote for the block.

It is measured from `Timing.latest_clock`, the latest time that any honest validator can consider
current.
"""


class ConsensusCoordinator:
    """Applies the Simplex rules R0 to R9 for one validator or follower in one epoch.

    Call `start` once. Pass each frame through `parse_frame` to `receive`. Then call `advance`, and
    perform the returned effects in order. Call `advance` again at `deadline_ms`, and whenever the
    application gets new input.
    """

    def __init__(
        self,
        *,
        chain_id: Digest,
        epoch: int,
        validators: Validators,
        me: ValidatorIndex,
        signer: Signer | None,
        verify: Verify,
        app: Application,
        base: Tip | None = None,
        recovered: Recovered = NOTHING_RECOVERED,
        load_block: LoadBlock | None = None,
        peer_count: int = 0,
        signing_floor: SigningFloor = NO_SIGNING_FLOOR,
    ) -> None:
        """Create the coordinator and restore its state from the journal.

        Args:
            chain_id: The 32-byte id of the chain. Signatures are valid for this chain only.
            epoch: The epoch number. It is 0 if the validators never change.
            validators: The validator set of the epoch.
            me: This node's peer index. A validator's is the position of its key in
                `validators.keys`. Followers have indices after the validators.
            signer: This node's consensus key, or None for a follower. A follower verifies, fetches
                and serves blocks, but does not vote.
            verify: The signature verification function.
            app: The replicated application.
            base: The newest finalized block that `app` has executed. The default is genesis.
            recovered: The journal contents.
            load_block: Given a block's hash, returns the `header` and `body` of its `BlockLogged`
                and the `certificate` of its `FinalLogged` (or b""), or None if it is not stored.
                A peer that was away needs every block that it has missed. So by default, the
                coordinator keeps the blocks of `recovered` and all later ones in memory.
            peer_count: The number of validators and followers, including this node.
            signing_floor: How far this node may have signed votes that the journal lacks
                (PROTOCOL 9.2).
        """
        self.me = me
        self._validators = validators
        self._signer = signer
        self.sign_guard = DoubleSignGuard(
            validators,
            epoch,
            is_validator=signer is not None,
            initial_floor=signing_floor,
            logged=recovered.floors,
        )
        self._app = app
        self._vote_verifier = VoteVerifier(validators, chain_id, epoch, verify)
        self._archive: BlockArchive | None = None
        if load_block is None:
            self._archive = BlockArchive(recovered)
            load_block = self._archive.load
        self._chain = Chain(app, base or genesis(chain_id), load_block)
        self._views = Views(self._vote_verifier, me, self._chain.final)
        self._dissemination = Dissemination(
            self._vote_verifier,
            me,
            self._chain,
            self._views,
            max(peer_count, validators.n),
            sign_guard=self.sign_guard,
        )
        self.timing = self._dissemination.timing
        self._backoff = ViewBackoff(self._views, validators.f)
        self.deadline_ms: int | None = None
        """The value of `Now.mono_ms` at which `advance` is next due, or None if no timer runs."""
        self._now, self._has_work, self._has_new_input = Now(0, 0), False, True
        # When a timer can next make a rule fire, and the delay estimate used to compute that time.
        self._rules_ms: int | None = None
        self._rules_delta_ms = 0
        # Timers of the current view, in monotonic milliseconds.
        self._entered_ms = 0
        self._timers_start_ms: int | None = None  # when the view timers start; None while idle
        # the vote for a proposal with a future timestamp waits until then
        self._early_ms: int | None = None
        self._unsettled: int | None = None  # the view whose certificate this node is requesting
        # the block to fetch, and whether it is final
        self._missing: tuple[BlockHash, bool] | None = None
        self._records: list[LogRecord] = [*self.sign_guard.pop_records()]
        self._certificates: list[QuorumCertificate] = []  # persisted together with the next record
        self._effects: list[Effect] = []
        self.sealed: QuorumCertificate | None = None
        """The certificate that finalized this epoch's last block, or None until then.

        Once it is set, the coordinator only answers requests.
        """
        self.halted = resume(self._chain, self._views, recovered, epoch=epoch, me=me)
        self.is_over = bool(self.halted)
        """True if the coordinator has stopped, because its state diverged or its epoch ended."""
        self._views.journal_start_view = self._chain.final.view
        self._views.new_certificates.clear()
        self._views.unresponsive_leaders.clear()
        self.tip = self._chain.final

    # Inputs. Call `advance` after them.

    def start(self, now: Now) -> None:
        """Start or resume the coordinator, and send this node's `Status` to all peers."""
        self._now = now
        self._entered_ms = now.mono_ms
        self._raise_clock_floor()
        self._dissemination.start(now)
        if self.halted:
            self._effects.append(Halt(self.halted))

    def peer_up(self, peer: ValidatorIndex, now: Now) -> None:
        """Handle a newly established link to `peer`."""
        self._now = now
        had_quorum = self._dissemination.is_linked_to_quorum()
        self._dissemination.peer_up(peer, now)
        # Only a regained quorum ends the backoff. Otherwise a Byzantine validator could keep the
        # timeouts short by reconnecting.
        if not had_quorum and self._dissemination.is_linked_to_quorum():
            self._backoff.reset()
            self._dissemination.restart_retransmission(now)
        self._views.dirty = True

    def peer_down(self, peer: ValidatorIndex) -> None:
        """Record that this node has no link to `peer`. Until then, a peer counts as linked."""
        if peer != self.me:
            self._dissemination.peer_down(peer)
            self._views.dirty = True

    def status_frame(self, now: Now) -> bytes:
        """Return a frame with this node's `Status`. It does not ask the receiver to respond."""
        return self._dissemination.status_frame(now)

    def receive(
        self, sender: ValidatorIndex, frame_type: FrameType, message: Message, now: Now
    ) -> None:
        """Record a decoded message that arrived on the link to `sender`."""
        self._now = now
        dissemination = self._dissemination
        peer = dissemination.peers[sender]
        dissemination.peers.mark_present(peer)
        match message:
            case Envelope() if frame_type is FrameType.VOTE:
                self._on_vote(sender, peer, message)
            case Proposal() | Draft():
                block = self._views.add_proposal(sender, message)
                if block is not None:
                    self._chain.add(block)
            case Certificate():
                if not self._views.add_certificate(message):
                    self._report(sender, "invalid certificate")
            case Status():
                self._views.dirty |= self.sign_guard.may_have_signed
                dissemination.on_status(sender, message, now, active=self.is_active)
            case GetCert():
                dissemination.on_get_cert(sender, message)
            case GetBlocks():
                dissemination.on_get_blocks(sender, message)
            case Blocks():
                if fault := dissemination.on_blocks(sender, message):
                    self._report(sender, fault)
                self._views.dirty = True
            case _:
                self._report(
                    sender, f"unexpected frame type {frame_type.name} for the consensus coordinator"
                )
        if dissemination.is_news_of_lag(peer):
            self._views.dirty = True

    def advance(self, now: Now, *, new_input: bool = True) -> list[Effect]:
        """Apply the protocol rules and due timers, and return the effects, `Persist` first.

        Pass `new_input=False` if the application has received no input since the last call. That
        skips the check for pending work.
        """
        self._now = now
        self._has_new_input |= new_input
        views, dissemination = self._views, self._dissemination
        if not self.is_over:
            dissemination.check_clock(now)
            is_due = self.deadline_ms is None or now.mono_ms >= self.deadline_ms
            must_run = views.dirty
            # If work was already pending, its disappearance need not be detected at once.
            if self._has_new_input and (must_run or is_due or not self._has_work):
                had_work, self._has_work = self._has_work, self._app.has_work(self.tip.hash)
                self._has_new_input = False
                must_run |= self._has_work is not had_work
            must_run = must_run or (is_due and self._may_fire_by_time())
            if must_run:
                self._apply_rules()
            if must_run or is_due:
                if not self.is_over:
                    missing, unsettled = self._missing, self._unsettled
                    active = self._timers_start_ms is not None
                    dissemination.send_due(now, active=active, missing=missing, unsettled=unsettled)
                    if dissemination.fetcher.has_stalled:
                        dissemination.fetcher.has_stalled = False
                        self._effects.append(FetchStalled(self.final.height))
                self.deadline_ms = self._next_deadline()
        if views.faults:
            self._report_faults()
        effects, self._effects = self._effects, []
        if dissemination.sends:
            effects += dissemination.sends
            dissemination.sends = []
        if self._records:
            effects.insert(0, self._persist())
        return effects

    # Queries.

    @property
    def final(self) -> Tip:
        """The newest finalized block."""
        return self._chain.final

    @property
    def tip_certificate(self) -> bytes:
        """The encoded notarization or finalization of `tip`, or b"" if this node has neither."""
        known = (*(each.notarization for each in self._views.open), self._views.finalization)
        return next((each.data for each in known if each and each.digest == self.tip.hash), b"")

    @property
    def view(self) -> int:
        """The current view."""
        return self._views.view

    @property
    def is_active(self) -> bool:
        """True if the view timers are running, because there is something to agree on.

        For example, input is waiting for a block, or a notarized block is not final yet.
        """
        return self._timers_start_ms is not None

    @property
    def delta_ms(self) -> int:
        """The estimated one-way delay Δ̂ in milliseconds, including processing time."""
        return self.timing.delta_ms

    @property
    def has_pending_work(self) -> bool:
        """True if `advance` must be called before the next deadline."""
        views = self._views
        return views.dirty or bool(
            self._effects or self._records or self._dissemination.sends or views.faults
        )

    @property
    def evidence(self) -> tuple[bytes, ...]:
        """Encoded evidence of each equivocation that this coordinator has detected."""
        return self._views.evidence

    @property
    def has_quorum_in_epoch(self) -> bool:
        """True if a quorum of validators have told this node that they are in this epoch.

        The epoch can then make progress without the other validators.
        """
        n = self._validators.n
        reporting = sum(
            peer.sent_status for index, peer in self._dissemination.peers.others if index < n
        )
        return reporting >= self._validators.q

    def reported_final_views(self) -> list[tuple[ValidatorIndex, int]]:
        """Return the index and the newest finalized view of each peer known to be in this epoch.

        A peer is known to be in it once it has sent a `Status` for this epoch.
        """
        peers = self._dissemination.peers.others
        return [(index, peer.final_view) for index, peer in peers if peer.sent_status]

    def timers(self) -> dict[str, int | None]:
        """Return the monotonic time at which each timer expires, by name; None if it is off."""
        if self.is_over:
            return {}
        start_ms, view_state = self._timers_start_ms, self._views.get(self.view)
        if self._rules_ms == start_ms:
            name = "finalization timeout"
        elif view_state is None or view_state.proposal is None:
            name = "proposal timeout"
        else:
            name = "notarization timeout"
        sends = self._dissemination.timers(
            active=start_ms is not None, needs_certificate=self._unsettled is not None
        )
        return {name: self._rules_ms, "early proposal": self._early_ms, **sends}

    def progress(self) -> ConsensusProgress:
        """Return a read-only snapshot of views and votes, for diagnosing a stall."""
        return consensus_progress(
            self._views,
            self._dissemination.peers,
            self._validators,
            active=self.is_active,
            fetching=self._missing[0] if self._missing is not None else b"",
            own_index=self.me if self.sign_guard.may_vote(self.view, NULLIFY) else None,
        )

    def add_followers(self, peer_count: int) -> None:
        """Add non-voting members that joined during the epoch, up to `peer_count` peers in all."""
        self._dissemination.peers.grow(peer_count)
        # A node that had no peers must now schedule messages to the new one.
        self._views.dirty = True

    def mark_chain_ended(self) -> None:
        """Record that no block can follow the final block, so that a follower asks for none."""
        self._dissemination.has_chain_ended = True

    def mark_faulty(self, validator: ValidatorIndex) -> None:
        """Mark a validator as proven faulty, so that this node votes to skip views it leads (R6).

        The node casts those votes without waiting for a timeout.
        """
        self._views.mark_faulty(validator)

    def bytes_of(self, block: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Return the encoded header, body and finalization of a block, or None if it is missing."""
        return self._chain.bytes_of(block)

    def _on_vote(self, sender: ValidatorIndex, peer: Peer, envelope: Envelope) -> None:
        vote_info = self._views.add_vote(sender, envelope)
        if vote_info is None or vote_info[0] != sender:
            return
        _, kind, view = vote_info
        peer.on_vote(kind, view)
        if kind is NOTARIZE and view == self._views.view:
            self.timing.on_notarize_vote(sender, self._now)

    # Protocol rules.

    def _apply_rules(self) -> None:
        """Apply the consensus rules until none of them adds a vote, a block or a view."""
        views, views.dirty = self._views, True
        while not self.is_over:
            # usually False after this node's own vote, which rarely completes a quorum
            if views.dirty:
                self._process_certificates()
                if self._apply_fetched_block():
                    continue
                self._advance_finalized()
                if self.is_over:
                    break
                self._enter_next_view()
                views.dirty = False
            if not (
                self._recheck_signing_floor()
                or self._try_notarize()
                or self._try_finalize()
                or self._try_propose()
                or self._try_nullify()
                or views.dirty  # checking a deferred proposal may have added a certificate
            ):
                break
        views.dirty = False

    def _may_fire_by_time(self) -> bool:
        """Return True if the passage of time alone may now trigger a consensus rule.

        If False, a timer that has expired can only mean that messages are due for retransmission.
        """
        due_ms = self._rules_ms
        return (
            self.deadline_ms is None
            or (due_ms is not None and self._now.mono_ms >= due_ms)
            or self._rules_delta_ms != self.timing.delta_ms
            or self._early_ms is not None
            or self._dissemination.retries_exhausted
            or self.sign_guard.may_have_signed
        )

    def _recheck_signing_floor(self) -> bool:
        """Update the range of views in which this node must not vote (PROTOCOL 9.2).

        These are the views in which it may already have cast a vote that its journal has lost.
        Return True if the update has changed which votes it may cast in the current view.
        """
        guard, unknown_votes = self.sign_guard, self._views.unknown_own_votes
        if guard.journal_is_complete and not unknown_votes:
            return False  # the common case
        self._views.unknown_own_votes = []
        reports = [peer.report for _, peer in self._dissemination.peers.others if peer.report]
        is_stuck = self._dissemination.retries_exhausted
        is_unblocked = guard.update(unknown_votes, reports, self._views.view, is_stuck=is_stuck)
        self._records += guard.pop_records()
        return is_unblocked

    def _process_certificates(self) -> None:
        """Build a certificate for each quorum of matching votes, and handle all new certificates.

        They are queued for the journal, and `tip` is updated (rules R4, R7, R8).
        """
        views = self._views
        views.certify_quorums()
        if not views.new_certificates:
            return
        self._certificates += views.new_certificates
        views.new_certificates.clear()
        for leader in views.unresponsive_leaders:
            self._dissemination.peers[leader].is_unresponsive = True
        views.unresponsive_leaders.clear()
        self._update_tip()

    def _apply_fetched_block(self) -> bool:
        """Execute the next fetched block, and finalize it if it is known to be final."""
        fetched = self._dissemination.fetcher.next_block()
        if self._dissemination.fetcher.conflict:
            self._halt(
                "a finalized block does not extend the local finalized block: two chains are final"
            )
        if fetched is None:
            return False
        block, is_final = fetched
        # A seal is finalized only together with its tail blocks, because they prove it final.
        if is_final and block.header.flags == BlockFlag.PLAIN:
            path, root = self._chain.trace(block.parent, executed=False)
            if root == self._chain.final.hash:
                self._apply([*path, block])
            return True
        path, root = self._chain.trace(block.parent, executed=True)
        if self._chain.tip_of(root) is not None and self._execute_certified([*path, block]):
            self._chain.add(block)
            self._update_tip()
        return True

    def _advance_finalized(self) -> None:
        """R8: execute and commit the chain up to the newest block that has a finalization.

        If one of those blocks is missing, fetch it instead.
        """
        self._missing = None
        finalization = self._views.pending_finalization
        if finalization is None:
            return
        path, root = self._chain.trace(BlockHash(finalization.digest), executed=False)
        if root == self._chain.final.hash:
            self._apply(path)
            return
        if self._forks_from_final(path):
            self._halt(f"two chains are final at height {path[0].header.height}")
        self._request_block(root, final=True)

    def _forks_from_final(self, path: list[Block]) -> bool:
        """Return True if the blocks in `path` bypass the finalized block, and so are a fork."""
        return bool(path) and path[0].header.height <= self._chain.final.height

    def _request_block(self, missing: BlockHash, *, final: bool) -> None:
        if self._missing is None and (
            final or not self._dissemination.fetcher.is_dead_end(missing)
        ):
            self._missing = missing, final

    def _apply(self, path: list[Block]) -> None:
        for index, block in enumerate(path):
            is_seal = block.header.flags == BlockFlag.SEAL
            # Other nodes need the tail blocks to find a seal, and to verify that it is final.
            blocks = path[index:] if is_seal else [block]
            if any(map(self._contradicts_finalization, blocks)):
                self._halt(f"block {block.header.height} does not match its finalization")
                return
            if not self._execute_certified(blocks):
                return
            self._commit(block)
            if is_seal:
                self.sealed = self._views.finalization or self._views.pending_finalization
                self.is_over = True
                return

    def _contradicts_finalization(self, block: Block) -> bool:
        """Return True if a finalization has only one of a final block's view and hash."""
        view_state = self._views.get(block.header.view)
        held = view_state and view_state.finalization, self._views.pending_finalization
        return any(
            (finalization.view == block.header.view) != (finalization.digest == block.hash)
            for finalization in held
            if finalization
        )

    def _execute(self, block: Block) -> str:
        """Execute a block and log it if it is valid. Return an error message or "".

        Every executed block is thus in the journal, and can be loaded again if it is evicted from
        memory. A certificate replaces no check, because its signer may have been a sole validator.
        """
        problem = self._check_header(block.header) or self._chain.execute(block)
        if not problem and not block.logged:
            self._records.append(block.to_record())
        return problem

    def _execute_certified(self, path: list[Block]) -> bool:
        """Execute blocks that a quorum has accepted, and return True if all are valid (R5).

        If one is invalid here, this node's state has diverged from the quorum's, so it halts.
        """
        for block in path:
            if problem := self._execute(block):
                self._halt(
                    f"state diverged at height {block.header.height}: a quorum accepted a "
                    f"block that is invalid on this node ({problem})"
                )
                return False
        return True

    def _commit(self, block: Block) -> None:
        """Finalize the next executed block, and log it with its certificate if it has one."""
        header = block.header
        self._backoff.on_final(header, block.body)
        view_state = self._views.get(header.view)
        finalization = view_state.finalization if view_state is not None else None
        certificate = block.certificate = finalization.data if finalization is not None else b""
        self._records.append(
            FinalLogged(
                height=header.height, view=header.view, hash=block.hash, certificate=certificate
            )
        )
        self._effects.append(Committed(header.height, block.hash, header, block.body, certificate))
        self._chain.finalize(block)
        self._views.on_finalized(self._chain.final, finalization)
        self._dissemination.fetcher.on_finalized()
        self._dissemination.schedule_forwarding(self._now)
        self._raise_clock_floor()
        self._update_tip()

    def _raise_clock_floor(self) -> None:
        """Keep this node's estimate of the table's time from lagging far behind the final block.

        Otherwise all new blocks would seem to come from the future, and voting would stop. The
        block's timestamp is a safe basis, because at least one honest validator voted for it.
        """
        if self.final.height:
            self.timing.raise_floor(self.final.time_ms - CLOCK_LEAD_MS_MAX, self._now)

    def _update_tip(self) -> None:
        """Set `tip` to the highest executed notarized block, which a leader would extend."""
        tip = self._chain.final
        for view_state in reversed(self._views.open):
            assert view_state.notarization is not None, "an open view has a notarization"
            executed_tip = self._chain.tip_of(view_state.notarization.digest)
            if executed_tip is not None:
                tip = executed_tip
                break
        if tip is not self.tip:
            self.tip = tip
            self._has_work = self._app.has_work(tip.hash)

    def _enter_next_view(self) -> None:
        """Enter the view after the highest view that has a certificate (rules R4, R7 and R8)."""
        views = self._views
        if views.top_view < views.view:
            return
        views.view = views.top_view + 1
        self._entered_ms = self._now.mono_ms
        self._timers_start_ms = None
        self.timing.on_view_entered()
        self._dissemination.on_view_entered(self._now)

    def _try_notarize(self) -> bool:
        """Validate the current view's proposal and vote to notarize it (rules R2 and R3).

        Return True if this node voted, or found the proposal invalid.
        """
        self._early_ms = self._unsettled = None
        view = self._views.view
        view_state = self._views.get(view)
        if (
            view_state is None
            or view_state.proposal is None
            or view_state.fault
            or view_state.notarize is not None
        ):
            return False
        if not self.sign_guard.may_vote(view) or not self._leader_is_trusted:
            return False
        block = view_state.proposal
        if self._is_paused() or self._views.is_obsolete(block.header):
            return False
        if not view_state.justified:
            view_state.fault = self._check_proposal(block.header, block.body)
            view_state.justified = not view_state.fault
        if not view_state.fault:
            result = self._validate_block(block)
            if result is None:
                return False
            view_state.fault = result
        if view_state.fault:
            leader = self._validators.leader(view)
            self._report(leader, f"invalid proposal: {view_state.fault}")
            return True
        self._vote(NOTARIZE, view_state, block.hash)
        return True

    @property
    def _leader_is_trusted(self) -> bool:
        """True unless the current view's leader is known to be faulty."""
        return self._views.is_trusted(self._validators.leader(self._views.view))

    def _check_header(self, header: Header) -> str:
        """R2: return why a header does not belong to this epoch, or ""."""
        if (
            header.chain_id != self._vote_verifier.chain_id
            or header.epoch != self._vote_verifier.epoch
        ):
            return "wrong chain or epoch"
        if header.proposer != self._validators.leader(header.view):
            return "proposer is not the leader"
        return ""

    def _check_proposal(self, header: Header, body: Body) -> str:
        """R2: check a proposal without executing it.

        Return an error message, or "" if it passes.
        """
        if problem := self._check_header(header):
            return problem
        size = sum(map(len, body.system + body.actions))
        if size > BODY_BYTES_MAX:
            return f"{size} bytes of items; the limit is {BODY_BYTES_MAX}"
        return self._views.check_justification(header, body)

    def _validate_block(self, block: Block) -> str | None:
        """Execute a proposed block (rule R2). Return "" if valid, an error, or None to defer it.

        A proposal is deferred in three cases:

        - This node lacks the parent block, which rule R5 then fetches.
        - The block skips a view for which this node has no nullification certificate. That can
          happen because a proposal carries only a limited number of these certificates.
        - The block is early: its timestamp is too far ahead of the validators' clocks, or
          `Application.early_ms` requires a wait.

        A deferred proposal is not a fault, and the view timers keep running.
        """
        self._unsettled = self._views.find_missing_nullification(block.header)
        parent = self._chain.tip_of(block.parent)
        if parent is None or self._unsettled is not None:
            return None
        time_ms = block.header.time_ms
        early_ms = time_ms - self.timing.latest_clock(self._now) - CLOCK_LEAD_MS_MAX
        # The earliest possible time is never early, or a parent from the future would stop voting.
        if early_ms > 0 and time_ms > parent.time_ms + 1:
            self._early_ms = self._now.mono_ms + early_ms
            return None
        if problem := self._execute(block):
            return problem
        early_ms = self._chain.early_ms(block)
        if early_ms > 0:
            self._early_ms = self._now.mono_ms + early_ms
            return None
        return ""

    def _try_finalize(self) -> bool:
        """R5: vote to finalize a notarized block, unless this node voted to skip the block's view.

        The block is executed first, or fetched if it is missing. Return True if this cast a vote or
        executed a block.
        """
        executed = False
        for view_state in self._views.open:
            notarization = view_state.notarization
            assert notarization is not None, "an open view has a notarization"
            if self._chain.tip_of(notarization.digest) is None:
                path, root = self._chain.trace(BlockHash(notarization.digest), executed=True)
                if self._chain.tip_of(root) is None:
                    if not self._forks_from_final(path):
                        self._request_block(root, final=False)
                    elif self._views.finalization is not None:
                        # Every later notarized block must extend a directly finalized block (G4).
                        self._halt(f"two chains are certified at height {path[0].header.height}")
                    # Otherwise the finalized block has no certificate of its own, and this view was
                    # nullified.
                    continue
                if not self._execute_certified(path):
                    return False
                self._update_tip()
                executed = True  # a deferred proposal may have been waiting for this parent
            voted = view_state.nullify is not None or view_state.finalize is not None
            if voted or not self.sign_guard.may_vote(view_state.view):
                continue
            self._vote(FINALIZE, view_state, notarization.digest)
            return True
        return executed

    def _try_propose(self) -> bool:
        """As leader, propose a block on the newest notarized block that may be extended (R1).

        If `Application.early_ms` says that it is too early to vote for the new block, the block is
        stored but not sent yet. When that time has passed, `_try_notarize` votes for the block,
        which also sends it.
        """
        self._update_timers()
        view = self._views.view
        view_state = self._views.get(view)
        if (
            self._timers_start_ms is None
            or self._now.mono_ms < self._timers_start_ms
            or self._validators.leader(view) != self.me
            or not self._leader_is_trusted
            or not self.sign_guard.may_vote(view)
            or not (self._has_work or self._views.open)
            or (
                view_state is not None
                and (view_state.nullify is not None or view_state.proposal is not None)
            )
        ):
            return False
        parent_certificate, parent_view = self._views.find_parent()
        if parent_certificate is None and parent_view > 0:
            self._unsettled = parent_view
            return False
        parent = self._chain.final if parent_view == self._chain.final.view else None
        if parent is None and parent_certificate is not None:
            parent = self._chain.tip_of(parent_certificate.digest)
        if parent is None:
            return False
        time_ms = max(self.timing.table_clock(self._now), parent.time_ms + 1)
        if time_ms > BLOCK_TIME_MS_MAX:
            return False
        block = self._build(parent, parent_certificate, time_ms)
        view_state = self._views.get_or_create(view)
        view_state.proposal, view_state.justified = block, True
        self._records.append(block.to_record())
        if self._chain.early_ms(block) <= 0:
            self._vote(NOTARIZE, view_state, block.hash)
        return True

    def _build(
        self, parent: Tip, parent_certificate: QuorumCertificate | None, time_ms: int
    ) -> Block:
        skips = []
        for view in justified_views(parent.view, self._views.view):
            skipped = self._views.get_or_create(view).nullification
            assert skipped is not None, f"view {view} is not settled"
            skips.append(skipped.data)
        parent_cert = parent_certificate.data if parent_certificate is not None else b""
        block = self._chain.build(
            parent,
            self._vote_verifier,
            view=self._views.view,
            time_ms=time_ms,
            proposer=self.me,
            justification=(parent_cert, tuple(skips)),
        )
        # Apply the same check to the new block that every other validator will apply.
        assert not self._check_proposal(block.header, block.body), "own proposal is not justified"
        return block

    def _try_nullify(self) -> bool:
        """R6: vote to nullify (skip) the current view if that is due. Return True if it voted.

        It is due after a timeout, after an invalid proposal, or once the leader or f + 1 validators
        have voted to nullify.
        """
        view = self._views.view
        view_state = self._views.get(view)
        self._rules_ms = None
        if not self.sign_guard.may_vote(view, NULLIFY) or (
            view_state is not None
            and (view_state.nullify is not None or view_state.finalize is not None)
        ):
            return False
        invalid = view_state is not None and bool(view_state.fault)
        self._rules_ms = timeout_ms = self._timeout_ms(view_state)
        timed_out = timeout_ms is not None and self._now.mono_ms >= timeout_ms
        if not (invalid or timed_out or self._views.must_nullify()) or self._is_paused():
            return False
        self._vote(NULLIFY, view_state or self._views.get_or_create(view), NO_DIGEST)
        return True

    # Timers.

    def _update_timers(self) -> None:
        """Start, delay or stop the view timers.

        They start at once if there is something to agree on, after a delay if only a notarized
        block awaits finalization, and stop otherwise. They never start before the end of the view's
        backoff pause (see `pause_ms`).
        """
        if self._has_work or self._is_view_open():
            start_ms, deltas = self._now.mono_ms, RETRY_DELTAS
        elif self._views.open:
            wait_ms = backed_off(OPEN_TIP_DELTAS * self.timing.delta_ms, self._backoff.empty_blocks)
            start_ms = self._entered_ms + wait_ms
            deltas = RETRY_OPEN_TIP_DELTAS
            if self._views.is_tip_stuck() and self._can_extend_tip():
                start_ms = self._now.mono_ms
        else:
            self._timers_start_ms = None
            return
        if self._timers_start_ms is None:
            self._timers_start_ms = start_ms
            self._dissemination.on_timers_started(self._now, deltas)
        self._timers_start_ms = max(min(start_ms, self._timers_start_ms), self._pause_end_ms())

    def _pause_end_ms(self) -> int:
        """Return the time until which this node must not propose, notarize or nullify in this view.

        A node pauses on entering a view if too many blocks or views are not yet final.
        """
        final = self._chain.final
        open_blocks, open_views = self.tip.height - final.height, self._views.view - final.view
        return self._entered_ms + pause_ms(open_blocks, open_views)

    def _is_paused(self) -> bool:
        return self._now.mono_ms < self._pause_end_ms()

    def _can_extend_tip(self) -> bool:
        """Return True if this node is the leader and has executed the newest notarized block.

        Only such a node can propose at once, so only it may start its view timers without waiting
        for finalize votes on that block. Any other node that did so would time out and vote to skip
        the view before the leader proposes.
        """
        is_leader = self._validators.leader(self.view) == self.me
        return is_leader and self.tip.view == self._views.open[-1].view

    def _is_view_open(self) -> bool:
        """Return True if this node must run the current view's timers because others are active.

        Others count as active if the view has a proposal, or more than f votes to skip (nullify)
        it. The result is still False if this node can do no more: it has already cast that vote or
        may not cast it, and it has used up its retransmissions.
        """
        view = self._views.view
        view_state = self._views.get(view)
        if view_state is None or not (
            view_state.proposal is not None or self._views.has_f_plus_one_nullifies()
        ):
            return False
        may_vote = view_state.nullify is None and self.sign_guard.may_vote(view, NULLIFY)
        return may_vote or not self._dissemination.retries_exhausted

    def _timeout_ms(self, view_state: ViewState | None) -> int | None:
        """Return the time at which to nullify the current view, or None while idle."""
        if self._timers_start_ms is None or not self._leader_is_trusted:
            return self._timers_start_ms
        deltas, leader = NOTARIZATION_TIMEOUT_DELTAS, self._validators.leader(self._views.view)
        if view_state is None or view_state.proposal is None:
            if leader != self.me and self._dissemination.peers[leader].is_unresponsive:
                return self._timers_start_ms
            deltas = PROPOSAL_TIMEOUT_DELTAS
            if not self._dissemination.peers[leader].is_linked:
                return self._timers_start_ms + deltas * self.timing.delta_ms
        base_ms = deltas * self.timing.delta_ms + self.timing.proposal_transfer_ms(leader)
        timeout_ms = self._timers_start_ms + backed_off(base_ms, self._backoff.steps())
        # The backoff is pointless if the proposal would still be too early at its end.
        is_hopeless = self._early_ms is not None and self._early_ms > timeout_ms
        return self._timers_start_ms + base_ms if is_hopeless else timeout_ms

    def _next_deadline(self) -> int | None:
        if self.is_over:
            return None
        now_ms, start_ms = self._now.mono_ms, self._timers_start_ms
        if start_ms is not None and start_ms > now_ms:
            self._rules_ms = start_ms
        self._rules_delta_ms = self.timing.delta_ms
        needs_certificate = self._unsettled is not None
        send_timers = self._dissemination.timers(
            active=start_ms is not None, needs_certificate=needs_certificate
        )
        first = earliest(self._rules_ms, self._early_ms, *send_timers.values())
        assert first is None or first > now_ms, f"a deadline of {now_ms - (first or 0)} ms ago"
        return first

    # Voting and sending.

    def _vote(self, kind: VoteKind, view_state: ViewState, block_digest: Digest) -> None:
        """Sign, log and broadcast a new vote. A leader's notarize vote is sent in its proposal."""
        view = view_state.view
        assert view_state.own_vote(kind) is None, f"I1: second {kind.name} vote in view {view}"
        assert kind is NOTARIZE or (view_state.nullify is None and view_state.finalize is None), (
            "I2"
        )
        assert kind is not FINALIZE or (
            view_state.notarization is not None and view_state.notarization.digest == block_digest
        ), "I3: a finalize vote needs the notarization"
        assert self.sign_guard.may_vote(view, kind), f"a vote in view {view} could equivocate"
        assert self._chain.final.view < view <= self._views.view, f"I5: vote in view {view}"
        payload = self._vote_verifier.payload(kind, view, block_digest)
        kid = self._validators.kids[self.me]
        assert self._signer is not None, "a follower does not vote"
        signature = self._signer.sign(self._vote_verifier.signed_bytes(self.me, payload))
        vote_envelope = Envelope(kid, payload, signature)
        envelope = build_envelope(kid, payload, signature)
        vote = OwnVote(block_digest, frame(FrameType.VOTE, envelope))
        view_state.record_own_vote(kind, vote)
        epoch = self._vote_verifier.epoch
        self._records.append(
            VoteLogged(kind=kind, epoch=epoch, view=view, digest=block_digest, envelope=envelope)
        )
        data = vote.frame
        if kind is NOTARIZE and self._validators.leader(view) == self.me:
            block = view_state.proposal
            assert block is not None, "a leader votes for its own block"
            proposal = Proposal(block.header_bytes, block.body_bytes, envelope)
            data = view_state.proposal_frame = frame(FrameType.PROPOSAL, proposal)
            self.timing.on_proposed(self._now)
        if len(self._dissemination.peers) > 1:
            self._effects.append(Send(None, data))
        self._views.count_own(kind, view, block_digest, vote_envelope)

    def _report_faults(self) -> None:
        """Report peer faults, and send each conflicting vote back to the validator that signed it.

        If two devices share that validator's key, one of them thus detects the other and stops
        voting.
        """
        for peer, fault in self._views.faults:
            self._report(peer, fault)
        self._views.faults.clear()
        for signer, vote in self._views.conflicting_votes:
            # If two devices share the key, the one that did not cast this vote detects the other
            # and stops voting.
            self._dissemination.sends.append(Send(signer, frame(FrameType.VOTE, vote)))
        self._views.conflicting_votes.clear()

    def _report(self, peer: ValidatorIndex, fault: str) -> None:
        self._effects.append(PeerFault(peer, fault))

    def _halt(self, problem: str) -> None:
        if not self.halted:
            self.halted, self.is_over = problem, True
            self._effects.append(Halt(problem))

    def _persist(self) -> Persist:
        """Return a `Persist` effect with the pending journal records and unwritten certificates.

        Certificates are written only along with other records, which saves disk writes. That is
        safe, because a node may lose a certificate in a crash without harm.
        """
        epoch, final_view = self._vote_verifier.epoch, self._chain.final.view
        certificates = [
            CertificateLogged(
                kind=certificate.kind,
                epoch=epoch,
                view=certificate.view,
                digest=certificate.digest,
                certificate=certificate.data,
            )
            for certificate in self._certificates
            if certificate.view > final_view
        ]
        self._certificates = []
        records, self._records = self._records, []
        if self._archive is not None:
            self._archive.add(records)
        return Persist((*certificates, *records))
