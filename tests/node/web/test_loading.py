"""What a first visit downloads, and how the page starts although files fail to arrive."""

import gzip
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from mimetypes import guess_type
from threading import Event, Thread
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import BrowserContext, Page, Route, expect

from node.web.static_files import (
    assemble_page,
    build_id,
    first_visit_paths,
    read_build,
    read_static_files,
    served_page,
)
from tests.node.processes import wait_until
from tests.node.web.catalogs import TRANSLATIONS
from tests.node.web.conftest import Party
from tests.node.web.languages import prefer

pytestmark = pytest.mark.extended

REQUESTS_MAX = 8
VISIT_BYTES_MAX = 180_000
"""The compressed files that one visit downloads, together."""
CONNECTING = TRANSLATIONS["de"]["document.connecting"]
PAUSED_AT = "2100-01-01"
"""A clock can be paused only at a time that is still to come."""

ATTEMPTS_JS = """{
  const realFetch = fetch;
  window.attempts = [];
  window.fetch = (url, options) => {
    if (String(url).includes("/main.")) attempts.push(options.signal);
    return realFetch(url, options);
  };
}"""
"""Lists the signal of each download of the script in `attempts`."""
SILENT_SOCKET_JS = """window.WebSocket = class extends EventTarget {
  constructor() { super(); window.firstSocket ??= this; }
  send() {}
  close() { this.isClosed = true; }
}"""


@pytest.mark.process
@pytest.mark.parametrize("language", ["en", "ja"])
def test_first_visit_requests_the_listed_files_and_one_socket(
    context: BrowserContext, party: Party, language: str
) -> None:
    urls: list[str] = []
    prefer(context, language)
    page = context.new_page()
    # A HEAD request depends on how soon the socket opens. See test_held_socket.py.
    context.on("request", lambda request: request.method == "HEAD" or urls.append(request.url))
    page.on("websocket", lambda socket: urls.append(socket.url))
    page.goto(party.guest_url)
    page.locator("#name").wait_for()
    # A headless browser shows no icon.
    icon = page.locator("link[rel=icon]").evaluate("(link) => link.href")
    urls = [icon, *(url for url in urls if url != icon and not url.startswith("blob:"))]
    paths = sorted(urlsplit(url).path for url in urls)
    assert paths == sorted((*first_visit_paths(language), "/api/v1/live"))
    assert len(paths) < REQUESTS_MAX  # A table of several computers adds the failover frame.


SHIFTS_JS = """async () => {
  await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
  const observer = new PerformanceObserver(() => {});
  observer.observe({ type: "layout-shift", buffered: true });
  return observer.takeRecords().map((shift) => shift.value);
}"""


@pytest.mark.process
def test_join_page_does_not_jump_while_it_loads(context: BrowserContext, party: Party) -> None:
    page = context.new_page()
    held: list[Route] = []
    page.route("**/main.*", lambda route: held.append(route))  # noqa: PLW0108
    page.goto(party.guest_url)
    while not held or not page.evaluate("performance.getEntriesByType('paint').length"):
        page.wait_for_timeout(20)
    held[0].continue_()
    page.locator("#name").wait_for()
    assert page.evaluate(SHIFTS_JS) == []


@pytest.mark.parametrize("language", ["en", *TRANSLATIONS])
def test_first_visit_fits_in_the_size_limit(language: str) -> None:
    files = (read_static_files()[path[1:] or "index.html"] for path in first_visit_paths(language))
    assert sum(len(gzip.compress(file)) for file in files) <= VISIT_BYTES_MAX


