"""Streams between the nodes of a group, multiplexed on one topic of its brokers (PROTOCOL 14.6).

A node subscribes on all of the group's brokers, so nodes need not agree on which one works. It
publishes on the broker that failed least recently, among those that reach its peers. Requests for
a stream and retransmissions go to all brokers, so a stream survives as long as one of them works.

A broker returns a node's own publishes to it. This echo shows that the broker works, and limits
how much data the node queues there.
"""

import hashlib
import logging
import math
import os
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, NoReturn

import trio

from transport.base import THROUGH, LinkFault, LinkRefused
from transport.broker.envelope import (
    NONCE_BYTES,
    OPEN,
    SECRET_BYTES,
    SEGMENTS_MAX,
    STREAM_ID_BYTES,
    GroupCipher,
    Publish,
    Segment,
)
from transport.broker.publish_limit import publish_limit
from transport.broker.session import (
    BrokerError,
    BrokerSession,
    BrokerUrl,
    ConnectBroker,
)
from transport.broker.stream import (
    ANY_BROKER,
    HEARTBEAT_SECONDS,
    OPEN_TIMEOUT_SECONDS,
    BrokeredStream,
)
from transport.link import Credentials
from transport.rate_limit import TokenBucket
from transport.stream_carrier import StreamCarrier

__all__ = ["SECRET_BYTES", "BrokerStatus", "Rendezvous", "broker_label"]

log = logging.getLogger(__name__)

COALESCE_SECONDS = 0.004
"""Delay before an MQTT message is sent, so that one message carries a broadcast to all peers."""
PUBLISH_DATA_BYTES_MAX = 32 << 10
"""Maximum stream data in one MQTT message. With the headers of all segments, it stays below the
payload limit.
"""
SMALL_DATA_BYTES_MAX = 3 << 10
"""Maximum stream data in one MQTT message while a broker is slow to deliver large ones.

Over WebSocket, mosquitto 2.0.11 pauses for 100 ms after each 4 KiB of a packet, which delays every
node of the group. Small messages are not the default, because twice as many are needed.
"""
SLOW_ECHO_SECONDS, SMALL_SECONDS = 0.5, 30
"""If a broker takes over `SLOW_ECHO_SECONDS` to return a large message to this node, messages are
limited to `SMALL_DATA_BYTES_MAX` for the next `SMALL_SECONDS`.
"""
UNECHOED_BYTES_MAX = 64 << 10
"""Limit on the bytes that this node has published to a broker and not yet received back.

A broker echoes each message to its publisher. At the limit, publishing to that broker pauses.
"""
ECHO_SECONDS = 1
"""If a broker has not returned this node's own message after this long, the node switches to
another broker. Together with the heartbeat interval, that detects a silent broker within 3 s.
"""
ECHO_TIMEOUT_SECONDS = 4
"""If a broker has not returned this node's own message after this long, the node reconnects."""
SWITCH_SECONDS = 2
"""Minimum interval between the broker switches that peers' reports of lost messages trigger.

Several peers usually report the same loss, which should cause only one switch.
"""
RECONNECT_SECONDS_MIN, RECONNECT_SECONDS_MAX = 0.25, 30
"""Bounds of the backoff between connections to one broker."""
OFFLINE_RECONNECT_SECONDS = 2
"""Longest delay between attempts to connect to a broker while none is connected."""
RECEIVED_PER_SECOND, RECEIVED_BURST = 2_000, 200
"""Rate limit for messages read from one broker. Reading pauses above it.

For comparison, the nodes of a table of 8 together send at most 192 messages per second.
"""
SIGNATURE_COST, SEGMENT_COST = 3, 1 / 16
"""Extra cost, in messages counted against `RECEIVED_PER_SECOND`, of verifying a signature and of
processing one segment or stream.
"""
STREAMS_PER_PEER_MAX = 3
"""Maximum number of incoming streams from one identity. A further one ends the oldest, which is
probably left over from before the peer restarted.
"""
NON_MEMBER_STREAMS_MAX = 64
"""Maximum number of established incoming streams from all non-members together.

It is higher than the number of links that a `LinkListener` keeps open for non-members.
"""
REQUESTS_MAX = 64
"""Maximum number of incoming streams that members have requested but not yet confirmed.

Non-members have a separate limit of the same size. At the limit, a new request replaces the oldest.
"""
SEEN_REQUESTS_MAX = 4_096
"""Number of past stream requests that are remembered, so that a replayed one gets no response."""


