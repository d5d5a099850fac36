"""Estimates of the one-way network delay Δ̂ and of the table clock (PROTOCOL 8).

Every sample comes from a peer's response to one of this node's requests, so a peer can distort only
its own entry. The estimates are quantiles and medians over all validators, so up to f Byzantine
validators cannot control them.
"""

from consensus.protocol.effects import Now
from consensus.protocol.validators import VALIDATORS_MAX, ValidatorIndex, Validators

DELTA_MS_MIN, DELTA_MS_MAX = 20, 10_000
"""Bounds of the one-way delay estimate. Bluetooth links can reach the upper bound."""
DELTA_MS_DEFAULT = 50
"""Assumed one-way delay to a peer until it has been measured."""
TIMER_MS_MAX = 60_000
"""Upper bound of every backoff: three round trips at the largest one-way delay, `DELTA_MS_MAX`."""
BYTES_PER_SECOND_MIN = 2_000
"""The lowest supported rate of a node, sent plus received over all of its links (PROTOCOL 8)."""
ROUND_TRIP_BYTES = 1_000
"""Typical number of bytes exchanged with each validator during one round trip.

It sets a lower bound for the round-trip time of a slow link: the time to transfer this many bytes
for every validator.

The bound is needed because a round trip that is measured on an idle slow link is far shorter than
one during play. Timers based on the measurement would expire as soon as play begins, and their
retransmissions would keep the link full.
"""
BACKOFF_STEPS_MAX = 30
"""After this many steps (a factor of 1.5**30), even the shortest timer exceeds `TIMER_MS_MAX`."""
STATUS_REQUESTS_MAX = 2 * VALIDATORS_MAX
"""Number of Status requests tracked, two per peer. Responses to older requests are ignored."""
CLOCK_STEP_MS_MAX = 1_000
"""How far the wall clock may shift against the monotonic clock before that counts as a jump.

A jump means that the clock was set or the node was suspended. The node then measures the offsets of
its peers' clocks again.
"""
STALE_ESTIMATE_MS = 1_000
"""A measured round trip replaces the smoothed estimate outright if it is this much shorter than the
estimate and less than half of it. The earlier samples then measured an outage that has ended.
"""

_SMOOTHING = 4
"""A new round-trip sample has weight 1/4, so the estimate adapts within a few views."""


def earliest(first: int | None, *others: int | None) -> int | None:
    """Return the smallest argument that is not None, or None if there is none."""
    for time_ms in others:
        if time_ms is not None and (first is None or time_ms < first):
            first = time_ms
    return first


def transfer_ms(size: int) -> int:
    """Return how long a node takes to send or receive `size` bytes at the lowest supported rate."""
    return 1_000 * size // BYTES_PER_SECOND_MIN


def backed_off(base_ms: int, steps: int) -> int:
    """Return `base_ms` multiplied by 1.5 for each step, capped at `TIMER_MS_MAX`."""
    steps = min(steps, BACKOFF_STEPS_MAX)
    delay_ms: int = base_ms * 3**steps // 2**steps
    return min(delay_ms, TIMER_MS_MAX)


