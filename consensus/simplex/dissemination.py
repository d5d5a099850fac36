"""Retransmission, certificate forwarding and catch-up requests (PROTOCOL 8).

This module never signs anything. It sends stored votes, certificates and blocks unchanged, and it
exchanges `Status` messages so that peers can detect that a node is behind.
"""

from collections.abc import Sequence
from itertools import filterfalse

from consensus.encoding import Record
from consensus.protocol.effects import Now, Send
from consensus.protocol.messages import (
    ASK_WITH_VOTES,
    BlockHash,
    Blocks,
    FrameType,
    GetBlocks,
    GetCert,
    Status,
    frame,
)
from consensus.protocol.timing import Timing, earliest
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.block_sync import Fetcher, serve_blocks
from consensus.simplex.chain import Chain
from consensus.simplex.double_sign_guard import DoubleSignGuard
from consensus.simplex.peers import Peer, Peers, VoteReport
from consensus.simplex.views import Views
from consensus.simplex.votes import VoteVerifier

RETRY_DELTAS = 4
"""First retransmission interval, and timeout of a certificate request, in one-way delays."""
RETRY_STEPS_MAX = 5
"""Maximum number of times that the retransmission interval is multiplied by 8/5.

The longest interval is thus about 10 times the first.
"""
IDLE_RETRIES_MAX = 8
"""Number of retransmissions after which a node with nothing to agree on stops retransmitting.

Without a limit it might never stop: if a Byzantine leader sent its proposal to this node only, the
view may never get a certificate.
"""
FINALIZE_VOTES_RETRANSMITTED = 16
"""Number of this node's most recent finalize votes that a retransmission includes."""
ECHOED_VOTES_MAX = 16
"""Maximum number of a peer's own votes that this node sends back to it, newest first.

A starting peer requests them to find out whether it has lost the record of any of its votes.
"""
FORWARDERS_FIRST = 2
"""Number of validators that are the first to forward certificates to a lagging peer.

They wait for half a one-way network delay before they forward. They may be faulty, so all other
nodes forward to a lagging validator too, after two one-way delays. A follower casts no votes, so
the others cannot see whether it lags. It asks instead (see `FOLLOWER_REQUEST_MS`).
"""
FOLLOWER_REQUEST_MS = 1_000
"""Interval at which a follower that may be behind requests a `Status`, from one peer at a time.

It is `RETRY_DELTAS` one-way delays if that is longer.
"""
CERTIFICATE_REQUESTS_MAX = 32
"""Maximum number of views whose missing certificates a node requests at once.

It first asks for one view only, and for many if an older certificate then turns out to be missing.
"""
STATUS_IDLE_MS = 60_000
"""Interval at which every node requests a `Status` from all peers, whatever else it sends.

The responses show that a quiet peer is still present, and replace any that were lost.
"""


