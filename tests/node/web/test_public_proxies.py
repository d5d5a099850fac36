"""A table behind real Caddy and nginx, which are configured as in the how-to guide."""

import re
import ssl
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, closing
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect

from node.storage.app_settings import load_app_settings
from node.storage.config import DataDir
from node.views.lobby import PROXY
from node.web.http.proxy import CREDENTIALS_COOKIE
from node.web.static_files import first_visit_paths
from tests.fork_server import run_module
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address
from tests.harness.proxies import LOGIN, caddy_proxy, nginx_proxy
from tests.harness.servers import Authority, Server
from tests.node.processes import UNTIMED_RULES, messages, wait_until
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, create_player
from tests.node.web.conftest import Visit, start_node
from tests.node.web.phones import ask_for_seat, remote

__all__ = ["remote"]

pytestmark = [pytest.mark.extended, pytest.mark.process, pytest.mark.page_modules]

RunProxy = Callable[..., AbstractContextManager[Server]]
CHECKS_JS = "import('/lib/store.js').then(({ game }) => [...game.rollValidity.values()])"
STRANGER_JS = """async () => {
  document.cookie = "__Host-bitcraps=; Path=/; Secure";
  return (await fetch(`${location.origin}/api/v1/app`)).status;
}"""
"""Makes a request that the node refuses. The browser must keep the proxy's password after it."""
NO_COOKIES_JS = """
  Object.defineProperty(navigator, "cookieEnabled", { value: false });
  Object.defineProperty(document, "cookie", { get: () => "", set() {} });
"""
MISTAKES = {
    "passes no WebSocket": (r"proxy_set_header Upgrade .*", ""),
    "changes the origin": ("(?=proxy_pass)", "proxy_set_header Origin http://127.0.0.1;"),
    "passes no client address": (r"proxy_set_header X-Forwarded-For .*", ""),
    "make it set X-Forwarded-For": (r"\$remote_addr", '""'),
    "changes the name": (r"\$host", "bitcraps"),
    "drops the table's code": ("(?=proxy_pass)", 'proxy_set_header Cookie "";'),
    "does not know this name or path (status 404)": (r"proxy_pass .*", "return 404;"),
}
"""What the check says after each substitution in the configuration of nginx."""


def guest_port(data_dir: Path) -> int:
    return load_app_settings(DataDir(data_dir)).guest_port


def finding(app: App) -> str:
    return str(app.call("guests/check", {})["finding"]["message"])


def status_of(proxy: Server, path: str, **headers: str) -> int:
    context = ssl.create_default_context()
    with closing(HTTPSConnection(str(proxy.address), context=context)) as client:
        client.request("GET", path, headers=headers)
        with client.getresponse() as response:
            return response.status


@pytest.mark.parametrize("run_proxy", [caddy_proxy, nginx_proxy])
def test_phone_plays_behind_a_password_keeps_its_seat_after_a_reset_and_gets_its_result(
    authority: Authority, start_app: Callable[..., App], remote: Page, run_proxy: RunProxy
) -> None:
    address = free_address()
    anna = start_app("Anna", "--public-url", url := f"https://{address}")
    link = anna.open_lobby(preset="match", rules=UNTIMED_RULES)["lobby"]["link"]
    assert re.fullmatch(f"{url}/#invite=[0-9a-f]{{32}}", link)
    anna.call("app/use-as-table", {"on": True})
    with run_proxy(authority, address, guest_port(anna.data_dir), with_password=True) as proxy:
        assert status_of(proxy, "/") == 401
        check = anna.call("guests/check", {})["finding"]
        assert check["works"] is None
        assert "asks for a password (status 401)" in check["message"]
        # Playwright's own credentials would also answer a prompt that a person must never see.
        remote.goto(f"https://{LOGIN}@{address}/licenses.txt")
        remote.goto(link)
        assert remote.evaluate(STRANGER_JS) == 403
        ask_for_seat(remote, "Gus")
        anna.wait_for(lambda state: state["lobby"]["count"] == 2)
        anna.start_game()
        (card := remote.locator("button.offer-card").first).wait_for()

        anna.call("invite/reset", {})
        remote.reload()
        card.click()
        remote.get_by_role("button", name="Roll the dice").click()
        wait_until(lambda: any(remote.evaluate(CHECKS_JS)))
        assert False not in remote.evaluate(CHECKS_JS)
        assert not remote.locator("iframe").count(), "the page must not fail over"

        anna.call("operations", {"op": "end_game"})
        remote.get_by_role("button", name="Ledger and charts").click()
        with remote.expect_download() as download:
            remote.get_by_role("button", name="Download CSV").click()
        assert "Gus" in download.value.path().read_text("utf-8")
        remote.keyboard.press("Escape")

        ended = anna.wait_for_view(lambda view: view["ended"])
        assert "error" not in anna.call("next-game", {"action": "new"})
        anna.wait_for_view(lambda view: view["chain"] != ended["chain"] and view["players"][1:])
        expect(remote.locator("#results")).to_have_count(0)
        card.wait_for()
        log = proxy.log.read_text()
        assert "/api/v1/" in log
        assert link.partition("=")[2] not in log
        assert "pass=" not in log


