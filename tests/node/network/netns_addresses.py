"""Child script: a laptop on the kinds of network that people have, and a friend on its Wi-Fi.

Run `python -m tests.node.network.netns_addresses CHECK DIR` in a new network namespace, which
becomes the laptop. `CHECK` names a function in `CHECKS`. A failed assertion exits with an error.
"""

import errno
import json
import os
import re
import socket
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any
from unittest.mock import patch

import pytest
import trio

from node.errors import OperatorError
from node.network import invite_dialing
from node.network.diagnostics import run_diagnostics
from node.network.interfaces import INTERFACE_ADDRESSES_MAX, announced_addresses
from node.network.invite import Invite
from node.network.mdns import browse_tables
from node.storage.config import Config, DataDir, write_config
from node.storage.keystore import Keys, create_keys
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.homes import ip, new_namespace, run_in_namespace
from tests.node.processes import start
from tests.transport.links import TABLE, A, B, accept_any, credentials
from tests.transport.udp.roaming import echo
from transport.base import Address, Counters
from transport.endpoint import LinkListener
from transport.link import open_link
from transport.stream_carrier import StreamCarrier
from transport.udp.connection import (
    HELLO,
    NONCE_BYTES,
    WELCOME_BYTES,
    DatagramStream,
    _receive_welcome,
)
from transport.udp.sockets import UdpSocket

PORT = 7700
WILDCARD = Address("0.0.0.0", PORT)


def connect_wifi(friend: int, *friend_addresses: str) -> None:
    """Connect the laptop's `wlan0`, which has no address yet, to the friend's namespace."""
    ip(f"link add wlan0 type veth peer name wlan0 netns {friend}")
    for pid in (0, friend):
        run_in_namespace(pid, "sysctl -qw net.ipv6.conf.wlan0.accept_dad=0")
        ip("link set lo up", "link set wlan0 up", pid=pid)
    ip(*(f"addr add {address} dev wlan0" for address in friend_addresses), pid=friend)


@contextmanager
def as_friend(friend: int) -> Iterator[None]:
    """Create sockets and processes in the friend's namespace within this context."""
    setns = os.setns  # type: ignore[attr-defined,unused-ignore]  # only on Linux
    with Path("/proc/self/ns/net").open() as own, Path(f"/proc/{friend}/ns/net").open() as other:
        setns(other)
        try:
            yield
        finally:
            setns(own)


def assert_reported(hosts: list[str], **expected: tuple[bool, str]) -> None:
    """Check the hosts of an invite, and the result and a part of the message of `doctor` checks."""

    async def diagnose() -> dict[str, tuple[bool | None, str]]:
        checks = run_diagnostics(Config(nickname="anna", listen=WILDCARD), 0, None)
        return {check.name: (check.works, check.message) async for check in checks}

    announced = [address.host for address in announced_addresses(WILDCARD, ())]
    assert announced == hosts, announced
    results = trio.run(diagnose)
    for name, (works, text) in expected.items():
        assert results[name][0] == works, results
        assert text in results[name][1], results