class FaultyServer(ThreadingHTTPServer):
    """Serves the page under its policy, with a fault for each relative URL in `faults`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), FaultyHandler)
        self.page = served_page()
        self.build = build_id()
        self.faults: dict[str, str] = {}
        self.requests: list[str] = []
        self.has_ended = Event()


class FaultyHandler(BaseHTTPRequestHandler):
    server: FaultyServer

    def do_GET(self) -> None:
        name, page = self.path[1:] or "index.html", self.server.page
        fault = self.server.faults.get(name, "") if name in page.files else "404"
        self.server.requests.append(name)
        if fault.isdigit():
            self.send_error(int(fault))
        elif fault not in {"closed", "silent"}:
            body = page.files[name].replace(build_id().encode(), self.server.build.encode())
            self.send_response(200)
            self.send_header("Content-Type", str(guess_type(name)[0]))
            self.send_header("Content-Security-Policy", f"{page.policy}; connect-src 'self'")
            if name != "index.html":
                self.send_header("Cache-Control", "max-age=3600, immutable")
            if fault != "cut without a length":
                self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body[:2000] if fault else body)
        if fault in {"silent", "stalled"}:
            self.server.has_ended.wait()


@pytest.fixture
def server() -> Iterator[FaultyServer]:
    with FaultyServer() as server:
        Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.has_ended.set()
        server.shutdown()


def open_with_fault(context: BrowserContext, server: FaultyServer, fault: str, name: str) -> Page:
    """Return a German page whose clock is paused, once it says that it is connecting."""
    server.faults = {server.page.urls[name]: fault}
    prefer(context, "de")
    context.clock.pause_at(PAUSED_AT)
    page = context.new_page()
    page.goto(f"http://127.0.0.1:{server.server_port}/")
    wait_until(lambda: server.faults.keys() <= set(server.requests))
    page.clock.fast_forward(5_000)
    expect(page.locator("#connecting[lang=de]")).to_be_visible()
    assert page.locator("body").inner_text().strip() == CONNECTING
    return page


@pytest.mark.parametrize(
    ("fault", "name"),
    [
        ("503", "worker.js"),
        ("404", "style.css"),
        ("closed", "texts/de.json"),
        ("cut", "style.css"),
        ("cut without a length", "main.js"),
        ("silent", "main.js"),
        ("stalled", "texts/de.json"),
    ],
)
def test_page_says_that_it_is_connecting_and_starts_without_a_reload(
    context: BrowserContext, server: FaultyServer, fault: str, name: str
) -> None:
    page = open_with_fault(context, server, fault, name)
    page.evaluate("window.isSameDocument = true")
    server.faults = {}
    page.clock.fast_forward(15_000)
    page.clock.resume()
    expect(page.locator("html")).to_have_attribute("lang", "de")  # The page's own script sets it.
    expect(page.locator("#advice")).to_have_text(CONNECTING)  # This server has no live socket.
    assert page.evaluate("window.isSameDocument")


def test_page_whose_files_an_update_has_removed_loads_the_new_ones(
    context: BrowserContext, server: FaultyServer
) -> None:
    page = open_with_fault(context, server, "503", "main.js")
    server.build = "newer"
    server.page = assemble_page({**read_build(), "main.js": b'document.title = "Newer"'})
    page.clock.resume()
    expect(page).to_have_title("Newer")


def test_repeated_download_keeps_its_place_in_the_queue_for_a_minute(
    context: BrowserContext, server: FaultyServer
) -> None:
    context.add_init_script(ATTEMPTS_JS)
    page = open_with_fault(context, server, "silent", "main.js")
    page.clock.fast_forward(15_000)
    page.clock.run_for(1_000)  # The pause before the next attempt.
    assert page.evaluate("attempts.length") == 2
    for has_ended in False, True:
        page.clock.fast_forward(30_000)
        assert page.evaluate("attempts[1].aborted") == has_ended


def test_newcomer_waits_for_its_first_socket_as_long_as_in_a_hall(
    context: BrowserContext, server: FaultyServer
) -> None:
    context.add_init_script(SILENT_SOCKET_JS)
    context.clock.pause_at(PAUSED_AT)
    page = context.new_page()
    page.goto(f"http://127.0.0.1:{server.server_port}/#invite=00")
    wait_until(lambda: page.evaluate("'firstSocket' in window"))
    page.clock.fast_forward(16_000)
    assert not page.evaluate("firstSocket.isClosed")
    page.evaluate("firstSocket.onopen()")  # The hello waits in another queue.
    for is_closed in None, True:
        page.clock.fast_forward(16_000)
        assert page.evaluate("firstSocket.isClosed") == is_closed
