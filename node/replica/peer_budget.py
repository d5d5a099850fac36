"""Per-peer work budget: limits the CPU time that each peer can consume (PROTOCOL 8).

Each message is charged to its sender for the signatures verified, the blocks read, and the bytes
received and sent in response. If handling it takes longer than that estimate, as on a slow or busy
machine, the measured time is charged instead. A peer that exceeds its budget has its messages
postponed and handled later in order. An honest peer that is catching up is thus only slowed down.

Each validator has its own budget. All other peers share one, because their number says nothing
about how many of them are honest. They take turns by start-time fair queuing: the peer that has
recently caused the least work is served first.

A node must relay guests' actions, however many a cheater invents, so it is not charged for them.
They wait in queues of their own, where they delay no other frame, and use one budget for all
guests. The peers that relay them take turns in the same way.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from itertools import chain
from typing import TypeAlias

from consensus.crypto.signing import PublicKey, Verify
from consensus.protocol.messages import GUEST_BATCH_BYTES_MAX, FrameType
from consensus.protocol.validators import faults_tolerated
from consensus.simplex.chain import LoadBlock
from node.replica.effects import PeerId

# CPU time on one core of a rented server, in microseconds, from `python -m bench.messages`.
MESSAGE_US = 60
"""Base CPU cost of any message, in microseconds: receiving, parsing and dispatching it."""
SIGNATURE_US = 180
"""Cost of one Ed25519 signature verification."""
BLOCK_US = 25
"""CPU cost, in microseconds, of adding one block to the response to a peer's request."""
READ_US = 90
"""CPU cost, in microseconds, of reading one block from the store and verifying its row hash."""
KIB_US = 8
"""Cost of parsing 1 KiB, or of reading, encoding and encrypting it."""
STATE_KIB_US = 40
"""CPU cost, in microseconds, of building 1 KiB of a state sync response (leaves, Merkle paths)."""
MALFORMED_KIB_US = 40
"""Worst-case cost of rejecting 1 KiB of malformed data."""
BATCHED_US = 10
"""Cost of each action in a batch, without its signature: decoding it and finding it known."""
EXECUTION_US, MEMBER_US, ACTION_US, OPERATION_US = 500, 1, 100, 16
"""Cost of executing a block, plus that for each member of the table, action and operation."""

COALITION_TIME_DIVISOR = 3
"""Limits any f Byzantine validators together to one third of a node's processing time.

Network and disk overhead is not included, because it cannot be measured per message.
"""
FOLLOWERS_TIME_DIVISOR = 4
"""Limits all non-validator peers together to a quarter of a node's processing time.

That is enough for about 1,000 actions per second.
"""
GUESTS_TIME_DIVISOR = 4
"""Limits all relayed actions of guests together to a quarter of a node's processing time.

With the two limits above, that leaves at least a sixth of the time for other work. See
`PeerBudget.charge_batch` for what does not count.
"""
GUESTS_SLICE_US = 10_000
"""After this much work on relayed actions, the node returns to its other input."""
GUESTS_PAUSE_MS = 20
"""How long the used-up budget of the guests refills before its timer fires, which saves steps."""
IDLE_CREDIT_US = 50_000
"""CPU time for which a previously idle peer is served ahead of busy peers that share its budget.

Once that peer's frames have used this much time, it takes turns with the busy peers.
"""
MEASURED_US_MAX = 250_000
"""The most measured time that is charged to a peer for one of its messages.

No message takes this long to handle, so a longer measurement means that the node was suspended or
not scheduled. Charging all of it would make the node ignore the sender for a multiple of that time.
"""
BURST_MS = 250
"""A peer can save up the unused CPU budget of this many milliseconds for a later burst."""
POSTPONED_FRAMES_MAX = 256
"""The most frames that are queued for a peer that is over its CPU budget.

Further frames are dropped. The limit is never reached if the runtime stops reading from such a
peer.
"""
RELAYED_FRAMES_MAX = 1_024
"""The most batches of guests' actions that are queued for one peer, which is 4 MiB.

That is twice the taps that a full hall may have waiting. Further batches are dropped.
"""

_GUEST_BATCH = bytes((FrameType.GUEST_BATCH,))
_SYNC_REQUESTS = frozenset(
    bytes((kind,)) for kind in (FrameType.GET_BLOCKS, FrameType.GET_ANCHOR, FrameType.GET_STATE)
)
"""Frame types of the requests that are expensive to answer. An honest peer repeats such a request
only after giving up on the previous one.
"""
_FOLLOWERS, _GUESTS = -1, -2
"""Keys of the budgets of all non-validators and all guests. That of a validator is its slot."""

Frames: TypeAlias = Sequence[tuple[PeerId, bytes]]


def message_us(frame: bytes) -> int:
    """Return the cost of receiving or sending a frame, in microseconds."""
    return MESSAGE_US + (len(frame) * KIB_US >> 10)


