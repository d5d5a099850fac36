"""A reliable stream of bytes over datagrams that get lost, doubled and reordered (PROTOCOL 14.1).

Without I/O: datagrams and the time go in, datagrams and the next deadline come out. Each datagram is
filled up with the bytes before its own that nobody has confirmed yet. So of a table's small messages
one that is lost is mostly there with the next, a round trip before anybody could ask for it.
"""

import math
import struct
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from transport.udp.congestion import DATAGRAM_BYTES_MAX, WAIT_SECONDS_MAX, CongestionController
from transport.udp.reassembly import ReassemblyBuffer

PREFIX_BYTES = 17
_HEAD = struct.Struct(">QQIBBQIQB")
_RUN = struct.Struct(">II")
_ENDS, _ASKS = 1, 2
DATA_BYTES_MAX = DATAGRAM_BYTES_MAX - PREFIX_BYTES - _HEAD.size
ANSWER_SECONDS = 0.01
"""An answer waits so long for something to go with it."""
ANSWER_BYTES = 2 * DATA_BYTES_MAX
"""An answer to so much does not wait."""
COPY_SECONDS = 0.005
"""On a road that loses, what was sent last is repeated so soon if nothing follows that carries it."""
COPIES_MAX = 5
MISSED = 0.001
"""Copies are made until no more than this share of messages has to wait for a round trip."""
GIVE_UP_SECONDS = 15.0
"""Without any answer for so long, the other end is gone."""
SILENT_SECONDS = 0.6
"""A stopped process may be so late with an answer."""
UNEXPLAINED = 1e-6
"""An end is silent if losses would explain it no more often than that."""
MISSED_MIN, MISSED_MAX = 0.1, 0.55
"""Of questions and answers on a road: any may begin to lose the least, and nobody plays on one that loses
more than the greatest, which holds where little is known."""
BACKLOG_BYTES = 256 << 10
"""What may wait to be sent, beside one window, before a writer has to."""
LOSS_MIN = 0.005
"""A road that loses less is taken for one that loses nothing."""
STALLED_REPEATS = 3
"""After so many questions without an answer all that was under way counts as lost."""
TIMES_MAX = 4096
"""Datagrams that can be told of at once; a window has fewer."""
SEEN_NUMBERS = 32
"""So far back a datagram may be overtaken without being lost; over as many losses are averaged."""


@dataclass(slots=True, eq=False)
class _Piece:
    """Bytes that went out first with one datagram, which had `cost` bytes in all."""

    begin: int
    end: int
    sent_at: float
    cost: int
    arrived: bool = False
    missed: bool = False


