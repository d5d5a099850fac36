"""A tap reaches the node while earlier taps have no result, and still gets its own result."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil
import pytest
from playwright.sync_api import Page, expect

from node.replica.guest_budget import GUEST_ACTIONS_AHEAD_MAX
from tests.node.web.conftest import (
    CONNECTIONS_PER_BROWSER,
    TIMEOUT_SECONDS,
    FourNodeTable,
    Party,
    Visit,
    read_page_url,
    start_guest_server,
    start_node,
    store_table,
    wait_for_table,
)
from tests.node.web.interception import Interceptor
from tests.node.web.phones import sit_down, wait_for_fallbacks
from tests.node.web.playing import TAP_JS, TOO_MUCH, place_first_bet, tap

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]


@contextmanager
def suspended(node: subprocess.Popen[str]) -> Iterator[None]:
    process = psutil.Process(node.pid)
    process.suspend()
    try:
        yield
    finally:
        process.resume()


def assert_results(page: Page, accepted: list[bool], stake: int) -> None:
    page.wait_for_function("() => !accepted.includes(null)")
    assert page.evaluate("accepted") == accepted
    expect(page.locator("#bet-field .my-chip")).to_have_text(str(stake))


@pytest.mark.parametrize(
    ("viewer", "taps"), [("owner", CONNECTIONS_PER_BROWSER + 2), ("guest", GUEST_ACTIONS_AHEAD_MAX)]
)
def test_taps_reach_the_node_in_order_at_a_stalled_table(
    visit: Visit, tmp_path: Path, viewer: str, taps: int
) -> None:
    store_table({name: tmp_path / name for name in ("Anna", "Carl")})
    with ExitStack() as stack:
        anna, carl = (
            start_node("run", "--data", tmp_path / name, "--exit-on-eof", "--admit-all", "--page")
            for name in ("Anna", "Carl")
        )
        for node in (anna, carl):
            stack.callback(node.communicate, timeout=TIMEOUT_SECONDS)
        wait_for_table(address := read_page_url(anna))
        if viewer == "owner":
            page = visit(address)
            page.evaluate("import('/game/operations.js').then((m) => m.submit([m.op.sit()]))")
        else:
            page = sit_down(visit, start_guest_server(address), "Ben")
        place_first_bet(page)
        amounts = [10, TOO_MUCH, *[-10, 10] * (taps // 2 - 1)]
        wire = Interceptor(page)
        with suspended(carl):
            for chips in amounts:
                tap(wire, chips, "operations" if viewer == "owner" else "action")
            page.evaluate(TAP_JS, 7)  # The guest's is one too many, and has to wait.
            assert page.evaluate("accepted") == [None] * (taps + 1)
        assert_results(page, [chips != TOO_MUCH for chips in (*amounts, 7)], 22)
        page.close()


def test_held_taps_get_their_results_from_a_fallback(
    visit: Visit, four_nodes: FourNodeTable
) -> None:
    phone = sit_down(visit, four_nodes.guest_urls["Anna"], "Ben")
    place_first_bet(phone)
    wait_for_fallbacks(phone, 3)
    wire = Interceptor(phone)
    with suspended(four_nodes.nodes["Dora"]), suspended(four_nodes.nodes["Emil"]):
        for chips in (10, TOO_MUCH, 20):
            tap(wire, chips)
        four_nodes.nodes["Anna"].kill()
        expect(phone.locator(".toast")).to_contain_text("Anna’s computer went offline")
        tap(wire, 7)
        # The phone looks for a better server. Dora wakes up and still reports her old quorum.
        dora = four_nodes.guest_urls["Dora"]
        phone.wait_for_event("request", lambda request: request.url.startswith(dora))
    assert_results(phone, [True, False, True, True], 42)


def test_next_tap_fills_the_gap_of_a_lost_action(visit: Visit, own_party: Party) -> None:
    phone = sit_down(visit, own_party.guest_url, "Ben")
    place_first_bet(phone)
    wire = Interceptor(phone)
    wire.on_sent["action"] = lambda _held: None
    tap(wire, 10)
    tap(wire, 20)
    lost, delayed = wire.sent("action")
    wire.on_sent.clear()
    lost.refuse()
    tap(wire, 7)
    delayed.forward()
    assert_results(phone, [False, True, True], 32)


def test_actions_are_sent_again_oldest_first(visit: Visit, own_party: Party) -> None:
    phone = sit_down(visit, own_party.guest_url, "Ben")
    place_first_bet(phone)
    wire = Interceptor(phone)
    wire.on_sent["action"] = lambda _held: None
    tap(wire, 10)
    tap(wire, 20)
    first, second = wire.sent("action")
    wire.on_sent.clear()
    first.refuse("unavailable")
    second.disconnect()
    assert_results(phone, [True, True], 35)
    assert [sent.envelope for sent in wire.sent("action")[-2:]] == [first.envelope, second.envelope]
