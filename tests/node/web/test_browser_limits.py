"""The page must work, or say why not, in a browser with blocked features or many tabs."""

import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest
from playwright.sync_api import Browser, Page, WebSocket, expect

from node.web.static_files import is_static_path, served_page
from tests.harness.chromium import CHROMIUM_ARGS, FULL_CHROMIUM
from tests.harness.hangs import TIMEOUT_MS
from tests.node.processes import run_checked, wait_until
from tests.node.web.apps import App
from tests.node.web.conftest import GUEST_INVITES, Party, Visit
from tests.node.web.interception import Interceptor
from tests.node.web.pages import SET_HIDDEN_JS, shows
from tests.node.web.phones import ask_for_seat, ask_to_restore

pytestmark = pytest.mark.extended


def qr_link(party: Party) -> str:
    return f"{party.guest_url}#invite={GUEST_INVITES[party.guest_url]}"


def join(page: Page, name: str) -> None:
    page.locator("#name").fill(name)
    page.get_by_role("button", name="Take a seat").click()
    expect(page.locator("#players .me")).to_contain_text("You")


@pytest.mark.needs("full-chromium")
def test_page_works_and_warns_when_site_data_is_blocked(
    browser: Browser, own_party: Party, tmp_path: Path
) -> None:
    party = own_party
    (tmp_path / "Default").mkdir()
    block_site_data = {"profile": {"default_content_setting_values": {"cookies": 2}}}
    (tmp_path / "Default" / "Preferences").write_text(json.dumps(block_site_data))
    launch = browser.browser_type.launch_persistent_context
    with closing(launch(tmp_path, executable_path=FULL_CHROMIUM, args=CHROMIUM_ARGS)) as context:
        context.set_default_timeout(TIMEOUT_MS)
        (page,) = context.pages
        page.goto(qr_link(party))
        expect(page.locator("#lobby")).to_contain_text("This browser blocks site data")
        join(page, "Bo")
        page.reload()
        ask_to_restore(page, "Bo")
        run_checked("play", "--data", tmp_path / "anna", "-c", "restore Bo")
        expect(page.locator("#players .me")).to_contain_text("You")
        page.goto(party.host)
        expect(page.locator(".trust")).to_contain_text("You’re the house")


def test_page_without_javascript_says_what_to_do(browser: Browser, party: Party) -> None:
    with browser.new_context(java_script_enabled=False) as context:
        page = context.new_page()
        page.goto(party.guest_url)
        expect(page.get_by_text("turn on JavaScript")).to_be_visible()


def socket_after_reload(page: Page) -> WebSocket:
    with page.expect_websocket() as opened:
        page.reload()
    page.locator("#primary:visible, #name").wait_for()
    return opened.value


def test_page_says_so_for_as_long_as_no_websocket_opens(visit: Visit, party: Party) -> None:
    page = visit(qr_link(party))
    page.add_init_script("""
      window.isBlocked = true;
      window.WebSocket = class extends WebSocket {
        constructor(url) {
          super(url);
          if (isBlocked) this.close();
        }
      };""")
    page.reload()
    expect(page.get_by_text("blocks WebSockets")).to_be_visible()
    page.evaluate("isBlocked = false")
    shows(page, "Join Anna’s table.")


def test_phone_asks_once_for_a_seat_and_waits_for_it_in_a_hidden_tab(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    anna = start_app("Anna")
    phone = visit(anna.open_lobby()["lobby"]["link"].partition("#")[0])
    socket, wire = socket_after_reload(phone), Interceptor(phone)
    shows(ask_for_seat(phone, "Ben"), "Waiting for Anna to let you in.")
    phone.evaluate(SET_HIDDEN_JS, arg=True)
    socket.wait_for_event("framereceived", lambda text: "heartbeat" in text)
    (request,) = anna.call("app")["lobby"]["requests"]
    anna.call(f"requests/{request['id']}/approve", {})
    shows(phone, "You’re in, Ben.")
    assert len(wire.sent("join")) == 1


def test_hidden_guest_tab_and_replaced_owner_tab_close_their_sockets(
    visit: Visit, party: Party
) -> None:
    page = visit(qr_link(party))
    with socket_after_reload(page).expect_event("close"):
        page.evaluate(SET_HIDDEN_JS, arg=True)
    with page.expect_websocket() as reopened:
        page.evaluate(SET_HIDDEN_JS, arg=False)
    reopened.value.wait_for_event("framereceived")
    page = visit(party.host)
    with socket_after_reload(page).expect_event("close"):
        page.context.new_page().goto(party.host)
    expect(page.locator("#headline")).to_have_text("You’re playing in another tab.")


@pytest.mark.process
@pytest.mark.parametrize("is_owner", [True, False])
def test_reload_revalidates_only_the_html_and_no_state_is_stored(
    visit: Visit, party: Party, *, is_owner: bool
) -> None:
    page = visit(party.host if is_owner else party.guest_url)
    # Playwright reports a revalidated response as 200. These events have the status as it was sent.
    network = page.context.new_cdp_session(page)
    urls: dict[str, str] = {}
    responses: dict[str, dict[str, Any]] = {}

    def note_request(event: dict[str, Any]) -> None:
        if event["request"]["method"] != "HEAD":  # That depends on how soon the socket opens.
            urls[event["requestId"]] = event["request"]["url"]

    network.on("Network.requestWillBeSent", note_request)
    network.on(
        "Network.responseReceivedExtraInfo",
        lambda event: responses.update({event["requestId"]: event}),
    )
    headers = {"Authorization": f"Bearer {party.host.partition('#')[2]}"} if is_owner else {}
    network.send("Network.enable")
    page.reload()
    page.locator("#primary:visible, #screen > *").wait_for()
    page.evaluate("(headers) => fetch('/api/v1/app', { headers })", headers)

    def responses_by_path() -> dict[str, dict[str, Any]]:
        page.evaluate("0")  # Playwright delivers events only during a call.
        return {urlsplit(urls[key]).path: responses[key] for key in responses.keys() & urls.keys()}

    wait_until(lambda: "/api/v1/app" in responses_by_path())  # Its event can follow the response.
    by_path = responses_by_path()
    files = {path: by_path[path]["statusCode"] for path in by_path if is_static_path(path)}
    assert files == {"/": 304}
    state = by_path["/api/v1/app"]
    assert (state["statusCode"], state["headers"]["Cache-Control"]) == (200, "no-store")


@pytest.mark.process
def test_static_files_do_not_use_up_a_guests_request_limit(party: Party) -> None:
    for path in [served_page().urls["icon.svg"]] * 400 + ["api/v1/table"]:
        with urlopen(party.guest_url + path) as response:
            assert response.status == 200
