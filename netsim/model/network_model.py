"""The network model that all tiers share: latency, loss, duplication, corruption and bandwidth.

The core tier consults it for each frame. The virtual sockets and the proxies between node processes
consult it for each segment. The model identifies nodes by index and never stores a payload.

Times are microseconds on the simulator's clock, which nodes cannot read. All randomness comes from
one generator, so the results depend only on its seed and on the order of calls.
"""

import enum
import random
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

import msgspec

from netsim.model.distributions import US_PER_MS, US_PER_S, DurationDistribution

FRAME_OVERHEAD_BYTES = 60
"""Bytes added to each frame by the IP and TCP headers, the record header and the cipher's tag."""
CHANNEL_OVERHEAD_BYTES = 110
"""Further bytes that a frame takes on a shared channel: a radio header and an acknowledgment."""
RETRANSMIT_US = 200 * US_PER_MS
"""A stream's retransmission timeout. It doubles with each further loss of the same segment."""
RETRANSMITS_MAX = 6
REPLAY_MEAN_US = 3 * US_PER_S
"""The mean delay after which a replayed frame arrives again."""
REORDER_MEAN_US = 150 * US_PER_MS
"""The mean extra delay of a reordered frame."""


class Integrity(enum.IntEnum):
    """Whether a payload arrives intact or corrupted."""

    INTACT = 0
    CORRUPT = 1
    """A bit is flipped. An authenticated link detects this and drops the frame."""

    def apply_to(self, data: bytes) -> bytes:
        """Return `data` unchanged if it is intact or empty, and otherwise with one bit flipped."""
        if self is Integrity.INTACT or not data:
            return data
        middle = len(data) // 2
        return data[:middle] + bytes((data[middle] ^ 1,)) + data[middle + 1 :]


_TimedFaults = dict[tuple[int, int], dict[int, int]]
"""For each link, the time until which each extra delay or MTU applies. They can overlap."""
Delivery = tuple[int, Integrity]
"""The arrival time of a payload in microseconds, and its integrity."""


class Links(msgspec.Struct, frozen=True, kw_only=True):
    """The behavior of all links. Probabilities are in thousandths.

    `latency` is the one-way delay per hop, in addition to the topology's delay. If `stream` is
    True, a link preserves order and retransmits lost data, like TCP. Otherwise, frames are
    datagrams.
    """

    latency: DurationDistribution = DurationDistribution("uniform(5ms,20ms)")
    loss: float = 0
    duplication: float = 0
    replay: float = 0
    reorder: float = 0
    corruption: float = 0
    stream: bool = False


class Topology(Protocol):
    """Determines which nodes can reach each other, and the propagation delay between them."""

    def route(self, now_us: int, a: int, b: int) -> tuple[int, int]:
        """Return (delay in microseconds, hops) from `a` to `b`. Zero hops means unreachable."""
        ...


class FullMesh:
    """A topology in which all nodes are directly connected, without propagation delay."""

    def route(self, now_us: int, a: int, b: int) -> tuple[int, int]:
        """Return a single hop without delay."""
        return 0, 1


@dataclass(slots=True)
class Rates:
    """A node's bandwidth limits in bytes per second (0 is unlimited) and queue size in bytes."""

    up: int = 0
    down: int = 0
    queue: int = 256 << 10


@dataclass(slots=True)
class NetworkCounters:
    """Counts of the frames that the network model rejected or corrupted."""

    overflowed: int = 0
    mtu_drops: int = 0
    mtu_drops_by_link: Counter[tuple[int, int]] = field(default_factory=Counter)
    corrupted: int = 0


