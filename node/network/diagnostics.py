"""Connectivity checks for `bitcraps doctor` and for the lobby, each with its advice.

A result claims only what was tested. No check can show that another device gets in, because a
connection from this computer to itself uses the loopback interface, which firewalls let through.
"""

import socket
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
import trio

from node.errors import OperatorError
from node.network import mdns
from node.network.adapter import Adapter
from node.network.interfaces import LocalAddress, current_addresses, local_addresses, local_networks
from node.network.upnp import find_router
from node.storage.config import Config
from node.views.diagnosis import stalling_text
from transport.base import Address, parse_address
from transport.features import ignore_closing_connections


class DiagnosticResult(msgspec.Struct, frozen=True):
    """The outcome of one connectivity check.

    Attributes:
        name: What was checked, such as "TCP" or "Bluetooth".
        works: True if the check passed, False if it failed, and None if only another device could
            tell.
        message: The result, worded for the user.
        advice: What to do about it, or "".
        is_sufficient: True if passing this check alone shows that the computer can reach other
            players, as with a working network or Bluetooth.
    """

    name: str
    works: bool | None
    message: str
    advice: str = ""
    is_sufficient: bool = False


async def run_diagnostics(
    config: Config,
    port: int,
    observed_addresses: Sequence[str] | None,
    guest_port: int = 0,
    guest_network: str = "",
) -> AsyncGenerator[DiagnosticResult]:
    """Run the connectivity checks and yield their results.

    Args:
        config: The node's configuration.
        port: The port to test if `config` specifies none; 0 for any free port.
        observed_addresses: The addresses at which peers see the running node, or None if the node
            is not running.
        guest_port: The guest server's port, or 0 if it has never had one.
        guest_network: The interface that the player has chosen for the guests' QR code, or "".
    """
    listen = Address(config.listen.host, config.listen.port or port)
    can_listen = observed_addresses is not None
    if not can_listen:
        for result in _check_port(listen):
            can_listen |= bool(result.works)
            yield result
    addresses = current_addresses(listen, config.public)
    guest_host = local_networks().get(guest_network, "").strip("[]")
    results = await check_local_network(addresses, guest_host, guest_port, can_listen=can_listen)
    for result in results:
        yield result
    if results[0].works:
        yield await _check_internet(addresses, local_addresses(), observed_addresses)
    yield await _check_bluetooth()


async def check_local_network(
    addresses: Sequence[Address], guest_host: str, guest_port: int, *, can_listen: bool = True
) -> list[DiagnosticResult]:
    """Check that devices on the local network can reach this node.

    The first result is always that of the basic check, which is named "network". This contacts no
    other computer, apart from one empty multicast query on the local network.

    Args:
        addresses: The addresses that the node gives to other computers.
        guest_host: The IP address in the guests' QR code, or "" for the default address.
        guest_port: The guest server's port, or 0 if that is not known.
        can_listen: False if the node cannot bind its port.
    """
    local = local_addresses()
    results = [network := _check_network(addresses, local, can_listen=can_listen)]
    if local:
        results.append(_check_guests(next((a for a in local if str(a.ip) == guest_host), local[0])))
    if network.works:
        results.append(await trio.to_thread.run_sync(_check_mdns))
        results.append(_describe_firewall(addresses[0].port, guest_port))
    return results


def _describe_firewall(port: int, guest_port: int) -> DiagnosticResult:
    computers = f"port {port}" if port else "the port that the lobby names"
    phones = f"port {guest_port}" if guest_port else "the port beside the QR code"
    return DiagnosticResult(
        "firewall", None,
        "only another device can test whether a firewall or the Wi-Fi blocks incoming connections",
        f"in this computer's firewall, allow {computers} (TCP and UDP) for computers, and {phones} "
        "(TCP) for phones. Guest Wi-Fi often keeps devices apart: use another network, or "
        "internet play",
    )  # fmt: skip


def _check_network(
    addresses: Sequence[Address], local: Sequence[LocalAddress], *, can_listen: bool
) -> DiagnosticResult:
    if not addresses:
        message, advice = (
            "this computer is not connected to a network",
            "turn on Wi-Fi or plug in a network cable",
        )
    elif addresses[0].is_loopback:
        message = f"this node listens on loopback only ({addresses[0]})"
        advice = 'set `listen = "0.0.0.0:0"` in bitcraps.toml'
    elif not can_listen:
        message, advice = "this node is unreachable because it cannot listen on its port", ""
    else:
        tunnel_hosts = {str(address.ip) for address in local if address.is_tunnel}
        hosts = [f"{a.host} (VPN)" if a.host in tunnel_hosts else a.host for a in addresses]
        message = f"other computers are told to connect at {' or '.join(hosts)}"
        return DiagnosticResult("network", True, message, is_sufficient=True)
    return DiagnosticResult("network", False, message, advice, is_sufficient=True)


def check_paths(peers: Iterable[Mapping[str, Any]]) -> Iterator[DiagnosticResult]:
    """Yield a result for each peer to which the network seems to drop large packets.

    `peers` are the running node's `PeerStatus` dicts. The check fails if the link to a peer keeps
    stalling, and passes if the node has adapted by sending smaller packets.
    """
    for peer in peers:
        if peer["keeps_stalling"]:
            yield DiagnosticResult("path", False, stalling_text(peer["name"]))
        elif peer["datagram_limit"]:
            message = (
                f"the network between this computer and {peer['name']} drops large packets, so "
                f"this node sends at most {peer['datagram_limit']:,} bytes in each"
            )
            yield DiagnosticResult("path", True, message)


