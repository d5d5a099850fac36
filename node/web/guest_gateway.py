"""Gateway for remote guests: serves the guest API over encrypted links through MQTT brokers.

PROTOCOL 14.7 specifies the link, and the page's `lib/link.js` is its other end. The gateway has its
own connection to each broker, so guests cannot use up the publishes that consensus needs.

A broker hides IP addresses, so limits apply to a *caller*. Each guest who proves the key of a seat
is one caller. All other links together are the caller `NEWCOMERS`. A thousand links thus get no
more than one guest.
"""

import enum
import logging
import os
import zlib
from collections.abc import Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from struct import Struct

import trio

from consensus.encoding import digest
from node.clock import monotonic_ms
from node.network.site_link import guest_secret
from node.web.http import (
    REQUESTS_BURST,
    REQUESTS_PER_SECOND,
    TOO_MANY_REQUESTS,
    EventStream,
    Handler,
    HttpRequest,
)
from transport.broker.session import BrokerError, BrokerSession, BrokerUrl, ConnectBroker
from transport.link import Credentials
from transport.noise import KEY_BYTES, NoiseError
from transport.noise_psk import AesCipher, PskResponder
from transport.rate_limit import TokenBucket

log = logging.getLogger(__name__)

NEWCOMERS = "internet"
"""The `HttpRequest.address` shared by all remote guests who have not proven that they have a seat.

A guest proves that with a signature by the key of a guest at the table.
"""
NEWCOMER_LINKS_MAX = 24
SEAT_LINKS_MAX = 3
"""The most links that one seated guest may have open.

All guests without a seat share the limit `NEWCOMER_LINKS_MAX`. Beyond either limit, a new link
closes the least recently used link that counts toward the same limit.
"""
STREAMS_MAX = 2
"""The most event streams on one link: one for the app's state, and one for the table's."""
REQUESTS_MAX = 16
"""The most open requests on one guest's link, including event streams.

A link that exceeds this is closed, because queuing an error reply for each would need memory too.
"""
HANDSHAKES_PER_SECOND = 4
"""The rate limit on the handshakes of each seated guest, and of all other guests together.

Each handshake costs a key exchange, a signature and one message to the broker.
"""
HELLO_REPLIES_MAX = 4
"""The most times that the node sends its reply to one handshake.

The limit is needed because anyone can replay the guest's first message, which triggers the reply.
"""
LINK_IDS_KEPT = 4_096
"""Number of used link ids that are remembered, so that a replayed handshake opens no link."""
PUBLISHES_PER_SECOND = 16
PUBLISHES_BURST = 7
"""The burst allowance of the rate limit on publishes to one broker.

This burst plus `PUBLISHES_PER_SECOND` is less than 25, because some brokers allow only 25 publishes
in any second.
"""
RECEIVES_PER_SECOND = 1_000
"""The rate at which messages from one broker are read.

It bounds the CPU time that a flood of the topic takes.
"""
RECEIVE_COST_BYTES = 1 << 10
"""Size step by which a large message counts as several toward `RECEIVES_PER_SECOND`.

A message counts as one, plus one for each full step in its size.
"""
RECORD_BYTES_MAX = 32 << 10
"""Maximum size of a datagram from a guest. Larger ones are dropped.

It also limits the node's output to a guest. The node compresses at most this many bytes at a time,
and `GuestLink.send` waits while at least this many are queued.
"""
PUBLISH_BYTES_MAX = 3_900
"""The most compressed bytes in one message that the node publishes to a broker.

The broker Mosquitto 2.0.11 pauses for 100 ms after each 4 KiB of a packet, so this stays below
that.
"""
IDLE_TIMEOUT_SECONDS = 30
"""A link is dropped after this long without a valid record. A page sends one every 7 s."""
RECONNECT_SECONDS = (0.5, 1, 2, 4, 8, 15)
"""Delays before successive attempts to connect to a broker. The last one is repeated."""
HANDSHAKE = 0xFFFF_FFFF
"""The sequence number of both handshake messages."""
EVENT, END = 0, 1
"""The frame kinds with which the node sends one event of a stream, and ends the stream.

In any other frame from the node, the kind is the HTTP status of a response.
"""

