"""Drives the Firefox and the WebKit that Debian ships. Playwright drives only its own builds.

Firefox has a WebDriver BiDi server built in, and WebKitGTK comes with a WebDriver server. The tests
need four commands of each. Selenium would also need geckodriver, which Debian 12 does not have.

The ports and the display are fixed, and Firefox contacts Mozilla, so use a new network namespace.
"""

import json
import os
import subprocess
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, override
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from websockets.sync.client import ClientConnection, connect

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.servers import LOOPBACK, accepts_tcp
from tests.node.processes import Process, wait_until
from transport.base import Address

FIREFOX = Address(LOOPBACK, 9222)
FIREFOX_PREFERENCES = """
user_pref("remote.prefs.recommended", false); // Remote control would change a hundred others.
user_pref("browser.preonboarding.enabled", false); // The dialog of the first start blocks it.
"""
WEBKIT = Address(LOOPBACK, 4444)
WEBKIT_TOOLBAR_PIXELS = 38
RECORD_ERRORS_JS = """if (!window.errors) {
  window.errors = [];
  for (const type of ["error", "unhandledrejection", "securitypolicyviolation"])
    addEventListener(type, (e) => errors.push(`${type} ${e.message ?? e.reason ?? e.blockedURI}`));
}"""
FIND_JS = """(selector, text) => {
  for (const element of document.querySelectorAll(selector)) {
    if (!element.textContent.trim().startsWith(text)) continue;
    if (!element.checkVisibility({ opacityProperty: true })) continue;
    element.scrollIntoView({ block: "nearest" });
    const box = element.getBoundingClientRect();
    const [x, y] = [box.x + box.width / 2, box.y + box.height / 2].map(Math.round);
    // Firefox also finds an element below the viewport, such as one in a dialog that slides in.
    if (x >= innerWidth || y >= innerHeight) continue;
    if (element.contains(document.elementFromPoint(x, y))) return { x, y };
  }
}"""
"""Returns the center of the first matching element that is visible and not covered."""
INTERCEPT_JS = """(selector, text) => {
  window.isHit = null;
  addEventListener("click", (event) => {
    isHit = Boolean(event.target.closest(selector)?.textContent.trim().startsWith(text));
    if (!isHit) event.stopImmediatePropagation(), event.preventDefault();
  }, { capture: true, once: true });
}"""
"""Cancels the next click if its target has moved or was disabled meanwhile, as Playwright does."""


class Tab(ABC):
    """A browser's only tab. A script error fails the next call that reads the page."""

    @abstractmethod
    def goto(self, url: str) -> None:
        """Start to load a page."""

    @abstractmethod
    def resize(self, width: int, height: int) -> None:
        """Set the size of the page in CSS pixels. WebKit's window is at least 447 wide."""

    @abstractmethod
    def run(self, expression: str) -> str:
        """Return the value of a JavaScript expression, which must be a string."""

    @abstractmethod
    def perform(self, source: Mapping[str, object]) -> None:
        """Perform the actions of a WebDriver input source."""

    def evaluate(self, expression: str) -> Any:
        """Return the value of a JavaScript expression."""
        value, errors = json.loads(
            self.run(
                f"(() => {{ {RECORD_ERRORS_JS} return JSON.stringify([{expression}, errors]) }})()"
            )
        )
        assert errors == [], errors
        return value

    def find(self, selector: str, text: str = "") -> dict[str, int] | None:
        """Return the position of a visible element whose text starts with `text`, or None."""
        script = f"({FIND_JS})(...{json.dumps([selector, text])})"
        point: dict[str, int] | None = self.evaluate(script)
        return point

    def wait_for(self, selector: str, text: str = "") -> dict[str, int]:
        """Like `find`, but wait until the element has appeared and stopped moving."""
        points: list[Any] = [None]

        def is_at_rest() -> bool:
            points.append(self.find(selector, text))
            return points[-1] is not None and points[-1] == points[-2]

        try:
            wait_until(is_at_rest)
        except AssertionError as error:
            error.add_note(f"No {selector} {text!r} in:\n{self.run('document.body.innerText')}")
            raise
        return dict(points[-1])

    def click(self, selector: str, text: str = "") -> None:
        """Click an element with the mouse, once it is enabled."""
        selector += ":not(:disabled, [aria-disabled=true])"

        def hits() -> bool:
            move = {"type": "pointerMove", **self.wait_for(selector, text)}
            self.evaluate(f"({INTERCEPT_JS})(...{json.dumps([selector, text])})")
            away = {"type": "pointerMove", "x": 0, "y": 0}  # Or this might be a double click.
            buttons = [{"type": kind, "button": 0} for kind in ("pointerDown", "pointerUp")]
            self.perform({"type": "pointer", "id": "mouse", "actions": [away, move, *buttons]})
            wait_until(lambda: self.evaluate("isHit") is not None)
            return bool(self.evaluate("isHit"))

        wait_until(hits)

    def write(self, text: str) -> None:
        """Type on the keyboard."""
        actions = [{"type": kind, "value": key} for key in text for kind in ("keyDown", "keyUp")]
        self.perform({"type": "key", "id": "keyboard", "actions": actions})


