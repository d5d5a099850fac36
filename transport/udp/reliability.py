"""Reliable byte stream over lossy, duplicating, reordering datagrams (PROTOCOL 14.1).

This module does no I/O. The caller supplies received datagrams and the time, and gets back
datagrams to send and the next deadline.

Spare space in each datagram is filled with the preceding unacknowledged bytes. Most consensus
messages are small, so a lost one usually arrives with the next datagram, a round trip earlier than
a retransmission would.
"""

import math
import struct
from collections import deque
from collections.abc import Iterable, Sequence
from copy import copy
from dataclasses import dataclass

from transport.udp.congestion import DATAGRAM_BYTES_MAX, CongestionController
from transport.udp.loss_counter import LossCounter
from transport.udp.path_mtu import DATAGRAM_BYTES_MIN, PathMtu
from transport.udp.reassembly import ReassemblyBuffer

PREFIX_BYTES = 17
_HEADER = struct.Struct(">QQIBBQIQB")
_ACK_RANGE = struct.Struct(">II")
_FLAG_FIN, _FLAG_ACK_REQUEST = 1, 2
_OVERHEAD_BYTES = PREFIX_BYTES + _HEADER.size
DATA_BYTES_MAX = DATAGRAM_BYTES_MAX - _OVERHEAD_BYTES
DATA_BYTES_MIN = DATAGRAM_BYTES_MIN - _OVERHEAD_BYTES
ACK_DELAY_SECONDS = 0.01
"""An acknowledgment is delayed for up to this long, so that it can be sent with data."""
ACK_THRESHOLD_BYTES = 2 * DATA_BYTES_MAX
"""Receiving this many bytes triggers an immediate acknowledgment."""
COPY_INTERVAL_SECONDS = 0.005
"""Interval between redundant copies of the latest data on a lossy path, if no new data follows."""
COPIES_MAX = 5
RESIDUAL_LOSS_TARGET = 0.001
"""Redundant copies are sent until the chance of losing all of them is at most this value."""
RESPONSE_TIMEOUT_SECONDS = 15.0
"""The stream times out when the peer has not responded for this long."""
UNRESPONSIVE_SECONDS = 0.6
"""Minimum time without a response before a peer counts as unresponsive.

A working peer may take this long to respond if its process is briefly paused.
"""
FALSE_ALARM_PROBABILITY = 1e-6
"""A silent peer counts as unresponsive once the probability that packet loss alone explains its
silence is below this value.
"""
ASSUMED_LOSS_MIN, ASSUMED_LOSS_MAX = 0.1, 0.55
"""Bounds on the round-trip loss rate that is assumed when detecting an unresponsive peer.

At least the minimum is assumed, because any path may suddenly start to lose that much. A path that
loses more than the maximum is unusable for play. The maximum is also assumed until enough datagrams
have been received for an estimate.
"""
BACKLOG_BYTES = 256 << 10
"""A writer blocks when the send buffer exceeds the congestion window by this many bytes."""
LOSS_MIN = 0.005
"""Below this loss rate a path counts as lossless, and no redundant copies are sent."""
PERSISTENT_CONGESTION_TIMEOUTS = 3
"""After this many consecutive retransmission timeouts, all data in flight is declared lost."""
SEND_TIMES_MAX = 4096
"""Maximum number of send timestamps kept for measuring the round-trip time.

It exceeds the number of datagrams in a full window.
"""
SEGMENTS_MAX = 2048
"""Maximum number of sent data segments that await a cumulative acknowledgment.

At the limit, no new data is sent. This bounds CPU time: each selective acknowledgment scans all the
segments, and a peer can force them to be one byte long. A full window of maximum-size datagrams
stays below the limit.
"""
REORDER_WINDOW = 32
"""A missing datagram counts as lost once a packet number that is this much higher has arrived.

The loss rate is averaged over the same number of datagrams.
"""


@dataclass(slots=True, eq=False)
class _Segment:
    """Range of stream bytes that was first sent in one datagram.

    `datagram_bytes` is the size charged to the congestion window, including headers.
    """

    start: int
    end: int
    sent_at: float
    datagram_bytes: int
    is_acked: bool = False
    is_lost: bool = False


