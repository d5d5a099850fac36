"""`ReliableStream` in virtual time: retransmission, congestion and flow control (PROTOCOL 14.1)."""

import heapq
import math
import random
import tracemalloc
from collections.abc import Callable
from itertools import count, pairwise

import pytest
from hypothesis import Phase, given, settings, strategies as st

from transport.udp.congestion import DATAGRAM_BYTES_MAX, WINDOW_BYTES_INITIAL, WINDOW_BYTES_MAX
from transport.udp.reassembly import (
    RANGES_MAX,
    RECEIVE_WINDOW_BYTES_INITIAL,
    RECEIVE_WINDOW_BYTES_MAX,
    ReassemblyBuffer,
)
from transport.udp.reliability import (
    _ACK_RANGE,
    _HEADER,
    BACKLOG_BYTES,
    PREFIX_BYTES,
    RESPONSE_TIMEOUT_SECONDS,
    SEGMENTS_MAX,
    ReliableStream,
)

PREFIX = bytes(PREFIX_BYTES)
ONE_WAY_SECONDS = 0.02


class SimulatedPath:
    """Two `ReliableStream` ends joined by a simulated network path.

    `loss` and `duplication` are probabilities per datagram. `jitter` is the largest extra delay in
    seconds, and `rate` is the bottleneck bandwidth in bytes per second.
    """

    def __init__(
        self,
        *,
        loss: float = 0.0,
        duplication: float = 0.0,
        jitter: float = 0.0,
        rate: float = math.inf,
        seed: int = 1,
    ) -> None:
        self.now = 0.0
        self.ends = (ReliableStream(PREFIX, 0.0), ReliableStream(PREFIX, 0.0))
        self.sent = [0, 0]
        self.mtu = DATAGRAM_BYTES_MAX
        self.queue_seconds = 0.1
        self.bytes_sent = 0
        self.loss, self.duplication, self.jitter, self.rate = loss, duplication, jitter, rate
        self._link_free_at = [0.0, 0.0]
        self._rng = random.Random(seed)
        self._order = count()
        self._heap: list[tuple[float, int, Callable[[], None]]] = []

    def schedule(self, when: float, callback: Callable[[], None]) -> None:
        heapq.heappush(self._heap, (when, next(self._order), callback))

    def flush(self, end: int) -> None:
        """Send the pending datagrams of one end, and schedule a wakeup at its next deadline."""
        for datagram in self.ends[end].datagrams_to_send(self.now):
            assert len(datagram) <= DATAGRAM_BYTES_MAX
            self.sent[end] += 1
            self.bytes_sent += len(datagram)
            for _ in range(1 + (self._rng.random() < self.duplication)):
                if self._rng.random() >= self.loss and len(datagram) <= self.mtu:
                    self._transmit(1 - end, datagram)
        if (deadline := self.ends[end].deadline) < math.inf:
            self.schedule(max(deadline, self.now + 0.0001), lambda: self._wake(end))

    def _wake(self, end: int) -> None:
        if self.ends[end].deadline <= self.now:
            self.flush(end)

    def _transmit(self, end: int, datagram: bytes) -> None:
        starts_at = max(self._link_free_at[end], self.now)
        if starts_at - self.now > self.queue_seconds:
            return  # the bottleneck's queue is full
        self._link_free_at[end] = starts_at + len(datagram) / self.rate
        delay = ONE_WAY_SECONDS + self._rng.random() * self.jitter
        self.schedule(self._link_free_at[end] + delay, lambda: self._deliver(end, datagram))

    def _deliver(self, end: int, datagram: bytes) -> None:
        self.ends[end].receive(datagram, self.now)
        self.flush(end)

    def run(self, until: Callable[[], bool] = lambda: False, seconds: float = 600.0) -> None:
        """Process events until `until()` is true, none are left, or the next is after `seconds`."""
        while self._heap and not until() and self._heap[0][0] <= seconds:
            self.now, _, callback = heapq.heappop(self._heap)
            callback()


def read_all(path: SimulatedPath, end: int, into: bytearray) -> bool:
    """Append the readable bytes of one end to `into`. Return True if the stream has ended."""
    if data := path.ends[end].read(path.now):
        into += data
        path.flush(end)
    return path.ends[end].has_ended


