"""Gateway for remote guests: serves the guest API over encrypted links through MQTT brokers.

PROTOCOL 14.7 specifies the link, and `page/site/link.js` is its other end. The gateway has its
own connection to each broker, so guests cannot use up the publishes that consensus needs.

Links and their requests count toward the guest server's `Budget`. A broker hides IP addresses, so
all links that have not proven a seat are one client of it, the stranger `NEWCOMERS`.
"""

import enum
import logging
import os
import zlib
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from struct import Struct
from typing import override

import trio
from msgspec.structs import replace

from consensus.encoding import digest
from node.network.site_link import guest_secret
from node.views.lobby import RELAY
from node.web.api.routes import LIVE_PATH
from node.web.http.budget import SLICE_SECONDS, Budget, Client, Part, Ticket
from node.web.http.channel import Channel, Liveness, Message, text_of
from node.web.http.server import (
    CONNECTION_BYTES,
    COPIES,
    Handler,
    HttpRequest,
    Upgrade,
)
from transport.broker.publish_limit import publish_limit
from transport.broker.session import BrokerError, BrokerSession, BrokerUrl, ConnectBroker
from transport.link import Credentials
from transport.noise import KEY_BYTES, NoiseError
from transport.noise_psk import AesCipher, PskResponder
from transport.rate_limit import TokenBucket

log = logging.getLogger(__name__)

NEWCOMERS = RELAY
"""The `HttpRequest.address` shared by all remote guests who have not proven that they have a seat.

A guest proves that with a signature by the key of a guest at the table.
"""
LINK_BYTES = 256 << 10
"""The memory of a link: its compressor, and the output that waits for a turn to be published."""
REQUESTS_MAX = 16
"""The most open requests on one guest's link, including live sockets.

A link that exceeds this is closed, because queuing an error reply for each would need memory too.
"""
UNREAD_MAX = 32
"""The most messages of a live socket that wait for their turns. One more closes the link."""
HELLO_REPLIES_MAX = 4
"""The most times that the node sends its reply to one handshake.

The limit is needed because anyone can replay the guest's first message, which triggers the reply.
"""
LINK_IDS_KEPT = 4_096
"""Number of used link ids that are remembered, so that a replayed handshake opens no link."""
RECEIVES_PER_SECOND = 1_000
"""The rate at which messages from one broker are read.

It bounds the time of the broker's client, which runs outside the budget.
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
MESSAGE, END = 0, 1
"""The frame kinds with which the node sends one message of a live socket, and closes that.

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
    MESSAGE = 2
    LIVE = 3
    CANCEL = 4
    SEAT = 5


def guest_topic(secret: bytes, identity: bytes) -> str:
    """Return the topic on which the node with this identity key receives from guests."""
    return f"bitcraps/{digest('guest-link/topic', secret + identity)[:16].hex()}"


class _Inbox:
    """The messages of a live socket that have not had their turns."""

    def __init__(self, first: bytes) -> None:
        self.messages = deque([first])
        self.liveness = Liveness()
        self.arrival = trio.lowlevel.ParkingLot()


class GuestLink:
    """The node's end of an encrypted link to one remote guest.

    This class only encrypts and buffers the data. The gateway does the I/O.
    """

    def __init__(
        self, reply: bytes, ciphers: tuple[AesCipher, AesCipher], handshake_hash: bytes,
        publisher: trio.lowlevel.ParkingLot, ticket: Ticket,
    ) -> None:  # fmt: skip
        self.ticket = ticket
        self.key = b""
        """The identity key that the guest has proven to own with a signature, or `b""`."""
        self.handshake_hash = handshake_hash
        self.publisher = publisher
        """Wakes the task that publishes to this link's broker, when the link has output."""
        self.requests: dict[int, trio.CancelScope] = {}
        self.inboxes: dict[int, _Inbox] = {}
        """The unread messages of those requests that are live sockets."""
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

    @property
    def backlog_bytes(self) -> int:
        """The output that waits beyond what `LINK_BYTES` covers, as after a large response."""
        return max(0, len(self._output) - 2 * RECORD_BYTES_MAX)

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

    def deliver(self, request_id: int, message: bytes) -> None:
        """Pass a message to a live socket, unless the node has closed that."""
        if (inbox := self.inboxes.get(request_id)) is None:
            return
        if len(inbox.messages) < UNREAD_MAX:
            inbox.messages.append(message)
            inbox.arrival.unpark()
        else:
            self.close()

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


