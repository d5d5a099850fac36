"""Authenticated, encrypted link over any carrier, using Noise XX (PROTOCOL 14).

Each handshake payload contains the sender's identity key and its signature of the handshake hash,
which binds the identity to this connection. After the handshake, encrypted records carry a stream
of length-prefixed frames. Several small frames share one record, and a large frame spans several
records. Each record acknowledges the records that its sender has received.
"""

import contextlib
import logging
import os
import struct
from collections.abc import Callable, Iterator, Sequence

import msgspec
import trio

from transport.base import (
    Carrier,
    Counters,
    LinkClosed,
    LinkError,
    LinkFault,
    LinkRefused,
    PathInfo,
    split_remote,
)
from transport.delay_meter import TIMING, DelayMeter
from transport.framing import FrameReader, join_frames
from transport.in_transit import InTransit
from transport.noise import Handshake, NoiseError
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

MESSAGE_BYTES_MAX = 1 << 20
"""Maximum size of a link frame. It equals the size limit for protocol messages."""
RECORD_DATA_BYTES_MAX = 16 << 10
"""The most bytes of the stream of frames that one encrypted record carries."""
BATCH_FRAMES_MAX = 100
HANDSHAKE_TIMEOUT_SECONDS = 10
"""On a slow path, a handshake waits for seconds behind the traffic of the links that are up."""
PING_SECONDS = 2
PING_PAUSE_SECONDS = 0.001
"""How long a link stops reading, per ping, after several pings have arrived together.

This throttles a peer that floods the link with pings. An honest peer does not send them in bursts.
"""
IDLE_TIMEOUT_SECONDS = 8
"""A link closes after receiving nothing for this long, for example from a suspended laptop.

If the peer was only too busy to send, little is lost, because it reconnects immediately.
"""
WRITE_TIMEOUT_SECONDS = 45
"""A link closes when writing one record blocks for this long, because the peer is not reading.

The limit applies to each record of up to 16 KiB, and not to a whole frame. A frame of any size
therefore gets through a link that carries 365 bytes per second.
"""
TIMEOUT_POLL_SECONDS = 1
"""Interval between checks of the idle and write timeouts, which may fire this much late."""
REKEY_RECORDS = 1 << 20
COUNT_BYTES = 4
"""Size of the acknowledgment at the start of each record, which is the number of records that its
sender has received.
"""
_COUNT_MODULUS = 1 << 8 * COUNT_BYTES
NO_CHAIN = bytes(32)
"""The chain id in the handshake of a link that belongs to no table, such as a link to a lobby."""
_PAYLOAD_VERSION = b"\x03"
_PAYLOAD = struct.Struct(">c32s64s32s4H")
"""Handshake payload: its format, identity key, signature, chain id and software version."""


class Credentials(msgspec.Struct, frozen=True):
    """A node's keys for the link handshake, with functions to sign and verify identities.

    `static` is the Noise static private key, which is new each time that the program starts.
    `identity` is the public identity key.
    """

    static: bytes
    identity: bytes
    sign: Callable[[bytes], bytes]
    verify: Callable[[bytes, bytes, bytes], bool]
    """Returns True if the signature is valid: `verify(identity, handshake_hash, signature)`."""
    version: tuple[int, ...]
    """The node's software version as four 16-bit numbers, of which the first is its rules."""
    chain_id: bytes = NO_CHAIN
    """The 32-byte id of the table that the node runs or wants to join. The link sends it to the
    peer in the handshake, and does not interpret it.
    """


class _PeerHello(msgspec.Struct, frozen=True):
    """What the peer has stated in its authenticated handshake payload."""

    identity: bytes
    chain_id: bytes
    version: tuple[int, ...]


