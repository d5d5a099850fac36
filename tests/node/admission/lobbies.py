"""Test harness: a real lobby host and raw links to it, over real sockets in virtual time."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TypeAlias, TypeVar

import msgspec
import trio
from trio.testing import MockClock

from consensus.encoding import decode_as, encode
from node.admission.join import join
from node.admission.lobby import OpenLobby, host
from node.admission.lobby_messages import LobbyFrameType, LobbyRefusal, LobbyView
from node.errors import OperatorError
from node.network.invite import parse_invite
from node.replica.genesis import Join
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, member_of, sign_join
from transport.base import Address, Counters, LinkClosed
from transport.endpoint import LinkListener, dial
from transport.link import NO_CHAIN, Link

LOOPBACK = Address("127.0.0.1", 0)
KEYS = [Keys(bytes([i]) * 32) for i in range(6)]
PARAMS = b"p"
AUTOJUMP_SECONDS = 0.02
"""Real time without I/O events after which the virtual clock jumps to the next deadline."""


def run_in_virtual_time(
    test: Callable[[], Awaitable[None]], *, seconds_max: float = 300, **_: object
) -> None:
    """Run a test in virtual time, and fail it after `seconds_max` virtual seconds.

    Pass this function to `pytest.mark.trio` as its `run` argument.
    """

    async def run_with_timeout() -> None:
        with trio.fail_after(seconds_max):
            await test()

    trio.run(run_with_timeout, clock=MockClock(autojump_threshold=AUTOJUMP_SECONDS))


ParamsValidator: TypeAlias = Callable[[bytes], str | None]
"""Validates encoded game parameters and returns an error message, or None if they are valid."""
LinkHandler: TypeAlias = Callable[[Link], Awaitable[None]]
"""Handles one incoming link on the listening side."""
Result = TypeVar("Result")


@asynccontextmanager
async def listening(
    keys: Keys,
    prologue: bytes,
    serve: LinkHandler,
    expects: Callable[[bytes], bool] = lambda _: True,
    listener_scope: trio.CancelScope | None = None,
    *,
    chain_id: bytes = NO_CHAIN,
) -> AsyncIterator[Address]:
    """Accept links on loopback and yield the address. Cancelling `closing` stops the listener."""
    listener = LinkListener(credentials_of(keys, chain_id), prologue, expects, Counters(), serve)

    async def listen(task_status: "trio.TaskStatus[list[Address]]") -> None:
        with listener_scope or trio.CancelScope():
            await listener.serve(LOOPBACK, task_status)

    async with trio.open_nursery() as nursery:
        [address] = await nursery.start(listen)
        yield address
        nursery.cancel_scope.cancel()


async def timed_outcome(attempt: Awaitable[Result]) -> tuple[Result | OperatorError, float]:
    """Await a join attempt. Return its result or error, and its duration in seconds."""
    start = trio.current_time()
    try:
        return await attempt, trio.current_time() - start
    except OperatorError as error:
        return error, trio.current_time() - start


class Lobby:
    """Runs a real lobby host, and collects the tables that the host and the joiners save."""

    def __init__(self, seats: int, params: bytes = PARAMS) -> None:
        """Prepare a lobby with `seats` seats. Call `host` to run it."""
        self.seats, self.params = seats, params
        self.tables: list[Table] = []
        self.views: list[LobbyView] = []
        self.changed = trio.Event()
        self.ended_at: float | None = None
        self.links: list[Link] = []
        self._opened: list[OpenLobby] = []

    @property
    def invite(self) -> str:
        """The invite text that the host displays."""
        return self.views[0].invite

    def start(self) -> None:
        """Start with the seated players."""
        self._opened[0].start()

    def record_view(self, view: LobbyView) -> None:
        """Record a lobby view of the host and wake tasks that are waiting for a change."""
        self.views.append(view)
        self.changed.set()
        self.changed = trio.Event()

    async def wait_for_players(self, *nicknames: str) -> None:
        """Wait until exactly these players are seated."""
        while set(self.views[-1].nicknames) != set(nicknames):
            await self.changed.wait()

    async def host(self) -> None:
        """Run the host until it has handed over the table, and record the finish time."""
        await host(
            KEYS[0], "host", "friday", self.params, self.seats, LOOPBACK,
            on_change=self.record_view, save=self.tables.append, on_open=self._opened.append,
        )  # fmt: skip
        self.ended_at = trio.current_time()

    async def join_as(
        self, index: int, nickname: str = "", validate_params: ParamsValidator | None = None
    ) -> None:
        """Join with `KEYS[index]` using the real joiner code, and wait for the table."""
        await join(
            KEYS[index], nickname or f"guest {index}", self.invite,
            [Address("127.0.0.1", 7000 + index)],
            on_change=lambda _: None, save=self.tables.append, validate_params=validate_params,
        )  # fmt: skip

    async def connect(self, index: int) -> Link:
        """Open a link to the host with `KEYS[index]`, without sending a join request."""
        parsed = parse_invite(self.invite)
        (address,) = parsed.addresses
        name, _, port = address.rpartition(":")
        link = await dial(
            Address(name, int(port)), credentials_of(KEYS[index]), parsed.lobby_id,
            lambda _: True, Counters(),
        )  # fmt: skip
        self.links.append(link)
        return link

    def join_frame(self, index: int, nickname: str = "") -> bytes:
        """Return a signed JOIN frame for `KEYS[index]`."""
        parsed = parse_invite(self.invite)
        join_request = Join(parsed.secret, member_of(KEYS[index], nickname or f"guest {index}"), ())
        return frame(LobbyFrameType.JOIN, sign_join(KEYS[index], parsed.lobby_id, join_request))

    async def join_raw(self, index: int, nickname: str = "") -> Link:
        """Send a join request over a raw link, bypassing the joiner code, and return the link."""
        link = await self.connect(index)
        await link.send([self.join_frame(index, nickname)])
        return link


@asynccontextmanager
async def lobby(seats: int, params: bytes = PARAMS) -> AsyncIterator[Lobby]:
    """Run a lobby host. On exit, assert that all players have saved the same valid table."""
    harness = Lobby(seats, params)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.host)
        while not harness.views:
            await harness.changed.wait()
        yield harness
    for link in harness.links:
        await link.aclose()
    assert harness.tables
    assert all(table == harness.tables[0] for table in harness.tables)
    assert harness.tables[0].validate() is None


def frame(frame_type: LobbyFrameType, body: msgspec.Struct | bytes) -> bytes:
    """Encode a lobby frame."""
    return bytes((frame_type,)) + (body if isinstance(body, bytes) else encode(body))


async def receive_until_closed(link: Link) -> list[bytes]:
    """Return all frames received until the peer closes the link, sending keepalives meanwhile."""
    frames: list[bytes] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(link.keep_alive)
        with suppress(LinkClosed):
            while True:
                frames += await link.receive()
        nursery.cancel_scope.cancel()
    return frames


async def receive_next(link: Link, frame_type: LobbyFrameType) -> bytes:
    """Return the body of the next frame of this type, skipping frames of other types."""
    while True:
        for received in await link.receive():
            if received[0] == frame_type:
                return received[1:]


def refusal_reason(frames: Sequence[bytes]) -> str:
    """Assert that the last frame is a refusal, and return its reason."""
    assert frames[-1][0] == LobbyFrameType.REFUSED
    return decode_as(frames[-1][1:], LobbyRefusal).reason
