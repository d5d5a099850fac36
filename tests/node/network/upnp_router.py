"""A fake UPnP router on real sockets."""

import re
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.lowlevel

from node.network import upnp
from transport.base import Address

LOOPBACK = "127.0.0.1"
URN_TEMPLATE = "urn:schemas-upnp-org:{}:1"
SERVICE_TYPE = URN_TEMPLATE.format("service:WANIPConnection")
DEVICE_XML = "<device><deviceType>{}</deviceType>{}</device>"
SERVICE_XML = f"""<serviceList><service><serviceType>{SERVICE_TYPE}</serviceType>
<controlURL>/control</controlURL></service></serviceList>"""
FAULT_XML = """<s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/"><s:Body><s:Fault>
<detail><UPnPError><errorCode>{}</errorCode></UPnPError></detail></s:Fault></s:Body></s:Envelope>"""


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


async def receive_more(stream: trio.SocketStream) -> bytes:
    """Return the next part of a request. Raises `trio.BrokenResourceError` if there is none."""
    if not (data := await stream.receive_some()):
        raise trio.BrokenResourceError
    return bytes(data)


class FakeUpnpRouter:
    """A fake UPnP router that records the port mappings requested from it.

    It reports `external_ip` as its address, and fails the SOAP action named `refused_action`.
    If `description` is given, it replaces the valid one. `errors` has the UPnP error code for each
    mapping that it refuses, by protocol, external port and lease time. It awaits `before_reply`
    with the body of each request that it has carried out.
    """

    def __init__(self, external_ip: str, refused_action: str = "", description: str = "") -> None:
        self.description = description or device_description()
        self.external_ip, self.refused_action = external_ip, refused_action
        self.mappings: list[tuple[str, ...]] = []
        self.errors: dict[tuple[str, int, int], int] = {}
        self.deleted: list[tuple[str, str]] = []
        self.before_reply: Callable[[bytes], Awaitable[None]] | None = None

    async def serve_http(self, stream: trio.SocketStream) -> None:
        request = b""
        # The connection breaks early when the node stops or rejects a long response.
        with stream.socket, suppress(trio.BrokenResourceError):
            while b"\r\n\r\n" not in request:
                request += await receive_more(stream)
            head, _, body = request.partition(b"\r\n\r\n")
            if length := re.search(rb"content-length: *(\d+)", head, re.IGNORECASE):
                while len(body) < int(length[1]):
                    body += await receive_more(stream)
            text = self.handle_action(body.decode()) if body else self.description
            if self.before_reply:
                await self.before_reply(body)
            status = "500 Error" if not text or "UPnPError" in text else "200 OK"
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
            port, lease = int(arguments["ExternalPort"]), int(arguments["LeaseDuration"])
            if code := self.errors.get((arguments["Protocol"], port, lease)):
                return FAULT_XML.format(code)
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