def check_choice(friend: int, _root: Path) -> None:
    """Reconfigure the laptop step by step, and check its addresses and `doctor` each time."""
    found = (True, "received its own test message")
    connect_wifi(friend)
    ip(
        "link add docker0 type veth peer name container", "addr add 172.17.0.1/16 dev docker0",
        "link set docker0 up", "link set container up",
        "link add eth0 type veth peer name unplugged", "addr add 10.1.1.1/24 dev eth0",
        "link set eth0 up",
    )  # fmt: skip
    assert_reported(["127.0.0.1"], network=(False, "not connected"))

    ip("addr add 10.42.0.1/24 dev wlan0")  # The laptop is the hotspot.
    assert_reported(
        ["10.42.0.1"], network=(True, "at 10.42.0.1"), guests=(True, "10.42.0.1 on wlan0"),
        internet=(False, "no route to the internet"), discovery=found,
    )  # fmt: skip

    ip("addr del 10.42.0.1/24 dev wlan0", "addr add 2a00::20/64 dev wlan0")
    ip("route add ::/0 via 2a00::1", "addr add 2a00::21/64 dev wlan0 preferred_lft 0")
    assert_reported(
        ["2a00::20"], network=(True, "at 2a00::20"), guests=(True, "2a00::20"),
        internet=(False, "only IPv6"), discovery=found,
    )  # fmt: skip

    ip("addr add 192.0.0.2/32 dev wlan0", "route add default dev wlan0")  # As macOS does there.
    assert_reported(["2a00::20"], guests=(True, "2a00::20"), internet=(False, "only IPv6"))
    ip("addr del 192.0.0.2/32 dev wlan0")

    ip("addr add 192.168.1.20/24 dev wlan0", "route replace default via 192.168.1.1")
    assert_reported(["192.168.1.20", "2a00::20"], internet=(False, "NAT"))

    ip(
        "tuntap add work mode tun", "addr add 10.8.0.2/24 dev work", "link set work up",
        "route add 0.0.0.0/1 dev work", "route add 128.0.0.0/1 dev work",
    )  # fmt: skip
    assert_reported(
        ["192.168.1.20", "2a00::20", "10.8.0.2"],
        network=(True, "2a00::20 or 10.8.0.2 (VPN)"),
        guests=(True, "192.168.1.20 on wlan0"), internet=(False, "VPN (work)"), discovery=found,
    )  # fmt: skip

    ip("addr flush dev wlan0")
    assert_reported(["10.8.0.2"], guests=(False, "only phones on your VPN"))

    ip("addr add 169.254.7.7/16 dev wlan0")  # No DHCP server has answered.
    assert_reported(["169.254.7.7", "10.8.0.2"], guests=(False, "self-assigned"))

    ip(*(f"addr add 10.5.{number}.1/24 dev wlan0" for number in range(20)))
    assert len(announced_addresses(WILDCARD, ())) == INTERFACE_ADDRESSES_MAX


def check_permission(friend: int, _root: Path) -> None:
    """Fail to send as macOS does without the Local Network permission, and read the messages."""
    connect_wifi(friend, "192.168.1.9/24")
    ip("addr add 192.168.1.20/24 dev wlan0")
    setting = "Privacy & Security, then Local Network"
    invite = Invite(bytes(16), bytes(32), b"", ("192.168.1.9:7000",))
    join = partial(invite_dialing.dial_inviter, Keys(bytes(32)), invite, None, None)
    denied = OSError(errno.EHOSTUNREACH, "No route to host")
    with patch.object(invite_dialing, "HAS_LOCAL_NETWORK_PERMISSION", new=True):
        with pytest.raises(OperatorError, match="is not responding"):
            trio.run(join)
        with patch.object(socket.socket, "sendto", side_effect=denied):
            assert_reported(["192.168.1.20"], discovery=(False, setting))
            for action in join, browse_tables:
                with pytest.raises(OperatorError, match=setting):
                    trio.run(action)


def check_udp_source(friend: int, _root: Path) -> None:
    """Call each of the laptop's addresses, and check where the WELCOME and the data come from."""
    hosts = ("192.168.1.20", "192.168.1.21", "fd00::20", "fd00::21")
    connect_wifi(friend, "192.168.1.9/24", "fd00::9/64")
    ip(*(f"addr add {host}/{64 if ':' in host else 24} dev wlan0" for host in hosts))

    async def call(address: Address) -> None:
        with as_friend(friend):
            # Like a NAT, a connected socket accepts datagrams only from the called address.
            udp_socket = UdpSocket(address.family, remote=address)
        hello = (HELLO + os.urandom(NONCE_BYTES)).ljust(WELCOME_BYTES, b"\0")
        udp_socket.send(hello, address)
        while (prefix := await _receive_welcome(udp_socket, hello)) is None:
            udp_socket.send(hello, address)
        stream = DatagramStream(prefix, address.family, address, udp_socket)
        link = await open_link(
            StreamCarrier(stream, str(address)),
            credentials(A), TABLE, accept_any, Counters(), initiator=True,
        )  # fmt: skip
        await link.send([b"ping"])
        assert await link.receive() == [b"ping"]

    async def call_each() -> None:
        listener = LinkListener(credentials(B), TABLE, accept_any, Counters(), echo)
        with trio.fail_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                await nursery.start(listener.serve, WILDCARD)
                for host in hosts:
                    await call(Address(host, PORT))
                nursery.cancel_scope.cancel()

    trio.run(call_each)


