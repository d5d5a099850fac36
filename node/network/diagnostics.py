"""What this computer can do to reach other players, found out by trying it, and what to do about the rest."""

import importlib.util
import socket
from collections.abc import AsyncGenerator, Iterator, Sequence
from dataclasses import dataclass

from node.network import mdns as near, upnp as home_router
from node.network.upnp import find_router
from node.storage.config import Config, current_addresses
from transport.base import Address, parse_address


@dataclass(frozen=True, slots=True)
class DiagnosticResult:
    """One thing that was tried: whether it works, in words, and what a person can do if not.

    A `way` leads to other players by itself: one that works is enough.
    """

    what: str
    works: bool
    told: str
    todo: str = ""
    way: bool = False


async def run_diagnostics(
    config: Config, port: int, seen_as: Sequence[str] | None
) -> AsyncGenerator[DiagnosticResult]:
    """Yield what can be said about a node that listens by `config`, on `port` if it is known.

    `seen_as` is where other players see the node that runs, None if none does.
    """
    listen = Address(config.listen.host, config.listen.port or port)
    listens = seen_as is not None
    if not listens:
        for ability in _check_port(listen):
            listens |= ability.works
            yield ability
    places = current_addresses(listen, config.public)
    network = _check_network(places, listens=listens)
    yield network
    if network.works:
        yield await _check_outside(places[0], seen_as)
        yield _check_near()
    yield await _check_bluetooth()


def _check_network(places: Sequence[Address], *, listens: bool) -> DiagnosticResult:
    if not places:
        told, todo = "this computer is in no network", "switch its Wi-Fi on, or plug a cable in"
    elif places[0].is_here:
        told = f"this node listens to this computer alone, on {places[0]}"
        todo = 'write `listen = "0.0.0.0:0"` in bitcraps.toml'
    elif not listens:
        told, todo = "nobody can reach a node that cannot listen", ""
    else:
        told = f"the others on this network reach this node at {places[0].host}"
        return DiagnosticResult("network", True, told, way=True)
    return DiagnosticResult("network", False, told, todo, way=True)


def _check_port(listen: Address) -> Iterator[DiagnosticResult]:
    """Try to listen as the node will; port 0 means any."""
    at = f"port {listen.port}" if listen.port else "a free port"
    family = socket.AF_INET6 if ":" in listen.host else socket.AF_INET
    for name, kind in (("TCP", socket.SOCK_STREAM), ("UDP", socket.SOCK_DGRAM)):
        with socket.socket(family, kind) as taken:
            if kind == socket.SOCK_STREAM:
                taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                taken.bind(tuple(listen))
                yield DiagnosticResult(name, True, f"this computer can listen on {at}")
            except OSError as error:
                todo = "write another port behind `listen` in bitcraps.toml, or end the program that has it"
                told = f"this computer cannot listen on {listen}: {error.strerror}"
                yield DiagnosticResult(name, False, told, todo)


async def _check_outside(place: Address, seen_as: Sequence[str] | None) -> DiagnosticResult:
    """Say whether players in other networks can reach the node."""
    if outside := [text for text in seen_as or () if parse_address(text).is_routable]:
        told = f"players elsewhere see this node at {' or '.join(outside)}"
        return DiagnosticResult("elsewhere", True, told)
    if place.is_routable:
        told = f"{place.host} can be reached from everywhere, unless a firewall keeps it out"
        return DiagnosticResult("elsewhere", True, told)
    if (router := await find_router()) is not None:
        told = f"the home router at {router} lets others in when a node asks it to"
        return DiagnosticResult("elsewhere", True, told)
    port = f"port {place.port}, TCP and UDP," if place.port else "its port, TCP and UDP,"
    asks = (
        ""
        if home_router.is_installed()
        else ", or install what asks it: pip install 'bitcraps[router]'"
    )
    return DiagnosticResult(
        "elsewhere", False,
        "a router stands between this computer and players elsewhere, and lets nobody in",
        "that does no harm if one of you can be reached by all. Else let the router pass on "
        f"{port} to {place.host}, and name its outside address with `--public`{asks}",
    )  # fmt: skip


async def _check_bluetooth() -> DiagnosticResult:
    if importlib.util.find_spec("bleak") is None:
        told, todo = (
            "players near by are not reached without a network",
            "pip install 'bitcraps[ble]'",
        )
        return DiagnosticResult("Bluetooth", False, told, todo, way=True)
    from transport.ble.adapter import Bluetooth, NoBluetoothError
    from transport.ble.asyncio_bridge import asyncio_thread

    async with asyncio_thread() as thread:
        try:
            await Bluetooth(thread).check()
        except NoBluetoothError as error:
            return DiagnosticResult("Bluetooth", False, str(error), way=True)
    told = "with --bluetooth players near by are reached without a network"
    return DiagnosticResult("Bluetooth", True, told, way=True)


def _check_near() -> DiagnosticResult:
    if not near.is_installed():
        return DiagnosticResult(
            "near by", False, "tables on the same network are not found without an invite",
            "pip install 'bitcraps[lan]'",
        )  # fmt: skip
    if not near.multicast_works():
        return DiagnosticResult(
            "near by", False, "a firewall here keeps out what tables near by are found with",
            "let it pass UDP port 5353, or send each other invites",
        )  # fmt: skip
    return DiagnosticResult(
        "near by", True, "tables on the same network are found without an invite"
    )
