"""Choose the IP addresses and the port at which other players reach this computer.

The address with the default route is not simply preferred. With a VPN that address is not on the
LAN, and a computer that is itself the hotspot has no default route.
"""

import errno
import ipaddress
import re
import secrets
import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import chain
from typing import Any

import msgspec

from node.errors import OperatorError
from node.replica.genesis import ADDRESSES_MAX
from transport.base import Address, parse_address
from transport.features import ignore_closing_connections
from transport.forking import keep_from_forks
from transport.udp.sockets import local_address_for

ADDRESS_POLL_SECONDS = 1
"""Interval between checks of the local addresses, which change when a laptop switches networks."""
INTERFACE_ADDRESSES_MAX = ADDRESSES_MAX - 1
"""Maximum number of interface addresses in an invite or announcement. It leaves room for the
external address from UPnP.
"""
PORTS = range(20_000, 32_000)
"""Ports to choose from when the configured port is 0. They lie below the ephemeral range for
outgoing connections, so the port is likely to be free when the node restarts.
"""
PORT_ATTEMPTS = 64
_TUNNEL_NAME = re.compile(
    r"u?tun|tap|wg|zt|feth|ham|tailscale|ipsec|zerotier|nordlynx|mullvad|cloudflarewarp|.*vpn",
    re.IGNORECASE,
)
"""Matches the names of VPN interfaces. Those that emulate Ethernet lack the point-to-point flag."""
_TUNNEL_HARDWARE = ("00-FF-", "00-05-9A-3C-7A-", "02-50-41-", "00-09-0F-")
"""Starts of the hardware addresses of VPN adapters that Windows gives names like "Ethernet 2".

They are those of OpenVPN's TAP driver, Cisco AnyConnect, GlobalProtect and FortiClient.
"""
_HOST_ONLY_NAME = re.compile(
    r"docker|br-[0-9a-f]{12}|virbr|vboxnet|vmnet|lx[cd]br|podman|cni"
    r"|vEthernet \((WSL|Default Switch)|VMware|VirtualBox"
)
"""Bridges to local containers and virtual machines, which no other computer can reach."""
_EXAMPLE_HOSTS = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}  # RFC 3849, 5737
_UNKNOWN_INTERFACE = "the default route"
_TRANSLATOR = ipaddress.IPv4Network("192.0.0.0/29")
"""On an IPv6-only network, a computer translates its own IPv4 traffic from here (RFC 7335)."""
_UNIQUE_LOCAL = ipaddress.IPv6Network("fc00::/7")  # RFC 4193
_IPV6_LINK_BITS = 64
"""Prefix length of an IPv6 link (RFC 4291). Interfaces report 128 for an address from DHCPv6."""
_IPV6_SITE_BITS = 56
"""Prefix length that a provider usually gives to one home (RFC 6177)."""


class LocalAddress(msgspec.Struct, frozen=True):
    """An IP address of this computer that another computer may be able to reach.

    Attributes:
        ip: The address.
        interface: The name of its network interface.
        is_tunnel: True if the interface belongs to a VPN or another point-to-point link.
        has_default_route: True if traffic to the internet is sent from this address.
    """

    ip: ipaddress.IPv4Address | ipaddress.IPv6Address
    interface: str
    is_tunnel: bool
    has_default_route: bool


def local_addresses() -> tuple[LocalAddress, ...]:
    """Return the usable addresses, starting with the best one for a player in the same room.

    A LAN comes before a tunnel, an assigned address before a self-assigned one, IPv4 before IPv6
    because it is easier to type, and a private address before a public one.
    """
    ranked = sorted(
        _usable_addresses(),
        key=lambda address: (
            address.is_tunnel,
            address.ip.is_link_local,
            address.ip.version,
            not address.ip.is_private,
            not address.has_default_route,
        ),
    )
    # An interface can have a week's worth of temporary IPv6 addresses in one /64 (RFC 8981).
    distinct: dict[bytes, LocalAddress] = {}
    for address in ranked:
        distinct.setdefault(address.ip.packed[:8], address)
    return tuple(distinct.values())[:INTERFACE_ADDRESSES_MAX]


