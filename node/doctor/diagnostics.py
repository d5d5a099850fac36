"""Connectivity checks for `bitcraps doctor`, each with advice for the case that it fails."""

import socket
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from node.errors import OperatorError
from node.network import mdns
from node.network.adapter import Adapter
from node.network.interfaces import LocalAddress, current_addresses, local_addresses
from node.network.upnp import find_router
from node.storage.config import Config
from node.views.diagnosis import stalling_text
from transport.base import Address, parse_address
from transport.features import ignore_closing_connections


@dataclass(frozen=True, slots=True)
class DiagnosticResult:
    """The outcome of one connectivity check.

    Attributes:
        name: What was checked, such as "TCP" or "Bluetooth".
        works: True if the check passed.
        message: The result, worded for the user.
        advice: How to fix a failed check, or "".
        is_sufficient: True if passing this check alone is enough to reach other players.
    """

    name: str
    works: bool
    message: str
    advice: str = ""
    is_sufficient: bool = False


async def run_diagnostics(
    config: Config, port: int, observed_addresses: Sequence[str] | None
) -> AsyncGenerator[DiagnosticResult]:
    """Run the connectivity checks and yield their results.

    Args:
        config: The node's configuration.
        port: The port to test if `config` specifies none; 0 for any free port.
        observed_addresses: The addresses at which peers see the running node, or None if the node
            is not running.
    """
    listen = Address(config.listen.host, config.listen.port or port)
    can_listen = observed_addresses is not None
    if not can_listen:
        for result in _check_port(listen):
            can_listen |= result.works
            yield result
    addresses, local = current_addresses(listen, config.public), local_addresses()
    network = _check_network(addresses, local, can_listen=can_listen)
    yield network
    if local:
        yield _check_guests(local[0])
    if network.works:
        yield await _check_internet(addresses, local, observed_addresses)
        yield _check_mdns()
    yield await _check_bluetooth()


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
        hosts = [address.host for address in addresses]
        message = "; ".join(
            f"players on {network} can reach this node at {' or '.join(reachable)}"
            for network, reachable in (
                ("this network", [host for host in hosts if host not in tunnel_hosts]),
                ("your VPN", [host for host in hosts if host in tunnel_hosts]),
            )
            if reachable
        )
        return DiagnosticResult("network", True, message, is_sufficient=True)
    return DiagnosticResult("network", False, message, advice, is_sufficient=True)


def check_paths(peers: Iterable[Mapping[str, Any]]) -> Iterator[DiagnosticResult]:
    """Report each path of a running node that drops large packets, given its `PeerStatus` dicts."""
    for peer in peers:
        if peer["keeps_stalling"]:
            yield DiagnosticResult("path", False, stalling_text(peer["name"]))
        elif peer["datagram_limit"]:
            message = (
                f"the network between this computer and {peer['name']} drops large packets, so "
                f"this node sends at most {peer['datagram_limit']:,} bytes in each and play works"
            )
            yield DiagnosticResult("path", True, message)


def _check_guests(address: LocalAddress) -> DiagnosticResult:
    """Report the address that the guests' QR code holds."""
    if address.is_tunnel:
        message = f"only phones on your VPN can reach this computer, at {address.ip}"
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
    """Check whether players outside the local network can reach this node."""
    if public := [text for text in observed_addresses or () if parse_address(text).is_public]:
        message = f"remote players see this node at {' or '.join(public)}"
        return DiagnosticResult("internet", True, message)
    outbound = [address for address in local if address.has_default_route]
    if not outbound:
        message = "this computer has no route to the internet"
        return DiagnosticResult("internet", False, message, "this is fine if everyone is nearby")
    if public := [address.host for address in addresses if address.is_public]:
        message = (
            f"{public[0]} is a public address; remote players can reach it unless a firewall "
            "blocks them"
        )
        return DiagnosticResult("internet", True, message)
    if tunnels := [address.interface for address in outbound if address.is_tunnel]:
        return DiagnosticResult(
            "internet", False,
            f"your VPN ({tunnels[0]}) carries all internet traffic, so remote players outside it "
            "cannot connect",
            "this is fine if everyone can reach at least one other player. Otherwise, turn it off",
        )  # fmt: skip
    address = Address(str(outbound[0].ip), addresses[0].port)
    port = f"port {address.port} (TCP and UDP)" if address.port else "the node's port (TCP and UDP)"
    if outbound[0].ip.version == 6:
        return DiagnosticResult(
            "internet", False,
            "this network has only IPv6, so remote players without IPv6 cannot connect",
            f"for those who have it, allow {port} in your router's firewall",
        )  # fmt: skip
    if (router := await find_router()) is not None:
        message = f"the router at {router} supports automatic port forwarding (UPnP)"
        return DiagnosticResult("internet", True, message)
    return DiagnosticResult(
        "internet", False,
        "your router (NAT) blocks incoming connections from remote players",
        "this is fine if the host chooses internet play (`--internet`). Otherwise, "
        f"forward {port} to {address.host} on your router and set `public` in bitcraps.toml to "
        "the router's address",
    )  # fmt: skip


async def _check_bluetooth() -> DiagnosticResult:
    async with Adapter().running() as adapter:
        try:
            await adapter.check()
        except OperatorError as error:
            return DiagnosticResult("Bluetooth", False, str(error), is_sufficient=True)
    message = "use --bluetooth to play with nearby players without a network"
    return DiagnosticResult("Bluetooth", True, message, is_sufficient=True)


def _check_mdns() -> DiagnosticResult:
    if not mdns.multicast_works():
        return DiagnosticResult(
            "discovery", False, "a firewall on this computer blocks table discovery (mDNS)",
            "allow UDP port 5353, or use invites",
        )  # fmt: skip
    return DiagnosticResult(
        "discovery", True, "tables on this network can be found without an invite"
    )