def broker_label(url: BrokerUrl) -> bytes:
    """Return the 8 bytes with which a request for a stream names a broker."""
    return hashlib.sha256(f"{url.host}:{url.port}".encode()).digest()[: len(ANY_BROKER)]


class BrokerStatus(NamedTuple):
    """The state of a node's connection to one broker."""

    url: BrokerUrl
    is_connected: bool
    is_in_use: bool
    """True if at least one stream sends through this broker.

    If no stream sends through any broker, it is True for the working broker that the node prefers.
    """
    error: BrokerError | None
    """Why the latest connection failed. It is None while connected, and before any failure."""


@dataclass(eq=False, slots=True)
class _Broker:
    """The connection to one broker, and the published messages that it has not yet echoed back."""

    index: int
    url: BrokerUrl
    label: bytes
    limit: TokenBucket
    session: BrokerSession | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    error: BrokerError | None = None
    failed_at: float = -math.inf
    unechoed: deque[bytes] = field(default_factory=deque)
    waiting_since: float = math.inf
    """When this node began to wait for the broker to echo the oldest message in `unechoed`.

    The wait starts when that message is sent, or when the previous one is echoed if that is later.
    The value is infinite if no message awaits an echo.
    """
    echo_seconds: float = 0
    is_late: bool = False
    slow_until: float = -math.inf

    @property
    def late_at(self) -> float:
        """The time by which the broker must echo this node's oldest unconfirmed publish back to it.

        The broker gets `ECHO_SECONDS`, or twice as long as its previous echo took if that is
        longer. The result is infinity if no echo is awaited, or if the broker already counts as
        late.
        """
        allowed_seconds = max(ECHO_SECONDS, 2 * self.echo_seconds)
        return math.inf if self.is_late else self.waiting_since + allowed_seconds

    @property
    def has_room(self) -> bool:
        return sum(map(len, self.unechoed)) < UNECHOED_BYTES_MAX

    def publish(self, topic: str, payload: bytes) -> None:
        assert self.session is not None, "the broker is not connected"
        self.session.publish(topic, payload)
        if not self.unechoed:
            self._wait_from(trio.current_time())
        self.unechoed.append(payload)

    def accept_echo(self, payload: bytes) -> bool:
        """Return True if `payload` is a message that this node published, echoed by the broker.

        The node then stops waiting for the echo of that message and of all earlier ones.
        """
        if payload not in self.unechoed:
            return False
        while self.unechoed.popleft() != payload:
            pass
        now = trio.current_time()
        self.echo_seconds, self.is_late = now - self.waiting_since, False
        if len(payload) > 2 * SMALL_DATA_BYTES_MAX and self.echo_seconds > SLOW_ECHO_SECONDS:
            self.slow_until = now + SMALL_SECONDS
        self._wait_from(now if self.unechoed else math.inf)
        return True

    def disconnect(self) -> None:
        self.session, self.is_late, self.waiting_since = None, False, math.inf
        self.unechoed.clear()

    def _wait_from(self, time: float) -> None:
        self.waiting_since, self.scope.deadline = time, time + ECHO_TIMEOUT_SECONDS