def local_networks() -> dict[str, str]:
    """Map the name of each network interface to its best IP address, best interface first.

    The ranking is that of `local_addresses`. An IPv6 address is in brackets, as in a URL.
    """
    networks: dict[str, str] = {}
    for address in local_addresses():
        ip = address.ip
        networks.setdefault(address.interface, f"[{ip}]" if ip.version == 6 else str(ip))
    return networks


def address_group(address: str) -> str:
    """Return what a client's IP address counts as in a limit for each address.

    An IPv6 address counts as its /56, such as `2001:db8:0:100::/56`, because one client can use all
    of that. An IPv4-mapped address counts as its IPv4 address. Any other text is returned as it is.
    """
    try:
        ip = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    return str(ip.ipv4_mapped or ipaddress.IPv6Network((int(ip), _IPV6_SITE_BITS), strict=False))


def is_address_group(text: str) -> bool:
    """Return True if `address_group` gives this text for some IP address."""
    try:
        return address_group(str(ipaddress.ip_network(text).network_address)) == text
    except ValueError:
        return False


def is_port_free(port: int) -> bool:
    """Return True if no program listens on this TCP port at any of this computer's addresses.

    Each address is tested, because binding a wildcard address is not enough. On macOS and Windows
    that succeeds even if another program has bound the port at one specific address. The other
    program then gets the connections to that address.
    """
    own = (str(address.ip) for address in local_addresses())
    for host in "0.0.0.0", "::", "127.0.0.1", "::1", *own:  # noqa: S104  (it does not listen)
        try:
            with hold_port(Address(host, port), was_used=True):
                pass
        except OSError as error:  # Any other error means that this computer lacks the address.
            if error.errno in {errno.EADDRINUSE, errno.EACCES}:
                return False
    return True


@contextmanager
def reserve_port(listen: Address, preferred: int = 0) -> Iterator[Address]:
    """Yield `listen` with a concrete port, choosing and reserving a free one if it is 0.

    The port is `preferred` if that is free and not 0, else one of `PORTS`. It stays reserved until
    the context exits. An explicit port is neither checked nor reserved.

    Raises:
        OperatorError: The host is not an address of this machine, or no port is free.
    """
    if listen.port:
        yield listen
        return
    reason = "no port is free"
    for attempt in range(PORT_ATTEMPTS):
        is_preferred = bool(preferred) and not attempt
        port = preferred if is_preferred else PORTS[secrets.randbelow(len(PORTS))]
        with ExitStack() as held:
            try:
                held.enter_context(hold_port(Address(listen.host, port), was_used=is_preferred))
            except OSError as error:
                reason = error.strerror or str(error)
                continue
            yield Address(listen.host, port)
            return
    raise OperatorError(f"cannot listen on {listen}: {reason}")


@contextmanager
def hold_port(address: Address, *, was_used: bool) -> Iterator[None]:
    """Bind a TCP port without listening, so that connections to it are refused.

    With `was_used`, connections that are still closing do not count as a use of the port. Raises
    `OSError` if the port is in use, or if the host is not an address of this machine.
    """
    with keep_from_forks(socket.socket(address.family)) as reservation:
        if was_used:
            ignore_closing_connections(reservation)
        reservation.bind(tuple(address))
        yield


def _usable_addresses() -> Iterator[LocalAddress]:
    """Yield the addresses of connected interfaces, in the order of the operating system.

    Link-local IPv6 addresses are left out. They work only together with the name of an interface of
    the calling computer, and browsers do not accept them. If a sandbox hides the interfaces, only
    the addresses with a default route are known.
    """
    import psutil  # Imported here so that commands without a network start faster.

    outbound = {local_address_for(family, (host, 9)) for family, host in _EXAMPLE_HOSTS.items()}
    states = {}
    with suppress(OSError):  # Some sandboxes hide the states but not the addresses.
        states = psutil.net_if_stats()
    listed = _interfaces()
    interfaces = {
        label: [entry.address for entry in entries if entry.family in _EXAMPLE_HOSTS]
        for label, entries in listed.items()
    }
    virtual = _virtual_adapters(listed)
    for label, hosts in (interfaces or {_UNKNOWN_INTERFACE: sorted(outbound - {""})}).items():
        name = label.partition(":")[0]  # Linux labels an alias of eth0 as eth0:1.
        flags = ["running"]
        if (state := states.get(name)) is not None and (state.flags or not state.isup):
            flags = state.flags.split(",")  # Windows reports no flags, only `isup`.
        is_tunnel = "pointopoint" in flags or bool(_TUNNEL_NAME.match(name))
        if state is not None and not state.flags:
            is_tunnel |= label in virtual
        is_connected = "running" in flags and "loopback" not in flags
        for host in hosts:
            ip = ipaddress.ip_address(host)
            if ip.is_loopback or ip in _TRANSLATOR or (ip.version == 6 and ip.is_link_local):
                continue
            if host in outbound or (is_connected and not _HOST_ONLY_NAME.match(name)):
                yield LocalAddress(ip, name, is_tunnel, host in outbound)