GUEST_HEADER = Struct(">8sI")
"""Start of a guest's datagram: link id and sequence number."""
GUEST_FRAME = Struct(">BI")
"""Start of a guest's frame: `FrameKind` and request id."""
NODE_FRAME = Struct(">IHI")
"""Start of a node's frame: request id, kind and the size of the body."""


class FrameKind(enum.IntEnum):
    """The kinds of a guest's frames."""

    PING = 0
    GET = 1
    POST = 2
    STREAM = 3
    CANCEL = 4
    SEAT = 5


def guest_topic(secret: bytes, identity: bytes) -> str:
    """Return the topic on which the node with this identity key receives from guests."""
    return f"bitcraps/{digest('guest-link/topic', secret + identity)[:16].hex()}"


@dataclass(slots=True)
class _Caller:
    """The rate limits of one seated guest, shared by all of that guest's links.

    All links that do not belong to a seated guest share one additional `_Caller`.
    """

    requests: TokenBucket = field(
        default_factory=lambda: TokenBucket(REQUESTS_PER_SECOND, REQUESTS_BURST)
    )
    handshakes: TokenBucket = field(
        default_factory=lambda: TokenBucket(HANDSHAKES_PER_SECOND, NEWCOMER_LINKS_MAX)
    )
    last_turn: int = 0


class GuestLink:
    """The node's end of an encrypted link to one remote guest.

    This class only encrypts and buffers the data. The gateway does the I/O.
    """

    def __init__(
        self, reply: bytes, ciphers: tuple[AesCipher, AesCipher], handshake_hash: bytes,
        publisher: trio.lowlevel.ParkingLot,
    ) -> None:  # fmt: skip
        self.key = b""
        """The identity key that the guest has proven to own with a signature, or `b""`."""
        self.handshake_hash = handshake_hash
        self.publisher = publisher
        """Wakes the task that publishes to this link's broker, when the link has output."""
        self.requests: dict[int, trio.CancelScope] = {}
        self.streams: set[int] = set()
        self.received_at = trio.current_time()
        self.last_turn = 0
        self.is_closing = False
        self._reply = reply
        self._replies = 0
        self._owes_reply = self._owes_record = False
        self._sending, self._receiving = ciphers
        self._sent = self._received = 0
        self._output = bytearray()
        self._compressed = b""
        self._drained = trio.lowlevel.ParkingLot()
        self._compressor = zlib.compressobj(memLevel=6)  # 160 kB with the window.

    @property
    def has_output(self) -> bool:
        """True if `next_datagram` has something to return."""
        return self._owes_reply or self._owes_record or bool(self._output or self._compressed)

    def send_reply(self) -> None:
        """Schedule this node's reply to the guest's handshake, to be sent through the broker.

        This does nothing after `HELLO_REPLIES_MAX` replies, or once the guest has sent an encrypted
        record, which shows that a reply has arrived.
        """
        if not self._received and self._replies < HELLO_REPLIES_MAX:
            self._replies += 1
            self._owes_reply = True
            self.publisher.unpark()

    def send_record(self) -> None:
        """Schedule an encrypted message to the guest, even if there is no frame to put into it."""
        self._owes_record = True
        self.publisher.unpark()

    def close(self) -> None:
        """Cancel the guest's requests, and schedule a message saying that the link is closed."""
        self.is_closing = True
        for scope in self.requests.values():
            scope.cancel()
        self.send_record()

    def decrypt(self, sequence: int, record: bytes) -> bytes | None:
        """Decrypt a record from the guest and return its frame, or None if it is not accepted.

        Forged and repeated records are ignored. A gap in the sequence numbers closes the link, and
        so does a frame that is too short.
        """
        if sequence < self._received or self.is_closing:
            return None
        try:
            frame = self._receiving.decrypt(sequence, record)
        except NoiseError:
            return None
        if sequence > self._received or len(frame) < GUEST_FRAME.size:
            self.close()
            return None
        self._received += 1
        self.received_at = trio.current_time()
        return frame

    async def send(self, request_id: int, kind: int, body: bytes) -> None:
        """Queue a frame for the guest, but first wait while `RECORD_BYTES_MAX` are queued."""
        while len(self._output) >= RECORD_BYTES_MAX:
            await self._drained.park()
        self._output += NODE_FRAME.pack(request_id, kind, len(body)) + body
        self.publisher.unpark()

    async def drain(self) -> None:
        """Wait until all frames have been compressed for publishing."""
        while self._output:
            await self._drained.park()

    def next_datagram(self) -> bytes:
        """Return the next datagram for the guest: the handshake reply, or encrypted output.

        If the link is closing, the encrypted payload is empty, which tells the guest of the close.
        """
        if self._owes_reply and not self.is_closing:
            self._owes_reply = False
            return HANDSHAKE.to_bytes(4) + self._reply
        if not self._compressed:
            self._compressed = self._compressor.compress(self._output[:RECORD_BYTES_MAX])
            self._compressed += self._compressor.flush(zlib.Z_SYNC_FLUSH)
            del self._output[:RECORD_BYTES_MAX]
        data = self._compressed[:PUBLISH_BYTES_MAX]
        self._compressed = self._compressed[PUBLISH_BYTES_MAX:]
        self._owes_record = False
        self._drained.unpark_all()
        sequence, self._sent = self._sent, self._sent + 1
        return sequence.to_bytes(4) + self._sending.encrypt(
            sequence, b"" if self.is_closing else data
        )


