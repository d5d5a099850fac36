"""Streams over UDP: how two ends meet, and go on when an address changes (PROTOCOL 14.1).

Whoever is called remembers nothing of a caller that has not shown that it receives at its address. A
link that was let in has a socket of its own, so that what strangers send does not crowd it out.
"""

import errno
import hmac
import logging
import os
from collections.abc import Callable
from contextlib import closing
from contextvars import copy_context
from dataclasses import dataclass, field

import trio

from transport.base import PLACE_BYTES, Address, PathInfo, pack_address
from transport.udp import sockets as wires
from transport.udp.congestion import DATAGRAM_BYTES_MAX
from transport.udp.reliability import ANSWER_SECONDS, PREFIX_BYTES, ReliableStream
from transport.udp.sockets import BATCH_DATAGRAMS, Place, UdpSocket

log = logging.getLogger(__name__)

HELLO, WELCOME, TO_CALLED, TO_CALLER, GONE, WHO, HERE = (bytes((kind,)) for kind in range(1, 8))
NONCE_BYTES = MARK_BYTES = 8
WELCOME_BYTES = PREFIX_BYTES + PLACE_BYTES
"""A welcome says as what its reader is seen. No shorter hello is answered."""
HELLO_SECONDS = 0.15
"""Between two hellos, until one is answered."""
KNOCKS_MAX = 10
"""So many hellos go where nobody has answered yet, for somebody else may have named the place."""
MARK_SECONDS = 60
"""A mark serves for the minute in which it was made, and the next."""
LOOK_SECONDS = 0.5
"""How often a link looks whether this computer has another address."""
LINGER_SECONDS = 5
"""So long after it was closed a link still sends what was written."""
LINGERING_MAX = 64
"""Closed streams of callers that still wait to hear that all has arrived."""
PAUSES = 3
"""So many times as long as a full batch of datagrams took, no more are read: they are a flood."""