class NetworkModel:
    """Decides whether, when and how often each transmitted payload arrives.

    Faults apply to directed links, which are given as (sender, receiver) pairs.
    """

    def __init__(
        self,
        nodes: int,
        rng: random.Random,
        *,
        links: Links | None = None,
        topology: Topology | None = None,
        rates: Rates | None = None,
        channel_rate: int = 0,
    ) -> None:
        """Create a network of `nodes` nodes without any injected faults.

        Unless `channel_rate` is 0, all payloads also queue for one shared channel of that many
        bytes per second, as on one Wi-Fi. Its queue has no limit, and serves them in the order in
        which they are submitted.
        """
        self.nodes = nodes
        self.channel_rate = channel_rate
        self.topology: Topology = topology or FullMesh()
        self.counters = NetworkCounters()
        self.blocked = Counter[tuple[int, int]]()
        """The number of active cuts of each blocked link. Overlapping faults can cut a link
        twice.
        """
        self._rng = rng
        self._default_links = links or Links()
        self._clogs: dict[tuple[int, int], int] = {}
        self._spikes: _TimedFaults = {}
        self._black_holes: _TimedFaults = {}
        self._default_rates = rates or Rates()
        self._rates = [self._default_rates] * nodes
        self._uplink_free_us = [0] * nodes
        self._downlink_free_us = [0] * nodes
        self._channel_free_us = 0
        self._last_arrival_us: dict[tuple[int, int], int] = {}
        self.links = self._default_links

    # Fault injection.

    def set_links(self, links: Links | None) -> None:
        """Set the behavior of all links. None restores the initial behavior."""
        self.links = links or self._default_links

    def set_rates(self, nodes: Iterable[int], rates: Rates | None) -> None:
        """Set the bandwidth limits of `nodes`. None restores the initial limits."""
        for node in nodes:
            self._rates[node] = rates or self._default_rates

    def block(self, pairs: Iterable[tuple[int, int]]) -> None:
        """Cut the given directed links."""
        self.blocked.update(pairs)

    def unblock(self, pairs: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
        """Undo one cut of each given link, and return the links that are no longer blocked."""
        healed = []
        for pair in pairs:
            if self.blocked[pair] > 1:
                self.blocked[pair] -= 1
            elif self.blocked.pop(pair, 0):
                healed.append(pair)
        return healed

    def cuts(self) -> list[tuple[int, int]]:
        """Return the blocked links. A link with several active cuts is listed once per cut."""
        return list(self.blocked.elements())

    def clog(self, pairs: Iterable[tuple[int, int]], until_us: int) -> None:
        """Delay all traffic on the given links until `until_us`."""
        for pair in pairs:
            self._clogs[pair] = max(until_us, self._clogs.get(pair, 0))

    def spike(self, pairs: Iterable[tuple[int, int]], extra_us: int, until_us: int) -> None:
        """Add `extra_us` of latency to the given links until `until_us`.

        If several such spikes overlap on a link, only the largest applies.
        """
        _add_fault(self._spikes, pairs, extra_us, until_us)

    def add_black_hole(self, pairs: Iterable[tuple[int, int]], mtu: int, until_us: int) -> None:
        """Silently drop payloads larger than `mtu` bytes on the given links until `until_us`."""
        _add_fault(self._black_holes, pairs, mtu, until_us)

    def prolong(self, now_us: int, by_us: int) -> None:
        """Extend by `by_us` each active fault from `clog`, `spike` and `add_black_hole`."""
        faults: list[dict[Any, int]] = [*self._spikes.values(), *self._black_holes.values()]
        for ends in (self._clogs, *faults):
            ends.update({key: end_us + by_us for key, end_us in ends.items() if end_us > now_us})

    def describe_faults(self, now_us: int) -> str:
        """Describe the links that are cut, hold back all traffic, or drop large packets.

        Return "" if there are none.
        """
        links_by_fault = {"cut": list(self.blocked)}
        links_by_fault["clogged"] = [
            pair for pair, until_us in self._clogs.items() if until_us > now_us
        ]
        for pair, ends in self._black_holes.items():
            for mtu in _active(ends, now_us):
                links_by_fault.setdefault(f"dropping packets over {mtu} bytes on", []).append(pair)
        descriptions = [
            f"{fault} {' '.join(f'{a}>{b}' for a, b in pairs)}"
            for fault, pairs in links_by_fault.items()
            if pairs
        ]
        return ", ".join(descriptions)

    def heal(self) -> list[tuple[int, int]]:
        """Remove all injected faults, and return the links that were cut."""
        healed = list(self.blocked)
        self.blocked.clear()
        self._clogs.clear()
        self._spikes.clear()
        self._black_holes.clear()
        self._rates = [self._default_rates] * self.nodes
        self.links = self._default_links
        return healed

    def reset_node(self, node: int) -> None:
        """Clear a crashed node's queues, so that new traffic does not wait behind old traffic."""
        for pair in [pair for pair in self._last_arrival_us if node in pair]:
            del self._last_arrival_us[pair]
        self._uplink_free_us[node] = self._downlink_free_us[node] = 0

    # Transmission.

    def submit(
        self, now_us: int, a: int, b: int, size: int, *, is_stream: bool = False
    ) -> Sequence[Delivery] | None:
        """Transmit `size` bytes from node `a` to node `b`.

        With `is_stream`, they are part of a stream even if the links carry datagrams.

        Returns:
            One delivery for each copy that arrives, so none if the payload is lost. None means that
            a full queue or an MTU black hole rejected the payload. A rejected datagram is lost. A
            stream must resubmit the payload before any later data, so that it has no gap.
        """
        pair = (a, b)
        if pair in self.blocked or b >= self.nodes:  # A member can announce any address.
            return ()
        route_us, hops = self.topology.route(now_us, a, b)
        if not hops:
            return ()
        holes, spikes = self._black_holes.get(pair), self._spikes.get(pair)
        if holes and size > min(_active(holes, now_us), default=size):
            self.counters.mtu_drops += 1
            self.counters.mtu_drops_by_link[pair] += 1
            return None
        sent_us = self._enqueue(now_us, a, b, size)
        if sent_us is None:
            return None
        if self.channel_rate:
            cost = size + FRAME_OVERHEAD_BYTES + CHANNEL_OVERHEAD_BYTES
            begin_us = max(sent_us, self._channel_free_us)
            self._channel_free_us = sent_us = begin_us + cost * US_PER_S // self.channel_rate
        sent_us = max(sent_us, self._clogs.get(pair, 0))
        if spikes:
            sent_us += max(_active(spikes, now_us), default=0)
        return self._deliveries(pair, sent_us, route_us, hops, is_stream or self.links.stream)

    def queue_free_us(self, a: int, b: int) -> int:
        """Return when the uplink of `a` and the downlink of `b` have sent all queued payloads."""
        return max(self._uplink_free_us[a], self._downlink_free_us[b])

    def retry_us(self) -> int:
        """Return a random delay after which a stream resubmits a rejected segment.

        With a fixed delay, the first stream could monopolize the queue indefinitely.
        """
        return self._rng.randrange(RETRANSMIT_US // 2, RETRANSMIT_US * 3 // 2)

    def _enqueue(self, now_us: int, a: int, b: int, size: int) -> int | None:
        """Return when the last byte has passed the sender's uplink and the receiver's downlink.

        Return None if either queue is full. Only earlier payloads count toward the queue limit, so
        an empty queue accepts a payload of any size.
        """
        cost, sent_us = size + FRAME_OVERHEAD_BYTES, now_us
        for free_at, node, rate in (
            (self._uplink_free_us, a, self._rates[a].up),
            (self._downlink_free_us, b, self._rates[b].down),
        ):
            if not rate:
                continue
            begin_us = max(sent_us, free_at[node])
            if (begin_us - sent_us) * rate > self._rates[node].queue * US_PER_S:
                self.counters.overflowed += 1
                return None
            free_at[node] = sent_us = begin_us + cost * US_PER_S // rate
        return sent_us

    def _deliveries(
        self, pair: tuple[int, int], sent_us: int, route_us: int, hops: int, is_stream: bool
    ) -> Sequence[Delivery]:
        links, rng, counters = self.links, self._rng, self.counters
        at_us = sent_us + route_us
        for _ in range(hops):
            at_us += max(links.latency.draw(rng), 0)
            if links.loss and rng.random() * 1000 < links.loss:
                if not is_stream:
                    return ()
                for attempt in range(RETRANSMITS_MAX):
                    at_us += RETRANSMIT_US * 2**attempt
                    if rng.random() * 1000 >= links.loss:
                        break
        integrity = Integrity.INTACT
        if links.corruption and rng.random() * 1000 < links.corruption:
            counters.corrupted += 1
            integrity = Integrity.CORRUPT
        if is_stream:
            at_us = max(at_us, self._last_arrival_us.get(pair, 0))
            self._last_arrival_us[pair] = at_us
            return ((at_us, integrity),)
        if links.reorder and rng.random() * 1000 < links.reorder:
            at_us += int(rng.expovariate(1 / REORDER_MEAN_US))
        deliveries = [(at_us, integrity)]
        if links.duplication and rng.random() * 1000 < links.duplication:
            deliveries.append((at_us + max(links.latency.draw(rng), 0), Integrity.INTACT))
        if links.replay and rng.random() * 1000 < links.replay:
            deliveries.append((at_us + int(rng.expovariate(1 / REPLAY_MEAN_US)), Integrity.INTACT))
        return deliveries


def _add_fault(
    faults: _TimedFaults, pairs: Iterable[tuple[int, int]], value: int, until_us: int
) -> None:
    for pair in pairs:
        ends = faults.setdefault(pair, {})
        ends[value] = max(until_us, ends.get(value, 0))


def _active(ends: dict[int, int], now_us: int) -> list[int]:
    return [value for value, until_us in ends.items() if until_us > now_us]


def pairs_between(
    groups: Sequence[Sequence[int]], *, one_way: bool = False
) -> list[tuple[int, int]]:
    """Return the directed links between different groups of nodes.

    If `one_way` is True, return only the links from earlier groups to later ones.
    """
    return [
        (a, b)
        for i, first in enumerate(groups)
        for j, second in enumerate(groups)
        if i < j or (j < i and not one_way)
        for a in first
        for b in second
    ]


def pairs_of(
    nodes: Iterable[int], node_count: int, direction: str = "both"
) -> list[tuple[int, int]]:
    """Return the directed links between `nodes` and all other nodes in `range(node_count)`.

    `direction` is "in" for the links to `nodes`, "out" for those from them, or "both".
    """
    pairs: dict[tuple[int, int], None] = {}
    for node in nodes:
        for other in range(node_count):
            if other != node and direction != "in":
                pairs[node, other] = None
            if other != node and direction != "out":
                pairs[other, node] = None
    return list(pairs)
