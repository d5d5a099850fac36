"""Phones at an unattended server, in a browser: they come, play, leave and come back."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.harness.unattended import SHORT_MATCH, unattended_server
from tests.node.web.accessibility import assert_accessible
from tests.node.web.conftest import Visit
from tests.node.web.phones import ask_for_seat, play_to_the_podium, wait_for_seat

pytestmark = pytest.mark.extended

WAITS_MS = {"auto_start.COUNTDOWN_MS": 3_000, "auto_start.PODIUM_COUNTDOWN_MS": 600_000}


def test_lone_visitor_plays_and_the_next_gets_a_new_match_under_the_same_name(
    visit: Visit, tmp_path: Path
) -> None:
    root = tmp_path / "server"
    with unattended_server(root, *SHORT_MATCH, waits_ms=WAITS_MS) as server:
        first = ask_for_seat(visit(server.link), "Cleo")
        expect(first.get_by_role("timer")).to_contain_text("The game starts in")
        wait_for_seat(first)
        play_to_the_podium(first)
        expect(first.get_by_role("timer")).to_contain_text("The game starts in")
        expect(first.get_by_role("button", name="Again")).to_be_visible()
        assert_accessible(first)
        first.goto("about:blank")

        second = ask_for_seat(visit(server.link), "Cleo")
        expect(second.get_by_role("heading", name="Waiting for the next game.")).to_be_visible()
        wait_for_seat(second)
        play_to_the_podium(second)
    with unattended_server(root, *SHORT_MATCH, waits_ms=WAITS_MS):
        second.reload()  # The podium has outlasted the restart.
        second.locator("#results").get_by_role("button", name="Again").click()
        expect(second.locator("#results")).to_have_count(0, timeout=40_000)
        wait_for_seat(second)
        second.goto("about:blank")