class DatagramStream(trio.abc.AsyncResource):
    """A stream of bytes to one other end.

    Whoever reads takes what arrives from the socket itself, as with TCP. A task of its own does what the
    system would do: it repeats, answers for a reader that is busy, and notices a change of addresses.
    """

    def __init__(  # noqa: PLR0917  (who, by which socket, and where)
        self,
        prefix: bytes,
        family: int,
        remote: Place,
        wire: UdpSocket,
        own: Place | None = None,
        on_over: Callable[[], None] = lambda: None,
        on_stray: Callable[[bytes, Place], None] = lambda *_: None,
    ) -> None:
        """Go on with the id in `prefix`; with `own`, its sockets are on that port.

        `on_stray` takes what comes from the same place and is not for this stream.
        """
        self._prefix, self._family, self._wire = prefix, family, wire
        self._other_kind = TO_CALLER if prefix[:1] == TO_CALLED else TO_CALLED
        self._remote = self._first_remote = remote
        self._own, self._on_over, self._on_stray = own, on_over, on_stray
        self._delivery = ReliableStream(prefix, trio.current_time())
        self._home = wires.home(family, remote)
        self._secret = os.urandom(16)
        self._is_closed = self._is_broken = self._is_read = False
        self._linger_until = 0.0
        self._moved: Place | None = None
        self._timer = trio.CancelScope()
        self._drained = trio.Event()
        self._silent = trio.Event()
        trio.lowlevel.spawn_system_task(self._run, context=copy_context())

    @property
    def road(self) -> PathInfo:
        """What it is like, lately."""
        return PathInfo("udp", self._delivery.pace.round_trip, self._delivery.lost)

    @property
    def unheard(self) -> float:
        """Seconds since anything came."""
        return trio.current_time() - self._delivery.heard_at

    async def silence(self) -> None:
        """Wait until the other end does not answer any more, as far as one can tell by now."""
        while not self._delivery.is_silent(trio.current_time()):
            self._silent = trio.Event()
            await self._silent.wait()

    def send_probe(self) -> None:
        """Say at once what was not answered, as on a road of which nothing is known."""
        now = trio.current_time()
        self._delivery.move(now)
        self._transmit(now)

    # Whoever reads and writes.

    async def receive_some(self) -> bytes:
        """Wait for bytes and return what arrived; nothing at the end of the stream."""
        await trio.lowlevel.checkpoint_if_cancelled()
        while not self._is_closed:
            if data := self._delivery.read(trio.current_time()):
                self._set_timer()
                return data
            if self._delivery.has_ended:
                return b""
            if self._is_broken:
                raise trio.BrokenResourceError("the other end does not answer, or knows nothing")
            self._is_read = True
            try:
                await self._wire.readable()
            finally:
                self._is_read = False
            self._take_in()
        raise trio.ClosedResourceError

    async def send_all(self, data: bytes) -> None:
        """Take all, and wait while much of it is still to be sent."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if not self._is_over:
            self._delivery.write(data)
            self._transmit(trio.current_time())
        while self._delivery.is_full and not self._is_over:
            self._drained = trio.Event()
            await self._drained.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        if self._is_over:
            raise trio.BrokenResourceError("the other end does not answer, or has closed")

    def send_nowait(self, data: bytes) -> bool:
        """Take all if none of it would have to wait long; say whether it did."""
        if self._delivery.is_full or self._is_over:
            return False
        self._delivery.write(data)
        self._transmit(trio.current_time())
        return True

    async def aclose(self) -> None:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Close at once; what was written still goes out, for 5 s at most."""
        if not self._is_closed:
            self._is_closed = True
            now = trio.current_time()
            self._linger_until = now + LINGER_SECONDS
            self._delivery.finish()
            self._transmit(now)
            self._tell()
        await trio.lowlevel.checkpoint()

    def abandon(self) -> None:
        """End now, whatever has arrived."""
        self._is_broken = True
        self._tell()

    @property
    def is_lingering(self) -> bool:
        """Whether it was closed, and goes on only to send what was written before."""
        return self._is_closed and not self._is_broken

    @property
    def _is_over(self) -> bool:
        return self._is_closed or self._is_broken or self._delivery.has_ended

    # The road.

    def take(self, datagram: bytes, source: Place) -> bytes:
        """Take a datagram with this stream's id; return what its sender is to be told, if anything."""
        kind = datagram[:1]
        if kind == self._other_kind:
            self._delivery.receive(datagram, trio.current_time())
            if source != self._remote:
                return WHO + self._prefix[1:] + self._mark(source)
        elif kind == GONE:
            self.abandon()
        elif kind == WHO:
            return HERE + datagram[1:]
        elif kind == HERE and hmac.compare_digest(datagram[PREFIX_BYTES:], self._mark(source)):
            self._moved = source
            self._tell()
        return b""

    def hear(self, datagram: bytes, source: Place) -> bytes:
        """Do the same with one that came by another socket."""
        answer = self.take(datagram, source)
        self._tell()
        return answer

    def _mark(self, source: Place) -> bytes:
        return mark(self._secret, self._prefix[1:], source)

    def _take_in(self) -> None:
        """Take what has arrived, and answer what cannot wait."""
        for datagram, source in self._wire.receive():
            if datagram[1:PREFIX_BYTES] != self._prefix[1:]:
                self._on_stray(datagram, source)
            elif answer := self.take(datagram, source):
                self._wire.send(answer, source)
        now = trio.current_time()
        if now >= self._delivery.deadline:
            self._transmit(now)
        else:
            self._set_timer()
        if not self._delivery.is_full:
            self._drained.set()

    def _transmit(self, now: float) -> None:
        for datagram in self._delivery.datagrams(now):
            self._wire.send(datagram, self._remote)
        self._set_timer()

    def _set_timer(self) -> None:
        """Let the task of the stream sleep no longer than until the next deadline."""
        if self._delivery.deadline < self._timer.deadline:  # noqa: PLR1730  (to set it costs more)
            self._timer.deadline = self._delivery.deadline

    def _tell(self) -> None:
        """Wake whoever waits, for something is otherwise now."""
        self._timer.cancel()
        self._drained.set()
        if self._is_read:
            self._wire.wake()

    async def _run(self) -> None:
        """Do what is due, until both ends have all or one is gone."""
        look_at = trio.current_time()
        try:
            while not self._is_done(now := trio.current_time()):
                if now >= look_at or self._moved is not None:
                    look_at = now + LOOK_SECONDS
                    self._follow(now)
                wake_at = min(self._delivery.deadline, look_at)
                if self._delivery.is_silent(now):
                    self._silent.set()
                elif now < self._delivery.silent_at:
                    wake_at = min(wake_at, self._delivery.silent_at)
                if not self._is_read:
                    wake_at = min(wake_at, now + ANSWER_SECONDS)
                with trio.CancelScope(deadline=wake_at) as self._timer:
                    await trio.sleep_forever()
                if self._is_read:
                    self._transmit(trio.current_time())
                else:
                    self._take_in()
                    if self._is_closed:
                        self._delivery.read(trio.current_time())
        except Exception:
            # Nobody waits for this task: a fault of it ends the stream, and no more (PROTOCOL 14).
            log.exception("stream failed remote=%s", self._remote[:2])
        finally:
            self.abandon()
            self._wire.close()
            self._on_over()

    def _is_done(self, now: float) -> bool:
        if self._is_broken or self._delivery.over:
            return True
        has_all = self._delivery.is_confirmed or self._delivery.has_ended
        return self._is_closed and (has_all or now >= self._linger_until)

    def _follow(self, now: float) -> None:
        """Go on from another address, or to one, if either end has moved."""
        # Whoever called goes back to where it called: that can be reached from elsewhere.
        reliable = self._first_remote if self._own is None else self._remote
        home = wires.home(self._family, reliable)
        if self._moved in {None, self._remote} and home in {"", self._home}:
            self._moved = None
            return
        self._remote, self._moved = self._moved or reliable, None
        self._home = home or self._home
        if self._own is not None:  # a socket for one other end keeps the addresses of its start
            self._wire.close()
            try:
                self._wire = wires.UdpSocket(self._family, self._own, self._remote)
            except OSError:  # it was to listen at the old address alone
                self._is_broken = True
        log.info("link moved remote=%s home=%s", self._remote[:2], self._home)
        self._delivery.move(now)