@pytest.mark.slow
@settings(max_examples=40, deadline=None, phases=(Phase.explicit, Phase.generate))
@given(
    writes=st.lists(st.tuples(st.floats(0, 0.5), st.integers(1, 6000)), max_size=25),
    loss=st.sampled_from((0.0, 0.1, 0.3, 0.4)),
    duplication=st.sampled_from((0.0, 0.3)),
    jitter=st.sampled_from((0.0, 0.01, 0.2)),
    seed=st.integers(0, 2**32),
)
def test_reliable_stream_delivers_all_bytes_despite_loss_duplication_and_reordering(
    writes: list[tuple[float, int]], loss: float, duplication: float, jitter: float, seed: int
) -> None:
    path = SimulatedPath(loss=loss, duplication=duplication, jitter=jitter, seed=seed)
    rng = random.Random(seed)
    written, received = (bytearray(), bytearray()), (bytearray(), bytearray())

    def write(end: int, data: bytes) -> None:
        written[end].extend(data)
        path.ends[end].write(data)
        path.flush(end)

    def finish(end: int) -> None:
        path.ends[end].finish()
        path.flush(end)

    for when, size in writes:
        end, data = rng.randrange(2), rng.randbytes(size)
        path.schedule(when, lambda end=end, data=data: write(end, data))  # type: ignore[misc]
    for end in (0, 1):
        path.schedule(0.6, lambda end=end: finish(end))  # type: ignore[misc]
    path.run(lambda: all(read_all(path, end, received[1 - end]) for end in (0, 1)))
    assert received == written
    assert path.ends[0].has_ended
    assert path.ends[1].has_ended


def message_latencies(loss: float, gap: float = 0.02, frames: int = 500) -> list[float]:
    """Return the sorted latencies of 200-byte messages, sent each way every `gap` seconds."""
    path = SimulatedPath(loss=loss)
    written: tuple[list[float], list[float]] = ([], [])
    received = [0, 0]
    latencies: list[float] = []

    def write(end: int) -> None:
        written[end].append(path.now)
        path.ends[end].write(bytes(200))
        path.flush(end)

    def poll() -> bool:
        for end in (0, 1):
            received[end] += len(path.ends[end].read(path.now))
            while received[end] >= 200:
                received[end] -= 200
                latencies.append(path.now - written[1 - end].pop(0))
        return len(latencies) == 2 * frames

    for i in range(frames):
        path.schedule(i * gap, lambda: write(0))
        path.schedule((i + 0.3) * gap, lambda: write(1))
    path.run(poll)
    assert len(latencies) == 2 * frames
    return sorted(latencies)