class ReliableStream:
    """One end of a reliable byte stream over datagrams, as a state machine without I/O.

    It handles acknowledgments, retransmission and flow control. All times are seconds on a
    monotonic clock.
    """

    def __init__(self, prefix: bytes, now: float) -> None:
        """Create a stream whose datagrams start with `prefix` (type byte and connection ID)."""
        assert len(prefix) == PREFIX_BYTES, f"prefix has {len(prefix)} bytes"
        self.congestion = CongestionController(now)
        self.mtu = PathMtu()
        self.loss_counter = LossCounter()
        self.loss_rate = 0.0
        """Fraction of recently sent datagrams that were lost, as reported by the peer."""
        self.has_timed_out = False
        """True once the peer has failed to respond for 15 s."""
        self.deadline = math.inf
        """Time at which `datagrams_to_send` must be called next, unless another event comes
        first.
        """
        self._prefix = prefix
        # Sending state. `_send_buffer` starts at stream offset `_acked_offset`. The bytes before
        # `_sent_offset` have been sent at least once.
        self._send_buffer = bytearray()
        self._acked_offset = self._sent_offset = self._peer_limit = 0
        self._segments: deque[_Segment] = deque()
        self._lost_segments: deque[_Segment] = deque()
        self._fin_offset = math.inf
        self._sent_at = now
        self._awaits_response = False  # True while a response from the peer is expected.
        self._waiting_since = self.last_received_at = now
        self._retransmits = 0
        self._packet_number = self._packet_number_at_receive = 0
        # Packet number and send time of each unacknowledged datagram.
        self._send_times: deque[tuple[int, float]] = deque(maxlen=SEND_TIMES_MAX)
        # A probe is answered when this packet number or a later one is acknowledged. 0 means no
        # probe.
        self._probe_number = 0
        # The last packet number before datagrams became small, and the size limit until then.
        self._before_fallback = (0, PathMtu())
        # Receiving state.
        self._incoming = ReassemblyBuffer()
        self._peer_limit = self._advertised_limit = self._incoming.limit
        self._largest_received, self._largest_received_at = 0, now
        self._peer_fin_offset = math.inf
        self._incoming_loss = 0.0
        # Bit i is set if packet number `_largest_received - i` has been received.
        self._received_bitmap = (1 << REORDER_WINDOW) - 1
        self._bytes_since_ack = 0
        self._ack_at = math.inf

    # Application interface.

    @property
    def is_full(self) -> bool:
        """True if the send buffer is full and the writer must wait."""
        return len(self._send_buffer) > self.congestion.window + BACKLOG_BYTES

    @property
    def is_fully_acked(self) -> bool:
        """True if the peer has acknowledged all written data."""
        return not self._send_buffer

    @property
    def has_ended(self) -> bool:
        """True if the peer has finished its stream and all of its data has been read."""
        return self._incoming.next_offset >= self._peer_fin_offset and not self._incoming.has_ready

    @property
    def unresponsive_at(self) -> float:
        """Earliest time at which the peer can count as unresponsive, or infinity."""
        if not self._awaits_response:
            return math.inf
        queue_seconds = self.congestion.rto_max if self.congestion.has_long_queue else 0
        return self._waiting_since + UNRESPONSIVE_SECONDS + queue_seconds

    def is_unresponsive(self, now: float) -> bool:
        """Return True if a response is overdue and packet loss is unlikely to be the cause."""
        if now < self.unresponsive_at:
            return False
        loss_rate = 1 - (1 - self.loss_rate) * (1 - self._incoming_loss)
        if self._largest_received < 2 * REORDER_WINDOW:
            loss_rate = ASSUMED_LOSS_MAX
        loss_rate = min(max(loss_rate, ASSUMED_LOSS_MIN), ASSUMED_LOSS_MAX)
        return (
            loss_rate ** (self._packet_number - self._packet_number_at_receive)
            < FALSE_ALARM_PROBABILITY
        )

    def probe_sizes(self, now: float) -> Sequence[int]:
        """Return the sizes of the path MTU probes to send now. Call this at regular intervals.

        Probes are large, so they wait while data is overdue or the path has a long queue.
        """
        is_busy = self._retransmits > self._redundant_copies() or self.congestion.has_long_queue
        return () if is_busy else self.mtu.probe_sizes(now)

    def write(self, data: bytes) -> None:
        """Append `data` to the send buffer."""
        assert self._fin_offset is math.inf, "write called after finish"
        self._send_buffer += data

    def finish(self) -> None:
        """Mark the end of the outgoing stream.

        The marker occupies one stream byte, so it is acknowledged and retransmitted like data.
        """
        if self._fin_offset is math.inf:
            self._send_buffer += b"\0"
            self._fin_offset = self._acked_offset + len(self._send_buffer)

    def read(self, now: float) -> bytes:
        """Return all in-order data, or empty bytes if there is none or the stream has ended."""
        if not self._incoming.has_ready:
            return b""
        data = self._incoming.read()
        if self._incoming.limit - self._advertised_limit > self._incoming.window // 2:
            self._ack_at = self.deadline = now
        return data[:-1] if self._incoming.next_offset >= self._peer_fin_offset else data

    def request_ack(self) -> None:
        """Probe the peer, and repeat the probe until it is acknowledged."""
        self._probe_number = self._packet_number + 1

    def reset_path(self, now: float) -> None:
        """Reset congestion control for a new path, and retransmit all data in flight."""
        self._mark_lost(self._segments, now)
        self.congestion = CongestionController(now)
        self._retransmits = 0
        self.request_ack()

    # Network and timer interface.

    def datagrams_to_send(self, now: float) -> Sequence[bytes]:
        """Return the datagrams that are due at `now`, and update `deadline`."""
        datagrams: list[bytes] = []
        if not self._awaits_response:
            self._waiting_since = now
        if now >= self._retransmit_at():
            if now - self._waiting_since >= RESPONSE_TIMEOUT_SECONDS:
                self.has_timed_out, self.deadline = True, math.inf
                return ()
            datagrams.append(self._retransmit(now))
        pacing_at = math.inf
        while (span := self._next_range()) is not None:
            ready_at = self.congestion.next_send_time(now)
            if ready_at is None or ready_at > now:
                pacing_at = ready_at or math.inf
                break
            datagrams.append(self._send(*span, now))
        if now >= self._ack_at or self._probe_number > self._packet_number:
            datagrams.append(self._pack(self._sent_offset, self._sent_offset, now))
        retransmit_at = self._retransmit_at()
        self._awaits_response = retransmit_at < math.inf
        self.deadline = min(pacing_at, self._ack_at, retransmit_at)
        return datagrams

    def receive(self, datagram: bytes, now: float) -> None:
        """Process a datagram that has this stream's connection ID. Invalid ones are ignored."""
        if len(datagram) < _OVERHEAD_BYTES:
            return
        (
            number,
            largest_acked,
            ack_delay_us,
            loss,
            flags,
            acked_offset,
            window,
            offset,
            range_count,
        ) = _HEADER.unpack_from(datagram, PREFIX_BYTES)
        data_start = _OVERHEAD_BYTES + range_count * _ACK_RANGE.size
        if (
            largest_acked > self._packet_number
            or acked_offset > self._sent_offset
            or data_start > len(datagram)
        ):
            return
        self.loss_rate = loss / 255
        self.loss_counter.on_report(
            self.loss_rate,
            self._packet_number - self._packet_number_at_receive,
            now - self._waiting_since if self._awaits_response else 0,
        )
        self._waiting_since = self.last_received_at = now
        self._packet_number_at_receive = self._packet_number
        self._peer_limit = max(self._peer_limit, acked_offset + window)
        ack_ranges = [
            (acked_offset + first, acked_offset + end)
            for first, end in _ACK_RANGE.iter_unpack(datagram[_OVERHEAD_BYTES:data_start])
        ]
        self._on_ack(largest_acked, ack_delay_us / 1_000_000, acked_offset, ack_ranges, now)
        self._record_packet_number(number, now)
        if flags & _FLAG_FIN:
            self._peer_fin_offset = offset + len(datagram) - data_start
        if len(datagram) > data_start:
            self._on_data(offset, datagram[data_start:], now)
        elif flags & _FLAG_ACK_REQUEST:
            self._ack_at = now
        can_send = self._lost_segments or self._sent_offset < min(
            self._acked_offset + len(self._send_buffer), self._peer_limit
        )
        self.deadline = now if can_send else min(self.deadline, self._ack_at)

    def _on_data(self, offset: int, data: bytes, now: float) -> None:
        is_new = self._incoming.put(offset, data)
        self._bytes_since_ack += len(data)
        if not is_new or self._incoming.ranges or self._bytes_since_ack >= ACK_THRESHOLD_BYTES:
            self._ack_at = now
        else:
            self._ack_at = min(self._ack_at, now + ACK_DELAY_SECONDS)

    def _record_packet_number(self, number: int, now: float) -> None:
        """Record a received packet number and update the estimate of the incoming loss rate.

        A datagram counts as lost if it is still missing 32 packet numbers later.
        """
        advance = number - self._largest_received
        if advance <= 0:
            if -advance < REORDER_WINDOW and not self._received_bitmap >> -advance & 1:
                self._received_bitmap |= 1 << -advance
                self.loss_counter.on_packet(advance)
            return
        self.loss_counter.on_packet(advance)
        self._largest_received, self._largest_received_at = number, now
        advance = min(advance, 2 * REORDER_WINDOW)
        self._received_bitmap = self._received_bitmap << advance | 1
        received_count = (self._received_bitmap >> REORDER_WINDOW).bit_count()
        self._received_bitmap &= (1 << REORDER_WINDOW) - 1
        decay = (1 - 1 / REORDER_WINDOW) ** advance
        self._incoming_loss = self._incoming_loss * decay + (1 - received_count / advance) * (
            1 - decay
        )

    # Acknowledgment processing and loss detection.

    def _on_ack(
        self,
        largest_acked: int,
        ack_delay: float,
        acked_offset: int,
        ranges: Sequence[tuple[int, int]],
        now: float,
    ) -> None:
        """Process an acknowledgment: sample the RTT, free acknowledged data and detect losses."""
        sent_at = -math.inf
        while self._send_times and self._send_times[0][0] <= largest_acked:
            number, sent_at = self._send_times.popleft()
            if number == largest_acked:
                self.congestion.on_rtt_sample(max(now - sent_at - ack_delay, 0.0), now)
        if self._probe_number and largest_acked >= self._probe_number:
            self._probe_number = 0
        if acked_offset > self._acked_offset:
            if largest_acked <= self._before_fallback[0]:  # The large datagrams were only late.
                self.mtu = self._before_fallback[1]
            del self._send_buffer[: acked_offset - self._acked_offset]
            self._acked_offset, self._retransmits = acked_offset, 0
            while self._segments and self._segments[0].end <= acked_offset:
                self._mark_acked(self._segments.popleft())
        if ranges:
            self._on_ack_ranges(ranges, sent_at, now)

    def _mark_acked(self, segment: _Segment) -> None:
        if not segment.is_acked:
            segment.is_acked = True
            self.congestion.on_acked(0 if segment.is_lost else segment.datagram_bytes)

    def _on_ack_ranges(
        self, ranges: Sequence[tuple[int, int]], largest_acked_sent_at: float, now: float
    ) -> None:
        """Acknowledge the segments inside `ranges`, and declare overdue ones in the gaps lost."""
        overdue_at = largest_acked_sent_at - self.congestion.smoothed_rtt / 4
        index, last_end = 0, ranges[-1][1]
        overdue = []
        for segment in self._segments:
            if segment.start >= last_end:
                break
            while index < len(ranges) - 1 and ranges[index][1] < segment.end:
                index += 1
            if ranges[index][0] <= segment.start and segment.end <= ranges[index][1]:
                self._mark_acked(segment)
            elif segment.sent_at < overdue_at:
                overdue.append(segment)
        self._mark_lost(overdue, now)

    def _mark_lost(self, segments: Iterable[_Segment], now: float) -> None:
        """Declare unacknowledged `segments` lost and queue them for retransmission."""
        for segment in segments:
            if not (segment.is_acked or segment.is_lost):
                segment.is_lost = True
                self.congestion.on_lost(segment.datagram_bytes, segment.sent_at, now)
                self._lost_segments.append(segment)

    # Datagram construction.

    def _next_range(self) -> tuple[int, int] | None:
        """Return the byte range for the next datagram, or None. Lost data goes before new data."""
        while self._lost_segments and (
            self._lost_segments[0].is_acked or not self._lost_segments[0].is_lost
        ):
            self._lost_segments.popleft()
        if self._lost_segments:
            segment = self._lost_segments[0]
            start = max(segment.start, self._acked_offset)
            return start, max(segment.end, min(start + self._payload_capacity(), self._sent_offset))
        written = self._acked_offset + len(self._send_buffer)
        end = min(self._sent_offset + self._room(), written, self._peer_limit)
        if end <= self._sent_offset or len(self._segments) >= SEGMENTS_MAX:
            return None
        if self.congestion.has_long_queue:
            return self._sent_offset, end
        return min(self._sent_offset, max(self._acked_offset, end - self._payload_capacity())), end

    def _room(self) -> int:
        """Return the number of bytes that a datagram has for ACK ranges and data."""
        return self.mtu.datagram_bytes - _OVERHEAD_BYTES

    def _payload_capacity(self) -> int:
        ranges_bytes = _ACK_RANGE.size * len(self._incoming.ranges)
        return max(self._room() - ranges_bytes, DATA_BYTES_MIN)

    def _send(self, start: int, end: int, now: float) -> bytes:
        datagram = self._pack(start, end, now)
        datagram_bytes = len(datagram)
        self.congestion.on_sent(datagram_bytes)
        if end > self._sent_offset:
            self._segments.append(_Segment(self._sent_offset, end, now, datagram_bytes))
            self._sent_offset = end
        while (
            self._lost_segments
            and start <= max(self._lost_segments[0].start, self._acked_offset)
            and self._lost_segments[0].end <= end
        ):
            segment = self._lost_segments.popleft()
            segment.is_lost, segment.sent_at, segment.datagram_bytes = False, now, datagram_bytes
            datagram_bytes = 0
        self._sent_at = now
        return datagram

    def _retransmit_at(self) -> float:
        """Return the time of the next redundant copy, retransmission or probe, or infinity."""
        is_probing = 0 < self._probe_number <= self._packet_number
        is_blocked = self._send_buffer and self._peer_limit <= self._sent_offset
        if not (self._sent_offset > self._acked_offset or is_probing or is_blocked):
            return math.inf
        copies = self._redundant_copies()
        if self._retransmits < copies:
            return self._sent_at + COPY_INTERVAL_SECONDS
        backoff = 1 << min((self._retransmits - copies) // 2, 6)
        timeout = min(backoff * self.congestion.rto, self.congestion.rto_max)
        return self._sent_at + ACK_DELAY_SECONDS + timeout

    def _redundant_copies(self) -> int:
        """Return how many redundant copies of the latest data to send before an ACK is due."""
        fits_one_datagram = self._sent_offset - self._acked_offset <= self._room()
        has_queue = self.congestion.is_queueing or self.congestion.has_long_queue
        if self.loss_rate < LOSS_MIN or not fits_one_datagram or has_queue:
            return 0
        return min(
            math.ceil(math.log(RESIDUAL_LOSS_TARGET) / math.log(min(self.loss_rate, 0.9))) - 1,
            COPIES_MAX,
        )

    def _retransmit(self, now: float) -> bytes:
        self._retransmits += 1
        timeouts = self._retransmits - self._redundant_copies()
        if self._sent_offset == self._acked_offset:
            self.request_ack()
        elif timeouts == PERSISTENT_CONGESTION_TIMEOUTS:
            self._mark_lost(self._segments, now)
            self.congestion.on_persistent_congestion()
        if (
            timeouts >= PERSISTENT_CONGESTION_TIMEOUTS
            and min(self._sent_offset - self._acked_offset, self._room()) > DATA_BYTES_MIN
        ):
            self._use_smallest_datagrams(now)
        self._sent_at = now
        end = min(self._sent_offset, self._acked_offset + self._payload_capacity())
        return self._pack(self._acked_offset, end, now)

    def _use_smallest_datagrams(self, now: float) -> None:
        """Queue all unacknowledged data again, split to fit datagrams of the minimum size.

        This gets the data through if the network path silently drops larger datagrams.
        """
        if self.mtu.datagram_bytes > DATAGRAM_BYTES_MIN:
            self._before_fallback = (self._packet_number, copy(self.mtu))
        self.mtu.fall_back()
        self._mark_lost(self._segments, now)
        self._segments = deque(
            _Segment(start, min(start + DATA_BYTES_MIN, segment.end), now, 0, is_lost=True)
            for segment in self._segments
            if not segment.is_acked
            for start in range(max(segment.start, self._acked_offset), segment.end, DATA_BYTES_MIN)
        )
        self._lost_segments = self._segments.copy()

    def _pack(self, start: int, end: int, now: float) -> bytes:
        """Build a datagram with stream bytes `start` to `end` and as many ACK ranges as fit."""
        self._packet_number += 1
        self._send_times.append((self._packet_number, now))
        incoming = self._incoming
        ranges = incoming.ranges
        ack_ranges = ranges[: (self._room() - (end - start)) // _ACK_RANGE.size]
        if len(ack_ranges) == len(ranges) or start == end:
            self._ack_at, self._bytes_since_ack = math.inf, 0
        self._advertised_limit = incoming.limit
        header = _HEADER.pack(
            self._packet_number,
            self._largest_received,
            min(int((now - self._largest_received_at) * 1_000_000), 0xFFFFFFFF),
            int(self._incoming_loss * 255),
            (_FLAG_FIN if start < end == self._fin_offset else 0)
            | (_FLAG_ACK_REQUEST if self._probe_number else 0),
            incoming.next_offset,
            incoming.limit - incoming.next_offset,
            start,
            len(ack_ranges),
        )
        for first, last in ack_ranges:
            header += _ACK_RANGE.pack(first - incoming.next_offset, last - incoming.next_offset)
        base = self._acked_offset
        return self._prefix + header + self._send_buffer[start - base : end - base]