async def connect(address: Address) -> DatagramStream:
    """Call until somebody answers, for 1.5 s: it may be a stranger whose address somebody has named.

    Raises:
        OSError: There is no such host, or it says that nobody listens there, or nothing.
    """
    found = await trio.socket.getaddrinfo(address.host, address.port, type=trio.socket.SOCK_DGRAM)
    family, place = found[0][0], found[0][4]
    assert isinstance(place[0], str), "Python knows the family"
    # As long as any datagram will be: where those do not pass, this one finds no answer.
    hello = (HELLO + os.urandom(NONCE_BYTES)).ljust(DATAGRAM_BYTES_MAX, b"\0")
    with closing(wires.UdpSocket(family, other=place)) as probe:
        wire = wires.UdpSocket(family)
        try:
            probe.send(hello, place)  # only a socket for one other end is told that nobody is there
            probe.receive()
            for _ in range(KNOCKS_MAX):
                if probe.refused:
                    break
                if (prefix := await _call(wire, hello, place)) is not None:
                    return DatagramStream(prefix, family, place, wire)
                probe.receive()
        except trio.Cancelled:
            wire.close()
            raise
        wire.close()
        if probe.refused:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "nobody listens there")
        raise TimeoutError(errno.ETIMEDOUT, "nobody answers")


async def _call(wire: UdpSocket, hello: bytes, place: Place) -> bytes | None:
    """Say hello once; return how datagrams to that place begin, None if no answer came in time."""
    wire.send(hello, place)
    with trio.move_on_after(HELLO_SECONDS):
        while True:
            await wire.readable()
            for datagram, _ in wire.receive():
                if len(datagram) == WELCOME_BYTES and datagram[:9] == WELCOME + hello[1:9]:
                    return TO_CALLED + datagram[1:PREFIX_BYTES]
    return None


@dataclass(slots=True, eq=False)
class _Knock:
    """A hello from the porch, which waits for its welcome."""

    welcome: bytes = b""
    answered: trio.Event = field(default_factory=trio.Event)


