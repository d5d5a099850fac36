"""Tests of the delay estimate and the table clock, also with Byzantine peers (PROTOCOL 8)."""

import pytest

from consensus.crypto.signing import SigningKey
from consensus.encoding import digest
from consensus.protocol.effects import Now
from consensus.protocol.timing import (
    DELTA_MS_DEFAULT,
    DELTA_MS_MAX,
    DELTA_MS_MIN,
    STATUS_REQUESTS_MAX,
    TIMER_MS_MAX,
    Timing,
    backed_off,
)
from consensus.protocol.validators import ValidatorIndex, Validators

WALL_MS = 1_700_000_000_000


class TimingHarness:
    """The `Timing` of validator 0 of `n`, with simulated STATUS requests and responses."""

    def __init__(self, n: int) -> None:
        keys = sorted(SigningKey(digest("key", bytes((i,)))).public_key for i in range(n))
        self.timing = Timing(Validators(tuple(keys), digest("t", b"")), ValidatorIndex(0))
        self.now_ms = 10

    @property
    def now(self) -> Now:
        return Now(self.now_ms, WALL_MS + self.now_ms)

    def measure(self, round_trips: dict[int, int], offsets: dict[int, int] | None = None) -> None:
        """Send one request and deliver a response from each peer in `round_trips`.

        Args:
            round_trips: The round-trip time to each responding peer, in ms.
            offsets: How far each peer's clock is ahead, in ms. The default is 0.
        """
        self.now_ms += 100_000
        requested_at = self.now
        self.timing.on_request_sent(None, requested_at)
        for peer, round_trip_ms in round_trips.items():
            self.respond(requested_at, peer, round_trip_ms, (offsets or {}).get(peer, 0))

    def propose(self, votes: dict[int, int]) -> None:
        """Propose a block, and deliver each peer's vote after the given number of ms."""
        self.timing.on_proposed(self.now)
        for peer, ms in votes.items():
            self.timing.on_notarize_vote(ValidatorIndex(peer), Now(self.now_ms + ms, WALL_MS))
        self.timing.on_view_entered()

    def respond(self, requested_at: Now, peer: int, round_trip_ms: int, offset_ms: int = 0) -> None:
        now = Now(requested_at.mono_ms + round_trip_ms, requested_at.wall_ms + round_trip_ms)
        wall_ms = requested_at.wall_ms + round_trip_ms // 2 + offset_ms
        self.timing.on_response(ValidatorIndex(peer), requested_at.wall_ms, wall_ms, now)


def test_delay_estimate_is_half_the_round_trip_to_the_peer_that_completes_a_quorum() -> None:
    node = TimingHarness(7)
    assert node.timing.delta_ms == DELTA_MS_DEFAULT
    node.measure({1: 60, 2: 80, 3: 100, 4: 120, 5: 4_000, 6: 9_000})
    assert node.timing.delta_ms == 60


def test_nearby_peer_that_never_votes_does_not_shorten_the_delay_estimate() -> None:
    node = TimingHarness(4)
    node.measure({1: 40, 2: 60, 3: 200})
    node.propose({2: 60, 3: 200})
    node.measure({1: 40})
    assert node.timing.delta_ms == 100
    node.propose({1: 40, 2: 60})
    assert node.timing.delta_ms == 30


def test_peer_that_completes_a_quorum_cannot_lengthen_the_estimate_with_slow_responses() -> None:
    node = TimingHarness(4)
    node.measure({1: 9_000, 2: 60, 3: 200})
    node.propose({2: 60, 1: 150})
    node.measure({1: 9_000})
    assert node.timing.delta_ms == 100


