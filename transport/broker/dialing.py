"""Open the connection to a broker: name lookup, the system's proxy, TCP and TLS.

This is the only code that uses a proxy. No message quotes a proxy's setting or its reply, because
either may contain the password.
"""

import os
import ssl
import urllib.request
from base64 import b64encode
from contextlib import ExitStack
from urllib.parse import unquote_to_bytes, urlsplit

import h11
import trio
import truststore
from websockets.exceptions import InvalidStatus, WebSocketException

from transport.base import Address, LinkFault, LinkRefused
from transport.broker.session import BrokerError, BrokerUrl, Obstacle
from transport.dns import LOOKUP_TIMEOUT_SECONDS, NameLookupError, look_up
from transport.endpoint import dial_first
from transport.forking import keep_from_forks
from transport.http import http_connection

RESPONSE_TIMEOUT_SECONDS = 5
"""Time limit for connecting, for the TLS handshake, and for each response of the broker."""
NO_RESPONSE = f"it did not respond within {RESPONSE_TIMEOUT_SECONDS} s"
PROXY_TIMEOUT_SECONDS = LOOKUP_TIMEOUT_SECONDS + RESPONSE_TIMEOUT_SECONDS
"""Time limit for a proxy, which has to look up the broker's name and then connect."""
STREAM_ERRORS = (OSError, trio.BrokenResourceError, trio.ClosedResourceError, WebSocketException)
NO_PASSWORD, WRONG_PASSWORD = "asks for a password", "refused the user name or password"
SOCKS_SCHEMES = ("socks", "socks5", "socks5h")
SOCKS_FIELD_BYTES_MAX = 255
"""SOCKS 5 gives the length of a name or password in one byte."""


def describe(error: BaseException) -> str:
    """Return the reason for a failure of the network, TLS or WebSocket layer."""
    while error.__cause__ is not None and not isinstance(error, WebSocketException):
        error = error.__cause__
    match error:
        case BaseExceptionGroup():
            return describe(error.exceptions[0])
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted ({getattr(error, 'verify_message', error)})"
        case ssl.SSLError(reason="WRONG_VERSION_NUMBER" | "RECORD_LAYER_FAILURE"):
            return "it does not use TLS (https) on that port"
        case ssl.SSLError(reason=str(reason)):
            return f"the TLS connection failed ({reason.lower().replace('_', ' ')})"
        case ConnectionRefusedError():
            return "it refused the connection"
        case InvalidStatus():
            return f"it answered with HTTP status {error.response.status_code}"
        case WebSocketException():
            return "it does not follow the WebSocket protocol"
        case OSError(strerror=str(reason)):
            return f"the connection failed ({reason})"
        case _:
            return "the connection was lost"


async def dial_broker(url: BrokerUrl) -> tuple[trio.socket.SocketType, trio.abc.Stream]:
    """Return a connected socket, which the caller must close, and the stream that runs over it.

    TLS is set up in a thread with its own event loop, because several steps block: reading the
    system's proxy settings and certificates, and on Windows and macOS the check of a certificate,
    which may download others. After a cancellation, the thread ends within its time limits.

    Raises:
        BrokerError: The broker cannot be reached, or is not trusted.
    """
    try:
        if url.is_secure:
            return await trio.to_thread.run_sync(trio.run, _dial_tls, url, abandon_on_cancel=True)
        tcp = await _dial_directly(Address(url.host, url.port))
    except NameLookupError as error:
        raise BrokerError(str(error), Obstacle.DNS) from None
    return tcp.socket, tcp


async def _dial_tls(url: BrokerUrl) -> tuple[trio.socket.SocketType, trio.abc.Stream]:
    address = Address(url.host, url.port)
    tcp = await _dial_as_configured(address)
    with ExitStack() as on_failure:
        on_failure.enter_context(tcp.socket)
        tls = trio.SSLStream(tcp, _tls_context(), server_hostname=url.host, https_compatible=True)
        try:
            with trio.fail_after(RESPONSE_TIMEOUT_SECONDS):
                await tls.do_handshake()
        except trio.TooSlowError:
            raise BrokerError(f"it accepted the connection, but {NO_RESPONSE}") from None
        except STREAM_ERRORS as error:
            raise BrokerError(describe(error)) from None
        trio.from_thread.check_cancelled()
        on_failure.pop_all()
    return tcp.socket, tls


async def _dial_as_configured(address: Address) -> trio.SocketStream:
    """Connect directly or through a proxy. The variables have the same precedence as in curl."""
    proxies = urllib.request.getproxies()
    is_local = address.is_loopback or not address.is_routable
    if not proxies or is_local or urllib.request.proxy_bypass(str(address)):
        return await _dial_directly(address)
    if setting := proxies.get("https") or proxies.get("all"):
        return await _dial_through(setting, address)
    try:
        return await _dial_directly(address)
    except (BrokerError, NameLookupError) as error:
        if "http" not in proxies:
            raise
        message = f"{error}, and this computer has a proxy for HTTP but none for HTTPS"
        raise BrokerError(message, Obstacle.PROXY) from None


def _tls_context() -> ssl.SSLContext:
    """Trust the system's authorities, and those in the file that `SSL_CERT_FILE` names."""
    context = truststore.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if ca_file := os.environ.get("SSL_CERT_FILE"):
            context.load_verify_locations(ca_file)
    except OSError as error:
        raise BrokerError(f"SSL_CERT_FILE cannot be read ({error.strerror})") from None
    return context


