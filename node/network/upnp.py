"""What the home router does for a node if it is asked, by UPnP: pass a port on to this computer.

That needs the extra `router`. Without it, or where a router does not listen, nothing is lost: members
still reach each other through one of them that can be reached (PROTOCOL 14.2, 14.3).
"""

import importlib.util
import ipaddress
import logging
from collections.abc import Callable, Sequence

import trio

from node.network.mdns import MOVED_SECONDS, lan_address
from transport.base import Address

log = logging.getLogger(__name__)

SEARCH_MS = 1_000
"""How long routers have to say that they are there."""
LEASE_SECONDS = 3_600
"""For so long the router passes the port on. Some forget it when they are restarted."""


def is_installed() -> bool:
    """Say whether routers can be asked: that is an extra, `router`."""
    return importlib.util.find_spec("miniupnpc") is not None


def are_private_addresses(places: Sequence[Address]) -> bool:
    """Say whether only computers of one network reach these places, and others than this one do."""
    if any(place.is_routable for place in places):
        return False
    return not any(place.is_here for place in places)


def unreachable_warning(places: Sequence[Address], way_out: str) -> str:
    """Return one sentence for who invites to places that only this network reaches, else nothing.

    `way_out` is what somebody may do instead whom all can reach.
    """
    if not are_private_addresses(places):
        return ""
    place = places[0]
    todo = (
        f"let it pass on port {place.port}, TCP and UDP, to {place.host} and name its outside address with "
        "--public"
        if is_installed()
        else "install what asks it to let them in, pip install 'bitcraps[router]'"
    )
    return (
        f"Players elsewhere cannot join here, for a router keeps them out: {todo}, "
        f"or let one of you whom all can reach {way_out}."
    )


async def maintain_port_mapping(listen: Address, tell: Callable[[Address | None], None]) -> None:
    """Have the home router let others in while a node runs, wherever its computer comes.

    `tell` learns where that leads from outside, None while nothing does.
    """
    while is_installed():
        place = lan_address(listen)
        tell(None if place is None else await add_port_mapping(place.port))
        renew_at = trio.current_time() + LEASE_SECONDS / 2
        while lan_address(listen) == place and trio.current_time() < renew_at:  # noqa: ASYNC110
            await trio.sleep(MOVED_SECONDS)


async def add_port_mapping(port: int, interface: str = "") -> Address | None:
    """Have TCP and UDP of a port passed on to this computer; return where that leads from outside.

    None if no router does it, or if that is behind another one itself. `interface` is the own address
    towards it, if the system is not to choose.
    """
    if not is_installed():
        return None
    host = await trio.to_thread.run_sync(_ask, port, interface, abandon_on_cancel=True)
    place = Address(host, port)
    if host and not place.is_routable:
        log.info("the router is behind another one address=%s", host)
        return None
    return place if host else None


async def find_router() -> str | None:
    """Return the address outside of a router that can be asked, None if there is none; it is asked nothing."""
    if not is_installed():
        return None
    return await trio.to_thread.run_sync(_ask, 0, "", abandon_on_cancel=True) or None


def _ask(port: int, interface: str) -> str:
    """Return the router's address outside once it passes the port on, "" if it does not.

    Port 0 asks for none.
    """
    import miniupnpc

    router = miniupnpc.UPnP(multicastif=interface or None, discoverdelay=SEARCH_MS)
    try:
        router.discover()
        router.selectigd()
        for protocol in ("TCP", "UDP") if port else ():
            router.addportmapping(
                port, protocol, router.lanaddr, port, "BitCraps", "", LEASE_SECONDS
            )
        return str(ipaddress.IPv4Address(router.externalipaddress()))
    except Exception as error:  # noqa: BLE001  (the library raises nothing else)
        # Its word for a search that nobody has answered is "Success".
        reason = "none has answered" if str(error) == "Success" else error
        log.info("no router passes on port=%d reason=%s", port, reason)
        return ""
