"""What a node tells its player, through whichever user interfaces are attached."""

import logging
from collections.abc import Hashable

from node.errors import printable_line
from node.runtime.events import EventDispatcher, Notice, WarningsChanged
from node.texts import Text, Wording

log = logging.getLogger(__name__)

WARNINGS_MAX = 8
"""The most warnings from `Notices.warn` that are kept.

The limit is needed because a remote host can cause a new warning with each lobby that it opens.
"""


def log_warning(text: Wording) -> None:
    """Log a warning that the player's screen shows."""
    log.warning("warning text=%s", text)


def _printable(text: Wording) -> Wording:
    return printable_line(text) if isinstance(text, str) else text


class Notices:
    """Publishes notices as events, and keeps the warnings for a page or terminal that opens later.

    Each warning is stored under a topic, so that the code that issued it can replace or withdraw
    it.
    """

    def __init__(self, events: EventDispatcher) -> None:
        """Start with no warnings. Notices will be published to `events`."""
        self._events = events
        self._told_last: Wording = ""
        self._by_topic: dict[Hashable, Wording] = {}

    @property
    def warnings(self) -> tuple[Wording, ...]:
        """The distinct warnings that still apply, oldest first."""
        return tuple({str(text): text for text in self._by_topic.values()}.values())

    @property
    def copy_warning(self) -> Wording:
        """The warning that another computer has this player's keys, or "".

        Next to this warning, the app offers to start as a new player.
        """
        return self._by_topic.get("copy", "")

    def tell(self, text: Wording) -> None:
        """Publish a notice for terminals to print.

        The web page ignores the notice, because it already shows that information in other ways.
        """
        self._events.publish(Notice(str(text)))

    def tell_once(self, text: Wording) -> None:
        """Publish a notice for terminals, unless the last `tell_once` call had the same text."""
        if text != self._told_last:
            self._told_last = text
            self.tell(text)

    def warn(self, text: Wording) -> None:
        """Publish a warning and keep it until `clear`. Do nothing if it is already kept."""
        line = str(_printable(text))
        older = [topic for topic, kept in self._by_topic.items() if topic == str(kept) != line]
        for topic in older[: 1 - WARNINGS_MAX]:
            del self._by_topic[topic]
        self.warn_about(line, text)

    def warn_about(self, topic: Hashable, text: Wording) -> None:
        """Replace the warning about `topic`, or withdraw it if `text` is "".

        Warnings about other topics never evict this one. To bound memory, the caller must therefore
        use a limited number of topics.
        """
        if (line := _printable(text)) == self._by_topic.get(topic, ""):
            return
        self._by_topic.pop(topic, None)
        if line:
            log_warning(line)
            self._events.publish(Notice(printable_line(str(line)), is_logged=True))
            self._by_topic[topic] = line
        self._events.publish(WarningsChanged())

    def warn_of_outage(self, outage: Text | None) -> None:
        """Show why no relay can be reached, or withdraw that warning if `outage` is None."""
        self.warn_about("relays", Text("warning_relay_outage", outage.values) if outage else "")

    def warn_of_discovery(self, text: Wording) -> None:
        """Show why nearby players cannot find the table, or withdraw that warning with ""."""
        self.warn_about("discovery", text)

    def warn_of_copy(self, text: Wording) -> None:
        """Set the warning that another computer has this player's keys, or clear it with ""."""
        self.warn_about("copy", text)

    def clear(self) -> None:
        """Drop all warnings except `copy_warning`, which stays on the app's home screen."""
        self._by_topic = {"copy": self.copy_warning} if self.copy_warning else {}
        self._events.publish(WarningsChanged())
