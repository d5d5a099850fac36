"""What a node does at each poll of its addresses."""

import errno
import os

import pytest
import trio
from trio.testing import MockClock

from node.network import announcer as announcer_module
from node.network.address_book import ANNOUNCEMENT_BURST, ANNOUNCEMENT_INTERVAL_SECONDS
from node.network.announcer import AddressAnnouncer
from tests.node.network.address_books import ANNOUNCER, KEYS, TABLE, make_announcement, make_book
from tests.node.tables import make_mesh
from transport.base import Address


@pytest.mark.slow
@pytest.mark.usefixtures("autojump_clock")
async def test_node_ends_with_the_last_of_many_announcements_that_arrive_at_once() -> None:
    """A peer that joins and restarts sends four. Without the last, phones would lack a fallback."""
    book = make_book()
    announcer = AddressAnnouncer(book, make_mesh(TABLE, KEYS[0], lambda: None))
    addresses = [f"192.0.2.{number}:7777" for number in range(3 * ANNOUNCEMENT_BURST)]
    bodies = [make_announcement(issued_ms=i, guest_address=a) for i, a in enumerate(addresses)]
    for body in *bodies, *reversed(bodies):
        book.receive_announcement(body, trio.current_time())
    assert book.guest_address_of(ANNOUNCER) == addresses[ANNOUNCEMENT_BURST - 1]
    with trio.move_on_after(2 * ANNOUNCEMENT_INTERVAL_SECONDS):
        await announcer.run(KEYS[0].identity, Address("127.0.0.1", 7001), ())
    assert book.guest_address_of(ANNOUNCER) == addresses[-1]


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


@pytest.mark.usefixtures("autojump_clock")
@pytest.mark.parametrize("has_descriptors", [True, False])
async def test_lack_of_file_descriptors_is_not_a_missing_network(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, has_descriptors: bool
) -> None:
    def list_no_interfaces() -> dict[str, object]:
        if has_descriptors:
            return {}
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    addresses = [Address("192.0.2.1", 7003)]
    monkeypatch.setattr(announcer_module, "current_addresses", lambda *_: tuple(addresses))
    announcer = AddressAnnouncer(make_book(), make_mesh(TABLE, KEYS[0], lambda: None))
    monkeypatch.setattr("psutil.net_if_addrs", list_no_interfaces)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(announcer.run, KEYS[0].identity, Address("127.0.0.1", 7003), ())
        await trio.sleep(5)
        addresses.clear()
        await trio.sleep(5)
        nursery.cancel_scope.cancel()
    assert announcer.local_hosts == (set() if has_descriptors else {"192.0.2.1"})
    assert ("Too many open files" in caplog.text) != has_descriptors
