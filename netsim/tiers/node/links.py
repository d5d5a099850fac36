"""Which computers of a node-tier run have a working link, judged by the records that arrive."""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from unittest.mock import patch

from netsim.model.virtual_sockets import HOST
from transport.base import LinkClosed
from transport.link import PING_SECONDS, TIMEOUT_POLL_SECONDS, Link

SILENCE_MS_MAX = 1_000 * (PING_SECONDS + TIMEOUT_POLL_SECONDS)
"""The longest time between two records on a link that works."""


class WorkingLinks:
    """The authenticated links of all computers, on any transport and for any table or lobby."""

    def __init__(self, numbers: Mapping[bytes, int], now_ms: Callable[[], int]) -> None:
        """Start without links. `numbers` has the host of each identity key."""
        self._numbers, self._now_ms = numbers, now_ms
        self._heard_ms: dict[tuple[int, int], dict[Link, int]] = {}  # By receiver and sender.

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Follow the links within this context."""
        decrypt, close = Link._decrypt_records, Link._close  # noqa: SLF001

        def note_records(link: Link, records: list[bytes]) -> int:
            pings = decrypt(link, records)
            self._links_like(link)[link] = self._now_ms()
            return pings

        def note_close(link: Link, reason: LinkClosed) -> Awaitable[LinkClosed]:
            self._links_like(link).pop(link, None)
            return close(link, reason)

        with patch.multiple(Link, _decrypt_records=note_records, _close=note_close):
            yield

    def _links_like(self, link: Link) -> dict[Link, int]:
        return self._heard_ms.setdefault((HOST.get(), self._numbers.get(link.peer, -1)), {})

    def connects(self, host: int, other: int) -> bool:
        """Return True if each of two computers has just heard the other on an open link."""
        oldest_ms = self._now_ms() - SILENCE_MS_MAX
        return all(
            any(heard_ms >= oldest_ms for heard_ms in self._heard_ms.get(pair, {}).values())
            for pair in ((host, other), (other, host))
        )
