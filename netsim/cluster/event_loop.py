"""The discrete-event loop that runs replicas on simulated hosts, deterministically from one seed.

The loop performs a node's effects one at a time. A crash can occur between any two effects, and
only persisted records survive it. The network model decides when each frame arrives. Frames that
reach a host in the same millisecond, or while it is busy, are delivered as one batch. A node's
messages leave when the work that produced them ends. Times are virtual milliseconds.
"""

import heapq
import itertools
import random
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

from consensus.protocol.effects import (
    Halt,
    Now,
    Persist,
    RequestEntropy,
    Send,
)
from netsim.cluster.version_skew import VersionSkew
from netsim.model.distributions import US_PER_MS
from netsim.model.host import Disk, DiskError, Host, SimulatedNode
from netsim.model.inbox import Inbox
from netsim.model.network_model import Integrity, NetworkModel
from netsim.model.topology import Room
from netsim.model.trace import Trace
from node.network.mesh import OUTBOX_BYTES_MAX
from node.replica.effects import PeerId
from transport.link import IDLE_TIMEOUT_SECONDS, WRITE_TIMEOUT_SECONDS

EVENTS_PER_MS_MAX = 20_000
"""Limit on the events in one virtual millisecond. Only a livelock exceeds it."""

_FIRST, _ORDINARY = range(2)
_FRAME, _DEADLINE, _ENTROPY, _PEER_UP, _START, _PEER_DOWN = range(6)


@dataclass(slots=True)
class _Outbox:
    """The send queue of one stream link, for frames that the network cannot carry yet."""

    since_ms: int
    """When the outbox was created, or last succeeded in sending a frame."""
    frames: deque[bytes] = field(default_factory=deque)
    bytes: int = 0


