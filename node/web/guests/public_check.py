"""Checks a public address: the node requests it as a phone would, and looks at what arrives."""

import secrets
from http import HTTPStatus
from urllib.parse import urlsplit

import trio

from node.network.diagnostics import DiagnosticResult
from node.views.lobby import PROXY
from node.web.api.routes import LIVE_PATH
from node.web.http.proxy import FORGED_ADDRESS, ReverseProxy
from node.web.http.server import HttpRequest, has_own_host
from transport.broker.dialing import (
    NO_RESPONSE,
    RESPONSE_TIMEOUT_SECONDS,
    STREAM_ERRORS,
    dial_broker,
)
from transport.broker.session import BrokerError, BrokerUrl
from transport.broker.websocket import WebSocketClient

CHECK_NAME = "Public URL"


async def check_public_url(proxy: ReverseProxy, port: int) -> DiagnosticResult:
    """Return one sentence on whether the public address leads to the guest server at `port`."""
    url, query = proxy.url(), f"check={secrets.token_hex(16)}"
    with proxy.expecting(query) as arrivals:
        try:
            status = await _request(url, query)
        except BrokerError as error:
            problem = f"cannot be reached from this computer, because {error}"
        else:
            if arrivals:
                if proxy.url() == url:  # The owner may have changed it meanwhile.
                    proxy.record_check(arrivals[0])
                problem = _problem_of(proxy, arrivals[0], status)
            else:
                problem = (
                    f"does not lead to this table (status {status}): point the proxy at port {port}"
                )
    return DiagnosticResult(CHECK_NAME, not problem, f"the address {url} {problem or 'works'}")


def _problem_of(proxy: ReverseProxy, arrival: HttpRequest, status: int) -> str:
    """Return what the proxy has done wrong with the check's request, or ""."""
    if not proxy.has_address(arrival.address):
        return (
            "has a proxy that BitCraps does not trust: if it is yours, start BitCraps with "
            f"the trusted proxy {arrival.address}"
        )
    if not has_own_host(proxy.resolve(arrival)):
        return "has a proxy that changes the name: make it pass the Host header on"
    if proxy.client_address(arrival) == PROXY:
        return "has a proxy that passes no client address: make it set X-Forwarded-For"
    if "authorization" not in arrival.headers:
        return "has a proxy that drops the table's code: make it pass the Authorization header on"
    if status == HTTPStatus.FORBIDDEN:
        return "has a proxy that changes the origin: make it pass the Origin header on"
    if status != HTTPStatus.SWITCHING_PROTOCOLS:
        return "has a proxy that passes no WebSocket: make it pass Upgrade and Connection on"
    return ""


async def _request(url: str, query: str) -> int:
    """Return the status of the reply to a WebSocket handshake. Raises `BrokerError`."""
    parts = urlsplit(url)
    target = BrokerUrl(parts.hostname or "", parts.port or 443, f"{LIVE_PATH}?{query}")
    headers = {"Origin": url, "X-Forwarded-For": FORGED_ADDRESS, "Authorization": "Guest invite="}
    socket, stream = await dial_broker(target)
    with socket, trio.move_on_after(RESPONSE_TIMEOUT_SECONDS):
        try:
            return (await WebSocketClient(target).request(stream, headers)).status_code
        except STREAM_ERRORS:
            raise BrokerError("it sent no valid HTTP reply") from None
    raise BrokerError(NO_RESPONSE)
