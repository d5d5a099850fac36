"""Frames over a stream of bytes, whichever road it takes (PROTOCOL 14)."""

import contextlib
import os
import socket
import struct
from collections.abc import Callable, Sequence
from typing import Protocol

import trio

from transport.base import RECORD_BYTES_MAX, LinkClosed, LinkFault, PathInfo
from transport.framing import FrameReader, join_frames
from transport.wakeup import CAN_WATCH, Wakeup

_TCP_INFO_BYTES = 160
_TCP_ROUND_TRIP = struct.Struct("=68xI28xI52xI")
"""In `struct tcp_info` of Linux: smoothed round trip in microseconds, segments repeated and sent."""
_TCP_HEARD = struct.Struct("=2xB49xII")
"""There too: how often the same was repeated in vain, milliseconds since data and an answer came."""
UNANSWERED_MAX = 2
"""Over TCP who has not answered to so many repetitions is silent: 0.6 s after the first try, mostly."""
RECEIVE_BYTES = 1 << 16
"""Read at once, as by trio."""
LOOK_SECONDS = 0.2
"""No repetition follows sooner on the last, so that is looked for no oftener."""


class UserspaceStream(Protocol):
    """A stream that this program makes itself: it knows its road, and can send without waiting."""

    @property
    def road(self) -> PathInfo:
        """By which way, and what it is like."""
        ...

    @property
    def unheard(self) -> float:
        """Seconds since anything came, 0 if it does not know."""
        ...

    async def silence(self) -> None:
        """Wait until the other end does not answer any more, for ever if it does not know."""
        ...

    def send_probe(self) -> None:
        """Ask the other end once more, at once."""
        ...

    async def receive_some(self) -> bytes:
        """As a stream of trio's."""
        ...

    async def send_all(self, data: bytes) -> None:
        """As a stream of trio's."""
        ...

    def send_nowait(self, data: bytes) -> bool:
        """Take all if none of it would have to wait long; say whether it did."""
        ...

    async def aclose(self) -> None:
        """As a stream of trio's; it never waits."""
        ...


def _system_socket(stream: object) -> trio.socket.SocketType | None:
    """Return the socket of a stream if it can be read and written like a file; a simulated one cannot."""
    if isinstance(stream, trio.SocketStream) and os.name == "posix":
        with contextlib.suppress(OSError):
            os.fstat(stream.socket.fileno())
            return stream.socket
    return None