class Stopwatch:
    """Measures the time spent on a message, with its estimated cost as the lower bound."""

    def __init__(self, read_ns: Callable[[], int] = lambda: 0) -> None:
        """Use `read_ns` as the clock. With the default, only the estimated costs are charged."""
        self.read_ns = read_ns

    def elapsed_us(self, since_ns: int, estimate_us: int) -> int:
        """Return the microseconds since the reading `since_ns`, but at least `estimate_us`."""
        return max(estimate_us, (self.read_ns() - since_ns) // 1_000)


class _Turns:
    """Start-time fair queuing among the peers that share a budget."""

    def __init__(self) -> None:
        self._used_us: dict[int, int] = {}  # each peer's finish tag
        self._turn_us = 0  # the virtual time

    def charge(self, peer: int, work_us: int) -> None:
        """Count work done for `peer`, which gives other peers priority over it."""
        start_us = max(self._used_us.get(peer, 0), self._turn_us - IDLE_CREDIT_US)
        self._turn_us = max(self._turn_us, start_us)
        self._used_us[peer] = start_us + work_us

    def pop(self, queues: dict[int, deque[bytes]], due: Iterable[int]) -> tuple[PeerId, bytes]:
        """Remove the next frame of the peer in `due` whose turn it is, and its queue if empty."""
        peer = min(due, key=lambda candidate: self._used_us.get(candidate, 0))
        frame = queues[peer].popleft()
        if not queues[peer]:
            del queues[peer]
        return PeerId(peer), frame


class PeerBudget:
    """Charges each peer for the work that it causes, and postpones peers that are over budget."""

    def __init__(self, verify: Verify, load_block: LoadBlock, stopwatch: Stopwatch) -> None:
        """Wrap `verify` and `load_block` so that their cost is charged to the current peer."""
        self._stopwatch = stopwatch
        self._verify = verify
        self._load_block = load_block
        # account -> monotonic time until which its budget is spent
        self._spent_until_us: dict[int, int] = {_FOLLOWERS: 0, _GUESTS: 0}
        self._followers, self._relayers = _Turns(), _Turns()
        self._exempt_us = 0  # the part of the current batch's work that uses no budget
        self._served_ms: dict[int, int] = {}  # peer -> time of its last handled frame
        self.set_validators(())
        self.total_us = 0
        """Total estimated cost of all work so far, for all peers."""
        self.postponed: dict[int, deque[bytes]] = {}
        """The postponed frames of each peer that has exceeded its budget."""
        self.relayed: dict[int, deque[bytes]] = {}
        """The batches of guests' actions that wait for the guests' budget, by sender."""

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

    def charge_batch(self, count: int, new: int) -> None:
        """Record the cost of a batch of `count` actions, of which `new` have grown the mempool.

        The signatures of those use no budget. The rate limit already bounds their number, and they
        would otherwise have to be verified in a block, while the table waits.
        """
        self.total_us += count * BATCHED_US
        self._exempt_us = new * SIGNATURE_US

    def charge_execution(self, members: int, weights: Sequence[int]) -> None:
        """Record the cost of building or executing a block whose actions have these weights."""
        self.total_us += EXECUTION_US + members * MEMBER_US
        self.total_us += len(weights) * ACTION_US + sum(weights) * OPERATION_US

    def charge_state(self, response: bytes) -> None:
        """Record the cost of building a state sync response."""
        self.total_us += len(response) * STATE_KIB_US >> 10

    def charge_malformed(self, frame: bytes) -> None:
        """Record the cost of rejecting a malformed frame."""
        self.total_us += len(frame) * MALFORMED_KIB_US >> 10

    def charge_send(self, peer: int, frame: bytes, now_ms: int) -> None:
        """Record the cost of sending a frame to `peer`. Only a response is charged to its budget.

        A frame counts as a response if this node handled a frame from `peer` in the same
        millisecond. While a peer is over its budget, its frames are not handled, so nothing sent to
        it is charged. Its budget therefore recovers, however much this node sends to it unasked.
        """
        work_us = message_us(frame)
        self.total_us += work_us
        if self._is_responding(peer, now_ms):
            self._charge_peer(peer, work_us, now_ms)

    def _is_responding(self, peer: int, now_ms: int) -> bool:
        """Return True if a frame from `peer` was handled in the millisecond `now_ms`.

        A frame that is sent to `peer` in that millisecond counts as a response.
        """
        return self._served_ms.get(peer) == now_ms

    def set_validators(self, slots: Sequence[int]) -> None:
        """Give each of these validators its own budget of this node's processing time.

        The budgets are sized so that f Byzantine validators together can use a third of that time.
        """
        self._validators = frozenset(slots)
        self._cost_multiplier = COALITION_TIME_DIVISOR * max(1, faults_tolerated(len(slots)))
        for slot in slots:
            self._spent_until_us.setdefault(slot, 0)

    def schedule(self, batch: Frames, now_ms: int) -> Iterator[tuple[PeerId, bytes]]:
        """Yield the frames that may be handled now: postponed ones, new ones, then guests' actions.

        The work that the caller does before it requests the next frame is charged to the sender, or
        to the guests. The charge comes afterwards, so a budget can be overdrawn by one message.
        """
        now_us = now_ms * 1_000
        for peer, frame in chain(self._release(now_us), batch) if self.postponed else batch:
            is_relayed = frame.startswith(_GUEST_BATCH) and len(frame) <= GUEST_BATCH_BYTES_MAX
            if is_relayed and len(self.relayed.get(peer, ())) < RELAYED_FRAMES_MAX:
                self.total_us += message_us(frame)
                self.relayed.setdefault(peer, deque()).append(frame)
            elif self._ready_us(peer) > now_us:
                self._postpone(peer, frame)
            elif is_relayed:  # It is dropped. Reading must not be free, or a flood would never end.
                self.total_us += message_us(frame)
                self._charge_peer(peer, message_us(frame), now_ms)
            else:
                self._served_ms[peer] = now_ms
                self._charge_peer(peer, (yield from self._measure(peer, frame)), now_ms)
        yield from self._release_relayed(now_ms)

    def _measure(self, peer: PeerId, frame: bytes) -> Generator[tuple[PeerId, bytes], None, int]:
        """Yield one frame, and return the microseconds to charge for receiving and handling it."""
        before_us, since_ns = self.total_us, self._stopwatch.read_ns()
        yield peer, frame
        self.total_us += message_us(frame)
        estimate_us = self.total_us - before_us
        work_us = self._stopwatch.elapsed_us(since_ns, estimate_us)
        return max(estimate_us, min(work_us, MEASURED_US_MAX))

    def _charge_peer(self, peer: int, work_us: int, now_ms: int) -> None:
        """Charge work to a validator's own budget, or to the one that all other peers share."""
        if peer in self._validators:
            self._spend(peer, work_us * self._cost_multiplier, now_ms)
        else:
            self._spend(_FOLLOWERS, work_us * FOLLOWERS_TIME_DIVISOR, now_ms)
            self._followers.charge(peer, work_us)

    def _spend(self, account: int, duration_us: int, now_ms: int) -> None:
        since_us = max(self._spent_until_us[account], (now_ms - BURST_MS) * 1_000)
        self._spent_until_us[account] = since_us + duration_us

    def _postpone(self, peer: int, frame: bytes) -> None:
        """Queue a peer's frame for later handling, or drop it if that peer's queue is full.

        A sync request replaces the peer's queued request of the same type. Without this rule, a
        flood of requests would keep the node busy long after the flood has ended.
        """
        queue = self.postponed.setdefault(peer, deque())
        if (kind := frame[:1]) in _SYNC_REQUESTS:
            earlier = next((queued for queued in queue if queued.startswith(kind)), None)
            if earlier is not None:
                queue.remove(earlier)
        if len(queue) < POSTPONED_FRAMES_MAX:
            queue.append(frame)

    def _release(self, now_us: int) -> Iterator[tuple[PeerId, bytes]]:
        """Remove and yield postponed frames for as long as their senders have budget left."""
        while due := [peer for peer in self.postponed if self._ready_us(peer) <= now_us]:
            yield self._followers.pop(self.postponed, due)

    def _release_relayed(self, now_ms: int) -> Iterator[tuple[PeerId, bytes]]:
        """Remove and yield batches of guests' actions for one slice, while their budget lasts."""
        slice_us = GUESTS_SLICE_US
        while self.relayed and slice_us > 0 and self._spent_until_us[_GUESTS] <= now_ms * 1_000:
            followers = sum(peer not in self._validators for peer in self.relayed)
            peer, frame = self._relayers.pop(self.relayed, self.relayed)
            self._exempt_us = 0
            work_us = yield from self._measure(peer, frame)
            slice_us -= work_us
            self._spend(_GUESTS, (work_us - self._exempt_us) * GUESTS_TIME_DIVISOR, now_ms)
            # All non-validators together get as much time as one validator.
            self._relayers.charge(peer, work_us * (1 if peer in self._validators else followers))

    def _ready_us(self, peer: int) -> int:
        return self._spent_until_us[peer if peer in self._validators else _FOLLOWERS]

    @property
    def deadline_ms(self) -> int | None:
        """Monotonic time at which the next waiting frame may be handled, or None."""
        times_us = [*map(self._ready_us, self.postponed)]
        if self.relayed:
            times_us.append(self._spent_until_us[_GUESTS] + GUESTS_PAUSE_MS * 1_000)
        return -(-min(times_us) // 1_000) if times_us else None
