"""A real browser's first visit to a lobby over a mobile network, and the dice that it shows."""

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import NamedTuple

from playwright.sync_api import Request, sync_playwright

from bench.crowd_nodes import POLL_SECONDS, TIMEOUT_SECONDS
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS

NETWORK = {"offline": False, "latency": 150, "downloadThroughput": 1.1e6, "uploadThroughput": 2e5}
"""The round trip in milliseconds, and the rates in bytes per second."""
RECORD_DICE_JS = """
  window.shownDice = [];
  new MutationObserver(() => {
    const die = document.querySelector("#dice [id^=die-]");
    if (!die) return;
    const faces = die.classList.contains("none") ? "" : die.closest("#dice").ariaLabel;
    const shown = [Number(die.id.split("-")[1]), faces];
    if (String(shown) !== String(shownDice.at(-1))) shownDice.push(shown);
  }).observe(document, { subtree: true, childList: true, attributes: true });
"""
"""Lists the last roll's number and faces whenever they change. Dice that are out have no faces."""


class Visit(NamedTuple):
    """What the browser has seen.

    Attributes:
        requests: The HTTP requests from scanning the code until the page asks for a name.
        name_field_s: The seconds that this took.
        dice_messages: The rolls whose dice came ahead of their state.
        rolls_shown: The rolls whose dice the page has shown.
        dice_changed: The rolls for which it has shown different faces.
        dice_taken_back: How often it has returned to an earlier roll.
        accusations: 1 if it has told the guest to stop playing.
    """

    requests: int
    name_field_s: float
    dice_messages: int
    rolls_shown: int
    dice_changed: int
    dice_taken_back: int
    accusations: int


def count_dice(shown: Sequence[tuple[int, str]]) -> tuple[int, int, int]:
    """Return the rolls shown, changed and taken back in the list that `RECORD_DICE_JS` makes."""
    faces: dict[int, set[str]] = {}
    for roll, text in shown:
        if text:
            faces.setdefault(roll, set()).add(text)
    changed = sum(len(texts) > 1 for texts in faces.values())
    return len(faces), changed, sum(after < before for (before, _), (after, _) in pairwise(shown))


def visit_table(
    url: str, server: str, wait_for_scan: Callable[[], object], is_over: Callable[[], bool]
) -> Visit:
    """Start Chromium, call `wait_for_scan`, and load `url` from the `host:port` of `server`.

    The guest then takes a seat, and watches without betting until `is_over` returns True.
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
        frames: list[str | bytes] = []
        page.on("websocket", lambda socket: socket.on("framereceived", lambda f: frames.append(f)))  # noqa: PLW0108
        page.add_init_script(RECORD_DICE_JS)
        wait_for_scan()
        page.goto(url, wait_until="commit")
        # The page's own clock started with the navigation. Locators poll too rarely.
        shown_ms = page.wait_for_function(
            "() => document.querySelector('#screen input') && performance.now()"
        ).json_value()
        first_requests = len(requests)
        page.locator("#name").fill("Chromium")
        page.locator("#name").press("Enter")
        while not is_over():
            page.wait_for_timeout(1_000 * POLL_SECONDS)
        return Visit(
            first_requests,
            shown_ms / 1_000,
            sum(str(frame).startswith('{"type":"dice"') for frame in frames),
            *count_dice(page.evaluate("shownDice")),
            min(1, page.get_by_text("Stop playing.").count()),
        )
