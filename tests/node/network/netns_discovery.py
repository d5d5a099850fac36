"""Child script: advertise and search for tables under difficult conditions.

Run `python -m tests.node.network.netns_discovery CASE` in a new network namespace. `CASE` is the
name of a function below. It prints `passed`, or fails an assertion.
"""

import socket
import struct
import sys
from collections.abc import Callable
from functools import partial

import trio
from zeroconf import ServiceInfo

from node.app.nearby import NearbyTables
from node.network import mdns
from node.network.diagnostics import check_local_network
from node.network.invite import Invite, format_invite
from node.network.mdns import GROUP, PORT, SERVICE, DiscoveredTable
from node.storage.keystore import Keys
from node.texts import Wording
from node.watched import Watched
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.homes import ip, new_namespace
from transport.base import Address
from transport.features import share_port

KEY = Keys(bytes(32)).identity.public_key
LISTEN = Address("0.0.0.0", 7_000)
PTR, TXT, SRV, A, CACHE_FLUSH = 12, 16, 33, 1, 0x8000


def plug(name: str, *addresses: str, far_pid: int = 0) -> None:
    """Add the interface `name`. Its cable ends at `far-NAME` in the namespace of `far_pid`."""
    namespace = f"netns {far_pid}" if far_pid else ""
    ip(f"link add {name} up type veth peer name far-{name} {namespace}")
    ip(f"link set far-{name} up", pid=far_pid)
    ip(*(f"addr add {each} dev {name} {'nodad' if ':' in each else ''}" for each in addresses))


def friday(*addresses: str) -> DiscoveredTable:
    return DiscoveredTable("friday", "anna", Invite(bytes(16), KEY, b"", addresses))


async def wait_until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110  (no event reports the changes)
        await trio.sleep(0.05)


async def search_from(pid: int) -> list[str]:
    """Return the addresses that a search finds in the namespace of process `pid`."""
    command = ["nsenter", "-t", str(pid), "-n", sys.executable, "-m", __spec__.name, "search"]
    return (await trio.run_process(command, capture_stdout=True)).stdout.decode().split()[:-1]


async def search(_: trio.Nursery) -> None:
    for table in await mdns.browse_tables():
        print(*table.require_invite().addresses)


async def networks(nursery: trio.Nursery) -> None:
    """A host is on three LANs and a VPN, and its addresses do not fit in one TXT string."""
    long = [f"fd00:1111:2222:333{n}:4444:5555:6666:7777" for n in range(3)]
    with new_namespace() as wifi, new_namespace() as vpn:
        plug("eth0", "10.1.0.1/24", *(f"{host}/64" for host in long))
        plug("eth1", "10.2.0.1/24")
        plug("wlan0", "10.3.0.1/24", far_pid=wifi)
        plug("zt0", "10.4.0.1/24", far_pid=vpn)
        ip("addr add 10.3.0.2/24 dev far-wlan0", pid=wifi)
        ip("addr add 10.4.0.2/24 dev far-zt0", pid=vpn)
        nursery.start_soon(mdns.advertise_table, LISTEN, friday, lambda _: None)
        while not (found := await search_from(wifi)):
            pass
        assert found[0] == "10.3.0.1:7000", found
        hosts = ["10.1.0.1", "10.2.0.1", *long]
        assert set(found[1:]) == {str(Address(host, 7_000)) for host in hosts}, found
        assert await search_from(vpn) == []


async def ipv6(nursery: trio.Nursery) -> None:
    """A host is on two LANs that have only IPv6."""
    with new_namespace() as wifi:
        plug("eth0", "fd00:1::1/64")
        plug("wlan0", "fd00:2::1/64", far_pid=wifi)
        ip("addr add fd00:2::2/64 dev far-wlan0 nodad", pid=wifi)
        nursery.start_soon(mdns.advertise_table, LISTEN, friday, lambda _: None)
        while not (found := await search_from(wifi)):
            pass
        assert found == ["[fd00:2::1]:7000", "[fd00:1::1]:7000"], found


def name_of(*labels: bytes) -> bytes:
    return b"".join(bytes([len(each)]) + each for each in (*labels, *SERVICE.encode().split(b".")))


def record(name: bytes, kind: int, data: bytes, flags: int = 0) -> bytes:
    return name + struct.pack("!HHIH", kind, 1 | flags, 4_500, len(data)) + data


def response(*records: bytes) -> bytes:
    return struct.pack("!6H", 0, 0x8400, 0, len(records), 0, 0) + b"".join(records)