class Dissemination:
    """Sends a consensus coordinator's messages, such as certificates, requests and retransmissions.

    The only exception is the first transmission of a vote, which the coordinator sends itself.
    """

    def __init__(
        self,
        verifier: VoteVerifier,
        me: ValidatorIndex,
        chain: Chain,
        views: Views,
        peer_count: int,
        *,
        sign_guard: DoubleSignGuard,
    ) -> None:
        """Start with nothing to send.

        Peers are numbered from 0 to `peer_count` - 1, with the validators first.
        """
        self._verifier = verifier
        self._validators = verifier.validators
        self._me = me
        self._is_follower = me >= self._validators.n
        self._chain = chain
        self._views = views
        self._sign_guard = sign_guard
        self.peers = Peers(peer_count, self._validators.n, me)
        self.timing = Timing(self._validators, me)
        self.fetcher = Fetcher(chain, self.peers)
        self.sends: list[Send[ValidatorIndex]] = []
        self._retries = 0
        self._retry_ms = 0
        self._forward_ms: int | None = None
        self._forward_all_ms: int | None = None
        self._forward_progress = self._forward_all_progress = (0, 0)
        self._expected_progress = (0, 0)  # the progress that every peer has had time to reach
        self._round_ms = 0
        # The pending certificate requests: their timeout, peer and lowest view.
        self._request_ms, self._request_peer, self._request_view = 0, me, 0
        # When a follower sends its next status request, and the peer that it asked last.
        self._ask_ms: int | None = None
        self._asked_peer = me
        self.has_chain_ended = False
        """True if no block can follow the final block, so that a follower cannot be behind."""

    @property
    def retries_exhausted(self) -> bool:
        """True after `IDLE_RETRIES_MAX` retransmissions in a row.

        A node with nothing left to agree on then stops retransmitting.
        """
        return self._retries >= IDLE_RETRIES_MAX

    # Coordinator events.

    def start(self, now: Now) -> None:
        """Send a `Status` to all peers, and retransmit any votes restored from the journal."""
        self._round_ms = now.mono_ms + STATUS_IDLE_MS
        self._expected_progress = self._progress()
        if len(self.peers) == 1:
            return
        if self._views.has_own_votes():
            self._retransmit(now)
        else:
            self._request_status(None, now)

    def peer_up(self, peer: ValidatorIndex, now: Now) -> None:
        """Handle a new link: forget which views `peer` had reached, and ask for its `Status`."""
        peer_state = self.peers[peer]
        peer_state.view = peer_state.final_view = 0
        self.peers.mark_present(peer_state)
        peer_state.is_linked, peer_state.linked_in_view = True, self._views.view
        peer_state.next_catch_up_ms = 0
        if peer < self._validators.n:
            self.timing.on_new_link(peer)
        self.fetcher.on_link_changed(peer)
        self._request_status(peer, now)
        if self.timing.is_slow(peer):  # The next retransmission would be seconds away.
            self._retransmit_votes(peer)

    def peer_down(self, peer: ValidatorIndex) -> None:
        """Handle a lost link: stop waiting for blocks or votes from that peer."""
        self.peers[peer].is_linked = False
        if peer < self._validators.n:
            self.timing.on_link_lost(peer)
        self.fetcher.on_link_changed(peer)

    def restart_retransmission(self, now: Now) -> None:
        """Return to the shortest retransmission interval, because a network outage has ended."""
        self._retries = self._request_ms = 0
        self._retry_ms = min(self._retry_ms, now.mono_ms + self.timing.delta_ms)

    def status_frame(self, now: Now) -> bytes:
        """Return a `Status` frame that neither requests a response nor is one."""
        return frame(FrameType.STATUS, self._status(now, ask=0, echo_ms=0))

    def check_clock(self, now: Now) -> None:
        """Measure the peers' clocks again if the local wall clock has stepped."""
        if self.timing.detect_step(now) and len(self.peers) > 1:
            self._request_status(None, now)

    def _echo_votes(self, peer: ValidatorIndex) -> None:
        """Send a peer its own recent votes, so it can detect lost votes or a duplicated key.

        The votes must be sent before the `Status` response, because the peer may start voting once
        it has that response.
        """
        for vote in self._views.votes_of(peer, ECHOED_VOTES_MAX):
            self.sends.append(Send(peer, frame(FrameType.VOTE, vote)))

    def on_view_entered(self, now: Now) -> None:
        """Reset the retransmission backoff for a new view, and schedule certificate forwarding."""
        self._retries = self._request_ms = 0
        self.schedule_forwarding(now)

    def schedule_forwarding(self, now: Now) -> None:
        """Start the timers after which certificates are forwarded to peers that still lack them.

        To avoid duplicates, only two validators forward to a given peer at first. The other nodes
        do so later, at staggered times, and only if that peer is a validator and still behind.
        """
        n, timing = self._validators.n, self.timing
        if self._forward_ms is None and not self._is_follower:
            self._forward_ms = now.mono_ms + timing.delta_ms // 2 + 1
            self._forward_progress = self._progress()
        if self._forward_all_ms is None:
            turn = (self._me + self._views.view) % n
            self._forward_all_ms = now.mono_ms + timing.delta_ms * (2 * n + turn) // n
            self._forward_all_progress = self._progress()

    def _progress(self) -> tuple[int, int]:
        """Return the current view and the highest finalized view known from certificates."""
        final = self._views.pending_finalization or self._views.finalization
        return self._views.view, final.view if final is not None else 0

    def on_timers_started(self, now: Now, deltas: int) -> None:
        """Schedule the first retransmission, because the view timers have just started.

        It is due in `deltas` times the estimated message delay. Retransmissions that are already
        under way keep their schedule.
        """
        if self._retries == 0 or self.retries_exhausted:
            self._retries = 0
            self._retry_ms = now.mono_ms + deltas * self.timing.delta_ms

    # Incoming messages.

    def on_status(self, sender: ValidatorIndex, status: Status, now: Now, *, active: bool) -> None:
        """Handle a peer's `Status` message, which reports its view and its clock.

        This updates the round-trip and clock estimates, replies if the peer asks for that, and
        sends a lagging peer the certificates that it needs.

        `active` is True if this node has pending work. An idle node also retransmits its votes to a
        peer in the same view that asks for a reply.
        """
        if status.epoch != self._verifier.epoch:
            return
        peer = self.peers[sender]
        is_response = (
            status.echo_ms > 0
            and sender < self._validators.n
            and self.timing.on_response(sender, status.echo_ms, status.wall_ms, now)
        )
        if is_response:
            report = VoteReport(status.notarize_view, status.view)
            peer.report = min(report, peer.report or report, key=VoteReport.bounds)
        if status.ask == ASK_WITH_VOTES:
            self._echo_votes(sender)
        if status.ask:
            response = self._status(now, ask=0, echo_ms=status.wall_ms)
            self._send(sender, FrameType.STATUS, response)
            if self._sign_guard.may_have_signed and sender < self._validators.n and not peer.report:
                # The peer may have been in another epoch when this node's request arrived.
                self._request_status(sender, now)
        peer.claims_lost_votes = status.notarize_view > status.view
        has_regressed = status.final_view < peer.final_view  # the peer restarted and lost data
        peer.view, peer.final_view, peer.sent_status = status.view, status.final_view, True
        if now.mono_ms < peer.next_catch_up_ms and not has_regressed:
            return
        view, final_view = self._expected_progress
        is_behind = peer.view < view or peer.final_view < final_view
        helped = is_behind and self._send_catch_up(sender)
        if status.ask and not active and status.view == self._views.view:
            helped |= self._retransmit_votes(sender)
        if helped:
            peer.next_catch_up_ms = now.mono_ms + self.timing.delta_ms

    def is_news_of_lag(self, peer: Peer) -> bool:
        """Return True if this follower has just learned from `peer` that it is behind.

        `send_due` must then be called, to start the timer of the next status request.
        """
        return self._is_follower and self._ask_ms is None and self._is_ahead(peer)

    def _is_ahead(self, peer: Peer) -> bool:
        view, final_view = self._progress()
        return peer.view > view or peer.final_view > final_view

    def on_get_cert(self, sender: ValidatorIndex, request: GetCert) -> None:
        """Respond to a peer's request for the certificates of a view.

        If this node has a finalization of that view or a later one, it sends only that. Otherwise
        it sends the certificates that it has for the view.
        """
        if request.epoch != self._verifier.epoch:
            return
        final = self._views.pending_finalization or self._views.finalization
        certificates = [final] if final is not None and final.view >= request.view else []
        if not certificates and (view_state := self._views.get(request.view)) is not None:
            certificates = view_state.certificates()
        for certificate in certificates:
            self._send(sender, FrameType.CERTIFICATE, certificate.data)

    def on_get_blocks(self, sender: ValidatorIndex, request: GetBlocks) -> None:
        """Respond to a block request, if this node has the first requested block."""
        if (response := serve_blocks(self._chain, request)) is not None:
            self._send(sender, FrameType.BLOCKS, response)

    def on_blocks(self, sender: ValidatorIndex, response: Blocks) -> str:
        """Process a block response and return an error message or "".

        If any certificate in the response is invalid, no block is accepted.
        """
        add_certificate = self._views.add_certificate
        is_valid = all(
            add_certificate(certificate, is_past=True) for certificate in response.certificates
        )
        fault = "" if is_valid else "block response contains an invalid certificate"
        return self.fetcher.on_response(sender, response, fault)

    # Timer-driven messages.

    def send_due(
        self,
        now: Now,
        *,
        active: bool,
        missing: tuple[BlockHash, bool] | None,
        unsettled: int | None,
    ) -> None:
        """Queue all forwarding, retransmissions and requests that are due.

        Args:
            now: The current time.
            active: True if the coordinator's view timers are running.
            missing: The hash of a block to fetch and whether it is final, or None.
            unsettled: A view whose certificate must be requested, or None.
        """
        now_ms, view = now.mono_ms, self._views.view
        if len(self.peers) == 1:
            return
        if self._forward_ms is not None or self._forward_all_ms is not None:
            self._cancel_forwarding_if_caught_up()
        if self._forward_ms is not None and now_ms >= self._forward_ms:
            self._forward_ms = None
            turn, n = self._me - view, self._validators.n
            first = [
                entry for entry in self.peers.others if (turn - entry[0]) % n < FORWARDERS_FIRST
            ]
            self._forward(first, self._forward_progress, now)
        if self._forward_all_ms is not None and now_ms >= self._forward_all_ms:
            self._forward_all_ms = None
            self._expected_progress = self._forward_all_progress
            self._forward(self.peers.other_validators, self._expected_progress, now)
        if active and now_ms >= self._retry_ms:
            self._retransmit(now)
        if self._is_follower:
            self._ask_if_behind(now, active=active)
        if missing is not None or self.fetcher.deadline_ms is not None:
            target, final = missing or (None, False)
            leader = self._validators.leader(view - 1)
            # On a slow link, the missing block is probably on its way from the leader, unless the
            # link has opened only since the block's view began.
            is_coming = self.timing.is_slow(leader) and self.peers[leader].linked_in_view < view - 1
            start_ms = now_ms + self.timing.delta_ms if is_coming else 0
            self.fetcher.set_target(target, final=final, leader=leader, start_ms=start_ms)
            request = self.fetcher.next_request(now_ms, self.timing.delta_ms)
            if request is not None:
                self._send(request[0], FrameType.GET_BLOCKS, request[1])
        if unsettled is not None:
            self._request_certificates(unsettled, now)
        if now_ms >= self._round_ms:
            self._round_ms = now_ms + STATUS_IDLE_MS
            self.peers.expire()
            self._request_status(None, now)

    def timers(self, *, active: bool, needs_certificate: bool) -> dict[str, int | None]:
        """Return the monotonic time at which each timer expires, by name; None if it is off.

        Call `send_due` at the earliest of these times.

        Args:
            active: True if the coordinator's view timers are running.
            needs_certificate: True if the coordinator must request the certificate of a view.
        """
        if len(self.peers) == 1:
            return {}
        return {
            "status request": self._round_ms,
            "catch-up request": self._ask_ms,
            "vote retransmission": self._retry_ms if active else None,
            "certificate request": self._request_ms if needs_certificate else None,
            "certificate forwarding": earliest(self._forward_ms, self._forward_all_ms),
            "block request": self.fetcher.deadline_ms,
        }

    def _forward(
        self, peers: Sequence[tuple[ValidatorIndex, Peer]], progress: tuple[int, int], now: Now
    ) -> None:
        """Send certificates to the peers that are behind `progress`, a (view, final view) pair.

        `progress` is where this node was when it scheduled this forwarding. If the node has
        advanced since then, schedule forwarding again.
        """
        view, final_view = progress
        for peer, peer_state in peers:
            if peer_state.view < view or peer_state.final_view < final_view:
                self._send_catch_up(peer)
        if progress != self._progress():
            self.schedule_forwarding(now)

    def _cancel_forwarding_if_caught_up(self) -> None:
        """Cancel the planned forwarding of certificates if no peer is behind this node any more."""
        newest = view, final_view = self._progress()
        for _, peer in self.peers.others:
            if peer.view < view or peer.final_view < final_view:
                return
        self._forward_ms = self._forward_all_ms = None
        self._expected_progress = newest

    def _send_catch_up(self, to: ValidatorIndex) -> bool:
        """Send a lagging peer the certificates that it needs. Return True if any were sent."""
        peer, final = self.peers[to], self._views.pending_finalization or self._views.finalization
        helped = False
        if final is not None and peer.final_view < final.view:
            self._send(to, FrameType.CERTIFICATE, final.data)
            helped = True
        entry = self._views.entry_certificate()
        if entry is not None and entry is not final and peer.view < self._views.view:
            self._send(to, FrameType.CERTIFICATE, entry.data)
            # The peer's finalize vote may be all that the newest notarized block lacks.
            tip = self._views.open[-1].notarization if self._views.open else None
            if tip is not None and tip is not entry:
                self._send(to, FrameType.CERTIFICATE, tip.data)
            helped = True
        return helped

    def _ask_if_behind(self, now: Now, *, active: bool) -> None:
        """Send a status request to one peer after another, while this follower may be behind."""
        interval_ms = max(FOLLOWER_REQUEST_MS, RETRY_DELTAS * self.timing.delta_ms)
        if not self._may_be_behind(active=active):
            self._ask_ms = None
        elif self._ask_ms is None:
            self._ask_ms = now.mono_ms + interval_ms
        elif now.mono_ms >= self._ask_ms:
            self._ask_ms = now.mono_ms + interval_ms
            self._asked_peer = self.peers.after(self._asked_peer)
            self._request_status(self._asked_peer, now)

    def _may_be_behind(self, *, active: bool) -> bool:
        """Return True if a linked peer may have a certificate that this follower lacks.

        Any quorum has an honest validator that voted to finalize the newest block. Only a follower
        with links to a quorum can therefore conclude from silence that it has missed nothing.
        """
        linked = [peer for _, peer in self.peers.others if peer.is_linked]
        if self.has_chain_ended or not linked:
            return False
        return active or not self.is_linked_to_quorum() or any(map(self._is_ahead, linked))

    def is_linked_to_quorum(self) -> bool:
        """Return True if this node has links to a quorum of validators. It counts if it is one."""
        validators = self.peers[: self._validators.n]
        return sum(peer.is_linked for peer in validators) >= self._validators.q

    def _request_certificates(self, view: int, now: Now) -> None:
        """Request the certificate of `view`, unless an earlier request may still be answered.

        The first request goes to a leader of a later view, which must have had the certificate in
        order to propose. If that peer answers and an older certificate turns out to be missing too,
        the peer is asked for those of many views at once. After a timeout, the next peer is asked.
        """
        views = [view]
        if self._request_ms == 0:
            leader = self._validators.leader(self._views.view)
            holder = leader if leader != self._me else self._validators.leader(view + 1)
            is_usable = holder != self._me and self.peers[holder].is_linked
            self._request_peer = holder if is_usable else self.peers.next_round_robin()
        elif view < self._request_view:
            lowest = max(view - CERTIFICATE_REQUESTS_MAX, self._views.final.view)
            views += filterfalse(self._views.is_nullified, range(view - 1, lowest, -1))
        elif now.mono_ms >= self._request_ms:
            self._request_peer = self.peers.after(self._request_peer)
        else:
            return
        self._request_ms = now.mono_ms + RETRY_DELTAS * self.timing.delta_ms
        self._request_view = views[-1]
        for missing in views:
            request = GetCert(self._verifier.epoch, missing)
            self._send(self._request_peer, FrameType.GET_CERT, request)

    def _retransmit(self, now: Now) -> None:
        """Retransmit certificates and votes, and schedule the next retransmission with backoff.

        A `Status` message with this node's progress goes first, so that peers can send what it
        lacks. A follower sends nothing here, and only counts the retransmission.
        """
        if not self._is_follower:
            self._request_status(None, now)
            for peer, _ in self.peers.other_validators:
                self._send_catch_up(peer)
            self._retransmit_votes(None)
        steps = min(self._retries, RETRY_STEPS_MAX)
        self._retries += 1
        self._retry_ms = now.mono_ms + RETRY_DELTAS * self.timing.delta_ms * 8**steps // 5**steps

    def _retransmit_votes(self, to: ValidatorIndex | None) -> bool:
        """Retransmit this node's votes that may still be needed, to peer `to` or to all peers.

        If this node has proposed in the current view, the proposal goes to `to` or to all
        validators too, unless they have voted for it. Return True if any vote was sent.
        """
        votes = [view_state.finalize for view_state in self._views.open][
            -FINALIZE_VOTES_RETRANSMITTED:
        ]
        view_state = self._views.get(self._views.view)
        if view_state is not None:
            votes += [view_state.notarize, view_state.nullify]
            if view_state.proposal_frame:
                voted = view_state.proposal_signers()
                peers = [peer for peer, _ in self.peers.other_validators] if to is None else [to]
                self.sends += [
                    Send(peer, view_state.proposal_frame) for peer in peers if not voted >> peer & 1
                ]
        frames = [vote.frame for vote in votes if vote is not None]
        self.sends += [Send(to, data) for data in frames]
        return bool(frames)

    def _request_status(self, peer: ValidatorIndex | None, now: Now) -> None:
        self.timing.on_request_sent(peer, now)
        ask = ASK_WITH_VOTES if self._sign_guard.may_have_signed else 1
        self._send(peer, FrameType.STATUS, self._status(now, ask=ask, echo_ms=0))

    def _status(self, now: Now, *, ask: int, echo_ms: int) -> Status:
        final, view = self._chain.final, self._views.view
        view_state = self._views.get(view)
        notarize_view = view if view_state is not None and view_state.notarize else view - 1
        return Status(
            ask,
            self._verifier.epoch,
            view,
            final.height,
            final.view,
            final.hash,
            now.wall_ms,
            echo_ms,
            max(notarize_view, self._sign_guard.last_unrecorded_view),
        )

    def _send(self, to: ValidatorIndex | None, frame_type: FrameType, body: Record | bytes) -> None:
        self.sends.append(Send(to, frame(frame_type, body)))
