"""Tells requests from the internet apart from local ones, behind a reverse proxy or tunnel.

A proxy may rewrite or drop any header, and a client may forge any. So a header can only make a
request count as *outside*, which gives it fewer rights. It never makes one local.
"""

import ipaddress
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from node.network.public_url import IpNetwork
from node.views.lobby import PROXY
from node.web.http.server import HttpRequest, is_forwarded, is_local_host

CREDENTIALS_COOKIE = "__Host-bitcraps"
"""Holds the query parameters that admit a phone.

Proxies log queries, and Caddy logs all headers except Cookie and Authorization. A browser needs
Authorization for the password of a proxy.
"""
FORGED_ADDRESS = "203.0.113.113"
"""The client address that the address check claims. Nobody has it (RFC 5737)."""
_CREDENTIALS = re.compile(f"(?:^|;) ?{CREDENTIALS_COOKIE}=([^;]*)")
_FORWARDED_FOR = re.compile(rb"\nx-forwarded-for:([^\r\n]*)\r", re.IGNORECASE)
_LOOPBACK_HOSTS = ("localhost", "127.", "[::1]")


class ReverseProxy:
    """What the guest server knows about the proxy in front of it.

    Attributes:
        forgeable_url: The public address whose proxy has passed on a forged client address, as a
            plain TCP tunnel does, or "". All clients of that proxy count as `PROXY`.
    """

    def __init__(
        self, url: Callable[[], str], networks: Sequence[IpNetwork], forgeable_url: str = ""
    ) -> None:
        """`url` returns the public address or "". The proxy is on loopback or in `networks`."""
        self.url, self._networks, self.forgeable_url = url, networks, forgeable_url
        self._probes: dict[str, list[HttpRequest]] = {}

    def has_address(self, address: str) -> bool:
        """Return True if the table is public, and this IP address is the proxy's."""
        if not self.url():
            return False
        ip = ipaddress.ip_address(address)
        return ip.is_loopback or any(ip in network for network in self._networks)

    def resolve(self, request: HttpRequest) -> HttpRequest:
        """Return a request from outside as its client has made it, and any other as it is."""
        if request.is_outside:  # A live socket can be older than the last address check.
            return replace(request, address=PROXY) if self._is_forgeable() else request
        if (arrivals := self._probes.get(request.query)) is not None:
            arrivals[:] = [request]
        if not self.is_outside(request):
            return request
        query = request.query
        if (credentials := credentials_of(request)) is not None:
            query += f"&{credentials}"
        return replace(
            request, is_outside=True, address=self.client_address(request), query=query,
            server_address=self.url().removeprefix("https://"),
        )  # fmt: skip

    def is_outside(self, request: HttpRequest) -> bool:
        """Return True if the table is public, and an unresolved request may be from anywhere."""
        if not self.url():
            return False
        ip, host = ipaddress.ip_address(request.address), request.headers.get("host", "")
        return (
            self.has_address(request.address)
            or is_forwarded(request)
            or not is_local_host(host)
            or host.startswith(_LOOPBACK_HOSTS)  # It has come through a container's port.
            or (ip.version == 4 and ip.is_global)  # A rented server's neighbors are strangers.
        )

    def client_address(self, request: HttpRequest) -> str:
        """Return the IP address that the proxy gives for a request's client, or else `PROXY`."""
        if self._is_forgeable() or not self.has_address(request.address):
            return PROXY
        return _last_address(request.headers.get("x-forwarded-for", ""))

    def sender_of(self, start: bytes) -> str:
        """Return the `client_address` that the first bytes of the proxy's request show.

        It only decides who waits and pays for the parsing. If all clients did that in one queue, a
        flood would delay a seat's new connection by many seconds (`bench.flood --nginx`).
        """
        head, end, _ = start.partition(b"\r\n\r\n")
        if not end or self._is_forgeable():  # The proxy's own header may be the last of the head.
            return PROXY
        values = _FORWARDED_FOR.findall(head + end)
        return _last_address(values[-1].decode("latin-1")) if values else PROXY

    def record_check(self, arrival: HttpRequest) -> None:
        """Update `forgeable_url` from the address check's request, as it has arrived."""
        if self.has_address(arrival.address):
            claimed = _last_address(arrival.headers.get("x-forwarded-for", ""))
            self.forgeable_url = self.url() if claimed == FORGED_ADDRESS else ""

    def _is_forgeable(self) -> bool:
        return self.forgeable_url == self.url()

    @contextmanager
    def expecting(self, query: str) -> Iterator[list[HttpRequest]]:
        """Yield a list that gets the last request with this query, as it has arrived."""
        try:
            yield self._probes.setdefault(query, [])
        finally:
            del self._probes[query]


def credentials_of(request: HttpRequest) -> str | None:
    """Return the value of a request's `CREDENTIALS_COOKIE`, or None if it has none."""
    match = _CREDENTIALS.search(request.headers.get("cookie", ""))
    return None if match is None else match[1]


def _last_address(forwarded_for: str) -> str:
    """Return the entry that the proxy has added, or `PROXY`. The client chose all earlier ones."""
    # An IPv6 zone is any text, with which an address could pass for a seat's key.
    last = forwarded_for.rpartition(",")[2].strip().partition("%")[0]
    with suppress(ValueError):
        return str(ipaddress.ip_address(last))
    return PROXY
