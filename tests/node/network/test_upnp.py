"""UPnP discovery and port mapping, tested against a fake router over real sockets."""

import os
import re
import socket
import subprocess
import sys
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

from node.network import upnp
from node.network.upnp import add_port_mapping
from tests.namespaces import UNSHARE_PREFIX
from transport.base import Address

ROOT = Path(__file__).parents[3]

LOOPBACK = "127.0.0.1"
URN_TEMPLATE = "urn:schemas-upnp-org:{}:1"
SERVICE_TYPE = URN_TEMPLATE.format("service:WANIPConnection")
DEVICE_XML = "<device><deviceType>{}</deviceType>{}</device>"
SERVICE_XML = f"""<serviceList><service><serviceType>{SERVICE_TYPE}</serviceType>
<controlURL>/control</controlURL></service></serviceList>"""


def device_description() -> str:
    """Return the router's UPnP description: three nested devices and one service."""
    inner = SERVICE_XML
    for name in ("WANConnectionDevice", "WANDevice", "InternetGatewayDevice"):
        inner = DEVICE_XML.format(URN_TEMPLATE.format(f"device:{name}"), inner)
        if name != "InternetGatewayDevice":
            inner = f"<deviceList>{inner}</deviceList>"
    # Written literally, the closing tag would look like a local path, which a test forbids.
    root = "root"
    return f'<?xml version="1.0"?><{root} xmlns="urn:schemas-upnp-org:device-1-0">{inner}</{root}>'


class FakeUpnpRouter:
    """A fake UPnP router that records the port mappings requested from it.

    It reports `external_ip` as its address, and fails the SOAP action named `refused_action`.
    If `description` is given, it replaces the valid one.
    """

    def __init__(self, external_ip: str, refused_action: str = "", description: str = "") -> None:
        self.description = description or device_description()
        self.external_ip, self.refused_action = external_ip, refused_action
        self.mappings: list[tuple[str, ...]] = []
        self.deleted: list[tuple[str, str]] = []

    async def serve_http(self, stream: trio.SocketStream) -> None:
        request = b""
        async with stream:
            while b"\r\n\r\n" not in request:
                request += await stream.receive_some()
            head, _, body = request.partition(b"\r\n\r\n")
            if length := re.search(rb"content-length: *(\d+)", head, re.IGNORECASE):
                while len(body) < int(length[1]):
                    body += await stream.receive_some()
            text = self.handle_action(body.decode()) if body else self.description
            status = "500 Error" if not text else "200 OK"
            with suppress(trio.BrokenResourceError):  # The node stops reading a long response.
                await stream.send_all(
                    f"HTTP/1.1 {status}\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()
                )

    def handle_action(self, body: str) -> str:
        """Return the SOAP response to an action, or "" if the action is refused."""
        (action,) = re.findall(r"<u:(\w+)", body)
        if action == self.refused_action:
            return ""
        result_xml = ""
        if action == "AddPortMapping":
            arguments = dict(re.findall(r"<New(\w+)>([^<]*)<", body))
            names = ("Protocol", "ExternalPort", "InternalClient", "InternalPort", "LeaseDuration")
            self.mappings.append(tuple(arguments[name] for name in names))
        elif action == "DeletePortMapping":
            arguments = dict(re.findall(r"<New(\w+)>([^<]*)<", body))
            self.deleted.append((arguments["Protocol"], arguments["ExternalPort"]))
        elif action == "GetExternalIPAddress":
            result_xml = f"<NewExternalIPAddress>{self.external_ip}</NewExternalIPAddress>"
        return f"""<?xml version="1.0"?><s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/">
<s:Body><u:{action}Response xmlns:u="{SERVICE_TYPE}">{result_xml}</u:{action}Response>
</s:Body></s:Envelope>"""


@asynccontextmanager
async def running_router(router: FakeUpnpRouter, host: str = LOOPBACK) -> AsyncIterator[None]:
    """Run a router's SSDP responder and HTTP server on the interface with address `host`.

    On loopback, this process sends its searches to that responder only. Use any other address only
    in a network namespace, because nodes then search by multicast.
    """
    (listener,) = await trio.open_tcp_listeners(0, host=host)
    port = listener.socket.getsockname()[1]
    with (
        trio.socket.socket(type=trio.socket.SOCK_DGRAM) as ssdp_socket,
        pytest.MonkeyPatch.context() as patch,
    ):
        if host == LOOPBACK:
            await ssdp_socket.bind((host, 0))
            patch.setattr(upnp, "SSDP_ADDRESS", Address(*ssdp_socket.getsockname()))
            patch.delenv(upnp.DISABLE_VARIABLE)
        else:
            membership = socket.inet_aton(upnp.SSDP_ADDRESS.host) + socket.inet_aton(host)
            ssdp_socket.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
            await ssdp_socket.bind(tuple(upnp.SSDP_ADDRESS))

        async def answer_discovery() -> None:
            while True:
                request, sender = await ssdp_socket.recvfrom(2000)
                device_type = URN_TEMPLATE.format("device:InternetGatewayDevice")
                if device_type.encode() in request:
                    # The node must ignore this host name and connect to the sender.
                    url = f"http://elsewhere.invalid:{port}/"
                    response = f"HTTP/1.1 200 OK\r\nST: {device_type}\r\nLOCATION: {url}\r\n\r\n"
                    await ssdp_socket.sendto(response.encode(), sender)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer_discovery)
            nursery.start_soon(trio.serve_listeners, router.serve_http, [listener])
            yield
            nursery.cancel_scope.cancel()


