"""Browser tests of a tap during an outage, and of staying ready."""

import re
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.views.table import TableView
from tests.node.web.conftest import (
    GUEST_INVITES,
    Visit,
)
from tests.node.web.pages import press
from tests.node.web.phones import sit_down
from tests.node.web.staged_tables import FULL_TABLE, Open, player, send, show, take_posted
from tests.node.web.started_games import Game, game

__all__ = ["game", "show"]

pytestmark = pytest.mark.extended

STAY = {"op": "ready", "session": 0, "roll": 0}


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
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_address[1]}/"
        GUEST_INVITES[url] = GUEST_INVITES[guest_url]
        try:
            yield url, is_up
        finally:
            is_up.set()
            server.shutdown()


def test_bet_tapped_in_an_outage_stays_pending_and_is_refused_after_its_roll(
    visit: Visit, game: Game
) -> None:
    with wifi(game.party.guest_url) as (url, is_up):
        phone = sit_down(visit, url, "Finn")
        phone.clock.pause_at("2100-01-01")  # The page notices the outage only after the tap.
        phone.reload()
        expect(phone.locator("#primary")).to_contain_text("on Pass")
        is_up.clear()
        phone.locator("#bet-field").click()
        chip = phone.locator("#bet-field .my-chip")
        expect(chip).to_have_class(re.compile("pending"))
        phone.clock.run_for(5_000)
        expect(phone.locator("#headline")).to_have_text("Reconnecting…")
        phone.clock.resume()
        for _ in range(2):
            game.roll()
        game.anna.wait_for_view(lambda view: view["players"][1]["sits_out"])
        expect(chip).to_have_class(re.compile("pending"))

        is_up.set()
        expect(phone.locator("body > .toast")).to_contain_text("Too late for that roll")
        expect(chip).to_have_count(0)
        game.anna.wait_for_view(lambda view: not view["players"][1]["sits_out"])
        phone.close()


def test_player_stays_ready_and_asks_to_be_waited_for_again(show: Open) -> None:
    def with_finn(**changes: bool) -> TableView:
        finn = replace(player("Finn", 0, {"pass": 5}), **changes)
        players = (finn, player("Anna", 0, {"pass": 5}))
        return replace(come_out, players=players)

    come_out = replace(
        FULL_TABLE, shooter=1, board=(0,) * 21, rolls=0, recent_rolls=(),
        roll_allowed_ms=FULL_TABLE.clock_ms + 600_000,
    )  # fmt: skip
    page = show(with_finn())
    betting = page.locator("#players .betting")
    expect(betting).to_have_count(1)
    press(page, "Stay ready")
    assert take_posted(page) == [["operations", [STAY | {"stay": True}]]]
    send(page, with_finn(stays_ready=True))
    expect(page.locator("#primary")).to_contain_text("You’re ready")
    expect(betting).to_have_count(0)
    press(page, "Wait for me")
    assert take_posted(page) == [["operations", [STAY | {"stay": False}]]]
