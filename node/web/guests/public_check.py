"""Checks a public address: the node requests it as a phone would, and looks at what arrives."""

import re
from http import HTTPStatus
from urllib.parse import urlsplit

import trio
from websockets.http11 import Response

from node.network.diagnostics import DiagnosticResult
from node.web.api.routes import LIVE_PATH
from node.web.http.proxy import (
    CHECK_HEADER,
    CREDENTIALS_COOKIE,
    FORGED_ADDRESS,
    Arrival,
    ReverseProxy,
)
from transport.broker.dialing import (
    NO_RESPONSE,
    RESPONSE_TIMEOUT_SECONDS,
    STREAM_ERRORS,
    dial_broker,
)
from transport.broker.session import BrokerError, BrokerUrl
from transport.broker.websocket import WebSocketClient

CHECK_NAME = "Public URL"
LOCATION_CHARS_MAX = 100
"""The most of a redirect's target that a message shows, because a stranger may have sent it."""
_SHOWN_LOCATION = re.compile(rf"[\w:/.%~\[\]-]{{1,{LOCATION_CHARS_MAX}}}", re.ASCII)


async def check_public_url(
    proxy: ReverseProxy, port: int, *, is_loopback_only: bool
) -> DiagnosticResult:
    """Return one sentence on whether the public address leads to the guest server at `port`.

    Any node of a cluster may answer. If the proxy asks for a password, the result is neither a
    success nor a failure.
    """
    url, query = proxy.url(), proxy.check_query()
    needs_password = False
    try:
        reply = await _request(url, query)
    except BrokerError as error:
        problem = f"cannot be reached from this computer, because {error}"
    else:
        if arrival := proxy.arrival_of(query, "".join(reply.headers.get_all(CHECK_HEADER))):
            if proxy.url() == url:  # The owner may have changed it meanwhile.
                proxy.record_check(arrival)
            problem = _describe_proxy_fault(arrival, reply.status_code)
        else:
            needs_password = reply.status_code == HTTPStatus.UNAUTHORIZED
            problem = explain_reply(reply, port, is_loopback_only=is_loopback_only)
    works = None if needs_password else not problem
    return DiagnosticResult(CHECK_NAME, works, f"the address {url} {problem or 'works'}")


def _loopback_advice(point: str) -> str:
    """Return advice for the operator of an unattended server, who has started it with options."""
    return f"{point} of 127.0.0.1, or name the proxy's address with --trusted-proxy"


def explain_reply(reply: Response, port: int, *, is_loopback_only: bool = False) -> str:
    """Return what has answered in place of the guest server at `port`, and what to do."""
    point = f"point the proxy at port {port}"
    match status := reply.status_code:
        case HTTPStatus.UNAUTHORIZED:
            answer = "asks for a password"
            advice = "this check has none, so open the link on a phone to try it"
        case 301 | 302 | 303 | 307 | 308:
            target = _SHOWN_LOCATION.match("".join(reply.headers.get_all("Location")[:1]))
            answer = f"redirects to {target[0] if target else 'another address'}"
            advice = (
                "if that is a sign-in page, open the link on a phone to try it; "
                "otherwise remove the redirect, or use the address that it leads to"
            )
        case HTTPStatus.FORBIDDEN:
            answer = "has a proxy that refuses this computer"
            advice = "check its access rules, or open the link on a phone that they allow"
        case HTTPStatus.NOT_FOUND:
            answer = "has a proxy that does not know this name or path"
            advice = f"make it pass all paths of this name to port {port}"
        case HTTPStatus.TOO_MANY_REQUESTS:
            answer, advice = "has a proxy that limits requests", "raise its limit, or try again"
        case HTTPStatus.BAD_GATEWAY | HTTPStatus.SERVICE_UNAVAILABLE | HTTPStatus.GATEWAY_TIMEOUT:
            answer = "has a proxy that cannot reach this table"
            advice = f"{point} of this computer, and check that no firewall is in between"
            if is_loopback_only:
                advice = _loopback_advice(point)
        case HTTPStatus.SWITCHING_PROTOCOLS | HTTPStatus.MISDIRECTED_REQUEST:
            answer, advice = "leads to another server", point
        case _ if HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES:
            answer, advice = "shows another web site", point
        case _:
            answer, advice = "answers with an error", "look for the reason in the proxy's log"
    return f"{answer} (status {status}): {advice}"


def _describe_proxy_fault(arrival: Arrival, status: int) -> str:
    """Return what the proxy has done wrong with the check's request, or ""."""
    if not arrival.is_trusted:
        return (
            "has a proxy that BitCraps does not trust: if it is yours, start BitCraps with "
            f"the trusted proxy {arrival.address}"
        )
    if not arrival.has_name:
        return "has a proxy that changes the name: make it pass the Host header on"
    if not arrival.has_client:
        return "has a proxy that passes no client address: make it set X-Forwarded-For"
    if not arrival.has_cookie:
        return "has a proxy that drops the table's code: make it pass the Cookie header on"
    if status == HTTPStatus.FORBIDDEN:
        return "has a proxy that changes the origin: make it pass the Origin header on"
    if status != HTTPStatus.SWITCHING_PROTOCOLS:
        return "has a proxy that passes no WebSocket: make it pass Upgrade and Connection on"
    return ""


async def _request(url: str, query: str) -> Response:
    """Return the reply to a WebSocket handshake. Raises `BrokerError`."""
    parts = urlsplit(url)
    target = BrokerUrl(parts.hostname or "", parts.port or 443, f"{LIVE_PATH}?{query}")
    cookie = f"{CREDENTIALS_COOKIE}=invite="
    headers = {"Origin": url, "X-Forwarded-For": FORGED_ADDRESS, "Cookie": cookie}
    socket, stream = await dial_broker(target)
    with socket, trio.move_on_after(RESPONSE_TIMEOUT_SECONDS):
        try:
            return await WebSocketClient(target).request(stream, headers)
        except STREAM_ERRORS:
            raise BrokerError("it sent no valid HTTP reply") from None
    raise BrokerError(NO_RESPONSE)