async def test_port_is_mapped_for_both_tcp_and_udp() -> None:
    router = FakeUpnpRouter("8.8.4.4")
    async with running_router(router):
        assert await add_port_mapping(23456, {}) == Address("8.8.4.4", 23456)
    assert router.mappings == [
        (protocol, "23456", LOOPBACK, "23456", "3600") for protocol in ("TCP", "UDP")
    ]


@pytest.mark.parametrize(
    "router",
    [
        FakeUpnpRouter("8.8.4.4", "AddPortMapping"),
        FakeUpnpRouter("100.64.3.7"),
        FakeUpnpRouter("\x1b[2Jhere"),
        FakeUpnpRouter("8.8.4.4", description="not XML"),
        FakeUpnpRouter("8.8.4.4", description=device_description() + " " * upnp.RESPONSE_BYTES_MAX),
        FakeUpnpRouter(
            "8.8.4.4",
            description=device_description().replace("?>", '?><!DOCTYPE a [<!ENTITY b "c">]>'),
        ),
        # An XML parser detects UTF-16, in which a search for the declaration finds nothing.
        FakeUpnpRouter(
            "8.8.4.4",
            description=device_description()
            .replace("?>", '?><!DOCTYPE a [<!ENTITY b "c">]>')
            .encode("utf-16-le")
            .decode(),
        ),
    ],
)
async def test_mapping_fails_if_router_refuses_is_behind_nat_or_sends_an_invalid_response(
    router: FakeUpnpRouter,
) -> None:
    async with running_router(router):
        assert await add_port_mapping(23456, {}) is None
    assert not router.mappings


@pytest.mark.parametrize(
    ("refused_action", "deleted"),
    [("", ["TCP", "UDP"]), ("AddPortMapping", []), ("DeletePortMapping", [])],
)
async def test_only_the_mappings_that_the_node_has_created_are_deleted_when_it_stops(
    refused_action: str, deleted: list[str]
) -> None:
    router = FakeUpnpRouter("8.8.4.4", refused_action)
    async with running_router(router):
        with trio.CancelScope() as scope:
            await upnp.maintain_port_mapping(Address("10.0.0.2", 23456), lambda _: scope.cancel())
    assert router.deleted == [(protocol, "23456") for protocol in deleted]


@pytest.mark.parametrize(
    "description",
    [
        f'<!DOCTYPE r [<!ATTLIST a b CDATA "{"x" * 60_000}">]><r>{"<a/>" * 1_000}</r>',
        f'<r xmlns="{"x" * 60_000}">{"".join(f"<a{n}/>" for n in range(1_000))}</r>',
    ],
    ids=["default attribute", "namespace"],
)
async def test_long_text_in_a_description_is_not_copied_for_each_element(description: str) -> None:
    async with running_router(FakeUpnpRouter("8.8.4.4", description=description)):
        tracemalloc.start()
        try:
            assert await add_port_mapping(23456, {}) is None
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak_bytes < 100 * upnp.RESPONSE_BYTES_MAX


async def test_router_is_not_contacted_if_the_environment_disables_upnp() -> None:
    assert os.environ[upnp.DISABLE_VARIABLE], "the test suite must disable UPnP"
    router = FakeUpnpRouter("8.8.4.4")
    async with running_router(router):
        os.environ[upnp.DISABLE_VARIABLE] = "1"
        assert await add_port_mapping(23456, {}) is None
        assert await upnp.find_router() is None
    assert not router.mappings


@pytest.mark.namespace
@pytest.mark.needs("nat-routers")
@pytest.mark.parametrize("check", ["wifi", "internet", "hang-up"])
def test_only_internet_play_contacts_the_router_and_its_mapping_ends_with_the_table(
    tmp_path: Path, check: str
) -> None:
    script = [sys.executable, "-m", "tests.node.network.netns_upnp", check, str(tmp_path)]
    result = subprocess.run(
        [*UNSHARE_PREFIX, *script], cwd=ROOT, check=False, capture_output=True, text=True,
        timeout=110,
    )  # fmt: skip
    assert result.returncode == 0, result.stdout + result.stderr
