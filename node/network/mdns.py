"""Tables on the same network, found without an invite by multicast DNS (RFC 6762, 6763; PROTOCOL 15).

What is announced is an invite for everybody near by: who comes with it is asked about, never let in
at once. What others announce is a claim, and read as such.
"""

import importlib.util
import ipaddress
import logging
import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import trio

from node.errors import OperatorError
from node.network.invite import Invite, format_invite, parse_invite
from node.replica.names import validate_name
from node.storage.config import current_addresses
from transport.base import Address

if TYPE_CHECKING:
    from zeroconf import ServiceInfo

log = logging.getLogger(__name__)

GROUP, PORT = "224.0.0.251", 5353  # RFC 6762, section 3
SERVICE = "_bitcraps._udp.local."
LOOK_SECONDS = 2.0
"""How long others have to answer: who has just done so waits 1.2 s, and a lost question comes again."""
TABLES_MAX = 16
"""So many are read: whoever announces more of them is not to be believed."""
ECHO_SECONDS = 0.5
MOVED_SECONDS = 5
"""How soon a node that came into another network tells that one."""


@dataclass(frozen=True, slots=True)
class DiscoveredTable:
    """A table as somebody near by announces it: its name, who sits there, and the way to them."""

    name: str
    member: str
    invite: Invite


def is_installed() -> bool:
    """Say whether this node can tell tables near by: it is an extra, `lan`."""
    return importlib.util.find_spec("zeroconf") is not None


async def advertise_table(
    listen: Address, invite: Callable[[str], Invite | None], name: str, member: str
) -> None:
    """Tell the network here of a table, and each other network that this computer comes into.

    `invite` returns one for everybody at an address of this node, None if nobody may ask. On a
    computer that listens to itself alone nobody is told.
    """
    if not is_installed():
        return
    while True:
        place = lan_address(listen)
        way = invite(str(place)) if place is not None else None
        async with trio.open_nursery() as nursery:
            if place is not None and way is not None:
                nursery.start_soon(_announce, place, DiscoveredTable(name, member, way))
            while lan_address(listen) == place:  # noqa: ASYNC110  (no system tells)
                await trio.sleep(MOVED_SECONDS)
            nursery.cancel_scope.cancel()


def lan_address(listen: Address) -> Address | None:
    """Return where others on this network reach a node, None if there is no such place."""
    for place in current_addresses(listen, ()):
        with suppress(ValueError):  # a name
            address = ipaddress.ip_address(place.host)
            if address.is_private and not address.is_loopback:
                return place
    return None


async def _announce(place: Address, table: DiscoveredTable) -> None:
    from zeroconf import Error, ServiceInfo, Zeroconf

    label = os.urandom(6).hex()
    try:
        info = ServiceInfo(
            SERVICE,
            f"{label}.{SERVICE}",
            port=place.port,
            properties={
                "invite": format_invite(table.invite), "table": table.name, "member": table.member,
            },
            parsed_addresses=[place.host],
            server=f"{label}.local.",
        )  # fmt: skip
        voice = Zeroconf()
    except OSError as error:  # no network, or an address that DNS has no form for
        log.warning("not announced near by reason=%s", error)
        return
    # Nobody else has such a label. To ask whether somebody does would let a stranger say so.
    register = partial(voice.register_service, info, cooperating_responders=True)
    try:
        with suppress(Error):  # it takes its time on a busy computer, and goes on
            await trio.to_thread.run_sync(register, abandon_on_cancel=True)
        await trio.sleep_forever()
    finally:
        with trio.CancelScope(shield=True), suppress(Error):
            await trio.to_thread.run_sync(voice.close)


async def browse_tables() -> tuple[DiscoveredTable, ...]:
    """Return the tables that are announced on this network, each once.

    Raises:
        OperatorError: Nothing of the kind can be heard here, and why.
    """
    if not is_installed():
        raise OperatorError("the package for that is not installed: pip install 'bitcraps[lan]'")
    return await trio.to_thread.run_sync(_look_around)


def _look_around() -> tuple[DiscoveredTable, ...]:
    from zeroconf import DNSQuestionType, Error, ServiceBrowser, ServiceStateChange, Zeroconf

    labels = dict[str, None]()
    infos: list[ServiceInfo | None] = []

    def hear(
        zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange
    ) -> None:
        del zeroconf, service_type
        if state_change is not ServiceStateChange.Removed and len(labels) < TABLES_MAX:
            labels[name] = None

    try:
        ear = Zeroconf()
    except OSError as error:
        raise OperatorError(f"this computer is in no network ({error.strerror})") from None
    # An answer to this computer alone reaches any one of its programs on that port (RFC 6762, 15.1).
    to_all = DNSQuestionType.QM
    try:
        ServiceBrowser(ear, SERVICE, handlers=[hear], question_type=to_all)
        time.sleep(LOOK_SECONDS)
        for label in [*labels]:
            with suppress(Error):  # no service can have a name that somebody announced
                infos.append(
                    ear.get_service_info(SERVICE, label, timeout=500, question_type=to_all)
                )
    finally:
        ear.close()
    found = {table.invite.lobby_id: table for info in infos if info for table in _read(info)}
    if not found and not multicast_works():
        raise OperatorError(
            f"a firewall here keeps out what tables near by are found with (multicast, UDP port {PORT})"
        )
    return tuple(found.values())


def _read(info: "ServiceInfo") -> Iterator[DiscoveredTable]:
    """Yield what an announcement says if it can be true."""
    invite, name, member = (
        (info.properties.get(key) or b"").decode(errors="replace")
        for key in (b"invite", b"table", b"member")
    )
    yield from read_table(invite, name, member)


def read_table(invite: str, name: str, member: str) -> Iterator[DiscoveredTable]:
    """Yield what somebody near by says of a table if it can be true."""
    if validate_name("table name", name) or validate_name("nickname", member):
        return
    with suppress(OperatorError):
        yield DiscoveredTable(name, member, parse_invite(invite))


def multicast_works() -> bool:
    """Say whether multicast that this computer sends comes back to it: a firewall may keep it out."""
    question = os.urandom(2) + bytes(10)  # a message of DNS that asks nothing
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ear:
        ear.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        ear.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        ear.settimeout(ECHO_SECONDS)
        ends_at = time.monotonic() + ECHO_SECONDS
        with suppress(OSError):
            ear.bind(("", PORT))
            group = socket.inet_aton(GROUP) + socket.inet_aton("0.0.0.0")  # noqa: S104  (any interface)
            ear.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
            ear.sendto(question, (GROUP, PORT))
            while time.monotonic() < ends_at:
                if ear.recv(64) == question:
                    return True
    return False
