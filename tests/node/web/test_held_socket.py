"""Safari 26 can hold a new WebSocket back until the page makes another HTTP request."""

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.node.processes import wait_until
from tests.node.web.conftest import Party

pytestmark = [pytest.mark.extended, pytest.mark.process]

HELD_SOCKET_JS = """{
  const [RealSocket, realFetch] = [WebSocket, fetch];
  Object.assign(window, { held: [], heads: 0, answers: 0, ignoredRequests: 0 });
  window.WebSocket = class {
    constructor(url) {
      held.push(() => {
        this.real = new RealSocket(url);
        for (const name of ["onopen", "onmessage", "onerror", "onclose"])
          this.real[name] = (event) => this[name](event);
      });
    }
    send(text) { this.real.send(text); }
    close() { this.real?.close(); }
  };
  window.fetch = async (url, options) => {
    if (ignoredRequests-- <= 0) held.splice(0).forEach((connect) => connect());
    if (options.method !== "HEAD") return realFetch(url, options);
    heads++;
    const response = await realFetch(url, options);
    answers += response.ok;
    return response;
  };
}"""


def open_held(context: BrowserContext, party: Party) -> Page:
    """Return a page whose clock is paused, and whose first socket is held back."""
    context.add_init_script(HELD_SOCKET_JS)
    context.clock.pause_at("2100-01-01")
    page = context.new_page()
    page.goto(party.guest_url)
    wait_until(lambda: page.evaluate("held.length"))
    return page


def test_held_socket_opens_after_one_request(context: BrowserContext, party: Party) -> None:
    page = open_held(context, party)
    expect(page.locator("#advice")).to_contain_text("Connecting")
    page.clock.run_for(250)
    assert page.evaluate("heads") == 0
    page.clock.run_for(100)
    page.locator("#name").wait_for()
    wait_until(lambda: page.evaluate("answers"))
    page.clock.run_for(2_000)
    assert page.evaluate("heads") == 1


def test_socket_that_needs_a_second_request_opens_within_2_seconds(
    context: BrowserContext, party: Party
) -> None:
    page = open_held(context, party)
    page.evaluate("ignoredRequests = 1")
    page.clock.run_for(500)
    wait_until(lambda: page.evaluate("answers"))
    assert page.evaluate("held.length") == 1
    page.clock.run_for(1_000)
    page.locator("#name").wait_for()
