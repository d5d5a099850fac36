"""One validator of one epoch: Simplex-style agreement as a pure machine (PROTOCOL 7 to 10).

Inputs only take note; `advance` applies the rules and returns the effects of everything noted since,
so a batch of messages costs one commit. All records come first in one `Persist`, then what may be
sent. Nothing here reads a clock, draws a random number or touches a socket, and no remote input
raises.

`advance` applies the rules R1 to R8 until none of them fires. A rule looks only at what is held, so
the order in which messages came in does not matter. Each firing casts a vote, makes a block, enters
a view or moves the final block, and each of these happens once, so the loop ends.

An epoch is one engine: the next begins as a new instance on the last one's final block, as view 0.
"""

from consensus.crypto.signing import Envelope, Signer, Verify, build_envelope
from consensus.encoding import Digest
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    CertificateLogged,
    Committed,
    Effect,
    FinalLogged,
    FloorLogged,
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
)
from consensus.protocol.timing import backed_off, earliest
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.simplex.chain import Application, Block, BuiltBlock, Chain, LoadBlock, Tip, genesis
from consensus.simplex.dissemination import RETRY_DELTAS, Dissemination
from consensus.simplex.double_sign_guard import NOTHING_FORGOTTEN, DoubleSignGuard, SigningFloor
from consensus.simplex.peers import Peer
from consensus.simplex.progress import EngineProgress, engine_progress
from consensus.simplex.recovery import resume
from consensus.simplex.views import OwnVote, Views, ViewState
from consensus.simplex.votes import FINALIZE, NOTARIZE, NULLIFY, QuorumCertificate, VoteVerifier

__all__ = ["Application", "BuiltBlock", "Engine", "Tip", "genesis"]

LEAD_DELTAS, ADVANCE_DELTAS = 3, 5
"""Timers for a proposal and for a notarization, in Δ̂: entry skew, proposal and votes take one each
(PROTOCOL 7.2 L2)."""
OPEN_TIP_DELTAS = 8
"""An open tip without other work waits this long for its votes before an empty block extends it."""
RETRY_OPEN_TIP_DELTAS = 2
"""With only the tip open, finalize votes are repeated sooner: nothing else is under way."""
CLOCK_LEAD_MS_MAX = 3_000
"""How far a block's time may be ahead of the table clock before it has to wait."""

_VOTE = FrameType.VOTE  # most messages are votes, and a member of an Enum is found slowly