async def _dial_directly(address: Address) -> trio.SocketStream:
    async def attempt(found: Address) -> trio.SocketStream:
        try:
            with trio.move_on_after(RESPONSE_TIMEOUT_SECONDS):
                stream = await trio.open_tcp_stream(*found)
                keep_from_forks(stream.socket)
                return stream
        except OSError as error:
            raise LinkRefused(LinkFault.BROKEN, describe(error)) from None
        raise LinkRefused(LinkFault.BROKEN, NO_RESPONSE)

    try:
        return await dial_first(await look_up(address), attempt)
    except LinkRefused as error:
        raise BrokerError(error.detail, None if address.is_loopback else Obstacle.PORT) from None


async def _dial_through(setting: str, address: Address) -> trio.SocketStream:
    """Open a tunnel through the proxy `[SCHEME://][USER:PASSWORD@]HOST[:PORT]`."""
    scheme, _, rest = setting.strip().rpartition("://")
    login, _, authority = rest.rpartition("@")  # People do not escape a password's "@" or "/".
    is_socks = scheme.lower() in SOCKS_SCHEMES
    try:
        parts = urlsplit(f"//{authority}")
        proxy = Address(parts.hostname or "", parts.port or (1080 if is_socks else 80))
    except ValueError:
        proxy = None
    if proxy is None or scheme.lower() not in {"", "http", *SOCKS_SCHEMES}:
        message = "this computer's proxy is not set as http://HOST:PORT or socks5://HOST:PORT"
        raise BrokerError(message, Obstacle.PROXY)
    try:
        tcp = await _dial_directly(proxy)
    except BrokerError as error:
        message = f"the proxy {proxy} cannot be reached, because {error}"
        raise BrokerError(message, Obstacle.PROXY) from None
    user, _, password = unquote_to_bytes(os.fsencode(login)).partition(b":")
    request_tunnel = _request_socks_tunnel if is_socks else _request_http_tunnel
    with ExitStack() as on_failure:
        on_failure.enter_context(tcp.socket)
        obstacle = Obstacle.PROXY
        try:
            with trio.fail_after(PROXY_TIMEOUT_SECONDS):
                await request_tunnel(tcp, address, user, password)
        except BrokerError as error:
            problem, obstacle = str(error), error.obstacle or obstacle
        except trio.TooSlowError:
            problem = f"opened no connection within {PROXY_TIMEOUT_SECONDS} s"
        except (h11.RemoteProtocolError, *STREAM_ERRORS):
            problem = f"sent no valid {'SOCKS 5' if is_socks else 'HTTP'} reply"
        else:
            on_failure.pop_all()
            return tcp
    raise BrokerError(f"the proxy {proxy} {problem}", obstacle)


async def _request_http_tunnel(
    tcp: trio.SocketStream, address: Address, user: bytes, password: bytes
) -> None:
    """Ask an HTTP proxy for a tunnel to `address`. Raises `BrokerError` if it refuses.

    The request is CONNECT (RFC 9110, section 9.3.6). h11 limits the size of the reply's headers. No
    tunnel data can follow them yet, because in TLS the client sends first.
    """
    http, headers = http_connection(h11.CLIENT), [("Host", str(address))]
    if user or password:
        token = b64encode(user + b":" + password).decode()
        headers.append(("Proxy-Authorization", f"Basic {token}"))
    request = h11.Request(method="CONNECT", target=str(address), headers=headers)
    await tcp.send_all(http.send(request))
    while not isinstance(event := http.next_event(), h11.Response):
        if event is h11.NEED_DATA:
            http.receive_data(await tcp.receive_some())
    code = event.status_code
    if code in {401, 407}:
        raise BrokerError(WRONG_PASSWORD if user or password else NO_PASSWORD)
    if code in range(500, 600):
        raise BrokerError(f"could not connect to it (code {code})", Obstacle.PORT)
    if code not in range(200, 300):
        problem = f"refused to connect to port {address.port} (code {code})"
        raise BrokerError(problem, Obstacle.PORT if code == 403 else None)


async def _request_socks_tunnel(
    tcp: trio.SocketStream, address: Address, user: bytes, password: bytes
) -> None:
    """Ask a SOCKS 5 proxy for a tunnel (RFC 1928 and 1929). Raises `BrokerError` if it refuses.

    The proxy looks up the name, because a network that needs a proxy may have no DNS.
    """
    version, login_version, connect = 5, 1, 1
    anonymous, with_password = 0, 2
    ipv4, name, ipv6 = 1, 3, 4

    methods = [anonymous, with_password] if user else [anonymous]
    await tcp.send_all(bytes([version, len(methods), *methods]))
    reply_version, method = await _receive_exactly(tcp, 2)
    if reply_version != version:
        raise trio.BrokenResourceError
    if method not in methods:
        raise BrokerError(WRONG_PASSWORD if user else NO_PASSWORD)
    if method == with_password:
        await tcp.send_all(bytes([login_version]) + _socks_field(user) + _socks_field(password))
        _, code = await _receive_exactly(tcp, 2)
        if code:
            raise BrokerError(WRONG_PASSWORD)

    target = _socks_field(address.host.encode()) + address.port.to_bytes(2)
    await tcp.send_all(bytes([version, connect, 0, name]) + target)
    _, code, _, kind = await _receive_exactly(tcp, 4)
    if code:
        raise BrokerError(f"could not connect to it (code {code})", Obstacle.PORT)
    host_bytes = {ipv4: 4, ipv6: 16}.get(kind) or ord(await _receive_exactly(tcp, 1))
    await _receive_exactly(tcp, host_bytes + 2)  # The proxy's own address and port.


def _socks_field(value: bytes) -> bytes:
    if len(value) > SOCKS_FIELD_BYTES_MAX:
        raise BrokerError(f"takes no name or password of more than {SOCKS_FIELD_BYTES_MAX} bytes")
    return bytes([len(value)]) + value


async def _receive_exactly(tcp: trio.SocketStream, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (piece := await tcp.receive_some(size - len(data))):
            raise trio.BrokenResourceError
        data += piece
    return data