class StreamCarrier:
    """A carrier over any reliable byte stream."""

    def __init__(self, stream: trio.abc.Stream | UserspaceStream, remote: str) -> None:
        """Take over the stream."""
        self._stream = stream
        self._socket = _system_socket(stream)
        self._reader = FrameReader(RECORD_BYTES_MAX)
        self._ready: list[bytes] = []
        self._recall: Callable[[], None] = lambda: None
        self._unsent = b""
        self._remote = remote
        self.has_spoken = False
        """Whether anything ever came."""

    @property
    def remote(self) -> str:
        """The other end, for logs."""
        return self._remote

    @property
    def road(self) -> PathInfo:
        """By which way, and what it is like."""
        if not isinstance(self._stream, trio.abc.Stream):
            return self._stream.road
        if info := self._tcp_info():
            round_trip_us, repeated, sent = _TCP_ROUND_TRIP.unpack_from(info)
            return PathInfo("tcp", round_trip_us / 1_000_000, repeated / max(sent, 1))
        return PathInfo("tcp")

    def _tcp_info(self) -> bytes:
        """Return what the system knows of a TCP connection; Linux alone tells."""
        with contextlib.suppress(AttributeError, OSError):
            assert isinstance(self._stream, trio.SocketStream), "no other stream leads out"
            info: bytes = self._stream.socket.getsockopt(
                socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_BYTES
            )
            if len(info) == _TCP_INFO_BYTES:
                return info
        return b""

    @property
    def unheard(self) -> float:
        """Seconds since anything came, 0 where that is not known."""
        if not isinstance(self._stream, trio.abc.Stream):
            return self._stream.unheard
        info = self._tcp_info()
        return min(_TCP_HEARD.unpack_from(info)[1:]) / 1_000 if info else 0.0

    async def silence(self) -> None:
        """Wait until the other end does not answer any more."""
        if not isinstance(self._stream, trio.abc.Stream):
            await self._stream.silence()
            return
        repeated = 0
        while repeated < UNANSWERED_MAX:
            await trio.sleep(LOOK_SECONDS * (UNANSWERED_MAX - repeated))
            if info := self._tcp_info():
                repeated = _TCP_HEARD.unpack_from(info)[0]

    def send_probe(self) -> None:
        """Ask the other end once more, at once; over TCP whatever is sent does."""
        if not isinstance(self._stream, trio.abc.Stream):
            self._stream.send_probe()

    async def send_frames(self, frames: Sequence[bytes]) -> None:
        """Send all in one write; raises `LinkClosed`."""
        data, self._unsent = self._unsent + join_frames(frames), b""
        try:
            await self._stream.send_all(data)
        except trio.ClosedResourceError:
            raise LinkClosed(LinkFault.LOCAL) from None
        except trio.BrokenResourceError as error:
            raise LinkClosed(LinkFault.CUT, str(error)) from None

    def send_nowait(self, frames: Sequence[bytes]) -> bool:
        """Take all and send what the system takes at once; say whether that is all."""
        self._unsent = data = self._unsent + join_frames(frames)
        if self._socket is not None:
            try:  # trio has no send that never waits
                self._unsent = data[os.write(self._socket.fileno(), data) :]
            except OSError:
                return False  # `send_frames` will name it
        elif not isinstance(self._stream, trio.abc.Stream) and self._stream.send_nowait(data):
            self._unsent = b""
        return not self._unsent

    async def receive_frames(self) -> list[bytes]:
        """Wait for at least one frame and return all that arrived; raises `LinkClosed`."""
        while not self._ready:
            try:
                self._ready = self._frames_in(bytes(await self._stream.receive_some()))
            except trio.ClosedResourceError:
                raise LinkClosed(LinkFault.LOCAL) from None
            except trio.BrokenResourceError as error:
                raise LinkClosed(LinkFault.CUT, str(error)) from None
        frames, self._ready = self._ready, []
        return frames

    def _frames_in(self, data: bytes) -> list[bytes]:
        if not data:
            raise LinkClosed(LinkFault.CUT if self._reader.is_mid_frame else LinkFault.CLOSED)
        self.has_spoken = True
        return self._reader.feed(data)

    async def lend(self, bell: Wakeup, take: Callable[[list[bytes]], bool]) -> None:
        """Let who waits for a bell read, and hand the frames to `take`, as long as that asks for more.

        Where there is no socket to lend, this task does so once. Raises `LinkClosed`, as `take` may.
        """
        if not CAN_WATCH or self._ready or self._socket is None or self._socket.fileno() < 0:
            take(await self.receive_frames())
            return
        file, returned, errors = self._socket.fileno(), trio.Event(), list[Exception]()

        def recall() -> None:
            if not returned.is_set():
                returned.set()
                bell.forget(file)

        def read() -> None:
            try:
                frames = self._frames_in(os.read(file, RECEIVE_BYTES))
                if not frames or take(frames):
                    return
            except BlockingIOError:
                return
            except OSError as error:
                errors.append(LinkClosed(LinkFault.CUT, str(error)))
            except Exception as error:  # noqa: BLE001  (raised below: it ends this link, not who reads)
                errors.append(error)
            recall()

        bell.watch(file, read)
        self._recall = recall
        try:
            await returned.wait()
        finally:
            recall()
        if errors:
            raise errors.pop()

    def unread(self, frames: Sequence[bytes]) -> None:
        """Give frames back for the next `receive_frames`."""
        self._ready = [*frames, *self._ready]

    async def aclose(self) -> None:
        """Close at once; ends a waiting `receive_frames` or `lend`."""
        self._recall()
        with trio.CancelScope() as at_once:
            at_once.cancel()
            await self._stream.aclose()
