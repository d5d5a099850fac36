"""Per-peer work budget: limits the CPU time that each peer can consume (PROTOCOL 8).

Each message is charged to its sender for the signatures verified, the blocks read, and the bytes
received and sent in response. If handling it takes longer than that estimate, as on a slow or busy
machine, the measured time is charged instead. A peer that exceeds its budget has its messages
postponed and handled later in order. An honest peer that is catching up is thus only slowed down.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import TypeAlias

from consensus.crypto.signing import PublicKey, Verify
from consensus.protocol.validators import faults_tolerated
from consensus.simplex.chain import LoadBlock
from node.replica.effects import PeerId

# CPU time on one core of a rented server, in microseconds, from `python -m bench.messages`.
MESSAGE_US = 60
"""Base cost of any message: receiving, parsing and dispatching it."""
SIGNATURE_US = 180
"""Cost of one Ed25519 signature verification."""
BLOCK_US = 25
"""Cost of adding one block to a response."""
READ_US = 90
"""Additional cost of reading a block from the store and verifying its row hash."""
KIB_US = 8
"""Cost of parsing 1 KiB, or of reading, encoding and encrypting it."""
STATE_KIB_US = 40
"""Cost of serving 1 KiB of a snapshot as leaves with Merkle paths."""
MALFORMED_KIB_US = 40
"""Worst-case cost of rejecting 1 KiB of malformed data."""

COALITION_TIME_DIVISOR = 3
"""The largest tolerated coalition of Byzantine peers may use one third of a node's time. Network
and disk overhead cannot be measured per message and comes on top, which still leaves more than half
for the other peers.
"""
BURST_MS = 250
"""A peer can save up unused budget for this long."""
POSTPONED_FRAMES_MAX = 256
"""Maximum postponed frames per peer; further frames are dropped. A runtime that stops reading from
a postponed peer never reaches this limit.
"""

Frames: TypeAlias = Sequence[tuple[PeerId, bytes]]


class Stopwatch:
    """Measures the time spent on a message, with its estimated cost as the lower bound."""

    __slots__ = ("read_ns",)

    def __init__(self, read_ns: Callable[[], int] = lambda: 0) -> None:
        """Use `read_ns` as the clock. With the default, only the estimated costs are charged."""
        self.read_ns = read_ns

    def elapsed_us(self, since_ns: int, estimate_us: int) -> int:
        """Return the microseconds since the reading `since_ns`, but at least `estimate_us`."""
        return max(estimate_us, (self.read_ns() - since_ns) // 1_000)


class PeerBudget:
    """Charges each peer for the work that it causes, and postpones peers that are over budget."""

    __slots__ = (
        "_cost_multiplier",
        "_load_block",
        "_spent_until_us",
        "_stopwatch",
        "_verify",
        "postponed",
        "total_us",
    )

    def __init__(self, verify: Verify, load_block: LoadBlock, stopwatch: Stopwatch) -> None:
        """Wrap `verify` and `load_block` so that their cost is charged to the current peer."""
        self._stopwatch = stopwatch
        self._verify = verify
        self._load_block = load_block
        self._spent_until_us: dict[
            int, int
        ] = {}  # peer -> monotonic time until which its budget is spent
        self.set_member_count(0)
        self.total_us = 0
        """Total estimated cost of all work so far, for all peers."""
        self.postponed: dict[int, deque[bytes]] = {}
        """The postponed frames of each peer that has exceeded its budget."""

    def verify(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        """Verify a signature and record the cost."""
        self.total_us += SIGNATURE_US
        return self._verify(key, message, signature)

    def load_block(self, block_hash: bytes) -> tuple[bytes, bytes, bytes] | None:
        """Read a block from the store by hash and record the cost."""
        block = self._load_block(block_hash)
        self.total_us += READ_US
        if block is not None:
            self.total_us += sum(map(len, block)) * KIB_US >> 10
        return block

    def charge_blocks(self, count: int) -> None:
        """Record the cost of serving `count` blocks to a peer."""
        self.total_us += count * BLOCK_US

    def charge_state(self, response: bytes) -> None:
        """Record the cost of building a state sync response."""
        self.total_us += len(response) * STATE_KIB_US >> 10

    def charge_malformed(self, frame: bytes) -> None:
        """Record the cost of rejecting a malformed frame."""
        self.total_us += len(frame) * MALFORMED_KIB_US >> 10

    def charge_send(self, peer: int, frame: bytes) -> None:
        """Charge a peer for a frame sent only to it, whether requested or sent as catch-up."""
        work_us = MESSAGE_US + (len(frame) * KIB_US >> 10)
        self.total_us += work_us
        self._spent_until_us[peer] = (
            self._spent_until_us.get(peer, 0) + work_us * self._cost_multiplier
        )

    def set_member_count(self, members: int) -> None:
        """Resize the budgets so that a Byzantine coalition gets at most a third of the time."""
        self._cost_multiplier = COALITION_TIME_DIVISOR * max(1, faults_tolerated(members))

    def schedule(self, batch: Frames, now_ms: int) -> Iterator[tuple[PeerId, bytes]]:
        """Yield the frames that may be handled now, previously postponed frames first.

        The work that the caller does before it requests the next frame is charged to the sender.
        The charge comes afterwards, so a peer can overdraw its budget by one message.
        """
        now_us, spent_until_us = now_ms * 1_000, self._spent_until_us
        for peer, frame in (*self._release(now_us), *batch) if self.postponed else batch:
            if spent_until_us.get(peer, 0) > now_us:
                queue = self.postponed.setdefault(peer, deque())
                if len(queue) < POSTPONED_FRAMES_MAX:
                    queue.append(frame)
                continue
            before_us, since_ns = self.total_us, self._stopwatch.read_ns()
            yield peer, frame
            self.total_us += MESSAGE_US + (len(frame) * KIB_US >> 10)
            work_us = self._stopwatch.elapsed_us(since_ns, self.total_us - before_us)
            since_us = max(spent_until_us.get(peer, 0), now_us - BURST_MS * 1_000)
            spent_until_us[peer] = since_us + work_us * self._cost_multiplier

    def _release(self, now_us: int) -> Frames:
        """Remove and return the postponed frames of peers whose budget has recovered."""
        due = [peer for peer in self.postponed if self._spent_until_us[peer] <= now_us]
        return [(PeerId(peer), frame) for peer in due for frame in self.postponed.pop(peer)]

    @property
    def deadline_ms(self) -> int | None:
        """Monotonic time at which the next postponed peer may be served, or None."""
        if not self.postponed:
            return None
        return min(-(-self._spent_until_us[peer] // 1_000) for peer in self.postponed)
