"""A node paces its address announcements, so that its peers accept the last one."""

import pytest
import trio
from trio.testing import MockClock

from node.network import announcer as announcer_module
from node.network.address_book import ANNOUNCEMENT_BURST
from node.network.announcer import AddressAnnouncer
from tests.node.network.address_books import ANNOUNCER, KEYS, TABLE, make_book
from tests.node.tables import make_mesh
from transport.base import Address


async def test_peer_ends_with_the_last_of_many_quick_address_changes(
    autojump_clock: MockClock,
) -> None:
    own_book, peer_book = make_book(), make_book()
    announcer = AddressAnnouncer(own_book, make_mesh(TABLE, KEYS[1], lambda: None))
    addresses = [f"192.0.2.{number}:7777" for number in range(3 * ANNOUNCEMENT_BURST)]
    delivered: list[bytes] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(announcer.run, KEYS[1].identity, Address("127.0.0.1", 7002), ())
        for address in addresses + addresses[-1:] * 20:
            announcer.set_guest_address(address)
            await trio.sleep(0.5)
            if (frames := own_book.announcements()) != delivered:
                delivered = frames
                peer_book.receive_announcement(frames[0][1:], autojump_clock.current_time())
        nursery.cancel_scope.cancel()
    assert peer_book.guest_address_of(ANNOUNCER) == addresses[-1]


async def test_waking_from_sleep_ends_the_dial_backoff(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    slept_ms = 0
    monkeypatch.setattr(
        announcer_module,
        "wall_clock_ms",
        lambda: round(1000 * autojump_clock.current_time()) + slept_ms,
    )
    mesh = make_mesh(TABLE, KEYS[1], lambda: None)
    announcer, peer = AddressAnnouncer(make_book(), mesh), mesh.other_peers[0]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(announcer.run, KEYS[1].identity, Address("127.0.0.1", 7002), ())
        await trio.sleep(60)
        assert not peer.should_dial.is_set()
        slept_ms = 600_000
        with trio.fail_after(2):
            await peer.should_dial.wait()
        nursery.cancel_scope.cancel()
