"""Advertise and discover tables on the LAN with mDNS (RFC 6762, 6763; PROTOCOL 15.2).

An advertisement contains an invite without its secret, so a player who joins through it counts as
uninvited. Advertisements from other nodes are unauthenticated, so they are treated as untrusted
input.
"""

import logging
import os
import socket
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

import msgspec
import trio

from node.errors import OperatorError
from node.network.interfaces import ADDRESS_POLL_SECONDS, local_addresses
from node.network.invite import Invite, format_invite, parse_invite, rules_version_of
from node.replica.genesis import RULES_VERSION
from node.replica.names import validate_name
from node.texts import Text, Wording
from transport.base import Address
from transport.features import share_port
from transport.wakeup import wait_for_tick

if TYPE_CHECKING:
    from zeroconf import ServiceInfo, Zeroconf

log = logging.getLogger(__name__)

GROUP, IPV6_GROUP, PORT = "224.0.0.251", "ff02::fb", 5353  # RFC 6762, section 3
SERVICE = "_bitcraps._udp.local."
BROWSE_SECONDS = 2.0
"""How long to collect mDNS responses.

It allows for a responder that delays its answer by 1.2 s because it has just answered another
query, and for the retransmission of a lost query.
"""
TABLES_MAX = 16
"""Maximum number of advertisements read in one search, which bounds the cost of a flood."""
LOOPBACK_TIMEOUT_SECONDS = 0.5
LAN_POLL_SECONDS = 5
"""Interval between checks whether a port mapping or a Bluetooth advertisement is outdated."""


class DiscoveredTable(msgspec.Struct, frozen=True):
    """A table advertised nearby: its name, the advertising member's nickname, and an invite.

    A table with another rules version has no invite. Its `version_text` says so. Both names are
    empty if the table admits nobody, and is advertised only so that its members find each other.
    """

    name: str
    member: str
    invite: Invite | None
    has_started: bool = False
    version_text: Wording = ""

    def require_invite(self) -> Invite:
        """Return the invite. Raises `OperatorError` if the table has another rules version."""
        if self.invite is None:
            raise OperatorError(self.version_text)
        return self.invite


Advertise: TypeAlias = Callable[[str], DiscoveredTable | None]
"""Callback that is given this node's address and returns the table to advertise.

It returns None if the table accepts no players.
"""


def distinct_games(tables: Iterable[DiscoveredTable]) -> tuple[DiscoveredTable, ...]:
    """Return `tables` without duplicates, keeping the first advertisement of each.

    All advertisements of a running game are duplicates, because every member advertises it and any
    of them can take a join request. Advertisements of a lobby are duplicates only if their invites
    are equal. A lobby has one host, so a differing invite may be forged, and must not hide the real
    one.
    """
    games: dict[object, DiscoveredTable] = {}
    for table in tables:
        invite = table.invite
        key = (invite.group, table.name) if invite and table.has_started else invite or table
        if table.name:  # Otherwise it admits nobody.
            games.setdefault(key, table)
    return tuple(games.values())


async def advertise_table(listen: Address, advertise: Advertise) -> None:
    """Advertise a table by mDNS until cancelled, following changes of LAN address and invite.

    Nothing is advertised while the node listens on loopback only.
    """

    def current() -> tuple[Address | None, DiscoveredTable | None]:
        address = lan_address(listen)
        return address, None if address is None else advertise(str(address))

    while True:
        address, table = current()
        async with trio.open_nursery() as nursery:
            if address is not None and table is not None:
                nursery.start_soon(register_service, address, table)
            while current() == (address, table):
                await wait_for_tick(ADDRESS_POLL_SECONDS)
            nursery.cancel_scope.cancel()


def lan_address(listen: Address) -> Address | None:
    """Return the node's address on a LAN, or None if it has none.

    An IPv4 address must be private. An IPv6 address is usually routable even on a home network.
    """
    hosts = [listen.host]
    if listen.is_wildcard:
        hosts = [str(address.ip) for address in local_addresses() if not address.is_tunnel][:1]
    for host in hosts:
        address = Address(host, listen.port)
        if (ip := address.ip) and (ip.is_private or ip.version == 6) and not ip.is_loopback:
            return address
    return None


def _open_zeroconf() -> "Zeroconf":
    """Start mDNS on all interfaces: over IPv4, or over IPv6 if that is all the LAN has."""
    from node.network.mdns_limits import limited_zeroconf

    is_ipv6 = any(address.ip.version == 6 for address in local_addresses()[:1])
    return limited_zeroconf(is_ipv6=is_ipv6)


async def register_service(address: Address, table: DiscoveredTable) -> None:
    """Answer mDNS queries with `table` until cancelled. A failure is only logged."""
    from zeroconf import Error, ServiceInfo

    label = os.urandom(6).hex()
    try:
        info = ServiceInfo(
            SERVICE,
            f"{label}.{SERVICE}",
            port=address.port,
            properties={
                "invite": format_invite(table.require_invite()), "table": table.name,
                "member": table.member, "started": "yes" if table.has_started else "",
            },
            parsed_addresses=[address.host],
            server=f"{label}.local.",
        )  # fmt: skip
        responder = _open_zeroconf()
    except OSError as error:  # no network, or an address that DNS cannot represent
        log.warning("mDNS advertisement failed reason=%s", error)
        return
    # The label is random, so skip the conflict probe. Any host could answer it with a false claim.
    register = partial(responder.register_service, info, cooperating_responders=True)
    try:
        # Registration can time out on a busy computer, but it continues in the background.
        with suppress(Error):
            await trio.to_thread.run_sync(register, abandon_on_cancel=True)
        await trio.sleep_forever()
    finally:
        with trio.CancelScope(shield=True), suppress(Error):
            await trio.to_thread.run_sync(responder.close)