async def open_link(
    carrier: Carrier,
    credentials: Credentials,
    prologue: bytes,
    roster: Callable[[bytes], bool],
    counters: Counters,
    *,
    initiator: bool,
) -> Link:
    """Run the Noise handshake over `carrier` and return the established link.

    The handshake times out after 10 s. The carrier is closed if the handshake fails.

    Args:
        carrier: An open connection to the peer.
        credentials: This node's keys.
        prologue: The Noise prologue. Both ends must use the same value.
        roster: Returns True if the peer's authenticated identity key may connect.
        counters: Updated by the handshake and by the link.
        initiator: True at the end that dialed.

    Raises:
        LinkRefused: The handshake failed. The fault has been counted and logged.
    """
    started_at = trio.current_time()
    handshake = Handshake(
        initiator=initiator, static=credentials.static, ephemeral=os.urandom(32), prologue=prologue
    )
    try:
        with trio.fail_after(HANDSHAKE_TIMEOUT_SECONDS):
            hello = await _run_handshake(carrier, credentials, handshake, roster, initiator)
    except trio.TooSlowError:
        refusal = LinkRefused(LinkFault.HALF_OPEN)
    except NoiseError as error:
        refusal = LinkRefused(LinkFault.HANDSHAKE, str(error))
    except LinkError as error:
        refusal = LinkRefused(error.fault, error.detail)
    except BaseException:  # Usually a cancellation. No other task will close the carrier.
        with trio.CancelScope(shield=True):
            await carrier.aclose()
        raise
    else:
        counters.opened += 1
        return Link(
            carrier, handshake, hello, counters, started_at, own_version=credentials.version
        )
    level = _log_level(refusal)
    log.log(
        level, "link refused remote=%s via=%s reason=%s", *split_remote(carrier.remote), refusal
    )
    counters.faults[refusal.fault] += 1
    await carrier.aclose()
    raise refusal


def _log_level(error: LinkError) -> int:
    return logging.INFO if error.fault in _EXPECTED_FAULTS else logging.WARNING


async def _run_handshake(
    carrier: Carrier,
    credentials: Credentials,
    handshake: Handshake,
    roster: Callable[[bytes], bool],
    initiator: bool,
) -> _PeerHello:
    """Return the peer's authenticated identity key, chain id and software version."""

    def identity_payload(handshake_hash: bytes) -> bytes:
        signature = credentials.sign(handshake_hash)
        return _PAYLOAD.pack(
            _PAYLOAD_VERSION,
            credentials.identity,
            signature,
            credentials.chain_id,
            *credentials.version,
        )

    def authenticate(message: bytes) -> _PeerHello:
        payload, handshake_hash = handshake.read(message)
        if len(payload) != _PAYLOAD.size or payload[:1] != _PAYLOAD_VERSION:
            raise LinkRefused(LinkFault.IDENTITY, f"malformed payload of {len(payload)} bytes")
        _, peer, signature, chain_id, *version = _PAYLOAD.unpack(payload)
        if not credentials.verify(peer, handshake_hash, signature):
            raise LinkRefused(LinkFault.IDENTITY)
        if peer == credentials.identity:
            raise LinkRefused(LinkFault.SELF if handshake.is_reflected else LinkFault.COPY)
        if not roster(peer):
            raise LinkRefused(LinkFault.NOT_ON_ROSTER, peer[:8].hex())
        return _PeerHello(peer, chain_id, tuple(version))

    if initiator:
        await carrier.send_frames([handshake.write(lambda _: b"")])
        try:
            peer = authenticate(await _receive_handshake_message(carrier))
        except LinkRefused as refusal:
            if refusal.fault is LinkFault.COPY:  # Give the other copy the same proof.
                with contextlib.suppress(LinkClosed):
                    await carrier.send_frames([handshake.write(identity_payload)])
            raise
        await carrier.send_frames([handshake.write(identity_payload)])
        return peer
    if handshake.read(await _receive_handshake_message(carrier))[0]:
        raise LinkRefused(LinkFault.HANDSHAKE, "unexpected payload in the first message")
    await carrier.send_frames([handshake.write(identity_payload)])
    # The initiator may send records directly after its last handshake message. Push them back for
    # the link to read.
    last, *early_records = await carrier.receive_frames()
    peer = authenticate(last)
    carrier.unread(early_records)
    return peer


