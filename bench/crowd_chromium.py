"""A real browser's first visit to a lobby, over a mobile network."""

from collections.abc import Callable
from typing import NamedTuple

from playwright.sync_api import Request, sync_playwright

from bench.crowd_nodes import TIMEOUT_SECONDS
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS

NETWORK = {"offline": False, "latency": 150, "downloadThroughput": 1.1e6, "uploadThroughput": 2e5}
"""The round trip in milliseconds, and the rates in bytes per second."""


class Visit(NamedTuple):
    """The HTTP requests and the seconds from scanning the code until the page asks for a name."""

    requests: int
    name_field_s: float


def visit_lobby(url: str, server: str, wait_for_scan: Callable[[], object]) -> Visit:
    """Start Chromium, call `wait_for_scan`, and load `url` from the `host:port` of `server`.

    Raises Playwright's `Error` if the user would have to reload.
    """
    with sync_playwright() as playwright:
        arguments = (
            *CHROMIUM_ARGS,
            "--no-proxy-server",
            "--ignore-certificate-errors",
            f"--host-resolver-rules=MAP * {server}",
        )
        page = playwright.chromium.launch(executable_path=CHROMIUM, args=arguments).new_page()
        page.set_default_timeout(1_000 * TIMEOUT_SECONDS)
        page.context.new_cdp_session(page).send("Network.emulateNetworkConditions", NETWORK)
        requests: list[Request] = []
        page.on("request", lambda request: requests.append(request))  # noqa: PLW0108  # no built-ins
        wait_for_scan()
        page.goto(url, wait_until="commit")
        # The page's own clock started with the navigation. Locators poll too rarely.
        shown_ms = page.wait_for_function(
            "() => document.querySelector('#screen input') && performance.now()"
        ).json_value()
        return Visit(len(requests), shown_ms / 1_000)