class Rendezvous:
    """A node's connections to the brokers of one group, and its streams through them."""

    def __init__(
        self,
        urls: Sequence[BrokerUrl],
        secret: bytes,
        credentials: Credentials,
        connect: ConnectBroker | None = None,
        is_member: Callable[[bytes], bool] = lambda _: False,
    ) -> None:
        """Prepare the connections. No broker is contacted before `run`.

        Args:
            urls: The brokers, in order of preference.
            secret: The group's rendezvous secret, of `SECRET_BYTES` random bytes.
            credentials: The identity under which this node publishes and can be dialed.
            connect: Opens a connection to a broker. The default is `mqtt.connect_broker`.
            is_member: Returns True for identity keys that are exempt from the limits that
                non-members share.
        """
        self.is_member = is_member
        self.publishes = 0
        """The number of messages published so far, on all brokers together."""
        self.tried = trio.Event()
        """Set once a broker has been connected, or a connection to each has failed."""
        self._brokers = [
            _Broker(index, url, broker_label(url), publish_limit(url))
            for index, url in enumerate(urls)
        ]
        self._cipher = GroupCipher(secret, credentials)
        from transport.broker import mqtt  # Imported here so that the app starts faster.

        self._identity, self._connect = credentials.identity, connect or mqtt.connect_broker
        self._streams: dict[bytes, BrokeredStream] = {}  # By address, oldest first.
        self._seen_requests: dict[bytes, bytes] = {}  # Peer and its id -> address, oldest first.
        self._number = 0
        self._published_at = self._switched_at = -math.inf
        self._sleep = trio.CancelScope()

    @property
    def status(self) -> tuple[BrokerStatus, ...]:
        """The state of each broker, in the order of the URLs."""
        in_use = {self._route(stream) for stream in self._streams.values()} - {None}
        in_use = in_use or {self._route(None)}
        return tuple(
            BrokerStatus(broker.url, broker.session is not None, broker in in_use, broker.error)
            for broker in self._brokers
        )

    async def run(self, on_incoming: Callable[[StreamCarrier, bytes], Awaitable[None]]) -> None:
        """Stay connected to the brokers until cancelled, which ends all streams.

        Args:
            on_incoming: Runs in a new task for each incoming stream, with the verified identity key
                of the caller. The stream is closed when it returns.
        """

        async def serve(stream: BrokeredStream) -> None:
            try:
                await on_incoming(self._carrier(stream), stream.peer)
            finally:
                stream.close()

        try:
            async with trio.open_nursery() as nursery:
                self._nursery, self._serve = nursery, serve
                nursery.start_soon(self._send)
                for broker in self._brokers:
                    nursery.start_soon(self._stay_connected, broker)
        finally:
            for stream in list(self._streams.values()):
                self._remove(stream)

    async def dial(self, identity: bytes, preferred: bytes = ANY_BROKER) -> StreamCarrier:
        """Open a stream to the node with this identity key. `run` must be running.

        Both ends use the broker whose `broker_label` is `preferred`, until it fails.

        Raises:
            LinkRefused: The node did not answer within `OPEN_TIMEOUT_SECONDS`.
        """
        stream = BrokeredStream(self._identity, identity, self._wake, None)
        stream.preferred = preferred
        self._streams[stream.address] = stream
        self._wake()
        try:
            with trio.move_on_at(stream.expires_at):
                await stream.wait_established()
        except BaseException:
            stream.close()
            raise
        if stream.is_established:
            return self._carrier(stream)
        self._remove(stream)
        if any(broker.session is not None for broker in self._brokers):
            reason = f"no answer through the relay within {OPEN_TIMEOUT_SECONDS} s"
        else:
            errors = (f"{b.url.host}: {b.error or 'it did not respond'}" for b in self._brokers)
            reason = f"no relay can be reached ({'; '.join(errors)})"
        raise LinkRefused(LinkFault.BROKEN, reason)

    def _carrier(self, stream: BrokeredStream) -> StreamCarrier:
        def remote() -> str:
            route = self._route(stream) or max(self._brokers, key=lambda broker: broker.failed_at)
            return f"{THROUGH}relay {route.url.host}"

        return StreamCarrier(stream, remote)

    def _remove(self, stream: BrokeredStream) -> None:
        stream.end()
        self._streams.pop(stream.address, None)

    def _route(self, stream: BrokeredStream | None) -> _Broker | None:
        """Return the best working broker that reaches the peer of `stream`, if there is one."""
        usable = [
            broker
            for broker in self._brokers
            if broker.session is not None
            and not broker.is_late
            and (stream is None or broker.index in stream.brokers)
        ]
        for broker in usable:
            if stream and broker.label == stream.preferred and broker.failed_at < stream.opened_at:
                return broker
        return min(usable, key=lambda broker: broker.failed_at, default=None)

    def _fail_over(self, broker: _Broker) -> None:
        """Prefer all other brokers to the failed `broker`, and resend the data sent through it."""
        for stream in self._streams.values():
            if self._route(stream) is broker:
                stream.resend()
        broker.failed_at = trio.current_time()

    async def _stay_connected(self, broker: _Broker) -> NoReturn:
        backoff = RECONNECT_SECONDS_MIN
        while True:
            started_at = trio.current_time()
            try:
                async with self._connect(broker.url) as session:
                    await session.subscribe(self._cipher.topic)
                    await self._use_session(broker, session)
                reason = BrokerError(f"it delivered nothing for {ECHO_TIMEOUT_SECONDS} s")
            except BrokerError as error:
                reason = error
            if str(reason) != str(broker.error):
                log.info("relay unavailable url=%s reason=%s", broker.url, reason)
            broker.error, failed_at = reason, trio.current_time()
            if all(each.error for each in self._brokers):
                self.tried.set()
            if failed_at - started_at > RECONNECT_SECONDS_MAX:
                backoff = RECONNECT_SECONDS_MIN
            while (left := failed_at + backoff - trio.current_time()) > 0.001:
                await trio.sleep(min(left, OFFLINE_RECONNECT_SECONDS))
                if self._route(None) is None:
                    break
            backoff = min(2 * backoff, RECONNECT_SECONDS_MAX)

    async def _use_session(self, broker: _Broker, session: BrokerSession) -> None:
        """Process the messages from one broker until the broker is found to be unresponsive.

        A broker is unresponsive if it does not echo this node's own messages back in time. Raises
        `BrokerError` if the connection is lost.
        """
        log.info("relay connected url=%s", broker.url)
        broker.session, broker.error, broker.scope = session, None, trio.CancelScope()
        self.tried.set()
        for stream in self._streams.values():
            if self._route(stream) in {None, broker}:
                stream.resend()
            stream.needs_all_brokers = True
        limit = TokenBucket(RECEIVED_PER_SECOND, RECEIVED_BURST)
        try:
            with broker.scope:
                while True:
                    _, payload = await session.receive()
                    await limit.pace(1 + self._handle_payload(broker, payload))
        except trio.Cancelled:  # `run` is ending. Tell the peers, so that they need no timeout.
            for stream in self._streams.values():
                stream.close()
            self._publish()
            for stream in list(self._streams.values()):
                self._remove(stream)
            raise
        finally:
            self._fail_over(broker)
            broker.disconnect()

    def _handle_payload(self, broker: _Broker, payload: bytes) -> float:
        """Process a message from a broker, and return a surcharge for the work that it caused.

        The limit `RECEIVED_PER_SECOND` counts every message as 1. The surcharge is added to that,
        so that messages that are expensive to process use up the limit sooner.
        """
        if broker.accept_echo(payload):
            self._wake()
            return 0
        publish = self._cipher.decrypt(payload)
        if publish is None:
            return len(payload) / 2_048  # An insider's malformed message is parsed to its end.
        cost = len(publish.segments) * SEGMENT_COST
        # Only one segment for each stream, and one request, so that a publish has a bounded effect.
        segments = {s.destination: s for s in publish.segments if self._is_for_me(publish, s)}
        if not segments:
            return cost
        if self._cipher.is_authentic(publish):
            for segment in segments.values():
                self._handle_segment(broker, publish, segment)
        return cost + SIGNATURE_COST + len(self._streams) * SEGMENT_COST

    def _is_for_me(self, publish: Publish, segment: Segment) -> bool:
        if segment.flags & OPEN:
            return segment.destination == self._identity[:STREAM_ID_BYTES]
        stream = self._streams.get(segment.destination)
        return stream is not None and stream.peer == publish.sender

    def _handle_segment(self, broker: _Broker, publish: Publish, segment: Segment) -> None:
        if segment.flags & OPEN:
            stream = self._stream_for_request(publish.sender, segment)
        else:
            stream = self._streams.get(segment.destination)
        if stream is None:
            return
        was_established, route = stream.is_established, self._route(stream)
        has_lost = stream.handle_segment(segment, publish.number, broker.index)
        now = trio.current_time()
        if has_lost and route is not None and now - self._switched_at >= SWITCH_SECONDS:
            route.failed_at = self._switched_at = now
        if stream.is_incoming and stream.is_established and not was_established:
            if self._make_room_for(stream):
                self._nursery.start_soon(self._serve, stream)
            else:
                self._remove(stream)

    def _stream_for_request(self, peer: bytes, request: Segment) -> BrokeredStream | None:
        """Return the stream for a peer's connection request, and create it if the request is new.

        Return None if the request is a repeat and its stream has already closed.
        """
        remote_id = request.source
        if (address := self._seen_requests.get(peer + remote_id)) is not None:
            return self._streams.get(address)
        is_member = self.is_member(peer)
        requests = [
            stream
            for stream in self._streams.values()
            if stream.is_incoming
            and not stream.is_established
            and self.is_member(stream.peer) == is_member
        ]
        own = [stream for stream in requests if stream.peer == peer]
        if len(own) >= STREAMS_PER_PEER_MAX:
            self._remove(own[0])
        elif len(requests) >= REQUESTS_MAX:
            self._remove(requests[0])
        stream = BrokeredStream(self._identity, peer, self._wake, remote_id)
        label = request.offset.to_bytes(len(ANY_BROKER))
        stream.preferred = label if label in (b.label for b in self._brokers) else ANY_BROKER
        self._streams[stream.address] = stream
        self._seen_requests[peer + remote_id] = stream.address
        if len(self._seen_requests) > SEEN_REQUESTS_MAX:
            del self._seen_requests[next(iter(self._seen_requests))]
        return stream

    def _make_room_for(self, new: BrokeredStream) -> bool:
        """Return True if the incoming stream `new` may stay open, closing another one if needed.

        A peer with too many streams loses its oldest. If non-members have too many streams in
        total, `new` from a non-member may only replace a stream that is already closing.
        """
        peers = [s for s in self._streams.values() if s.is_incoming and s.is_established]
        own = [stream for stream in peers if stream.peer == new.peer and stream is not new]
        if len(own) >= STREAMS_PER_PEER_MAX:
            self._remove(own[0])
            return True
        others = [stream for stream in peers if not self.is_member(stream.peer)]
        if self.is_member(new.peer) or len(others) <= NON_MEMBER_STREAMS_MAX:
            return True
        closed = next((stream for stream in others if stream.expires_at < math.inf), None)
        if closed is not None:
            self._remove(closed)
        return closed is not None

    def _wake(self) -> None:
        self._sleep.cancel()

    async def _send(self) -> NoReturn:
        """Publish whenever a stream or the heartbeat is due, and run all timers."""
        while True:
            now = trio.current_time()
            for broker in self._brokers:
                if now >= broker.late_at:
                    self._fail_over(broker)
                    broker.is_late = True
            for stream in [s for s in self._streams.values() if now >= s.expires_at]:
                self._remove(stream)
            if (due_at := self._due_at()) <= now:
                await trio.sleep(COALESCE_SECONDS)
                for broker in self._publish():
                    await broker.limit.pace()
                continue
            timers = [broker.late_at for broker in self._brokers]
            timers += [stream.expires_at for stream in self._streams.values()]
            with trio.move_on_at(min([due_at, *timers])) as self._sleep:
                await trio.sleep_forever()

    def _targets(self) -> list[_Broker]:
        """Return the connected brokers that have room for another MQTT message from this node."""
        return [b for b in self._brokers if b.session is not None and b.has_room]

    def _due_at(self) -> float:
        """Return the time at which this node must next publish to a broker, or infinity."""
        due_at = math.inf
        if targets := self._targets():
            for stream in self._streams.values():
                can_send_data = self._route(stream) in {None, *targets}
                due_at = min(due_at, stream.due_at(can_send_data=can_send_data))
                if stream.is_established:
                    due_at = min(due_at, self._published_at + HEARTBEAT_SECONDS)
        return due_at

    def _publish(self) -> list[_Broker]:
        """Publish one MQTT message that carries the next segment of each active stream.

        The message goes only to the brokers that at least one of these streams needs. Return those.
        """
        targets = self._targets()
        streams = [
            stream
            for stream in self._streams.values()
            if stream.expires_at > trio.current_time()
            and (stream.is_established or not stream.is_incoming or stream.needs_all_brokers)
        ][:SEGMENTS_MAX]
        if not targets or not streams:
            return []
        # Streams with little data go first, and the others share the rest equally.
        streams.sort(key=lambda stream: stream.sendable_bytes)
        is_slow = any(trio.current_time() < broker.slow_until for broker in targets)
        room = SMALL_DATA_BYTES_MAX if is_slow else PUBLISH_DATA_BYTES_MAX
        segments: list[Segment] = []
        brokers: set[_Broker] = set()
        for stream in streams:
            route = self._route(stream)
            share = room // (len(streams) - len(segments)) if route in {None, *targets} else 0
            segments.append(stream.next_segment(share))
            room -= len(segments[-1].data)
            if stream.needs_all_brokers or (route is None and stream.is_established):
                brokers.update(targets)
            elif route is not None:
                brokers.add(route)
            stream.needs_all_brokers = False
        self._number += 1
        self._published_at = trio.current_time()
        payload = self._cipher.encrypt(os.urandom(NONCE_BYTES), self._number, segments)
        recipients = [broker for broker in targets if broker in brokers]
        for broker in recipients:
            broker.publish(self._cipher.topic, payload)
        self.publishes += len(recipients)
        return recipients
