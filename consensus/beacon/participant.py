"""One validator's participation in the randomness beacon (PROTOCOL 11).

`BeaconState` is the replicated state, and `Beacon` is the local state of one node. The node creates
dealings while bets exist, and acknowledges other dealings after storing their shares. It reveals
its shares of a roll only after the block that closed betting is final and durable. It offers deal
certificates and settle items for the next block.

As with the consensus coordinator, input methods only record their input and `advance` returns the
effects, `Persist` first. No remote input can raise an exception.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from consensus.beacon.block_items import (
    CERTIFICATE_KIND,
    BeaconContext,
    DealCertificate,
    read_deal,
)
from consensus.beacon.dealer import Backoff, Dealer
from consensus.beacon.reconstruction import KnownShares, RollReconstruction
from consensus.beacon.state import UNUSED_BATCHES_MAX, BeaconState, PendingRoll
from consensus.crypto.signing import (
    SIGNATURE_BYTES,
    Domain,
    Envelope,
    Signer,
    build_envelope,
    parse_envelope,
    sign_envelope,
    verify_envelope,
)
from consensus.encoding import DecodeError, decode_as
from consensus.evidence import OffenceKind, build_evidence, build_false_share
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    Effect,
    LogRecord,
    Now,
    PeerFault,
    Persist,
    Recovered,
    Send,
    SharesLogged,
)
from consensus.protocol.messages import (
    DealMessage,
    FrameType,
    GetReveal,
    Message,
    RevealPaths,
    SystemItems,
    frame,
)
from consensus.protocol.timing import DELTA_MS_DEFAULT, earliest
from consensus.protocol.validators import ValidatorIndex
from consensus.vss.dealing import DealHeader, HeldShares, ack_payload
from consensus.vss.keys import DiceKey
from consensus.vss.reveal import RevealPayload

REVEAL_REQUEST_DELTAS = 8
"""Delay between finalizing the block that closes betting and requesting missing shares, in
multiples of the delay estimate Δ̂. Peers may finalize the block later than this node.
"""
EARLY_ROLLS_MAX = 8
"""Number of upcoming rolls for which early reveals are buffered. A reveal is early if this node has
not yet finalized the block that closes betting for its roll.
"""
ITEMS_BYTES_MAX = 384 << 10
"""Maximum size of the beacon's items in one block. The largest single item, with 128 validators,
has 256 KiB.
"""
CERTIFICATES_BYTES = 16 << 10
"""Space for deal certificates in one block. A large validator set gets more, so that the signatures
of one certificate from each dealer always fit.

