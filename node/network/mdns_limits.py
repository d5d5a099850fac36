"""Bound the work that one mDNS datagram can cause in zeroconf.

zeroconf compares each record of a response with all cached records of the same name. With its own
limits, 40 datagrams make that take seconds. It has no hook for incoming datagrams, so this module
replaces its private listener class, and `pyproject.toml` limits its version.
"""

from struct import Struct

from typing_extensions import override
from zeroconf import IPVersion, Zeroconf, _engine
from zeroconf._listener import AsyncListener

ENTRIES_MAX = 64
"""Questions and records in one datagram. A query that is full of known tables has about 55."""
CACHED_RECORDS_MAX = 192
"""Responses are ignored while this many records are cached. An advertisement has five."""
_SERVICE_LABEL = b"\x09_bitcraps"
_HEADER = Struct("!2x5H")
"""The flags, and the number of entries in each section (RFC 1035, 4.1.1)."""
_IS_RESPONSE = 0x8000


class _LimitedListener(AsyncListener):
    @override
    def datagram_received(
        self, data: bytes, addrs: tuple[str, int] | tuple[str, int, int, int]
    ) -> None:
        if len(data) < _HEADER.size:
            return
        flags, *counts = _HEADER.unpack_from(data)
        if sum(counts) <= ENTRIES_MAX and (not flags & _IS_RESPONSE or self._may_cache(data)):
            super().datagram_received(data, addrs)

    def _may_cache(self, response: bytes) -> bool:
        """Refuse other services, which would fill the cache on a busy network."""
        cached = sum(map(len, self.zc.cache.cache.values()))
        return _SERVICE_LABEL in response and cached < CACHED_RECORDS_MAX


_engine.AsyncListener = _LimitedListener  # type: ignore[attr-defined]


def limited_zeroconf(*, is_ipv6: bool) -> Zeroconf:
    """Start mDNS on all interfaces, with these limits. Raises `OSError` without a network."""
    return Zeroconf(ip_version=IPVersion.V6Only if is_ipv6 else IPVersion.V4Only)