class Timing:
    """Tracks the round-trip time and clock offset of each validator."""

    def __init__(self, validators: Validators, me: ValidatorIndex) -> None:
        self._q, self._f = validators.q, validators.f
        self._me = me
        # smoothed round-trip times, multiplied by _SMOOTHING
        self._round_trips: list[int | None] = [None] * validators.n
        self._unlinked_mask = 0
        self.slow_mask = 0
        """The validators to which this node's link is known to be slow, one bit for each."""
        self.expected_bytes = 0
        """Expected size of the next block's system items (those that are not players' actions).

        It is used to lengthen the view timeouts on slow links.
        """
        # the time of this node's proposal in the current view, and the validators yet to vote on it
        self._proposed_ms = self._awaited_mask = 0
        # who completed the quorum for this node's last proposal, and after how many ms
        self._last_voter = ValidatorIndex(0), 0
        self._offsets = [0] * validators.n
        self._newest_answered = [-1] * validators.n
        # Send times of requests: wall-clock ms -> monotonic ms. A peer can cause requests to itself
        # by reconnecting, so each validator has its own entry. None stands for all peers.
        self._requests: dict[int | None, dict[int, int]] = {
            peer: {} for peer in (None, *range(validators.n))
        }
        self._offset_ms = 0
        self._spread_ms = 0  # how far `latest_clock` can be ahead of `table_clock`
        self._base_ms: int | None = None  # wall clock minus monotonic clock, since the last step
        self._floor_ms: int | None = None  # lower bound of the table clock minus monotonic clock
        self.longest_round_trip_ms = 0
        """Upper bound of the smoothed round-trip times to all linked validators."""
        self.near_round_trip_ms = 0
        """The round-trip time to the slowest of the f fastest validators; 0 if f is 0.

        Cheaters that are not a quorum leave f honest peers, and so cannot raise it above theirs.
        For that reason, a peer that has not been measured counts as fast.
        """
        self.clock_lead_ms: int | None = None
        """How far the local clock is ahead of the peers' median, for display. None until a quorum
        has responded.
        """
        self.clocks_compared = 0
        """The number of peers whose clocks `clock_lead_ms` is based on."""
        self.delta_ms = self._estimate()
        """The estimated one-way network delay Δ̂, in ms.

        It is half the round-trip time to the slowest of the q - 1 fastest connected peers, which
        form a quorum with this node, unless this node's last proposal needed a slower peer.
        """

    def inherit(self, previous: Timing) -> None:
        """Carry over the previous epoch's estimate of the validators' common wall-clock time.

        The estimate is used until this epoch's validators have reported their own clocks.
        """
        self._base_ms, self._floor_ms = previous._base_ms, previous._floor_ms
        self._offset_ms = previous._offset_ms
        self._discard_offsets()

    def detect_step(self, now: Now) -> bool:
        """Return True if the wall clock has jumped, for example because it was set.

        Each jump is reported once. The measured offsets of the peers' clocks are then discarded,
        and the caller must send a Status request to all peers to measure them again.
        """
        base_ms = now.wall_ms - now.mono_ms
        if self._base_ms is None:
            self._base_ms = base_ms
        if abs(base_ms - self._base_ms) <= CLOCK_STEP_MS_MAX:
            return False
        self._base_ms = base_ms
        self._discard_offsets()
        return True

    def _discard_offsets(self) -> None:
        """Discard the measured offsets between the peers' wall clocks and this computer's.

        Until they are measured again, each peer's clock is assumed to equal the table clock, which
        is the time estimated from all validators' clocks. That estimate is kept, because it is
        still right if this computer was only suspended and its clock was not changed.
        """
        self._offsets = [
            0 if peer == self._me else self._offset_ms for peer in range(len(self._offsets))
        ]
        self._newest_answered = [-1] * len(self._offsets)
        self._spread_ms = 0

    def raise_floor(self, time_ms: int, now: Now) -> None:
        """Set a lower bound for this node's estimate of the time that the validators agree on.

        The bound is `time_ms` at `now`, and advances with the monotonic clock. It is ignored if an
        earlier call has set a higher one.
        """
        floor_ms = time_ms - now.mono_ms
        if self._floor_ms is None or floor_ms > self._floor_ms:
            self._floor_ms = floor_ms

    def on_request_sent(self, peer: ValidatorIndex | None, now: Now) -> None:
        """Record the send time of a Status request to `peer`, or to all peers if that is None."""
        if (requests := self._requests.get(peer)) is not None:
            requests[now.wall_ms] = now.mono_ms
            if len(requests) > STATUS_REQUESTS_MAX:
                del requests[next(iter(requests))]

    def on_response(self, peer: ValidatorIndex, echo_ms: int, wall_ms: int, now: Now) -> bool:
        """Update a peer's round-trip time and clock offset from its Status response.

        Args:
            peer: The responding validator.
            echo_ms: This node's wall-clock time in the request, as echoed by the peer.
            wall_ms: The peer's wall-clock time.
            now: The time of receipt.

        Returns:
            True if the response matches a request that this node sent since it started.
        """
        sent_ms = self._requests[peer].get(echo_ms, self._requests[None].get(echo_ms))
        if sent_ms is None:
            return False
        if sent_ms <= self._newest_answered[peer]:
            return True  # a duplicate or outdated response is not a new sample
        round_trip_ms = now.mono_ms - sent_ms
        if abs(now.wall_ms - echo_ms - round_trip_ms) > CLOCK_STEP_MS_MAX:
            return True
        self._newest_answered[peer] = sent_ms
        self._offsets[peer] = wall_ms + round_trip_ms // 2 - now.wall_ms
        self._offset_ms, highest_ms = self._honest_range()
        self._spread_ms = highest_ms - self._offset_ms
        leads = self._leads()
        self.clock_lead_ms, self.clocks_compared = self._median_lead(leads), len(leads)
        self.sample(peer, round_trip_ms)
        return True

    def on_view_entered(self) -> None:
        """Stop timing the peers' votes on this node's proposal, because its view is over."""
        self._awaited_mask = 0

    def on_proposed(self, now: Now) -> None:
        """Start timing the validators' votes on the block that this node has just proposed."""
        self._proposed_ms, self._awaited_mask = now.mono_ms, (1 << len(self._round_trips)) - 1

    def on_notarize_vote(self, peer: ValidatorIndex, now: Now) -> None:
        """Take a sample from a validator's first vote on this node's proposal.

        The sample includes the peer's execution and disk time, which are part of a view's duration.
        The vote that completes a quorum sets a lower bound for the estimate. Otherwise a nearby
        cheater who never votes would make this node time out on the peers that it now needs.
        """
        if self._awaited_mask >> peer & 1:
            self._awaited_mask &= ~(1 << peer)
            round_trip_ms = now.mono_ms - self._proposed_ms
            if len(self._round_trips) - self._awaited_mask.bit_count() == self._q - 1:
                self._last_voter = peer, round_trip_ms
            self.sample(peer, round_trip_ms)

    def on_new_link(self, peer: ValidatorIndex) -> None:
        """Forget the round-trip time of a validator's previous link."""
        self._awaited_mask &= ~(1 << peer)
        self._unlinked_mask &= ~(1 << peer)
        self._round_trips[peer] = None
        self.delta_ms = self._estimate()

    def set_slow(self, peer: ValidatorIndex, *, is_slow: bool) -> None:
        """Record whether the link to a validator is slow, and update the network delay estimate.

        A slow link may carry as little as `BYTES_PER_SECOND_MIN`. The call does nothing if `peer`
        is not a validator.
        """
        if peer < len(self._round_trips) and is_slow != self.is_slow(peer):
            self.slow_mask ^= 1 << peer
            self.delta_ms = self._estimate()

    def is_slow(self, peer: int) -> bool:
        """Return True if the link to a validator is known to be slow."""
        return bool(self.slow_mask >> peer & 1)

    def proposal_transfer_ms(self, leader: ValidatorIndex) -> int:
        """Return the extra time for a leader on a slow link to send its block to everyone.

        The result is 0 unless more than f links are slow, because a Byzantine validator can make
        its own link seem slow.
        """
        is_slow = leader == self._me or self.is_slow(leader)
        if not is_slow or self.slow_mask.bit_count() <= self._f:
            return 0
        return transfer_ms(self.expected_bytes * (len(self._round_trips) - 1))

    def on_link_lost(self, peer: ValidatorIndex) -> None:
        """Leave a disconnected validator out of the delay estimate, as it cannot join a quorum."""
        self._unlinked_mask |= 1 << peer
        self.slow_mask &= ~(1 << peer)
        self.delta_ms = self._estimate()

    def sample(self, peer: ValidatorIndex, round_trip_ms: int) -> None:
        """Add one round-trip sample for `peer`. It includes the peer's processing time."""
        smoothed = self._round_trips[peer]
        stale_above_ms = round_trip_ms + max(round_trip_ms, STALE_ESTIMATE_MS)
        if smoothed is None or smoothed // _SMOOTHING > stale_above_ms:
            self._round_trips[peer] = round_trip_ms * _SMOOTHING
        else:
            self._round_trips[peer] = smoothed + round_trip_ms - smoothed // _SMOOTHING
        self.delta_ms = self._estimate()

    def round_trips_ms(self) -> tuple[int | None, ...]:
        """Return the smoothed round-trip time to each validator, or None if not measured."""
        return tuple(None if trip is None else trip // _SMOOTHING for trip in self._round_trips)

    def table_clock(self, now: Now) -> int:
        """Return this node's estimate of the validators' common wall-clock time, in ms.

        It is the local wall clock plus an offset derived from the peers' clocks, but not less than
        the bound set by `raise_floor`.
        """
        floor_ms = 0 if self._floor_ms is None else now.mono_ms + self._floor_ms
        return max(0, floor_ms, now.wall_ms + self._offset_ms)

    def latest_clock(self, now: Now) -> int:
        """Return an upper bound in ms on any honest validator's estimate of the common time."""
        return max(self.table_clock(now), now.wall_ms + self._offset_ms + self._spread_ms)

    def _honest_range(self) -> tuple[int, int]:
        """Return the range of the validators' clock offsets, without the f lowest and f highest.

        Byzantine validators can move either end of this range, differently at each node, but only
        within the range of the honest clocks. The ranges of any two honest nodes still overlap.
        With f = 0, both ends are the lower median.

        Once a quorum (including this node) has answered this node's requests for the time, only
        their offsets are used. If silent peers were assumed to agree with this node, a node with a
        wrong clock could never correct it.
        """
        offsets = [
            offset
            for peer, offset in enumerate(self._offsets)
            if peer == self._me or self._newest_answered[peer] >= 0
        ]
        ordered = sorted(offsets if len(offsets) >= self._q else self._offsets)
        if self._f:
            return ordered[self._f], ordered[-1 - self._f]
        median = ordered[(len(ordered) - 1) // 2]
        return median, median

    def _leads(self) -> list[int]:
        """Return how far the local clock is ahead of each measured peer's, in ms, least first."""
        return sorted(
            -offset
            for peer, offset in enumerate(self._offsets)
            if peer != self._me and self._newest_answered[peer] >= 0
        )

    def _median_lead(self, leads: list[int]) -> int | None:
        """Return how far the local clock is ahead of the median of the peers' clocks, in ms.

        Return None until a quorum, counting this node, has reported its time. If the median falls
        between two peers, the one whose clock is closer to this node's is used.
        """
        if len(leads) + 1 < self._q:
            return None
        return min(leads[(len(leads) - 1) // 2], leads[len(leads) // 2], key=abs)

    def _estimate(self) -> int:
        slow_trip = transfer_ms(ROUND_TRIP_BYTES * len(self._round_trips)) * _SMOOTHING
        trips = sorted(
            max(
                2 * DELTA_MS_DEFAULT * _SMOOTHING if trip is None else trip,
                slow_trip if self.is_slow(peer) else 0,
            )
            for peer, trip in enumerate(self._round_trips)
            if peer != self._me and not self._unlinked_mask >> peer & 1
        )
        if self._q < 2 or not trips:
            return DELTA_MS_DEFAULT
        self.longest_round_trip_ms = trips[-1] // _SMOOTHING
        known = sorted(
            max(trip or 0, slow_trip if self.is_slow(peer) else 0)
            for peer, trip in enumerate(self._round_trips)
            if peer != self._me
        )
        self.near_round_trip_ms = max(known[: self._f], default=0) // _SMOOTHING
        voter, vote_ms = self._last_voter
        needed = min(vote_ms * _SMOOTHING, self._round_trips[voter] or 0, trips[-1])
        delta_ms = max(trips[: self._q - 1][-1], needed) // (2 * _SMOOTHING)
        return min(max(delta_ms, DELTA_MS_MIN), DELTA_MS_MAX)
