"""Simulated MQTT brokers, for running the real relay code on a virtual clock.

`SimulatedBrokers.connect` replaces `transport.broker.mqtt.connect_broker`. A connection preserves
order in both directions, as TCP does. The broker itself can drop, corrupt or delay a message, limit
a client's rate, close connections, or stop responding. As in MQTT 3.1.1, a client receives its own
messages if it has subscribed to their topic.

The brokers need no task. A message is routed when it is published, and waits in the queue of each
subscriber until its arrival time.
"""

import math
import random
from collections import deque
from collections.abc import AsyncIterator, Collection
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from unittest.mock import patch

import msgspec
import trio

from netsim.model.distributions import US_PER_S, DurationDistribution
from netsim.model.process import true_time, uncounted_seconds
from netsim.model.virtual_sockets import HOST
from transport.broker import mqtt
from transport.broker.session import BrokerError, BrokerUrl, parse_broker_url

CONNECT_ROUND_TRIPS = 4
"""Round trips until a connection is usable: one each for TCP, TLS 1.3, WebSocket and MQTT."""


class BrokerConditions(msgspec.Struct, frozen=True, kw_only=True):
    """How a broker treats messages.

    Attributes:
        latency: The one-way delay between a client and the broker. A message takes two of these.
        loss: The probability that one subscriber does not receive a message.
        corruption: The probability that one subscriber receives a message with a flipped bit.
        rate: The number of messages that a connection may publish within any second. The broker
            drops further messages. 0 is unlimited.
    """

    latency: DurationDistribution = DurationDistribution("20ms")
    loss: float = 0.0
    corruption: float = 0.0
    rate: int = 0


class Publication(msgspec.Struct, frozen=True):
    """A message that `host` published at the trio time `at`, whether or not it was delivered."""

    at: float
    host: int
    topic: str
    payload: bytes


class SimulatedSession:
    """One connection to a simulated broker. Implements `BrokerSession`."""

    def __init__(self, broker: SimulatedBroker, host: int) -> None:
        """Create the connection of `host`, without subscriptions."""
        self.host = host
        self.topics: list[str] = []
        self.is_silent = False
        """If True, the connection appears open but carries nothing, and it never recovers."""
        self._broker = broker
        self._closes_at = math.inf
        self._sent_at = 0.0
        self._accepted_at: deque[float] = deque()
        self._inbox: deque[tuple[float, str, bytes]] = deque()
        self._changed = trio.Event()

    async def subscribe(self, topic: str) -> None:
        """Subscribe to a topic without wildcards, and wait for the acknowledgment."""
        await trio.sleep(self._broker.draw_delay())
        self.topics.append(topic)
        await trio.sleep(self._broker.draw_delay())
        while self.is_silent:
            await self._wait(math.inf)
        self._raise_if_closed()

    def publish(self, topic: str, payload: bytes) -> None:
        """Publish a message with QoS 0. It is lost if the connection is closed or `is_silent`."""
        broker, now = self._broker, true_time()
        broker.published.append(Publication(now, self.host, topic, payload))
        if self.is_silent or self._closes_at < math.inf:
            return
        self._sent_at = max(self._sent_at, now + broker.draw_delay())
        while self._accepted_at and self._accepted_at[0] <= self._sent_at - 1:
            self._accepted_at.popleft()
        if 0 < broker.conditions.rate <= len(self._accepted_at):
            broker.rate_drops += 1
            return
        self._accepted_at.append(self._sent_at)
        broker.route(self._sent_at, topic, payload)

    async def receive(self) -> tuple[str, bytes]:
        """Return the next (topic, payload). Raises `BrokerError` once the connection is closed."""
        await trio.lowlevel.checkpoint()
        self._raise_if_closed()
        while not self._inbox or self._inbox[0][0] > true_time():
            await self._wait(self._inbox[0][0] if self._inbox else math.inf)
        return self._inbox.popleft()[1:]

    def deliver(self, at: float, topic: str, payload: bytes) -> None:
        """Queue a message to arrive at the trio time `at`, but not before those already queued."""
        self._inbox.append((at, topic, payload))
        self._changed.set()

    def cut(self, *, silent: bool) -> None:
        """Break the connection, and drop the messages that are on their way to this client.

        If `silent` is True, the connection appears open but carries nothing. Otherwise it closes
        after one network delay.
        """
        self._inbox.clear()
        if silent:
            self.is_silent = True
        else:
            self._closes_at = true_time() + self._broker.draw_delay()
        self._changed.set()

    async def _wait(self, until: float) -> None:
        if self._changed.is_set():
            self._changed = trio.Event()
        with trio.move_on_at(min(until, self._closes_at) - uncounted_seconds()):
            await self._changed.wait()
        self._raise_if_closed()

    def _raise_if_closed(self) -> None:
        if self._closes_at <= true_time():
            raise BrokerError("the simulated broker closed the connection")


