"""Bound the work that mDNS datagrams can cause in zeroconf.

zeroconf compares each record of a response with all cached records of the same name. With its own
limits, 40 datagrams make that take seconds. It has no hook for incoming datagrams, so this module
replaces its private listener class, and `pyproject.toml` limits its version.
"""

import errno
from asyncio import BaseTransport
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from struct import Struct
from typing import override

from zeroconf import Zeroconf, _engine, current_time_millis
from zeroconf._listener import AsyncListener

from transport.forking import keep_from_forks
from transport.rate_limit import TokenBucket

ENTRIES_MAX = 64
"""Questions and records in one datagram. Another program's query may list 55 known tables."""
CACHED_RECORDS_MAX = 320
"""Responses are ignored while this many records are cached. An advertisement has five.

That is room for 64 computers, or for 51 and one datagram that is full of malformed records.
"""
BYTES_PER_SECOND, BURST_BYTES = 64 << 10, 256 << 10
"""What one socket passes on. With crafted names, a kilobyte takes zeroconf over a millisecond."""
_SERVICE_LABEL = b"\x09_bitcraps"
_HEADER = Struct("!2x5H")
"""The flags, and the number of entries in each section (RFC 1035, 4.1.1)."""
_IS_RESPONSE = 0x8000


class LimitedZeroconf(Zeroconf):
    """An instance to which the limits apply. Those of an embedding program have none."""


class _LimitedListener(AsyncListener):
    @override
    def connection_made(self, transport: BaseTransport) -> None:
        super().connection_made(transport)
        if isinstance(self.zc, LimitedZeroconf):
            self.fileno = transport.get_extra_info("socket").fileno
            keep_from_forks(self)

    @override
    def datagram_received(
        self, data: bytes, addrs: tuple[str, int] | tuple[str, int, int, int]
    ) -> None:
        if not isinstance(self.zc, LimitedZeroconf):
            super().datagram_received(data, addrs)
            return
        if len(data) < _HEADER.size:
            return
        flags, *counts = _HEADER.unpack_from(data)
        if sum(counts) > ENTRIES_MAX or (flags & _IS_RESPONSE and not self._may_cache(data)):
            return
        if not self._rate_limit.take(len(data), round(current_time_millis())):
            super().datagram_received(data, addrs)

    @cached_property
    def _rate_limit(self) -> TokenBucket:
        return TokenBucket(BYTES_PER_SECOND, BURST_BYTES)

    def _may_cache(self, response: bytes) -> bool:
        """Refuse other services, which would fill the cache on a busy network."""
        cached = sum(map(len, self.zc.cache.cache.values()))
        return _SERVICE_LABEL in response and cached < CACHED_RECORDS_MAX


_engine.AsyncListener = _LimitedListener  # type: ignore[attr-defined]


def limited_zeroconf(hosts: Sequence[str]) -> Zeroconf:
    """Start mDNS with these limits, on the interfaces that have the IP addresses `hosts`.

    Raises `OSError` without a network.
    """
    if hosts:
        with suppress(RuntimeError):  # An address has just gone away.
            return LimitedZeroconf(interfaces=hosts)
    raise OSError(errno.ENETDOWN, "no interface has an address")