def test_round_trip_on_a_slow_link_counts_as_at_least_half_a_second_per_validator() -> None:
    node = TimingHarness(4)
    node.measure({1: 60, 2: 80, 3: 100})
    estimates = []
    for peer, is_slow in ((1, False), (9, True), (3, True), (2, True), (2, False)):
        node.timing.set_slow(ValidatorIndex(peer), is_slow=is_slow)
        estimates.append(node.timing.delta_ms)
    assert estimates == [40, 40, 40, 4 * 500 // 2, 40]
    assert node.timing.slow_mask == 1 << 3
    node.timing.on_link_lost(ValidatorIndex(3))
    assert node.timing.slow_mask == 0


def test_leader_with_more_than_f_slow_links_allows_time_for_its_own_proposal() -> None:
    timing = TimingHarness(4).timing
    timing.expected_bytes = 1_000
    for peer, extra_ms in ((1, 0), (2, 3 * 500)):
        timing.set_slow(ValidatorIndex(peer), is_slow=True)
        assert timing.proposal_transfer_ms(ValidatorIndex(0)) == extra_ms


def test_f_slow_or_unresponsive_peers_do_not_increase_the_delay_estimate() -> None:
    slow, unresponsive = TimingHarness(4), TimingHarness(4)
    slow.measure({1: 100, 2: 100, 3: 60_000})
    unresponsive.measure({1: 100, 2: 100})
    assert slow.timing.delta_ms == unresponsive.timing.delta_ms == 50


def test_delay_estimate_tracks_new_samples_within_its_bounds() -> None:
    node = TimingHarness(4)
    node.measure({1: 2, 2: 2, 3: 2})
    assert node.timing.delta_ms == DELTA_MS_MIN
    for _ in range(20):
        node.measure({1: 800, 2: 800, 3: 800})
    assert 390 <= node.timing.delta_ms <= 400
    for _ in range(40):
        node.measure({1: 100_000, 2: 100_000, 3: 100_000})
    assert node.timing.delta_ms == DELTA_MS_MAX


@pytest.mark.parametrize("n", [4, 5, 6, 7, 10])
def test_f_byzantine_clocks_cannot_move_the_shared_clock_outside_the_honest_range(n: int) -> None:
    f = (n - 1) // 3
    honest = {peer: 40 + peer for peer in range(1, n - f)}
    for false_offset_ms in (-(10**9), 10**9):
        node = TimingHarness(n)
        byzantine = dict.fromkeys(range(n - f, n), false_offset_ms)
        node.measure(dict.fromkeys(range(1, n), 20), {**honest, **byzantine})
        shift_ms = node.timing.table_clock(node.now) - node.now.wall_ms
        assert 0 <= shift_ms <= 40 + n


@pytest.mark.parametrize(("n", "offline_count"), [(4, 1), (7, 2), (10, 3)])
def test_wrong_local_clock_is_corrected_even_if_f_peers_do_not_respond(
    n: int, offline_count: int
) -> None:
    node, hour_ms = TimingHarness(n), 3_600_000
    responders = range(1, n - offline_count)
    node.measure(dict.fromkeys(responders, 100), dict.fromkeys(responders, hour_ms))
    assert node.timing.table_clock(node.now) == node.now.wall_ms + hour_ms


def test_single_peer_cannot_move_the_shared_clock_before_a_quorum_has_responded() -> None:
    node = TimingHarness(4)
    for offset_ms in (-3_600_000, 3_600_000):
        node.measure({1: 100}, {1: offset_ms})
        assert node.timing.table_clock(node.now) == node.now.wall_ms


def test_clock_offset_compensates_for_half_the_round_trip() -> None:
    node = TimingHarness(2)
    node.measure({1: 600}, {1: -5_000})
    assert node.timing.table_clock(node.now) == node.now.wall_ms - 5_000


def test_duplicate_and_unsolicited_responses_do_not_change_the_delay_estimate() -> None:
    node = TimingHarness(4)
    node.measure({1: 100, 2: 100, 3: 100})
    requested_at = node.now
    for peer in (1, 2, 3):
        node.respond(requested_at, peer, 9_000)  # duplicated by the network or by a Byzantine peer
        node.respond(Now(5, WALL_MS + 5), peer, 9_000)  # matches no request
    assert node.timing.delta_ms == 50


def test_timing_response_is_ignored_if_its_request_is_too_old_to_be_tracked() -> None:
    node = TimingHarness(4)
    first = node.now
    node.timing.on_request_sent(None, first)
    for i in range(STATUS_REQUESTS_MAX):
        node.timing.on_request_sent(None, Now(20 + i, WALL_MS + 20 + i))
    node.respond(first, 1, 7_000)
    node.respond(first, 2, 7_000)
    node.respond(first, 3, 7_000)
    assert node.timing.delta_ms == DELTA_MS_DEFAULT


def test_backoff_grows_by_half_per_step_up_to_one_minute() -> None:
    assert [backed_off(60, steps) for steps in range(5)] == [60, 90, 135, 202, 303]
    assert backed_off(60, 17) < TIMER_MS_MAX
    assert backed_off(60, 18) == backed_off(60, 10**9) == TIMER_MS_MAX
    assert backed_off(10**6, 0) == TIMER_MS_MAX


def test_round_trip_time_is_not_sampled_after_a_suspend_or_a_wall_clock_change() -> None:
    node = TimingHarness(4)
    node.measure({1: 20, 2: 20, 3: 20})
    before = node.timing.delta_ms, node.timing.table_clock(node.now)
    requested_at = node.now
    node.timing.on_request_sent(None, requested_at)
    for peer in range(1, 4):
        # The wall clock advanced by 8 hours since the request, the monotonic clock by 20 ms.
        now = Now(requested_at.mono_ms + 20, requested_at.wall_ms + 8 * 3_600_000)
        assert node.timing.on_response(
            ValidatorIndex(peer), requested_at.wall_ms, requested_at.wall_ms + 10, now
        )
    assert (node.timing.delta_ms, node.timing.table_clock(node.now)) == before


@pytest.mark.parametrize(
    ("offsets", "lead_ms"),
    [
        ({1: 0, 2: 0, 3: 8}, 0),  # one peer's clock is wrong
        ({1: 8, 2: 8, 3: 8}, -8),  # the local clock is wrong
        ({1: 8, 2: 8, 3: 0}, -8),  # two clocks against two: the median peer decides
        ({1: 8}, None),  # no quorum of responses
        ({1: 0, 2: -8}, 0),
    ],
)
def test_how_far_the_local_clock_is_ahead_is_measured_against_the_median_peer(
    offsets: dict[int, int], lead_ms: int | None
) -> None:
    node = TimingHarness(4)
    assert node.timing.clock_lead_ms is None
    node.measure(dict.fromkeys(offsets, 20), offsets)
    assert node.timing.clock_lead_ms == lead_ms


def test_offsets_from_before_a_clock_step_do_not_outvote_new_ones() -> None:
    node, hour_ms = TimingHarness(4), 3_600_000
    assert not node.timing.detect_step(node.now)
    node.measure({1: 20, 2: 20, 3: 20})
    assert not node.timing.detect_step(node.now)
    stepped = Now(node.now_ms + 100, WALL_MS + node.now_ms + 100 - hour_ms)
    assert node.timing.detect_step(stepped)
    assert not node.timing.detect_step(stepped)
    node.timing.on_request_sent(None, stepped)
    for peer in (1, 2):  # The third peer has gone offline.
        node.respond(stepped, peer, 20, hour_ms)
    assert node.timing.table_clock(stepped) == stepped.wall_ms + hour_ms


def test_clock_correction_lasts_until_a_quorum_has_responded_in_the_next_epoch() -> None:
    old, new, hour_ms = TimingHarness(4), TimingHarness(4), 3_600_000
    old.measure({1: 20, 2: 20, 3: 20}, dict.fromkeys((1, 2, 3), hour_ms))
    new.timing.inherit(old.timing)
    new.measure({1: 20}, {1: hour_ms + 5})
    assert new.timing.table_clock(new.now) == new.now.wall_ms + hour_ms
    new.measure({2: 20}, {2: hour_ms + 5})
    assert new.timing.table_clock(new.now) == new.now.wall_ms + hour_ms + 5


def test_requests_to_one_peer_do_not_displace_those_to_others() -> None:
    node = TimingHarness(4)
    first = node.now
    node.timing.on_request_sent(None, first)
    for i in range(STATUS_REQUESTS_MAX + 1):
        node.timing.on_request_sent(ValidatorIndex(3), Now(20 + i, WALL_MS + 20 + i))
    assert node.timing.on_response(
        ValidatorIndex(1), first.wall_ms, WALL_MS, Now(200, WALL_MS + 200)
    )


@pytest.mark.parametrize("n", [4, 5, 7, 10])
def test_cheaters_cannot_put_one_table_clock_ahead_of_another_nodes_latest_clock(n: int) -> None:
    """The honest clocks are minutes apart, and the cheaters tell each node another time."""
    f = (n - 1) // 3
    clocks = []
    for false_offset_ms in (10**9, -(10**9)):
        node = TimingHarness(n)
        node.timing.on_request_sent(None, node.now)
        for peer in map(ValidatorIndex, range(1, n)):
            offset_ms = false_offset_ms if peer >= n - f else -100_000 * peer
            assert node.timing.on_response(
                peer, node.now.wall_ms, node.now.wall_ms + offset_ms, node.now
            )
        clocks.append((node.timing.table_clock(node.now), node.timing.latest_clock(node.now)))
    (proposed_ms, _), (_, accepted_ms) = clocks
    assert proposed_ms <= accepted_ms