class FirefoxTab(Tab):
    """A tab that is driven by https://www.w3.org/TR/webdriver-bidi/."""

    def __init__(self, connection: ClientConnection) -> None:
        self._connection = connection
        self._call("session.new", capabilities={"alwaysMatch": {"acceptInsecureCerts": True}})
        self._context = self._call("browsingContext.create", type="tab")["context"]
        self._call("script.addPreloadScript", functionDeclaration=f"() => {{ {RECORD_ERRORS_JS} }}")

    def _call(self, method: str, **params: object) -> Any:
        command = json.dumps({"id": 1, "method": method, "params": params})
        self._connection.send(command)
        reply = json.loads(self._connection.recv(TIMEOUT_SECONDS))
        assert reply["type"] == "success", reply
        return reply["result"]

    @override
    def goto(self, url: str) -> None:
        self._call("browsingContext.navigate", context=self._context, url=url, wait="interactive")

    @override
    def resize(self, width: int, height: int) -> None:
        size = {"width": width, "height": height}
        self._call("browsingContext.setViewport", context=self._context, viewport=size)

    @override
    def run(self, expression: str) -> str:
        target = {"context": self._context}
        reply = self._call(
            "script.evaluate", expression=expression, target=target, awaitPromise=False
        )
        assert reply["type"] == "success", reply
        return str(reply["result"]["value"])

    @override
    def perform(self, source: Mapping[str, object]) -> None:
        self._call("input.performActions", context=self._context, actions=[source])


class WebKitTab(Tab):
    """A tab that is driven by https://www.w3.org/TR/webdriver2/.

    WebKit has no console log under automation, so errors before the first `evaluate` are missed.
    """

    def __init__(self) -> None:
        self._url = f"http://{WEBKIT}/session"
        # With another strategy, the driver may wait forever for a page that has loaded.
        session = self._call("", {"capabilities": {"alwaysMatch": {"pageLoadStrategy": "none"}}})
        self._url += f"/{session['sessionId']}"

    def _call(self, path: str, body: object = None) -> Any:
        request = Request(self._url + path, None if body is None else json.dumps(body).encode())
        try:
            with urlopen(request, timeout=TIMEOUT_SECONDS) as response:
                return json.load(response)["value"]
        except HTTPError as error:
            error.add_note(error.read().decode())
            raise

    @override
    def goto(self, url: str) -> None:
        # A script fails if its page is unloaded. The blank page tells the new page from the old.
        for target, title in ("about:blank", ""), (url, "BitCraps"):
            self._call("/url", {"url": target})
            wait_until(lambda: self._call("/title") == title)  # noqa: B023

    @override
    def resize(self, width: int, height: int) -> None:
        self._call("/window/rect", {"width": width, "height": height + WEBKIT_TOOLBAR_PIXELS})

    @override
    def run(self, expression: str) -> str:
        return str(self._call("/execute/sync", {"script": f"return {expression}", "args": []}))

    @override
    def perform(self, source: Mapping[str, object]) -> None:
        self._call("/actions", {"actions": [source]})


@contextmanager
def _running(*command: str, **variables: str) -> Iterator[Process]:
    """Run a program with an empty home directory. Its children end with the PID namespace."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        environment = {"PATH": os.environ["PATH"], "HOME": home, "LANG": "C.UTF-8", **variables}
        environment["DBUS_SESSION_BUS_ADDRESS"] = "disabled:"  # Start no desktop services.
        with Process(list(command), env=environment, stdout=subprocess.PIPE) as process:
            yield process
            process.kill()


@contextmanager
def firefox() -> Iterator[Tab]:
    """Run Firefox with the preferences that a player has. It accepts any certificate."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        Path(profile, "user.js").write_text(FIREFOX_PREFERENCES)
        options = "--headless", "--profile", profile, f"--remote-debugging-port={FIREFOX.port}"
        with _running("firefox-esr", *options):
            wait_until(Path(profile, "WebDriverBiDiServer.json").exists)
            with connect(
                f"ws://{FIREFOX}/session",
                proxy=None,
                open_timeout=TIMEOUT_SECONDS,
                ping_interval=None,
                max_size=None,
            ) as connection:
                yield FirefoxTab(connection)


@contextmanager
def webkit() -> Iterator[Tab]:
    """Run WebKitGTK's small browser on a virtual display."""
    # The display then has only an abstract socket, which belongs to the network namespace.
    options = "-displayfd", "1", "-nolisten", "unix", "-screen", "0", "1920x1200x24"
    with _running("Xvfb", *options) as display:
        assert display.stdout
        variables = {
            "DISPLAY": f":{int(display.stdout.readline())}",
            "WEBKIT_DISABLE_COMPOSITING_MODE": "1",
        }
        with _running("WebKitWebDriver", f"--port={WEBKIT.port}", **variables):
            wait_until(lambda: accepts_tcp(WEBKIT))
            yield WebKitTab()
