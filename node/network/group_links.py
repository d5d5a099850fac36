"""Group links: links between nodes of one group that are at different tables (PROTOCOL 14.5).

The mesh hands over every link whose handshake names another chain id. No frame of such a link
reaches the replica or is forwarded. This module limits the number, rate, lifetime and traffic of
group links. `node/lifecycle/rejoining.py` decides who gets one and what is sent on it.
"""

import contextlib
import logging
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol

import trio

from transport.base import LinkClosed
from transport.link import Link

log = logging.getLogger(__name__)

GROUP_LINKS_MAX = 8
"""Maximum number of open group links, with at most one per identity key."""
GROUP_LINK_SECONDS = 30.0
"""Lifetime of a group link. Others then get their turn, and the next link brings newer results."""
RECONNECT_SECONDS = 2.0
"""Minimum time between the starts of two group links with the same identity key."""
FRAMES_PER_SECOND = 50
BYTES_PER_SECOND = 1 << 20
"""The rates at which a group link is read, so that it cannot slow down the table."""


class GroupSession(Protocol):
    """What one end of a group link sends, and what it does with the frames that it receives."""

    async def run(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Send frames until cancelled."""
        ...

    def receive(self, frame: bytes) -> bool:
        """Handle a frame without blocking. Return False to close the link."""
        ...


class GroupHandler(Protocol):
    """Decides who may have a group link, and creates the session of each link."""

    def knows(self, identity: bytes) -> bool:
        """Return True if the node with this identity key may have a group link."""
        ...

    def open_session(self, link: Link) -> GroupSession:
        """Return the session for a new group link."""
        ...


class GroupLinks:
    """The open group links of one node."""

    def __init__(self) -> None:
        """Start without a handler, and therefore refuse every group link."""
        self._handler: GroupHandler | None = None
        self.opened = 0
        """The number of group links that have been accepted."""
        self._closed: dict[bytes, trio.Event] = {}
        self._started_at: dict[bytes, float] = {}

    def register(self, handler: GroupHandler) -> None:
        """Accept the group links that `handler` knows, and let it serve them."""
        self._handler = handler

    def knows(self, identity: bytes) -> bool:
        """Return True if the node with this identity key may have a group link."""
        return self._handler is not None and self._handler.knows(identity)

    async def wait_closed(self, identity: bytes) -> bool:
        """Wait until the group link with this node closes. Return False if there is none."""
        if (closed := self._closed.get(identity)) is None:
            return False
        await closed.wait()
        return True

    async def run(self, link: Link) -> None:
        """Run a group link until it ends, or return at once to refuse it. The caller closes it."""
        if (
            self._handler is None
            or not self._handler.knows(link.peer)
            or not self._admit(link.peer)
        ):
            log.debug("group link refused peer=%s", link.remote)
            return
        log.debug("group link up peer=%s chain=%s", link.remote, link.peer_chain_id[:8].hex())
        self.opened += 1
        self._closed[link.peer] = trio.Event()
        try:
            session = self._handler.open_session(link)
            with trio.move_on_after(GROUP_LINK_SECONDS):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(link.keep_alive)
                    nursery.start_soon(session.run, partial(_send, link))
                    await _receive(link, session)
                    nursery.cancel_scope.cancel()
        finally:
            self._closed.pop(link.peer).set()

    def _admit(self, identity: bytes) -> bool:
        """Return True and record the start of a link, if the limits allow it."""
        now = trio.current_time()
        if identity in self._closed or len(self._closed) >= GROUP_LINKS_MAX:
            return False
        if now < self._started_at.get(identity, -math.inf) + RECONNECT_SECONDS:
            return False
        self._started_at[identity] = now  # Bounded, because only known identities get here.
        return True


async def _send(link: Link, frame: bytes) -> None:
    with contextlib.suppress(LinkClosed):  # `_receive` then ends too, and cancels the session.
        await link.send([frame])


async def _receive(link: Link, session: GroupSession) -> None:
    with contextlib.suppress(LinkClosed):
        while True:
            for frame in await link.receive():
                if not session.receive(frame):
                    log.info("group link closed peer=%s reason=unexpected frame", link.remote)
                    return
                await trio.sleep(max(1 / FRAMES_PER_SECOND, len(frame) / BYTES_PER_SECOND))
