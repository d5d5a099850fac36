"""UPnP port mapping on the local NAT router (UPnP Device Architecture 1.1, sections 1 to 3).

Only a table with internet play uses it. A game on the local network sends nothing to the router.

The node finds the router by multicast (SSDP), reads its description over HTTP, and calls three SOAP
actions of its WANIPConnection or WANPPPConnection service. Any device on the LAN can respond, so
responses are limited in size and time, and the node connects only to the device that responded.

If the router does not support UPnP, members can still connect through any one member that is
reachable (PROTOCOL 14.2, 14.3).
"""

import ipaddress
import logging
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import islice
from urllib.parse import urljoin, urlsplit
from xml.etree import ElementTree as ET
from xml.parsers import expat

import msgspec
import trio

from node.errors import printable_line
from node.network.mdns import LAN_POLL_SECONDS, lan_address
from transport.base import Address
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

DISABLE_VARIABLE = "BITCRAPS_NO_UPNP"
"""If this environment variable is not empty, the node sends nothing to the router."""
SSDP_ADDRESS = Address("239.255.255.250", 1900)
DISCOVERY_SECONDS = 1.2
"""How long to wait for a router to respond to a search. It may delay its response by one second."""
TIMEOUT_SECONDS = 10
"""Time limit for the exchange with a router, which normally consists of four requests."""
CLOSE_SECONDS = 2
"""How long a closing table waits for a requested mapping, and then again for the deletions."""
RESPONSE_BYTES_MAX = 128 * 1024
"""Limit on one response. The largest is the router's description, which has a few kilobytes."""
LEASE_SECONDS = 3_600
"""Lease time of a port mapping. If this node crashes, the router deletes the mapping after this
long. A router's restart can delete it earlier.
"""
SERVICES_MAX = 8
"""How many connection services are tried. Each takes a pass over the description's base URL."""
EXTERNAL_PORTS_MAX = 8
"""How many external ports are tried. Other nodes behind the router may have taken the first."""
_CONFLICT_ERRORS = {"718", "729"}
"""ConflictInMappingEntry and ConflictWithOtherMechanisms (WANIPConnection:2, AddPortMapping)."""
_LEASE_ERRORS = {"725", "402", "501"}
"""OnlyPermanentLeasesSupported, and the general errors that a router may send in its place."""
_FAILURES = OSError, ValueError, trio.BrokenResourceError
_SERVICE_TYPE = re.compile(r"urn:schemas-upnp-org:service:WAN(IP|PPP)Connection:\d")


class _RefusedError(ValueError):
    """A response with a status other than 200. `code` is its UPnP error code, or ""."""

    def __init__(self, status: int, content: bytes) -> None:
        found = re.search(rb"errorCode>\s*(\d{3})\s*<", content)
        self.code = found[1].decode() if found else ""
        reason = f"error {self.code}" if self.code else f"status {status}"
        super().__init__(f"the router responded with {reason}")


class _Router(msgspec.Struct, frozen=True):
    """A router's IPv4 address, and this computer's address on the same network."""

    host: str
    local_host: str


class _Service(msgspec.Struct, frozen=True):
    """A router's connection service of the type `kind`, whose control URL is `url`."""

    router: _Router
    url: str
    kind: str

    async def call(self, action: str, **arguments: object) -> ET.Element:
        """Call a SOAP action, and return the response. Raises like `_fetch`."""
        fields = "".join(f"<New{name}>{value}</New{name}>" for name, value in arguments.items())
        body = (
            '<?xml version="1.0"?><s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/" '
            's:encodingStyle="http://schemas.xmlsoap.org/soap/encoding/">'
            f'<s:Body><u:{action} xmlns:u="{self.kind}">{fields}</u:{action}></s:Body></s:Envelope>'
        )
        return await _fetch(self.router, self.url, f"{self.kind}#{action}", body.encode())


_Mappings = dict[tuple[str, int], _Service]
"""The service that has made each mapping, by protocol (TCP, UDP) and external port."""


async def maintain_port_mapping(
    listen: Address, on_change: Callable[[Address | None], None]
) -> None:
    """Keep a UPnP port mapping open until cancelled, and then delete it.

    The mapping is renewed after half of its lease, and replaced whenever the LAN address changes.

    Args:
        listen: The address on which this node listens.
        on_change: Called after each attempt with the external address, or None if it failed.
    """
    while True:
        address, renew_at = lan_address(listen), trio.current_time()
        created: _Mappings = {}
        try:
            while lan_address(listen) == address:
                if trio.current_time() >= renew_at:
                    on_change(address and await add_port_mapping(listen.port, created))
                    renew_at = trio.current_time() + LEASE_SECONDS / 2
                await wait_for_tick(LAN_POLL_SECONDS)
        finally:
            with trio.move_on_after(CLOSE_SECONDS, shield=True):
                for (protocol, external_port), service in created.items():
                    with suppress(*_FAILURES):
                        await service.call(
                            "DeletePortMapping", RemoteHost="", ExternalPort=external_port,
                            Protocol=protocol,
                        )  # fmt: skip


