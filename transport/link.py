"""Authenticated, encrypted link over any carrier, using Noise XX (PROTOCOL 14).

Each handshake payload contains the sender's identity key and its signature of the handshake hash,
which binds the identity to this connection. After the handshake, encrypted records carry a stream
of length-prefixed frames. Several small frames share one record, and a large frame spans several
records.
"""

import contextlib
import logging
import os
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from transport.base import (
    Carrier,
    Counters,
    LinkClosed,
    LinkError,
    LinkFault,
    LinkRefused,
    PathInfo,
)
from transport.framing import FrameReader, join_frames
from transport.noise import CipherState, Handshake, NoiseError
from transport.stream_carrier import StreamCarrier
from transport.wakeup import Wakeup

log = logging.getLogger(__name__)

MESSAGE_BYTES_MAX = 1 << 20
"""Maximum size of a link frame. It equals the size limit for protocol messages."""
RECORD_PLAINTEXT_BYTES_MAX = 16 << 10
"""Maximum plaintext size of one encrypted record.

Only a complete record resets the idle timeout. A record of this size arrives within that timeout
even on the slowest supported path (2 kB/s).
"""
RECORDS_PER_WRITE = 4
"""Records per write. The limit keeps a large frame on a slow path from hitting the write
timeout.
"""
BATCH_FRAMES_MAX = 100
HANDSHAKE_TIMEOUT_SECONDS = 5
PING_SECONDS = 2
PING_PAUSE_SECONDS = 0.001
"""Reading pauses for this long per ping when several pings arrive together."""
IDLE_TIMEOUT_SECONDS = 8
"""A link closes when it has received nothing for this long, as from a suspended laptop.

A peer that was only busy reconnects immediately.
"""
WRITE_TIMEOUT_SECONDS = 45
"""A link closes when a write blocks for this long because the peer is not reading."""
TIMEOUT_POLL_SECONDS = 1
"""Interval between checks of the idle and write timeouts, which may fire this much late."""
REKEY_RECORDS = 1 << 20
NO_CHAIN = bytes(32)
"""The chain id in the handshake of a link that belongs to no table, such as a link to a lobby."""
_PAYLOAD_VERSION = b"\x02"
_PAYLOAD = struct.Struct(">c32s64s32s4H")
"""Handshake payload: its format, identity key, signature, chain id and software version."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """A node's keys for the link handshake, with functions to sign and verify identities.

    `static` is the Noise static private key and `identity` is the public identity key.
    """

    static: bytes
    identity: bytes
    sign: Callable[[bytes], bytes]
    verify: Callable[[bytes, bytes, bytes], bool]
    """Returns True if the signature is valid: `verify(identity, handshake_hash, signature)`."""
    version: tuple[int, ...]
    """The node's software version as four 16-bit numbers. The link only passes it to the peer."""
    chain_id: bytes = NO_CHAIN
    """The 32-byte id of the table that the node runs or wants to join. It is passed on likewise."""


@dataclass(frozen=True, slots=True)
class DirectReader:
    """Fast path that delivers frames in the event-loop task, without waking the link's task."""

    wakeup: Wakeup
    on_frames: Callable[[Sequence[bytes]], bool]
    """Consumes all the frames and returns True, or consumes none and returns False."""