async def announce(*datagrams: bytes) -> None:
    """Repeat unsolicited responses until cancelled."""
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        share_port(sender)
        sender.bind(("", PORT))
        while True:
            for data in datagrams:
                sender.sendto(data, (GROUP, PORT))
                await trio.sleep(0.01)


def join_lan() -> None:
    plug("wlan0", "10.9.0.1/24")
    ip("route add default dev wlan0")


async def crowd(nursery: trio.Nursery) -> None:
    """Two tables of nine and 14 others advertise, beside a datagram full of useless records."""
    join_lan()
    datagrams = []
    for number, table in enumerate([0] * 9 + [1] * 9 + [*range(2, 16)]):
        invite = Invite(bytes([table]) * 16, KEY, b"", (f"10.9.0.{number + 2}:7000",))
        fields = {"invite": format_invite(invite), "table": "t", "member": "m", "started": "yes"}
        name = name_of(b"%d" % number)
        text = ServiceInfo(SERVICE, SERVICE, properties=fields).text
        others = (record(name, A, bytes([n]) * 4) for n in range(2))
        service = record(name, SRV, bytes(6) + name)
        pointer = record(name_of(), PTR, name)
        junk = (record(name_of(), PTR, name_of(b"junk%d" % n)) for n in range(64))
        datagrams += [response(*junk)] if number % 8 == 0 else []
        datagrams.append(response(pointer, service, record(name, TXT, text), *others))
    nursery.start_soon(announce, *datagrams)
    while len(found := await mdns.browse_tables()) < 32:  # A busy machine may lose a datagram.
        pass
    assert len(mdns.distinct_games(found)) == 16


async def malformed(nursery: trio.Nursery) -> None:
    """A neighbor repeats records with bad names, bad texts, and the cache-flush bit."""
    join_lan()
    labels = b"\xff" * 40, b"Gateway\r\n", b"a.b", b"."
    datagrams = [
        response(*(record(name_of(), PTR, name_of(label)) for label in labels)),
        response(record(name_of(), PTR, b"\0", CACHE_FLUSH)),
        response(record(name_of(), PTR, b"\xc0\xff")),
        response(record(name_of(b"cut"), TXT, b"\xffinvite="))[:-3],
        response(*(record(name_of(b"\xfe" * 40), TXT, text) for text in (b"", b"\xffinvite=\xff"))),
    ]
    nursery.start_soon(announce, *datagrams)
    nursery.start_soon(mdns.advertise_table, LISTEN, friday, lambda _: None)
    while not await mdns.browse_tables():
        pass
    await mdns.browse_tables()  # After this, the host only answers, and announces nothing.
    assert await mdns.browse_tables() == (friday("10.9.0.1:7000"),)


async def copy(nursery: trio.Nursery) -> None:
    """A table's invite is also advertised without names, before and after the table itself."""
    join_lan()
    table = friday("10.9.0.2:7000")
    records = []
    for number, names in enumerate(({}, {"table": table.name, "member": table.member}, {})):
        fields = {"invite": format_invite(table.require_invite()), **names}
        text = ServiceInfo(SERVICE, SERVICE, properties=fields).text
        records.append(record(name_of(b"%d" % number), TXT, text))
    nursery.start_soon(announce, response(*records))
    while not (found := await mdns.browse_tables()):
        pass
    assert mdns.distinct_games(found) == (table,)
    assert await mdns.browse_invites(bytes(16)) == [table.invite]


async def taken_port(nursery: trio.Nursery) -> None:
    """The host, the app's list and `doctor` name the port, and recover when it is free."""
    join_lan()
    warnings: list[Wording] = [""]
    nearby = NearbyTables(lambda: None)
    diagnose = partial(check_local_network, [Address("10.9.0.1", 7_000)], "", 0)

    async def scan() -> tuple[DiscoveredTable, ...]:
        return ()

    with socket.socket(type=socket.SOCK_DGRAM) as holder:
        holder.bind(("", PORT))
        nursery.start_soon(mdns.advertise_table, LISTEN, friday, warnings.append)
        nursery.start_soon(nearby.run, scan, Watched(False))
        await wait_until(lambda: warnings[-1] and nearby.problem)
        (failed,) = (result for result in await diagnose() if result.works is False)
        for text in warnings[-1], nearby.problem, failed.message:
            assert "nother program has taken port 5353" in str(text), text
    await wait_until(nearby.listing)
    assert (warnings[-1], nearby.problem) == ("", "")
    assert all(result.works is not False for result in await diagnose())


async def main(case: str) -> None:
    cases = search, networks, ipv6, crowd, malformed, copy, taken_port
    ip("link set lo up")
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            await {each.__name__: each for each in cases}[case](nursery)
            nursery.cancel_scope.cancel()
    print("passed")


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