def read_until(stream: IO[str] | None, pattern: str) -> str:
    """Read lines until one matches `pattern`, and return its first group."""
    lines = []
    for line in stream or ():
        if match := re.search(pattern, line):
            return match[1]
        lines.append(line)
    raise AssertionError(f"expected {pattern!r} in {''.join(lines)}")


def check_play(friend: int, root: Path) -> None:
    """Open a table on a LAN with only IPv6 and no router, then change the laptop's address."""
    connect_wifi(friend, "fd00::9/64")
    ip("addr add fd00::20/64 dev wlan0")
    for name in ("anna", "ben"):
        write_config(DataDir(root / name), name)
        create_keys(DataDir(root / name).identity)
    options = ("--guests", "--exit-on-eof", "--data")

    def get(address: str, path: str, **headers: str) -> Any:
        request = urllib.request.Request(f"http://{address}/api/v1/{path}", headers=headers)
        with as_friend(friend):
            return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request)

    def wait_for_guest_servers(asked: str, *expected: str) -> None:
        while True:
            with suppress(urllib.error.HTTPError), get(asked, "table") as response:
                servers = json.load(response)["view"]["guest_servers"]
                if {address for _, address in servers} == set(expected):
                    return
            time.sleep(0.1)

    link_pattern = r"phone: http://([^/\s]+)"
    with start("host", "--name", "friday", "--seats", "2", *options, root / "anna") as anna:
        invite = read_until(anna.stdout, r"(bitcraps\d+:\S+)")
        with as_friend(friend):
            ben = start("join", invite, *options, root / "ben")
        with ben:
            old, bens = (read_until(node.stdout, link_pattern) for node in (anna, ben))
            assert (old, bens) == ("[fd00::20]:7777", "[fd00::9]:7777")
            wait_for_guest_servers(old, old, bens)
            wait_for_guest_servers(bens, old, bens)
            with get(bens, "failover-frame") as response:
                assert "connect-src http://*:7777" in response.headers["Content-Security-Policy"]

            ip("addr del fd00::20/64 dev wlan0", "addr add fd00::21/64 dev wlan0")
            new = read_until(anna.stdout, link_pattern)
            assert new == "[fd00::21]:7777"
            wait_for_guest_servers(bens, new, bens)
            with get(new, "table") as response:
                assert json.load(response)["guest_address"] == new
            # A page that was loaded from the old address can still fail over.
            get(bens, "table", Origin=f"http://{old}").close()
            for node in (anna, ben):
                assert node.stdin is not None
                node.stdin.close()


def check_guest_reach(friend: int, root: Path) -> None:
    """Call the guest server from the LAN, and from the internet with the friend as the router."""
    nearby = ("2a00::9", "fd77::9", "11.0.0.9", "10.7.0.9")
    remote = ("2a00:0:0:1::9", "2001::9", "11.0.1.9")
    connect_wifi(friend, "2a00::1/64", "11.0.0.1/24", *nearby, *remote)
    ip(
        "addr add 2a00::20/128 dev wlan0", "route add 2a00::/64 dev wlan0",  # As with DHCPv6.
        "route add ::/0 via 2a00::1",
        "addr add 11.0.0.20/24 dev wlan0", "route add default via 11.0.0.1",
    )  # fmt: skip
    write_config(DataDir(root), "anna")
    create_keys(DataDir(root).identity)

    def is_answered(source: str) -> bool:
        server = ("2a00::20" if ":" in source else "11.0.0.20", 7777)
        with as_friend(friend):
            connection = socket.create_connection(server, TIMEOUT_SECONDS, (source, 0))
        with connection, suppress(ConnectionError):
            connection.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return bool(connection.recv(1))
        return False

    options = ("--seats", "1", "--guests", "--exit-on-eof", "--data", root)
    with start("host", "--name", "friday", *options) as anna:
        read_until(anna.stdout, r"phone: (\S+)")
        answered = tuple(filter(is_answered, nearby + remote))
        assert anna.stdin is not None
        anna.stdin.close()
    assert answered == nearby, answered


CHECKS = {
    "choice": check_choice,
    "permission": check_permission,
    "udp-source": check_udp_source,
    "play": check_play,
    "guest-reach": check_guest_reach,
}

if __name__ == "__main__":
    with new_namespace() as friend_pid:
        CHECKS[sys.argv[1]](friend_pid, Path(sys.argv[2]))
