"""The proxy setting, and certificates. `tests/e2e/test_networks.py` has complete networks."""

import socket
import ssl
import threading
import traceback
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from importlib import import_module
from itertools import chain, repeat

import pytest
import trio

from tests.harness.ports import free_address
from tests.harness.servers import LOOPBACK, Server
from tests.servers import running_tinyproxy
from transport.base import parse_address
from transport.broker.mqtt import connect_broker
from transport.broker.session import BrokerError, Obstacle, parse_broker_url

RELAY = "wss://relay.invalid:8884"


@pytest.fixture(autouse=True)
def no_exceptions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("no_proxy", "nothing.invalid")


@pytest.fixture(scope="module")
def proxy() -> Iterator[Server]:
    with running_tinyproxy(LOOPBACK, "BasicAuth anna hunter2", "ConnectPort 443") as server:
        yield server


async def failure(url: str = RELAY) -> BrokerError:
    with pytest.raises(BrokerError) as caught:
        await connect_broker(parse_broker_url(url)).__aenter__()
    assert "hunter" not in "".join(traceback.format_exception(caught.value))
    return caught.value


@pytest.mark.process
@pytest.mark.needs("tinyproxy")
@pytest.mark.parametrize(
    ("prefix", "problem"),
    [
        ("", "asks for a password"),
        ("http://anna:hunter3@", "refused the user name or password"),
        ("http://anna:12/hunter@2@", "refused the user name or password"),
        ("http://anna:hunter€@", "refused the user name or password"),
        ("anna:hunter%32@", "refused to connect to port 8884 (code 403)"),
    ],
)
async def test_proxy_that_refuses_is_named_without_its_password(
    proxy: Server, monkeypatch: pytest.MonkeyPatch, prefix: str, problem: str
) -> None:
    monkeypatch.setenv("https_proxy", f"{prefix}{proxy.address}/")
    message = str(await failure())
    assert message.startswith(f"the proxy {proxy.address} ")
    assert message.endswith(problem)


@pytest.mark.parametrize(
    "setting", ["https://a:hunter2@b:1", "socks4://b:1", "http://a:hunter2", "a:hunter://@b"]
)
async def test_invalid_setting_is_not_quoted(monkeypatch: pytest.MonkeyPatch, setting: str) -> None:
    monkeypatch.setenv("https_proxy", setting)
    assert "proxy is not set as" in str(await failure())


