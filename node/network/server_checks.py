"""Checks of `bitcraps doctor` for internet play: each relay, each STUN server, and the NAT."""

import socket
from collections.abc import Sequence

import trio

from node.errors import printable_line
from node.network.broker_links import relay_advice
from node.network.diagnostics import DiagnosticResult
from transport.base import Address
from transport.broker.mqtt import connect_broker
from transport.broker.session import BrokerError, BrokerUrl
from transport.dns import NameLookupError
from transport.udp.connection import UdpListener
from transport.udp.sockets import is_own_address
from transport.udp.stun import Binding


async def check_servers(
    brokers: Sequence[BrokerUrl], stun_servers: Sequence[Address]
) -> list[DiagnosticResult]:
    """Contact these servers, all at once. Return one result for each, and then the kind of NAT."""
    relays: dict[BrokerUrl, DiagnosticResult] = {}

    async def check(url: BrokerUrl) -> None:
        relays[url] = await _check_relay(url)

    async with trio.open_nursery() as nursery:
        for url in brokers:
            nursery.start_soon(check, url)
        stun_results = await _check_stun(stun_servers) if stun_servers else []
    return [*(relays[url] for url in brokers), *stun_results]


async def _check_relay(url: BrokerUrl) -> DiagnosticResult:
    """Check a relay by connecting to it as a node does, which includes sending a test message."""
    started_at = trio.current_time()
    try:
        async with connect_broker(url):
            milliseconds = round(1000 * (trio.current_time() - started_at))
    except BrokerError as error:
        message = f"the relay {url} cannot be used: {printable_line(str(error))}"
        return DiagnosticResult("relay", False, message, str(relay_advice({url: error})))
    message = f"the relay {url} connected and delivered a test message in {milliseconds} ms"
    return DiagnosticResult("relay", True, message, is_sufficient=True)


async def _check_stun(servers: Sequence[Address]) -> list[DiagnosticResult]:
    """Query all servers over IPv4 from one port, so that their answers can be compared."""
    bindings: dict[Address, Binding] = {}
    messages = {server: f"the server {server} did not respond over IPv4" for server in servers}
    unresolved: list[Address] = []
    try:
        listener = UdpListener(Address("0.0.0.0", 0), lambda stream, _: stream.abort())  # noqa: S104
    except OSError as error:
        return [DiagnosticResult("STUN", False, f"no UDP port can be opened: {error.strerror}")]

    async def query(server: Address) -> None:
        try:
            if (binding := await listener.query_stun(server)) is not None:
                bindings[server] = binding
                messages[server] = f"the server {server} sees this computer at {binding.mapped}"
        except NameLookupError as error:
            messages[server] = str(error)
            unresolved.append(server)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(listener.serve)
        async with trio.open_nursery() as queries:
            for server in servers:
                queries.start_soon(query, server)
        nursery.cancel_scope.cancel()
    results = [DiagnosticResult("STUN", server in bindings, messages[server]) for server in servers]
    if len(unresolved) == len(servers):  # Nothing was sent, so nothing is known about UDP.
        return results
    return [*results, describe_nat(list(bindings.values()))]


def describe_nat(bindings: Sequence[Binding]) -> DiagnosticResult:
    """Name the kind of NAT, given what STUN servers report for one local port.

    Only the mapping behavior (RFC 4787, section 4.1) is tested, not the filtering. A mapping counts
    as independent of the destination only if servers with different IP addresses agree on it.
    """
    mapped = {binding.mapped for binding in bindings}
    if not mapped:
        return DiagnosticResult(
            "NAT", False, "no STUN server responded, so this network probably blocks UDP",
            "without UDP, play goes through a relay",
        )  # fmt: skip
    if all(is_own_address(socket.AF_INET, address.host) for address in mapped):
        message = "there is no NAT between this computer and the STUN servers"
    elif len(mapped) > 1:
        return DiagnosticResult(
            "NAT", False,
            "this network has a symmetric NAT, which uses a new public port for each destination",
            "direct connections mostly fail there, and play then goes through a relay",
        )  # fmt: skip
    elif len({binding.server.host for binding in bindings}) > 1:
        message = (
            "this network has a cone NAT, which keeps one public port for the servers that "
            "responded. That usually allows direct connections, but none was tested"
        )
    else:
        return DiagnosticResult(
            "NAT", True, "this network has a NAT of unknown kind",
            "to find out which, STUN servers at two different addresses must respond",
        )  # fmt: skip
    return DiagnosticResult("NAT", True, message)