def test_phone_without_cookies_joins_names_the_proxy_and_offers_only_a_link_that_works(
    authority: Authority, start_app: Callable[..., App], remote: Page
) -> None:
    address = free_address()
    anna = start_app("Anna", "--public-url", url := f"https://{address}")
    link = anna.open_lobby(preset="match", rules=UNTIMED_RULES)["lobby"]["link"]
    remote.add_init_script(NO_COOKIES_JS)
    with caddy_proxy(authority, address, guest_port(anna.data_dir)):
        remote.goto(url)
        expect(remote.get_by_role("heading", level=1)).to_have_text("Open your host’s link.")
        remote.goto(link)
        ask_for_seat(remote, "Gus")
        request = "import('/net/api.js').then(({ request }) => request('GET', 'app'))"
        assert remote.evaluate(request)["stage"] == "lobby"
        anna.wait_for(lambda state: state["lobby"]["count"] == 2)
        anna.start_game()
        sheet, invite = remote.get_by_role("dialog"), remote.locator("#bar .table")
        remote.locator("#trust").click()
        expect(sheet).to_contain_text(f"through a proxy at {address}")
        expect(sheet).not_to_contain_text("Wi-Fi")
        remote.keyboard.press("Escape")
        invite.click()
        expect(sheet).to_contain_text(link)
        remote.keyboard.press("Escape")

        anna.call("invite/reset", {})
        invite.click()
        expect(sheet).to_contain_text("current link. Ask the host for it.")
        expect(sheet).not_to_contain_text("#invite=")


def test_field_beside_the_qr_code_sets_the_address_for_good(
    authority: Authority, start_app: Callable[..., App], visit: Visit
) -> None:
    anna = start_app("Anna")
    local = anna.open_lobby()["lobby"]["address"]
    page, port = visit(anna.link), guest_port(anna.data_dir)
    with caddy_proxy(authority, free_address(), port) as proxy:
        assert status_of(proxy, "/api/v1/app") == 421
        page.get_by_text("Put the table on the internet").click()
        expect(page.locator(".reach")).to_contain_text(f"127.0.0.1:{port}")
        page.get_by_label("Address of your proxy or tunnel").fill(str(proxy.address))
        page.get_by_role("button", name="Save").click()
        expect(page.locator(".reach")).to_contain_text(f"The address {proxy.url} works.")
        expect(page.locator("#lobby-link")).to_contain_text(f"{proxy.url}/#invite=")
        expect(page.locator(".address")).not_to_contain_text(local)
        assert_accessible(page)
        link = page.locator("#lobby-link").text_content() or ""
        anna.start_game()
        wait_until(lambda: load_app_settings(DataDir(anna.data_dir)).guest_group)
        page.close()
        anna.kill()
        anna.start()
        code = f"{CREDENTIALS_COOKIE}={urlsplit(link).fragment}"
        wait_until(lambda: status_of(proxy, "/api/v1/table", Cookie=code) == 200)


def test_field_explains_a_bad_address_and_a_failed_check(
    start_app: Callable[..., App], remote: Page
) -> None:
    anna, page = start_app("Anna"), remote
    anna.open_lobby()
    page.goto(anna.link)
    page.set_viewport_size({"width": 1366, "height": 768})
    page.get_by_text("Put the table on the internet").click()
    field = page.get_by_label("Address of your proxy or tunnel")
    field.fill(f"127.0.0.1:{guest_port(anna.data_dir)}")
    field.press("Enter")
    expect(page.locator(".reach .problem")).to_contain_text("it does not use TLS")
    expect(page.locator(".reach")).not_to_contain_text("any network")
    page.get_by_role("button", name="Reset link").scroll_into_view_if_needed()
    expect(page.locator("#lobby .wood")).to_be_in_viewport(ratio=1)
    assert_accessible(page)
    field.fill("http://x.org")
    field.press("Enter")
    expect(page.get_by_text("must be https://NAME").first).to_be_visible()


def test_check_names_each_mistake_and_none_opens_the_table(
    authority: Authority, start_app: Callable[..., App]
) -> None:
    address = free_address()
    anna = start_app("Anna", "--public-url", f"https://{address}")
    anna.open_lobby()
    assert "because it refused the connection" in finding(anna)
    for words, change in MISTAKES.items():
        edit = partial(re.sub, *change)
        with nginx_proxy(authority, address, guest_port(anna.data_dir), edit) as proxy:
            assert words in finding(anna)
            assert status_of(proxy, "/api/v1/app") in {403, 404, 421}


