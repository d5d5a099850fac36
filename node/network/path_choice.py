"""The choice among the paths to a member that third parties carry, without I/O (PROTOCOL 14.8).

A link stays on such a path only while no other is clearly faster. Another path is tested with a
*trial*: a handshake that the dialer abandons if the answer is too slow. A cheater can answer a
trial quickly and delay what follows, so a node also remembers how each path behaved while in use.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass

import msgspec

from node.network.channel import PathRank

SETTLE_SECONDS = 8.0
"""Age of a link before the first trial. Hole punching has had its chance by then, and the peer no
longer takes a new link for a simultaneous dial.
"""
FASTER_FACTOR, FASTER_SECONDS = 1.25, 0.05
"""A round trip is clearly faster than another if it stays below it when multiplied by the factor
and increased by the seconds. The factor is a pace of 80%, and the seconds cover jitter.
"""
TOLERATED_SECONDS = 0.15
"""No faster path is sought for a link with a shorter round trip, which players do not notice."""
SLOW_TOLERATED_SECONDS = 10.0
"""The same for trials over a slow link such as Bluetooth, where honest queues last for seconds."""
URGENT_SECONDS = 0.5
"""From this round trip on, a link holds up the game, so other paths get their next chance early."""
RETRY_SECONDS_MIN, RETRY_SECONDS_MAX = 15.0, 600.0
"""Bounds of the pause between trials of one path. A Bluetooth forwarder accepts a request that
follows another after the minimum.
"""
FORWARDER_MEMORY_SECONDS = 300.0
"""How long a forwarder's first failure is remembered. It is long, because a forwarder replaces a
broker without being faster.
"""
HEAD_START_SECONDS = 2.0, 8.0, 15.0
"""How long only brokers may restore a link after the first, second and any later failure of a
forwarder, which could otherwise win every race. The last value covers the slowest possible dial.
"""
GROWTH = 4
"""The factor from one pause between trials to the next, and from one failure's memory to the next.
It is large, so that a cheater gets only a few chances in one night.
"""


class Path(msgspec.Struct, frozen=True):
    """A path through the third party `via`, which is named as in `PathInfo.via`."""

    rank: PathRank
    via: bytes
    is_slow: bool = False


@dataclass(slots=True)
class _History:
    """A path's last failure, and its last trial with the round trip that the link then had."""

    failed_at: float = -math.inf
    failed_delay: float = 0.0
    memory_factor: float = 1 / GROWTH
    tried_at: float = -math.inf
    tried_delay: float = 0.0
    pause: float = RETRY_SECONDS_MIN / GROWTH

    def remembered_delay(self, memory_seconds: float, now: float) -> float:
        is_remembered = now < self.failed_at + memory_seconds * self.memory_factor
        return self.failed_delay if is_remembered else 0.0


def _clearly_faster_than(seconds: float) -> float:
    return (seconds - FASTER_SECONDS) / FASTER_FACTOR


class PathChoice:
    """What a node knows about its paths to one peer. All times are monotonic seconds."""

    def __init__(self, avoided_until: dict[bytes, float] | None = None) -> None:
        """Start without a link, and with nothing against any path.

        `avoided_until` says how long each third party gets no link just for its rank. All peers of
        a node share it, so that a cheater cannot take their links hostage one after another. A peer
        can fake a failure, so it never keeps a link from a faster path.
        """
        self._avoided_until = {} if avoided_until is None else avoided_until
        self._histories: dict[bytes, _History] = {}
        self._peer_static = b""
        self._linked_at = math.inf
        self._head_start_at, self._head_start_step = -math.inf, -1

    def on_link(self, peer_static: bytes, now: float) -> None:
        """Note a new link. If the peer has restarted, that explains the earlier failures."""
        if peer_static != self._peer_static:
            self._histories.clear()
        self._peer_static, self._linked_at = peer_static, now
        for history in self._histories.values():
            history.tried_at = -math.inf

    def on_failure(self, via: bytes, delay: float, now: float) -> None:
        """Note that a link has left a path with the round trip `delay`, infinite if it broke."""
        history = self._histories.setdefault(via, _History())
        history.failed_at, history.failed_delay = now, delay
        history.memory_factor *= GROWTH
        until = now + FORWARDER_MEMORY_SECONDS * history.memory_factor
        self._avoided_until[via] = max(until, self._avoided_until.get(via, now))

    def give_brokers_head_start(self, now: float) -> None:
        """Begin the next longer head start, because a forwarder has failed."""
        self._head_start_at = now
        self._head_start_step = min(self._head_start_step + 1, len(HEAD_START_SECONDS) - 1)

    def reset_head_start(self) -> None:
        """Make the current and the next head start short, because no broker reached the peer."""
        self._head_start_step = -1

    def is_in_head_start(self, now: float) -> bool:
        """Return True while forwarders must wait for the brokers to restore the link."""
        return now < self._head_start_at + HEAD_START_SECONDS[max(self._head_start_step, 0)]

    def failed_at(self, via: bytes) -> float:
        """Return when the path through `via` last failed, or minus infinity."""
        return self._histories.get(via, _History()).failed_at

    def start_trial(
        self, rank: PathRank, delay: float, others: Iterable[Path], now: float
    ) -> tuple[Path, float] | None:
        """Return one of `others` that is due for a trial, and the seconds in which it must answer.

        `rank` and `delay` are the rank and the round-trip time of the current link. The paths take
        turns, at first in the given order.
        """
        if now < self._linked_at + SETTLE_SECONDS:
            return None
        is_urgent, faster = delay >= URGENT_SECONDS, _clearly_faster_than(delay)
        for path in sorted(others, key=self._tried_at):
            history = self._histories.setdefault(path.via, _History())
            is_forgiving = is_urgent or path.rank is PathRank.BROKERED
            memory = RETRY_SECONDS_MIN if is_forgiving else FORWARDER_MEMORY_SECONDS
            remembered = history.remembered_delay(memory, now)
            tolerated = SLOW_TOLERATED_SECONDS if path.is_slow else TOLERATED_SECONDS
            if path.rank is rank is PathRank.BROKERED:
                # The node's own rate limit causes shorter delays, and trials would add to them.
                tolerated = URGENT_SECONDS
            if path.rank > rank and now >= self._avoided_until.get(path.via, now):
                limit = max(TOLERATED_SECONDS, delay * FASTER_FACTOR + FASTER_SECONDS)
            elif delay > tolerated and remembered < faster:
                limit = faster
            else:
                continue
            has_worsened = history.tried_delay < faster and not path.is_slow
            pause = RETRY_SECONDS_MIN if is_urgent else history.pause
            if has_worsened or now >= history.tried_at + pause:
                history.tried_at, history.tried_delay = now, delay
                history.pause = min(GROWTH * history.pause, RETRY_SECONDS_MAX)
                return path, limit
        return None

    def _tried_at(self, path: Path) -> float:
        return self._histories.get(path.via, _History()).tried_at