async def _receive_handshake_message(carrier: Carrier) -> bytes:
    frame, *extra = await carrier.receive_frames()
    if extra:
        raise LinkRefused(LinkFault.HANDSHAKE, "unexpected data after a handshake message")
    return frame


class _IdleTimer:
    """Measures the time since a counter last changed.

    Sampling a counter avoids reading the clock for every record.
    """

    def __init__(self, count: int) -> None:
        self._count, self._since = count, trio.current_time()

    def seconds(self, count: int, now: float) -> float:
        """Return the seconds since the counter, whose value is now `count`, last changed.

        The result may be too low by up to the interval between two calls.
        """
        if self._count != count:
            self._count, self._since = count, now
        return now - self._since


class Link:
    """Established link that sends and receives encrypted frames.

    Any task may send, but only one task may receive. One task should run `keep_alive`.
    """

    def __init__(
        self,
        carrier: Carrier,
        handshake: Handshake,
        hello: _PeerHello,
        counters: Counters,
        started_at: float,
        *,
        own_version: tuple[int, ...],
    ) -> None:
        """Wrap a carrier whose handshake is complete. Use `open_link` to create a link."""
        self.peer = hello.identity
        """The peer's authenticated identity key."""
        self.peer_chain_id = hello.chain_id
        """The chain id that the peer stated in the handshake."""
        self.peer_version = hello.version
        """The software version that the peer stated in the handshake."""
        self.has_other_rules = hello.version[0] != own_version[0]
        """True if the first number of that version, the rules version, differs from this side's.

        The two programs cannot read each other's frames then, so the owner must close the link.
        """
        self.peer_static = handshake.remote_static
        """The peer's Noise static key. It is new at each start of a program, so it distinguishes
        two programs that use the same identity key.
        """
        self.started_at = started_at
        """When the handshake began, on trio's clock. The peer's handshake signature proves that the
        peer was running at some time after this.
        """
        self.heard_at = trio.current_time()
        """When `keep_alive` last found new bytes, up to `TIMEOUT_POLL_SECONDS` after they came."""
        self.has_received = False
        """True once a frame other than a ping has been received."""
        self.in_transit = InTransit()
        """The frames that the owner of the link has queued and the peer has yet to receive."""
        self.idle_timeout_seconds = IDLE_TIMEOUT_SECONDS
        """How long the link stays open without receiving a byte."""
        self._carrier = carrier
        self._meter = DelayMeter(trio.current_time()) if carrier.path.via else None
        self._header_bytes = COUNT_BYTES + (TIMING.size if self._meter else 0)
        self._sending, self._receiving = handshake.split()
        self._counters = counters
        self._reader = FrameReader(MESSAGE_BYTES_MAX)
        self._ready: list[bytes] = []
        self._send_lock = trio.Lock()
        self._close_reason: LinkClosed | None = None
        self._writing_since: float | None = None
        self._needs_flush = False

    @property
    def remote(self) -> str:
        """The peer's address, for log lines."""
        return self._carrier.remote

    @property
    def path(self) -> PathInfo:
        """The transport name, round-trip time and loss rate of this link."""
        return self._carrier.path

    @property
    def delay_seconds(self) -> float:
        """The recent round-trip time to the peer if a third party carries the link, or else 0."""
        return self._meter.seconds(trio.current_time()) if self._meter else 0.0

    @property
    def idle_seconds(self) -> float:
        """Seconds since the last packet from the peer, or 0 if the carrier does not track this."""
        return self._carrier.idle_seconds

    async def wait_unresponsive(self) -> None:
        """Wait until the peer stops responding, which is detected well before the idle timeout."""
        await self._carrier.wait_unresponsive()

    def send_probe(self) -> None:
        """Probe the peer immediately, as a last check before it is declared unreachable."""
        if self.path.name == "tcp" and not self.is_sending and self._close_reason is None:
            self._needs_flush = not self._carrier.send_nowait([*self._encrypt_records([b""])])
        self._carrier.send_probe()

    async def send(self, frames: Sequence[bytes]) -> None:
        """Encrypt and send `frames`. Each frame must be between 1 byte and 1 MiB long.

        Cancelling this call during the write closes the link.

        Raises:
            LinkClosed: The link is closed.
        """
        for frame in frames:
            assert 0 < len(frame) <= MESSAGE_BYTES_MAX, f"invalid frame size: {len(frame)} bytes"
        await self._write(frames)
        self._counters.frames_sent += len(frames)

    @property
    def is_sending(self) -> bool:
        """True if a send is in progress, or if `send_nowait` left data that `send` must flush."""
        return self._needs_flush or self._send_lock.locked()

    def send_nowait(self, frames: Sequence[bytes]) -> bool:
        """Queue `frames` and send as much as possible without blocking.

        Must not be called while `is_sending` is true.

        Returns:
            True if everything was sent. Otherwise the caller must call `send` next, possibly with
            no frames. That call flushes the remaining data, or raises if the link is closed.
        """
        assert not self.is_sending, "another send is in progress"
        for frame in frames:
            assert 0 < len(frame) <= MESSAGE_BYTES_MAX, f"invalid frame size: {len(frame)} bytes"
        if self._close_reason:
            return False
        self._needs_flush = not self._carrier.send_nowait([*self._encrypt_records(frames)])
        self._counters.frames_sent += len(frames)
        return not self._needs_flush

    async def receive(self) -> list[bytes]:
        """Wait for at least one frame, then return up to 100 received frames in order.

        Raises:
            LinkClosed: The link is closed. The fault has been counted and logged.
        """
        ready = self._ready
        while not ready:
            try:
                pings = self._decrypt_records(await self._carrier.receive_frames())
            except LinkClosed as error:
                ready.clear()  # Do not trust frames that arrived together with a bad record.
                raise await self._close(error) from None
            # An honest peer does not send pings in bursts, so throttle this one.
            if pings > 1:
                await trio.sleep(pings * PING_PAUSE_SECONDS)
        self.has_received = True
        batch = ready[:BATCH_FRAMES_MAX]
        del ready[:BATCH_FRAMES_MAX]
        self._counters.frames_received += len(batch)
        return batch

    async def keep_alive(self) -> None:
        """Send keepalive pings and enforce the idle and write timeouts until the link closes."""
        sent = _IdleTimer(self._sending.nonce)
        received = _IdleTimer(self._carrier.bytes_received)
        async with trio.open_nursery() as nursery:
            while self._close_reason is None:
                if self._meter:  # The choice of an indirect path is timed from the link's start.
                    await trio.sleep(TIMEOUT_POLL_SECONDS)
                    now = trio.current_time()
                else:
                    await wait_for_tick(TIMEOUT_POLL_SECONDS)
                    now = int(trio.current_time())  # A late tick must not postpone the next ping.
                since = self._writing_since
                silent = sent.seconds(self._sending.nonce, now)
                idle = received.seconds(self._carrier.bytes_received, now)
                self.heard_at = now - idle
                if idle >= self.idle_timeout_seconds:
                    await self._close(LinkClosed(LinkFault.IDLE_TIMEOUT))
                elif since is not None and now - since >= WRITE_TIMEOUT_SECONDS:
                    await self._close(LinkClosed(LinkFault.STALLED))
                elif silent + TIMEOUT_POLL_SECONDS >= PING_SECONDS and since is None:
                    # In a separate task, because the write may block.
                    nursery.start_soon(self._ping)
            nursery.cancel_scope.cancel()

    async def _ping(self) -> None:
        with contextlib.suppress(LinkClosed):
            await self._write([b""])

    async def aclose(self) -> None:
        """Close the link immediately, without waiting for the peer."""
        await self._close(LinkClosed(LinkFault.LOCAL))

    def _decrypt_records(self, records: list[bytes]) -> int:
        """Decrypt `records`, queue the frames that they complete, and return the count of pings."""
        pings = 0
        for record in records:
            try:
                plaintext = self._receiving.decrypt(b"", record)
            except NoiseError as error:
                raise LinkClosed(LinkFault.BAD_RECORD, str(error)) from None
            if self._receiving.nonce % REKEY_RECORDS == 0:
                self._receiving.rekey()
            self._counters.bytes_received += len(record)
            self._on_acknowledgement(int.from_bytes(plaintext[:COUNT_BYTES]))
            frames = self._reader.feed(plaintext[self._header_bytes :])
            if self._meter and len(plaintext) >= self._header_bytes:
                timing = plaintext[COUNT_BYTES : self._header_bytes]
                self._meter.on_received(timing, trio.current_time(), is_ping=frames == [b""])
            for frame in frames:
                if frame:
                    self._ready.append(frame)
                else:
                    pings += 1
            # An honest peer fills every record that completes no frame. Count a shorter one as a
            # ping, so that it is throttled too.
            if not frames and len(plaintext) < self._header_bytes + RECORD_DATA_BYTES_MAX:
                pings += 1
        return pings

    def _on_acknowledgement(self, count: int) -> None:
        """Process the peer's acknowledgment that it has received `count` records, modulo 2**32."""
        sent = self._sending.nonce
        self.in_transit.on_acknowledged(sent - (sent - count) % _COUNT_MODULUS)

    async def _write(self, frames: Sequence[bytes]) -> None:
        async with self._send_lock:
            if self._close_reason:
                raise LinkClosed(self._close_reason.fault, self._close_reason.detail)
            self._needs_flush = False
            try:
                # Without frames, the carrier still has to send what `send_nowait` has left.
                writes = ([record] for record in self._encrypt_records(frames)) if frames else [[]]
                for records in writes:
                    self._writing_since = trio.current_time()
                    await self._carrier.send_frames(records)
            except LinkClosed as error:
                raise await self._close(error) from None
            except trio.Cancelled:
                # A record may be partly written, so the stream cannot be continued.
                with trio.CancelScope(shield=True):
                    await self._close(LinkClosed(LinkFault.LOCAL, "send was cancelled"))
                raise
            finally:
                self._writing_since = None

    def _encrypt_records(self, frames: Sequence[bytes]) -> Iterator[bytes]:
        """Yield the encrypted records that carry `frames`.

        Each record also acknowledges the records that have been received when it is encrypted.
        """
        self.in_transit.on_sent(frames, self._sending.nonce, RECORD_DATA_BYTES_MAX)
        stream = join_frames(frames)
        self._counters.writes += 1
        self._counters.bytes_sent += len(stream)
        for start in range(0, len(stream), RECORD_DATA_BYTES_MAX):
            header = (self._receiving.nonce % _COUNT_MODULUS).to_bytes(COUNT_BYTES)
            if self._meter:
                header += self._meter.stamp(trio.current_time())
            record = self._sending.encrypt(
                b"", header + stream[start : start + RECORD_DATA_BYTES_MAX]
            )
            if self._sending.nonce % REKEY_RECORDS == 0:
                self._sending.rekey()
            yield record

    async def _close(self, reason: LinkClosed) -> LinkClosed:
        """Close the link if it is still open, and return the reason for the first close."""
        if self._close_reason is None:
            self._close_reason = reason
            level = _log_level(reason)
            log.log(
                level, "link ended remote=%s via=%s reason=%s", *split_remote(self.remote), reason
            )
            self._counters.faults[reason.fault] += 1
            await self._carrier.aclose()
        return LinkClosed(self._close_reason.fault, self._close_reason.detail)


_EXPECTED_FAULTS = (LinkFault.LOCAL, LinkFault.CLOSED, LinkFault.BROKEN)
"""Faults that occur in normal operation. They are logged at INFO level, not as warnings."""