async def add_port_mapping(port: int, created: _Mappings) -> Address | None:
    """Map a TCP and UDP port on the router to this computer, and return the external address.

    Args:
        port: This computer's port. The external port is the same, unless that is taken.
        created: This node's mappings, which the call updates. Only these may be deleted later,
            because a port that the router has refused can belong to another computer.

    Returns:
        None if no router created the mapping, or if the router is itself behind another NAT.
    """
    return await _ask_router(partial(_map_port, port=port, created=created), port)


async def find_router() -> str | None:
    """Return the external IP address of a UPnP router, or None if there is none. Maps no port."""
    return await _ask_router(_external_host, port=0)


async def _ask_router[T](request: Callable[[_Service], Awaitable[T]], port: int) -> T | None:
    """Return the result of `request` from the first service that grants it, or log the failure."""
    if os.environ.get(DISABLE_VARIABLE):
        return None
    reason = "the router did not respond in time"
    with trio.move_on_after(TIMEOUT_SECONDS):
        try:
            router, location = await _discover()
            description = await _fetch(router, location)
            reason = "the router has no connection service"
            # A DSL router lists both kinds of service, and only one of them is connected.
            for service in islice(_services_in(description, router, location), SERVICES_MAX):
                try:
                    return await request(service)
                except ValueError as error:
                    reason = str(error)
        except _FAILURES as error:
            reason = str(error)
    log.info("UPnP port mapping failed port=%d reason=%s", port, printable_line(reason[:200]))
    return None


def _services_in(description: ET.Element, router: _Router, location: str) -> Iterator[_Service]:
    base = description.findtext("URLBase", "").strip() or location
    for service in description.iterfind(".//service"):
        kind = service.findtext("serviceType", "").strip()
        if _SERVICE_TYPE.fullmatch(kind):
            yield _Service(router, urljoin(base, service.findtext("controlURL", "").strip()), kind)


async def _discover() -> tuple[_Router, str]:
    """Return the first router that responds to a search, and the URL of its description."""
    # Routers that implement version 2 also respond to a search for version 1.
    device = "urn:schemas-upnp-org:device:InternetGatewayDevice:1"
    search = (
        f'M-SEARCH * HTTP/1.1\r\nHOST: {SSDP_ADDRESS}\r\nMAN: "ssdp:discover"\r\nMX: 1\r\n'
        f"ST: {device}\r\n\r\n"
    )
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as udp:
        for _ in range(2):  # One datagram may be lost.
            await udp.sendto(search.encode(), tuple(SSDP_ADDRESS))
        with trio.move_on_after(DISCOVERY_SECONDS):
            while True:
                data, sender = await udp.recvfrom(RESPONSE_BYTES_MAX)
                location = re.search(rb"(?im)^location: *([!-~]+)", data)
                # Some televisions and lamps respond to every search.
                if location and b":InternetGatewayDevice:" in data:
                    await udp.connect(sender)  # This selects the local address that faces it.
                    return _Router(sender[0], udp.getsockname()[0]), location[1].decode()
    raise ValueError("no router responded")


async def _external_host(service: _Service) -> str:
    """Return the router's external IP address. Raises like `_fetch`, also if there is none."""
    response = await service.call("GetExternalIPAddress")
    host = ipaddress.IPv4Address(response.findtext(".//NewExternalIPAddress", "").strip())
    if host.is_unspecified:
        raise ValueError("the router is not connected")
    return str(host)


async def _map_port(service: _Service, port: int, created: _Mappings) -> Address:
    """Do the work of `add_port_mapping` with one service. Raises like `_fetch`."""
    host = await _external_host(service)
    if not Address(host, port).is_routable:
        raise ValueError(f"the router is behind another NAT, at {host}")
    candidates = range(port, 1 << 16)[:EXTERNAL_PORTS_MAX]
    # A renewal starts with the port that the other players know.
    for external_port in sorted(candidates, key=lambda each: ("UDP", each) not in created):
        for protocol in ("TCP", "UDP"):
            try:
                await _add_mapping(service, protocol, external_port, port, created)
            except _RefusedError as error:
                if error.code not in _CONFLICT_ERRORS:
                    raise
                break
        else:
            return Address(host, external_port)
    raise ValueError(f"the external ports {port} to {candidates[-1]} are taken")