class SimulatedBroker:
    """One broker, with its connections, its faults and a log of all published messages."""

    def __init__(self, rng: random.Random, conditions: BrokerConditions) -> None:
        """Create a running broker. `rng` draws all delays, losses and flipped bits."""
        self.conditions = conditions
        self.sessions: list[SimulatedSession] = []
        """The connections that currently carry messages."""
        self.published: list[Publication] = []
        self.drops = self.corruptions = self.rate_drops = self.disconnects = 0
        self._rng = rng
        self._is_stopped = self._is_silent = False

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[SimulatedSession]:
        """Connect the current task's host. Never returns if the broker is silent.

        Raises:
            BrokerError: The broker is stopped, and refuses connections.
        """
        host = HOST.get(0)
        for _ in range(CONNECT_ROUND_TRIPS):
            await trio.sleep(self.draw_delay() + self.draw_delay())
            if self._is_silent:
                await trio.sleep_forever()
            if self._is_stopped:
                raise BrokerError("the simulated broker refused the connection")
        session = SimulatedSession(self, host)
        self.sessions.append(session)
        try:
            yield session
        finally:
            if session in self.sessions:
                self.sessions.remove(session)

    def draw_delay(self) -> float:
        """Return a one-way delay between a host and the broker, in seconds."""
        return max(self.conditions.latency.draw(self._rng), 0) / US_PER_S

    def route(self, at: float, topic: str, payload: bytes) -> None:
        """Forward a message that reaches the broker at the trio time `at` to its subscribers."""
        for session in self.sessions:
            if topic not in session.topics:
                continue
            if self._rng.random() < self.conditions.loss:
                self.drops += 1
                continue
            copy = bytearray(payload)
            if copy and self._rng.random() < self.conditions.corruption:
                self.corruptions += 1
                copy[self._rng.randrange(len(copy))] ^= 1 << self._rng.randrange(8)
            session.deliver(at + self.draw_delay(), topic, bytes(copy))

    def disconnect(self, hosts: Collection[int] | None = None, *, silent: bool = False) -> None:
        """End the connections of `hosts`, or of all hosts.

        With `silent`, the connections still appear open to the clients, but carry nothing.
        """
        for session in list(self.sessions):
            if hosts is None or session.host in hosts:
                self.disconnects += 1
                self.sessions.remove(session)
                session.cut(silent=silent)

    def stop(self, *, silent: bool = False) -> None:
        """End all connections, and refuse new ones until `start` is called.

        With `silent`, the broker stops responding instead: existing connections appear open but
        carry nothing, and attempts to connect hang.
        """
        self._is_stopped, self._is_silent = True, silent
        self.disconnect(silent=silent)

    def start(self) -> None:
        """Accept new connections again."""
        self._is_stopped = self._is_silent = False


class SimulatedBrokers(list[SimulatedBroker]):
    """A list of brokers, each with a URL under a domain that cannot exist on the internet."""

    def __init__(
        self, count: int, rng: random.Random, conditions: BrokerConditions | None = None
    ) -> None:
        """Create `count` running brokers with the same conditions."""
        conditions = conditions or BrokerConditions()
        super().__init__(SimulatedBroker(rng, conditions) for _ in range(count))
        self.addresses = tuple(f"wss://relay{i}.invalid" for i in range(count))
        self.urls = tuple(map(parse_broker_url, self.addresses))

    def installed(self) -> AbstractContextManager[object]:
        """Return a context in which new nodes use these brokers instead of real ones."""
        return patch.object(mqtt, "connect_broker", self.connect)

    def connect(self, url: BrokerUrl) -> AbstractAsyncContextManager[SimulatedSession]:
        """Connect to the broker with this URL. Implements `ConnectBroker`."""
        return self[self.urls.index(url)].connect()
