"""PROTOCOL 14.1 in virtual time: what is written arrives, whatever the road does to datagrams."""

import heapq
import math
import random
from collections.abc import Callable
from itertools import count, pairwise

import pytest
from hypothesis import Phase, given, settings, strategies as st

from transport.udp.congestion import DATAGRAM_BYTES_MAX, WINDOW_BYTES_MAX, WINDOW_BYTES_START
from transport.udp.reassembly import ROOM_BYTES_MAX, ROOM_BYTES_START, RUNS_MAX, ReassemblyBuffer
from transport.udp.reliability import BACKLOG_BYTES, GIVE_UP_SECONDS, PREFIX_BYTES, ReliableStream

PREFIX = bytes(PREFIX_BYTES)
ONE_WAY = 0.02


class TwoEnds:
    """Two ends, and a road between them that loses, doubles, delays and has a bottleneck."""

    def __init__(
        self,
        *,
        loss: float = 0.0,
        doubles: float = 0.0,
        jitter: float = 0.0,
        rate: float = math.inf,
        seed: int = 1,
    ) -> None:
        self.now = 0.0
        self.ends = (ReliableStream(PREFIX, 0.0), ReliableStream(PREFIX, 0.0))
        self.sent = [0, 0]
        self.loss, self.doubles, self.jitter, self.rate = loss, doubles, jitter, rate
        self._free = [0.0, 0.0]
        self._rng = random.Random(seed)
        self._order = count()
        self._heap: list[tuple[float, int, Callable[[], None]]] = []

    def at(self, when: float, what: Callable[[], None]) -> None:
        heapq.heappush(self._heap, (when, next(self._order), what))

    def flush(self, end: int) -> None:
        """Let an end send what it has to, and wake it at its deadline."""
        for datagram in self.ends[end].datagrams(self.now):
            assert len(datagram) <= DATAGRAM_BYTES_MAX
            self.sent[end] += 1
            for _ in range(1 + (self._rng.random() < self.doubles)):
                if self._rng.random() >= self.loss:
                    self._carry(1 - end, datagram)
        if (deadline := self.ends[end].deadline) < math.inf:
            self.at(max(deadline, self.now + 0.0001), lambda: self._wake(end))

    def _wake(self, end: int) -> None:
        if self.ends[end].deadline <= self.now:
            self.flush(end)

    def _carry(self, end: int, datagram: bytes) -> None:
        begins = max(self._free[end], self.now)
        if begins - self.now > 0.1:
            return  # the queue before the bottleneck is full
        self._free[end] = begins + len(datagram) / self.rate
        late = ONE_WAY + self._rng.random() * self.jitter
        self.at(self._free[end] + late, lambda: self._take(end, datagram))

    def _take(self, end: int, datagram: bytes) -> None:
        self.ends[end].receive(datagram, self.now)
        self.flush(end)

    def run(self, until: Callable[[], bool] = lambda: False, seconds: float = 600.0) -> None:
        """Go on until something is so, nothing is left to do, or for so long."""
        while self._heap and not until() and self._heap[0][0] <= seconds:
            self.now, _, what = heapq.heappop(self._heap)
            what()


def read_all(line: TwoEnds, end: int, into: bytearray) -> bool:
    """Read what is there; say whether the stream has ended."""
    if data := line.ends[end].read(line.now):
        into += data
        line.flush(end)
    return line.ends[end].has_ended


@settings(max_examples=40, deadline=None, phases=(Phase.explicit, Phase.generate))
@given(
    pieces=st.lists(st.tuples(st.floats(0, 0.5), st.integers(1, 6000)), max_size=25),
    loss=st.sampled_from((0.0, 0.1, 0.3, 0.4)),
    doubles=st.sampled_from((0.0, 0.3)),
    jitter=st.sampled_from((0.0, 0.01, 0.2)),
    seed=st.integers(0, 2**32),
)
def test_both_ends_read_what_the_other_wrote_whatever_happens_to_datagrams(
    pieces: list[tuple[float, int]], loss: float, doubles: float, jitter: float, seed: int
) -> None:
    line = TwoEnds(loss=loss, doubles=doubles, jitter=jitter, seed=seed)
    rng = random.Random(seed)
    written, got = (bytearray(), bytearray()), (bytearray(), bytearray())

    def write(end: int, data: bytes) -> None:
        written[end].extend(data)
        line.ends[end].write(data)
        line.flush(end)

    def finish(end: int) -> None:
        line.ends[end].finish()
        line.flush(end)

    for when, size in pieces:
        end, data = rng.randrange(2), rng.randbytes(size)
        line.at(when, lambda end=end, data=data: write(end, data))  # type: ignore[misc]
    for end in (0, 1):
        line.at(0.6, lambda end=end: finish(end))  # type: ignore[misc]
    line.run(lambda: all(read_all(line, end, got[1 - end]) for end in (0, 1)))
    assert got == written
    assert line.ends[0].has_ended
    assert line.ends[1].has_ended