class Engine:
    """The rules R0 to R9 for one validator; see the module's text for the contract."""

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
        load_block: LoadBlock = lambda _hash: None,
        parties: int = 0,
        forgotten: SigningFloor = NOTHING_FORGOTTEN,
    ) -> None:
        """Resume from the journal; `base` is the newest final block that `app` has executed.

        Of the `parties` linked here the validators come first. A node without a `signer` has a
        number `me` behind them and only follows: it verifies, fetches, serves and helps.

        `forgotten` says how far it may have signed what the journal lacks (PROTOCOL 9.2).
        """
        self.me = me
        self._validators = validators
        self._signer = signer
        self.own_key = DoubleSignGuard(
            validators,
            epoch,
            votes=signer is not None,
            forgotten=forgotten,
            logged=recovered.floors,
        )
        self._app = app
        self._electorate = VoteVerifier(validators, chain_id, epoch, verify)
        self._chain = Chain(app, base or genesis(chain_id), load_block)
        self._rounds = Views(self._electorate, me, self._chain.final)
        self._outside = Dissemination(
            self._electorate, me, self._chain, self._rounds, max(parties, validators.n)
        )
        self.timing = self._outside.timing
        self.deadline_ms: int | None = None
        self._now, self._work, self._news = Now(0, 0), False, True
        # When time alone may let a rule fire, and the delay by which that was worked out.
        self._rules_ms: int | None = None
        self._rules_delta_ms = 0
        # Of the current view, in monotonic ms.
        self._entered_ms = 0
        self._armed_ms: int | None = None  # when its timers start; None: asleep
        self._early_ms: int | None = None  # until then its proposal is ahead of the table clock
        self._proposed_ms: int | None = None
        self._unsettled: int | None = None  # the view for whose certificate a leader asks
        self._missing: tuple[BlockHash, bool] | None = None  # what to fetch, and if it is final
        self._records: list[LogRecord] = [*self.own_key.fresh]
        self._certificates: list[QuorumCertificate] = []  # durable with the next record
        self._effects: list[Effect] = []
        self.sealed: QuorumCertificate | None = None
        """What made the last block of this epoch final: nothing but answers comes from now on."""
        self.halted = resume(self._chain, self._rounds, recovered, epoch=epoch, me=me)
        self.is_over = bool(self.halted)
        """Whether no rule applies any more: the state diverged, or the epoch is sealed."""
        self._rounds.known_from = self._chain.final.view
        self._rounds.fresh.clear()
        self._rounds.silent.clear()
        self.tip = self._chain.final

    # Inputs. Each takes note; `advance` follows.

    def start(self, now: Now) -> None:
        """Begin, or resume after a restart: tell everybody where this node stands."""
        self._now = now
        self._entered_ms = now.mono_ms
        self._outside.start(now)
        if self.halted:
            self._effects.append(Halt(self.halted))

    def peer_up(self, peer: ValidatorIndex, now: Now) -> None:
        """Greet a peer whose link came up."""
        self._now = now
        self._outside.peer_up(peer, now)

    def receive(
        self, sender: ValidatorIndex, number: FrameType, message: Message, now: Now
    ) -> None:
        """Take one decoded message that came over the link of `sender`."""
        self._now = now
        outside = self._outside
        peer = outside.peers[sender]
        peer.silent = False
        match message:
            case Envelope() if number is _VOTE:
                self._on_vote(sender, peer, message)
            case Proposal() | Draft():
                block = self._rounds.note_proposal(sender, message)
                if block is not None:
                    self._chain.add(block)
            case Certificate():
                if not self._rounds.note_certificate(message):
                    self._report(sender, "certificate that does not verify")
            case Status():
                self._rounds.noted |= self.own_key.may_have_signed
                outside.on_status(sender, message, now, awake=self.awake)
            case GetCert():
                outside.on_get_cert(sender, message)
            case GetBlocks():
                outside.on_get_blocks(sender, message)
            case Blocks():
                if fault := outside.on_blocks(sender, message):
                    self._report(sender, fault)
                self._rounds.noted = True
            case _:
                self._report(sender, f"message {number.name} is not for the engine")

    def advance(self, now: Now, *, news: bool = True) -> list[Effect]:
        """Apply the rules to what was noted and to what is due; return effects, records first.

        Without `news` nothing came to the application since the last call that could be work.
        """
        self._now = now
        self._news |= news
        rounds, outside = self._rounds, self._outside
        if not self.is_over:
            is_due = self.deadline_ms is None or now.mono_ms >= self.deadline_ms
            stirs = rounds.noted
            # Work that goes away without a block can wait.
            if self._news and (stirs or is_due or not self._work):
                worked, self._work = self._work, self._app.has_work(self.tip.hash)
                self._news = False
                stirs |= self._work is not worked
            stirs = stirs or (is_due and self._may_fire_by_time())
            if stirs:
                self._apply_rules()
            if stirs or is_due:
                if not self.is_over:
                    missing, asks = self._missing, self._unsettled
                    awake = self._armed_ms is not None
                    outside.speak(now, awake=awake, missing=missing, unsettled=asks)
                self.deadline_ms = self._next_deadline()
        if rounds.faults:
            self._blame()
        effects, self._effects = self._effects, []
        if outside.sends:
            effects += outside.sends
            outside.sends = []
        if self._records:
            effects.insert(0, self._persist())
        return effects

    # What others may ask.

    @property
    def final(self) -> Tip:
        """The newest final block."""
        return self._chain.final

    @property
    def view(self) -> int:
        """The current view."""
        return self._rounds.view

    @property
    def awake(self) -> bool:
        """Whether timers run: there is work, or a notarized block is not final (PROTOCOL 8)."""
        return self._armed_ms is not None

    @property
    def delta_ms(self) -> int:
        """The estimate of one-way delay, execution included."""
        return self.timing.delta_ms

    @property
    def has_pending_work(self) -> bool:
        """Whether `advance` has something to do before its deadline."""
        rounds = self._rounds
        return rounds.noted or bool(
            self._effects or self._records or self._outside.sends or rounds.faults
        )

    @property
    def evidence(self) -> tuple[bytes, ...]:
        """Proofs of equivocation, self-contained (`consensus.evidence`)."""
        return self._rounds.evidence

    @property
    def has_quorum_in_epoch(self) -> bool:
        """Whether a quorum has said that it is in this epoch: it goes on without others."""
        n = self._validators.n
        stated = sum(peer.stated for index, peer in self._outside.peers.others if index < n)
        return stated >= self._validators.q

    def standing(self) -> EngineProgress:
        """Return what keeps this engine where it is, for who asks why nothing moves."""
        return engine_progress(
            self._rounds,
            self._outside.peers,
            self._validators,
            awake=self.awake,
            fetching=self._missing[0] if self._missing is not None else b"",
            voter=self.me if self.own_key.may_vote(self.view) else None,
        )

    def grow(self, parties: int) -> None:
        """Take in parties that joined: they follow, their numbers come behind all others."""
        self._outside.peers.grow(parties)
        self._rounds.noted = True  # who was alone has somebody to speak to

    def distrust(self, validator: ValidatorIndex) -> None:
        """Give the views of a convicted validator up at once, as those of who is caught here (R6)."""
        self._rounds.distrust(validator)

    def bytes_of(self, block: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Return header, body and own finalization of a block that is held here."""
        return self._chain.bytes_of(block)

    def _on_vote(self, sender: ValidatorIndex, peer: Peer, envelope: Envelope) -> None:
        noted = self._rounds.note_vote(sender, envelope)
        if noted is None or noted[0] != sender:
            return
        _, kind, view = noted
        peer.voted(kind, view)
        if self._proposed_ms is not None and kind is NOTARIZE and view == self._rounds.view:
            # Its execution and its disk are part of how long a view takes.
            self.timing.sample(sender, self._now.mono_ms - self._proposed_ms)

    # The rules.

    def _apply_rules(self) -> None:
        """Apply the rules until none fires; each firing adds a vote, a block or a view."""
        rounds, rounds.noted = self._rounds, True
        while not self.is_over:
            if rounds.noted:  # an own vote seldom completes a quorum
                self._take_certified()
                if self._apply_fetched_block():
                    continue
                self._advance_finalized()
                if self.is_over:
                    break
                self._enter_next_view()
                rounds.noted = False
            if not (
                self._recheck_signing_floor()
                or self._try_notarize()
                or self._try_finalize()
                or self._proposed()
                or self._try_nullify()
                or rounds.noted  # a proposal that still waits may have shown a certificate
            ):
                break
        rounds.noted = False

    def _may_fire_by_time(self) -> bool:
        """Say whether a rule may fire though nothing was noted; else only words are due."""
        at_ms = self._rules_ms
        return (
            self.deadline_ms is None
            or (at_ms is not None and self._now.mono_ms >= at_ms)
            or self._rules_delta_ms != self.timing.delta_ms
            or self._early_ms is not None
            or self._outside.retries_exhausted
            or self.own_key.may_have_signed
        )

    def _recheck_signing_floor(self) -> bool:
        """Find out whether this node may vote, as long as something hints that it may not (9.2)."""
        key, forgotten = self.own_key, self._rounds.forgotten
        if key.remembers and not forgotten:
            return False  # nearly always
        self._rounds.forgotten = []
        floor = key.floor
        views = [peer.answered_view for _, peer in self._outside.peers.others]
        answered = [view for view in views if view is not None]
        may_more = key.review(forgotten, answered, self._rounds.view)
        if key.floor is not None and key.floor != floor:
            self._records.append(FloorLogged(epoch=self._electorate.epoch, view=key.floor))
        return may_more

    def _take_certified(self) -> None:
        """Verify what has a quorum; take note of every certificate that is new (R4, R7, R8)."""
        rounds = self._rounds
        rounds.certify_quorums()
        if not rounds.fresh:
            return
        self._certificates += rounds.fresh
        rounds.fresh.clear()
        for leader in rounds.silent:
            self._outside.peers[leader].silent = True
        rounds.silent.clear()
        self._update_tip()

    def _apply_fetched_block(self) -> bool:
        """Take fetched blocks in order; those of a final chain are applied as they come."""
        found = self._outside.fetcher.next_block()
        if self._outside.fetcher.conflict:
            self._halt("a certified block does not extend the final one: two chains are final")
        if found is None:
            return False
        block, is_final = found
        if not is_final or block.header.flags != BlockFlag.PLAIN:
            # A seal waits for the tails up to the one that made it final: they show it to others.
            self._chain.add(block)
            return True
        path, root = self._chain.trace(block.parent, executed=False)
        if root == self._chain.final.hash:
            self._apply([*path, block])
        return True

    def _advance_finalized(self) -> None:
        """R8: apply a finalized block and its ancestors, or fetch what is missing."""
        self._missing = None
        better = self._rounds.better
        if better is None:
            return
        path, root = self._chain.trace(BlockHash(better.digest), executed=False)
        if root == self._chain.final.hash:
            self._apply(path)
            return
        if self._forks_from_final(path):
            self._halt(f"two chains are final at height {path[0].header.height}")
        self._seek(root, final=True)

    def _forks_from_final(self, path: list[Block]) -> bool:
        """Say whether a path leads to the final block's height without holding that block."""
        return bool(path) and path[0].header.height <= self._chain.final.height

    def _seek(self, missing: BlockHash, *, final: bool) -> None:
        if self._missing is None and (final or not self._outside.fetcher.is_dead_end(missing)):
            self._missing = missing, final

    def _apply(self, path: list[Block]) -> None:
        for at, block in enumerate(path, 1):
            if not self._executed(block):
                return
            self._commit(block)
            if block.header.flags == BlockFlag.SEAL:
                self.sealed = self._rounds.finalization or self._rounds.better
                self.is_over = True
                # A tail may be what made it final: whoever is shown the seal needs the tails too.
                self._records += [tail.log() for tail in path[at:] if not tail.logged]
                return

    def _executed(self, block: Block) -> bool:
        """Execute a certified block; one that fails here means the states diverged (R5)."""
        why = self._chain.execute(block)
        if why:
            self._halt(
                f"state diverged at height {block.header.height}: a quorum accepted a block that "
                f"fails here ({why})"
            )
        return not why

    def _commit(self, block: Block) -> None:
        """Make an executed block final, in height order, with its certificate if it has one."""
        header = block.header
        if not block.logged:
            self._records.append(block.log())
        known = self._rounds.get(header.view)
        held = known.finalization if known is not None else None
        certificate = block.certificate = held.data if held is not None else b""
        self._records.append(
            FinalLogged(
                height=header.height, view=header.view, hash=block.hash, certificate=certificate
            )
        )
        self._effects.append(Committed(header.height, block.hash, header, block.body, certificate))
        self._chain.finalize(block)
        self._rounds.finalized(self._chain.final, held)
        self._outside.fetcher.moved()
        self._outside.relay_soon(self._now)
        self._update_tip()

    def _update_tip(self) -> None:
        """Find the highest executed notarized block, on which a leader would build."""
        tip = self._chain.final
        for known in reversed(self._rounds.open):
            assert known.notarization is not None, "an open round has a notarization"
            found = self._chain.tip_of(known.notarization.digest)
            if found is not None:
                tip = found
                break
        if tip is not self.tip:
            self.tip = tip
            self._work = self._app.has_work(tip.hash)

    def _enter_next_view(self) -> None:
        """R4, R7, R8: any certificate of the current view or above ends it."""
        rounds = self._rounds
        if rounds.top_view < rounds.view:
            return
        rounds.view = rounds.top_view + 1
        self._entered_ms = self._now.mono_ms
        self._armed_ms = self._proposed_ms = None
        self._outside.entered(self._now)

    def _try_notarize(self) -> bool:
        """R2, R3: verify the leader's proposal for the current view and notarize it."""
        self._early_ms = None
        view = self._rounds.view
        known = self._rounds.get(view)
        if known is None or known.proposal is None or known.fault or known.notarize is not None:
            return False
        if not self.own_key.may_vote(view) or not self._leader_is_trusted:
            return False
        block = known.proposal
        if not known.justified:
            known.fault = self._check_proposal(block.header, block.body)
            known.justified = not known.fault
        if not known.fault:
            verdict = self._verdict(block)
            if verdict is None:
                return False
            known.fault = verdict
        if known.fault:
            leader = self._validators.leader(view)
            self._report(leader, f"invalid proposal: {known.fault}")
            return True
        if not block.logged:
            self._records.append(block.log())
        self._vote(NOTARIZE, known, block.hash)
        return True

    @property
    def _leader_is_trusted(self) -> bool:
        """Whether the leader of the current view is one that nobody can convict, as far as is known."""
        rounds = self._rounds
        return not rounds.distrusted or rounds.is_trusted(self._validators.leader(rounds.view))

    def _check_proposal(self, header: Header, body: Body) -> str:
        """Return what no state is needed to see: another chain, leader or ancestry (R2)."""
        if header.chain_id != self._electorate.chain_id or header.epoch != self._electorate.epoch:
            return "another chain or epoch"
        if header.proposer != self._validators.leader(header.view):
            return "proposer is not the leader"
        size = sum(map(len, body.system + body.actions))
        if size > BODY_BYTES_MAX:
            return f"{size} bytes of items; the limit is {BODY_BYTES_MAX}"
        return self._rounds.justification_fault(header, body)

    def _verdict(self, block: Block) -> str | None:
        """Return "" for valid, a reason for invalid, None while it cannot be judged yet (R2).

        A missing parent is certified, so rule R5 has it fetched. What comes too early by the table
        clock, or by what the application has seen, has to wait and is no fault; the timers of the view
        decide.
        """
        parent = self._chain.tip_of(block.parent)
        if parent is None:
            return None
        time_ms = block.header.time_ms
        if time_ms <= parent.time_ms:
            return f"time {time_ms} is not after its parent's {parent.time_ms}"
        early_ms = time_ms - self.timing.table_clock(self._now) - CLOCK_LEAD_MS_MAX
        if early_ms > 0:
            self._early_ms = self._now.mono_ms + early_ms
            return None
        if why := self._chain.execute(block):
            return why
        early_ms = self._chain.early_ms(block)
        if early_ms > 0:
            self._early_ms = self._now.mono_ms + early_ms
            return None
        return ""

    def _try_finalize(self) -> bool:
        """R5: finalize a notarized, stored, executed block of a view that was not nullified."""
        executed = False
        for known in self._rounds.open:
            held = known.notarization
            assert held is not None, "an open round has a notarization"
            if self._chain.tip_of(held.digest) is None:
                path, root = self._chain.trace(BlockHash(held.digest), executed=True)
                if self._chain.tip_of(root) is None:
                    if not self._forks_from_final(path):
                        self._seek(root, final=False)
                    elif self._rounds.finalization is not None:
                        # What a quorum finalized itself, all that is notarized above builds on (G4).
                        self._halt(f"two chains are certified at height {path[0].header.height}")
                    # Else the final block is so by a descendant, and this one's view was given up.
                    continue
                if not all(self._executed(block) for block in path):
                    return False
                self._update_tip()
                executed = True  # a proposal may have waited for its parent
            voted = known.nullify is not None or known.finalize is not None
            if voted or not self.own_key.may_vote(known.view):
                continue
            block = self._chain.get(held.digest)
            assert block is not None, "an executed block above the final one is held"
            if not block.logged:
                self._records.append(block.log())
            self._vote(FINALIZE, known, held.digest)
            return True
        return executed

    def _proposed(self) -> bool:
        """R1: the leader builds on the highest parent that it can prove."""
        self._rearm()
        self._unsettled = None
        view = self._rounds.view
        known = self._rounds.get(view)
        if (
            self._armed_ms is None
            or self._now.mono_ms < self._armed_ms
            or self._validators.leader(view) != self.me
            or not self._leader_is_trusted
            or not self.own_key.may_vote(view)
            or not (self._work or self._rounds.open)
            or (known is not None and (known.nullify is not None or known.notarize is not None))
        ):
            return False
        held, parent_view = self._rounds.settled()
        if held is None and parent_view > 0:
            self._unsettled = parent_view
            return False
        parent = self._chain.final if parent_view == self._chain.final.view else None
        if parent is None and held is not None:
            parent = self._chain.tip_of(held.digest)
        if parent is None:
            return False
        block = self._build(parent, held)
        known = self._rounds.at(view)
        known.proposal, known.justified = block, True
        self._records.append(block.log())
        self._proposed_ms = self._now.mono_ms
        self._vote(NOTARIZE, known, block.hash)
        return True

    def _build(self, parent: Tip, held: QuorumCertificate | None) -> Block:
        skips = []
        for view in range(parent.view + 1, self._rounds.view):
            skipped = self._rounds.at(view).nullification
            assert skipped is not None, f"view {view} is not settled"
            skips.append(skipped.data)
        parent_cert = held.data if held is not None else b""
        block = self._chain.build(
            parent,
            self._electorate,
            view=self._rounds.view,
            time_ms=max(self.timing.table_clock(self._now), parent.time_ms + 1),
            proposer=self.me,
            justification=(parent_cert, tuple(skips)),
        )
        # The proposer reads its own block as everybody else will.
        assert not self._check_proposal(block.header, block.body), "own proposal is not justified"
        return block

    def _try_nullify(self) -> bool:
        """R6: promise never to finalize the current view, unless that was already done."""
        view = self._rounds.view
        known = self._rounds.get(view)
        self._rules_ms = None
        if not self.own_key.may_vote(view) or (
            known is not None and (known.nullify is not None or known.finalize is not None)
        ):
            return False
        invalid = known is not None and bool(known.fault)
        self._rules_ms = timeout_ms = self._timeout_ms(known)
        late = timeout_ms is not None and self._now.mono_ms >= timeout_ms
        if not (invalid or late or self._rounds.given_up()):
            return False
        self._vote(NULLIFY, known or self._rounds.at(view), NO_DIGEST)
        return True

    # Timers.

    def _rearm(self) -> None:
        """Wake when there is work, later when only the tip is open, else sleep (PROTOCOL 8)."""
        if self._work or self._is_view_open():
            armed_ms, deltas = self._now.mono_ms, RETRY_DELTAS
        elif self._rounds.open:
            armed_ms = self._entered_ms + OPEN_TIP_DELTAS * self.timing.delta_ms
            deltas = RETRY_OPEN_TIP_DELTAS
            if self._rounds.is_tip_stuck() and self._can_extend_tip():
                armed_ms = self._now.mono_ms
        else:
            self._armed_ms = None
            return
        if self._armed_ms is None:
            self._armed_ms = armed_ms
            self._outside.woke(self._now, deltas)
        elif armed_ms < self._armed_ms:
            self._armed_ms = armed_ms

    def _can_extend_tip(self) -> bool:
        """Say whether this node leads and holds the open tip: other timers would cost the leader's turn."""
        leads = self._validators.leader(self.view) == self.me
        return leads and self.tip.view == self._rounds.open[-1].view

    def _is_view_open(self) -> bool:
        """Say whether others are in the current view, and may yet hear this node."""
        view = self._rounds.view
        known = self._rounds.get(view)
        if known is None or not (known.proposal is not None or self._rounds.pulled()):
            return False
        may_vote = known.nullify is None and self.own_key.may_vote(view)
        return may_vote or not self._outside.retries_exhausted

    def _timeout_ms(self, known: ViewState | None) -> int | None:
        """Return when the current view is given up: no leader's word, or no notarization."""
        if self._armed_ms is None or not self._leader_is_trusted:
            return self._armed_ms
        deltas = ADVANCE_DELTAS
        if known is None or known.proposal is None:
            leader = self._validators.leader(self._rounds.view)
            if leader != self.me and self._outside.peers[leader].silent:
                return self._armed_ms
            deltas = LEAD_DELTAS
        # Views since the final one that were left without a block, or too late for one: a node that
        # is always too early makes finality impossible, though others go on without it.
        barren = self._rounds.view - 1 - self._chain.final.view
        for tip in self._rounds.open:
            barren -= tip.nullify is None
        return self._armed_ms + backed_off(deltas * self.timing.delta_ms, max(barren, 0))

    def _next_deadline(self) -> int | None:
        if self.is_over:
            return None
        now_ms, armed_ms = self._now.mono_ms, self._armed_ms
        if armed_ms is not None and armed_ms > now_ms:
            self._rules_ms = armed_ms
        self._rules_delta_ms = self.timing.delta_ms
        asks = self._unsettled is not None
        spoken_ms = self._outside.deadline_ms(awake=armed_ms is not None, asks=asks)
        first = earliest(self._rules_ms, self._early_ms, spoken_ms)
        assert first is None or first > now_ms, f"a deadline of {now_ms - (first or 0)} ms ago"
        return first

    # Voting and sending.

    def _vote(self, kind: VoteKind, known: ViewState, about: Digest) -> None:
        """Sign a vote that was never signed before; with a proposal it goes out as its signature."""
        view = known.view
        assert known.own(kind) is None, f"I1: second {kind.name} vote in view {view}"
        assert kind is NOTARIZE or (known.nullify is None and known.finalize is None), "I2"
        assert kind is not FINALIZE or (
            known.notarization is not None and known.notarization.digest == about
        ), "I3: a finalize vote needs the notarization"
        assert self.own_key.may_vote(view), f"vote in view {view}, which may be a second one"
        assert self._chain.final.view < view <= self._rounds.view, f"I5: vote in view {view}"
        payload = self._electorate.payload(kind, view, about)
        kid = self._validators.kids[self.me]
        assert self._signer is not None, "who follows does not vote"
        signature = self._signer.sign(self._electorate.signed(self.me, payload))
        vote_envelope = Envelope(kid, payload, signature)
        envelope = build_envelope(kid, payload, signature)
        vote = OwnVote(about, frame(FrameType.VOTE, envelope))
        known.cast(kind, vote)
        epoch = self._electorate.epoch
        self._records.append(
            VoteLogged(kind=kind, epoch=epoch, view=view, digest=about, envelope=envelope)
        )
        data = vote.frame
        if kind is NOTARIZE and self._validators.leader(view) == self.me:
            block = known.proposal
            assert block is not None, "a leader votes for its own block"
            proposal = Proposal(block.header_bytes, block.body_bytes, envelope)
            data = known.proposal_frame = frame(FrameType.PROPOSAL, proposal)
        if self._outside.peers.others:
            self._effects.append(Send(None, data))
        self._rounds.count_own(kind, view, about, vote_envelope)

    def _blame(self) -> None:
        """Report what peers did wrong, and show those who seem to be two what they signed."""
        for peer, fault in self._rounds.faults:
            self._report(peer, fault)
        self._rounds.faults.clear()
        for signer, vote in self._rounds.accused:
            # Whoever did not cast both has a twin, and stops when it learns of it.
            self._outside.sends.append(Send(signer, frame(FrameType.VOTE, vote)))
        self._rounds.accused.clear()

    def _report(self, peer: ValidatorIndex, fault: str) -> None:
        self._effects.append(PeerFault(peer, fault))

    def _halt(self, why: str) -> None:
        if not self.halted:
            self.halted, self.is_over = why, True
            self._effects.append(Halt(why))

    def _persist(self) -> Persist:
        """Return this step's records; certificates ride along, for losing one loses no promise."""
        epoch, final_view = self._electorate.epoch, self._chain.final.view
        certificates = [
            CertificateLogged(
                kind=held.kind,
                epoch=epoch,
                view=held.view,
                digest=held.digest,
                certificate=held.data,
            )
            for held in self._certificates
            if held.view > final_view
        ]
        self._certificates = []
        records, self._records = self._records, []
        return Persist((*certificates, *records))