class UdpListener:
    """Where callers are met: it keeps nothing of those who have not shown that their address is theirs.

    It can call as well. A home router gives a port one outside address for all whom it calls, mostly,
    and lets in who was called: so two of them meet who both call, each from its porch.
    """

    def __init__(self, bound: Address, admit: Callable[[DatagramStream, Place], None]) -> None:
        """Take the port, beside TCP's of that number; raises `OSError`."""
        self.family = trio.socket.AF_INET6 if ":" in bound.host else trio.socket.AF_INET
        self._own: Place = (bound.host, bound.port)
        self._wire = wires.UdpSocket(self.family, self._own)
        self._admit = admit
        self._secret = os.urandom(16)
        self._streams: dict[bytes, DatagramStream] = {}
        self._knocks: dict[bytes, _Knock] = {}

    async def serve(self) -> None:
        """Meet callers until cancelled."""
        try:
            while True:
                await self._wire.readable()
                began = trio.current_time()
                arrived = self._wire.receive()
                for datagram, source in arrived:
                    self._hear(datagram, source)
                if len(arrived) == BATCH_DATAGRAMS:
                    await trio.sleep(PAUSES * (trio.current_time() - began))
        finally:
            self._wire.close()

    async def knock(self, place: Place, size: int = WELCOME_BYTES) -> bytes:
        """Say hello from here until that is answered, for 1.5 s; return the welcome, or nothing.

        A home router in front of this node lets in what comes from there meanwhile.
        """
        nonce = os.urandom(NONCE_BYTES)
        knock = self._knocks[nonce] = _Knock()
        try:
            for _ in range(KNOCKS_MAX):
                self._wire.send((HELLO + nonce).ljust(size, b"\0"), place)
                with trio.move_on_after(HELLO_SECONDS):
                    await knock.answered.wait()
                    break
        finally:
            del self._knocks[nonce]
        return knock.welcome

    async def call(self, place: Place) -> DatagramStream | None:
        """Begin a stream with somebody who has answered a knock; return None if there is none."""
        welcome = await self.knock(place, DATAGRAM_BYTES_MAX)
        return self._begin(TO_CALLED + welcome[1:PREFIX_BYTES], place) if welcome else None

    def _hear(self, datagram: bytes, source: Place) -> None:
        if answer := self._answer(datagram, source):
            self._wire.send(answer, source)

    def _answer(self, datagram: bytes, source: Place) -> bytes:
        """Return what to tell somebody: never more than it said."""
        kind, own_id = datagram[:1], datagram[1:PREFIX_BYTES]
        nonce = own_id[:NONCE_BYTES]
        if kind == HELLO and len(datagram) >= WELCOME_BYTES:
            return WELCOME + nonce + self._mark(nonce, source, 0) + pack_address(*source[:2])
        if kind == WELCOME and len(datagram) == WELCOME_BYTES and nonce in self._knocks:
            self._knocks[nonce].welcome = datagram
            self._knocks[nonce].answered.set()
            return b""
        if (stream := self._streams.get(own_id)) is not None:
            return stream.hear(datagram, source)
        if kind != TO_CALLED or len(own_id) < NONCE_BYTES + MARK_BYTES:
            return b""
        shown = own_id[NONCE_BYTES:]
        if not any(hmac.compare_digest(shown, self._mark(nonce, source, ago)) for ago in (0, 1)):
            return GONE + own_id
        self._let_in(datagram, source)
        return b""

    def _mark(self, nonce: bytes, source: Place, ago: int) -> bytes:
        minute = int(trio.current_time() // MARK_SECONDS) - ago
        return mark(self._secret, nonce + minute.to_bytes(8, "big", signed=True), source)

    def _let_in(self, datagram: bytes, source: Place) -> None:
        lingering = [one for one in self._streams.values() if one.is_lingering]
        if len(lingering) >= LINGERING_MAX:
            lingering[0].abandon()
        if (stream := self._begin(TO_CALLER + datagram[1:PREFIX_BYTES], source)) is not None:
            stream.hear(datagram, source)
            self._admit(stream, source)

    def _begin(self, prefix: bytes, other: Place) -> DatagramStream | None:
        """Return a stream with a socket of its own on this port, None if the system has none left.

        Neither is there one if the id is taken: whoever is called may answer with what this end said.
        """
        own_id = prefix[1:]
        if own_id in self._streams:
            return None
        try:
            wire = wires.UdpSocket(self.family, self._own, other)
        except OSError as error:
            log.warning("no socket for a stream place=%s reason=%s", other[:2], error.strerror)
            return None

        def forget() -> None:
            del self._streams[own_id]

        stream = self._streams[own_id] = DatagramStream(
            prefix, self.family, other, wire, self._own, forget, self._hear
        )
        return stream


def mark(secret: bytes, about: bytes, place: Place) -> bytes:
    """Return what only somebody who receives at a place can know."""
    text = about + f"{place[0]} {place[1]}".encode()
    return hmac.digest(secret, text, "sha256")[:MARK_BYTES]