class ReliableStream:
    """One end of a stream. Times are seconds of any clock that never goes back."""

    def __init__(self, prefix: bytes, now: float) -> None:
        """Begin; `prefix` stands before every datagram that goes out."""
        assert len(prefix) == PREFIX_BYTES, f"a prefix of {len(prefix)} bytes"
        self.pace = CongestionController(now)
        self.lost = 0.0
        """The share of what this end sent lately that did not arrive, as the other one sees it."""
        self.over = False
        """Whether the other end has not answered for 15 s."""
        self.deadline = math.inf
        """When `datagrams` has to be called again, if nothing happens before."""
        self._prefix = prefix
        # What goes out: `_stream` are the bytes from `_confirmed` on, those before `_sent` went out.
        self._stream = bytearray()
        self._confirmed = self._sent = self._allowed = 0
        self._pieces: deque[_Piece] = deque()
        self._missed: deque[_Piece] = deque()
        self._ends_at = math.inf
        self._sent_at = now
        self._is_owed = False  # whether the other end should say something, and is silent since
        self._owed_since = self.heard_at = now
        self._repeats = 0
        self._number = self._number_heard = 0
        self._times: deque[tuple[int, float]] = deque()  # of numbers that nobody has told of yet
        self._question = 0  # the number from which on an answer is wanted, 0 if none is
        # What comes in.
        self._incoming = ReassemblyBuffer()
        self._allowed = self._told_limit = self._incoming.limit
        self._newest, self._newest_at = 0, now
        self._last_byte = math.inf
        self._incoming_loss = 0.0
        self._seen = (1 << SEEN_NUMBERS) - 1  # bit i says whether the newest number less i has come
        self._unanswered = 0
        self._answer_at = math.inf

    # Whoever uses the stream.

    @property
    def is_full(self) -> bool:
        """Whether whoever writes has to wait."""
        return len(self._stream) > self.pace.window + BACKLOG_BYTES

    @property
    def is_confirmed(self) -> bool:
        """Whether the other end has everything."""
        return not self._stream

    @property
    def has_ready(self) -> bool:
        """Whether `read` has something to say."""
        return self._incoming.has_ready

    @property
    def has_ended(self) -> bool:
        """Whether the other end has said all, and it was read."""
        return self._incoming.taken >= self._last_byte and not self._incoming.has_ready

    @property
    def silent_at(self) -> float:
        """Until when the other end has to say something."""
        return self._owed_since + SILENT_SECONDS if self._is_owed else math.inf

    def is_silent(self, now: float) -> bool:
        """Whether the other end should have said something by now, whatever the road loses."""
        if now < self.silent_at:
            return False
        missed = 1 - (1 - self.lost) * (1 - self._incoming_loss)
        if self._newest < 2 * SEEN_NUMBERS:
            missed = MISSED_MAX
        missed = min(max(missed, MISSED_MIN), MISSED_MAX)
        return missed ** (self._number - self._number_heard) < UNEXPLAINED

    def write(self, data: bytes) -> None:
        """Let bytes go out behind those before."""
        assert self._ends_at is math.inf, "nothing follows the end"
        self._stream += data

    def finish(self) -> None:
        """Say that nothing follows; a byte of its own tells it, so it arrives like the others."""
        if self._ends_at is math.inf:
            self._stream += b"\0"
            self._ends_at = self._confirmed + len(self._stream)

    def read(self, now: float) -> bytes:
        """Return all that arrived in order; nothing if that is the end or nothing has."""
        if not self._incoming.has_ready:
            return b""
        data = self._incoming.read()
        if self._incoming.limit - self._told_limit > self._incoming.room // 2:
            self._answer_at = self.deadline = now
        return data[:-1] if self._incoming.taken >= self._last_byte else data

    def ask(self) -> None:
        """Have the other end say something soon, however often it has to be asked."""
        self._question = self._number + 1

    def move(self, now: float) -> None:
        """Begin anew on another road: what was under way on the old one may be lost."""
        self._miss(self._pieces, now)
        self.pace = CongestionController(now)
        self._repeats = 0
        self.ask()

    # The network and the clock.

    def datagrams(self, now: float) -> Sequence[bytes]:
        """Return what is to be sent now, and set the next deadline."""
        made: list[bytes] = []
        if not self._is_owed:
            self._owed_since = now
        if now >= self._repeat_at():
            if now - self._owed_since >= GIVE_UP_SECONDS:
                self.over, self.deadline = True, math.inf
                return ()
            made.append(self._repeat(now))
        pace_at = math.inf
        while (span := self._next()) is not None:
            ready_at = self.pace.ready_at(now)
            if ready_at is None or ready_at > now:
                pace_at = ready_at or math.inf
                break
            made.append(self._send(*span, now))
        if now >= self._answer_at or self._question > self._number:
            made.append(self._pack(self._sent, self._sent, now))
        repeat_at = self._repeat_at()
        self._is_owed = repeat_at < math.inf
        self.deadline = min(pace_at, self._answer_at, repeat_at)
        return made

    def receive(self, datagram: bytes, now: float) -> None:
        """Take a datagram with this end's id, and forget it if it makes no sense."""
        if len(datagram) < PREFIX_BYTES + _HEAD.size:
            return
        number, newest, held_us, loss, flags, taken, room, offset, runs = _HEAD.unpack_from(
            datagram, PREFIX_BYTES
        )
        begin = PREFIX_BYTES + _HEAD.size + runs * _RUN.size
        if newest > self._number or taken > self._sent or begin > len(datagram):
            return
        self._owed_since = self.heard_at = now
        self._number_heard = self._number
        self.lost = loss / 255
        self._allowed = max(self._allowed, taken + room)
        told = [
            (taken + first, taken + end)
            for first, end in _RUN.iter_unpack(datagram[PREFIX_BYTES + _HEAD.size : begin])
        ]
        self._take_answer(newest, held_us / 1_000_000, taken, told, now)
        self._count(number, now)
        if flags & _ENDS:
            self._last_byte = offset + len(datagram) - begin
        if len(datagram) > begin:
            self._take_data(offset, datagram[begin:], now)
        elif flags & _ASKS:
            self._answer_at = now
        can_go = self._missed or self._sent < min(
            self._confirmed + len(self._stream), self._allowed
        )
        self.deadline = now if can_go else min(self.deadline, self._answer_at)

    def _take_data(self, offset: int, data: bytes, now: float) -> None:
        is_news = self._incoming.put(offset, data)
        self._unanswered += len(data)
        if not is_news or self._incoming.runs or self._unanswered >= ANSWER_BYTES:
            self._answer_at = now
        else:
            self._answer_at = min(self._answer_at, now + ANSWER_SECONDS)

    def _count(self, number: int, now: float) -> None:
        """Take note of a number; what has not come when 32 later ones have is lost."""
        newer = number - self._newest
        if newer <= 0:
            self._seen |= 1 << -newer if -newer < SEEN_NUMBERS else 0
            return
        self._newest, self._newest_at = number, now
        newer = min(newer, 2 * SEEN_NUMBERS)
        self._seen = self._seen << newer | 1
        arrived = (self._seen >> SEEN_NUMBERS).bit_count()
        self._seen &= (1 << SEEN_NUMBERS) - 1
        kept = (1 - 1 / SEEN_NUMBERS) ** newer
        self._incoming_loss = self._incoming_loss * kept + (1 - arrived / newer) * (1 - kept)

    # What was sent.

    def _take_answer(
        self, newest: int, held: float, taken: int, runs: Sequence[tuple[int, int]], now: float
    ) -> None:
        """Learn what has arrived, and from that what has not."""
        sent_at = -math.inf
        while self._times and self._times[0][0] <= newest:
            number, sent_at = self._times.popleft()
            if number == newest:
                self.pace.measured(max(now - sent_at - held, 0.0), now)
        if self._question and newest >= self._question:
            self._question = 0
        if taken > self._confirmed:
            del self._stream[: taken - self._confirmed]
            self._confirmed, self._repeats = taken, 0
            while self._pieces and self._pieces[0].end <= taken:
                self._arrive(self._pieces.popleft())
        if runs:
            self._compare(runs, sent_at, now)

    def _arrive(self, piece: _Piece) -> None:
        if not piece.arrived:
            piece.arrived = True
            self.pace.arrived(0 if piece.missed else piece.cost)

    def _compare(self, runs: Sequence[tuple[int, int]], newest_at: float, now: float) -> None:
        """Find the pieces that lie in a run, and those that are missing between them."""
        overdue_at = newest_at - self.pace.round_trip / 4
        at, last = 0, runs[-1][1]
        missed = []
        for piece in self._pieces:
            if piece.begin >= last:
                break
            while at < len(runs) - 1 and runs[at][1] < piece.end:
                at += 1
            if runs[at][0] <= piece.begin and piece.end <= runs[at][1]:
                self._arrive(piece)
            elif piece.sent_at < overdue_at:
                missed.append(piece)
        self._miss(missed, now)

    def _miss(self, pieces: Iterable[_Piece], now: float) -> None:
        """Let pieces go out again."""
        for piece in pieces:
            if not (piece.arrived or piece.missed):
                piece.missed = True
                self.pace.lost(piece.cost, piece.sent_at, now)
                self._missed.append(piece)

    # What goes out.

    def _next(self) -> tuple[int, int] | None:
        """Return the bytes for the next datagram: what was missed, else what is new."""
        while self._missed and (self._missed[0].arrived or not self._missed[0].missed):
            self._missed.popleft()
        if self._missed:
            piece = self._missed[0]
            return piece.begin, max(piece.end, min(piece.begin + self._room(), self._sent))
        written = self._confirmed + len(self._stream)
        end = min(self._sent + DATA_BYTES_MAX, written, self._allowed)
        if end <= self._sent:
            return None
        return min(self._sent, max(self._confirmed, end - self._room())), end

    def _room(self) -> int:
        return DATA_BYTES_MAX - _RUN.size * len(self._incoming.runs)

    def _send(self, begin: int, end: int, now: float) -> bytes:
        datagram = self._pack(begin, end, now)
        cost = len(datagram)
        self.pace.sent(cost)
        if end > self._sent:
            self._pieces.append(_Piece(self._sent, end, now, cost))
            self._sent = end
        while self._missed and begin <= self._missed[0].begin and self._missed[0].end <= end:
            piece = self._missed.popleft()
            piece.missed, piece.sent_at, piece.cost = False, now, cost
            cost = 0
        self._sent_at = now
        return datagram

    def _repeat_at(self) -> float:
        """Return when it is time to send again what was sent, or to ask again."""
        is_asked = 0 < self._question <= self._number
        is_held_up = self._stream and self._allowed <= self._sent
        if not (self._sent > self._confirmed or is_asked or is_held_up):
            return math.inf
        copies = self._copies()
        if self._repeats < copies:
            return self._sent_at + COPY_SECONDS
        times = 1 << min((self._repeats - copies) // 2, 6)
        return self._sent_at + ANSWER_SECONDS + min(times * self.pace.wait, WAIT_SECONDS_MAX)

    def _copies(self) -> int:
        """Return how often what was sent last is repeated before an answer could be here."""
        is_little = self._sent - self._confirmed <= DATA_BYTES_MAX
        if self.lost < LOSS_MIN or not is_little or self.pace.is_queueing:
            return 0
        return min(math.ceil(math.log(MISSED) / math.log(min(self.lost, 0.9))) - 1, COPIES_MAX)

    def _repeat(self, now: float) -> bytes:
        self._repeats += 1
        if self._sent == self._confirmed:
            self.ask()
        elif self._repeats == self._copies() + STALLED_REPEATS:
            self._miss(self._pieces, now)
            self.pace.stalled()
        self._sent_at = now
        end = min(self._sent, self._confirmed + self._room())
        return self._pack(self._confirmed, end, now)

    def _pack(self, begin: int, end: int, now: float) -> bytes:
        """Make a datagram with these bytes and with all that is to be answered, as far as it fits."""
        self._number += 1
        self._times.append((self._number, now))
        if len(self._times) > TIMES_MAX:
            self._times.popleft()
        incoming = self._incoming
        runs = incoming.runs
        told = runs[: (DATA_BYTES_MAX - (end - begin)) // _RUN.size]
        if len(told) == len(runs):
            self._answer_at, self._unanswered = math.inf, 0
        self._told_limit = incoming.limit
        head = _HEAD.pack(
            self._number,
            self._newest,
            min(int((now - self._newest_at) * 1_000_000), 0xFFFFFFFF),
            int(self._incoming_loss * 255),
            (_ENDS if begin < end == self._ends_at else 0) | (_ASKS if self._question else 0),
            incoming.taken,
            incoming.limit - incoming.taken,
            begin,
            len(told),
        )
        at = self._confirmed
        return b"".join(
            (
                self._prefix,
                head,
                *(_RUN.pack(first - incoming.taken, last - incoming.taken) for first, last in told),
                self._stream[begin - at : end - at],
            )
        )