@asynccontextmanager
async def _delayed_cancellation(seconds: float) -> AsyncIterator[None]:
    """Let the block run for up to `seconds` after a cancellation that arrives while it runs."""
    await trio.lowlevel.checkpoint_if_cancelled()
    block = trio.CancelScope(shield=True)

    async def set_deadline_when_cancelled() -> None:
        try:
            await trio.sleep_forever()
        finally:
            block.deadline = trio.current_time() + seconds

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(set_deadline_when_cancelled)
            with block:
                yield
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:  # Callers catch the block's own exception, not a group.
        _, from_block = group.split(trio.Cancelled)
        raise (from_block or group).exceptions[0] from None


async def _add_mapping(
    service: _Service, protocol: str, external_port: int, port: int, created: _Mappings
) -> None:
    """Add one mapping, which is permanent if the router refuses a lease. Raises like `_fetch`."""

    async def add(lease_seconds: int) -> None:
        # Only the response tells whether there is a mapping that this node must delete.
        async with _delayed_cancellation(CLOSE_SECONDS):
            try:
                await service.call(
                    "AddPortMapping", RemoteHost="", ExternalPort=external_port, Protocol=protocol,
                    InternalPort=port, InternalClient=service.router.local_host, Enabled=1,
                    PortMappingDescription="BitCraps", LeaseDuration=lease_seconds,
                )  # fmt: skip
            except _RefusedError as error:
                if error.code in _CONFLICT_ERRORS:
                    created.pop((protocol, external_port), None)
                    created.pop(("UDP", external_port), None)  # Another node takes both protocols.
                raise
            created[protocol, external_port] = service

    try:
        await add(LEASE_SECONDS)
    except _RefusedError as error:
        if error.code not in _LEASE_ERRORS:
            raise
        await add(0)


async def _fetch(router: _Router, url: str, action: str = "", body: bytes = b"") -> ET.Element:
    """GET `url` from the router, or POST a SOAP `action` to it, and return the XML response.

    The host in `url` is ignored, so that a device cannot direct requests to another computer.

    Raises:
        ValueError: The URL or the response is invalid or too long.
        _RefusedError: The status is not 200.
        OSError, trio.BrokenResourceError: The connection failed.
    """
    import h11

    from transport.http import http_connection

    parts = urlsplit(url)
    address = Address(router.host, parts.port or 80)
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    headers = {"Host": str(address), "Connection": "close"}
    if action:
        headers["Content-Type"] = 'text/xml; charset="utf-8"'
        headers |= {"Content-Length": str(len(body)), "SOAPAction": f'"{action}"'}
    http = http_connection(h11.CLIENT)
    status, content, received = 0, bytearray(), 0
    try:
        method = "POST" if action else "GET"
        head = http.send(h11.Request(method=method, target=target, headers=[*headers.items()]))
        async with await trio.open_tcp_stream(*address) as stream:
            await stream.send_all(head + body)
            while not isinstance(event := http.next_event(), h11.EndOfMessage):
                if isinstance(event, h11.Response):
                    status = event.status_code
                elif isinstance(event, h11.Data):
                    content += event.data
                elif event is h11.NEED_DATA:
                    http.receive_data(data := bytes(await stream.receive_some()))
                    if (received := received + len(data)) > RESPONSE_BYTES_MAX:
                        raise ValueError(f"the response exceeds {RESPONSE_BYTES_MAX} bytes")
        if status != 200:
            raise _RefusedError(status, bytes(content))
        return _parse_xml(content.decode(errors="replace").strip())
    except (h11.ProtocolError, expat.ExpatError) as error:
        raise ValueError(f"the response is invalid: {error}") from None


def _parse_xml(text: str) -> ET.Element:
    """Parse XML into elements without namespaces or attributes, in memory proportional to `text`.

    `ET.fromstring` would copy an entity, a default attribute or a namespace for each of its uses.

    Raises:
        ValueError: The text has a document type declaration.
        expat.ExpatError: The text is not well-formed.
    """

    def refuse_doctype(*_: object) -> None:
        raise ValueError("the response has a document type declaration")

    builder, parser = ET.TreeBuilder(), expat.ParserCreate()
    parser.StartDoctypeDeclHandler = refuse_doctype
    parser.StartElementHandler = lambda name, _: builder.start(name.rpartition(":")[2], {})
    parser.EndElementHandler = lambda name: builder.end(name.rpartition(":")[2])
    parser.CharacterDataHandler = builder.data
    parser.Parse(text, True)
    return builder.close()