class Gateway:
    """Accepts guest links at every broker of a group, and passes their requests to a handler."""

    def __init__(
        self,
        brokers: Sequence[BrokerUrl],
        rendezvous_secret: bytes,
        credentials: Credentials,
        handler: Handler,
        *,
        is_seated: Callable[[bytes], bool],
        connect: ConnectBroker | None = None,
    ) -> None:
        """Create the gateway through which guests' browsers reach this node, without connecting.

        Args:
            brokers: The message brokers that relay the group's traffic.
            rendezvous_secret: The group's secret. The secret that guests use is derived from it.
            credentials: The node's keys. A guest's browser accepts only the identity key that is in
                the URL that it opened.
            handler: Returns the response to a guest's request.
            is_seated: Returns True for the identity key of a guest at the table.
            connect: Opens a connection to a broker. The default is `mqtt.connect_broker`.
        """
        secret = guest_secret(rendezvous_secret)
        self._brokers = brokers
        self._psk = digest("guest-link/psk", secret)
        self._topic = guest_topic(secret, credentials.identity)
        self._credentials = credentials
        self._handler = handler
        self._is_seated = is_seated
        from transport.broker import mqtt  # Imported here so that the app starts faster.

        self._connect = connect or mqtt.connect_broker
        self._links: dict[bytes, GuestLink] = {}
        self._used_ids: dict[bytes, None] = {}  # Oldest first.
        self._callers: dict[str, _Caller] = {}
        self._turns = 0

    async def run(self) -> None:
        """Stay connected to all brokers and serve guests, until cancelled."""
        async with trio.open_nursery() as nursery:
            for url in self._brokers:
                nursery.start_soon(self._stay_connected, url)
            while True:
                await trio.sleep(IDLE_TIMEOUT_SECONDS / 3)
                for link_id, link in list(self._links.items()):
                    if trio.current_time() > link.received_at + IDLE_TIMEOUT_SECONDS:
                        self._drop(link_id)
                in_use = {self._address(link.key) for link in self._links.values()}
                self._callers = {key: self._callers[key] for key in in_use & self._callers.keys()}

    async def _stay_connected(self, url: BrokerUrl) -> None:
        failures = 0
        while True:
            started, publisher = trio.current_time(), trio.lowlevel.ParkingLot()
            try:
                async with self._connect(url) as session, trio.open_nursery() as nursery:
                    await session.subscribe(self._topic)
                    nursery.start_soon(self._publish, session, publisher)
                    await self._receive(session, publisher, nursery)
            except* BrokerError as errors:
                log.debug("guest gateway lost a broker reason=%s", errors.exceptions[0])
            finally:
                for link_id, link in list(self._links.items()):
                    if link.publisher is publisher:
                        self._drop(link_id)
            if trio.current_time() > started + RECONNECT_SECONDS[-1]:
                failures = 0
            await trio.sleep(RECONNECT_SECONDS[min(failures, len(RECONNECT_SECONDS) - 1)])
            failures += 1

    async def _publish(self, session: BrokerSession, publisher: trio.lowlevel.ParkingLot) -> None:
        """Publish the guest links' pending data to the broker, at a limited rate.

        Seated guests take turns, and all other guests together count as one. Each guest's links
        take turns too.
        """
        budget = TokenBucket(PUBLISHES_PER_SECOND, PUBLISHES_BURST)
        while True:
            await budget.pace()
            while not (
                ready := [
                    (self._caller(link.key).last_turn, link.last_turn, link_id)
                    for link_id, link in self._links.items()
                    if link.publisher is publisher and link.has_output
                ]
            ):
                await publisher.park()
            *_, link_id = min(ready)
            link = self._links[link_id]
            self._turns += 1
            link.last_turn = self._caller(link.key).last_turn = self._turns
            session.publish(f"{self._topic}/{link_id.hex()}", link.next_datagram())
            if link.is_closing:
                self._drop(link_id)

    async def _receive(
        self, session: BrokerSession, publisher: trio.lowlevel.ParkingLot, nursery: trio.Nursery
    ) -> None:
        budget = TokenBucket(RECEIVES_PER_SECOND, RECEIVES_PER_SECOND)
        while True:
            _, datagram = await session.receive()
            await budget.pace(1 + len(datagram) // RECEIVE_COST_BYTES)
            if not GUEST_HEADER.size <= len(datagram) <= RECORD_BYTES_MAX:
                continue
            link_id, sequence = GUEST_HEADER.unpack_from(datagram)
            link, message = self._links.get(link_id), datagram[GUEST_HEADER.size :]
            if link is None:
                if sequence == HANDSHAKE and link_id not in self._used_ids:
                    with suppress(NoiseError):
                        self._accept(link_id, message, publisher)
            elif sequence == HANDSHAKE:
                link.send_reply()
            elif frame := link.decrypt(sequence, message):
                self._handle_frame(link, frame, nursery)

    def _accept(self, link_id: bytes, hello: bytes, publisher: trio.lowlevel.ParkingLot) -> None:
        """Answer a guest's handshake and open a link, unless that guest is over the rate limit.

        Raises `NoiseError` if the handshake is invalid.
        """
        handshake = PskResponder(self._psk, self._credentials.identity + link_id)
        key = self._proven_key(*handshake.read(hello))
        if self._caller(key).handshakes.take(1, monotonic_ms()):
            return
        reply = handshake.write(os.urandom(KEY_BYTES), self._credentials.sign)
        link = self._links[link_id] = GuestLink(reply, handshake.split(), handshake.hash, publisher)
        self._used_ids[link_id] = None
        if len(self._used_ids) > LINK_IDS_KEPT:
            del self._used_ids[next(iter(self._used_ids))]
        self._set_key(link, key)
        link.send_reply()

    def _proven_key(self, proof: bytes, handshake_hash: bytes) -> bytes:
        """Return the guest's key from `proof`, or `b""` if the proof is invalid.

        A proof is a public key, followed by its signature of `handshake_hash`.
        """
        key, signature = proof[:KEY_BYTES], proof[KEY_BYTES:]
        return (
            key if signature and self._credentials.verify(key, handshake_hash, signature) else b""
        )

    def _set_key(self, link: GuestLink, key: bytes) -> None:
        """Record that `link` belongs to the guest with `key`, and enforce the limit on its links.

        If the guest now has too many links, the least recently used ones are closed. All guests who
        have no seat yet count as one guest for this purpose.
        """
        link.key, address = key, self._address(key)
        limit = NEWCOMER_LINKS_MAX if address == NEWCOMERS else SEAT_LINKS_MAX
        others = sorted(
            (other.received_at, link_id)
            for link_id, other in self._links.items()
            if other is not link and self._address(other.key) == address
        )
        for _, link_id in others[: 1 - limit]:
            self._drop(link_id)

    def _address(self, key: bytes) -> str:
        return key.hex() if self._is_seated(key) else NEWCOMERS

    def _caller(self, key: bytes) -> _Caller:
        address = self._address(key)
        if address not in self._callers:
            self._callers[address] = _Caller()
        return self._callers[address]

    def _drop(self, link_id: bytes) -> None:
        self._links.pop(link_id).close()

    def _handle_frame(self, link: GuestLink, frame: bytes, nursery: trio.Nursery) -> None:
        kind, request_id = GUEST_FRAME.unpack_from(frame)
        content = frame[GUEST_FRAME.size :]
        match kind:
            case FrameKind.PING:
                link.send_record()
            case FrameKind.CANCEL:
                link.streams.discard(request_id)
                link.requests.pop(request_id, trio.CancelScope()).cancel()
            case FrameKind.SEAT if not self._caller(link.key).requests.take(1, monotonic_ms()):
                self._set_key(link, self._proven_key(content, link.handshake_hash))
            case FrameKind.GET | FrameKind.POST | FrameKind.STREAM if (
                request_id not in link.requests and len(link.requests) < REQUESTS_MAX
            ):
                request = _parse_request(kind, content, self._address(link.key))
                is_allowed = not self._caller(link.key).requests.take(1, monotonic_ms())
                if kind == FrameKind.STREAM:
                    link.streams.add(request_id)
                    is_allowed &= len(link.streams) <= STREAMS_MAX
                scope = link.requests[request_id] = trio.CancelScope()
                nursery.start_soon(
                    self._respond, link, request_id, request if is_allowed else None, scope
                )
            case _:
                link.close()

    async def _respond(
        self, link: GuestLink, request_id: int, request: HttpRequest | None, scope: trio.CancelScope
    ) -> None:
        """Handle a guest's request and send the response.

        `request` is None if the guest has exceeded a limit. The response is then status 429.
        """
        with scope:
            try:
                response = await self._handler(request) if request else TOO_MANY_REQUESTS
                if isinstance(response, EventStream):
                    await _stream_events(link, request_id, response)
                else:
                    await link.send(request_id, response.status, response.body)
            except Exception:
                log.exception("remote guest's request failed")  # It must not crash the node.
                link.close()
        if link.requests.get(request_id) is scope:
            del link.requests[request_id]
            link.streams.discard(request_id)


def _parse_request(kind: int, content: bytes, address: str) -> HttpRequest:
    target, _, body = content.partition(b"\n")
    path, _, query = target.decode("latin-1").partition("?")
    accepts = "text/event-stream" if kind == FrameKind.STREAM else "application/json"
    return HttpRequest(
        method="POST" if kind == FrameKind.POST else "GET", path=path, query=query,
        headers={"accept": accepts}, body=body, address=address,
    )  # fmt: skip


async def _stream_events(link: GuestLink, request_id: int, stream: EventStream) -> None:
    """Send the events of a stream to a guest, each only once the previous one has been taken.

    The stream yields the newest table state each time that it is asked. A link that must wait for
    its turn to publish on the relay thus skips the states in between.
    """
    await link.send(request_id, EVENT, b"")
    async with aclosing(stream.events) as events:
        async for event in events:
            await link.send(request_id, EVENT, event)
            await link.drain()
    await link.send(request_id, END, b"")