class Network:
    """The simulated hosts, and the event queue that drives them."""

    def __init__(
        self,
        rng: random.Random,
        boot: Callable[[int, Disk], SimulatedNode],
        *,
        model: NetworkModel,
        observe: Callable[[int, object], None],
        trace: Trace,
    ) -> None:
        """Create the hosts without booting them.

        Args:
            rng: Draws the nodes' entropy, and the writes that a power cut loses.
            boot: Creates a host's node from its index and disk.
            model: The network between the hosts, which also gives their number.
            observe: Called with the host index and each effect. It sees a `Persist` after the
                write.
            trace: The trace in which events are recorded.
        """
        self.rng, self.model, self.trace = rng, model, trace
        self.now_ms = 0
        self.hosts = [Host() for _ in range(model.nodes)]
        self.crashes = 0
        # If set, a frame is dropped when this returns True for (sender, receiver, frame).
        self.should_drop: Callable[[int, int, bytes], bool] | None = None
        self.on_receive: Callable[[int, Sequence[tuple[PeerId, bytes]]], None] | None = None
        """If set, this is called with each batch of frames just before a host's node receives
        it.
        """
        self.on_step: Callable[[int, int], None] = lambda _index, _work_us: None
        """Called with a host and the work of each of its steps, in microseconds at speed 1."""
        self.on_backlog: Callable[[int, int], None] = lambda _index, _peer: None
        """Called when a host closes its link to a peer that has stayed over its work budget."""
        self.on_countdown_crash: Callable[[int], None] = lambda _index: None
        """Called with a host's index after a crash that `Host.crash_after` scheduled."""
        self.version_skews: dict[int, VersionSkew] = {}
        """The hosts that simulate a different software version, by index."""
        self._boot = boot
        self._observe = observe
        self._heap: list[tuple[int, int, int, Callable[[], None]]] = []
        # By host, the frames in transit by their time of arrival, and when it next reads its inbox.
        self._arrivals: list[dict[int, list[tuple[PeerId, bytes]]]] = [{} for _ in self.hosts]
        self._read_ms: dict[int, int] = {}
        self._outboxes: dict[tuple[int, int], _Outbox] = {}
        # The links that `link_up` has reported, as (host, peer), and when each times out, if cut.
        self._open_links: dict[tuple[int, int], int | None] = {}
        self._sequence = itertools.count()

    # Scheduling.

    def at(self, when_ms: int, callback: Callable[[], None]) -> None:
        """Schedule `callback` for the virtual time `when_ms`, or for now if that has passed."""
        when_ms = max(when_ms, self.now_ms)
        heapq.heappush(self._heap, (when_ms, _ORDINARY, next(self._sequence), callback))

    def first_at(self, when_ms: int, callback: Callable[[], None]) -> None:
        """Schedule `callback` to run before all ordinary events at the future time `when_ms`.

        Such callbacks run in the order in which they were scheduled. Their order relative to
        ordinary events does not depend on how far in advance they were scheduled.
        """
        assert when_ms > self.now_ms or not self.now_ms, "first_at requires a time in the future"
        heapq.heappush(self._heap, (when_ms, _FIRST, next(self._sequence), callback))

    def when_free(self, index: int, callback: Callable[[], None]) -> None:
        """Call `callback` as soon as a host has finished the work that it is doing now."""
        free_ms = self.hosts[index].busy_until_us // US_PER_MS
        if free_ms > self.now_ms:
            self.at(free_ms, callback)
        else:
            callback()

    def run(self, until_ms: int) -> None:
        """Process all events up to and including the virtual time `until_ms`."""
        events = 0
        heap = self._heap
        while heap and heap[0][0] <= until_ms:
            when_ms, _, _, callback = heapq.heappop(heap)
            events = events + 1 if when_ms == self.now_ms else 0
            assert events < EVENTS_PER_MS_MAX, (
                f"livelock: virtual time does not advance past {when_ms} ms"
            )
            self.now_ms = when_ms
            callback()
        self.now_ms = until_ms

    def clock(self, index: int) -> Now:
        """Return the current readings of a host's clocks."""
        return self.hosts[index].clock.now(self.now_ms)

    # Hosts.

    def boot(self, index: int) -> None:
        """Start a host's node from its disk, and link it to the reachable running hosts.

        The host stays down if its disk fails the integrity check.
        """
        host = self.hosts[index]
        assert host.node is None, f"host {index} is already running"
        try:
            host.disk.check()
        except DiskError as error:
            self.trace.note(self.now_ms, index, "refuses", str(error))
            return
        host.boots += 1
        host.booted_ms = self.now_ms
        host.crash_after = None
        host.frozen_until_ms = host.busy_until_us = 0
        self._arrivals[index] = {}
        self.trace.note(self.now_ms, index, "boot")
        node = host.node = self._boot(index, host.disk)
        self.trace.input(self.now_ms, index, _START, 1)
        self.perform(index, node.start(self.clock(index)))
        for other in range(len(self.hosts)):
            if other != index:
                self.reconnect(other, index)

    def is_up(self, index: int) -> bool:
        """Return True if a node is running on the host. A paused node counts as running."""
        return self.hosts[index].node is not None

    def is_linked(self, a: int, b: int) -> bool:
        """Return True if the link between two hosts is not cut in either direction."""
        blocked = self.model.blocked
        return (a, b) not in blocked and (b, a) not in blocked

    def link_up(self, index: int, peer: int) -> None:
        """Notify a host's node of a new link to `peer`, if both are running."""
        node = self.hosts[index].node
        if node is not None and self.hosts[peer].node is not None:
            self._open_links[index, peer] = None
            self.trace.input(self.now_ms, index, _PEER_UP, 1)
            is_slow = isinstance(self.model.topology, Room)
            self.perform(index, node.peer_up(PeerId(peer), self.clock(index), is_slow=is_slow))

    def reconnect(self, index: int, peer: int) -> None:
        """Notify both hosts of a new link between them, unless it is cut or one is down."""
        if self.is_linked(index, peer):
            self.link_up(index, peer)
            self.link_up(peer, index)

    def link_down(self, index: int, peer: int) -> None:
        """Notify a host's node that its link to `peer` has closed, unless it has no such link."""
        node = self.hosts[index].node
        if node is not None and (index, peer) in self._open_links:
            del self._open_links[index, peer]
            self.trace.input(self.now_ms, index, _PEER_DOWN, 1)
            self.perform(index, node.peer_down(PeerId(peer), self.clock(index)))

    def _start_idle_timeouts(self, links: Iterable[tuple[int, int]]) -> None:
        """Close each of these links after the idle timeout, unless it is reconnected earlier."""
        timeout_ms = self.now_ms + IDLE_TIMEOUT_SECONDS * 1_000
        for link in links:
            if link in self._open_links and self._open_links[link] is None:
                self._open_links[link] = timeout_ms
                self.at(timeout_ms, partial(self._time_out, link, timeout_ms))

    def _time_out(self, link: tuple[int, int], timeout_ms: int) -> None:
        if self._open_links.get(link) != timeout_ms:
            return
        free_ms = self.hosts[link[0]].free_ms
        if free_ms > self.now_ms:
            self.at(free_ms, partial(self._time_out, link, timeout_ms))
        else:
            self.link_down(*link)

    def crash(self, index: int, reason: str = "power") -> None:
        """Cut a host's power.

        Its disk may lose cached writes. `reason` is recorded in the trace.
        """
        host = self.hosts[index]
        host.node = None
        host.inbox = Inbox()
        host.crash_after = None
        lost = host.disk.power_cut(self.rng)
        self.model.reset_node(index)
        for pair in [pair for pair in self._outboxes if index in pair]:
            del self._outboxes[pair]
        self._open_links = {link: ms for link, ms in self._open_links.items() if link[0] != index}
        self._start_idle_timeouts((peer, index) for peer in range(len(self.hosts)))
        self.crashes += 1
        self.trace.note(
            self.now_ms, index, "crash", f"{reason}, {lost} records lost" if lost else reason
        )

    # Links.

    def cut_links(self, pairs: Sequence[tuple[int, int]]) -> None:
        """Cut the given directed links. Both ends notice that after the idle timeout."""
        self.model.block(pairs)
        self._start_idle_timeouts([*pairs, *((b, a) for a, b in pairs)])

    def heal_links(self, pairs: Iterable[tuple[int, int]]) -> None:
        """Undo one cut of each given link, and notify both ends of each link that reopens.

        Overlapping faults can cut a link several times. It reopens when all its cuts are undone.
        """
        for a, b in self.model.unblock(pairs):
            self.reconnect(a, b)

    @property
    def frames_in_flight(self) -> int:
        """The number of frames that are in transit or waiting for their host."""
        batches = (batch for arrivals in self._arrivals for batch in arrivals.values())
        return sum(map(len, batches)) + sum(len(host.inbox) for host in self.hosts)

    # Effects.

    def perform(self, index: int, effects: Sequence[object]) -> None:
        """Charge a node's work, and perform its effects in order.

        The power can fail between any two effects.
        """
        host = self.hosts[index]
        node = host.node
        entropy_sizes: list[int] = []
        if host.processor is not None:
            self._occupy(host, host.processor.take_us(effects))
            self.on_step(index, host.processor.last_step_us)
        for effect in effects:
            if host.crash_after is not None:
                host.crash_after -= 1
                if host.crash_after < 0:
                    self.crash(index)
                    self.on_countdown_crash(index)
                    return
            if isinstance(effect, Persist):
                try:
                    host.disk.append(effect.records)
                except DiskError as error:
                    self.crash(index, str(error))
                    return
                self._occupy(host, host.write_us)
            self._observe(index, effect)
            match effect:
                case Send(to, frame):
                    skew = self.version_skews.get(index)
                    delay_us = max(host.busy_until_us - self.now_ms * US_PER_MS, 0)
                    for data in (frame,) if skew is None else skew.rewrite(frame):
                        self._send(index, to, data, delay_us)
                case RequestEntropy(size):
                    entropy_sizes.append(size)
                case Halt(reason):
                    self.crash(index, f"halted: {reason}")
                    return
                case _:
                    pass  # Other effects are only of interest to the observer.
        for size in entropy_sizes:
            if node is not None and host.node is node:
                self.trace.input(self.now_ms, index, _ENTROPY, 1)
                self.perform(index, node.entropy(self.rng.randbytes(size), self.clock(index)))
        self._set_timer(index)

    def _occupy(self, host: Host, duration_us: int) -> None:
        host.busy_until_us = max(host.busy_until_us, self.now_ms * US_PER_MS) + duration_us

    def _set_timer(self, index: int) -> None:
        host = self.hosts[index]
        due_ms = host.node.deadline_ms if host.node is not None else None
        if due_ms is None:
            return
        due_ms, timer_ms = host.clock.virtual_time_at(due_ms), host.timer_ms
        if timer_ms is None or due_ms < timer_ms:
            due_ms = max(due_ms, self.now_ms)
            if due_ms != timer_ms:
                host.timer_ms = due_ms
                self.at(due_ms, partial(self._fire_timer, index))

    def _fire_timer(self, index: int) -> None:
        host = self.hosts[index]
        if host.timer_ms is None or host.timer_ms > self.now_ms:
            return  # An earlier timer has superseded this one.
        host.timer_ms = None
        node = host.node
        if node is None:
            return
        if host.free_ms > self.now_ms:
            host.timer_ms = host.free_ms
            self.at(host.free_ms, partial(self._fire_timer, index))
            return
        due_ms = node.deadline_ms
        if due_ms is None or host.clock.virtual_time_at(due_ms) > self.now_ms:
            self._set_timer(index)
            return
        self._process(index, _DEADLINE, 1, node.handle_deadline)
        self._read_inbox(index)  # A peer may no longer be throttled.

    def _process(
        self, index: int, kind: int, count: int, handle: Callable[[Now], Sequence[object]]
    ) -> None:
        """Let a node handle `count` inputs of one kind, which keeps its host busy."""
        host = self.hosts[index]
        self.trace.input(self.now_ms, index, kind, count)
        self._occupy(host, count * host.cost_us)
        try:
            effects = handle(self.clock(index))
        except DiskError as error:
            self.crash(index, str(error))
            return
        self.perform(index, effects)
        if host.processor is not None and self.model.links.stream:
            self._close_backlogged_links(index, host.processor.throttled)

    # Frames.

    def _send(self, index: int, to: PeerId | None, data: bytes, delay_us: int) -> None:
        self.trace.sent(self.now_ms, index, data)
        if self.model.channel_rate:
            # A frame must not hold up the shared channel while its sender is still working.
            delay_ms, rest_us = divmod(delay_us, US_PER_MS)
            self.at(self.now_ms + delay_ms, partial(self._transmit_to, index, to, data, rest_us))
        else:
            self._transmit_to(index, to, data, delay_us)

    def _transmit_to(self, index: int, to: PeerId | None, data: bytes, delay_us: int) -> None:
        for peer in self._receivers(index, to):
            self.transmit(index, peer, data, delay_us)

    def _receivers(self, index: int, to: PeerId | None) -> list[int]:
        hosts = range(len(self.hosts))
        if to is None:
            return [peer for peer in hosts if peer != index]
        return [to] if to != index and to in hosts else []

    def transmit(
        self, index: int, peer: int, data: bytes, delay_us: int = 0, *, may_drop: bool = True
    ) -> None:
        """Send one frame on one link after `delay_us`. Adversaries may call this directly.

        If `may_drop` is False, the frame bypasses the filter `should_drop`.
        """
        if may_drop and self.should_drop is not None and self.should_drop(index, peer, data):
            return
        outbox = self._outboxes.get((index, peer))
        if outbox is not None:
            self._buffer(outbox, data)
        elif not self._try_send(index, peer, data, delay_us):
            outbox = self._outboxes[index, peer] = _Outbox(self.now_ms)
            self._buffer(outbox, data)
            self._retry_later(index, peer, outbox)

    def _buffer(self, outbox: _Outbox, data: bytes) -> None:
        """Append a frame to a send queue or, like a real node, drop it if the queue is too full."""
        if outbox.bytes + len(data) <= OUTBOX_BYTES_MAX:
            outbox.frames.append(data)
            outbox.bytes += len(data)

    def _retry_later(self, index: int, peer: int, outbox: _Outbox) -> None:
        def retry() -> None:
            if self._outboxes.get((index, peer)) is not outbox:
                return  # One of the two hosts has crashed in the meantime.
            while outbox.frames:
                if not self._try_send(index, peer, outbox.frames[0]):
                    if self.now_ms - outbox.since_ms < WRITE_TIMEOUT_SECONDS * 1_000:
                        self._retry_later(index, peer, outbox)
                    else:  # Write timeout: drop the queued frames and reconnect.
                        del self._outboxes[index, peer]
                        self.reconnect(index, peer)
                    return
                outbox.since_ms = self.now_ms
                outbox.bytes -= len(outbox.frames.popleft())
            del self._outboxes[index, peer]

        self.at(self.now_ms + self.model.retry_us() // US_PER_MS, retry)

    def _try_send(self, index: int, peer: int, data: bytes, delay_us: int = 0) -> bool:
        """Submit a frame to the network model. Return False if a stream must retry it later."""
        now_us = self.now_ms * US_PER_MS + delay_us
        deliveries = self.model.submit(now_us, index, peer, len(data))
        if not deliveries:
            if deliveries is None and self.model.links.stream:
                return False
            self.trace.message(self.now_ms, index, peer, -1, data)
            return True
        for at_us, integrity in deliveries:
            if integrity is not Integrity.INTACT:
                # Authentication fails, so the link closes and reconnects.
                self.trace.message(self.now_ms, index, peer, -1, data)
                self.at(at_us // US_PER_MS, partial(self.reconnect, index, peer))
                continue
            when_ms = -(-at_us // US_PER_MS)
            self.trace.message(self.now_ms, index, peer, when_ms, data)
            self._schedule_delivery(when_ms, peer, [(PeerId(index), data)])
        return True

    def _schedule_delivery(
        self, when_ms: int, peer: int, frames: list[tuple[PeerId, bytes]]
    ) -> None:
        arrivals = self._arrivals[peer]
        if when_ms in arrivals:
            arrivals[when_ms] += frames
        else:
            arrivals[when_ms] = frames
            self.at(when_ms, partial(self._deliver, peer))

    def _deliver(self, index: int) -> None:
        frames = self._arrivals[index].pop(self.now_ms, ())
        if self.is_up(index):
            self.hosts[index].inbox.add(frames)
            self._read_inbox(index)

    def _read_inbox(self, index: int) -> None:
        """Pass a host's waiting frames to its node, or come back when the host is free."""
        host = self.hosts[index]
        while (node := host.node) is not None:
            if not host.inbox.has_frames(throttled := self._throttled(host)):
                return
            if host.free_ms > self.now_ms:
                if self._read_ms.get(index) != host.free_ms:
                    self._read_ms[index] = host.free_ms
                    self.at(host.free_ms, partial(self._read_inbox, index))
                return
            batch = host.inbox.take(throttled)
            if self.on_receive is not None:
                self.on_receive(index, batch)
            self._process(index, _FRAME, len(batch), partial(node.receive, batch))

    def _throttled(self, host: Host) -> Collection[int]:
        """Return the peers whose frames a host leaves unread. Datagrams do not wait for that."""
        return host.processor.throttled if host.processor and self.model.links.stream else ()

    def _close_backlogged_links(self, index: int, throttled: Collection[int]) -> None:
        for peer in self.hosts[index].inbox.discard_backlogs(throttled, self.now_ms):
            self.trace.count("backlogs_discarded")
            self.on_backlog(index, peer)
            self.link_down(index, peer)
            self.link_down(peer, index)
            self.reconnect(index, peer)