def delays(loss: float, gap: float = 0.02, frames: int = 500) -> list[float]:
    """Return how long messages of 200 bytes took, sorted; one each way in every `gap` seconds."""
    line = TwoEnds(loss=loss)
    written: tuple[list[float], list[float]] = ([], [])
    got = [0, 0]
    took: list[float] = []

    def write(end: int) -> None:
        written[end].append(line.now)
        line.ends[end].write(bytes(200))
        line.flush(end)

    def look() -> bool:
        for end in (0, 1):
            got[end] += len(line.ends[end].read(line.now))
            while got[end] >= 200:
                got[end] -= 200
                took.append(line.now - written[1 - end].pop(0))
        return len(took) == 2 * frames

    for i in range(frames):
        line.at(i * gap, lambda: write(0))
        line.at((i + 0.3) * gap, lambda: write(1))
    line.run(look)
    assert len(took) == 2 * frames
    return sorted(took)


@pytest.mark.parametrize(("loss", "ms"), [(0.0, 21), (0.1, 45), (0.3, 65)])
def test_messages_hardly_wait_for_lost_datagrams(loss: float, ms: int) -> None:
    took = delays(loss)
    assert took[len(took) // 2] < 0.021
    assert took[len(took) * 99 // 100] * 1000 < ms


def carried(line: TwoEnds, size: int) -> float:
    """Return the bytes a second at which a large message arrives."""
    got = 0

    def look() -> bool:
        nonlocal got
        if data := line.ends[1].read(line.now):
            got += len(data)
            line.flush(1)
        return got >= size

    line.ends[0].write(bytes(size))
    line.flush(0)
    line.run(look)
    assert got == size
    return size / line.now


def test_a_bottleneck_is_used_and_its_queue_is_not_filled() -> None:
    line = TwoEnds(rate=1_000_000)
    assert carried(line, 3_000_000) > 800_000
    assert line.ends[0].pace.round_trip < 0.075


def test_a_road_that_loses_a_little_still_carries_much() -> None:
    assert carried(TwoEnds(loss=0.01), 2_000_000) > 500_000


def asked_until_silent(loss: float, messages: int) -> int:
    """Return how often an end asks in vain, after so many messages each way, before it has its doubts."""
    line = TwoEnds(loss=loss)
    for number in range(messages):
        for end in (0, 1):
            line.ends[end].write(b"as they play")
            line.flush(end)
        line.run(seconds=0.1 * (number + 1))
    line.loss, before = 1.0, line.sent[0]
    line.ends[0].write(b"are you there?")
    line.flush(0)
    line.run(lambda: line.ends[0].is_silent(line.now) or line.ends[0].over)
    return line.sent[0] - before


def test_the_more_a_road_loses_the_more_has_to_be_unanswered_before_an_end_is_silent() -> None:
    good, bad, young = (asked_until_silent(*one) for one in ((0.0, 100), (0.3, 100), (0.0, 2)))
    assert 6 <= good <= 9
    assert bad >= 15
    assert young > 2 * good


def test_no_more_is_sent_at_once_than_any_connection_may_begin_with() -> None:
    line = TwoEnds(loss=1.0)
    line.ends[0].write(bytes(100_000))
    line.flush(0)
    assert line.sent[0] * DATAGRAM_BYTES_MAX <= WINDOW_BYTES_START
    line.run(lambda: line.ends[0].over)
    assert GIVE_UP_SECONDS <= line.now < GIVE_UP_SECONDS + 3
    assert line.sent[0] < 40


def test_whoever_is_not_read_is_held_up_and_goes_on_at_once_when_there_is_room() -> None:
    line = TwoEnds()
    reader = line.ends[1]
    line.ends[0].write(bytes(1_000_000))
    line.flush(0)
    line.run(seconds=5)
    got = len(reader.read(line.now))
    assert ROOM_BYTES_START <= got <= ROOM_BYTES_MAX
    assert reader.deadline <= line.now, "the other end waits to hear of it"
    began = line.now
    while got < 1_000_000:
        line.flush(1)
        line.run(lambda: reader.has_ready)
        got += len(reader.read(line.now))
    assert line.now - began < 0.5


def test_a_writer_has_to_wait_before_its_backlog_is_great() -> None:
    end = ReliableStream(PREFIX, 0.0)
    while not end.is_full:
        end.write(bytes(10_000))
    assert BACKLOG_BYTES < BACKLOG_BYTES + WINDOW_BYTES_START < 300_000


def test_a_stream_goes_on_at_once_on_another_road() -> None:
    line = TwoEnds()
    line.ends[0].write(b"a")
    line.flush(0)
    line.run(lambda: line.ends[1].read(line.now) == b"a")
    line.loss = 1.0
    line.ends[1].write(b"b")
    line.flush(1)
    line.run(seconds=line.now + 3)
    line.loss = 0.0
    moved_at = line.now
    line.ends[0].move(line.now)
    line.flush(0)
    line.ends[1].move(line.now)
    line.flush(1)
    line.run(lambda: line.ends[0].read(line.now) == b"b")
    assert line.now - moved_at < 0.05


@pytest.mark.parametrize("asks", [True, False])
def test_after_a_long_silence_the_other_end_has_all_its_time_to_answer(asks: bool) -> None:
    line = TwoEnds()
    line.ends[0].write(b"a")
    line.flush(0)
    line.run(lambda: line.ends[1].read(line.now) == b"a")
    line.run()
    line.now, line.loss = 100.0, 1.0
    if asks:
        line.ends[0].ask()
    else:
        line.ends[0].write(b"b")
    line.flush(0)
    line.run(seconds=100 + GIVE_UP_SECONDS - 2)
    assert not line.ends[0].over
    line.loss = 0.0
    line.run(seconds=200)
    assert not line.ends[0].over
    assert line.ends[0].deadline == math.inf


@pytest.mark.parametrize("seed", range(20))
def test_hostile_datagrams_are_survived_and_cost_little(seed: int) -> None:
    rng = random.Random(seed)
    other = ReliableStream(PREFIX, 0.0)
    other.write(bytes(50_000))
    genuine = other.datagrams(0.0)
    end = ReliableStream(PREFIX, 0.0)
    end.write(bytes(3000))
    now = 0.0
    for _ in range(100):
        datagram = bytearray(rng.choice(genuine))
        for _ in range(rng.randrange(5)):
            datagram[rng.randrange(PREFIX_BYTES, 90)] = rng.choice((0, 1, 2, 127, 255))
        end.receive(bytes(datagram[: rng.choice((None, rng.randrange(200)))]), now)
        assert sum(map(len, end.datagrams(now))) < 2 * WINDOW_BYTES_START
        assert len(end.read(now)) < ROOM_BYTES_MAX
        now += rng.random() / 10
    assert end.pace.flight >= 0
    assert 0 <= end.lost <= 1


@given(
    cuts=st.lists(st.tuples(st.integers(0, 300), st.integers(1, 60)), max_size=60),
    order=st.randoms(use_true_random=False),
)
def test_pieces_in_any_order_and_overlap_make_the_same_bytes(
    cuts: list[tuple[int, int]], order: random.Random
) -> None:
    whole = order.randbytes(360)
    pieces = [*cuts, *((at, 10) for at in range(0, 360, 10))]
    order.shuffle(pieces)
    reassembly, got = ReassemblyBuffer(), b""
    for _ in range(2):  # what found no room comes again
        for at, size in pieces:
            reassembly.put(at, whole[at : at + size])
            runs = reassembly.runs
            assert all(a < b for run in runs for a, b in [run])
            assert all(one[1] < two[0] for one, two in pairwise(runs))
            assert not runs or runs[0][0] > reassembly.taken
            if reassembly.has_ready:
                got += reassembly.read()
    assert got == whole


def test_gaps_beyond_the_bound_are_not_kept() -> None:
    reassembly = ReassemblyBuffer()
    for at in range(1, 3 * RUNS_MAX, 2):
        reassembly.put(at, b"x")
    assert len(reassembly.runs) == RUNS_MAX
    assert not reassembly.put(reassembly.limit, b"x")
    assert WINDOW_BYTES_MAX <= ROOM_BYTES_MAX
