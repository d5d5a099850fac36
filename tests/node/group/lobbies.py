"""Test harness: virtual time, and peers that send whatever a test wants on a real link."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any, TypeAlias

import trio
from msgspec.structs import replace
from trio.testing import MockClock

from node.group.presence import (
    Computer,
    Presence,
    SignedRequest,
    parse_presence,
    presence_frame,
)
from node.network.frames import ServiceFrame
from node.network.invite import Invite
from node.replica.genesis import Join, lobby_id_of
from node.storage.keystore import VERSION, Keys, credentials_of
from node.storage.table_file import member_of, sign_join
from node.watched import Watched
from tests.harness.ports import free_address, on_host_of
from transport.base import Address, Counters, LinkClosed, parse_address
from transport.endpoint import LinkListener, dial
from transport.link import NO_CHAIN, Link

KEYS = [Keys(bytes([i]) * 32) for i in range(6)]
AUTOJUMP_SECONDS = 0.02
"""Real time without I/O events after which the virtual clock jumps to the next deadline."""


def run_in_virtual_time(
    test: Callable[[], Awaitable[None]], *, seconds_max: float = 300, **_: object
) -> None:
    """Run a test in virtual time, and fail it after `seconds_max` virtual seconds.

    Pass this function to `pytest.mark.trio` as its `run` argument. Sockets are real, but no timer
    expires while the test computes. The clock does not wait for threads or other processes.
    """

    async def run_with_timeout() -> None:
        with trio.fail_after(seconds_max):
            await test()

    trio.run(run_with_timeout, clock=MockClock(autojump_threshold=AUTOJUMP_SECONDS))


LinkHandler: TypeAlias = Callable[[Link], Awaitable[None]]
"""Handles one incoming link on the listening side."""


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
    """Accept links on a new host, and yield its address. `listener_scope` stops the listener."""
    listener = LinkListener(credentials_of(keys, chain_id), prologue, expects, Counters(), serve)
    address = free_address()

    async def listen(task_status: trio.TaskStatus[list[Address]]) -> None:
        with listener_scope or trio.CancelScope(), on_host_of(address.port):
            await listener.serve(address, task_status)

    async with trio.open_nursery() as nursery:
        await nursery.start(listen)
        yield address
        nursery.cancel_scope.cancel()


class RawPeer:
    """One end of a group link, without a node behind it.

    Attributes:
        frames: All frames that have arrived.
        latest: The latest presence among them, or None.
        closed: Set once the link has closed.
    """

    def __init__(self, link: Link, keys: Keys, name: str) -> None:
        self.link, self.keys = link, keys
        self.own = Computer(member_of(keys, name), ("127.0.0.1:1",))
        self.frames: list[bytes] = []
        self.latest = Watched[Presence | None](None)
        self.closed = trio.Event()
        self._serial = 0

    async def run(self) -> None:
        """Read the link and keep it alive, until it closes."""
        async with aclosing(self.link), trio.open_nursery() as nursery:
            nursery.start_soon(self.link.keep_alive)
            with suppress(LinkClosed):
                while True:
                    for frame in await self.link.receive():
                        self.frames.append(frame)
                        if frame[0] == ServiceFrame.PRESENCE:
                            self.latest.set(parse_presence(frame, self.link.peer))
            nursery.cancel_scope.cancel()
        self.closed.set()

    async def send(self, **fields: Any) -> None:
        """Send a presence with these fields."""
        self._serial += 1
        presence = Presence(**{"sender": self.own, "serial": self._serial, **fields})
        await self.link.send([presence_frame(presence)])

    async def hear(self, condition: Callable[[Presence], object] = bool) -> Presence:
        """Wait for a presence that satisfies `condition`."""
        presence = await self.latest.wait_for(lambda latest: latest and condition(latest))
        assert presence is not None
        return presence

    def request(self, invite: Invite, keys: Keys | None = None, guest: int = 0) -> SignedRequest:
        """Return a request for the other end's lobby or table, by default with this peer's keys."""
        chain_id, keys = self.link.peer_chain_id, keys or self.keys
        signed_for = lobby_id_of(invite.group) if chain_id == NO_CHAIN else chain_id
        join = Join(member_of(keys, self.own.member.nickname), guest)
        return SignedRequest(sign_join(keys, signed_for, join))

    async def ask(self, invite: Invite, request: SignedRequest | None = None) -> str:
        """Ask for a seat with the invite's secret, and return the refusal or ""."""
        await self.send(requests=(request or self.request(invite),), secret=invite.secret)
        return (await self.hear(lambda presence: presence.answer)).answer[0].refusal


async def visit(
    nursery: trio.Nursery,
    invite: Invite,
    name: str,
    keys: Keys | None = None,
    version: tuple[int, ...] = VERSION,
) -> RawPeer:
    """Dial the sender of an invite, by default with keys that are derived from `name`."""
    keys = keys or Keys(name.encode().ljust(32))
    credentials = replace(credentials_of(keys), version=version)
    address = parse_address(invite.addresses[0])
    link = await dial(address, credentials, invite.group, lambda _: True, Counters())
    peer = RawPeer(link, keys, name)
    nursery.start_soon(peer.run)
    return peer
