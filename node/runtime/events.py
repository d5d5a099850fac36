"""What happens at a node, told to whoever watches: terminal, bot, page, control socket.

The owner of the replica publishes and never waits: a subscriber that is slow loses its oldest events,
and finds a `Missed` with their number in their place.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Protocol, TypeAlias, get_args

import msgspec
import trio

from node.errors import NodeEndedError, OperatorError
from node.replica.effects import PeerId, Played

EVENTS_MAX = 256
"""Events that wait for one subscriber: some seconds of a busy table."""
SUBSCRIBERS_MAX = 64


class Final(msgspec.Struct, frozen=True, gc=False):
    """A block is final and durable here; its `Played` follows. `actions` are signed actions."""

    height: int
    hash: bytes
    time_ms: int
    actions: int


@dataclass(frozen=True, slots=True)
class LinkChanged:
    """The link to a peer came up (again) or is gone."""

    peer: PeerId
    up: bool


@dataclass(frozen=True, slots=True)
class PeerHeldOff:
    """A peer broke the rules so often that its link was closed; `fault` is the last one."""

    peer: PeerId
    fault: str


@dataclass(frozen=True, slots=True)
class Halted:
    """This node stopped voting and says why; it still shows what it knows."""

    reason: str


@dataclass(frozen=True, slots=True)
class Leapt:
    """This node was far behind and goes on from the state of this height, which it has fetched."""

    height: int


@dataclass(frozen=True, slots=True)
class AskingChanged:
    """Somebody asks at this node to be let in, or asks no longer; `names` are all who do."""

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class VoteChanged:
    """This node casts no vote any more and says why, or votes again: then `reason` is empty."""

    reason: str


@dataclass(frozen=True, slots=True)
class ClockChanged:
    """The clock here is wrong by what most others' say, as `problem` tells, or is no longer."""

    problem: str


@dataclass(frozen=True, slots=True)
class Missed:
    """This many events stood here and were lost, because they were not taken in time.

    0 if nobody has counted them: so begins a connection to another process, and each further one.
    """

    count: int


Event: TypeAlias = (
    Final
    | Played
    | LinkChanged
    | PeerHeldOff
    | Halted
    | Leapt
    | AskingChanged
    | VoteChanged
    | ClockChanged
)
"""What is published; a subscriber may find a `Missed` as well."""
EVENTS: dict[str, type[Event]] = {kind.__name__: kind for kind in get_args(Event)}
"""By their names, as the control socket writes them."""
VIEW_EVENTS = (Final, LinkChanged, Halted, Leapt, AskingChanged, VoteChanged, ClockChanged)
"""What changes a view of the table; a `Played` is no further change after its `Final`."""


class EventSource(Protocol):
    """Where events come from: the node in this process, or a connection to one."""

    async def receive(self) -> Event | Missed:
        """Wait for the next event; raises `NodeEndedError`."""
        ...


class Subscription:
    """The events since it was made, oldest first. One task receives."""

    __slots__ = ("_awaited", "_events", "_kinds", "_missed", "is_over", "lost")

    def __init__(self, kinds: tuple[type[Event], ...]) -> None:
        """Made by `EventDispatcher.subscribe`."""
        self.lost = 0
        """All events lost so far."""
        self.is_over = False
        """Whether there will be no more."""
        self._kinds = kinds
        self._missed = 0
        self._events: deque[Event] = deque()
        self._awaited = trio.Event()

    def put(self, event: Event) -> bool:
        """Add an event if it is wanted; say whether the oldest one was lost for it."""
        if self._kinds and not isinstance(event, self._kinds):
            return False
        full = len(self._events) >= EVENTS_MAX
        if full:
            self._events.popleft()
            self._missed += 1
            self.lost += 1
        self._events.append(event)
        self._awaited.set()
        return full

    def end(self) -> None:
        """Let the receiver go when it has taken what there is."""
        self.is_over = True
        self._awaited.set()

    async def receive(self) -> Event | Missed:
        """Wait for the next event; a gap comes as one `Missed` before what follows it.

        Raises:
            NodeEndedError: The node has ended, and all its events were taken.
        """
        while not self._events:
            if self.is_over:
                raise NodeEndedError
            self._awaited = trio.Event()
            await self._awaited.wait()
        if self._missed:
            missed, self._missed = self._missed, 0
            return Missed(missed)
        return self._events.popleft()


class EventDispatcher:
    """Hands every event to every subscriber, without waiting for any."""

    def __init__(self) -> None:
        """Start without subscribers."""
        self.lost = 0
        """All events that subscribers, present and past, have missed."""
        self._subscriptions: list[Subscription] = []
        self._is_over = False

    def __len__(self) -> int:
        return len(self._subscriptions)

    @contextmanager
    def subscribe(self, *kinds: type[Event]) -> Iterator[Subscription]:
        """Subscribe to these kinds of events, or to all, until the block ends.

        Raises:
            OperatorError: There are 64 subscribers already.
        """
        if len(self._subscriptions) >= SUBSCRIBERS_MAX:
            raise OperatorError(f"{SUBSCRIBERS_MAX} subscribers; no more are served")
        subscription = Subscription(kinds)
        subscription.is_over = self._is_over
        self._subscriptions.append(subscription)
        try:
            yield subscription
        finally:
            self._subscriptions.remove(subscription)

    def publish(self, event: Event) -> None:
        """Hand an event to all subscribers."""
        for subscription in self._subscriptions:
            self.lost += subscription.put(event)

    def end(self) -> None:
        """Let all subscribers go: the node has ended."""
        self._is_over = True
        for subscription in self._subscriptions:
            subscription.end()
