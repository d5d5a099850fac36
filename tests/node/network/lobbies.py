"""A real lobby and raw links to it, in virtual time over real sockets."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TypeAlias, TypeVar

import msgspec
import trio
from trio.testing import MockClock

from consensus.encoding import decode_as, encode
from node.errors import OperatorError
from node.network.invite import parse_invite
from node.network.join import join
from node.network.lobby import host
from node.network.lobby_messages import LobbyFrameType, LobbyRefusal, LobbyView
from node.replica.genesis import Join
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, member_of, sign_join
from transport.base import Address, Counters, LinkClosed
from transport.endpoint import LinkListener, dial
from transport.link import Link

HERE = Address("127.0.0.1", 0)
KEYS = [Keys(bytes([i]) * 32) for i in range(6)]
PARAMS = b"p"
JUMP_SECONDS = 0.02
"""Real time without any event after which virtual time moves on."""


def run(test: Callable[[], Awaitable[None]], *, seconds_max: float = 300, **_: object) -> None:
    """Run a test in virtual time, with an end: what `pytest.mark.trio` takes as `run`."""

    async def bounded() -> None:
        with trio.fail_after(seconds_max):
            await test()

    trio.run(bounded, clock=MockClock(autojump_threshold=JUMP_SECONDS))


Problem: TypeAlias = Callable[[bytes], str | None]
"""Says what is wrong with the terms of a game."""
Serve: TypeAlias = Callable[[Link], Awaitable[None]]
"""What whoever listens does with a link."""
Result = TypeVar("Result")


@asynccontextmanager
async def listening(
    keys: Keys,
    chain_id: bytes,
    serve: Serve,
    expects: Callable[[bytes], bool] = lambda _: True,
    closing: trio.CancelScope | None = None,
) -> AsyncIterator[Address]:
    """Let somebody listen on loopback until the test is over, or `closing` is cancelled."""
    door = LinkListener(credentials_of(keys), chain_id, expects, Counters(), serve)

    async def listen(task_status: "trio.TaskStatus[list[Address]]") -> None:
        with closing or trio.CancelScope():
            await door.serve(HERE, task_status)

    async with trio.open_nursery() as nursery:
        [address] = await nursery.start(listen)
        yield address
        nursery.cancel_scope.cancel()


async def came_of(visit: Awaitable[Result]) -> tuple[Result | OperatorError, float]:
    """Return what came of a visit, and after how many seconds."""
    start = trio.current_time()
    try:
        return await visit, trio.current_time() - start
    except OperatorError as error:
        return error, trio.current_time() - start


class Lobby:
    """A real host and all tables that anybody got."""

    def __init__(self, seats: int, params: bytes = PARAMS) -> None:
        """Wait for this many people."""
        self.seats, self.params = seats, params
        self.tables: list[Table] = []
        self.rooms: list[LobbyView] = []
        self.changed = trio.Event()
        self.ended_at: float | None = None
        self.links: list[Link] = []

    @property
    def invite(self) -> str:
        """What the host hands out."""
        return self.rooms[0].invite

    def show(self, room: LobbyView) -> None:
        """Keep what the host sees."""
        self.rooms.append(room)
        self.changed.set()
        self.changed = trio.Event()

    async def until(self, *nicknames: str) -> None:
        """Wait until exactly these sit."""
        while set(self.rooms[-1].nicknames) != set(nicknames):
            await self.changed.wait()

    async def host(self) -> None:
        """Run the host to its end."""
        await host(
            KEYS[0], "host", "friday", self.params, self.seats, HERE,
            on_change=self.show, save=self.tables.append,
        )  # fmt: skip
        self.ended_at = trio.current_time()

    async def sit(self, index: int, nickname: str = "", problem: Problem | None = None) -> None:
        """Join as the person of this number, who looks at the terms for a `problem`."""
        await join(
            KEYS[index], nickname or f"guest {index}", self.invite,
            [Address("127.0.0.1", 7000 + index)],
            on_change=lambda _: None, save=self.tables.append, validate_params=problem,
        )  # fmt: skip

    async def connect(self, index: int) -> Link:
        """Open a link to the host as this person, and nothing more."""
        parsed = parse_invite(self.invite)
        (address,) = parsed.addresses
        name, _, port = address.rpartition(":")
        link = await dial(
            Address(name, int(port)), credentials_of(KEYS[index]), parsed.lobby_id,
            lambda _: True, Counters(),
        )  # fmt: skip
        self.links.append(link)
        return link

    def request(self, index: int, nickname: str = "") -> bytes:
        """Return the Join frame of this person."""
        parsed = parse_invite(self.invite)
        asked = Join(parsed.secret, member_of(KEYS[index], nickname or f"guest {index}"), ())
        return frame(LobbyFrameType.JOIN, sign_join(KEYS[index], parsed.lobby_id, asked))

    async def take_seat(self, index: int, nickname: str = "") -> Link:
        """Sit down without the code of a guest."""
        link = await self.connect(index)
        await link.send([self.request(index, nickname)])
        return link


@asynccontextmanager
async def lobby(seats: int, params: bytes = PARAMS) -> AsyncIterator[Lobby]:
    """Run a host; afterwards its table must have come about and be the same for everybody."""
    hosted = Lobby(seats, params)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(hosted.host)
        while not hosted.rooms:
            await hosted.changed.wait()
        yield hosted
    for link in hosted.links:
        await link.aclose()
    assert hosted.tables
    assert all(table == hosted.tables[0] for table in hosted.tables)
    assert hosted.tables[0].problem() is None


def frame(number: LobbyFrameType, body: msgspec.Struct | bytes) -> bytes:
    """Return a lobby frame."""
    return bytes((number,)) + (body if isinstance(body, bytes) else encode(body))


async def frames_of(link: Link) -> list[bytes]:
    """Return all that the other end sends until it closes, saying that somebody is here."""
    got: list[bytes] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(link.keep_alive)
        with suppress(LinkClosed):
            while True:
                got += await link.receive()
        nursery.cancel_scope.cancel()
    return got


async def next_of(link: Link, number: LobbyFrameType) -> bytes:
    """Return the body of the next message with this number, skipping others."""
    while True:
        for got in await link.receive():
            if got[0] == number:
                return got[1:]


def reason_in(frames: Sequence[bytes]) -> str:
    """Return the sentence of the refusal that ended a link."""
    assert frames[-1][0] == LobbyFrameType.REFUSED
    return decode_as(frames[-1][1:], LobbyRefusal).reason
