"""UPnP port mapping on the local NAT router.

This requires the optional `router` extra. Without it, or if the router does not support UPnP,
members can still connect through any one member that is reachable (PROTOCOL 14.2, 14.3).
"""

import importlib.util
import ipaddress
import logging
from collections.abc import Callable, Sequence

import trio

from node.network.mdns import LAN_POLL_SECONDS, lan_address
from transport.base import Address

log = logging.getLogger(__name__)

DISCOVERY_TIMEOUT_MS = 1_000
"""How long to wait for routers to respond to UPnP discovery."""
LEASE_SECONDS = 3_600
"""Lease time of a port mapping. Some routers also lose their mappings on a restart."""


def is_installed() -> bool:
    """Return True if UPnP support (the optional `router` extra) is installed."""
    return importlib.util.find_spec("miniupnpc") is not None


def are_private_addresses(addresses: Sequence[Address]) -> bool:
    """Return True if all addresses are LAN addresses: none is public and none is loopback."""
    if any(address.is_public for address in addresses):
        return False
    return not any(address.is_loopback for address in addresses)


def unreachable_warning(addresses: Sequence[Address], alternative: str) -> str:
    """Return a warning if an invite's addresses work only on the LAN, otherwise "".

    `alternative` completes the sentence "have a reachable player ...", for example with "open the
    table".
    """
    if not are_private_addresses(addresses):
        return ""
    address = addresses[0]
    if address.is_routable:
        return (
            f"Remote players can reach you only over IPv6, and only if your router allows port "
            f"{address.port} (TCP and UDP); otherwise have a reachable player {alternative}."
        )
    advice = (
        f"forward port {address.port} (TCP and UDP) to {address.host} on your router and pass "
        "its public address with --public"
        if is_installed()
        else "install automatic port forwarding with pip install 'bitcraps[router]'"
    )
    return f"Remote players can't reach you: {advice}, or have a reachable player {alternative}."


async def maintain_port_mapping(
    listen: Address, on_change: Callable[[Address | None], None]
) -> None:
    """Keep a UPnP port mapping open until cancelled.

    The mapping is renewed after half of its lease, and whenever the LAN address changes.

    Args:
        listen: The address on which this node listens.
        on_change: Called after each attempt with the external address, or None if it failed.
    """
    while is_installed():
        address = lan_address(listen)
        on_change(None if address is None else await add_port_mapping(address.port))
        renew_at = trio.current_time() + LEASE_SECONDS / 2
        while lan_address(listen) == address and trio.current_time() < renew_at:  # noqa: ASYNC110
            await trio.sleep(LAN_POLL_SECONDS)


async def add_port_mapping(port: int, interface: str = "") -> Address | None:
    """Map a TCP and UDP port on the router to this computer, and return the external address.

    Args:
        port: The port number, used both externally and internally.
        interface: The local address that faces the router; "" lets the system choose.

    Returns:
        None if no router created the mapping, or if the router is itself behind another NAT.
    """
    if not is_installed():
        return None
    host = await trio.to_thread.run_sync(_request_mapping, port, interface, abandon_on_cancel=True)
    address = Address(host, port)
    if host and not address.is_routable:
        log.info("UPnP router is behind another NAT address=%s", host)
        return None
    return address if host else None


async def find_router() -> str | None:
    """Return the external IP address of a UPnP router, or None if there is none. Maps no port."""
    if not is_installed():
        return None
    return await trio.to_thread.run_sync(_request_mapping, 0, "", abandon_on_cancel=True) or None


def _request_mapping(port: int, interface: str) -> str:
    """Map `port` on the router and return its external IP address, or "" on failure. Blocks.

    With port 0, only the address is queried.
    """
    import miniupnpc

    router = miniupnpc.UPnP(multicastif=interface or None, discoverdelay=DISCOVERY_TIMEOUT_MS)
    try:
        router.discover()
        router.selectigd()
        for protocol in ("TCP", "UDP") if port else ():
            router.addportmapping(
                port, protocol, router.lanaddr, port, "BitCraps", "", LEASE_SECONDS
            )
        return str(ipaddress.IPv4Address(router.externalipaddress()))
    except Exception as error:  # noqa: BLE001  (miniupnpc raises bare Exception)
        # miniupnpc reports a discovery without any response as "Success".
        reason = "no router responded" if str(error) == "Success" else error
        log.info("UPnP port mapping failed port=%d reason=%s", port, reason)
        return ""
