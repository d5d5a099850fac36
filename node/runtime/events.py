"""Events that a node publishes to subscribers: terminal, bots, web UI and control socket.

Publishing never blocks the event loop. A slow subscriber loses its oldest events and receives one
`EventsDropped` with their count instead.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol, TypeAlias, get_args

import msgspec
import trio

from node.errors import ErrorCode, NodeEndedError, OperatorError
from node.replica.effects import BlockExecuted, DiceRevealed, PeerId
from node.texts import Wording
from node.views.lobby import LobbyView

EVENTS_MAX = 256
"""Queue limit per subscriber, which holds a few seconds of events at a busy table."""
SUBSCRIBERS_MAX = 64


class BlockFinalized(msgspec.Struct, frozen=True, gc=False):
    """Event: a block is finalized and stored durably. Its `BlockExecuted` event follows.

    `actions` is the number of signed actions in the block.
    """

    height: int
    hash: bytes
    time_ms: int
    actions: int


class LinkChanged(msgspec.Struct, frozen=True):
    """Event: the link to a peer was established, replaced or closed."""

    peer: PeerId
    up: bool


class PeerBanned(msgspec.Struct, frozen=True):
    """Event: a peer was temporarily banned for too many faults. `fault` is the last one."""

    peer: PeerId
    fault: str


class Halted(msgspec.Struct, frozen=True):
    """Event: this node halted and no longer votes. It still serves its last state to clients."""

    reason: str


class StateSynced(msgspec.Struct, frozen=True):
    """Event: this node was far behind and resumed from a downloaded state at `height`."""

    height: int


class VotingChanged(msgspec.Struct, frozen=True):
    """Event: this node stopped voting because of `reason`, or resumed if `reason` is empty."""

    reason: str


class ClockChanged(msgspec.Struct, frozen=True):
    """Event: the local clock disagrees with most peers, or agrees again if `problem` is empty."""

    problem: str


class GroupChanged(msgspec.Struct, frozen=True):
    """Event: something that clients show about the group of players has changed.

    That is the join requests, the agreement on the next game, another table that the player could
    move to, the list of removed players, or the invite link.
    """


class StageChanged(msgspec.Struct, frozen=True):
    """Event: the node has entered another stage of its life cycle, such as a lobby or a new table.

    Until a table has started, `lobby` describes the lobby in which its players gather, and
    `progress` says what the node is waiting for.
    """

    lobby: LobbyView | None = None
    progress: Wording = ""


class Notice(msgspec.Struct, frozen=True):
    """Event: a message to show to the player. A warning is also kept in `Notices.warnings`."""

    text: str
    is_logged: bool = False


class WarningsChanged(msgspec.Struct, frozen=True):
    """Event: `Notices.warnings` has changed."""


class EventsDropped(msgspec.Struct, frozen=True):
    """Placeholder for `count` events that were dropped because the subscriber was too slow.

    A count of 0 means that the number is unknown. Every new control socket subscription starts with
    such a placeholder, including after a reconnect.
    """

    count: int


Event: TypeAlias = (
    BlockFinalized
    | BlockExecuted
    | DiceRevealed
    | LinkChanged
    | PeerBanned
    | Halted
    | StateSynced
    | VotingChanged
    | ClockChanged
    | GroupChanged
    | StageChanged
    | Notice
    | WarningsChanged
)
"""All published event types. A subscriber may also receive `EventsDropped`."""
EVENTS: dict[str, type[Event]] = {event_type.__name__: event_type for event_type in get_args(Event)}
"""Event types by the name that they have on the control socket."""
VIEW_EVENTS = (
    BlockFinalized,
    DiceRevealed,
    LinkChanged,
    Halted,
    StateSynced,
    VotingChanged,
    ClockChanged,
    GroupChanged,
    StageChanged,
)
"""The events after which a client must refresh its `TableView`, the table state that it shows.

`BlockExecuted` is left out, because the `BlockFinalized` of the same block already causes a
refresh.
"""


class EventSource(Protocol):
    """A stream of events from a node in this process or in another one."""

    async def receive(self) -> Event | EventsDropped:
        """Wait for the next event. Raises `NodeEndedError` if the node has stopped."""
        ...


class Subscription:
    """Bounded first-in, first-out event queue of one subscriber. Only one task may receive."""

    def __init__(self, types: tuple[type[Event], ...]) -> None:
        """Create an empty queue. Use `EventDispatcher.subscribe` instead of calling this."""
        self.is_closed = False
        """True once no more events will be added."""
        self._types = types
        self._unreported_drops = 0
        self._events: deque[Event] = deque(maxlen=EVENTS_MAX)
        self._available = trio.Event()

    @property
    def has_events(self) -> bool:
        """True if an event is queued, so that `receive` would not wait."""
        return bool(self._events)

    def put(self, event: Event) -> bool:
        """Queue an event if the subscriber wants its type.

        Return True if the queue was full, so that its oldest event was dropped.
        """
        if self._types and not isinstance(event, self._types):
            return False
        is_full = len(self._events) >= EVENTS_MAX
        self._unreported_drops += is_full
        self._events.append(event)
        self._available.set()
        return is_full

    def close(self) -> None:
        """Close the subscription. Events that are already queued can still be received."""
        self.is_closed = True
        self._available.set()

    def drain(self) -> Iterator[Event]:
        """Remove and yield the queued events without waiting."""
        while self._events:
            yield self._events.popleft()

    async def wait(self) -> None:
        """Wait until an event is queued or the subscription is closed, and discard the events."""
        if not (self._events or self.is_closed):
            self._available = trio.Event()
            await self._available.wait()
        self._events.clear()

    async def receive(self) -> Event | EventsDropped:
        """Wait for the next event. If events were dropped, first return one `EventsDropped`.

        Raises:
            NodeEndedError: The node has stopped and all queued events have been received.
        """
        while not self._events:
            if self.is_closed:
                raise NodeEndedError
            self._available = trio.Event()
            await self._available.wait()
        if self._unreported_drops:
            count, self._unreported_drops = self._unreported_drops, 0
            return EventsDropped(count)
        return self._events.popleft()


class EventDispatcher:
    """Delivers each published event to all subscribers without blocking."""

    def __init__(self) -> None:
        self.lost = 0
        """Total number of events dropped from all current and past subscriptions."""
        self._subscriptions: list[Subscription] = []
        self._is_closed = False

    def __len__(self) -> int:
        return len(self._subscriptions)

    @contextmanager
    def subscribe(self, *types: type[Event]) -> Iterator[Subscription]:
        """Subscribe to the given event types, or to all, for the duration of a `with` block.

        Raises:
            OperatorError: There are already 64 subscribers.
        """
        if len(self._subscriptions) >= SUBSCRIBERS_MAX:
            raise OperatorError(
                f"too many subscribers: this node serves at most {SUBSCRIBERS_MAX}",
                ErrorCode.UNAVAILABLE,
            )
        subscription = Subscription(types)
        if self._is_closed:
            subscription.close()
        self._subscriptions.append(subscription)
        try:
            yield subscription
        finally:
            self._subscriptions.remove(subscription)

    def publish(self, event: Event) -> None:
        """Add an event to the queue of every subscriber."""
        for subscription in self._subscriptions:
            self.lost += subscription.put(event)

    def close(self) -> None:
        """Close all subscriptions because the node has stopped."""
        self._is_closed = True
        for subscription in self._subscriptions:
            subscription.close()
