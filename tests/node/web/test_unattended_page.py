"""Phones at an unattended server, in a browser: they come, play, leave and come back."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.harness.unattended import SHORT_MATCH, unattended_server
from tests.node.web.accessibility import assert_accessible
from tests.node.web.conftest import Visit
from tests.node.web.interception import Interceptor
from tests.node.web.phones import ask_for_seat, play_to_the_podium, wait_for_seat
from tests.node.web.staged_matches import SHORTEST

pytestmark = pytest.mark.extended

ENDLESS_COUNTDOWN = {"phone_start.COUNTDOWN_MS": 600_000}
ENDLESS_PODIUM = {"phone_start.COUNTDOWN_MS": 0, "phone_start.PODIUM_COUNTDOWN_MS": 600_000}
RECORD_HEADINGS_JS = """() => {
  window.headings = new Set();
  const record = () => headings.add(document.querySelector("#lobby h1")?.textContent);
  new MutationObserver(record).observe(document.body, { childList: true, subtree: true });
}"""
"""Collects the headings of a phone without a seat, even those that it shows only for a moment."""


def test_lone_visitor_plays_and_the_next_gets_a_new_match_under_the_same_name(
    visit: Visit, tmp_path: Path
) -> None:
    root = tmp_path / "server"
    with unattended_server(root, *SHORT_MATCH, waits_ms=ENDLESS_COUNTDOWN) as server:
        first = ask_for_seat(visit(server.link), "Cleo")
        expect(first.get_by_role("timer")).to_contain_text("The game starts in")
    with unattended_server(root, *SHORT_MATCH, waits_ms=ENDLESS_PODIUM) as server:
        first.reload()
        wait_for_seat(first)
        play_to_the_podium(first)
        first.set_viewport_size(SHORTEST)
        timer, again = first.get_by_role("timer"), first.get_by_role("button", name="Again")
        expect(timer).to_contain_text("The game starts in")
        for part in timer, again:
            expect(part).to_be_in_viewport(ratio=0.99)
        assert_accessible(first)
        wire = Interceptor(first)
        # The podium is for the next visitor. As in a hall, the state does not list the tap.
        wire.on_sent["start"] = lambda sent: sent.reply({})
        with wire.expect("start"):
            again.click()
        expect(again).to_have_count(0)
        first.goto("about:blank")

        second = visit(server.link)
        second.evaluate(RECORD_HEADINGS_JS)
        wait_for_seat(ask_for_seat(second, "Cleo"))
        assert second.evaluate("headings.has('Waiting for the next game.')")
        second.goto("about:blank")
