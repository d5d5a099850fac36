"""Tells requests from the internet apart from local ones, behind a reverse proxy or tunnel.

A proxy may rewrite or drop any header, and a client may forge any. So a header can only make a
request count as *outside*, which gives it fewer rights. It never makes one local.
"""

import hmac
import ipaddress
import re
import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from node.network.public_url import IpNetwork
from node.views.lobby import PROXY
from node.web.http.server import Headers, HttpRequest, has_own_host, is_forwarded, is_local_host

CREDENTIALS_COOKIE = "__Host-bitcraps"
"""Holds the query parameters that admit a phone.

Proxies log queries, and Caddy logs all headers except Cookie and Authorization. A browser needs
Authorization for the password of a proxy.
"""
FORGED_ADDRESS = "203.0.113.113"
"""The client address that the address check claims. Nobody has it (RFC 5737)."""
CHECK_HEADER = "BitCraps-Check"
"""In the reply to an address check: a MAC, and the `Arrival` as JSON."""
_CHECK_QUERY = re.compile("check=([0-9a-f]{32})-([0-9a-f]{64})")
_CREDENTIALS = re.compile(f"(?:^|;) ?{CREDENTIALS_COOKIE}=([^;]*)")
_FORWARDED_FOR = re.compile(rb"\nx-forwarded-for:([^\r\n]*)\r", re.IGNORECASE)
_LOOPBACK_HOSTS = ("localhost", "127.", "[::1]")


class Arrival(msgspec.Struct, frozen=True, kw_only=True):
    """How the request of an address check has reached one of the table's nodes.

    Attributes:
        address: The IP address that it came from.
        is_trusted: That is the address of the node's proxy.
        has_name: It has the table's public name.
        has_client: It has a client address that the proxy has added.
        is_forged: It has the client address that the check has claimed.
        has_cookie: It has `CREDENTIALS_COOKIE`.
    """

    address: str
    is_trusted: bool
    has_name: bool
    has_client: bool
    is_forged: bool
    has_cookie: bool


class ReverseProxy:
    """What the guest server knows about the proxy in front of it.

    Attributes:
        forgeable_url: The public address whose proxy has passed on a forged client address, as a
            plain TCP tunnel does, or "". All clients of that proxy count as `PROXY`.
    """

    def __init__(
        self,
        url: Callable[[], str],
        networks: Sequence[IpNetwork],
        forgeable_url: str = "",
        key: bytes = b"",
    ) -> None:
        """`url` returns the public address or "". The proxy is on loopback or in `networks`.

        Nodes with the same secret `key` answer each other's address checks.
        """
        self.url, self._networks, self.forgeable_url = url, networks, forgeable_url
        self._key = key or secrets.token_bytes(32)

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
        resolved = self._from_outside(request) if self.is_outside(request) else request
        check = _CHECK_QUERY.fullmatch(request.query)
        if check is None or not hmac.compare_digest(check[2], self._mac("check", check[1])):
            return resolved
        return replace(resolved, reply_headers=self._report(request, resolved))

    def _from_outside(self, request: HttpRequest) -> HttpRequest:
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

    def _is_forgeable(self) -> bool:
        return self.forgeable_url == self.url()

    # The address check.

    def _mac(self, *parts: str) -> str:
        return hmac.digest(self._key, msgspec.json.encode(parts), "sha256").hex()

    def check_query(self) -> str:
        """Return the query of a new address check."""
        nonce = secrets.token_hex(16)
        return f"check={nonce}-{self._mac('check', nonce)}"

    def _report(self, request: HttpRequest, resolved: HttpRequest) -> Headers:
        client = _last_address(request.headers.get("x-forwarded-for", ""))
        arrival = Arrival(
            address=request.address, is_trusted=self.has_address(request.address),
            has_name=has_own_host(resolved), has_client=client not in {PROXY, FORGED_ADDRESS},
            is_forged=client == FORGED_ADDRESS, has_cookie=credentials_of(request) is not None,
        )  # fmt: skip
        text = msgspec.json.encode(arrival).decode()
        return ((CHECK_HEADER, f"{self._mac('arrival', request.query, text)} {text}"),)

    def arrival_of(self, query: str, header: str) -> Arrival | None:
        """Return the report in the `CHECK_HEADER` of a reply, or None if a stranger has replied."""
        mac, _, text = header.partition(" ")
        if not (header.isascii() and hmac.compare_digest(mac, self._mac("arrival", query, text))):
            return None
        return msgspec.json.decode(text, type=Arrival)

    def record_check(self, arrival: Arrival) -> None:
        """Update `forgeable_url` from the result of an address check."""
        if arrival.is_trusted:
            self.forgeable_url = self.url() if arrival.is_forged else ""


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