class _LinkChannel(Channel):
    """A live socket that is one request on a link. It sends while `run` runs."""

    def __init__(
        self, link: GuestLink, request_id: int, inbox: _Inbox, budget: Budget, ticket: Ticket
    ) -> None:
        super().__init__(ticket)
        self._link, self._id, self._inbox, self._budget = link, request_id, inbox, budget
        self.liveness = inbox.liveness
        self._unsent = deque[tuple[int, bytes]]()
        self._is_behind = False
        self._has_output = trio.lowlevel.ParkingLot()

    @override
    def _buffered_bytes(self) -> int:
        return COPIES * sum(len(body) + NODE_FRAME.size for _, body in self._unsent)

    @property
    @override
    def is_behind(self) -> bool:
        return self._is_behind

    @override
    def send(self, message: Message) -> None:
        self._queue(MESSAGE, text_of(message))

    def close(self) -> None:
        self._queue(END, b"")

    def _queue(self, kind: int, body: bytes) -> None:
        self._unsent.append((kind, body))
        self._is_behind = True
        self._hold_buffers()
        self._has_output.unpark()

    async def run(self) -> None:
        """Pass the messages to the link, and return once `close` has been passed too."""
        while True:
            while self._unsent:
                await self._link.send(self._id, *self._unsent[0])
                if self._unsent.popleft()[0] == END:
                    return
            await self._link.drain()  # A link that must wait to publish skips states.
            if not self._unsent:
                self._is_behind = False
                self._hold_buffers()
                self.on_drained()
                await self._has_output.park()

    @override
    async def receive(self) -> bytes:
        while len(self._unsent) > UNREAD_MAX:  # The guest asks faster than the link answers.
            await self._link.drain()
            await self._budget.next_turn()
        if not self._inbox.messages:
            await self._inbox.arrival.park()
        await self._budget.next_turn()
        return self._inbox.messages.popleft()


