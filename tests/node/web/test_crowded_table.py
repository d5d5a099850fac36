"""A real page checks its own bets and payouts beside a crowd of simulated phones (PROTOCOL 9.4)."""

import math
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from queue import Queue
from urllib.parse import urlsplit

import pytest
import trio
from msgspec.structs import replace
from playwright.sync_api import expect

from netsim.tiers.node.browser import Browser
from tests.harness.crowd_phones import Guest, take_counts
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.web.conftest import (
    GUEST_INVITES,
    ROLLED_BY_ANNA,
    UNTIMED,
    Party,
    Visit,
    single_node_table,
    start_guest_server,
)
from tests.node.web.interception import Interceptor
from tests.node.web.phones import seated
from tests.node.web.playing import bet_on_field

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]

Act = Callable[[Guest], Awaitable[object]]
ALTER_EVENTS = """([pattern, replacement]) => {
    window.parse ??= JSON.parse;
    JSON.parse = (text) => window.parse(text.replaceAll(new RegExp(pattern, "g"), replacement));
}"""
"""Changes the text of the states that the page receives."""


@contextmanager
def running(guests: list[Guest]) -> Iterator[Callable[[Act], None]]:
    """Run the phones in a thread, and yield a function that lets all of them do something."""
    tokens, done = Queue[trio.lowlevel.TrioToken](), trio.CancelScope()

    async def everyone(act: Act, seconds: float = TIMEOUT_SECONDS) -> None:
        with trio.fail_after(seconds):
            async with trio.open_nursery() as nursery:
                for guest in guests:
                    nursery.start_soon(act, guest)

    async def run() -> None:
        tokens.put(trio.lowlevel.current_trio_token())
        with done:
            await everyone(lambda guest: guest.phone.run(), math.inf)

    with ThreadPoolExecutor(1) as thread:  # Playwright's event loop occupies this thread.
        phones, token = thread.submit(trio.run, run), tokens.get(timeout=TIMEOUT_SECONDS)
        try:
            yield lambda act: trio.from_thread.run(everyone, act, trio_token=token)
        finally:
            token.run_sync_soon(done.cancel)
        phones.result()


@pytest.fixture
def hall(tmp_path: Path) -> Iterator[Party]:
    """A table that seats any number of phones with its code, also from one address."""
    rules, options = replace(UNTIMED, hall=1, betting_min_ms=0), ("--seats-per-address", "0")
    with single_node_table(tmp_path / "anna", rules, "join", *options) as (address, _):
        yield Party(address, start_guest_server(address))


def test_page_in_a_crowd_verifies_its_payout_or_says_why_not(
    visit: Visit, hall: Party, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The node must cut no socket. How soon it writes to each is a matter for `bench.crowd`.
    for name in "FIRST_EVENT_SECONDS", "IDLE_SECONDS":
        monkeypatch.setattr(f"netsim.tiers.node.phone.{name}", TIMEOUT_SECONDS)
    url = hall.guest_url
    guests = [Guest(n, (urlsplit(url).netloc, GUEST_INVITES[url]), "127.0.0.1") for n in range(20)]
    for guest in guests:
        guest.phone.browser = Browser()  # It leaves no idle connections open.
    with running(guests) as everyone:
        everyone(Guest.sit)
        page = seated(visit, hall, "Ben")
        expect(page.locator("#crowd")).to_contain_text("22 players")
        rolls = page.locator("#history > *")

        def roll(number: int) -> None:
            everyone(partial(Guest.bet, seconds=0))
            everyone(partial(Guest.watch_roll, roll=number, crowd=guests))
            expect(rolls).to_have_count(number)

        roll(1)
        expect(rolls).to_have_attribute("title", ROLLED_BY_ANNA)

        bet_on_field(page, 5)
        page.evaluate(ALTER_EVENTS, ['"account_proof"', '"withheld"'])
        wire = Interceptor(page)
        wire.on_sent["payout_proof"] = lambda sent: sent.reply({})
        roll(2)
        expect(page.locator("#history .unchecked")).to_have_count(1)
        expect(page.locator(".trust")).not_to_contain_text("Verification failed")

        wire.on_sent.clear()
        bet_on_field(page, 5)
        page.evaluate(ALTER_EVENTS, [r'"name":"field","chips":-?\d+', '"name":"field","chips":77'])
        roll(3)
        expect(page.locator(".trust")).to_contain_text("Verification failed")
        assert list(+take_counts(guests)) == ["bytes"]


def test_page_in_a_hall_waits_for_its_new_socket_and_takes_its_timeout_from_heartbeats(
    visit: Visit, hall: Party
) -> None:
    page = seated(visit, hall, "Ben")
    page.clock.install()
    wire = Interceptor(page)
    wire.on_sent["hello"] = lambda _sent: None
    with wire.expect("hello"):
        page.evaluate("import('/net/live.js').then(async (m) => (await m.readySocket())?.close())")
    page.evaluate("dispatchEvent(new Event('online'))")
    page.clock.run_for(16_000)
    expect(page.locator("#headline")).to_have_text("Reconnecting…")
    wire.sent("hello")[0].forward()
    expect(page.locator("#headline")).not_to_have_text("Reconnecting…")
    bet_on_field(page, 10)
    assert len(wire.sent("hello")) == 1

    timeouts = page.evaluate("""async () => {
        const socket = await (await import("/net/live.js")).readySocket();
        const timeouts = [];
        socket.closeAfter = (ms) => timeouts.push(ms);
        for (const timeout_ms of [25000, 1e9])
            Object.values(intercepted).at(-1).toPage({ type: "heartbeat", timeout_ms });
        return [...timeouts];
    }""")
    assert timeouts == [25_000, 30_000]
