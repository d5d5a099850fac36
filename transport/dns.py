"""Name lookups, with a time limit of their own.

A lookup must not count against the time limit of a connection. If the first of two name servers is
dead, the system asks the second only after 5 s, and many systems do so for every lookup.
"""

import socket

import trio

from transport.base import Address

LOOKUP_TIMEOUT_SECONDS = 15
"""Time limit for a DNS lookup. It is long enough even if two of three name servers are down."""
ADDRESSES_PER_FAMILY_MAX = 2
"""Further addresses of a name are ignored, so that a name cannot cause many connection attempts."""


class NameLookupError(Exception):
    """A name could not be turned into an address. The message has the name and the reason."""


async def look_up(address: Address, family: int = socket.AF_UNSPEC) -> list[Address]:
    """Return at least one IP address of a host, in the system's order of preference.

    Raises:
        NameLookupError: The name has no address in `family`, or no name server answered within
            `LOOKUP_TIMEOUT_SECONDS`.
    """
    try:
        with trio.fail_after(LOOKUP_TIMEOUT_SECONDS):
            results = await trio.socket.getaddrinfo(*address, family, socket.SOCK_DGRAM)
    except (OSError, UnicodeError, trio.TooSlowError) as error:  # UnicodeError: an invalid name.
        is_silent = getattr(error, "errno", 0) == socket.EAI_AGAIN
        is_silent |= isinstance(error, trio.TooSlowError)
        reason = "no DNS server answered" if is_silent else "DNS gave no address"
        message = f"this computer could not look up the name {address.host} ({reason})"
        raise NameLookupError(message) from None
    found: list[Address] = []
    for each_family, *_, sockaddr in results:
        if sum(each.family == each_family for each in found) < ADDRESSES_PER_FAMILY_MAX:
            found.append(Address(str(sockaddr[0]), address.port))
    return found
