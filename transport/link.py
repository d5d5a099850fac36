"""An authenticated, encrypted link over any carrier: Noise XX bound to an identity (PROTOCOL 14).

The handshake payloads carry the identity key and its signature over the handshake hash, so the
identity holds for this very exchange. Afterwards records carry a stream of length-prefixed frames:
many small frames share one record, a large one spans several.
"""

import contextlib
import logging
import os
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
"""One frame of a link; the same as the greatest message of the table."""
RECORD_PLAIN_BYTES_MAX = 16 << 10
"""A record is heard when it is whole: on the slowest road of 2 kB/s before that counts as silence."""
WRITE_RECORDS = 4
"""So many go out in one write: where a long frame moves slowly, no write is taken for stalled."""
BATCH_FRAMES_MAX = 100
HANDSHAKE_SECONDS = 5
PING_SECONDS = 2
PING_PAUSE_SECONDS = 0.001
"""So long a link is not read for each ping, when several come at once."""
SILENCE_SECONDS = 8
"""A closed laptop is missed after so long. Whoever was only busy links again at once."""
STALL_SECONDS = 45
"""A write that the peer does not take for so long ends the link: it would wait for ever."""
WATCH_SECONDS = 1
"""How often silence and stalled writes are looked for, and by how much they may be found late."""
REKEY_RECORDS = 1 << 20
_PAYLOAD_VERSION = b"\x01"
_PAYLOAD_BYTES = 1 + 32 + 64


@dataclass(frozen=True, slots=True)
class Credentials:
    """Who speaks on a link: the Noise static key, the identity, and how identities sign."""

    static: bytes
    identity: bytes
    sign: Callable[[bytes], bytes]
    check: Callable[[bytes, bytes, bytes], bool]
    """`check(identity, handshake_hash, signature)`."""


@dataclass(frozen=True, slots=True)
class DirectReader:
    """The way of frames to who waits for a bell, past the task of their link."""

    bell: Wakeup
    take: Callable[[Sequence[bytes]], bool]
    """Takes all of them or none, and says which."""


async def open_link(
    carrier: Carrier,
    credentials: Credentials,
    prologue: bytes,
    roster: Callable[[bytes], bool],
    counters: Counters,
    *,
    initiator: bool,
) -> "Link":
    """Shake hands within 5 s and return the link; otherwise close the carrier.

    `roster` decides on the peer's proven identity key. Both ends must name the same `prologue`.

    Raises:
        LinkRefused: Names the fault, which was counted and logged.
    """
    try:
        with trio.fail_after(HANDSHAKE_SECONDS):
            handshake = Handshake(
                initiator=initiator,
                static=credentials.static,
                ephemeral=os.urandom(32),
                prologue=prologue,
            )
            peer = await _shake_hands(carrier, credentials, handshake, roster, initiator)
    except trio.TooSlowError:
        raise await _refuse(carrier, counters, LinkRefused(LinkFault.HALF_OPEN)) from None
    except NoiseError as error:
        refusal = LinkRefused(LinkFault.HANDSHAKE, str(error))
        raise await _refuse(carrier, counters, refusal) from None
    except LinkError as error:
        refusal = LinkRefused(error.fault, error.detail)
        raise await _refuse(carrier, counters, refusal) from None
    except BaseException:  # cancelled, most likely: nobody else holds the carrier yet
        with trio.CancelScope(shield=True):
            await carrier.aclose()
        raise
    counters.opened += 1
    sending, receiving = handshake.split()
    return Link(carrier, peer, sending, receiving, counters)


async def _refuse(carrier: Carrier, counters: Counters, refusal: LinkRefused) -> LinkRefused:
    counters.faults[refusal.fault] += 1
    level = logging.INFO if refusal.fault in _ORDINARY else logging.WARNING
    log.log(level, "link refused peer=%s reason=%s", carrier.remote, refusal)
    await carrier.aclose()
    return refusal


async def _shake_hands(
    carrier: Carrier,
    credentials: Credentials,
    handshake: Handshake,
    roster: Callable[[bytes], bool],
    initiator: bool,
) -> bytes:
    def own_payload(handshake_hash: bytes) -> bytes:
        return _PAYLOAD_VERSION + credentials.identity + credentials.sign(handshake_hash)

    def admit(message: bytes) -> bytes:
        payload, handshake_hash = handshake.read(message)
        if len(payload) != _PAYLOAD_BYTES or payload[:1] != _PAYLOAD_VERSION:
            raise LinkRefused(LinkFault.IDENTITY, f"a payload of {len(payload)} bytes")
        peer = payload[1:33]
        if not credentials.check(peer, handshake_hash, payload[33:]):
            raise LinkRefused(LinkFault.IDENTITY)
        if peer == credentials.identity:
            raise LinkRefused(LinkFault.SELF)
        if not roster(peer):
            raise LinkRefused(LinkFault.STRANGER, peer[:8].hex())
        return peer

    if initiator:
        await carrier.send_frames([handshake.write(lambda _: b"")])
        peer = admit(await _one_frame(carrier))
        await carrier.send_frames([handshake.write(own_payload)])
        return peer
    if handshake.read(await _one_frame(carrier))[0]:
        raise LinkRefused(LinkFault.HANDSHAKE, "a payload in the first message")
    await carrier.send_frames([handshake.write(own_payload)])
    # An initiator may send records right behind its last message; the link takes them over.
    last, *rest = await carrier.receive_frames()
    peer = admit(last)
    carrier.unread(rest)
    return peer


