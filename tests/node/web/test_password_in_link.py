"""A link that includes the proxy's password. The build with separate modules cannot load there."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Browser, expect

from node.storage.app_settings import load_app_settings
from node.storage.config import DataDir
from tests.harness.ports import free_address
from tests.harness.proxies import LOGIN, caddy_proxy
from tests.harness.servers import Authority
from tests.node.processes import UNTIMED_RULES
from tests.node.web.apps import App
from tests.node.web.phones import ask_for_seat

pytestmark = [pytest.mark.extended, pytest.mark.process]


def test_page_loads_and_makes_requests(
    authority: Authority, start_app: Callable[..., App], browser: Browser
) -> None:
    address = free_address()
    anna = start_app("Anna", "--public-url", f"https://{address}")
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
    port = load_app_settings(DataDir(anna.data_dir)).guest_port
    with (
        caddy_proxy(authority, address, port, with_password=True),
        browser.new_context(ignore_https_errors=True) as context,
    ):
        phone = context.new_page()
        phone.goto(link.replace("//", f"//{LOGIN}@"))
        ask_for_seat(phone, "Gus")
        anna.wait_for(lambda state: state["lobby"]["count"] == 2)
        anna.start_game()
        phone.locator("#open-players").click()
        phone.get_by_role("button", name="Standings").click()
        expect(phone.get_by_role("dialog")).to_contain_text("This game has not ended.")