@pytest.mark.slow
@pytest.mark.parametrize(("loss", "ms"), [(0.0, 21), (0.1, 45), (0.3, 65)])
def test_packet_loss_adds_little_latency_to_frequent_small_messages(loss: float, ms: int) -> None:
    latencies = message_latencies(loss)
    assert latencies[len(latencies) // 2] < 0.021
    assert latencies[len(latencies) * 99 // 100] * 1000 < ms


def throughput(path: SimulatedPath, size: int) -> float:
    """Transfer `size` bytes, and return the throughput in bytes per second."""
    received = 0

    def poll() -> bool:
        nonlocal received
        if data := path.ends[1].read(path.now):
            received += len(data)
            path.flush(1)
        return received >= size

    path.ends[0].write(bytes(size))
    path.flush(0)
    path.run(poll)
    assert received == size
    return size / path.now


@pytest.mark.slow
def test_bulk_transfer_uses_most_of_the_bottleneck_without_filling_its_queue() -> None:
    path = SimulatedPath(rate=1_000_000)
    assert throughput(path, 3_000_000) > 800_000
    assert path.ends[0].congestion.smoothed_rtt < 0.075


@pytest.mark.slow
def test_throughput_stays_high_at_one_percent_packet_loss() -> None:
    assert throughput(SimulatedPath(loss=0.01), 2_000_000) > 500_000


def probes_until_unresponsive(loss: float, messages: int) -> int:
    """Return how many unanswered datagrams an end sends before it reports an unresponsive peer.

    The ends first exchange `messages` messages each way at the given loss rate. After that, the
    path drops everything.
    """
    path = SimulatedPath(loss=loss)
    for number in range(messages):
        for end in (0, 1):
            path.ends[end].write(b"game traffic")
            path.flush(end)
        path.run(seconds=0.1 * (number + 1))
    path.loss, before = 1.0, path.sent[0]
    path.ends[0].write(b"are you there?")
    path.flush(0)
    path.run(lambda: path.ends[0].is_unresponsive(path.now) or path.ends[0].has_timed_out)
    return path.sent[0] - before


def test_lossier_path_needs_more_unanswered_probes_to_declare_the_peer_unresponsive() -> None:
    lossless, lossy, few_samples = (
        probes_until_unresponsive(*case) for case in ((0.0, 100), (0.3, 100), (0.0, 2))
    )
    assert 6 <= lossless <= 9
    assert lossy >= 15
    assert few_samples > 2 * lossless


@pytest.mark.parametrize("loss", [0.0, 0.2])
def test_stream_delivers_all_bytes_when_the_path_starts_to_drop_large_datagrams(
    loss: float,
) -> None:
    path = SimulatedPath(loss=loss, jitter=0.01)
    data, received = random.Random(1).randbytes(60_000), (bytearray(), bytearray())
    for end in (0, 1):
        path.ends[end].write(data)
        path.ends[end].finish()
        path.flush(end)
    path.run(seconds=0.07)
    path.mtu = 256
    path.run(lambda: all([read_all(path, end, received[end]) for end in (0, 1)]))  # noqa: C419  (both must read)
    assert received[0] == received[1] == data


def test_unacknowledged_sender_stays_within_the_initial_window_and_then_times_out() -> None:
    path = SimulatedPath(loss=1.0)
    path.ends[0].write(bytes(100_000))
    path.flush(0)
    assert path.sent[0] * DATAGRAM_BYTES_MAX <= WINDOW_BYTES_INITIAL
    path.run(lambda: path.ends[0].has_timed_out)
    assert RESPONSE_TIMEOUT_SECONDS <= path.now < RESPONSE_TIMEOUT_SECONDS + 3
    assert path.sent[0] < 40


def test_flow_control_blocks_the_sender_and_resumes_promptly_when_the_peer_reads() -> None:
    path = SimulatedPath()
    reader = path.ends[1]
    path.ends[0].write(bytes(1_000_000))
    path.flush(0)
    path.run(seconds=5)
    received = len(reader.read(path.now))
    assert RECEIVE_WINDOW_BYTES_INITIAL <= received <= RECEIVE_WINDOW_BYTES_MAX
    assert reader.deadline <= path.now, "a window update must be due"
    started = path.now
    while received < 1_000_000:
        path.flush(1)
        path.run(lambda: reader._incoming.has_ready)
        received += len(reader.read(path.now))
    assert path.now - started < 0.5


def test_stream_reports_a_full_send_buffer_and_the_limit_is_below_300_kb() -> None:
    end = ReliableStream(PREFIX, 0.0)
    while not end.is_full:
        end.write(bytes(10_000))
    assert BACKLOG_BYTES < BACKLOG_BYTES + WINDOW_BYTES_INITIAL < 300_000


def test_stream_retransmits_immediately_after_migrating_to_a_new_path() -> None:
    path = SimulatedPath()
    path.ends[0].write(b"a")
    path.flush(0)
    path.run(lambda: path.ends[1].read(path.now) == b"a")
    path.loss = 1.0
    path.ends[1].write(b"b")
    path.flush(1)
    path.run(seconds=path.now + 3)
    path.loss = 0.0
    moved_at = path.now
    path.ends[0].reset_path(path.now)
    path.flush(0)
    path.ends[1].reset_path(path.now)
    path.flush(1)
    path.run(lambda: path.ends[0].read(path.now) == b"b")
    assert path.now - moved_at < 0.05


@pytest.mark.parametrize("sends_probe", [True, False])
def test_peer_gets_the_full_timeout_to_respond_after_a_long_idle_period(sends_probe: bool) -> None:
    path = SimulatedPath()
    path.ends[0].write(b"a")
    path.flush(0)
    path.run(lambda: path.ends[1].read(path.now) == b"a")
    path.run()
    path.now, path.loss = 100.0, 1.0
    if sends_probe:
        path.ends[0].request_ack()
    else:
        path.ends[0].write(b"b")
    path.flush(0)
    path.run(seconds=100 + RESPONSE_TIMEOUT_SECONDS - 2)
    assert not path.ends[0].has_timed_out
    path.loss = 0.0
    path.run(seconds=200)
    assert not path.ends[0].has_timed_out
    assert path.ends[0].deadline == math.inf


@pytest.mark.parametrize("seed", range(20))
def test_corrupted_datagrams_cause_no_exception_and_only_bounded_output(seed: int) -> None:
    rng = random.Random(seed)
    other = ReliableStream(PREFIX, 0.0)
    other.write(bytes(50_000))
    genuine = other.datagrams_to_send(0.0)
    end = ReliableStream(PREFIX, 0.0)
    end.write(bytes(3000))
    now = 0.0
    for _ in range(100):
        datagram = bytearray(rng.choice(genuine))
        for _ in range(rng.randrange(5)):
            datagram[rng.randrange(PREFIX_BYTES, 90)] = rng.choice((0, 1, 2, 127, 255))
        end.receive(bytes(datagram[: rng.choice((None, rng.randrange(200)))]), now)
        assert sum(map(len, end.datagrams_to_send(now))) < 2 * WINDOW_BYTES_INITIAL
        assert len(end.read(now)) < RECEIVE_WINDOW_BYTES_MAX
        now += rng.random() / 10
    assert end.congestion.bytes_in_flight >= 0
    assert 0 <= end.loss_rate <= 1


@pytest.mark.slow
@given(
    extra_segments=st.lists(st.tuples(st.integers(0, 300), st.integers(1, 60)), max_size=60),
    order=st.randoms(use_true_random=False),
)
def test_reassembly_restores_the_data_from_shuffled_and_overlapping_segments(
    extra_segments: list[tuple[int, int]], order: random.Random
) -> None:
    data = order.randbytes(360)
    segments = [*extra_segments, *((offset, 10) for offset in range(0, 360, 10))]
    order.shuffle(segments)
    reassembly, received = ReassemblyBuffer(), b""
    for _ in range(2):  # the second pass retransmits segments that were dropped
        for offset, size in segments:
            reassembly.put(offset, data[offset : offset + size])
            runs = reassembly.ranges
            assert all(a < b for run in runs for a, b in [run])
            assert all(earlier[1] < later[0] for earlier, later in pairwise(runs))
            assert not runs or runs[0][0] > reassembly.next_offset
            if reassembly.has_ready:
                received += reassembly.read()
    assert received == data


def test_peer_that_opens_its_window_byte_by_byte_cannot_make_acknowledgments_costly() -> None:
    """It acknowledges all but the first byte, so each acknowledgment examines every segment."""
    sender = ReliableStream(PREFIX, 0.0)
    sender.write(bytes(2 * RECEIVE_WINDOW_BYTES_INITIAL))
    for number in range(1, SEGMENTS_MAX + 500):
        window, now = RECEIVE_WINDOW_BYTES_INITIAL + number, number * 0.001
        count = int(sender.congestion.next_send_time(now) is None)
        header = _HEADER.pack(number, 0, 0, 0, 0, 0, window, 0, count)
        sender.receive(PREFIX + header + _ACK_RANGE.pack(1, window) * count, now)
        sender.datagrams_to_send(now)
    segments = len(sender._segments)
    assert segments == SEGMENTS_MAX


def test_reassembly_drops_segments_beyond_its_range_count_and_window_limits() -> None:
    reassembly = ReassemblyBuffer()
    for offset in range(1, 3 * RANGES_MAX, 2):
        reassembly.put(offset, b"x")
    assert len(reassembly.ranges) == RANGES_MAX
    assert not reassembly.put(reassembly.limit, b"x")
    assert WINDOW_BYTES_MAX <= RECEIVE_WINDOW_BYTES_MAX


def test_byte_in_front_of_a_long_range_causes_no_copy_of_it() -> None:
    reassembly = ReassemblyBuffer()
    assert reassembly.put(10, bytes(100_000))
    tracemalloc.start()
    try:
        assert reassembly.put(9, b"x")
        assert tracemalloc.get_traced_memory()[1] < 50_000
    finally:
        tracemalloc.stop()


def test_path_with_a_long_queue_carries_few_redundant_bytes_and_is_not_given_up() -> None:
    path, received, size = SimulatedPath(rate=2_000), bytearray(), 100_000
    path.queue_seconds = math.inf
    sender = path.ends[0]
    sender.write(b"x")
    path.flush(0)
    path.run(seconds=1)
    sender.write(bytes(size - 1))
    path.flush(0)

    def is_complete() -> bool:
        read_all(path, 1, received)
        if len(received) > size // 10:
            assert sender.unresponsive_at > path.now
            assert not sender.probe_sizes(path.now)
        return len(received) == size

    path.run(is_complete)
    assert len(received) == size
    assert path.bytes_sent < 1.2 * size
    assert sender.mtu.datagram_bytes == DATAGRAM_BYTES_MAX