async def _one_frame(carrier: Carrier) -> bytes:
    frame, *more = await carrier.receive_frames()
    if more:
        raise LinkRefused(LinkFault.HANDSHAKE, "more than one message at once")
    return frame


class _Pause:
    """For how long no record went one way, told by their number: so none has to read the clock."""

    def __init__(self, cipher: CipherState) -> None:
        self._cipher = cipher
        self._records, self._since = cipher.nonce, trio.current_time()

    def seconds(self, now: float) -> float:
        """Return that, too short by no more than the time between two calls."""
        if self._records != self._cipher.nonce:
            self._records, self._since = self._cipher.nonce, now
        return now - self._since


class Link:
    """An open link. One task receives, any task sends, one task runs `keep_alive`."""

    def __init__(
        self,
        carrier: Carrier,
        peer: bytes,
        sending: CipherState,
        receiving: CipherState,
        counters: Counters,
    ) -> None:
        """Made by `open_link` only."""
        self.peer = peer
        """The identity key that the other end has proven."""
        self.has_spoken = False
        """Whether a frame ever came."""
        self._carrier = carrier
        self._sending, self._receiving = sending, receiving
        self._counters = counters
        self._reader = FrameReader(MESSAGE_BYTES_MAX)
        self._ready: list[bytes] = []
        self._pings = 0
        self._send_lock = trio.Lock()
        self._ended: LinkClosed | None = None
        self._writing_since: float | None = None
        self._owes_send = False

    @property
    def remote(self) -> str:
        """The other end's address, for logs."""
        return self._carrier.remote

    @property
    def road(self) -> PathInfo:
        """By which way the link goes, and what that is like."""
        return self._carrier.road

    @property
    def unheard(self) -> float:
        """Seconds since anything came, 0 where the carrier does not know."""
        return self._carrier.unheard

    async def silence(self) -> None:
        """Wait until the other end does not answer any more, long before the link ends for that."""
        await self._carrier.silence()

    def send_probe(self) -> None:
        """Ask the other end once more, at once, before it is given up."""
        if self.road.name == "tcp" and not self.is_sending and self._ended is None:
            self._owes_send = not self._carrier.send_nowait(self._seal(join_frames([b""])))
        self._carrier.send_probe()

    async def send(self, frames: Sequence[bytes]) -> None:
        """Send all frames, 1 byte to 1 MiB each, in one write.

        Raises:
            LinkClosed: The link has ended. Cancelled on the way, a link ends too.
        """
        for frame in frames:
            assert 0 < len(frame) <= MESSAGE_BYTES_MAX, f"a frame of {len(frame)} bytes"
        await self._write(frames)
        self._counters.frames_sent += len(frames)

    @property
    def is_sending(self) -> bool:
        """Whether a send is under way, or one is owed after `send_nowait`."""
        return self._owes_send or self._send_lock.locked()

    def send_nowait(self, frames: Sequence[bytes]) -> bool:
        """Take all frames and send what goes out without waiting; say whether that is all.

        If not, `send` has to be called next, with nothing or more; it also says why a link has
        ended. Not to be called while `is_sending`.
        """
        assert not self.is_sending, "another send is under way"
        for frame in frames:
            assert 0 < len(frame) <= MESSAGE_BYTES_MAX, f"a frame of {len(frame)} bytes"
        if self._ended:
            return False
        stream = join_frames(frames)
        self._owes_send = not self._carrier.send_nowait(self._seal(stream))
        self._count_write(len(stream))
        self._counters.frames_sent += len(frames)
        return not self._owes_send

    async def receive(self, shortcut: DirectReader | None = None) -> list[bytes]:
        """Wait for a frame and return all that have arrived whole, up to 100 in order.

        Those that a `shortcut` takes meanwhile are not returned, and do not wake this task.

        Raises:
            LinkClosed: The link has ended; the fault was counted and logged.
        """
        ready, carrier = self._ready, self._carrier
        while not ready:
            self._pings = 0
            try:
                if shortcut is not None and isinstance(carrier, StreamCarrier):
                    await carrier.lend(shortcut.bell, partial(self._hand_on, shortcut.take))
                else:
                    self._open(await carrier.receive_frames())
            except LinkClosed as error:
                ready.clear()  # whole frames beside a bad record are as suspect
                raise await self._end(error) from None
            if self._pings > 1:  # nobody in order says so much of nothing: it costs who says it
                await trio.sleep(self._pings * PING_PAUSE_SECONDS)
        self.has_spoken = True
        batch = ready[:BATCH_FRAMES_MAX]
        del ready[:BATCH_FRAMES_MAX]
        self._counters.frames_received += len(batch)
        return batch

    def _hand_on(self, take: Callable[[Sequence[bytes]], bool], records: list[bytes]) -> bool:
        """Offer the frames in records; say whether that leaves nothing to do for who receives."""
        self._open(records)
        ready = self._ready
        if self._pings > 1:
            return False
        if ready and take(ready):
            self.has_spoken = True
            self._counters.frames_received += len(ready)
            ready.clear()
        return not ready

    async def keep_alive(self) -> None:
        """Ping when nothing was sent for a moment; end the link when nothing comes or goes for long.

        Returns when the link has ended.
        """
        sent, heard = _Pause(self._sending), _Pause(self._receiving)
        async with trio.open_nursery() as nursery:
            while self._ended is None:
                await trio.sleep(WATCH_SECONDS)
                now, since = trio.current_time(), self._writing_since
                if heard.seconds(now) >= SILENCE_SECONDS:
                    await self._end(LinkClosed(LinkFault.SILENT))
                elif since is not None and now - since >= STALL_SECONDS:
                    await self._end(LinkClosed(LinkFault.STALLED))
                elif sent.seconds(now) + WATCH_SECONDS >= PING_SECONDS and since is None:
                    nursery.start_soon(self._ping)  # apart, for its write may stall
            nursery.cancel_scope.cancel()

    async def _ping(self) -> None:
        with contextlib.suppress(LinkClosed):
            await self._write([b""])

    async def aclose(self) -> None:
        """Close at once."""
        await self._end(LinkClosed(LinkFault.LOCAL))

    def _open(self, records: list[bytes]) -> None:
        """Make the frames in records ready, and count the pings among them."""
        self._pings = 0
        for record in records:
            try:
                plain = self._receiving.decrypt(b"", record)
            except NoiseError as error:
                raise LinkClosed(LinkFault.BAD_RECORD, str(error)) from None
            if self._receiving.nonce % REKEY_RECORDS == 0:
                self._receiving.rekey()
            self._counters.bytes_received += len(record)
            frames = self._reader.feed(plain)
            for frame in frames:
                if frame:
                    self._ready.append(frame)
                else:
                    self._pings += 1
            # An honest record that ends no frame is full: any other says as little as a ping.
            if not frames and len(plain) < RECORD_PLAIN_BYTES_MAX:
                self._pings += 1

    async def _write(self, frames: Sequence[bytes]) -> None:
        stream = join_frames(frames)
        async with self._send_lock:
            if self._ended:
                raise LinkClosed(self._ended.fault, self._ended.detail)
            self._owes_send = False
            records = self._seal(stream)
            try:
                for at in range(0, len(records) or 1, WRITE_RECORDS):
                    self._writing_since = trio.current_time()
                    await self._carrier.send_frames(records[at : at + WRITE_RECORDS])
            except LinkClosed as error:
                raise await self._end(error) from None
            except trio.Cancelled:
                # Part of a record may be out, so nothing can follow it.
                with trio.CancelScope(shield=True):
                    await self._end(LinkClosed(LinkFault.LOCAL, "a send was cancelled"))
                raise
            finally:
                self._writing_since = None
        self._count_write(len(stream))

    def _seal(self, stream: bytes) -> list[bytes]:
        records = []
        for start in range(0, len(stream), RECORD_PLAIN_BYTES_MAX):
            piece = stream[start : start + RECORD_PLAIN_BYTES_MAX]
            records.append(self._sending.encrypt(b"", piece))
            if self._sending.nonce % REKEY_RECORDS == 0:
                self._sending.rekey()
        return records

    def _count_write(self, size: int) -> None:
        self._counters.writes += 1
        self._counters.bytes_sent += size

    async def _end(self, reason: LinkClosed) -> LinkClosed:
        """End once: the first reason counts, later calls return it."""
        if self._ended is None:
            self._ended = reason
            self._counters.faults[reason.fault] += 1
            level = logging.INFO if reason.fault in _ORDINARY else logging.WARNING
            log.log(level, "link ended peer=%s reason=%s", self._carrier.remote, reason)
            await self._carrier.aclose()
        return LinkClosed(self._ended.fault, self._ended.detail)


_ORDINARY = (LinkFault.LOCAL, LinkFault.CLOSED, LinkFault.CUT)
