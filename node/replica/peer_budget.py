"""What peers make this node do, and how much of it one of them may (PROTOCOL 8).

Each message is charged for what it took here: signatures that were verified, blocks that were read,
bytes that came and that were made for an answer. A slow or busy machine measures itself what a message
takes, and charges that if it is more. Whoever has used up its allowance waits, and what it
says with it, in order; nothing of it is lost, so a peer that catches up honestly is only slowed down.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import TypeAlias

from consensus.crypto.signing import PublicKey, Verify
from consensus.protocol.validators import faults_tolerated
from consensus.simplex.chain import LoadBlock
from node.replica.effects import PeerId

# Processor time on one core of a rented server, in microseconds: `python -m bench.messages`.
MESSAGE_US = 60
"""Any message: its link, its parsing, and a look at what it is about."""
SIGNATURE_US = 180
"""One Ed25519 verification."""
BLOCK_US = 25
"""One block that is put into an answer."""
READ_US = 90
"""The same block, if it has to come from the store, where its row is checked."""
KIB_US = 8
"""1 KiB that is parsed, or read, encoded and encrypted."""
KIB_OF_STATE_US = 40
"""1 KiB of a state, cut into leaves with their paths."""
KIB_OF_JUNK_US = 40
"""1 KiB that is no message, at its worst."""

THIRD = 3
"""So much of a node's time is for as many peers as may cheat together: with what links and disk add to
it, which nobody can measure for each message, the others have more than half."""
BURST_MS = 250
"""What a peer has not used in so long is still its own."""
WAITING_FRAMES_MAX = 256
"""Of one peer: more than a runtime hands over that leaves alone who waits. Further ones are dropped."""

Frames: TypeAlias = Sequence[tuple[PeerId, bytes]]


class Stopwatch:
    """Says what a message took on this machine: its price at least."""

    __slots__ = ("read_ns",)

    def __init__(self, read_ns: Callable[[], int] = lambda: 0) -> None:
        """Measure by this clock; without one the prices alone count."""
        self.read_ns = read_ns

    def took_us(self, since_ns: int, price_us: int) -> int:
        """Return what it took that began at this reading."""
        return max(price_us, (self.read_ns() - since_ns) // 1_000)


class PeerBudget:
    """Measures the work for each peer's messages, and says whose turn it is."""

    __slots__ = (
        "_load_block",
        "_paid_us",
        "_shares",
        "_stopwatch",
        "_verify",
        "done_us",
        "waiting",
    )

    def __init__(self, verify: Verify, load_block: LoadBlock, stopwatch: Stopwatch) -> None:
        """Measure what is done with these; nothing was yet."""
        self._stopwatch = stopwatch
        self._verify = verify
        self._load_block = load_block
        self._paid_us: dict[int, int] = {}  # until when a peer has had its share, monotonic
        self.count_members(0)
        self.done_us = 0
        """All work so far, whoever asked for it."""
        self.waiting: dict[int, deque[bytes]] = {}
        """What peers have said that used up their allowance."""

    def verify(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        """Verify a signature."""
        self.done_us += SIGNATURE_US
        return self._verify(key, message, signature)

    def load_block(self, wanted: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Read a block from the store."""
        found = self._load_block(wanted)
        self.done_us += READ_US
        if found is not None:
            self.done_us += sum(map(len, found)) * KIB_US >> 10
        return found

    def serve_blocks(self, count: int) -> None:
        """Count blocks that somebody asks for."""
        self.done_us += count * BLOCK_US

    def serve_state(self, answer: bytes) -> None:
        """Count an answer with parts of a state."""
        self.done_us += len(answer) * KIB_OF_STATE_US >> 10

    def refuse(self, frame: bytes) -> None:
        """Count what could not be parsed."""
        self.done_us += len(frame) * KIB_OF_JUNK_US >> 10

    def send(self, peer: int, frame: bytes) -> None:
        """Charge a peer for what is said to it alone, whether it asked or needs help."""
        work_us = MESSAGE_US + (len(frame) * KIB_US >> 10)
        self.done_us += work_us
        self._paid_us[peer] = self._paid_us.get(peer, 0) + work_us * self._shares

    def count_members(self, members: int) -> None:
        """Take note of how many belong to the table: all who may cheat get a third of the time."""
        self._shares = THIRD * max(1, faults_tolerated(members))

    def turns(self, batch: Frames, now_ms: int) -> Iterator[tuple[PeerId, bytes]]:
        """Yield what may be handled now, first what has waited; its handling is charged to its sender.

        A message is charged when it is done, so a peer may owe for one.
        """
        now_us, paid_us = now_ms * 1_000, self._paid_us
        for peer, frame in (*self._released(now_us), *batch) if self.waiting else batch:
            if paid_us.get(peer, 0) > now_us:
                waiting = self.waiting.setdefault(peer, deque())
                if len(waiting) < WAITING_FRAMES_MAX:
                    waiting.append(frame)
                continue
            before_us, since_ns = self.done_us, self._stopwatch.read_ns()
            yield peer, frame
            self.done_us += MESSAGE_US + (len(frame) * KIB_US >> 10)
            work_us = self._stopwatch.took_us(since_ns, self.done_us - before_us)
            since_us = max(paid_us.get(peer, 0), now_us - BURST_MS * 1_000)
            paid_us[peer] = since_us + work_us * self._shares

    def _released(self, now_us: int) -> Frames:
        """Return what those have said who need not wait any more, or not for all of it."""
        due = [peer for peer in self.waiting if self._paid_us[peer] <= now_us]
        return [(PeerId(peer), frame) for peer in due for frame in self.waiting.pop(peer)]

    @property
    def deadline_ms(self) -> int | None:
        """When the next one that waits has its turn, monotonic milliseconds."""
        if not self.waiting:
            return None
        return min(-(-self._paid_us[peer] // 1_000) for peer in self.waiting)