def test_proxy_that_passed_a_forged_address_is_not_believed_after_a_restart(
    authority: Authority, start_app: Callable[..., App], browser: Browser
) -> None:
    address = free_address()
    anna = start_app("Anna", "--public-url", f"https://{address}", "--seats-per-address", "1")
    anna.open_lobby()
    # Each connection gets another address, as if its client had forged one.
    forging = partial(re.sub, r"\$remote_addr", "2001:$connection::1")
    passing = partial(re.sub, r"\$remote_addr", "$http_x_forwarded_for")
    with nginx_proxy(authority, address, guest_port(anna.data_dir), passing):
        assert "passes no client address" in finding(anna)
    anna.kill()
    anna.start()
    link = anna.wait_for_stage("lobby")["lobby"]["link"]
    with nginx_proxy(authority, address, guest_port(anna.data_dir), forging), ExitStack() as stack:
        for name in "Gus", "Mal":
            phone = stack.enter_context(browser.new_context(ignore_https_errors=True)).new_page()
            phone.goto(link)
            ask_for_seat(phone, name)
        lobby = anna.wait_for(lambda state: state["lobby"]["addresses"])["lobby"]
        assert [each["address"] for each in lobby["addresses"]] == [PROXY]
        assert lobby["count"] == 2


def test_nginx_keeps_one_compressed_copy_of_a_file_and_no_private_reply(
    authority: Authority, start_app: Callable[..., App]
) -> None:
    address, script = free_address(), first_visit_paths()[1]

    def encoding_for(*accepted: str) -> str | None:
        with closing(HTTPSConnection(str(address), context=ssl.create_default_context())) as client:
            client.putrequest("GET", script, skip_accept_encoding=True)
            for each in accepted:
                client.putheader("Accept-Encoding", each)
            client.endheaders()
            with client.getresponse() as response:
                response.read()
                return response.getheader("Content-Encoding")

    anna = start_app("Anna", "--public-url", f"https://{address}")
    code = anna.open_lobby()["lobby"]["link"].partition("#")[2]
    with nginx_proxy(authority, address, guest_port(anna.data_dir)) as proxy:
        assert status_of(proxy, f"/api/v1/app?{code}") == 200
        assert status_of(proxy, "/api/v1/app") == 403
        encoding_for("gzip", "br")  # nginx joins these headers, and the node reads only the last.
        anna.kill()
        assert encoding_for("gzip, br") == "gzip"
        assert encoding_for("gzip, invented") == "gzip"


def test_proxy_on_another_address_must_be_named(
    authority: Authority, start_app: Callable[..., App]
) -> None:
    anna, address = start_app("Anna"), free_address()
    local = anna.open_lobby()["lobby"]["address"].rpartition(":")[0]
    ben = start_app("Ben", "--trusted-proxy", local)
    ben.open_lobby()
    edit = partial(re.sub, r"127\.0\.0\.1", local)
    for app, ending in (anna, f"trusted proxy {local}"), (ben, "works"):
        with nginx_proxy(authority, address, guest_port(app.data_dir), edit) as proxy:
            app.call("guests/public", {"url": proxy.url})
            assert finding(app).endswith(ending)
            assert status_of(proxy, "/api/v1/app") == 403


@pytest.mark.parametrize("run_proxy", [caddy_proxy, nginx_proxy])
def test_owners_page_refuses_a_proxy_even_with_the_token(
    authority: Authority, start_app: Callable[..., App], run_proxy: RunProxy
) -> None:
    link = urlsplit(start_app("Anna").link)
    with run_proxy(authority, free_address(), link.port or 0) as proxy:
        for path in "/", "/guests.svg", "/api/v1/app":
            assert status_of(proxy, path, Authorization=f"Bearer {link.fragment}") == 421


def test_host_and_doctor_print_the_link_and_the_check(authority: Authority, tmp_path: Path) -> None:
    create_player(data_dir := tmp_path / "anna", "Anna")
    with nginx_proxy(authority, free_address(), guest_port(data_dir)) as proxy:
        node = start_node("host", "--data", data_dir, "--seats", 1, "--public-url", proxy.url)
        try:
            lines = (line for line in node.stdout or () if proxy.url in line)
            assert next(lines).startswith(f"Guests anywhere can join from a phone: {proxy.url}/#")
            assert messages(next(lines)) == (works := f"The address {proxy.url} works.\n")
            assert works in run_module(["node", "doctor", "--data", data_dir]).stdout
        finally:
            node.terminate()
            node.communicate(timeout=TIMEOUT_SECONDS)
