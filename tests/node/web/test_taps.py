"""Browser tests of a tap during an outage, and of staying ready."""

import re
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.game.params import TIMER_MS_MAX
from tests.node.web.conftest import (
    GUEST_INVITES,
    UNTIMED,
    Party,
    Visit,
    play_one_roll,
    single_node_table,
    start_guest_server,
)
from tests.node.web.phones import sit_down

pytestmark = pytest.mark.extended

RECORD_TOASTS_JS = """(toast) => {
  window.toasts = [];
  new MutationObserver(() => toasts.push(toast.textContent)).observe(toast, { childList: true });
}"""


@contextmanager
def wifi(guest_url: str) -> Iterator[tuple[str, threading.Event]]:
    """Yield the URL of a proxy, and an event. While that is clear, all data is silently held up."""
    is_up = threading.Event()
    is_up.set()

    def forward(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                is_up.wait()
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def connect(phone: socket.socket, *_: object) -> Any:
        with socket.create_connection(("127.0.0.1", urlsplit(guest_url).port)) as node:
            threading.Thread(target=forward, args=(phone, node), daemon=True).start()
            forward(node, phone)

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 32

    with Server(("127.0.0.1", 0), connect) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_address[1]}/"
        GUEST_INVITES[url] = GUEST_INVITES[guest_url]
        try:
            yield url, is_up
        finally:
            is_up.set()
            server.shutdown()


def test_bet_tapped_in_an_outage_stays_pending_and_is_refused_after_its_roll(
    visit: Visit, own_party: Party
) -> None:
    with wifi(own_party.guest_url) as (url, is_up):
        phone, host = sit_down(visit, url, "Finn"), visit(own_party.host)
        phone.clock.install()
        phone.reload()
        expect(phone.locator("#primary")).to_contain_text("on Pass")
        is_up.clear()
        phone.locator("#bet-field").dispatch_event("click")
        chip = phone.locator("#bet-field .my-chip")
        expect(chip).to_have_class(re.compile("pending"))
        # From here on, the page's time passes only as the test says.
        phone.clock.pause_at(phone.evaluate("Date.now()") / 1000 + 5)
        expect(phone.locator("#headline")).to_have_text("Reconnecting…")
        phone.clock.resume()
        for _ in range(2):
            play_one_roll(own_party.host, host)
        expect(host.locator("#players .sitting-out")).to_have_count(1)
        expect(chip).to_have_class(re.compile("pending"))

        is_up.set()
        expect(phone.locator("body > .toast")).to_contain_text("Too late for that roll")
        expect(chip).to_have_count(0)
        expect(host.locator("#players .sitting-out")).to_have_count(0)
        phone.close()


def test_two_requests_for_one_seat_show_no_refusal(visit: Visit, tmp_path: Path) -> None:
    with single_node_table(tmp_path / "anna") as (address, _):
        page = visit(address)
        button = page.locator("#primary")
        expect(button).to_contain_text("Sit down")
        expect(button).to_be_enabled()
        page.locator("body > .toast").evaluate(RECORD_TOASTS_JS)
        button.evaluate("(button) => (button.click(), button.click())")
        expect(button).to_contain_text("on Pass")
        page.locator("#bet-pass").click()  # Taps get their results in order.
        page.wait_for_function("toasts.some((text) => text.includes('on Pass'))")
        assert "already" not in "".join(page.evaluate("toasts"))


def test_player_stays_ready_and_asks_to_be_waited_for_again(visit: Visit, tmp_path: Path) -> None:
    params = replace(UNTIMED, betting_min_ms=TIMER_MS_MAX)
    with single_node_table(tmp_path / "anna", params, "join", "--admit-all") as (address, _):
        host = visit(address)
        expect(host.locator("#primary")).to_contain_text("Sit down")
        expect(host.locator("#primary")).to_be_enabled()
        host.locator("#primary").click()
        expect(host.locator("#primary")).to_contain_text("on Pass")
        host.locator("#bet-pass").click()
        phone = sit_down(visit, start_guest_server(address), "Finn")
        expect(phone.locator("#primary")).to_contain_text("on Pass")
        phone.locator("#bet-pass").click()
        expect(host.locator("#primary")).to_contain_text("for Finn")

        phone.get_by_role("button", name="Stay ready").click()
        expect(phone.locator("#primary")).to_contain_text("You’re ready")
        play_one_roll(address, host)
        # Whatever the dice showed, Finn is still ready without another tap.
        expect(host.locator("#players .betting").filter(has_text="Finn")).to_have_count(0)
        phone.get_by_role("button", name="Wait for me").click()
        expect(host.locator("#players .betting").filter(has_text="Finn")).to_have_count(1)
        phone.close()