def _virtual_adapters(interfaces: Mapping[str, Sequence[Any]]) -> set[str]:
    """Return the interfaces with a VPN's hardware address, or with none although others have one.

    This recognizes a tunnel on Windows, where its user can give it any name.
    """
    import psutil

    hardware = {
        label: entry.address.upper()
        for label, entries in interfaces.items()
        for entry in entries
        if entry.family == psutil.AF_LINK
    }
    physical = {label for label in hardware if not hardware[label].startswith(_TUNNEL_HARDWARE)}
    return interfaces.keys() - physical if hardware else set()


def _interfaces() -> Mapping[str, Sequence[Any]]:
    """Return psutil's addresses of each interface, or none if a sandbox forbids netlink sockets."""
    import psutil

    with suppress(OSError):
        return psutil.net_if_addrs()
    return {}


def listing_failure() -> OSError | None:
    """Return the error if a lack of file descriptors or memory hides this computer's addresses."""
    import psutil

    try:
        psutil.net_if_addrs()
    except OSError as error:
        if error.errno in {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS}:
            return error
    return None


def is_on_local_network(host: str) -> bool:
    """Return True if the IP address `host` is private, or in a subnet of one of the interfaces.

    The devices on an IPv6 LAN usually have public addresses, so only the subnet tells them apart
    from the internet.
    """
    ip = ipaddress.ip_address(host)
    if ip.version == 4 and not ip.is_global:
        return True
    # `is_global` is false for some IPv6 addresses on the internet, such as those of Teredo.
    return ip.is_loopback or ip.is_link_local or ip in _UNIQUE_LOCAL or is_in_own_subnet(host)


def is_in_own_subnet(host: str) -> bool:
    """Return True if the IP address `host` is in a subnet of one of the interfaces."""
    ip = ipaddress.ip_address(host)
    family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
    for entry in chain.from_iterable(_interfaces().values()):
        if entry.family == family:
            prefix = (entry.netmask or 32) if ip.version == 4 else _IPV6_LINK_BITS
            if entry.address == "::1":  # Its /64 has every IPv4-mapped address (RFC 4291 2.5.5.2).
                prefix = ip.max_prefixlen
            if ip in ipaddress.ip_network(f"{entry.address}/{prefix}", strict=False):
                return True
    return False


def is_neighbor(text: str) -> bool:
    """Return True if the address `text` (`HOST:PORT`) is in a local subnet and is not loopback."""
    address = parse_address(text)
    with suppress(ValueError):  # It is a host name.
        return not address.is_loopback and is_in_own_subnet(address.host)
    return False


def current_addresses(listen: Address, public: Sequence[str]) -> tuple[Address, ...]:
    """Return the addresses to announce now, or none if they depend on a network that is down.

    These are the `public` hosts if there are any, and otherwise the listening address. A wildcard
    is replaced by all of `local_addresses`.
    """
    if public:
        return tuple(Address(host, listen.port) for host in public)
    if listen.is_wildcard:
        return tuple(Address(str(address.ip), listen.port) for address in local_addresses())
    return (listen,)


def announced_addresses(listen: Address, public: Sequence[str]) -> tuple[Address, ...]:
    """Return `current_addresses`, or the loopback address if this computer is offline."""
    return current_addresses(listen, public) or (Address("127.0.0.1", listen.port),)
