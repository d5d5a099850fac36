"""The limits on the number, rate, lifetime and traffic of group links (PROTOCOL 14.5)."""

from collections.abc import Awaitable, Callable

import pytest
import trio
import trio.testing

from node.network.group_links import (
    FRAMES_PER_SECOND,
    GROUP_LINK_SECONDS,
    GROUP_LINKS_MAX,
    RECONNECT_SECONDS,
    GroupLinks,
)
from node.storage.keystore import Keys
from tests.node.admission.lobbies import receive_until_closed, run_in_virtual_time
from tests.transport.links import LinkEnd, credentials, open_link_pair
from transport.link import Link

pytestmark = pytest.mark.trio(run=run_in_virtual_time)


class Listener:
    """Knows every identity, sends nothing, and counts the frames that it receives."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.links, self.nursery, self.received = GroupLinks(), nursery, 0
        self.links.register(self)

    def knows(self, identity: bytes) -> bool:
        return bool(identity)

    def open_session(self, link: Link) -> "Listener":
        del link
        return self

    async def run(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        del send

    def receive(self, frame: bytes) -> bool:
        self.received += len(frame)
        return True

    async def connect(self, number: int) -> Link | None:
        """Return the remote end of a group link from computer `number`, or None if refused."""
        pair = await open_link_pair(LinkEnd(credentials(Keys(bytes([100 + number]) * 32))))
        (remote, local), opened = pair.links, self.links.opened
        self.nursery.start_soon(remote.keep_alive)
        self.nursery.start_soon(receive_until_closed, remote)
        self.nursery.start_soon(self.links.run, local)
        await trio.testing.wait_all_tasks_blocked()
        return remote if self.links.opened > opened else None


async def test_links_are_limited_in_number_and_give_way_after_their_lifetime() -> None:
    async with trio.open_nursery() as nursery:
        listener = Listener(nursery)
        for number in range(GROUP_LINKS_MAX):
            assert await listener.connect(number)
        await trio.sleep(GROUP_LINK_SECONDS - 1)
        assert not await listener.connect(GROUP_LINKS_MAX)
        await trio.sleep(2)
        assert await listener.connect(GROUP_LINKS_MAX)
        nursery.cancel_scope.cancel()


async def test_one_identity_has_one_link_and_cannot_reconnect_at_once() -> None:
    async with trio.open_nursery() as nursery:
        listener = Listener(nursery)
        link = await listener.connect(0)
        assert link is not None
        await link.aclose()
        assert not await listener.connect(0)
        await trio.sleep(RECONNECT_SECONDS)
        assert await listener.connect(0)
        await trio.sleep(RECONNECT_SECONDS)
        assert not await listener.connect(0)
        nursery.cancel_scope.cancel()


async def test_flood_of_frames_is_read_at_the_limited_rate() -> None:
    async with trio.open_nursery() as nursery:
        listener = Listener(nursery)
        link = await listener.connect(0)
        assert link is not None
        await link.send([b"x"] * (10 * FRAMES_PER_SECOND))
        await trio.sleep(1)
        assert 0 < listener.received <= FRAMES_PER_SECOND + 1
        nursery.cancel_scope.cancel()


async def test_nobody_is_known_without_a_handler_and_nobody_waits_for_a_missing_link() -> None:
    assert not GroupLinks().knows(b"member")
    assert not await GroupLinks().wait_closed(b"member")
    async with trio.open_nursery() as nursery:
        assert not Listener(nursery).links.knows(b"")