async def open_link(
    carrier: Carrier,
    credentials: Credentials,
    prologue: bytes,
    roster: Callable[[bytes], bool],
    counters: Counters,
    *,
    initiator: bool,
) -> "Link":
    """Run the Noise handshake over `carrier` and return the established link.

    The handshake times out after 5 s. The carrier is closed if the handshake fails.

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
    try:
        with trio.fail_after(HANDSHAKE_TIMEOUT_SECONDS):
            handshake = Handshake(
                initiator=initiator,
                static=credentials.static,
                ephemeral=os.urandom(32),
                prologue=prologue,
            )
            peer, chain_id, version = await _run_handshake(
                carrier, credentials, handshake, roster, initiator
            )
    except trio.TooSlowError:
        raise await _refuse(carrier, counters, LinkRefused(LinkFault.HALF_OPEN)) from None
    except NoiseError as error:
        refusal = LinkRefused(LinkFault.HANDSHAKE, str(error))
        raise await _refuse(carrier, counters, refusal) from None
    except LinkError as error:
        refusal = LinkRefused(error.fault, error.detail)
        raise await _refuse(carrier, counters, refusal) from None
    except BaseException:  # Usually a cancellation. No other task will close the carrier.
        with trio.CancelScope(shield=True):
            await carrier.aclose()
        raise
    counters.opened += 1
    sending, receiving = handshake.split()
    return Link(
        carrier, peer, sending, receiving, counters, peer_chain_id=chain_id, peer_version=version
    )


async def _refuse(carrier: Carrier, counters: Counters, refusal: LinkRefused) -> LinkRefused:
    counters.faults[refusal.fault] += 1
    level = logging.INFO if refusal.fault in _EXPECTED_FAULTS else logging.WARNING
    log.log(level, "link refused peer=%s reason=%s", carrier.remote, refusal)
    await carrier.aclose()
    return refusal


async def _run_handshake(
    carrier: Carrier,
    credentials: Credentials,
    handshake: Handshake,
    roster: Callable[[bytes], bool],
    initiator: bool,
) -> tuple[bytes, bytes, tuple[int, ...]]:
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

    def authenticate(message: bytes) -> tuple[bytes, bytes, tuple[int, ...]]:
        payload, handshake_hash = handshake.read(message)
        if len(payload) != _PAYLOAD.size or payload[:1] != _PAYLOAD_VERSION:
            raise LinkRefused(LinkFault.IDENTITY, f"malformed payload of {len(payload)} bytes")
        _, peer, signature, chain_id, *version = _PAYLOAD.unpack(payload)
        if not credentials.verify(peer, handshake_hash, signature):
            raise LinkRefused(LinkFault.IDENTITY)
        if peer == credentials.identity:
            raise LinkRefused(LinkFault.SELF)
        if not roster(peer):
            raise LinkRefused(LinkFault.NOT_ON_ROSTER, peer[:8].hex())
        return peer, chain_id, tuple(version)

    if initiator:
        await carrier.send_frames([handshake.write(lambda _: b"")])
        peer = authenticate(await _receive_handshake_message(carrier))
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
    """Measures how long one direction of a link has been idle.

    It samples the cipher's nonce, which avoids reading the clock for every record.
    """

    def __init__(self, cipher: CipherState) -> None:
        self._cipher = cipher
        self._records, self._since = cipher.nonce, trio.current_time()

    def seconds(self, now: float) -> float:
        """Return the idle time. It may be too low by up to the interval between two calls."""
        if self._records != self._cipher.nonce:
            self._records, self._since = self._cipher.nonce, now
        return now - self._since


class Link:
    """Established link that sends and receives encrypted frames.

    Any task may send, but only one task may receive. One task should run `keep_alive`.
    """

    def __init__(
        self,
        carrier: Carrier,
        peer: bytes,
        sending: CipherState,
        receiving: CipherState,
        counters: Counters,
        *,
        peer_chain_id: bytes,
        peer_version: tuple[int, ...],
    ) -> None:
        """Wrap a carrier whose handshake is complete. Use `open_link` to create a link."""
        self.peer = peer
        """The peer's authenticated identity key."""
        self.peer_chain_id = peer_chain_id
        """The chain id that the peer stated in the handshake."""
        self.peer_version = peer_version
        """The software version that the peer stated in the handshake."""
        self.has_received = False
        """True once a frame other than a ping has been received."""
        self._carrier = carrier
        self._sending, self._receiving = sending, receiving
        self._counters = counters
        self._reader = FrameReader(MESSAGE_BYTES_MAX)
        self._ready: list[bytes] = []
        self._pings = 0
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
    def idle_seconds(self) -> float:
        """Seconds since the last packet from the peer, or 0 if the carrier does not track this."""
        return self._carrier.idle_seconds

    async def wait_unresponsive(self) -> None:
        """Wait until the peer stops responding, which is detected well before the idle timeout."""
        await self._carrier.wait_unresponsive()

    def send_probe(self) -> None:
        """Probe the peer immediately, as a last check before it is declared unreachable."""
        if self.path.name == "tcp" and not self.is_sending and self._close_reason is None:
            self._needs_flush = not self._carrier.send_nowait(
                self._encrypt_records(join_frames([b""]))
            )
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
        stream = join_frames(frames)
        self._needs_flush = not self._carrier.send_nowait(self._encrypt_records(stream))
        self._count_write(len(stream))
        self._counters.frames_sent += len(frames)
        return not self._needs_flush

    async def receive(self, direct_reader: DirectReader | None = None) -> list[bytes]:
        """Wait for at least one frame, then return up to 100 received frames in order.

        Args:
            direct_reader: Optional fast path. Frames that it consumes are not returned and do not
                wake the calling task.

        Raises:
            LinkClosed: The link is closed. The fault has been counted and logged.
        """
        ready, carrier = self._ready, self._carrier
        while not ready:
            self._pings = 0
            try:
                if direct_reader is not None and isinstance(carrier, StreamCarrier):
                    await carrier.read_directly(
                        direct_reader.wakeup,
                        partial(self._deliver_directly, direct_reader.on_frames),
                    )
                else:
                    self._decrypt_records(await carrier.receive_frames())
            except LinkClosed as error:
                ready.clear()  # Do not trust frames that arrived together with a bad record.
                raise await self._close(error) from None
            # An honest peer does not send pings in bursts, so throttle this one.
            if self._pings > 1:
                await trio.sleep(self._pings * PING_PAUSE_SECONDS)
        self.has_received = True
        batch = ready[:BATCH_FRAMES_MAX]
        del ready[:BATCH_FRAMES_MAX]
        self._counters.frames_received += len(batch)
        return batch

    def _deliver_directly(
        self, on_frames: Callable[[Sequence[bytes]], bool], records: list[bytes]
    ) -> bool:
        """Decrypt `records` and offer their frames to `on_frames`.

        Returns:
            True if direct reading can continue. False if the link's task must take over, because
            frames were not consumed or the peer must be throttled.
        """
        self._decrypt_records(records)
        ready = self._ready
        if self._pings > 1:
            return False
        if ready and on_frames(ready):
            self.has_received = True
            self._counters.frames_received += len(ready)
            ready.clear()
        return not ready

    async def keep_alive(self) -> None:
        """Send keepalive pings and enforce the idle and write timeouts until the link closes."""
        send_idle, receive_idle = _IdleTimer(self._sending), _IdleTimer(self._receiving)
        async with trio.open_nursery() as nursery:
            while self._close_reason is None:
                await trio.sleep(TIMEOUT_POLL_SECONDS)
                now, since = trio.current_time(), self._writing_since
                if receive_idle.seconds(now) >= IDLE_TIMEOUT_SECONDS:
                    await self._close(LinkClosed(LinkFault.IDLE_TIMEOUT))
                elif since is not None and now - since >= WRITE_TIMEOUT_SECONDS:
                    await self._close(LinkClosed(LinkFault.STALLED))
                elif (
                    send_idle.seconds(now) + TIMEOUT_POLL_SECONDS >= PING_SECONDS and since is None
                ):
                    # In a separate task, because the write may block.
                    nursery.start_soon(self._ping)
            nursery.cancel_scope.cancel()

    async def _ping(self) -> None:
        with contextlib.suppress(LinkClosed):
            await self._write([b""])

    async def aclose(self) -> None:
        """Close the link immediately, without waiting for the peer."""
        await self._close(LinkClosed(LinkFault.LOCAL))

    def _decrypt_records(self, records: list[bytes]) -> None:
        """Decrypt `records`, queue the frames that they complete, and count the pings."""
        self._pings = 0
        for record in records:
            try:
                plaintext = self._receiving.decrypt(b"", record)
            except NoiseError as error:
                raise LinkClosed(LinkFault.BAD_RECORD, str(error)) from None
            if self._receiving.nonce % REKEY_RECORDS == 0:
                self._receiving.rekey()
            self._counters.bytes_received += len(record)
            frames = self._reader.feed(plaintext)
            for frame in frames:
                if frame:
                    self._ready.append(frame)
                else:
                    self._pings += 1
            # An honest peer fills every record that completes no frame. Count a shorter one as a
            # ping, so that it is throttled too.
            if not frames and len(plaintext) < RECORD_PLAINTEXT_BYTES_MAX:
                self._pings += 1

    async def _write(self, frames: Sequence[bytes]) -> None:
        stream = join_frames(frames)
        async with self._send_lock:
            if self._close_reason:
                raise LinkClosed(self._close_reason.fault, self._close_reason.detail)
            self._needs_flush = False
            records = self._encrypt_records(stream)
            try:
                for start in range(0, len(records) or 1, RECORDS_PER_WRITE):
                    self._writing_since = trio.current_time()
                    await self._carrier.send_frames(records[start : start + RECORDS_PER_WRITE])
            except LinkClosed as error:
                raise await self._close(error) from None
            except trio.Cancelled:
                # A record may be partly written, so the stream cannot be continued.
                with trio.CancelScope(shield=True):
                    await self._close(LinkClosed(LinkFault.LOCAL, "send was cancelled"))
                raise
            finally:
                self._writing_since = None
        self._count_write(len(stream))

    def _encrypt_records(self, stream: bytes) -> list[bytes]:
        records = []
        for start in range(0, len(stream), RECORD_PLAINTEXT_BYTES_MAX):
            plaintext = stream[start : start + RECORD_PLAINTEXT_BYTES_MAX]
            records.append(self._sending.encrypt(b"", plaintext))
            if self._sending.nonce % REKEY_RECORDS == 0:
                self._sending.rekey()
        return records

    def _count_write(self, size: int) -> None:
        self._counters.writes += 1
        self._counters.bytes_sent += size

    async def _close(self, reason: LinkClosed) -> LinkClosed:
        """Close the link if it is still open, and return the reason for the first close."""
        if self._close_reason is None:
            self._close_reason = reason
            self._counters.faults[reason.fault] += 1
            level = logging.INFO if reason.fault in _EXPECTED_FAULTS else logging.WARNING
            log.log(level, "link ended peer=%s reason=%s", self._carrier.remote, reason)
            await self._carrier.aclose()
        return LinkClosed(self._close_reason.fault, self._close_reason.detail)


_EXPECTED_FAULTS = (LinkFault.LOCAL, LinkFault.CLOSED, LinkFault.BROKEN)
"""Faults that occur in normal operation. They are logged at INFO level, not as warnings."""