class Gateway:
    """Accepts guest links at every broker of a group, and passes their requests to a handler."""

    def __init__(
        self,
        brokers: Sequence[BrokerUrl],
        rendezvous_secret: bytes,
        credentials: Credentials,
        handler: Handler,
        budget: Budget,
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
            budget: Grants the turns. Somebody must run it.
            is_seated: Returns True for the identity key of a guest at the table.
            connect: Opens a connection to a broker. The default is `mqtt.connect_broker`.
        """
        secret = guest_secret(rendezvous_secret)
        self._brokers = brokers
        self._psk = digest("guest-link/psk", secret)
        self._topic = guest_topic(secret, credentials.identity)
        self._credentials = credentials
        self._handler, self._budget = handler, budget
        self._is_seated = is_seated
        from transport.broker import mqtt  # Imported here so that the app starts faster.

        self._connect = connect or mqtt.connect_broker
        self._links: dict[bytes, GuestLink] = {}
        self._used_ids: dict[bytes, None] = {}  # Oldest first.
        self._last_turns: dict[Client, int] = {}  # To publish.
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
                in_use = {link.ticket.client for link in self._links.values()}
                turns = self._last_turns.items()
                self._last_turns = {client: turn for client, turn in turns if client in in_use}

    async def _stay_connected(self, url: BrokerUrl) -> None:
        failures = 0
        while True:
            started, publisher = trio.current_time(), trio.lowlevel.ParkingLot()
            try:
                async with self._connect(url) as session, trio.open_nursery() as nursery:
                    await session.subscribe(self._topic)
                    nursery.start_soon(self._publish, session, publisher, publish_limit(url))
                    with self._budget.ticket():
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

    async def _publish(
        self, session: BrokerSession, publisher: trio.lowlevel.ParkingLot, rate: TokenBucket
    ) -> None:
        """Publish the guest links' pending data to the broker, at a limited rate.

        Seated guests take turns, and all other guests together count as one. Each guest's links
        take turns too.
        """
        while True:
            await rate.pace()
            while not (
                ready := [
                    (self._last_turns.get(link.ticket.client, 0), link.last_turn, link_id)
                    for link_id, link in self._links.items()
                    if link.publisher is publisher and link.has_output
                ]
            ):
                await publisher.park()
            *_, link_id = min(ready)
            link = self._links[link_id]
            self._turns += 1
            link.last_turn = self._last_turns[link.ticket.client] = self._turns
            session.publish(f"{self._topic}/{link_id.hex()}", link.next_datagram())
            if link.is_closing:
                self._drop(link_id)

    async def _receive(
        self, session: BrokerSession, publisher: trio.lowlevel.ParkingLot, nursery: trio.Nursery
    ) -> None:
        rate, busy_seconds = TokenBucket(RECEIVES_PER_SECOND, RECEIVES_PER_SECOND), 0.0
        while True:
            _, datagram = await session.receive()
            await rate.pace(1 + len(datagram) // RECEIVE_COST_BYTES)
            started = trio.current_time()
            self._handle_datagram(datagram, publisher, nursery)
            busy_seconds += trio.current_time() - started
            # A seat's datagram may be behind many others, so one turn is for more than one.
            if busy_seconds >= SLICE_SECONDS:
                busy_seconds = 0
                await self._budget.next_turn()

    def _handle_datagram(
        self, datagram: bytes, publisher: trio.lowlevel.ParkingLot, nursery: trio.Nursery
    ) -> None:
        if not GUEST_HEADER.size <= len(datagram) <= RECORD_BYTES_MAX:
            return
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
        """Answer a guest's handshake and open a link. Raises `NoiseError` if it is invalid."""
        handshake = PskResponder(self._psk, self._credentials.identity + link_id)
        key = self._proven_key(*handshake.read(hello))
        reply = handshake.write(os.urandom(KEY_BYTES), self._credentials.sign)
        ticket = Ticket(self._budget, lambda: self._drop(link_id))
        link = GuestLink(reply, handshake.split(), handshake.hash, publisher, ticket)
        self._links[link_id], link.key = link, key
        self._used_ids[link_id] = None
        if len(self._used_ids) > LINK_IDS_KEPT:
            del self._used_ids[next(iter(self._used_ids))]
        self._identify(link)
        link.send_reply()

    def _proven_key(self, proof: bytes, handshake_hash: bytes) -> bytes:
        """Return the guest's key from `proof`, or `b""` if the proof is invalid.

        A proof is a public key, followed by its signature of `handshake_hash`.
        """
        key, signature = proof[:KEY_BYTES], proof[KEY_BYTES:]
        return (
            key if signature and self._credentials.verify(key, handshake_hash, signature) else b""
        )

    def _identify(self, link: GuestLink) -> Client:
        """Charge a link to its guest if they have a seat now, or else to `NEWCOMERS`."""
        is_seated = self._is_seated(link.key)
        client = (
            Client(Part.SEATS, link.key.hex()) if is_seated else Client(Part.STRANGERS, NEWCOMERS)
        )
        unread = sum(len(text) for inbox in link.inboxes.values() for text in inbox.messages)
        link.ticket.hold(client, LINK_BYTES + unread + link.backlog_bytes, is_lasting=True)
        return client

    def _drop(self, link_id: bytes) -> None:
        link = self._links.pop(link_id)
        link.ticket.close()
        link.close()

    def _handle_frame(self, link: GuestLink, frame: bytes, nursery: trio.Nursery) -> None:
        kind, request_id = GUEST_FRAME.unpack_from(frame)
        content = frame[GUEST_FRAME.size :]
        match kind:
            case FrameKind.PING:
                link.send_record()
            case FrameKind.CANCEL:
                link.requests.pop(request_id, trio.CancelScope()).cancel()
                if inbox := link.inboxes.pop(request_id, None):
                    inbox.liveness.has_said_goodbye = True
            case FrameKind.MESSAGE:
                link.deliver(request_id, content)
            case FrameKind.SEAT:
                link.key = self._proven_key(content, link.handshake_hash)
            case FrameKind.GET | FrameKind.LIVE if (
                request_id not in link.requests and len(link.requests) < REQUESTS_MAX
            ):
                scope = link.requests[request_id] = trio.CancelScope()
                if kind == FrameKind.LIVE:
                    link.inboxes[request_id] = _Inbox(content)
                nursery.start_soon(self._serve, link, frame, scope)
            case _:
                link.close()
        self._identify(link)

    async def _serve(self, link: GuestLink, frame: bytes, scope: trio.CancelScope) -> None:
        """Answer the request in `frame`. If that fails or is evicted, close the link."""
        _, request_id = GUEST_FRAME.unpack_from(frame)
        with self._budget.ticket() as ticket, scope:
            try:
                await self._respond(link, frame, ticket)
            except Exception:
                log.exception("remote guest's request failed")  # It must not crash the node.
                link.close()
        if link.requests.get(request_id) is scope:
            del link.requests[request_id]
            link.inboxes.pop(request_id, None)
            if ticket.is_evicted:
                link.close()

    async def _respond(self, link: GuestLink, frame: bytes, ticket: Ticket) -> None:
        kind, request_id = GUEST_FRAME.unpack_from(frame)
        size, inbox = CONNECTION_BYTES + COPIES * len(frame), link.inboxes.get(request_id)
        ticket.hold(link.ticket.client, size)
        await self._budget.next_turn()
        target = (
            LIVE_PATH if kind == FrameKind.LIVE else frame[GUEST_FRAME.size :].decode("latin-1")
        )
        path, _, query = target.partition("?")
        request = HttpRequest(
            method="GET", path=path, query=query, headers={}, body=b"", address=ticket.client.name
        )
        response = await self._handler(request)
        if not isinstance(response, Upgrade):
            ticket.hold(self._identify(link), size + COPIES * len(response.body))
            await link.send(request_id, response.status, response.body)
            if link.backlog_bytes:
                self._identify(link)
        elif inbox is None:
            link.close()
        else:
            channel = _LinkChannel(link, request_id, inbox, self._budget, ticket)
            channel.own_bytes += len(frame)
            await self._serve_live(link, channel, response)

    async def _serve_live(self, link: GuestLink, channel: _LinkChannel, upgrade: Upgrade) -> None:
        def identify(request: HttpRequest) -> tuple[Client, HttpRequest]:
            client = self._identify(link)
            return client, replace(request, address=client.name)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(channel.run)
            await upgrade.serve(channel, identify)
            channel.close()
