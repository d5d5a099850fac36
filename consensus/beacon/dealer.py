"""The dealer role: distribute shares, collect acks, build a certificate (PROTOCOL 11.2, 11.3).

A dealing, a batch of secrets split into shares, is derived from the dealer's key, so a restarted
dealer recreates the same bytes. The certificate publishes the shares of holders that did not
acknowledge in time. That set of holders depends on timing, so it is stored before it is sent.
Otherwise a restarted dealer could choose another set, and the two together could expose a secret.
Messages are retransmitted with exponential backoff until they are acknowledged.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from consensus.beacon.block_items import (
    CERTIFICATE_KIND,
    BeaconContext,
    DealCertificate,
    check_counts,
)
from consensus.beacon.state import BeaconState
from consensus.crypto.signing import Domain, Signer, sign_envelope
from consensus.encoding import encode
from consensus.protocol.effects import DealCertificateLogged, Effect, LogRecord, Now, Send
from consensus.protocol.messages import FrameType, SystemItems, frame
from consensus.protocol.timing import transfer_ms
from consensus.protocol.validators import ValidatorIndex, bitmap
from consensus.vss.dealing import BATCH, FIRST_BATCH, DealHeader, HeldShares
from consensus.vss.keys import DiceKey, OwnDealing

REFILL_SECRETS = BATCH // 2
"""A dealer starts a new batch of secrets when it has at most this many unused secrets left.

The remaining half of a batch is enough for the rolls that happen until the new batch is certified.
"""
QUIET_ROLLS = 2
"""Number of rolls at the start of an epoch during which a dealer postpones new batches of secrets.

Until this many rolls are settled, it starts a new batch only if it has no secret left, because
sending a full batch would delay the first roll. The second roll is included because other nodes may
settle the first one later than this node does.
"""
PUBLISH_SECRETS = FIRST_BATCH // 2
"""A dealer publishes unacknowledged shares only once it has at most this many unused secrets left.

Until then, a slow or absent holder can still acknowledge its shares. Publishing is delayed because
it makes the deal certificate many times larger, and lets a smaller coalition reconstruct the
secrets.
"""
ACK_TIMEOUT_DELTAS = 6
"""How long a dealer waits for all holders to acknowledge their shares, in one-way network delays.

After that, it may publish the shares of the holders that have not. The value allows for two round
trips and for syncing to disk.
"""
RETRY_DELTAS = 4
"""First retransmission interval, in one-way delays. It covers a round trip and a disk sync."""
RETRY_MS_MAX = 60_000
"""Maximum retransmission interval. A new link restarts the backoff."""


class Backoff:
    """Retransmission timer. The interval starts at 4 one-way delays and grows by a factor 1.6."""

    def __init__(self, now: Now, delta_ms: int) -> None:
        """Create a timer that is due immediately. `delta_ms` is the estimated one-way delay."""
        self.due_ms = now.mono_ms
        self._interval_ms = RETRY_DELTAS * delta_ms

    def postpone(self, now: Now, size: int = 0) -> None:
        """Schedule the next retransmission of a message of `size` bytes. Increase the interval."""
        self.due_ms = now.mono_ms + max(self._interval_ms, transfer_ms(size))
        self._interval_ms = min(self._interval_ms * 8 // 5 + 1, RETRY_MS_MAX)

    def restart(self, now: Now, delta_ms: int) -> None:
        """Reset the retransmission backoff, because a new link may have ended an outage.

        The next retransmission is due after the shortest interval, or at its old time if that is
        earlier. A peer that keeps reconnecting thus causes at most one retransmission per shortest
        interval.
        """
        self._interval_ms = RETRY_DELTAS * delta_ms
        self.due_ms = min(self.due_ms, now.mono_ms + self._interval_ms)


@dataclass(slots=True)
class _PendingDealing:
    """This node's dealing whose certificate is not yet in a finalized block."""

    dealing: OwnDealing
    envelope: bytes
    sent_ms: list[int]  # when each holder's current link was first sent its shares
    sent_bytes: dict[int, int]
    acks: dict[int, bytes]
    ack_deadline_ms: int | None
    share_timer: Backoff
    gossip_timer: Backoff
    item: bytes | None


