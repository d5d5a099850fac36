"""Lets a test watch, hold and forge the requests and answers on a page's live socket.

Playwright's `route_web_socket` passes every message through the test's thread, so a page misses its
heartbeats while the test waits for a node. Here, states and heartbeats reach the page directly.
"""

import time
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from playwright.sync_api import Error, Frame, Page

from tests.harness.hangs import TIMEOUT_SECONDS

Message = dict[str, Any]

INTERCEPT_JS = """(() => {
  if (window.intercepted) return;
  const { send } = WebSocket.prototype;
  window.intercepted = {};
  WebSocket.prototype.send = function (text) {
    if (!this.name) {
      const { onmessage } = this;
      this.name = String(Math.random());
      const ifOpen = (act) => (message) => this.readyState === 1 && act(JSON.stringify(message));
      intercepted[this.name] = {
        toNode: ifOpen((data) => send.call(this, data)),
        toPage: ifOpen((data) => onmessage({ data })),
        close: () => this.close(),
      };
      this.ids = new Set();
      this.onmessage = (event) => {
        const message = JSON.parse(event.data);
        if (message.id && this.ids.has(message.id)) interceptAnswer(this.name, message);
        else onmessage(event);
      };
    }
    const message = JSON.parse(text);
    this.ids.add(message.id);
    interceptSent(this.name, this.url, message);
  };
})()"""


@dataclass
class Sent:
    """A message that a page has sent to the socket at `url`, and the node's latest answer."""

    frame: Frame
    socket: str
    url: str
    message: Message
    answer: Message | None = None

    @property
    def envelope(self) -> bytes:
        return b64decode(self.message["envelope"])

    @property
    def result(self) -> Any:
        assert self.answer is not None
        return self.answer["result"]

    def forward(self, **changes: object) -> None:
        """Pass the message on to the node."""
        self._call("toNode", self.message | changes)

    def deliver(self) -> None:
        """Pass the node's answer on to the page."""
        self._call("toPage", self.answer)

    def reply(self, result: object) -> None:
        """Answer in place of the node."""
        self._call("toPage", {"type": "reply", "id": self.message["id"], "result": result})

    def refuse(self, code: str = "refused") -> None:
        """Answer with an error in place of the node."""
        error = {"type": "error", "id": self.message["id"], "error": "no", "code": code}
        self._call("toPage", error)

    def disconnect(self) -> None:
        """Close the socket."""
        self._call("close", None)

    def _call(self, name: str, message: Message | None) -> None:
        script = "([socket, name, message]) => void intercepted[socket][name](message)"
        with suppress(Error):  # The page has been reloaded or closed.
            self.frame.evaluate(script, [self.socket, name, message])


class Interceptor:
    """Stands between a page and its nodes from now on. A page can have only one.

    Attributes:
        on_sent: By the type of a page's message, what happens instead of `Sent.forward`.
        on_answer: By the same type, what happens instead of `Sent.deliver`.
    """

    def __init__(self, page: Page) -> None:
        self.page = page
        self.on_sent: dict[str, Callable[[Sent], object]] = {}
        self.on_answer: dict[str, Callable[[Sent], object]] = {}
        self._sent: dict[tuple[str, object], Sent] = {}
        page.expose_binding("interceptSent", self._intercept_sent)
        page.expose_function("interceptAnswer", self._intercept_answer)
        page.add_init_script(INTERCEPT_JS)
        for frame in page.frames:
            frame.evaluate(INTERCEPT_JS)

    def sent(self, kind: str) -> list[Sent]:
        """Return the page's messages of this type so far."""
        return [sent for sent in self._sent.values() if sent.message["type"] == kind]

    def wait_until(self, condition: Callable[[], object]) -> None:
        """Let messages pass until `condition` holds."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            assert time.monotonic() < deadline, f"the page has sent {list(self._sent.values())}"
            self.page.wait_for_timeout(20)

    @contextmanager
    def expect(self, kind: str) -> Iterator[None]:
        """Wait at the end of the block until the page has sent another message of this type."""
        count = len(self.sent(kind))
        yield
        self.wait_until(lambda: len(self.sent(kind)) > count)
        self.page.evaluate("0")  # The page runs this after it has passed that message on.

    def _intercept_sent(self, source: Message, socket: str, url: str, message: Message) -> None:
        sent = Sent(source["frame"], socket, url, message)
        self._sent[socket, message.get("id", object())] = sent
        self.on_sent.get(message["type"], Sent.forward)(sent)

    def _intercept_answer(self, socket: str, answer: Message) -> None:
        sent = self._sent[socket, answer["id"]]
        sent.answer = answer
        self.on_answer.get(sent.message["type"], Sent.deliver)(sent)
