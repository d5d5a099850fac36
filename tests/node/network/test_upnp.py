"""A home router that speaks UPnP over real sockets: it is found, asked, and believed only so far."""

import re
import socket
import struct
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.network.upnp import add_port_mapping
from tests.namespaces import own_network
from transport.base import Address

ROOT = Path(__file__).parents[3]

HERE = "127.0.0.1"
GROUP = ("239.255.255.250", 1900)
"""Where UPnP devices are looked for."""
TYPE = "urn:schemas-upnp-org:{}:1"
DEVICE = "<device><deviceType>{}</deviceType>{}</device>"
SERVICE = f"""<serviceList><service><serviceType>{TYPE.format("service:WANIPConnection")}</serviceType>
<controlURL>/control</controlURL></service></serviceList>"""


def description() -> str:
    """Return what a router says of itself: a device in a device in a device."""
    inner = SERVICE
    for name in ("WANConnectionDevice", "WANDevice", "InternetGatewayDevice"):
        inner = DEVICE.format(TYPE.format(f"device:{name}"), inner)
        if name != "InternetGatewayDevice":
            inner = f"<deviceList>{inner}</deviceList>"
    root = "root"  # no path of a machine, which may stand in no text here
    return f'<?xml version="1.0"?><{root} xmlns="urn:schemas-upnp-org:device-1-0">{inner}</{root}>'


class UpnpRouter:
    """Answers as a router does, with some address outside; keeps what it was asked to pass on."""

    def __init__(self, outside: str, refuses: str = "") -> None:
        self.outside, self.refuses = outside, refuses
        self.passed_on: list[tuple[str, ...]] = []

    async def answer(self, stream: trio.SocketStream) -> None:
        asked = b""
        async with stream:
            while b"\r\n\r\n" not in asked:
                asked += await stream.receive_some()
            head, _, body = asked.partition(b"\r\n\r\n")
            if length := re.search(rb"content-length: *(\d+)", head, re.IGNORECASE):
                while len(body) < int(length[1]):
                    body += await stream.receive_some()
            text = self.say(body.decode()) if body else description()
            status = "500 Error" if not text else "200 OK"
            await stream.send_all(
                f"HTTP/1.1 {status}\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()
            )

    def say(self, body: str) -> str:
        """Return the answer to an action, nothing if that is refused."""
        (action,) = re.findall(r"<u:(\w+)", body)
        if action == self.refuses:
            return ""
        facts = ""
        if action == "AddPortMapping":
            told = dict(re.findall(r"<New(\w+)>([^<]*)<", body))
            names = ("Protocol", "ExternalPort", "InternalClient", "InternalPort", "LeaseDuration")
            self.passed_on.append(tuple(told[name] for name in names))
        elif action == "GetExternalIPAddress":
            facts = f"<NewExternalIPAddress>{self.outside}</NewExternalIPAddress>"
        elif action == "GetStatusInfo":
            facts = "<NewConnectionStatus>Connected</NewConnectionStatus><NewUptime>9</NewUptime>"
        return f"""<?xml version="1.0"?><s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/">
<s:Body><u:{action}Response xmlns:u="{TYPE.format("service:WANIPConnection")}">{facts}</u:{action}Response>
</s:Body></s:Envelope>"""


@asynccontextmanager
async def running(router: UpnpRouter, host: str = HERE) -> AsyncIterator[None]:
    """Let a router be found on the interface with an address."""
    (listener,) = await trio.open_tcp_listeners(0, host=host)
    port = listener.socket.getsockname()[1]
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as group:
        group.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        member = struct.pack("4s4s", socket.inet_aton(GROUP[0]), socket.inet_aton(host))
        group.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, member)
        await group.bind(GROUP)

        async def advertise_table() -> None:
            while True:
                asked, who = await group.recvfrom(2000)
                kind = TYPE.format("device:InternetGatewayDevice")
                if kind.encode() in asked:
                    found = (
                        f"HTTP/1.1 200 OK\r\nST: {kind}\r\nLOCATION: http://{host}:{port}/\r\n\r\n"
                    )
                    await group.sendto(found.encode(), who)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(advertise_table)
            nursery.start_soon(trio.serve_listeners, router.answer, [listener])
            yield
            nursery.cancel_scope.cancel()


async def test_a_router_is_asked_to_pass_on_both_roads_of_a_port() -> None:
    router = UpnpRouter("8.8.4.4")
    async with running(router):
        assert await add_port_mapping(23456, HERE) == Address("8.8.4.4", 23456)
    assert router.passed_on == [
        (protocol, "23456", HERE, "23456", "3600") for protocol in ("TCP", "UDP")
    ]


@pytest.mark.parametrize(
    "router",
    [UpnpRouter("8.8.4.4", "AddPortMapping"), UpnpRouter("100.64.3.7"), UpnpRouter("\x1b[2Jhere")],
)
async def test_a_router_that_refuses_is_behind_another_one_or_talks_nonsense_is_of_no_use(
    router: UpnpRouter,
) -> None:
    async with running(router):
        assert await add_port_mapping(23456, HERE) is None


@own_network
@pytest.mark.parametrize("kind", ["upnp", "deaf"])
def test_who_opens_a_table_behind_a_router_is_let_through_or_told_the_way_out(
    tmp_path: Path, kind: str
) -> None:
    words = [
        "unshare",
        "-rn",
        sys.executable,
        "-m",
        "tests.node.network.netns_upnp",
        kind,
        str(tmp_path),
    ]
    done = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True, timeout=50)
    first, *_, invited = done.stdout.splitlines()
    if kind == "upnp":
        assert invited == "192.168.1.20:7777 8.8.4.4:7777"
        assert "elsewhere" not in done.stdout
    else:
        assert invited == "192.168.1.20:7777"
        assert first.startswith(
            "Players elsewhere cannot join here, for a router keeps them out: let"
        )
        assert "port 7777, TCP and UDP, to 192.168.1.20" in first
        assert first.count(". ") == 0