def _check_guests(address: LocalAddress) -> DiagnosticResult:
    """Report the address in the QR code that phones scan to join, and whether they can use it."""
    if address.is_tunnel:
        message = f"only phones on your VPN can use the address in the QR code, {address.ip}"
        return DiagnosticResult("guests", False, message, "connect to the guests' Wi-Fi")
    if address.ip.is_link_local:
        message = (
            f"the QR code has the self-assigned address {address.ip}, which phones rarely reach"
        )
        return DiagnosticResult("guests", False, message, "connect to the guests' Wi-Fi")
    message = f"the QR code for guests leads to {address.ip} on {address.interface}"
    return DiagnosticResult("guests", True, message)


def _check_port(listen: Address) -> Iterator[DiagnosticResult]:
    """Try to bind the node's address for TCP and for UDP. Port 0 selects any free port."""
    port_text = f"port {listen.port}" if listen.port else "a free port"
    for protocol, kind in (("TCP", socket.SOCK_STREAM), ("UDP", socket.SOCK_DGRAM)):
        with socket.socket(listen.family, kind) as probe:
            if kind == socket.SOCK_STREAM:
                ignore_closing_connections(probe)
            try:
                probe.bind(tuple(listen))
                yield DiagnosticResult(protocol, True, f"this computer can listen on {port_text}")
            except OSError as error:
                advice = (
                    "set a different port for `listen` in bitcraps.toml, or quit the program "
                    "that uses this one"
                )
                message = f"this computer cannot listen on {listen}: {error.strerror}"
                yield DiagnosticResult(protocol, False, message, advice)


async def _check_internet(
    addresses: Sequence[Address],
    local: Sequence[LocalAddress],
    observed_addresses: Sequence[str] | None,
) -> DiagnosticResult:
    """Report what is known about direct connections from outside the local network."""
    if public := [text for text in observed_addresses or () if parse_address(text).is_public]:
        message = f"other computers see this node at the public address {' or '.join(public)}"
        return DiagnosticResult("internet", True, message)
    outbound = [address for address in local if address.has_default_route]
    if not outbound:
        message = "this computer has no route to the internet"
        return DiagnosticResult("internet", False, message, "this is fine if everyone is nearby")
    if public := [address.host for address in addresses if address.is_public]:
        message = f"{public[0]} is a public address; whether it can be reached was not tested"
        return DiagnosticResult("internet", None, message)
    if tunnels := [address.interface for address in outbound if address.is_tunnel]:
        return DiagnosticResult(
            "internet", False,
            f"your VPN ({tunnels[0]}) has the route to the internet, so remote players outside it "
            "probably cannot connect directly",
            "this is fine if everyone can reach at least one other player. Otherwise, turn it off",
        )  # fmt: skip
    address = Address(str(outbound[0].ip), addresses[0].port)
    port = f"port {address.port} (TCP and UDP)" if address.port else "the node's port (TCP and UDP)"
    if outbound[0].ip.version == 6:
        return DiagnosticResult(
            "internet", False,
            "the internet route has only IPv6, so players without IPv6 cannot connect directly",
            f"for those who have it, allow {port} in your router's firewall",
        )  # fmt: skip
    if (router := await find_router()) is not None:
        message = f"the router at {router} answers UPnP requests; port forwarding was not tested"
        return DiagnosticResult("internet", None, message)
    return DiagnosticResult(
        "internet", False,
        "this computer has a private address, and a router (NAT) usually blocks incoming "
        "connections to such an address",
        "this is fine if the host chooses internet play. Otherwise, "
        f"forward {port} to {address.host} on your router and set `public` in bitcraps.toml to "
        "the router's address",
    )  # fmt: skip


async def _check_bluetooth() -> DiagnosticResult:
    async with Adapter().running() as adapter:
        try:
            await adapter.check()
        except OperatorError as error:
            return DiagnosticResult("Bluetooth", False, error.terminal_text, is_sufficient=True)
    advice = "use --bluetooth to play with nearby players without a network"
    return DiagnosticResult("Bluetooth", True, "the adapter is on", advice, is_sufficient=True)


def _check_mdns() -> DiagnosticResult:
    if mdns.is_port_taken():
        return DiagnosticResult(
            "discovery", False,
            f"another program has taken port {mdns.PORT} (UDP), so this computer can neither find "
            "tables nor be found without a link",
            "use a link, or quit that program",
        )  # fmt: skip
    try:
        has_returned = mdns.multicast_works()
    except OperatorError as error:
        return DiagnosticResult("discovery", False, error.terminal_text)
    if not has_returned:
        return DiagnosticResult(
            "discovery", False,
            "a test message was lost, so a firewall on this computer probably keeps others from "
            "finding your table without a link",
            "send them the link, or allow port 5353 (UDP)",
        )  # fmt: skip
    message = "this computer received its own test message for finding tables without a link"
    return DiagnosticResult("discovery", True, message)