async def use_scripted_proxy(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, reply: Iterable[bytes], tunnel: str = ""
) -> None:
    """Start a proxy that sends its reply in pieces, and then connects to `tunnel` or closes."""

    async def copy(source: trio.SocketStream, target: trio.SocketStream) -> None:
        async with target:
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                async for data in source:
                    await target.send_all(data)

    async def handle(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        with suppress(trio.BrokenResourceError):
            for piece in reply:
                await trio.sleep(0.02)
                await stream.send_all(piece)
        if tunnel:
            relay = await trio.open_tcp_stream(*parse_address(tunnel))
            nursery.start_soon(copy, stream, relay)
            await copy(relay, stream)

    (listener,) = await nursery.start(partial(trio.serve_tcp, handle, 0, host=LOOPBACK))
    monkeypatch.setenv("https_proxy", f"{LOOPBACK}:{listener.socket.getsockname()[1]}")


@pytest.mark.parametrize(
    ("reply", "problem"),
    [
        ([], "sent no valid HTTP reply"),
        ([b"\5\0\5\0\0\7"], "sent no valid HTTP reply"),
        ([b"hunter2\r\n\r\n"], "sent no valid HTTP reply"),
        (chain([b"HTTP/1.1 200 OK\r\nA: "], repeat(b"a" * 40_000)), "sent no valid HTTP reply"),
        ([b"HTTP/1.1 400 hunter2\r\n\r\n"], "(code 400)"),
        ([b"HTTP/1.1 4", b"07 No\r\n\r\n" + bytes(200_000)], "asks for a password"),
    ],
)
async def test_bad_reply_is_blamed_on_the_proxy(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, reply: Iterable[bytes], problem: str
) -> None:
    await use_scripted_proxy(nursery, monkeypatch, reply)
    error = await failure()
    assert str(error).endswith(problem)
    assert error.obstacle is Obstacle.PROXY


@pytest.mark.process
async def test_tunnel_opens_if_the_reply_arrives_in_pieces(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, mosquitto: Server
) -> None:
    """The relay's certificate is for another name, so this error shows that TLS got through."""
    reply = b"HTTP/1.1 100 Wait\r\n\r\n", b"HTTP/1.0 200 OK\r\n", b"Via: a\r\n", b"\r\n"
    for pieces in reply[1:], reply:
        await use_scripted_proxy(nursery, monkeypatch, pieces, str(mosquitto.address))
        assert "certificate is not trusted" in str(await failure())


@pytest.mark.parametrize("variable", ["ALL_PROXY", "all_proxy", "HTTPS_PROXY"])
async def test_https_proxy_overrides_the_other_variables(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setenv(variable, "gopher://b:1")
    assert "proxy is not set as" in str(await failure())
    await use_scripted_proxy(nursery, monkeypatch, [])
    assert "no valid HTTP reply" in str(await failure())


async def test_failure_mentions_a_proxy_that_is_only_for_http(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def find_nothing(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "unknown name")

    monkeypatch.setattr(socket, "getaddrinfo", find_nothing)
    monkeypatch.setenv("http_proxy", "http://a:hunter2@b:1")
    assert str(await failure()).endswith("a proxy for HTTP but none for HTTPS")
    monkeypatch.setenv("no_proxy", ".invalid")
    assert (await failure()).obstacle is Obstacle.DNS


ANONYMOUS, WITH_PASSWORD = {b"\5\1\0": b"\5\0"}, {b"\5\2\0\2": b"\5\2"}
LOGIN, CONNECT = b"\1\1a\7hunter2", b"\5\1\0\3\x0drelay.invalid\x22\xb4"
TLS_ALERT = b"\x15\3\3\0\2\2\x31"
"""Means "access denied". TLS can read it only if exactly the proxy's reply has been consumed."""


@pytest.mark.parametrize(
    ("login", "replies", "problem"),
    [
        ("", ANONYMOUS | {CONNECT: b"\5\0\0\1" + bytes(6) + TLS_ALERT}, "access denied"),
        ("", ANONYMOUS | {CONNECT: b"\5\0\0\4" + bytes(18) + TLS_ALERT}, "access denied"),
        ("", ANONYMOUS | {CONNECT: b"\5\0\0\3\1a\0\0" + TLS_ALERT}, "access denied"),
        ("", ANONYMOUS | {CONNECT: b"\5"}, "no valid SOCKS 5 reply"),
        ("", {b"\5\1\0": b"HT"}, "no valid SOCKS 5 reply"),
        ("", {b"\5\1\0": b"\5\xff"}, "asks for a password"),
        ("a:hunter2@", WITH_PASSWORD | {LOGIN: b"\1\1"}, "refused the user name"),
        ("a:hunter2@", WITH_PASSWORD | {LOGIN: b"\1\0", CONNECT: b"\5\2\0\1"}, "(code 2)"),
        pytest.param("a" * 256 + "@", WITH_PASSWORD, "more than 255 bytes", id="long"),
    ],
)
async def test_socks_proxy_opens_a_tunnel_or_is_blamed(
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    login: str,
    replies: dict[bytes, bytes],
    problem: str,
) -> None:
    async def handle(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            for request, reply in replies.items():
                assert await stream.receive_some() == request
                for byte in reply:
                    await stream.send_all(bytes([byte]))
            await stream.send_eof()
        await trio.sleep_forever()

    (listener,) = await nursery.start(partial(trio.serve_tcp, handle, 0, host=LOOPBACK))
    port = listener.socket.getsockname()[1]
    monkeypatch.setenv("ALL_PROXY", f"socks5h://{login}{LOOPBACK}:{port}")
    assert problem in str(await failure())


@pytest.mark.slow  # Windows takes 2 s to report a closed port.
async def test_relay_on_this_computer_is_reached_without_the_proxy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    closed = str(free_address())
    monkeypatch.setenv("https_proxy", closed)
    assert str(await failure()).startswith(f"the proxy {closed} cannot be reached")
    assert str(await failure(f"wss://{closed}")) == "it refused the connection"


@pytest.mark.process
async def test_certificate_is_checked_outside_the_event_loop(
    mosquitto: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On Windows and macOS, this function asks the system, which may download certificates."""
    threads = []

    def verify(_: ssl.SSLObject, server_hostname: str) -> None:
        threads.append(threading.current_thread())

    monkeypatch.setattr(import_module("truststore._api"), "_verify_peercerts", verify)
    async with connect_broker(parse_broker_url(mosquitto.url)):
        assert len(threads) == 1
        assert threading.current_thread() not in threads


@pytest.mark.process
async def test_certificate_for_another_name_is_refused(mosquitto: Server) -> None:
    error = await failure(mosquitto.url.replace(LOOPBACK, "localhost"))
    assert "certificate is not trusted" in str(error)