async def browse_tables() -> tuple[DiscoveredTable, ...]:
    """Search the LAN by mDNS and return each advertisement once.

    Every member of a running table advertises it, so several can have the same group id.

    Raises:
        OperatorError: There is no network, or a firewall blocks multicast.
    """
    return await trio.to_thread.run_sync(_browse, abandon_on_cancel=True)


async def browse_invites(group: bytes) -> list[Invite]:
    """Return the advertised invites to a group. Raises `OperatorError` as `browse_tables` does."""
    invites = (table.invite for table in await browse_tables())
    return [invite for invite in invites if invite and invite.group == group]


def _browse() -> tuple[DiscoveredTable, ...]:
    from zeroconf import DNSQuestionType, Error, ServiceBrowser, ServiceInfo, ServiceStateChange

    labels = dict[str, None]()
    infos: list[ServiceInfo] = []

    def on_service_changed(name: str, state_change: ServiceStateChange, **_: object) -> None:
        if state_change is not ServiceStateChange.Removed and len(labels) < TABLES_MAX:
            labels[name] = None

    try:
        client = _open_zeroconf()
    except OSError as error:
        raise OperatorError(
            f"this computer is not connected to a network ({error.strerror})"
        ) from None
    # Request multicast responses. A unicast response would reach only one of the local programs
    # that share the mDNS port (RFC 6762, 15.1).
    question_type = DNSQuestionType.QM
    try:
        # The browser has a thread of its own, which closing the client does not stop.
        with ServiceBrowser(client, SERVICE, [on_service_changed], question_type=question_type):
            time.sleep(BROWSE_SECONDS)
        for label in labels:
            with suppress(Error):  # An advertised name may not be a valid service name.
                info = ServiceInfo(SERVICE, label)
                # This fails without an address record, which `mdns_limits` drops if it comes alone.
                # The text record is enough, because its invite has the address.
                info.request(client, timeout=500, question_type=question_type)
                infos.append(info)
    finally:
        client.close()
    # Anyone can copy a group's id, so an advertisement must not replace one that leads elsewhere.
    found = (table for info in infos for table in _parse_service(info))
    tables = {table.invite or table: table for table in found}
    if not tables and not multicast_works():
        raise OperatorError(
            f"a firewall on this computer blocks table discovery (multicast, UDP port {PORT})"
        )
    return tuple(tables.values())


def _parse_service(info: "ServiceInfo") -> Iterator[DiscoveredTable]:
    """Yield the table described by an mDNS service record, or nothing if it is invalid."""
    invite, name, member, started = (
        (info.properties.get(key) or b"").decode(errors="replace")
        for key in (b"invite", b"table", b"member", b"started")
    )
    return parse_advertisement(invite, name, member, started)


def parse_advertisement(
    invite: str, name: str, member: str, started: str
) -> Iterator[DiscoveredTable]:
    """Yield the table described by an advertisement's fields, or nothing if they are invalid."""
    if (version := rules_version_of(invite)) and version != RULES_VERSION:
        # Another version may allow names that this one must not show.
        name, member = ("?" if validate_name("name", text) else text for text in (name, member))
        # Anyone nearby can claim a newer version, so that is no reason to recommend an update.
        text = Text("nearby_other_version", {"name": member})
        yield DiscoveredTable(name, member, None, version_text=text)
        return
    is_listed = bool(name or member)
    if is_listed and (validate_name("table name", name) or validate_name("nickname", member)):
        return
    with suppress(OperatorError):
        # Anyone nearby can advertise, and must not be able to make this node contact a server.
        if (parsed := parse_invite(invite).with_internet(None)).addresses:
            yield DiscoveredTable(name, member, parsed, bool(started))


def multicast_works() -> bool:
    """Send a test mDNS multicast on the LAN, and return True if this computer receives it back.

    A local firewall that blocks multicast makes the test fail.
    """
    if not (addresses := local_addresses()):
        return False
    lan = addresses[0]
    query = os.urandom(2) + bytes(10)  # a DNS message with no questions
    family = socket.AF_INET if lan.ip.version == 4 else socket.AF_INET6
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        share_port(probe)
        probe.settimeout(LOOPBACK_TIMEOUT_SECONDS)
        deadline = time.monotonic() + LOOPBACK_TIMEOUT_SECONDS
        with suppress(OSError):
            probe.bind(("", PORT))
            # Name the interface, because the default route may be missing or lead into a VPN.
            if family == socket.AF_INET:
                membership = socket.inet_aton(GROUP) + lan.ip.packed
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, lan.ip.packed)
                probe.sendto(query, (GROUP, PORT))
            else:
                index = socket.if_nametoindex(lan.interface)
                membership = socket.inet_pton(family, IPV6_GROUP) + struct.pack("@I", index)
                probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, membership)
                probe.sendto(query, (IPV6_GROUP, PORT, 0, index))
            while time.monotonic() < deadline:
                if probe.recv(1 << 16) == query:  # On Windows, a short buffer is an error.
                    return True
    return False