class Dealer:
    """Creates this validator's dealings, one at a time, and gets them certified."""

    def __init__(  # noqa: PLR0917  # same parameter order as `Beacon`
        self,
        context: BeaconContext,
        me: ValidatorIndex,
        signer: Signer,
        dice_key: DiceKey,
        box_keys: Sequence[bytes],
        logged: Sequence[DealCertificateLogged],
    ) -> None:
        """Restore the dealer from the stored deal certificates in `logged`.

        `box_keys` are the holders' X25519 public keys for this epoch, by validator index.
        """
        assert len(box_keys) == context.validators.n, f"{len(box_keys)} box keys"
        self._context = context
        self._me = me
        self._signer = signer
        self._dice_key = dice_key
        self._box_keys = tuple(box_keys)
        self._pending: _PendingDealing | None = None
        self._items: dict[int, bytes] = {}
        self._secrets_left = 0
        self._dealt: dict[int, tuple[OwnDealing, bytes]] = {}  # the results of `recreate`
        for record in logged:
            if record.epoch == context.epoch:
                self._items[record.batch] = record.item

    def on_finalized(self, state: BeaconState, now: Now, delta_ms: int, *, needed: bool) -> None:
        """Handle a finalized state, and deal this validator's next batch of dice secrets if due.

        A batch that the chain has recorded is no longer sent to peers.

        Nothing is dealt unless `needed` is True, which means that future rolls need secrets. A new
        batch is then due if few of this dealer's secrets remain unused, or if some of their shares
        have been made public. During the first `QUIET_ROLLS` rolls of an epoch, it is due only if
        no secret remains.
        """
        batch = state.next_batch(self._me)
        if self._pending is not None and self._pending.dealing.header.batch < batch:
            self._pending = None
        for old in [b for b in self._items if b < batch]:
            del self._items[old]
        inventory = state.inventory(self._me)
        self._secrets_left = inventory.secrets
        if not needed or self._pending is not None:
            return
        is_due = inventory.secrets <= REFILL_SECRETS or inventory.published
        if state.next_roll - len(state.pending) < QUIET_ROLLS:
            is_due = inventory.secrets == 0
        if is_due and state.check_batch(self._me, batch) is None:
            self._start_dealing(batch, now, delta_ms)

    def abandon(self) -> None:
        """Abandon the batch of secrets being dealt. `on_finalized` may start it again."""
        self._pending = None

    def own_shares(self) -> HeldShares:
        """Return this node's own shares of the batch of secrets that it is dealing."""
        assert self._pending is not None, "no dealing is in progress"
        return self._pending.dealing.shares_for(self._me)

    @property
    def current(self) -> tuple[DealHeader, bytes] | None:
        """The header of the batch of secrets being dealt and its signed envelope, or None."""
        return (
            None
            if self._pending is None
            else (self._pending.dealing.header, self._pending.envelope)
        )

    @property
    def item(self) -> tuple[int, bytes] | None:
        """The batch number and encoded certificate of this node's newly dealt secrets, or None.

        It is None unless the certificate has been built and is waiting for a block.
        """
        if self._pending is None or self._pending.item is None:
            return None
        return self._pending.dealing.header.batch, self._pending.item

    @property
    def due_ms(self) -> int | None:
        """The monotonic time at which `advance` must run next, or None."""
        pending = self._pending
        if pending is None:
            return None
        if pending.item is not None:
            return pending.gossip_timer.due_ms
        due_ms = pending.share_timer.due_ms
        return due_ms if pending.ack_deadline_ms is None else min(due_ms, pending.ack_deadline_ms)

    def needs_ack(self, holder: ValidatorIndex) -> bool:
        """Return True if `holder` has yet to acknowledge its shares of the batch being dealt."""
        pending = self._pending
        return pending is not None and pending.item is None and holder not in pending.acks

    def add_ack(self, holder: ValidatorIndex, signature: bytes, now: Now) -> None:
        """Record a holder's verified acknowledgement of its shares of the batch being dealt."""
        pending = self._pending
        assert pending is not None, "no dealing is in progress"
        pending.acks[holder] = signature
        if len(pending.acks) == self._context.validators.q:
            # Give the remaining holders twice the time that the quorum needed, because published
            # shares enlarge later messages. Each node also receives as many bytes as it deals.
            quorum_ms = now.mono_ms - pending.sent_ms[holder]
            grace_ms = min(2 * quorum_ms, transfer_ms(2 * sum(pending.sent_bytes.values())))
            pending.ack_deadline_ms = max(pending.ack_deadline_ms or 0, now.mono_ms + grace_ms)

    def on_peer_up(
        self, peer: ValidatorIndex, now: Now, delta_ms: int, sends: list[Effect]
    ) -> None:
        """Resend to a reconnected peer what it needs of the batch of secrets that is being dealt.

        That is its shares, or the batch's certificate. The retransmission backoff restarts too,
        because a peer that has yet to catch up ignores the message and needs it again soon.
        """
        if self._pending is not None:
            self._pending.sent_ms[peer] = now.mono_ms
            self._pending.share_timer.restart(now, delta_ms)
            self._pending.gossip_timer.restart(now, delta_ms)
            self._send_to(self._pending, peer, sends)

    def advance(self, now: Now, records: list[LogRecord], sends: list[Effect]) -> None:
        """Send shares, build the certificate or gossip it, whichever is due.

        Journal records are appended to `records`, and messages to `sends`.
        """
        pending = self._pending
        if pending is None:
            return
        if pending.item is None:
            self._certify(pending, now, records)
        if pending.item is not None:
            if now.mono_ms >= pending.gossip_timer.due_ms:
                items = frame(FrameType.SYSTEM_ITEMS, SystemItems((pending.item,)))
                sends.append(Send(None, items))
                pending.gossip_timer.postpone(now, len(items))
        elif now.mono_ms >= pending.share_timer.due_ms:
            pending.share_timer.postpone(now)
            for holder in self._context.validators.index_of_kid.values():
                if holder != self._me:
                    self._send_to(pending, holder, sends)

    def _send_to(
        self, pending: _PendingDealing, holder: ValidatorIndex, sends: list[Effect]
    ) -> None:
        if pending.item is not None:
            sends.append(Send(holder, frame(FrameType.SYSTEM_ITEMS, SystemItems((pending.item,)))))
        elif holder not in pending.acks:
            message = pending.dealing.encrypt_for(holder, self._box_keys[holder], pending.envelope)
            if message is not None:
                pending.sent_bytes[holder] = len(message.box) + len(message.deal)
                sends.append(Send(holder, frame(FrameType.DEAL, message)))

    def recreate(self, state: BeaconState) -> list[tuple[OwnDealing, bytes]]:
        """Recompute from this node's key the batches of its secrets that `state` has certified.

        Return each batch with its signed header. The results are cached.

        This is safe even for a node that must not deal new secrets after losing data, because it
        makes no shares public (PROTOCOL 11.2).
        """
        batches = [dealing.batch for dealing in state.dealings(self._me)]
        self._dealt = {batch: self._dealt.get(batch) or self._deal(batch) for batch in batches}
        return list(self._dealt.values())

    def resend(self, state: BeaconState, holder: ValidatorIndex, sends: list[Effect]) -> None:
        """Send `holder` its shares of all this node's dealings in `state` again."""
        for dealing, envelope in self.recreate(state):
            if message := dealing.encrypt_for(holder, self._box_keys[holder], envelope):
                sends.append(Send(holder, frame(FrameType.DEAL, message)))

    def _deal(self, batch: int) -> tuple[OwnDealing, bytes]:
        context = self._context
        dealing = self._dice_key.deal(
            context.chain_id, context.epoch, self._me, batch, context.t, self._box_keys
        )
        header = encode(dealing.header)
        return dealing, sign_envelope(self._signer, Domain.DEAL, context.chain_id, header)

    def _start_dealing(self, batch: int, now: Now, delta_ms: int) -> None:
        self._pending = _PendingDealing(
            *self._deal(batch),
            [now.mono_ms] * self._context.validators.n,
            {},
            {},
            now.mono_ms + ACK_TIMEOUT_DELTAS * delta_ms,
            Backoff(now, delta_ms),
            Backoff(now, delta_ms),
            self._items.get(batch),
        )

    def _certify(self, pending: _PendingDealing, now: Now, records: list[LogRecord]) -> None:
        """Build the deal certificate once all share holders have acknowledged their shares.

        After the ack timeout, a quorum of acks is enough, provided that the shares of the other
        holders are few enough to be published in the certificate.
        """
        n = self._context.validators.n
        ackers = sorted(pending.acks)
        missing = [j for j in range(n) if j not in pending.acks]
        if pending.ack_deadline_ms is not None and now.mono_ms >= pending.ack_deadline_ms:
            pending.ack_deadline_ms = None
        is_urgent = pending.ack_deadline_ms is None and self._secrets_left <= PUBLISH_SECRETS
        if missing and not is_urgent:
            return
        if check_counts(self._context, ackers, missing) is not None:
            return
        pending.item = encode(
            DealCertificate(
                CERTIFICATE_KIND,
                pending.envelope,
                bitmap(ackers, n),
                tuple(pending.acks[j] for j in ackers),
                bitmap(missing, n),
                pending.dealing.grid(missing) if missing else b"",
            )
        )
        pending.gossip_timer.due_ms = now.mono_ms
        if missing:
            batch = pending.dealing.header.batch
            record = DealCertificateLogged(
                epoch=self._context.epoch, batch=batch, item=pending.item
            )
            records.append(record)