Certificates that publish shares are large. The limit spreads them over several blocks, each of
which a slow link can carry within one view.
"""


class _Held(msgspec.Struct, frozen=True):
    shares: HeldShares
    deal: bytes


class RollWaiting(msgspec.Struct, frozen=True):
    """Status of a roll whose dice this node cannot compute yet, because it lacks secret shares.

    `height` is the height of the block that closed betting for the roll. `holders` are the
    validators that have revealed all their shares for it.
    """

    roll: int
    height: int
    holders: tuple[int, ...]


@dataclass(slots=True)
class _RollInProgress:
    """A roll whose secrets this node is reconstructing from the validators' shares.

    `reveal` is the message with this node's own shares. The timers pace the requests for missing
    shares, and the responses to such requests.
    """

    roll: RollReconstruction
    reveal: bytes
    request_timer: Backoff
    lacks_shares: bool  # some share of this node is neither stored nor published
    last_response_ms: dict[tuple[ValidatorIndex, int], int] = field(default_factory=dict)


class Beacon:
    """Deals, stores, reveals and reconstructs the secrets from which dice rolls are derived.

    Call the input methods, then `advance`, and perform the returned effects in order.
    """

    def __init__(  # noqa: PLR0917  # the key arguments follow the order of the node's identity
        self,
        context: BeaconContext,
        me: ValidatorIndex,
        signer: Signer,
        dice_key: DiceKey,
        box_keys: Sequence[bytes],
        recovered: Recovered = NOTHING_RECOVERED,
    ) -> None:
        """Restore the beacon from the journal. It sends nothing before the first `finalized` call.

        Args:
            context: The beacon parameters of the epoch.
            me: This node's validator index.
            signer: This node's consensus key.
            dice_key: This node's X25519 key for the epoch.
            box_keys: The X25519 public keys of all validators, by index.
            recovered: The journal contents. Records of other epochs are ignored.
        """
        self.delta_ms = DELTA_MS_DEFAULT
        """The estimated one-way network delay. The caller keeps it up to date."""
        n = context.validators.n
        self._certificate_room = max(CERTIFICATES_BYTES, 2 * n * n * SIGNATURE_BYTES)
        self._proofs: dict[tuple[ValidatorIndex, OffenceKind], bytes] = {}
        self._context = context
        self._me = me
        self._signer = signer
        self._dice_key = dice_key
        self._dealer = Dealer(context, me, signer, dice_key, box_keys, recovered.deal_certificates)
        self._state: BeaconState | None = None
        self.journal_is_complete = True
        """False while this node may have lost records of the shares it dealt or acknowledged."""
        self._dealings_needed = False
        self.changes = 0
        """A counter that grows with each input and with each newly built block item.

        While it stays the same, so does the result of the method `items`.
        """
        self._processed_changes = 0  # value of `changes` at the last `advance`
        self.deadline_ms: int | None = None
        """The monotonic time in milliseconds at which `advance` must run next, or None."""
        self._held: dict[tuple[int, int], _Held] = {}
        self._stored: dict[tuple[int, int], SharesLogged] = {}
        # the first signed header seen for each batch
        self._deals: dict[tuple[int, int], bytes] = {}
        self._certificates: dict[tuple[int, int], bytes] = {}
        self._rolls: dict[int, _RollInProgress] = {}
        self._early_reveals: dict[tuple[int, int], tuple[RevealPayload, Envelope]] = {}
        self._records: list[LogRecord] = []
        self._effects: list[Effect] = []
        for record in recovered.shares:
            if record.epoch == context.epoch:
                self._stored[record.dealer, record.batch] = record

    def _find_shares(self, key: tuple[int, int]) -> _Held | None:
        """Return this node's shares of a batch of secrets, loaded from the journal on first use."""
        record = self._stored.pop(key, None)
        if record is not None:
            header = read_deal(record.deal)
            assert isinstance(header, DealHeader), f"invalid deal header in the journal: {header}"
            shares = self._dice_key.restore(record.shares, *self._verification_args(header))
            assert isinstance(shares, HeldShares), f"invalid shares in the journal: {shares}"
            self._held[key] = _Held(shares, record.deal)
            self._deals[key] = record.deal
        return self._held.get(key)

    def _verification_args(self, header: DealHeader) -> tuple[bytes, DealHeader, int, int]:
        """Return the chain id, `header`, this validator's index and the number of validators.

        `DiceKey` needs these to verify this node's shares of the batch that `header` describes.
        """
        context = self._context
        return context.chain_id, header, self._me, context.validators.n

    @property
    def evidence(self) -> tuple[bytes, ...]:
        """Encoded evidence found by this beacon, one item per offender and kind of offence."""
        return tuple(self._proofs.values())

    # Local inputs.

    def finalized(
        self,
        state: BeaconState,
        now: Now,
        *,
        block: bytes,
        needed: bool,
        items: Sequence[bytes] = (),
    ) -> None:
        """Handle a new final state, and reveal this node's shares for rolls closed to betting.

        Call this at startup too. The caller must make the block durable before it sends the
        resulting messages.

        Args:
            state: The state after the newest finalized block. It must not be modified afterwards.
            now: The current time.
            block: The hash of that block. If the block closes betting for a roll, the roll is bound
                to this hash.
            needed: True if any session has a bet, so that secrets must be dealt for future rolls.
            items: The system items of that block.
        """
        for item in items:
            if item[1] == CERTIFICATE_KIND:
                self._record_deal(decode_as(item, DealCertificate).deal)
        previous, self._state = self._state, state
        self._dealings_needed = needed
        self._resume(now)
        if (
            previous is not None
            and previous.root() == state.root()
            and self._dealer.current is None
        ):
            return  # the common case: the block had no close, settle or deal certificate
        self.changes += 1
        for dealer in range(self._context.validators.n):
            dealings = state.dealings(dealer)
            if previous is None or previous.dealings(dealer) is not dealings:
                self._drop_dealings(dealer, dealings[0].batch if dealings else None)
        pending = {roll.roll: roll for roll in state.pending}
        for roll_number in [
            roll_number for roll_number in self._rolls if roll_number not in pending
        ]:
            self._collect_evidence(self._rolls.pop(roll_number), is_settled=True)
        for roll_number, roll in pending.items():
            if roll_number not in self._rolls:
                bound = roll if roll.close_hash else roll.with_close_hash(block)
                self._rolls[roll_number] = self._start_roll(state, bound, now)
        for key in [key for key in self._early_reveals if key[0] < state.next_roll]:
            del self._early_reveals[key]

    def set_journal_complete(self, now: Now, *, complete: bool) -> None:
        """Set whether the journal has everything that this key signed in this epoch.

        While `complete` is False, this node deals no dice secrets, because it may have lost the
        record of which of their shares it has already made public (PROTOCOL 9.2).
        """
        if complete != self.journal_is_complete:
            self.changes += 1
            self.journal_is_complete = complete
            self._dealer.abandon()
            self._resume(now)

    def _resume(self, now: Now) -> None:
        if self._state is not None and self.journal_is_complete:
            self._dealer.on_finalized(self._state, now, self.delta_ms, needed=self._dealings_needed)
            self._store_own_shares(now)

    def peer_up(self, peer: ValidatorIndex, now: Now) -> None:
        """Resend secret shares to a reconnected peer, and restart the retransmission backoffs.

        If this node is dealing a batch of secrets, the peer gets its shares of that batch or the
        batch's certificate. It also gets the shares that this node has revealed for each unsettled
        roll.
        """
        self.changes += 1
        self._dealer.on_peer_up(peer, now, self.delta_ms, self._effects)
        for in_progress in self._rolls.values():
            in_progress.request_timer.restart(now, self.delta_ms)
            self._effects.append(Send(peer, frame(FrameType.REVEAL, in_progress.reveal)))

    def advance(self, now: Now) -> list[Effect]:
        """Return the effects of all inputs since the last call and of all expired timers."""
        is_due = self.deadline_ms is not None and now.mono_ms >= self.deadline_ms
        if self._processed_changes == self.changes and not is_due:
            return []
        state = self._state
        if state is not None:
            self._dealer.advance(now, self._records, self._effects)
            if (own := self._dealer.item) is not None:
                batch, item = own
                self._certificates[self._me, batch] = item
                self.changes += 1
            for in_progress in self._rolls.values():
                self._request_reveals(in_progress, now)
        self._processed_changes = self.changes
        request_times = [
            in_progress.request_timer.due_ms
            for in_progress in self._rolls.values()
            if in_progress.roll.item is None
        ]
        self.deadline_ms = earliest(self._dealer.due_ms, *request_times)
        effects, self._effects = self._effects, []
        if self._records:
            effects.insert(0, Persist(tuple(self._records)))
            self._records = []
        return effects

    def waiting(self) -> tuple[RollWaiting, ...]:
        """Return the rolls that are closed to betting but still lack shares here, oldest first."""
        waiting = []
        for _, in_progress in sorted(self._rolls.items()):
            roll = in_progress.roll
            if roll.item is None:
                own = () if in_progress.lacks_shares else (self._me,)
                holders = sorted((*own, *(h for h in roll.revealed if not roll.lacks_share(h))))
                waiting.append(RollWaiting(roll.roll.roll, roll.roll.height, tuple(holders)))
        return tuple(waiting)

    def seed(self, roll: int) -> bytes | None:
        """Return the seed of an unsettled roll, or None until this node has reconstructed it."""
        in_progress = self._rolls.get(roll)
        return None if in_progress is None else in_progress.roll.seed()

    def known_shares(self) -> tuple[KnownShares, ...]:
        """Return the shares that this node has of each unsettled roll in the final state."""
        return tuple(in_progress.roll.known_shares() for in_progress in self._rolls.values())

    def items(self, state: BeaconState) -> tuple[bytes, ...]:
        """Return the beacon's encoded items for the next block, whose parent has the given `state`.

        The certificates of newly dealt secrets come first, then the opened secrets that settle
        rolls. If the parent block closed betting for a roll, that roll is settled only if this node
        has finalized the parent.
        """
        if not (state.pending or self._certificates):
            return ()
        settles = []
        for pending in state.pending:
            in_progress = self._rolls.get(pending.roll)
            if in_progress is not None and in_progress.roll.item is not None:
                local_roll = in_progress.roll.roll
                if pending.positions == local_roll.positions and pending.close_hash in {
                    b"",
                    local_roll.close_hash,
                }:
                    settles.append(in_progress.roll.item)
        certificates = [
            item
            for (dealer, batch), item in self._certificates.items()
            if state.check_batch(dealer, batch) is None
        ]
        # Settles get block space first, because players are waiting. Dealings serve later rolls.
        settles = _take_within(settles, ITEMS_BYTES_MAX)
        room = ITEMS_BYTES_MAX - sum(map(len, settles))
        if settles and certificates and len(certificates[0]) > room:
            return tuple(settles)
        return (*_take_within(certificates, min(room, self._certificate_room)), *settles)

    # Messages.

    def receive(
        self, sender: ValidatorIndex, frame_type: FrameType, message: Message, now: Now
    ) -> None:
        """Process a decoded message from an authenticated peer, and report it if invalid."""
        if self._state is None:
            return
        self.changes += 1
        fault: str | None = None
        match message:
            case DealMessage():
                fault = self._receive_deal(self._state, sender, message, now)
            case Envelope() if frame_type is FrameType.ACK:
                fault = self._receive_ack(message, now)
            case Envelope() if frame_type is FrameType.REVEAL:
                fault = self._receive_reveal(self._state, sender, message, now)
            case GetReveal():
                self._receive_get_reveal(sender, message, now)
            case RevealPaths():
                fault = self._receive_paths(sender, message)
            case SystemItems():
                fault = self._receive_items(self._state, message)
            case _:
                pass
        if fault is not None:
            self._effects.append(PeerFault(sender, fault))

    def _receive_deal(
        self, state: BeaconState, sender: ValidatorIndex, message: DealMessage, now: Now
    ) -> str | None:
        header = read_deal(message.deal)
        if isinstance(header, str):
            return header
        if header.epoch != self._context.epoch:
            return None
        if not self._is_from_dealer(sender, header):
            return f"the sender of a dealing is not its dealer {header.dealer}"
        key = (header.dealer, header.batch)
        held = self._find_shares(key)
        if held is not None and held.deal == message.deal:
            self._send_ack(header)
            return None
        # If this node holds the batch, check a second header for equivocation however late it
        # arrives.
        if held is None and not (self._is_upcoming(state, *key) or state.is_certified(*key)):
            return None
        checked = self._context.check_deal(message.deal)
        if isinstance(checked, str):
            return checked
        if self._record_deal(message.deal):
            return f"dealer {header.dealer} signed two dealings for batch {header.batch}"
        if held is not None:
            self._send_ack(header)
            return None
        shares = self._dice_key.decrypt_shares(message, *self._verification_args(header))
        if isinstance(shares, str):
            return shares
        self._store_shares(shares, message.deal)
        self._send_ack(header)
        for number, in_progress in self._rolls.items():
            roll = in_progress.roll
            is_used = any(secret.root == header.root for secret in roll.secrets)
            if is_used and in_progress.lacks_shares and roll.item is None:
                self._rolls[number] = self._start_roll(state, roll.roll, now)
        return None

    def _is_from_dealer(self, sender: ValidatorIndex, header: DealHeader) -> bool:
        """Return True if a DEAL message comes from the dealer that its `header` names.

        This is checked because deal headers are public. Otherwise anyone could replay one, and make
        the holders of its shares flood the dealer with acknowledgements.
        """
        return sender == header.dealer

    def _record_deal(self, deal: bytes) -> bool:
        """Record a dealer's verified header for a batch of secrets. Return True on a conflict.

        A conflict means that the dealer signed two different headers for one batch. The two are
        stored as evidence.
        """
        signed = parse_envelope(deal)
        header = decode_as(signed.payload, DealHeader)
        key = (header.dealer, header.batch)
        self._find_shares(key)
        first = self._deals.setdefault(key, deal)
        if parse_envelope(first).payload == signed.payload:
            return False
        proof = build_evidence(Domain.DEAL, first, deal)
        self._proofs.setdefault((ValidatorIndex(header.dealer), OffenceKind.TWO_DEALINGS), proof)
        return True

    def _is_upcoming(self, state: BeaconState, dealer: int, batch: int) -> bool:
        """Return True if `batch` is one of the next few batches of secrets due from `dealer`.

        It is always False for a faulty dealer. Ignoring other batches bounds the storage per
        dealer.
        """
        if dealer >= self._context.validators.n or state.is_faulty(dealer):
            return False
        return 0 <= batch - state.next_batch(dealer) < UNUSED_BATCHES_MAX

    def _receive_ack(self, envelope: Envelope, now: Now) -> str | None:
        current = self._dealer.current
        if current is None:
            return None
        header, _ = current
        if envelope.payload != ack_payload(header):
            return None  # not a fault: an honest ack can be late, even from the previous epoch
        holder = self._context.validators.index_of_kid.get(envelope.kid)
        if holder is None:
            return "ack signer is not a validator"
        if not self._dealer.needs_ack(holder):
            return None
        if not self._is_signed_by(Domain.ACK, holder, envelope):
            return f"ack from holder {holder} has an invalid signature"
        self._dealer.add_ack(holder, envelope.signature, now)
        return None

    def _receive_reveal(
        self, state: BeaconState, sender: ValidatorIndex, envelope: Envelope, now: Now
    ) -> str | None:
        try:
            reveal = decode_as(envelope.payload, RevealPayload)
        except DecodeError as error:
            return f"a reveal is malformed: {error}"
        if reveal.epoch != self._context.epoch:
            return None
        holder = self._context.validators.index_of_kid.get(envelope.kid)
        if holder is None:
            return "reveal signer is not a validator"
        if holder == self._me:
            return None
        in_progress = self._rolls.get(reveal.roll)
        early = 0 <= reveal.roll - state.next_roll < EARLY_ROLLS_MAX
        if not early and (in_progress is None or holder in in_progress.roll.revealed):
            return None
        # The link authenticates a direct reveal. Only a forwarded one needs a signature check.
        if holder != sender and not self._is_signed_by(Domain.REVEAL, holder, envelope):
            return f"reveal from holder {holder} has an invalid signature"
        if in_progress is None:
            self._early_reveals.setdefault((reveal.roll, holder), (reveal, envelope))
            return None
        return self._add_reveal(in_progress, holder, reveal, envelope, now)

    def _add_reveal(
        self,
        in_progress: _RollInProgress,
        holder: ValidatorIndex,
        reveal: RevealPayload,
        envelope: Envelope,
        now: Now,
    ) -> str | None:
        fault = in_progress.roll.check(reveal)
        if fault is None:
            was_blocked = in_progress.roll.is_blocked
            fault = in_progress.roll.add_reveal(holder, reveal, envelope)
            self._collect_evidence(in_progress)
            if fault is None:
                self._resend_lost_shares(in_progress.roll, holder)
            if in_progress.roll.is_blocked and not was_blocked:
                in_progress.request_timer = Backoff(now, self.delta_ms)
        return fault

    def _receive_get_reveal(self, sender: ValidatorIndex, request: GetReveal, now: Now) -> None:
        in_progress = self._rolls.get(request.roll)
        if in_progress is None or request.epoch != self._context.epoch:
            return
        last_ms = in_progress.last_response_ms.get((sender, request.paths))
        if last_ms is not None and now.mono_ms < last_ms + self.delta_ms:
            return
        in_progress.last_response_ms[sender, request.paths] = now.mono_ms
        if request.paths:
            response = frame(
                FrameType.REVEAL_PATHS, RevealPaths(in_progress.reveal, in_progress.roll.paths())
            )
        else:
            response = frame(FrameType.REVEAL, in_progress.reveal)
        self._effects.append(Send(sender, response))

    def _receive_paths(self, sender: ValidatorIndex, message: RevealPaths) -> str | None:
        try:
            envelope = parse_envelope(message.reveal)
            reveal = decode_as(envelope.payload, RevealPayload)
        except DecodeError as error:
            return f"a reveal with paths is malformed: {error}"
        holder = self._context.validators.index_of_kid.get(envelope.kid)
        in_progress = self._rolls.get(reveal.roll)
        if reveal.epoch != self._context.epoch or in_progress is None or holder is None:
            return None
        # Accept paths only from the holder itself: they are unsigned, so a forwarder could corrupt
        # them.
        if (
            holder != sender
            or holder in in_progress.roll.revealed_with_paths
            or not in_progress.roll.needs_paths
        ):
            return None
        fault = in_progress.roll.check(reveal)
        if fault is not None:
            return fault
        if len(message.paths) != len(reveal.shares):
            return f"{len(message.paths)} paths for {len(reveal.shares)} shares"
        if not self._is_signed_by(Domain.REVEAL, holder, envelope):
            return f"reveal from holder {holder} has an invalid signature"
        wrong = in_progress.roll.add_reveal_with_paths(holder, reveal, envelope, message.paths)
        self._collect_evidence(in_progress)
        return (
            f"{len(wrong)} shares of roll {reveal.roll} do not match the dealing" if wrong else None
        )

    def _receive_items(self, state: BeaconState, message: SystemItems) -> str | None:
        for item in message.items:
            try:
                certificate = decode_as(item, DealCertificate)
            except DecodeError as error:
                return f"a system item is not a deal certificate: {error}"
            header = read_deal(certificate.deal)
            if isinstance(header, str):
                return header
            if header.epoch != self._context.epoch:
                continue
            key = (header.dealer, header.batch)
            if key in self._certificates or not self._is_upcoming(state, *key):
                continue
            certified = self._context.check_certificate(item)
            if isinstance(certified, str):
                return certified
            self._record_deal(certificate.deal)
            self._certificates[key] = item
        return None

    def _is_signed_by(self, domain: Domain, holder: ValidatorIndex, envelope: Envelope) -> bool:
        context = self._context
        key = context.validators.keys[holder]
        return verify_envelope(context.verify, key, domain, context.chain_id, envelope)

    # Stored dealings.

    def _store_own_shares(self, now: Now) -> None:
        """Store and acknowledge this node's own shares of its current batch, if not yet done."""
        current = self._dealer.current
        if current is None or not self._dealer.needs_ack(self._me):
            return
        header, deal = current
        if self._find_shares((self._me, header.batch)) is None:
            shares = self._dealer.own_shares()
            self._store_shares(shares, deal)
        self._dealer.add_ack(self._me, parse_envelope(self._ack(header)).signature, now)

    def _store_shares(self, shares: HeldShares, deal: bytes) -> None:
        header = shares.header
        self._held[header.dealer, header.batch] = _Held(shares, deal)
        self._deals[header.dealer, header.batch] = deal
        self._records.append(
            SharesLogged(
                epoch=header.epoch,
                dealer=header.dealer,
                batch=header.batch,
                deal=deal,
                shares=shares.plaintext(),
            )
        )

    def _ack(self, header: DealHeader) -> bytes:
        # Ed25519 is deterministic, so signing again gives the same bytes.
        return sign_envelope(self._signer, Domain.ACK, self._context.chain_id, ack_payload(header))

    def _send_ack(self, header: DealHeader) -> None:
        to = ValidatorIndex(header.dealer)
        self._effects.append(Send(to, frame(FrameType.ACK, self._ack(header))))

    def _drop_dealings(self, dealer: int, oldest: int | None) -> None:
        """Forget a dealer's old batches of dice secrets, which no roll can use any more.

        `oldest` is the first batch still in use, or None if there is none. A batch's certificate is
        dropped once the chain has recorded that batch, or has marked the dealer as faulty.
        """
        state = self._state
        assert state is not None, "dealings are dropped only after a finalized state"
        next_batch = state.next_batch(dealer)
        first = next_batch if oldest is None else oldest
        for batches in (self._held, self._stored, self._deals):
            for key in [key for key in batches if key[0] == dealer and key[1] < first]:
                del batches[key]
        for key in [key for key in self._certificates if key[0] == dealer]:
            if key[1] < next_batch or state.is_faulty(dealer):
                del self._certificates[key]

    # Rolls.

    def _start_roll(self, state: BeaconState, pending: PendingRoll, now: Now) -> _RollInProgress:
        """Start reconstructing a roll: reveal this node's shares and process buffered reveals."""
        own = [(self._me, each.batch) for each in pending.positions if each.dealer == self._me]
        if not all(map(self._find_shares, own)):
            for dealing, deal in self._dealer.recreate(state):
                self._store_shares(dealing.shares_for(self._me), deal)
        held = [
            self._find_shares((position.dealer, position.batch)) for position in pending.positions
        ]
        dealings = [state.dealing_at(position) for position in pending.positions]
        # A Byzantine dealer may have sent this node shares of a dealing other than the certified
        # one.
        parts = [
            part.shares if part is not None and part.shares.header.root == dealing.root else None
            for part, dealing in zip(held, dealings, strict=True)
        ]
        roll = RollReconstruction(self._context, pending, dealings, parts)
        # Even a reveal without shares is sent, so that their dealers send them again.
        reveal = sign_envelope(self._signer, Domain.REVEAL, self._context.chain_id, roll.payload())
        self._effects.append(Send(None, frame(FrameType.REVEAL, reveal)))
        lost = (dealing for part, dealing in zip(parts, dealings, strict=True) if part is None)
        lacks_shares = any(self._me not in dealing.published.holders for dealing in lost)
        in_progress = _RollInProgress(roll, reveal, Backoff(now, self.delta_ms), lacks_shares)
        in_progress.request_timer.due_ms += REVEAL_REQUEST_DELTAS * self.delta_ms
        roll.start()
        for holder in self._context.validators.index_of_kid.values():
            early = self._early_reveals.pop((pending.roll, holder), None)
            if early is None:
                continue
            fault = self._add_reveal(in_progress, holder, *early, now)
            if fault is not None:
                self._effects.append(PeerFault(holder, fault))
        return in_progress

    def _request_reveals(self, in_progress: _RollInProgress, now: Now) -> None:
        """Request a roll's missing shares from the validators that have not sent them, if due.

        All of them are asked at once, because any t shares are enough to reconstruct a secret.
        """
        roll = in_progress.roll
        if roll.item is not None or now.mono_ms < in_progress.request_timer.due_ms:
            return
        in_progress.request_timer.postpone(now)
        paths = roll.needs_paths
        received = roll.revealed_with_paths if paths else roll.revealed
        request = frame(
            FrameType.GET_REVEAL, GetReveal(self._context.epoch, roll.roll.roll, int(paths))
        )
        for holder in self._context.validators.index_of_kid.values():
            if holder != self._me and holder not in received:
                self._resend_lost_shares(roll, holder)
                self._effects.append(Send(holder, request))

    def _resend_lost_shares(self, roll: RollReconstruction, holder: ValidatorIndex) -> None:
        """Send `holder` its shares of this node's secrets again, if it seems to have lost them.

        `holder` seems to have lost them if, for `roll`, it revealed an empty share of the secret
        that this node dealt.
        """
        if self._state is not None and roll.lacks_share(holder, self._me):
            self._dealer.resend(self._state, holder, self._effects)

    def _collect_evidence(self, in_progress: _RollInProgress, *, is_settled: bool = False) -> None:
        """Build evidence against each validator that signed a false secret share for this roll.

        This does nothing until the roll's secrets are known. `is_settled` is True if they are known
        from a block, even if this node has not reconstructed them.
        """
        for invalid in in_progress.roll.pop_invalid_reveals(is_settled=is_settled):
            holder, envelope = ValidatorIndex(invalid.holder), invalid.reveal
            key = (holder, OffenceKind.FALSE_SHARE)
            if key not in self._proofs and self._is_signed_by(Domain.REVEAL, holder, envelope):
                signed = build_envelope(envelope.kid, envelope.payload, envelope.signature)
                self._proofs[key] = build_false_share(
                    signed, in_progress.roll.secrets, invalid.position, invalid.leaf, invalid.path
                )


def _take_within(items: list[bytes], room: int) -> list[bytes]:
    """Return the longest prefix of `items` that fits `room` bytes, but at least one item."""
    size = 0
    for count, item in enumerate(items):
        size += len(item)
        if count and size > room:
            return items[:count]
    return items
